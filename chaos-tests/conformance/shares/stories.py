"""What order per key and kept dead letters mean to a Python application and its operator."""

import contextlib
import json
import os
import random
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from confluent_kafka import KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec

from check import check, end, equal
from client_security import LIBRDKAFKA
from members import SOURCES, TIMEOUT_S, Client, ClientError, Record, wait
from queues import ADMIN, CONFIG, ORDERED, Queue, configure, kuorum, producer, result, values

PYTHON = Client("librdkafka")
UNORDERED = {"share.ordering": "none"}


@contextlib.contextmanager
def refused(error: str) -> Iterator[None]:
    try:
        yield
    except (KafkaException, ClientError) as problem:
        assert error in str(problem), problem
    else:
        raise AssertionError(f"expected {error}")


def health_reports(problem: str, queue: Queue, kind: str = "reasons") -> bool:
    found = json.loads(kuorum("status", "--output", "json", check=False))["health"].get(kind, [])
    return any(problem in text and queue.name in text for text in map(json.dumps, found))


def deposit_then_withdrawal(settings: dict[str, str]) -> tuple[int, list[int]]:
    """A slow worker holds the deposit when the withdrawal arrives. Returns the account's balance
    and the amounts that it refused."""
    balances = {"budi": 0, "joko": 0}
    refusals = []

    def book(record: Record) -> str:
        amount = int(record.value.partition(":")[2])
        if balances[record.key] + amount < 0:
            refusals.append(amount)
        else:
            balances[record.key] += amount
        return "ACCEPT"

    queue = Queue(settings)
    queue.write("budi:1000000")
    with queue.member(PYTHON) as slow:
        (deposit,) = slow.take()
        with queue.member(PYTHON) as fast:
            queue.write("budi:-500000", "joko:7")
            done = len(fast.work(1, book))
            equal(balances["joko"], 7, "the other account, which must not wait")
            slow.acknowledge(book(deposit))
            fast.work(2 - done, book)
    return balances["budi"], refusals


@check("a withdrawal waits for the deposit before it; without order it is refused")
def deposit_and_withdrawal() -> None:
    equal(deposit_then_withdrawal(ORDERED), (500_000, []))
    equal(deposit_then_withdrawal(UNORDERED), (1_000_000, [-500_000]))


def address_after_a_retry(settings: dict[str, str]) -> str:
    addresses = {}

    def update(record: Record) -> str:
        if record.value == "budi:A" and record.deliveries == 1:
            return "RELEASE"
        addresses[record.key] = record.value
        return "ACCEPT"

    queue = Queue(settings)
    queue.write("budi:A", "budi:B")
    with queue.member(PYTHON) as member:
        member.work(3, update)
    return addresses["budi"]


@check("address B follows a retried address A; without order A overwrites it")
def addresses() -> None:
    equal(address_after_a_retry(ORDERED), "budi:B")
    equal(address_after_a_retry(UNORDERED), "budi:A")


@check("a rejected address blocks only its key, until the operator retries or skips it")
def blocked_keys() -> None:
    queue = Queue(ORDERED)
    queue.enable_letters()
    queue.write("budi:A", "joko:A", "budi:B", "joko:B")
    with queue.member(PYTHON) as member:
        equal(values(member.work(2, lambda _: "REJECT")), ["budi:A", "joko:A"])
        queue.write("siti:A")
        equal(values(member.work(1)), ["siti:A"])
        wait("health to name the group", lambda: health_reports("SHARE_KEYS_BLOCKED", queue))
        first = (f"--topic={queue.name}", "--partition=0", "--offset=0")
        kuorum("groups", "retry", queue.name, *first)
        equal(values(member.work(2)), ["budi:A", "budi:B"])
        member.expect_nothing()
        kuorum("groups", "skip", queue.name, "--all", "--yes")
        equal(values(member.work(1)), ["joko:B"])
    equal(queue.letters(1)[0]["value"], "joko:A")
    wait("health to recover", lambda: not health_reports("SHARE_KEYS_BLOCKED", queue))


@check("health warns before a blocked record is deleted, and says so afterwards")
def deleted_blocked_record() -> None:
    queue = Queue(ORDERED)
    queue.write("budi:A", "budi:B")
    with queue.member(PYTHON) as member:
        equal(values(member.work(1, lambda _: "REJECT")), ["budi:A"])
        wait("the warning", lambda: health_reports("left before retention", queue))
        result(ADMIN.delete_records([TopicPartition(queue.name, 0, 1)]))
        equal(values(member.work(1)), ["budi:B"])
    wait("the note", lambda: health_reports("SHARE_RECORDS_EXPIRED", queue, "notes"))
    wait("the warning to end", lambda: not health_reports("SHARE_KEYS_BLOCKED", queue))


