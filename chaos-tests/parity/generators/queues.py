"""Acquiring and acknowledging the records of a share group."""

from functools import partial
from typing import Any

from batches import GZIP
from codec import Message
from generators import logs, settings
from generators.members import GROUP
from generators.script import Script
from generators.share_groups import ShareMember
from share_session import ACCEPT, GAP, REJECT, RELEASE, RENEW

# With `MinBytes` 0, a fetch waits only until its partition's state is loaded.
LIMITS: Message = {
    "MaxWaitMs": 10_000, "MinBytes": 0, "MaxBytes": logs.MEGABYTE, "MaxRecords": 500,
    "BatchSize": 500,
}  # fmt: skip
EARLIEST = {"share.auto.offset.reset": "earliest"}


class Worker:
    """A share session for one partition of `t0`."""

    def __init__(self, s: Script, name: str, partition: int = 0, group: str = GROUP) -> None:
        self.s, self.name, self.partition, self.group = s, name, partition, group

    def send(self, api: str, acknowledgements: Any = (), **body: Any) -> None:
        partition = {"PartitionIndex": self.partition, "AcknowledgementBatches": acknowledgements}
        request: Message = {
            "GroupId": self.group,
            "MemberId": f"~{self.name}",
            "ShareSessionEpoch": f"${self.name}.epoch",
            "Topics": [{"TopicId": "$t0.id", "Partitions": [partition]}],
        }
        self.s.add(api, self.name, **(LIMITS if api == "ShareFetch" else {}) | request | body)

    def either(self, acknowledgements: Any = (), **body: Any) -> None:
        self.send(self.s.pick("ShareFetch", "ShareAcknowledge"), acknowledgements, **body)

    def held(self, *types: int | None) -> Message:
        """The records that it holds, acknowledged with a repeating pattern of these types."""
        pattern = [self.s.pick(*types) for _ in range(self.s.pick(1, 1, 2, 5))]
        return {"HeldBy": self.name, "Partition": ["$t0.id", self.partition], "Types": pattern}

    def fetch(self) -> None:
        s = self.s
        self.send(
            "ShareFetch",
            MaxBytes=s.usually(logs.MEGABYTE, 1),
            MaxRecords=s.usually(s.pick(1, 2, 5, 500), 0, 3),
            BatchSize=s.pick(1, 3, 500),
            ShareAcquireMode=s.pick(0, 1),
        )

    def acquire_all(self) -> None:
        self.send("ShareFetch", procedure="acquire all")

    def acknowledge(self, *types: int | None, **body: Any) -> None:
        self.send("ShareAcknowledge", self.held(*types), **body)

    def accept_and_fetch(self) -> None:
        # No release: Kafka's fetch does not wait for the acknowledgements of its own request.
        self.send("ShareFetch", self.held(ACCEPT, ACCEPT, REJECT, None))

    def renew(self) -> None:
        limits = dict.fromkeys(LIMITS, 0) | self.s.usually({}, {"MaxRecords": 1}, {"MinBytes": 1})
        self.either(self.held(RENEW, RENEW, ACCEPT), low=2, IsRenewAck=True, **limits)

    def acknowledge_wrongly(self) -> None:
        s = self.s
        first = s.random.randint(0, 12)
        spans = s.pick(
            [_span(first, first + s.pick(0, 1, 1000), s.pick(ACCEPT, GAP))],
            [_span(first, first, ACCEPT), _span(first + 2, first + 3, ACCEPT, REJECT)],
            [_span(first, first, ACCEPT), _span(1000, 1000, ACCEPT)],
            [_span(first, first + 2, ACCEPT), _span(first + 1, first + 3, ACCEPT)],
            [_span(first + 1, first, ACCEPT)],
            [_span(first, first + 2, *s.pick([], [ACCEPT, ACCEPT], [RENEW], [5], [-1]))],
        )
        self.send("ShareAcknowledge", spans)

    def disconnect(self) -> None:
        self.send("ShareAcknowledge", procedure="disconnect", ShareSessionEpoch=1_000_000)


def _span(first: int, last: int, *types: int) -> Message:
    return {"FirstOffset": first, "LastOffset": last, "AcknowledgeTypes": list(types)}


def configure(s: Script, configs: Message, group: str = GROUP) -> None:
    entries = [{"Name": name, "Value": value} for name, value in configs.items()]
    resource = {"ResourceType": settings.GROUP, "ResourceName": group, "Configs": entries}
    s.add("IncrementalAlterConfigs", Resources=[resource])


