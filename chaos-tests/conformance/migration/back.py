"""Follows docs/moving-out.md: MirrorMaker 2 copies from Kuorum to Kafka what was written here."""

import os
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager

import kuorum
from check import check, equal
from clients import commit, create, eventually, fill, partitions_of, producer, read
from confluent_kafka import ConsumerGroupTopicPartitions
from confluent_kafka.admin import ConfigResource
from guide import PAGE, Guide
from source import DIRECTORY, PORT, Kafka
from topics import BOOTSTRAP, TIMEOUT, write

REST = f"localhost:{PORT + 90}"
FILES = ("worker.properties", "records.json", "offsets.json")
MONTH_MS = 30 * 86_400_000


def write_on_kuorum() -> None:
    create(kuorum.admin, "balances", cleanup_policy="compact", acks_durability="flushed")
    writer, old = producer(BOOTSTRAP), int(time.time() * 1000) - MONTH_MS
    for number in range(90):
        writer.produce("balances", "100", f"account{number}", timestamp=old)
    equal(writer.flush(TIMEOUT), 0, "unsent records")
    teller = producer(BOOTSTRAP, transactional_id="teller")
    teller.begin_transaction()
    write(teller, "payments", ["aborted"])
    teller.abort_transaction(TIMEOUT)
    fill(BOOTSTRAP, "payments", 5, "new")
    # After 1,000 copies, the aborted record, its marker and the five.
    commit(BOOTSTRAP, "billing", "payments", 1007)


@contextmanager
def worker(guide: Guide) -> Iterator[None]:
    for number, name in enumerate(FILES, 1):
        (DIRECTORY / name).write_text(guide.text("Configure", number))
    java = ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{os.environ['WORK']}/mirror-jars/*"]
    main = "org.apache.kafka.connect.cli.ConnectStandalone"
    command = [*java, main, *guide.text("Copy").split()[1:]]
    with (
        open(f"{os.environ['WORK']}/back-connect.log", "w") as log,
        subprocess.Popen(command, cwd=DIRECTORY, stdout=log, stderr=log) as process,
    ):
        try:
            status = f"curl -sS {REST}/connectors/records/status"
            eventually(lambda: "STOPPED" in guide.shell(status, None), True, "the connector")
            yield
        finally:
            process.kill()


def committed(kafka: Kafka) -> list[int]:
    found = kafka.admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions("billing")])
    return [partition.offset for partition in found["billing"].result(TIMEOUT).topic_partitions]


def run(kafka: Kafka) -> None:
    create(kafka.admin, "payments")
    fill(kafka.bootstrap, "payments", 1000)
    kuorum.mirrors("create", "kafka", "--source", kafka.bootstrap, "--topics", "payments")
    kuorum.mirrors("status", "kafka", "--wait")
    kuorum.mirrors("promote", "kafka", "--yes")
    write_on_kuorum()
    places = {"kafka1:9092": kafka.bootstrap, "kuorum1:9092": BOOTSTRAP, "localhost:8083": REST}
    guide = Guide(DIRECTORY, places, {}, PAGE.with_name("moving-out.md"))
    with worker(guide):
        guide.run("Copy", 2)
        guide.run("Copy", 3)
        equal(guide.unused, set(), "blocks of the guide that did not run")

        @check("Kafka gets each new payment once, and not the aborted one")
        def _() -> None:
            def keys() -> list[str]:
                return [key for _, key, *_ in read(kafka.bootstrap, "payments")][999:]

            eventually(keys, ["k999", *(f"new{number}" for number in range(5))], "the last keys")

        @check("a compacted topic arrives with its settings and all its old records")
        def _() -> None:
            eventually(lambda: len(partitions_of(kafka.admin, "balances")), 1, "partitions")
            eventually(lambda: len(read(kafka.bootstrap, "balances")), 90, "balances")
            resource = ConfigResource("topic", "balances")
            settings = kafka.admin.describe_configs([resource])[resource]
            equal(settings.result(TIMEOUT)["cleanup.policy"].value, "compact", "cleanup.policy")

        @check("a group's offset is translated, and skips no record")
        def _() -> None:
            # MirrorMaker may choose an earlier offset than the exact one, which is 1005.
            among_copies = [[offset] for offset in range(1001, 1006)]
            eventually(lambda: committed(kafka) in among_copies, True, "the group's offset")

    kuorum.mirrors("delete", "kafka", "--yes")
