#!/usr/bin/env python3
"""The latency of payments while their cluster does other work. The same payments go to an idle
cluster on the same disk and cores, which shows how much of the delay is the machine's."""

import argparse
import contextlib
import json
import math
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from statistics import median
from typing import Any

import archive
import comparison
import load
import machine
import program
import warmup
from cells import PARTITIONS
from cluster import Kuorum, PausedKafka
from load import RECORD_BYTES, Topic
from program import FAILURES, Failure, positive, say
from report import number, print_table, spread, values
from waiting import wait_for

# The most that the median of a figure's rounds may be. FIGURES has the names.
BESIDE_IDLE = {"p50_ratio": 1.5}
# A copy that does not yield also delays the idle cluster, which shares its disk.
PACED_COPY = BESIDE_IDLE | {"quiet_ratio": 10}
LIMITS: dict[str, dict[str, float]] = {
    "quiet": BESIDE_IDLE,
    "backfill": BESIDE_IDLE,
    "read": BESIDE_IDLE,
    "move": PACED_COPY,
    "fill": PACED_COPY,
    "upload": BESIDE_IDLE,
    "refill": BESIDE_IDLE,
}
# Paced work keeps a quarter of its speed, and the programs of --before may not pace it.
SPEED_MIN_RATIO = 0.2

FIGURES = {"p50_ms": "p50, ms", "p99_ms": "p99, ms",
           "idle_p50_ms": "Idle p50", "idle_p99_ms": "Idle p99",
           "p50_ratio": "p50 ÷ idle", "p99_ratio": "p99 ÷ idle", "quiet_ratio": "p50 ÷ quiet",
           "seconds": "Seconds", "mb_s": "MB/s"}
RATE = 200
# The client would log each connection that the emptied broker refuses.
CLIENT = {"log_level": 2}
REPLICAS = 3
EMPTIED_BROKER = 3
TIMEOUT_S = 1800
# Brokers see payments before the work begins, as they would in production.
LEAD_S = 2
# Pacing takes its baseline from three pauses, eight seconds apart. Until they have passed, that is
# the latency of this program's previous bulk load, and a copy of a few GB would end unpaced.
COPY_LEAD_S = 25
# The end of a partition that fills no chunk is not uploaded, so it must be a small share.
CHUNKS_PER_PARTITION = 8
WARMING_CELLS = ("latency", "write-1k", "read")

Row = dict[str, Any]


@dataclass
class Work:
    """The times are of the monotonic clock, which the loads share."""

    began: float
    ended: float
    mb: float = 0


def wait(what: str, is_done: Callable[[], object], interval: float = 0.1) -> None:
    # Segments may be renamed or deleted while they are counted.
    wait_for(what, is_done, timeout=TIMEOUT_S, interval=interval, tolerate=(FileNotFoundError,),
             failure=Failure)


def acknowledged(result: Row) -> Row:
    if result["failed"]:
        raise Failure(f"{result['failed']} records were not acknowledged")
    return result


def new_topic(cluster: Any, configs: dict[str, str] | None = None) -> Topic:
    durability = "flushed" if "flushed" in cluster.durabilities else "page.cache"
    return Topic(cluster, PARTITIONS, durability, configs)


def percentiles(result: Row, work: Work) -> list[float]:
    """Returns p50 and p99 of the writes that were due during the work."""
    times = sorted(write["latency_ms"] for write in acknowledged(result)["writes"]
                   if work.began <= write["due"] <= work.ended)
    if not times:
        raise Failure("the work ended before a payment was due: raise --gb")
    return [times[math.ceil(share * len(times)) - 1] for share in (0.5, 0.99)]