def _start(s: Script, configs: Message) -> ShareMember:
    configure(s, configs)
    member = ShareMember(s, "m0")
    member.join(["@t0"])
    member.send()
    return member


def _produce(s: Script, partition: int = 0) -> None:
    records = logs.records(s, "a", "b", None) * s.pick(1, 1, 2)
    logs.write(s, "t0", partition, [{"Records": records, "Attributes": s.usually(0, GZIP)}])


def _lag(s: Script) -> None:
    # `AfterFetch` is not a field of the request: `intended.md` refers to it.
    query = {"GroupId": GROUP, "Topics": None}
    s.add("DescribeShareGroupOffsets", low=1, AfterFetch=True, Groups=[query])


def deliveries(s: Script) -> None:
    """Two workers compete for one partition. Every response is compared."""
    s.create_topic("t0", 1)
    for _ in range(3):
        _produce(s)
    limit = s.pick("3", "5", "10", "10")
    configs = {
        "share.auto.offset.reset": s.pick("earliest", "earliest", "latest", "by_duration:PT1H"),
        "share.delivery.count.limit": limit,
        "share.renew.acknowledge.enable": s.usually("true", "false"),
    }
    _start(s, configs)
    # Kafka unloads a group's partitions when its last session ends.
    Worker(s, "w9").send("ShareFetch", Topics=[])
    workers = [Worker(s, "w0"), Worker(s, "w1")]
    if limit != "10":
        return _reach_the_limit(s, workers)
    for _ in range(45):
        worker = s.pick(*workers)
        s.repeat(
            1,
            (4, partial(_produce, s)),
            (12, worker.fetch),
            (5, partial(worker.acknowledge, ACCEPT, RELEASE, REJECT, None)),
            (6, partial(worker.acknowledge, RELEASE)),
            (2, worker.accept_and_fetch),
            (2, worker.renew),
            (3, worker.acknowledge_wrongly),
            (1, worker.disconnect),
            (3, partial(_lag, s)),
        )
    workers[0].either(workers[0].held(ACCEPT, None), ShareSessionEpoch=-1)
    workers[1].acquire_all()


def _reach_the_limit(s: Script, workers: list[Worker]) -> None:
    """Like applications, the workers finish a poll before the next. Kuorum gives no last delivery
    to one that holds other records."""
    for _ in range(25):
        worker = s.pick(*workers)
        worker.acknowledge(ACCEPT, REJECT, *[RELEASE] * 6)
        s.repeat(s.pick(0, 0, 1), (1, partial(_produce, s)), (1, partial(_lag, s)))
        worker.fetch()


def sessions(s: Script) -> None:
    """Epochs, and the partitions that a session gains and forgets."""
    s.create_topic("t0", 2)
    _start(s, EARLIEST)
    # A fetch of two partitions would return as soon as one is loaded.
    for partition in (0, 1):
        Worker(s, "w9", partition).send("ShareFetch", ShareSessionEpoch=0)
    # For the same reason, only one has records while partitions are being added.
    worker, written = Worker(s, "w0"), s.pick(0, 1)
    for _ in range(30):
        if s.chance(0.3):
            _produce(s, written)
        both = [
            {"PartitionIndex": p, "AcknowledgementBatches": Worker(s, "w0", p).held(ACCEPT)}
            for p in (0, 1)
        ]
        accepted = [{"TopicId": "$t0.id", "Partitions": both}]
        spans = s.usually([], [_span(0, 0, ACCEPT)])
        added = [{"PartitionIndex": p, "AcknowledgementBatches": spans} for p in s.partitions()]
        topic = {"TopicId": f"${s.topic()}.id"}
        mistake = s.pick(
            {"ShareSessionEpoch": s.pick(0, -2, "$w0.epoch+1")},
            {"ShareSessionEpoch": 1, "GroupId": s.pick(None, "", "@unknown")},
            {"ShareSessionEpoch": s.pick(1, -1), "MemberId": s.pick(None, "", "made-up")},
        )
        change = s.pick(
            {"Topics": []},
            {"Topics": accepted},
            {"Topics": accepted, "ShareSessionEpoch": -1},
            {"Topics": [topic | {"Partitions": added}]},
            {"Topics": [topic | {"Partitions": added}]},
            {"Topics": [], "ForgottenTopicsData": [topic | {"Partitions": s.partitions()}]},
            mistake,
        )
        worker.send(s.pick("ShareFetch", "ShareFetch", "ShareAcknowledge"), **change)
    for partition in (0, 1):
        Worker(s, "w9", partition).send("ShareFetch")
    for partition in (0, 1):
        _produce(s, partition)
    Worker(s, "w9").send("ShareFetch", Topics=[])
    Worker(s, "w1", group=s.pick("@unknown", "")).fetch()


