"""Share consumers of any stock client, in a child process (see python/share_members.py)."""

import itertools
import json
import os
import select
import subprocess
import sys
import time
from collections.abc import Callable, Sized
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from check import equal
from waiting import wait_for

SOURCES = Path(__file__).resolve().parents[1]
WORK = os.environ["WORK"]
COMMANDS = {
    "librdkafka": [sys.executable, "-B", f"{SOURCES}/python/share_members.py"],
    "java": ["java", "-cp", f"{WORK}/jars/*", f"{SOURCES}/java/ShareMembers.java"],
    "franz-go": [f"{WORK}/share-franz-go"],
}
TIMEOUT_S = 60
# Java compiles its program before the first reply, which is slow on a busy machine.
REPLY_TIMEOUT_S = 300


class ClientError(Exception):
    """The client reported an error to its application."""


@dataclass(frozen=True)
class Record:
    partition: int
    offset: int
    deliveries: int
    key: str
    value: str


def wait(what: str, condition: Callable[[], object]) -> None:
    wait_for(what, condition, timeout=TIMEOUT_S, interval=0.1)


def work_until(what: str, count: int, step: Callable[[], object], done: Sized) -> None:
    """Repeats `step`, which adds to `done`, until that has `count` elements."""

    def progress() -> int:
        if len(done) < count:
            step()
        return len(done)

    wait_for(
        f"{count} {what}", progress, until=lambda it: it >= count, timeout=TIMEOUT_S, interval=0
    )


class Client:
    """The child process. It ends when its input closes, so at the latest with this one."""

    def __init__(self, name: str, login: dict[str, str] | None = None) -> None:
        self.process = subprocess.Popen(
            COMMANDS[name], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
            env=os.environ | (login or {}))

    def call(self, *words: object) -> Any:
        assert self.process.stdout
        print(*words, file=self.process.stdin, flush=True)
        if not select.select([self.process.stdout], [], [], REPLY_TIMEOUT_S)[0]:
            self.process.kill()
            raise AssertionError(f"the client hangs in {words[0]}")
        reply = json.loads(self.process.stdout.readline())
        if "error" in reply:
            raise ClientError(reply["error"])
        return reply


class Member:
    names = itertools.count()

    def __init__(self, client: Client, group: str, topic: str, max_records: int) -> None:
        self.client, self.name = client, next(self.names)
        self.held: list[Record] = []
        client.call("open", self.name, group, topic, max_records)

    def __enter__(self) -> Member:
        return self

    def __exit__(self, *_: object) -> None:
        self.client.call("close", self.name)

    def poll(self) -> list[Record]:
        self.held = [Record(**fields) for fields in self.client.call("poll", self.name)["records"]]
        return self.held

    def take(self) -> list[Record]:
        """Returns the first poll that has records, without acknowledging them."""
        wait("records", self.poll)
        return self.held

    def try_acknowledge(self, *types: str) -> set[int]:
        """Returns the partitions' error codes."""
        return set(self.client.call("acknowledge", self.name, *types)["results"].values())

    def acknowledge(self, *types: str) -> None:
        equal(self.try_acknowledge(*types), {0}, "the acknowledgements' error codes")

    def renew(self) -> None:
        equal(set(self.client.call("renew", self.name)["results"].values()), {0}, "the renewal")

    def step(self, handler: Callable[[Record], str]) -> list[Record]:
        """Polls once, and acknowledges each record as the handler says."""
        if self.poll():
            self.acknowledge(*map(handler, self.held))
        return self.held

    def work(
        self, count: int, handler: Callable[[Record], str] = lambda _: "ACCEPT"
    ) -> list[Record]:
        """Handles at least `count` deliveries, and returns them."""
        seen: list[Record] = []
        work_until("deliveries", count, lambda: seen.extend(self.step(handler)), seen)
        return seen

    def expect_nothing(self, seconds: float = 0.7) -> None:
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            equal(self.poll(), [], "deliveries")
