"""Writing, reading, truncating and compacting partitions."""

from functools import partial
from typing import Any

from batches import CONTROL, GZIP, TRANSACTIONAL
from codec import Message
from generators.script import TIMEOUT_MS, Script, named

MEGABYTE = 1 << 20


def plain_log(s: Script) -> None:
    s.create_topic("t0", 2)
    configs = s.pick(
        {"message.timestamp.type": "LogAppendTime"},
        {"max.message.bytes": "100"},
        {"cleanup.policy": "compact"},
        {"compression.type": "uncompressed"},
        {"message.timestamp.after.max.ms": "1000"},
        {"min.insync.replicas": "2"},
    )
    s.create_topic("t1", 2, configs)
    s.add("InitProducerId", "p0", TransactionalId=None, TransactionTimeoutMs=s.pick(-1, 0, 60000))
    actions = (
        (8, produce), (6, produce_idempotently), (2, produce_malformed), (7, fetch),
        (4, fetch_in_session), (6, list_offsets), (2, delete_records), (2, epoch_end),
        (2, describe_producers),
    )  # fmt: skip
    s.repeat(45, *((weight, partial(action, s)) for weight, action in actions))


def compacted_log(s: Script) -> None:
    write_with_transactions(s)
    read(s, "t0", 0, 0, "compact")
    for _ in range(4):
        read(s, "t0", 0, s.random.randint(0, 12))
        list_offsets(s)
    describe_producers(s)


def write_with_transactions(s: Script) -> None:
    """Creates and fills a topic that the procedure `compact` can compact."""
    s.create_topic("t0", 1, {"segment.ms": s.pick("200", "1000"), "min.cleanable.dirty.ratio": "0"})
    s.add("InitProducerId", "p0", TransactionalId=None)
    s.add("InitProducerId", "p1", TransactionalId="@x", TransactionTimeoutMs=600_000)
    for _ in range(s.random.randint(4, 12)):
        batch = {"Records": records(s, "a", "b", "c", "d"), "Attributes": s.usually(0, GZIP)}
        actor = s.pick("", "", "p0", "p1")
        if actor:
            batch |= producer(actor) | {"Stream": "t0-0"}
        if actor == "p1":
            batch["Attributes"] |= TRANSACTIONAL
            write(s, "t0", 0, [batch], low=12, TransactionalId="@x")
            s.add(
                "EndTxn",
                actor,
                low=5,
                TransactionalId="@x",
                Committed=s.chance(0.5),
                **producer(actor),
            )
        else:
            write(s, "t0", 0, [batch])


def producer(actor: str) -> Message:
    return {"ProducerId": f"${actor}.id", "ProducerEpoch": f"${actor}.epoch"}


def records(s: Script, *keys: str | None) -> list[list[Any]]:
    now = 100 * len(s.steps)
    return [
        [s.pick(*keys), s.usually(f"v{now}", None, "", "v" * 60), now + s.random.randint(0, 150)]
        for _ in range(s.pick(1, 1, 2, 3))
    ]


def write(s: Script, topic: str, partition: int, batches: list[Message], **options: Any) -> None:
    data = named(topic) | {"PartitionData": [{"Index": partition, "Records": {"Batches": batches}}]}
    defaults: Message = {"TransactionalId": None, "Acks": -1, "TimeoutMs": TIMEOUT_MS}
    s.add("Produce", TopicData=[data], **(defaults | options))


def produce(s: Script) -> None:
    batch = {"Records": records(s, "a", "b", "", None), "Attributes": s.usually(0, GZIP)}
    write(s, s.topic(), s.partitions()[-1], [batch], Acks=s.usually(s.pick(-1, 1), 0, 0, 2))


def produce_idempotently(s: Script) -> None:
    topic, partition = s.pick(*s.topics), s.pick(0, 0, 1)
    batch = producer("p0") | {
        "Records": [["k", "v", 100 * len(s.steps)]],
        "Stream": f"{topic}-{partition}",
        "Skip": s.pick(0, 0, 0, 0, -1, -2, 3),
    }
    batch["ProducerEpoch"] = s.usually("$p0.epoch", "$p0.epoch+1")
    write(s, topic, partition, [batch], Acks=s.usually(-1, 1))


def produce_malformed(s: Script) -> None:
    batch = {"Records": [["k", "v", 0]]}
    batches = s.pick(
        [],
        [batch, batch],
        [batch | {"ChecksumError": 1}],
        [batch | {"Attributes": CONTROL}],
        [batch | {"Attributes": TRANSACTIONAL}],
        [batch | {"ProducerId": "$p0.id", "ProducerEpoch": 0, "Sequence": -1}],
        [{"Records": [["k", "v", -1]]}],
        [{"Records": [["k", "v", 0], ["k", "v", 86_400_000]]}],
    )
    write(s, s.topic(), 0, batches)


