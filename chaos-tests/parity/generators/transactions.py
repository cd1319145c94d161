"""Transactions of both protocol versions: their writes, offsets, fencing and timeouts."""

from functools import partial

from batches import TRANSACTIONAL
from codec import Message
from generators import groups, logs
from generators.members import GROUP, ClassicMember, ConsumerMember, Member
from generators.script import Script

LONG_TIMEOUT_MS = 600_000


class Producer:
    """With `implicit`, it speaks version 2 (KIP-890), in which writes add their partitions."""

    def __init__(self, s: Script, name: str, transactional_id: str, timeout_ms: int) -> None:
        self.s, self.name, self.id, self.timeout_ms = s, name, transactional_id, timeout_ms
        self.implicit = s.chance(0.5)
        # The partitions that have got a batch with too high an epoch.
        self.ahead: set[str] = set()

    def _versions(self, first_implicit: int) -> Message:
        return {"low": first_implicit} if self.implicit else {"high": first_implicit - 1}

    def _identity(self) -> Message:
        epoch = f"${self.name}.epoch"
        mistake = self.s.usually(
            {},
            {"ProducerEpoch": epoch + "-1"},
            {"ProducerEpoch": epoch + "-1"},
            {"ProducerEpoch": epoch + "+1"},
            {"ProducerId": 1 << 40},
            {"TransactionalId": self.s.pick("@unknown", "")},
        )
        return {"TransactionalId": self.id, **logs.producer(self.name), **mistake}

    def start(self) -> None:
        self.s.add(
            "InitProducerId",
            self.name,
            TransactionalId=self.id,
            TransactionTimeoutMs=self.timeout_ms,
        )

    def bump_epoch(self) -> None:
        timeout = self.s.usually(self.timeout_ms, 0, -1, 900_001)
        identity = self._identity() | self.s.usually({}, {"ProducerEpoch": -1})
        self.s.add("InitProducerId", self.name, low=3, TransactionTimeoutMs=timeout, **identity)

    def add_partitions(self, topic: str, partitions: list[int]) -> None:
        request = self._identity() | {"Topics": [{"Name": "@" + topic, "Partitions": partitions}]}
        body: Message = {"V3AndBelow" + name: value for name, value in request.items()}
        self.s.add("AddPartitionsToTxn", self.name, high=3, **body)

    def verify(self) -> None:
        """What a partition's leader asks the coordinator."""
        topics = [{"Name": "@" + self.s.topic(), "Partitions": self.s.partitions()}]
        request = self._identity() | {"VerifyOnly": True, "Topics": topics}
        self.s.add("AddPartitionsToTxn", self.name, low=4, Transactions=[request])

    def produce(self) -> None:
        s = self.s
        topic, partition = s.topic(), s.pick(0, 0, 1)
        if not self.implicit and s.chance(0.9):
            self.add_partitions(topic, s.usually([partition], [0, 1], [partition, 9], []))
        identity = self._identity()
        del identity["TransactionalId"]
        stream = f"{topic}-{partition}"
        batch = identity | {
            "Records": logs.records(s, "k"),
            "Attributes": TRANSACTIONAL if s.chance(0.96) else 0,
            "Stream": stream,
            "Skip": s.usually(0, 0, 2),
        }
        if str(identity["ProducerEpoch"]).endswith("+1"):
            self.ahead.add(stream)
        elif stream in self.ahead and not batch["Skip"]:
            batch["AfterWrongEpoch"] = True
        logs.write(s, topic, partition, [batch], TransactionalId=self.id, **self._versions(12))

    def commit_offsets(self, member: Member | None = None) -> None:
        s = self.s
        if not self.implicit and s.chance(0.9):
            s.add("AddOffsetsToTxn", self.name, GroupId=GROUP, **self._identity())
        consumer = member.identity() if member else groups.outsider(s)
        request = self._identity() | consumer | self._versions(5)
        s.add("TxnOffsetCommit", self.name, GroupId=GROUP, Topics=groups.offsets(s), **request)

    def _is_replaced(self) -> bool:
        """Whether another producer was the last to start with this transactional id."""
        for step in reversed(self.s.steps):
            is_start = step.api == "InitProducerId" and "ProducerId" not in step.body
            if is_start and step.body["TransactionalId"] == self.id:
                return step.actor != self.name
        return False

    def end(self) -> None:
        request = self._identity() | self._versions(5)
        if self.implicit and self._is_replaced():
            request["AfterTakeover"] = True
        self.s.add("EndTxn", self.name, Committed=self.s.chance(0.5), **request)


