"""Members of several clients in one group share a topic's partitions: by ASSIGNOR (range or
cooperative-sticky), or with GROUP_PROTOCOL=consumer as the coordinator says. Java's and Kuorum's
are processes of their own."""

import os
import queue
import subprocess
import threading
import time

from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from kafka import KafkaConsumer
from kafka.coordinator.assignors.range import RangePartitionAssignor

from check import check, end, equal, transfer
from waiting import wait_for

BOOTSTRAP = os.environ["KUORUM_BOOTSTRAP"]
RF = int(os.environ.get("RF", "3"))
TOPIC = GROUP = f"mixed-{int(time.time() * 1000)}"
PARTITIONS = 12
PATIENCE = 30
PROTOCOL = os.environ.get("GROUP_PROTOCOL", "classic")
IS_CLASSIC = PROTOCOL == "classic"
ASSIGNOR = os.environ.get("ASSIGNOR", "range")
IS_EAGER = IS_CLASSIC and ASSIGNOR == "range"


class Librdkafka:
    def __init__(self):
        self.consumer = Consumer(
            {
                "bootstrap.servers": BOOTSTRAP,
                "group.id": GROUP,
                "auto.offset.reset": "earliest",
                "enable.auto.commit": False,
                "group.protocol": PROTOCOL,
                # With the other protocol this is the coordinator's to say.
                **(
                    {"partition.assignment.strategy": ASSIGNOR, "heartbeat.interval.ms": 200}
                    if IS_CLASSIC
                    else {}
                ),
            }
        )
        self.consumer.subscribe([TOPIC])

    def poll(self):
        found = [m for m in self.consumer.consume(100, 0.1)]
        assert all(m.error() is None for m in found), [m.error() for m in found]
        if found:
            self.consumer.commit(asynchronous=False)
        return {p.partition for p in self.consumer.assignment()}, [
            (m.partition(), m.offset()) for m in found
        ]

    def close(self):
        self.consumer.close()


class KafkaPython:
    def __init__(self):
        self.consumer = KafkaConsumer(
            TOPIC,
            group_id=GROUP,
            bootstrap_servers=BOOTSTRAP,
            auto_offset_reset="earliest",
            enable_auto_commit=False,
            partition_assignment_strategy=[RangePartitionAssignor],
            heartbeat_interval_ms=200,
        )
        # Late metadata makes kafka-python rejoin, and it stalls if a poll times out during that.
        self.consumer.partitions_for_topic(TOPIC)

    def poll(self):
        found = [
            record for records in self.consumer.poll(timeout_ms=100).values() for record in records
        ]
        if found:
            self.consumer.commit()
        return {p.partition for p in self.consumer.assignment()}, [
            (record.partition, record.offset) for record in found
        ]

    def close(self):
        self.consumer.close()