def _positions(s: Script, topic: str, partitions: list[int]) -> Message:
    positions = [
        {
            "Partition": partition,
            "CurrentLeaderEpoch": s.usually(s.pick(-1, 0), 1),
            "FetchOffset": s.usually(s.pick(0, 0, 1, 2), -1, 1000),
            "PartitionMaxBytes": s.usually(MEGABYTE, 0, 1, 150),
        }
        for partition in partitions
    ]
    return named(topic, "Topic") | {"Partitions": positions}


def fetch(s: Script) -> None:
    chosen = s.usually([s.topic()], [], s.topics)
    s.add(
        "Fetch",
        MaxWaitMs=s.pick(0, 10),
        MinBytes=s.pick(0, 1),
        MaxBytes=s.usually(MEGABYTE, 0, 1, 150),
        IsolationLevel=s.pick(0, 1),
        Topics=[_positions(s, topic, s.partitions()) for topic in chosen],
        RackId=s.usually("", "rack"),
    )


def fetch_in_session(s: Script) -> None:
    # A session keeps to names or to ids, as a client keeps to its version.
    actor, low, high = s.pick(("f0", 7, 12), ("f1", 13, 18))
    forgotten = [named(s.pick(*s.topics), "Topic") | {"Partitions": [1]}]
    s.add(
        "Fetch",
        actor,
        low=low,
        high=high,
        SessionId=f"${actor}.id",
        SessionEpoch=s.usually(f"${actor}.epoch", f"${actor}.epoch+5", 0, -1),
        Topics=s.pick([], *[[_positions(s, s.topic(), s.some(0, 1))]] * 2),
        ForgottenTopicsData=s.usually([], forgotten),
    )


def read(
    s: Script, topic: str, partition: int, offset: int, procedure: str = "read to end"
) -> None:
    size = s.pick(MEGABYTE, 1, 200)
    position = {"Partition": partition, "FetchOffset": offset, "PartitionMaxBytes": size}
    topics = [named(topic, "Topic") | {"Partitions": [position]}]
    s.add("Fetch", procedure=procedure, IsolationLevel=s.pick(0, 1), Topics=topics)


def list_offsets(s: Script) -> None:
    time = f"$time.base+{s.random.randint(0, 100 * len(s.steps))}"
    partitions = [
        {
            "PartitionIndex": partition,
            "CurrentLeaderEpoch": s.usually(s.pick(-1, 0), 1),
            "Timestamp": s.usually(s.pick(-1, -1, -2, -3, time, time), 0, -4, -5, -6, -9),
        }
        for partition in s.usually(s.partitions(), [0, 0])
    ]
    # Records can be deleted, or behind an open transaction.
    hidden = any(
        step.api == "DeleteRecords" or step.body.get("TransactionalId") for step in s.steps
    )
    s.add(
        "ListOffsets",
        # Not a field of the request: `intended.md` refers to it.
        MaxTimestampWithHiddenRecords=hidden and any(p["Timestamp"] == -3 for p in partitions),
        ReplicaId=-1,
        IsolationLevel=s.pick(0, 1),
        Topics=[{"Name": "@" + s.topic(), "Partitions": partitions}],
        TimeoutMs=TIMEOUT_MS,
    )


def delete_records(s: Script) -> None:
    offset = s.usually(s.pick(0, 1, 2, -1), 1000, -2)
    partitions = [{"PartitionIndex": p, "Offset": offset} for p in s.partitions()]
    topic = {"Name": "@" + s.topic(), "Partitions": partitions}
    s.add("DeleteRecords", Topics=[topic], TimeoutMs=TIMEOUT_MS)


def epoch_end(s: Script) -> None:
    epochs = {"CurrentLeaderEpoch": s.usually(s.pick(-1, 0), 1), "LeaderEpoch": s.pick(0, 0, -1, 3)}
    topic = {
        "Topic": "@" + s.topic(),
        "Partitions": [{"Partition": p} | epochs for p in s.partitions()],
    }
    s.add("OffsetForLeaderEpoch", ReplicaId=s.pick(-1, -2), Topics=[topic])


def describe_producers(s: Script) -> None:
    topic = {"Name": s.usually("@" + s.topic(), ""), "PartitionIndexes": s.partitions()}
    s.add("DescribeProducers", Topics=[topic])
