"""Every client reads plain, compacted and transactional topics, and commits what it has read.

Each client has a reader program. It takes one request per line, `MODE TOPIC GROUP UNTIL ISOLATION`,
reads partition 0 from the group's offset (or from the start) through the record at offset UNTIL,
commits UNTIL + 1 and closes its consumer. It answers with one line of `offset:key` words. MODE is
`assign` (no membership), `classic`, `consumer` (KIP-848) or `assign-consumer` (no membership, with
`group.protocol=consumer`). ISOLATION is the consumer's `isolation.level`.

MATRIX=sample runs one topic for each client and mode, not all three. Arguments choose clients.
"""

import os
import select
import subprocess
import sys
import time
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from check import check, end, equal
from confluent_kafka import Consumer, TopicPartition
from topics import BOOTSTRAP, TIMEOUT, Record, Topic, Topics

HERE = Path(__file__).parent
WORK = Path(os.environ["WORK"])
ALL_MODES = ("assign", "classic", "consumer")
CLASSIC_MODES = ("assign", "classic")


@dataclass(frozen=True)
class Client:
    name: str
    command: list[str | Path]
    modes: tuple[str, ...]
    # kafka-go returns aborted records at either isolation level, from Apache Kafka too.
    hides_aborted: bool = True


def python(folder: str, library: str) -> list[str | Path]:
    return [WORK / folder / "bin/python", "-B", HERE / "reader.py", library]


def java(folder: str) -> list[str | Path]:
    return ["java", "-XX:TieredStopAtLevel=1", "-cp", WORK / folder / "*", HERE / "Reader.java"]


def node(folder: str) -> list[str | Path]:
    return ["env", f"NODE_PATH={WORK / folder / 'node_modules'}", "node", HERE / "reader.js"]


CLIENTS = [
    Client("librdkafka", python("python", "librdkafka"), (*ALL_MODES, "assign-consumer")),
    Client("kafka-python", python("python", "kafka-python"), CLASSIC_MODES),
    Client("java", java("jars"), (*ALL_MODES, "assign-consumer")),
    Client("franz-go", [WORK / "go-readers", "franz-go"], ALL_MODES),
    Client("kafka-go", [WORK / "go-readers", "kafka-go"], CLASSIC_MODES, hides_aborted=False),
    Client("sarama", [WORK / "go-readers", "sarama"], CLASSIC_MODES),
    # kafkajs and the Rust client commit only as members of a group.
    Client("kafkajs", node("node"), ("classic",)),
    Client("rust", [os.environ["HARNESS"], "conformance", "--reader"], ALL_MODES[1:]),
    Client("older-librdkafka", python("older-python", "librdkafka"), CLASSIC_MODES),
    Client("older-kafka-python", python("older-python", "kafka-python"), CLASSIC_MODES),
    Client("older-java", java("older-jars"), CLASSIC_MODES),
    Client("older-kafkajs", node("older-node"), ("classic",)),
]


class Reader:
    """A client's reader program. One that fails is replaced, so that other cells still run."""

    def __init__(self, client: Client) -> None:
        self.client = client
        self.process: subprocess.Popen[str] | None = None

    def read(self, mode: str, topic: str, group: str, until: int, isolation: str) -> list[Record]:
        pipe = subprocess.PIPE
        process = self.process or subprocess.Popen(
            self.client.command, stdin=pipe, stdout=pipe, text=True
        )
        self.process = process
        assert process.stdin and process.stdout
        print(mode, topic, group, until, isolation, file=process.stdin, flush=True)
        ready, _, _ = select.select([process.stdout], [], [], TIMEOUT)
        line = process.stdout.readline() if ready else ""
        if not line:
            self.close()
            raise AssertionError("the reader failed" if ready else f"stuck before offset {until}")
        return [(int(offset), key) for offset, key in (word.split(":") for word in line.split())]

    def close(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()
            self.process = None


def committed_offset(group: str, topic: str) -> int:
    consumer = Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": group})
    try:
        return int(consumer.committed([TopicPartition(topic, 0)], TIMEOUT)[0].offset)
    finally:
        consumer.close()


def group_of(reader: Reader, mode: str, topic: Topic, isolation: str) -> str:
    return f"{topic.name}-{reader.client.name}-{mode}-{isolation}"


def run_cell(reader: Reader, mode: str, topic: Topic, isolation: str = "read_committed") -> None:
    """One consumer reads part of the topic. The next must resume from the offset it committed."""
    group = group_of(reader, mode, topic, isolation)
    hides_aborted = reader.client.hides_aborted and isolation == "read_committed"
    expected = topic.committed if hides_aborted else topic.written
    start = 0
    for until in (topic.resume_after, topic.committed[-1][0]):
        read = reader.read(mode, topic.name, group, until, isolation)
        equal(read, [record for record in expected if start <= record[0] <= until], "records")
        start = until + 1
        equal(committed_offset(group, topic.name), start, "committed offset")


def main() -> None:
    sample = os.environ.get("MATRIX") == "sample"
    unknown = set(sys.argv[1:]) - {client.name for client in CLIENTS}
    if unknown:
        sys.exit(f"the matrix has no client called {', '.join(sorted(unknown))}")
    clients = [client for client in CLIENTS if client.name in (sys.argv[1:] or [client.name])]
    topics = Topics(f"matrix-{time.time_ns()}")
    kinds = [topics.compacted(), topics.transactional(), topics.plain()]
    readers = [Reader(client) for client in clients]
    cells: list[tuple[str, Future[None]]] = []
    for reader in readers:
        # Clients run side by side, and the cells of one client in turn.
        thread = ThreadPoolExecutor(1)
        for index, mode in enumerate(reader.client.modes):
            # Every client's first mode gets the compacted topic, which most often breaks clients.
            for topic in [kinds[index % len(kinds)]] if sample else kinds:
                name = f"{reader.client.name}, {mode}: {topic.kind} topic"
                cells.append((name, thread.submit(run_cell, reader, mode, topic)))
    for name, cell in cells:
        check(name)(cell.result)
    for reader in readers:
        reader.close()
    topics.delete()
    end()


if __name__ == "__main__":
    main()