@check("a blocked record gets its letter, with its headers, before retention removes it")
def letter_before_retention() -> None:
    queue = Queue(ORDERED)
    queue.enable_letters()
    with producer({}) as writer:
        writer.produce(queue.name, "budi:A", "budi", headers={"idempotency": "4711"})
    with queue.member(PYTHON) as member:
        member.work(1, lambda _: "REJECT")
    described = ("groups", "describe", queue.name)
    wait("the key to be shown", lambda: "budi" in kuorum(*described, check=False))
    configure("topic", queue.name, {"retention.ms": "3000"})
    (letter,) = queue.letters(1)
    equal((letter["value"], letter["idempotency"]), ("budi:A", "4711"))
    oldest = {TopicPartition(queue.name, 0): OffsetSpec.earliest()}
    wait("retention to go on", lambda: result(ADMIN.list_offsets(oldest)).offset == 1)


@check("a letter that its topic refuses is reported, and arrives once the topic is fixed")
def failing_letters() -> None:
    queue = Queue(ORDERED | {"share.ordering.on.failure": "skip"})
    queue.enable_letters({"max.message.bytes": "1000"})
    # Random, because the broker compresses a letter that is too large.
    large = "budi:" + random.Random(1).randbytes(2000).hex()
    queue.write(large, "budi:B")
    with queue.member(PYTHON) as member:
        member.work(1, lambda _: "REJECT")
        wait("health to name the group", lambda: health_reports("DEAD_LETTERS_FAILING", queue))
        member.expect_nothing()
        configure("topic", queue.letter_topic, {"max.message.bytes": "10000"})
        equal(values(member.work(1)), ["budi:B"])
    equal(queue.letters(1)[0]["value"], large)


@check("share.ordering changes only while the group is empty, and then applies")
def change_of_ordering() -> None:
    queue = Queue()
    queue.write("a:1")
    with queue.member(PYTHON) as member:
        member.work(1)
        with refused("NON_EMPTY_GROUP"):
            queue.configure(ORDERED)
    queue.configure(ORDERED)
    queue.write("a:2", "a:3")
    with queue.member(PYTHON) as member:
        equal([values(member.work(1)) for _ in range(2)], [["a:2"], ["a:3"]])


@check("the example in docs/ordering.md prints what the page shows")
def example() -> None:
    page = (SOURCES.parents[1] / "docs/ordering.md").read_text()
    page = re.sub("bookings|tellers", rf"\g<0>-{time.time_ns()}", page)
    section = page.partition("## An ordered queue")[2]
    setup, program, bank, output = re.findall(r"^```\w+\n(.*?)^```", section, re.M | re.S)[:4]
    path = f"{Path(os.environ['KUORUM']).parent}:{os.environ['PATH']}"
    subprocess.run(["bash", "-euc", setup], env=os.environ | {"PATH": path}, check=True,
                   stdout=subprocess.DEVNULL, timeout=TIMEOUT_S)
    program = program.replace("from bank import book", bank)
    program = program.replace("ShareConsumer(settings)", f"ShareConsumer(settings | {CONFIG})")
    command = ["timeout", str(TIMEOUT_S), sys.executable, "-uc", program]
    expected = output.splitlines(keepends=True)
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as worker:
        assert worker.stdout
        printed = [worker.stdout.readline() for _ in expected]
        worker.terminate()
    equal(printed, expected)


if LIBRDKAFKA:

    def login(user: str) -> dict[str, str]:
        return dict(json.loads(Path(os.environ["LOGINS"], f"{user}.json").read_text()))

    def client_of(user: str) -> Client:
        return Client("librdkafka", {"CLIENT_SECURITY": json.dumps(login(user))})

    @check("a worker needs Read on its group and topic")
    def permissions() -> None:
        queue = Queue()
        queue.write("job")
        with queue.member(client_of("streams")) as stranger, refused("AUTHORIZATION_FAILED"):
            stranger.take()
        with queue.member(client_of("worker")) as worker:
            equal(values(worker.work(1)), ["job"])

    @check("a group's settings cannot send letters to a topic that their author may not write")
    def letters_need_write() -> None:
        queue, other, worker = Queue(), Queue(), AdminClient(login("worker"))
        other.enable_letters()
        configure("group", queue.name, {"share.delivery.count.limit": "2"}, worker)
        with refused("AUTHORIZATION_FAILED"):
            target = {"errors.deadletterqueue.topic.name": other.letter_topic}
            configure("group", queue.name, target, worker)


end()