def sparse_log(s: Script) -> None:
    """Offsets without a record to deliver: markers, and aborted, compacted or deleted records."""
    logs.write_with_transactions(s)
    if s.chance(0.4):
        logs.read(s, "t0", 0, 0, "compact")
    isolation = {"share.isolation.level": s.pick("read_committed", "read_uncommitted")}
    member, worker = _start(s, EARLIEST | isolation), Worker(s, "w0")
    for _ in range(3):
        worker.acquire_all()
        worker.acknowledge(ACCEPT, RELEASE, RELEASE)
        if s.chance(0.3):
            logs.delete_records(s)
    worker.disconnect()
    member.leave()
    position = {"PartitionIndex": 0, "StartOffset": s.random.randint(0, 4)}
    topics = [{"TopicName": "@t0", "Partitions": [position]}]
    s.repeat(
        s.pick(0, 1, 1, 1),
        (2, partial(s.add, "AlterShareGroupOffsets", GroupId=GROUP, Topics=topics)),
        (1, partial(s.add, "DeleteShareGroupOffsets", GroupId=GROUP, Topics=topics)),
        (1, partial(s.add, "DeleteGroups", GroupsNames=[GROUP])),
    )
    member.join(["@t0"])
    worker.acquire_all()


def failures(s: Script) -> None:
    s.repeat(1, (4, partial(_dead_letters, s)), (1, partial(_expiry, s)), (1, partial(_locks, s)))


def _dead_letters(s: Script) -> None:
    s.create_topic("t0", 3)
    enabled = [{"Name": "errors.deadletterqueue.group.enable", "Value": "true"}]
    topic = {"Name": "dlq.@t0", "NumPartitions": 2, "ReplicationFactor": 1, "Configs": enabled}
    s.add("CreateTopics", high=4, Topics=[topic])
    configs = {
        "share.delivery.count.limit": "3",
        "errors.deadletterqueue.topic.name": topic["Name"],
        "errors.deadletterqueue.copy.record.enable": s.pick("true", "false"),
    }
    _start(s, EARLIEST | configs)
    worker = Worker(s, "w0", s.pick(0, 1, 2))
    for _ in range(3):
        _produce(s, worker.partition)
    for _ in range(8):
        worker.send("ShareFetch")
        worker.acknowledge(ACCEPT, RELEASE, RELEASE, REJECT)
    positions = [{"Partition": p, "PartitionMaxBytes": logs.MEGABYTE} for p in (0, 1)]
    topics = [{"Topic": topic["Name"], "Partitions": positions}]
    s.add("Fetch", high=12, procedure="dead letters", GroupId=GROUP, Topics=topics)


def _expiry(s: Script) -> None:
    """A fetch waits for another worker's lock to expire."""
    s.create_topic("t0", 1)
    _produce(s)
    _start(s, EARLIEST | {"share.record.lock.duration.ms": "1000"})
    slow, other = Worker(s, "w0"), Worker(s, "w1")
    slow.send("ShareFetch")
    configure(s, {"share.record.lock.duration.ms": "600000"})
    other.send("ShareFetch", MinBytes=1)
    for worker in (slow, other):
        worker.acknowledge(ACCEPT, RELEASE, REJECT)
    slow.fetch()


def _locks(s: Script) -> None:
    """A worker reaches `share.partition.max.record.locks`."""
    s.create_topic("t0", 1)
    _start(s, EARLIEST | {"share.partition.max.record.locks": "100"})
    worker = Worker(s, "w0")
    worker.fetch()
    for _ in range(4):
        logs.write(s, "t0", 0, [{"Records": [["k", "v", 0]] * s.pick(30, 50, 70)}])
    for _ in range(3):
        worker.send("ShareFetch", MaxWaitMs=500, ShareAcquireMode=s.pick(0, 1))
        # In Kafka, finished records above an unfinished one count towards the limit too.
        worker.acknowledge(s.pick(ACCEPT, RELEASE, None))