def transactions(s: Script) -> None:
    s.create_topic("t0", 2)
    producers = [
        Producer(s, "p0", "@x0", LONG_TIMEOUT_MS),
        Producer(s, "p1", s.pick("@x0", "@x1", "@x1"), LONG_TIMEOUT_MS),
    ]
    for producer in producers:
        producer.start()
    s.repeat(
        35,
        (10, lambda: s.pick(*producers).produce()),
        (7, lambda: s.pick(*producers).end()),
        (2, lambda: s.pick(*producers).start()),
        (2, lambda: s.pick(*producers).bump_epoch()),
        (1, lambda: s.pick(*producers).verify()),
        (3, lambda: logs.read(s, "t0", s.pick(0, 0, 1), s.pick(0, 0, 1, 3))),
        (2, partial(logs.list_offsets, s)),
        (2, partial(logs.describe_producers, s)),
        (3, partial(describe, s)),
        (2, partial(list_transactions, s)),
    )
    abort_by_force(s)
    logs.read(s, "t0", 0, 0)


def transactions_with_group(s: Script) -> None:
    s.create_topic("t0", 2)
    s.create_topic("t1", 2)
    kind = s.pick(ClassicMember, ConsumerMember, ConsumerMember)
    members = [kind(s, "m0"), kind(s, "m1")]
    producer = Producer(s, "p0", "@x0", LONG_TIMEOUT_MS)
    producer.start()
    s.repeat(
        35,
        (8, lambda: s.pick(*members).act()),
        (8, lambda: producer.commit_offsets(s.pick(None, *members, *members))),
        (4, producer.end),
        (1, producer.start),
        (2, lambda: groups.commit(s, s.pick(*members))),
        (6, partial(groups.fetch_offsets, s)),
        (1, partial(groups.delete_offsets, s)),
        (1, partial(groups.delete_groups, s)),
        (1, partial(describe, s)),
    )


def timeouts(s: Script) -> None:
    """Every transaction here times out before the next step."""
    s.create_topic("t0", 2)
    producer = Producer(s, "p0", "@x0", 0)
    # A write that begins a transaction must be appended before the transaction times out.
    producer.timeout_ms = 2000 if producer.implicit else 50
    producer.start()
    for _ in range(2):
        producer.produce()
        s.repeat(
            s.pick(1, 2, 3),
            (3, producer.end),
            (3, producer.bump_epoch),
            (1, producer.start),
            (1, producer.commit_offsets),
            (2, partial(describe, s)),
        )
    logs.read(s, "t0", 0, 0)


def describe(s: Script) -> None:
    names = s.usually(["@x0"], ["@x0", "@x1"], ["@unknown"], [""], [])
    s.add("DescribeTransactions", TransactionalIds=names)


def list_transactions(s: Script) -> None:
    states = s.some("Ongoing", "Empty", "CompleteAbort", "CompleteCommit", "ongoing", "Dead", "")
    s.add(
        "ListTransactions",
        StateFilters=s.pick([], states),
        ProducerIdFilters=s.pick([], [], ["$p0.id"], [-1]),
        DurationFilter=s.usually(-1, 3_600_000),
        TransactionalIdPattern=s.pick(None, None, "", "@x.*", "@x", "@x[1-9]", "("),
    )


def abort_by_force(s: Script) -> None:
    """What `kafka-transactions.sh abort` sends for a transaction that hangs."""
    s.add("InitProducerId", "p2", TransactionalId="@x2", TransactionTimeoutMs=LONG_TIMEOUT_MS)
    batch = {"Records": logs.records(s, "k"), "Attributes": TRANSACTIONAL, "Sequence": 0}
    logs.write(s, "t0", 0, [logs.producer("p2") | batch], low=12, TransactionalId="@x2")
    marker = logs.producer("p2") | {
        "TransactionResult": False,
        "Topics": [{"Name": "@" + s.topic(), "PartitionIndexes": s.usually([0], [0, 9])}],
        "CoordinatorEpoch": s.pick(0, 0, -1),
    }
    s.add("WriteTxnMarkers", Markers=[marker | s.usually({}, {"ProducerEpoch": "$p2.epoch+1"})])
