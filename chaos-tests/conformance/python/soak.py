"""The soak's applications on librdkafka, one thread each. Soak.java and go/soak do the same.

They report what the client tells them as lines of JSON, which src/chaos/applications/reports.rs
defines. A line on standard input stops the writers, and its end stops the process. After a fatal
error an application starts again with new clients, and the harness decides whether the run fails.
The variable APPLICATIONS names the applications to run, separated by commas.
"""

import itertools
import json
import os
import random
import sys
import threading
import time
import traceback
from collections.abc import Callable
from contextlib import closing
from functools import partial
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Producer, TopicPartition

from client_security import LIBRDKAFKA

PARTITIONS = int(os.environ["PARTITIONS"])
IDS = itertools.count(int(os.environ["FIRST_ID"]))
STOPPING = threading.Event()
OUTPUT = threading.Lock()


def now() -> float:
    return time.time() * 1000


def order(number: int) -> str:
    fixed = {"from": "a", "to": "b", "amount": 1, "currency": "IDR", "reference": ""}
    return json.dumps({"id": number, **fixed})


def side(number: int, amount: int) -> str:
    return json.dumps({"id": number, "account": "a" if amount < 0 else "b", "amount": amount})


class Application:
    def __init__(self, name: str) -> None:
        self.name = name
        self.client_id = f"soak-librdkafka-{name}"
        self.random = random.Random(os.environ["SEED"] + name)
        self.transaction_began: float | None = None

    def run(self, body: Callable[[Application], None]) -> None:
        while True:
            try:
                body(self)
                self.report("stopped")
                return
            except Exception as error:
                self.log(traceback.format_exc())
                self.report("fatal", error=repr(error), began=self.transaction_began)
                self.transaction_began = None
            time.sleep(1)

    def report(self, what: str, **fields: object) -> None:
        with OUTPUT:
            line = {"application": self.name, "at": now(), "what": what, **fields}
            print(json.dumps(line), flush=True)

    def report_record(self, what: str, record: Any) -> None:
        self.report(what, topic=record.topic(), partition=record.partition(),
                    offset=record.offset(), leader_epoch=record.leader_epoch(),
                    id=json.loads(record.value())["id"])

    def log(self, text: object) -> None:
        print(f"{time.time():.3f}|{self.client_id}| {text}", file=sys.stderr, flush=True)

    def pause(self) -> bool:
        """Waits for about a second, and returns whether a writer should continue."""
        return not STOPPING.wait(self.random.uniform(0.5, 1.5))

    def settings(self, debug: str) -> dict[str, Any]:
        servers = os.environ["KUORUM_BOOTSTRAP"]
        return {"bootstrap.servers": servers, "client.id": self.client_id, "debug": debug,
                **LIBRDKAFKA}

    def producer(self) -> Any:
        return Producer(self.settings("eos,broker") | {"enable.idempotence": True})

    def transactional_producer(self) -> Any:
        producer = Producer(self.settings("eos,broker") | {"transactional.id": self.client_id})
        self.retry(producer.init_transactions)
        return producer

    def consumer(self, group: str, settings: dict[str, Any]) -> Any:
        start = {"group.id": group, "auto.offset.reset": "earliest"}
        return Consumer(self.settings("consumer,cgrp") | start | settings)

    def is_record(self, message: Any) -> bool:
        if message is None:
            return False
        if error := message.error():
            if error.fatal():
                raise KafkaException(error)
            self.log(error)
        return not error

    def retry(self, call: Callable[..., object], *arguments: object) -> None:
        while True:
            try:
                call(*arguments)
                return
            except KafkaException as error:
                if not error.args[0].retriable():
                    raise
                self.log(error)
                time.sleep(0.1)

    def transact(self, producer: Any, work: Callable[[], None], commits: bool = True) -> bool:
        """Runs `work` in a transaction, and returns whether that committed."""
        self.transaction_began = now()
        producer.begin_transaction()
        try:
            work()
            if commits:
                self.retry(producer.commit_transaction)
        except KafkaException as error:
            # Errors of produce() have no flags. If the producer has failed, so does the abort.
            if error.args[0].fatal():
                raise
            self.report("forced_abort", error=str(error))
            commits = False
        if not commits:
            # An exception to the defaults (docs/exactly-once.md): a batch that is requeued during
            # the abort is neither sent nor purged, until the call is repeated.
            self.retry(producer.abort_transaction, 5)
        self.transaction_began = None
        return commits


def serve_deliveries(app: Application, producer: Any) -> bool:
    """As `Application.pause`, but delivery reports are served as they arrive."""
    until = time.monotonic() + app.random.uniform(0.5, 1.5)
    while (left := until - time.monotonic()) > 0.001:
        producer.poll(left)
    return not STOPPING.is_set()


def writes(app: Application) -> None:
    def delivered(number: int, sent: float, error: Any, record: Any) -> None:
        app.report("wrote", topic=record.topic(), partition=record.partition(), id=number,
                   sent=sent, offset=record.offset(), error=str(error) if error else None)

    producer = app.producer()
    while serve_deliveries(app, producer):
        partition = app.random.randrange(PARTITIONS)
        for _ in range(4):
            for topic in ("orders", "events"):
                number = next(IDS)
                producer.produce(topic, order(number), partition=partition,
                                 on_delivery=partial(delivered, number, now()))
            # Just over linger.ms, so that each record is a batch and several are in flight.
            time.sleep(0.007)
    producer.flush()