class Java:
    """It says what it holds and has read as one line for each poll, until its input ends."""

    def __init__(self):
        self.process = subprocess.Popen(
            ["java", "-cp", os.environ["LIBS"] + "/*", os.environ["JAVA_MEMBER"], TOPIC, GROUP],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    def poll(self):
        line = self.process.stdout.readline()
        assert line, f"the Java member has ended with {self.process.wait(PATIENCE)}"
        held, read = line.rstrip("\n").split("|")
        return {int(p) for p in held.split()}, [
            tuple(int(n) for n in at.split(":")) for at in read.split()
        ]

    def close(self):
        self.process.stdin.close()
        self.process.stdout.read()
        equal(self.process.wait(PATIENCE), 0, "how the Java member ends")


class Kuorum:
    """`kuorum consume -G`: records come on stdout, and stderr says which partitions come and go."""

    def __init__(self):
        self.holds, self.read = set(), queue.SimpleQueue()
        self.process = subprocess.Popen(
            [os.environ["KUORUM"], "consume", "-G", GROUP, TOPIC, "-f", "%p:%o\\n"]
            + ["-X", "heartbeat.interval.ms=200" if IS_CLASSIC else "group.protocol=consumer"]
            + (["-X", f"partition.assignment.strategy={ASSIGNOR}"] if IS_CLASSIC else []),
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        for follow in (self.follow_records, self.follow_partitions):
            threading.Thread(target=follow, daemon=True).start()

    def follow_records(self):
        for line in self.process.stdout:
            self.read.put(tuple(int(n) for n in line.split(":")))

    def follow_partitions(self):
        for line in self.process.stderr:
            for part in line.strip().split("; "):
                change, _, names = part.partition(": ")
                if change not in ("assigned", "given back", "lost to others"):
                    continue
                partitions = {int(name.rpartition("-")[2]) for name in names.split(", ")}
                left = self.holds - partitions
                self.holds = left | partitions if change == "assigned" else left

    def poll(self):
        equal(self.process.poll(), None, "how kuorum has ended")
        found = []
        try:
            found.append(self.read.get(timeout=0.1))
            while True:
                found.append(self.read.get_nowait())
        except queue.Empty:
            return self.holds, found

    def close(self):
        self.process.terminate()
        equal(self.process.wait(PATIENCE), 0, "how kuorum ends")


class Member:
    """A client that polls, each in a thread of its own as in three applications."""

    def __init__(self, client):
        self.name, self.holds, self.read, self.problem, self.leaves = (
            client.__name__,
            set(),
            [],
            None,
            threading.Event(),
        )
        self.thread = threading.Thread(target=self.run, args=(client,), daemon=True)
        self.thread.start()

    def run(self, client):
        try:
            consumer = client()
            while not self.leaves.is_set():
                self.holds, read = consumer.poll()
                self.read += read
            consumer.close()
        except Exception as problem:
            self.problem = problem

    def leave(self):
        self.leaves.set()
        self.thread.join(PATIENCE)
        equal(
            (self.thread.is_alive(), self.problem),
            (False, None),
            f"{self.name} still runs, its problem",
        )


def wait_until(what, holds):
    def probe():
        if holds():
            return True
        for member in members:
            assert member.problem is None, f"{member.name}: {member.problem!r}"
        return False

    wait_for(
        what,
        probe,
        timeout=PATIENCE,
        interval=0.05,
        describe=lambda _: [(m.name, m.holds, len(m.read)) for m in members],
    )


def share(each):
    """Waits until all partitions are held, and each by one member."""
    wait_until(
        f"{each} partitions each",
        lambda: [len(m.holds) for m in members] == [each] * len(members)
        and set().union(*(m.holds for m in members)) == set(range(PARTITIONS)),
    )
    print("        " + ", ".join(f"{m.name} has {sorted(m.holds)}" for m in members))


written = 0


def read_once(count):
    """Writes so many records to each partition. Its owner reads each once, and nobody else does."""
    global written
    for member in members:
        member.read.clear()
    producer = Producer({"bootstrap.servers": BOOTSTRAP})
    for i in range(count * PARTITIONS):
        producer.produce(TOPIC, transfer(i), partition=i % PARTITIONS)
    equal(producer.flush(PATIENCE), 0, "records still queued")
    first, written = written, written + count
    wait_until("all records read", lambda: sum(len(m.read) for m in members) >= count * PARTITIONS)
    for member in members:
        equal(
            sorted(member.read),
            [(p, offset) for p in sorted(member.holds) for offset in range(first, written)],
            f"what {member.name} has read",
        )


admin = AdminClient({"bootstrap.servers": BOOTSTRAP})
admin.create_topics([NewTopic(TOPIC, PARTITIONS, RF)])[TOPIC].result(PATIENCE)
# Without committed offsets librdkafka sends ListOffsets. If a rebalance overtakes that request,
# librdkafka repeats it later and rewinds a partition that it is already reading, on Kafka too.
starts = [TopicPartition(TOPIC, partition, 0) for partition in range(PARTITIONS)]


def commit_starts():
    request = ConsumerGroupTopicPartitions(GROUP, starts)
    committed = admin.alter_consumer_group_offsets([request])[GROUP].result(PATIENCE)
    return all(partition.error is None for partition in committed.topic_partitions)


# The coordinator refuses the commit until it has learned of the new topic.
wait_for("the first offsets are committed", commit_starts, timeout=PATIENCE, interval=0.05)
clients = (Librdkafka, KafkaPython, Java, Kuorum) if IS_EAGER else (Librdkafka, Java, Kuorum)
members = [Member(client) for client in clients]


@check(f"{len(members)} clients in one {PROTOCOL} group share the partitions")
def _():
    share(PARTITIONS // len(members))
    [described] = admin.describe_consumer_groups([GROUP]).values()
    equal(len(described.result(PATIENCE).members), len(members), "members")


@check("each record is read once, by the owner of its partition")
def _():
    read_once(100)


for goes in ("Java", "Kuorum", "Librdkafka") if IS_EAGER else ("Java", "Kuorum"):

    @check(f"{goes} leaves, and the others go on where it stopped")
    def _():
        [leaver] = [m for m in members if m.name == goes]
        members.remove(leaver)
        leaver.leave()
        share(PARTITIONS // len(members))
        read_once(50)


@check("the last one leaves")
def _():
    members[0].leave()


end()
