"""A Kafka Streams application with exactly-once is stopped on Kafka and started on Kuorum."""

import os
import select
import shutil
import subprocess
from collections import Counter
from pathlib import Path

from check import check, equal
from clients import create, eventually, producer, read, unique
from kuorum import REFUSED, mirrors
from source import DIRECTORY, Kafka
from topics import BOOTSTRAP, TIMEOUT

PROGRAM = Path(__file__).parents[1] / "java/Balances.java"
PARTITIONS = 2
ACCOUNTS = 7


class Bank:
    """The application, and the transfers that it was given."""

    def __init__(self, name: str, process: subprocess.Popen[str]) -> None:
        self.name, self.process = name, process
        self.transfers = 0
        self.balances: Counter[str] = Counter()

    def tell(self, line: str) -> None:
        assert self.process.stdout
        print(line, file=self.process.stdin, flush=True)
        ready, _, _ = select.select([self.process.stdout], [], [], TIMEOUT)
        assert ready and self.process.stdout.readline(), f"the application failed at `{line}`"

    def transfer(self, bootstrap: str, count: int) -> None:
        writer = producer(bootstrap)
        for number in range(self.transfers, self.transfers + count):
            payer, payee = f"account{number % ACCOUNTS}", f"account{number * number % ACCOUNTS}"
            amount = number * 37 % 1000
            writer.produce(f"{self.name}-transfers", f"{payer} {payee} {amount}", str(number))
            self.balances.subtract({payer: amount})
            self.balances.update({payee: amount})
        self.transfers += count
        equal(writer.flush(TIMEOUT), 0, "transfers still queued")

    def output(self, bootstrap: str, topic: str) -> list[tuple[str, bytes]]:
        found = read(bootstrap, f"{self.name}-{topic}", partitions=PARTITIONS)
        return [(key, value) for _, key, _, value, *_ in found]

    def audit(self, bootstrap: str) -> None:
        """Each transfer leaves one receipt and changes two balances."""
        eventually(lambda: len(self.output(bootstrap, "balances")), 2 * self.transfers, "changes")
        latest = {key: int(value) for key, value in self.output(bootstrap, "balances")}
        equal(latest, dict(self.balances), "balances")
        receipts = sorted(int(key) for key, _ in self.output(bootstrap, "receipts"))
        equal(receipts, list(range(self.transfers)), "receipts")


def move(kafka: Kafka, bank: Bank, state: Path) -> None:
    name = bank.name
    for topic in ("transfers", "receipts", "balances"):
        create(kafka.admin, f"{name}-{topic}", PARTITIONS)
    kafka.grant(name)
    mirrors("create", name, *kafka.login(), "--topics", f"{name}-*", "--groups", name)
    bank.transfer(kafka.bootstrap, 500)
    bank.tell(f"start {kafka.bootstrap}")
    bank.audit(kafka.bootstrap)

    @check("a source on which the application still runs is not promoted")
    def _() -> None:
        def blockers() -> list[str]:
            report = mirrors("promote", name, "--dry-run", status=REFUSED)
            return [blocker["code"] for blocker in report["blockers"]]

        eventually(blockers, ["SOURCE_GROUP_ACTIVE"], "blockers")

    # It stops amid these transfers, and more arrive while it is down.
    bank.transfer(kafka.bootstrap, 500)
    bank.tell("stop")
    bank.transfer(kafka.bootstrap, 200)
    mirrors("promote", name, "--yes")

    @check("on Kuorum, with its local state, its balances agree and no transfer counts twice")
    def _() -> None:
        bank.tell(f"start {BOOTSTRAP}")
        bank.transfer(BOOTSTRAP, 300)
        bank.audit(BOOTSTRAP)

    @check("the same holds when it restores its state from the mirrored changelog")
    def _() -> None:
        bank.tell("stop")
        shutil.rmtree(state)
        bank.tell(f"start {BOOTSTRAP}")
        bank.transfer(BOOTSTRAP, 100)
        bank.audit(BOOTSTRAP)
        bank.tell("stop")


def run(kafka: Kafka) -> None:
    name, state = unique("bank"), DIRECTORY / "streams"
    jars = Path(os.environ["WORK"], "programs-jars/*")
    options = ["-XX:TieredStopAtLevel=1", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error"]
    command: list[str | Path] = ["java", *options, "-cp", jars, PROGRAM, name, state]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as app:
        try:
            move(kafka, Bank(name, app), state)
        finally:
            app.kill()
