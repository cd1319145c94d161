"""The source dies in the middle of a transaction, and the mirror fails over."""

import kuorum
from check import check, equal
from clients import create, eventually, fill, producer, read, unique
from kuorum import mirrors
from source import Kafka
from topics import BOOTSTRAP, write


def run(kafka: Kafka) -> None:
    name = unique("outage")
    create(kafka.admin, name)
    fill(kafka.bootstrap, name, 10)
    writer = producer(kafka.bootstrap, transactional_id=name, transaction_timeout_ms="600000")
    writer.begin_transaction()
    write(writer, name, ["open0", "open1"])
    mirrors("create", name, "--source", kafka.bootstrap, "--topics", name)
    mirrors("status", name, "--wait")

    @check("an open transaction is named as what prevents a promotion")
    def _() -> None:
        report = mirrors("promote", name, "--dry-run", status=kuorum.REFUSED)
        equal([blocker["code"] for blocker in report["blockers"]], ["OPEN_TRANSACTION"], "blockers")

    for node in (1, 2, 3):
        kafka.script("kill", node)

    @check("a source that is away is named, and the mirror stays readable")
    def _() -> None:
        eventually(lambda: "SOURCE_UNREACHABLE" in kuorum.problems(name), True, "the problem")
        equal(len(read(BOOTSTRAP, name)), 10, "committed records")

    @check("failover reports the last offset and the transaction that it aborted")
    def _() -> None:
        [report] = kuorum.partitions(mirrors("failover", name, "--yes")["topics"], name)
        aborted = [transaction["first_offset"] for transaction in report["aborted_transactions"]]
        equal((report["last_mirrored_offset"], aborted), (11, [10]), "the report")
        fill(BOOTSTRAP, name, 1, "local")
        keys = [key for _, key, *_ in read(BOOTSTRAP, name)]
        equal(keys, [*(f"k{n}" for n in range(10)), "local0"], "committed records")