class Trials:
    """A cluster with payments and a large topic, `history`. Each row of LIMITS is a method."""

    def __init__(self, cluster: Any, control: Kuorum, options: argparse.Namespace,
                 rows: list[str]) -> None:
        self.cluster, self.options = cluster, options
        self.payments = [new_topic(cluster), new_topic(control)]
        configs = {"archive.enable": "false"} if needs_archive(rows[0]) else None
        self.history = new_topic(cluster, configs)
        acknowledged(self.history.burst(RECORD_BYTES, TIMEOUT_S, options.gb * 1e3, {}))
        self.full_bytes = self.stored_bytes()

    def stored_bytes(self) -> int:
        segments = self.cluster.directory.glob(f"broker-*/data/{self.history.name}-*/*.log")
        return sum(segment.stat().st_size for segment in segments)

    def evict(self) -> None:
        machine.flush(self.cluster.directory)
        for partition in self.cluster.directory.glob(f"broker-*/data/{self.history.name}-*"):
            machine.evict(partition)

    def measure(self, run: Callable[[], Work], lead_s: float = LEAD_S) -> Row:
        if not self.options.cached:
            self.evict()
        machine.flush(self.cluster.directory)
        with contextlib.ExitStack() as running:
            streams = [running.enter_context(topic.stream(
                RATE, 2 * TIMEOUT_S, client=CLIENT, options=["-k", 1_000_000, "-l"], paused=True))
                for topic in self.payments]
            for stream in streams:
                stream.begin()
                # Otherwise each payment would compete with the other cluster's.
                time.sleep(0.5 / RATE)
            time.sleep(lead_s)
            work = run()
            for stream in streams:
                stream.stop()
            (p50, p99), (idle_p50, idle_p99) = (percentiles(it.result(), work) for it in streams)
        seconds = work.ended - work.began
        row = {"p50_ms": p50, "p99_ms": p99, "idle_p50_ms": idle_p50, "idle_p99_ms": idle_p99,
               "p50_ratio": p50 / idle_p50, "p99_ratio": p99 / idle_p99, "seconds": seconds}
        return row | {"mb_s": work.mb / seconds} if work.mb else row

    def quiet(self) -> Row:
        def rest() -> Work:
            began = time.monotonic()
            time.sleep(self.options.quiet_seconds)
            return Work(began, time.monotonic())

        return self.measure(rest)

    def backfill(self) -> Row:
        def write() -> Work:
            began = time.monotonic()
            result = acknowledged(burst.result())
            return Work(began, began + result["seconds"], result["mb"])

        records = int(self.options.gb * 1e9 / RECORD_BYTES)
        with new_topic(self.cluster) as topic:
            command = topic.command("burst", load.PRODUCER, "-s", RECORD_BYTES, "-n", records,
                                    "-d", self.options.seconds)
            with load.background(command, self.options.seconds, paused=True) as burst:
                return self.measure(write)

    def read(self) -> Row:
        def consume() -> Work:
            # The load finishes the pass that it has begun.
            result = self.history.read(0.001)
            ended = time.monotonic()
            return Work(ended - result["seconds"], ended, result["mb"])

        self.evict()
        return self.measure(consume)

    def copy(self, start: Callable[[], object]) -> Row:
        """Counts from the first copied bytes, so that starting a program is left out."""
        def run() -> Work:
            start()
            wait("the copy begins", lambda: self.stored_bytes() > remaining, interval=0.02)
            began, missing = time.monotonic(), self.full_bytes - self.stored_bytes()
            if not missing:
                raise Failure("the copy ended before it could be timed: raise --gb")
            wait("the copy ends", lambda: self.stored_bytes() >= self.full_bytes)
            return Work(began, time.monotonic(), missing / 1e6)

        remaining = self.full_bytes // REPLICAS * (REPLICAS - 1)
        wait("one replica of each partition is deleted", lambda: self.stored_bytes() <= remaining)
        row = self.measure(run, COPY_LEAD_S)
        wait("the new replicas are in sync",
             lambda: all(it["in_sync"] == REPLICAS for it in self.history.replicas()))
        return row

    def move(self) -> Row:
        """A fourth broker would take no payments, so replicas are removed and assigned again."""
        def assign(count: int) -> None:
            plan = self.cluster.directory / "plan.json"
            plan.write_text(json.dumps({"version": 1, "partitions": [
                {"topic": self.history.name, "partition": it["partition"],
                 "replicas": it["replicas"][:count]} for it in partitions]}))
            self.cluster.reassign(plan)

        partitions = self.history.replicas()
        assign(REPLICAS - 1)
        return self.copy(lambda: assign(REPLICAS))

    def fill(self) -> Row:
        self.cluster.empty_broker(EMPTIED_BROKER)
        return self.copy(lambda: self.cluster.start_broker(EMPTIED_BROKER))

    def archive_status(self) -> Any:
        return json.loads(archive.admin(self.cluster, "GET", "/archive"))

    def archive_history(self) -> Work:
        def uploaded() -> int:
            return int(self.archive_status()["chunk_bytes"])

        least = self.full_bytes / REPLICAS - PARTITIONS * chunk_bytes(self.options)
        change = {"set": {"archive.enable": "true"}}
        archive.admin(self.cluster, "PATCH", f"/topics/{self.history.name}/configs", change)
        wait("the upload begins", uploaded)
        began, first = time.monotonic(), uploaded()
        wait("the upload ends", lambda: uploaded() >= least, interval=0.2)
        return Work(began, time.monotonic(), (uploaded() - first) / 1e6)

    def upload(self) -> Row:
        return self.measure(self.archive_history)

    def refill(self) -> Row:
        def is_refilled() -> bool:
            segments = directory.glob(f"broker-*/data/restored-*/{0:020}.log")
            return sum(it.stat().st_size > 0 for it in segments) == REPLICAS * PARTITIONS

        def download() -> Work:
            archive.admin(self.cluster, "POST", "/archive/copy")
            wait("the refill begins", lambda: any(directory.glob("broker-*/data/refill")), 0.02)
            began = time.monotonic()
            wait("the refill ends", is_refilled)
            return Work(began, time.monotonic(), REPLICAS * status["chunk_bytes"] / 1e6)

        directory = self.cluster.directory
        self.archive_history()
        archive.create_point(self.cluster)
        status = self.archive_status()
        # A rehearsal leaves the chunks in the archive until they are asked for.
        self.cluster.cli("topics", "restore", self.history.name, "--point", status["newest_point"],
                         "--as", "restored", "--rehearsal", "--yes")
        return self.measure(download)