def table(app: Application) -> None:
    def delivered(key: str, number: int, deletes: bool, error: Any, _record: Any) -> None:
        app.report("updated", key=key, id=number, deletes=deletes,
                   error=str(error) if error else None)

    producer = app.producer()
    while serve_deliveries(app, producer):
        for _ in range(2):
            number, deletes = next(IDS), app.random.randrange(4) == 0
            # Keys fall out of use, so that later writes do not hide a lost one.
            key = str(number // 30 + app.random.randrange(4))
            producer.produce("table", None if deletes else order(number), key,
                             on_delivery=partial(delivered, key, number, deletes))
    producer.flush()


def transfers(app: Application) -> None:
    def transfer(number: int, commits: bool) -> None:
        debit, credit = app.random.sample(range(partitions), 2)
        producer.produce("accounts", side(number, -1), partition=debit)
        producer.produce("accounts", side(number, 1), partition=credit)
        if not commits:
            # The abort finds the records queued, in flight or acknowledged.
            time.sleep(app.random.uniform(0, 0.06))

    producer = app.transactional_producer()
    partitions = PARTITIONS
    while app.pause():
        if app.random.randrange(10) == 0:
            try:
                topic = producer.list_topics("accounts", 1).topics["accounts"]
                partitions = len(topic.partitions) or partitions
            except KafkaException as error:
                app.log(error)
        number, commits = next(IDS), app.random.randrange(3) > 0
        app.report("began", id=number, commits=commits)
        committed = app.transact(producer, partial(transfer, number, commits), commits)
        app.report("ended", id=number, committed=committed)


def auditor(app: Application) -> None:
    # The binding demands a group id, although this consumer neither joins nor commits.
    with closing(app.consumer("soak-auditor", {"enable.auto.commit": False})) as consumer:
        consumer.assign([TopicPartition("accounts", partition, OFFSET_BEGINNING)
                         for partition in range(PARTITIONS)])
        while True:
            if app.is_record(record := consumer.poll(1)):
                app.report_record("audited", record)


def bookkeeper(app: Application) -> None:
    def committed(partitions: list[Any]) -> list[Any]:
        while True:
            try:
                positions: list[Any] = consumer.committed(partitions) if partitions else []
                for position in positions:
                    if position.error:
                        raise KafkaException(position.error)
                    if position.offset < 0:
                        position.offset = OFFSET_BEGINNING
                return positions
            except KafkaException as error:
                if error.args[0].fatal():
                    raise
                app.log(error)
                time.sleep(0.5)

    def book(records: list[Any]) -> None:
        for record in records:
            number = json.loads(record.value())["id"]
            for amount in (-1, 1):
                producer.produce("ledger", side(number, amount), partition=record.partition())
        ends = {record.partition(): record.offset() + 1 for record in records}
        offsets = [TopicPartition("orders", *end) for end in ends.items()]
        app.retry(producer.send_offsets_to_transaction, offsets, consumer.consumer_group_metadata())

    producer = app.transactional_producer()
    with closing(app.consumer("soak-bookkeeper", {"enable.auto.commit": False})) as consumer:
        # docs/exactly-once.md says why the offsets are fetched here.
        consumer.subscribe(["orders"], on_assign=lambda _, new: consumer.assign(committed(new)))
        while True:
            records = list(filter(app.is_record, consumer.consume(500, 1)))
            if not records:
                continue
            if app.transact(producer, partial(book, records)):
                app.report("booked")
            else:
                for position in committed(consumer.assignment()):
                    consumer.seek(position)


def membership(app: Application, protocol: str, topic: str) -> None:
    """Joins a group, reads for a while and leaves, so that partitions keep changing owners."""
    def changed(change: str, _consumer: Any, partitions: list[Any]) -> None:
        if not leaving:
            app.report("owns", change=change, partitions=[each.partition for each in partitions])

    leaving = False
    with closing(app.consumer(f"soak-{app.name}", {"group.protocol": protocol})) as consumer:
        consumer.subscribe([topic], on_assign=partial(changed, "assigned"),
                           on_revoke=partial(changed, "revoked"), on_lost=partial(changed, "lost"))
        until = time.monotonic() + app.random.uniform(20, 100)
        while time.monotonic() < until or STOPPING.is_set():
            if app.is_record(record := consumer.poll(1)):
                app.report_record("polled", record)
        leaving = True
        app.report("leaves")


def member(protocol: str, topic: str, app: Application) -> None:
    while True:
        membership(app, protocol, topic)


def main() -> None:
    bodies = {
        "writes": writes,
        "table": table,
        "transfers": transfers,
        "auditor": auditor,
        "bookkeeper": bookkeeper,
        "classic-group": partial(member, "classic", "events"),
        "consumer-group": partial(member, "consumer", "orders"),
    }
    for name in os.environ["APPLICATIONS"].split(","):
        threading.Thread(target=Application(name).run, args=[bodies[name]], daemon=True).start()
    for _ in sys.stdin:
        STOPPING.set()
    with OUTPUT:
        os._exit(0)


if __name__ == "__main__":
    main()
