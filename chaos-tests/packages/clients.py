"""What the checks do with a cluster, through librdkafka."""

import threading
import time
from typing import Any

from checking import require, wait_for
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, NewTopic

Settings = dict[str, Any]
QUIET = {"log_level": 0, "broker.address.family": "v4"}


def create_topic(settings: Settings, topic: str, partitions: int = 1) -> None:
    admin = AdminClient(QUIET | settings)
    admin.create_topics([NewTopic(topic, partitions)], request_timeout=60)[topic].result()


def read(settings: Settings, topic: str, count: int) -> list[tuple[int, str]]:
    """Reads `count` committed records through a group, and any that follow them."""
    own = {"group.id": topic, "auto.offset.reset": "earliest", "enable.auto.commit": False}
    consumer = Consumer(QUIET | settings | own)
    consumer.subscribe([topic])
    records: list[tuple[int, str]] = []
    deadline = time.monotonic() + 90
    while time.monotonic() < deadline:
        messages = [it for it in consumer.consume(10_000, 1) if not it.error()]
        records += [(it.partition() or 0, (it.value() or b"").decode()) for it in messages]
        if not messages and len(records) >= count:
            break
    consumer.close()
    return records


def commit_a_transaction(settings: Settings) -> None:
    create_topic(settings, "transfers")
    producer = Producer(QUIET | settings | {"transactional.id": "transfers"})
    producer.init_transactions(90)
    producer.begin_transaction()
    producer.produce("transfers", b"paid")
    producer.commit_transaction(60)
    read_back(settings)


def read_back(settings: Settings) -> None:
    records = read(settings, "transfers", 1)
    require(records == [(0, "paid")], f"expected the transaction's record, but read {records}")


class Writer:
    """Writes numbered records with acks=all to three partitions, until `verify` is called."""

    TOPIC = "payments"

    def __init__(self, settings: Settings) -> None:
        create_topic(settings, self.TOPIC, 3)
        self.settings = settings
        self.producer = Producer(QUIET | settings | {"enable.idempotence": True})
        self.sent = self.acknowledged = 0
        self.longest_wait = 0.0
        self.errors: list[str] = []
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.write, daemon=True)
        self.thread.start()
        self.wait_for_progress()

    def write(self) -> None:
        while not self.stopping.wait(0.005):
            value, partition = str(self.sent).encode(), self.sent % 3
            self.producer.produce(self.TOPIC, value, partition=partition, on_delivery=self.count)
            self.sent += 1
            self.producer.poll(0)

    def count(self, error: object, message: Any) -> None:
        self.longest_wait = max(self.longest_wait, message.latency() or 0)
        if error:
            self.errors.append(str(error))
        else:
            self.acknowledged += 1

    def wait_for_progress(self) -> None:
        """Waits until all three partitions have acknowledged records that are not yet sent."""
        first = self.sent
        wait_for("more writes", lambda: self.sent > first + 200)
        wait_for("acknowledgements", lambda: self.sent - self.acknowledged < 30)

    def verify(self) -> int:
        """Checks that every record was acknowledged, and is there once and in order."""
        self.stopping.set()
        self.thread.join()
        require(self.producer.flush(60) == 0, "some writes were never answered")
        require(not self.errors, f"{len(self.errors)} writes failed: {self.errors[:3]}")
        records = read(self.settings, self.TOPIC, self.sent)
        for partition in range(3):
            values = [int(value) for source, value in records if source == partition]
            expected = list(range(partition, self.sent, 3))
            require(
                values == expected,
                f"partition {partition} does not have its {len(expected)} records once each and in "
                f"order; it has {len(values)}",
            )
        return self.sent