def needs_archive(row: str) -> bool:
    return row in ("upload", "refill")


def chunk_bytes(options: argparse.Namespace) -> int:
    return round(min(archive.CHUNK_MB * 1e6, options.gb * 1e9 / PARTITIONS / CHUNKS_PER_PARTITION))


@contextlib.contextmanager
def new_kuorum(name: str, has_archive: bool, options: argparse.Namespace,
               scratch: Path) -> Iterator[Kuorum]:
    with contextlib.ExitStack() as running:
        if has_archive:
            settings = f"archive.chunk.bytes={chunk_bytes(options)}"
            cluster, _ = running.enter_context(archive.archived(options, scratch, settings))
        else:
            cluster = running.enter_context(
                Kuorum(name, scratch, options.port, options.bin, options.set))
        cluster.start_journals()
        yield cluster


def run_rows(name: str, rows: list[str], kafka: PausedKafka | None, options: argparse.Namespace,
             scratch: Path) -> Iterator[Row]:
    """The rows share a cluster, so a failure ends them all."""
    if name == "before":
        options = argparse.Namespace(**vars(options) | {"bin": options.before, "set": ""})
    turn = (kafka.turn() if kafka and name == "kafka"
            else new_kuorum(name, needs_archive(rows[0]), options, scratch))
    control = Kuorum("idle", scratch, options.port + 100, options.bin, options.set)
    row = rows[0]
    try:
        with control, turn as cluster:
            control.start_journals()
            trials = Trials(cluster, control, options, rows)
            for row in rows:
                yield {"cluster": name, "row": row} | getattr(trials, row)()
    except FAILURES as problem:
        yield {"cluster": name, "row": row, "error": str(problem)}


def supported(name: str, rows: list[str], options: argparse.Namespace) -> list[str]:
    """Releases up to 0.4.0 do not refill restored replicas."""
    if name == "before" and "--rehearsal" not in program.output(
            options.before / "kuorum", "topics", "restore", "--help"):
        return [row for row in rows if row != "refill"]
    return rows


def schedule(options: argparse.Namespace) -> Iterator[tuple[str, list[str]]]:
    """Yields each contender with the rows that it runs on one cluster."""
    plain = [row for row in options.rows if not needs_archive(row)]
    archived = [row for row in options.rows if needs_archive(row)]
    names = ["kuorum", "before"] if options.before else ["kuorum"]
    for _ in range(options.rounds):
        yield from ((name, supported(name, rows, options))
                    for rows in (plain, archived) for name in names)
        if options.kafka:
            yield "kafka", [row for row in plain if row != "fill"]
        names.reverse()
    # Last, because the restarted broker is no longer warm.
    if options.kafka and "fill" in plain:
        yield from [("kafka", ["fill"])] * options.rounds


def warm(kafka: PausedKafka, options: argparse.Namespace) -> bool:
    loads = argparse.Namespace(seconds=options.seconds, mb=400, drain=False)
    kafka.pause()
    reached = warmup.warm(kafka.directory, WARMING_CELLS, options.warm,
                          lambda cell: comparison.trial(kafka.turn(), cell, "page.cache", loads))
    return all(cell["warm"] for cell in reached.values())


def print_report(results: list[Row]) -> None:
    for name in comparison.CONTENDERS:
        print_table(f"{RATE} payments/s, {name}", ["Meanwhile", *FIGURES.values()], [
            [row, *(spread(values(results, figure, cluster=name, row=row)) for figure in FIGURES)]
            for row in LIMITS if values(results, "p50_ms", cluster=name, row=row)])


def regressions(results: list[Row]) -> Iterator[str]:
    for row, limits in LIMITS.items():
        for figure, limit in limits.items():
            sample = values(results, figure, cluster="kuorum", row=row)
            if sample and median(sample) > limit:
                yield f"{row}: {FIGURES[figure]} is {number(median(sample))}, over {limit}"
        ours, before = (values(results, "mb_s", cluster=name, row=row)
                        for name in ("kuorum", "before"))
        if ours and before and median(ours) < SPEED_MIN_RATIO * median(before):
            yield f"{row}: runs at less than {SPEED_MIN_RATIO} of its speed before"


def parse() -> argparse.Namespace:
    # The ports are those of comparison.py, so that both can use one kept Kafka.
    parser: argparse.ArgumentParser = program.parser(__doc__, port=23000)
    add = parser.add_argument
    add("--rows", **comparison.some_of(LIMITS))
    add("--before", type=program.programs, help="older Kuorum programs, as one more contender")
    add("--gb", type=positive(float), default=2, help="on each broker, and the most to backfill")
    add("--rounds", type=positive(int), default=3, help="trials of each row")
    add("--seconds", type=positive(float), default=comparison.TRIAL_S,
        help="the longest backfill, and one trial of warming Kafka")
    add("--quiet-seconds", type=positive(float), default=8, help="of the row without other work")
    add("--cached", action="store_true", help="evict the records only for the row `read`")
    add("--delay-ms", type=program.count, default=50, help="of each request to the archive's store")
    add("--kafka", action="store_true", help="measure Kafka too, except for the archive's rows")
    add("--warm", type=program.count, default=900, help="the most seconds that Kafka is warmed")
    add("--keep-kafka", type=Path, metavar="DIRECTORY",
        help="as --kafka: use the one there, or start one, and leave it paused for the next run")
    parser.set_defaults(peer=None)
    options = parser.parse_args()
    options.kafka |= bool(options.keep_kafka)
    return options


def main(options: argparse.Namespace, scratch: Path) -> list[str]:
    load.build()
    program.share_session()
    results: list[Row] = []

    def note(result: Row) -> None:
        quiet = values(results, "p50_ms", cluster=result["cluster"], row="quiet")
        if quiet and "p50_ms" in result and result["row"] != "quiet":
            result["quiet_ratio"] = result["p50_ms"] / quiet[-1]
        results.append(result)
        figures = " ".join(f"{key}={number(result[key])}" for key in FIGURES if key in result)
        outcome = figures or f"FAILED: {result['error']}"
        say(f"{time.strftime('%T')} {result['cluster']} {result['row']} {outcome}")

    print(f"{machine.description(scratch)}, {options.gb:g} GB on each broker. Median (least–most).")
    with contextlib.ExitStack() as running:
        running.callback(print_report, results)
        kafka = None
        if options.kafka:
            kafka = running.enter_context(comparison.new_kafka(False, options, scratch))
            print("Kafka is warm." if warm(kafka, options) else "Kafka is NOT WARM.")
        for name, rows in schedule(options):
            if kafka and (name, rows) == ("kafka", ["fill"]):
                warmup.forget(kafka.directory)
            for result in run_rows(name, rows, kafka, options, scratch) if rows else ():
                note(result)
    failures = [f"{it['cluster']} {it['row']}: {it['error']}" for it in results if "error" in it]
    return [*failures, *regressions(results)]


if __name__ == "__main__":
    program.run(main, parse())
