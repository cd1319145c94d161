#!/usr/bin/env python3
"""Share groups: cost per record, scaling with order, failover, idle groups and memory."""

import argparse
import contextlib
import json
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from statistics import median
from typing import NamedTuple

import load
import machine
import program
import warmup
from cluster import Cluster, Kafka, Kuorum, request
from load import Topic
from program import HERE, WORK, Failure, child, output, positive
from report import print_table, spread
from waiting import wait_for

PROGRAM = WORK / "share-workers"
ORDERED = ("-limit=10", "-handler=10ms", "share.ordering=key")
KEYS = 10_000
TIMEOUT_S = 180
# A broker's journal syncs the logs of the last writes within 35 s.
SETTLE_S = 40
UNDER_REPLICATED = "/api/v1/partitions?state=under_replicated"
# A small budget, which 200 full windows would exceed several times.
STATE_MB, CACHE_MB = 32, 8
SMALL_BUDGET = (f"share.memory.max.bytes={STATE_MB * 10**6} "
                f"share.ordering.cache.bytes={CACHE_MB * 10**6}")


class Figure(NamedTuple):
    name: str
    sample: list[float]
    at_least: float | None = None
    at_most: float | None = None

    def aim(self) -> str:
        if self.at_least is not None:
            return f"at least {self.at_least:,}"
        return "" if self.at_most is None else f"at most {self.at_most:,}"

    def is_missed(self) -> bool:
        if self.at_least is not None:
            return median(self.sample) < self.at_least
        return self.at_most is not None and median(self.sample) > self.at_most


class Workers:
    """A running workers/main.go."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process

    def progress(self) -> dict[str, int]:
        assert self.process.stdout
        print(file=self.process.stdin, flush=True)
        line = self.process.stdout.readline()
        if not line:
            raise Failure("the workers have exited")
        return dict(json.loads(line))

    def reach(self, counter: str, value: float) -> dict[str, int]:
        """Waits for a counter. The result has the longest gap of the whole wait."""
        gap_ms = 0

        def progress() -> dict[str, int]:
            nonlocal gap_ms
            now = self.progress()
            gap_ms = max(gap_ms, now["gap_ms"])
            return now | {"gap_ms": gap_ms}

        return wait_for(f"{counter} reaches {value}", progress,
                        until=lambda now: now[counter] >= value, timeout=TIMEOUT_S, interval=0.02,
                        failure=Failure)


@contextlib.contextmanager
def start_workers(topic: Topic, *arguments: str) -> Iterator[Workers]:
    command = [PROGRAM, "-bootstrap", topic.cluster.bootstrap, "-topic", topic.name, *arguments]
    with child(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        yield Workers(process)
        process.communicate(timeout=TIMEOUT_S)


def backlog(cluster: Cluster, partitions: int, records: int, keys: int) -> Topic:
    """A new topic with records of 100 bytes, in batches of up to 500."""
    topic = Topic(cluster, partitions, "page.cache" if isinstance(cluster, Kafka) else "flushed")
    client = load.PRODUCER | {"batch.num.messages": 500, "linger.ms": 100}
    output(*topic.command("burst", client, "-s", 100, "-n", records, "-k", keys, "-d", TIMEOUT_S))
    return topic


def kuorum(options: argparse.Namespace, scratch: Path, settings: str = "") -> Kuorum:
    return Kuorum("kuorum", scratch, options.port, options.bin, f"{settings} {options.set}")


def drain(topic: Topic, records: int) -> warmup.Row:
    """One new group reads the backlog. Joining and the last tenth, when members wait, are left
    out, because a cluster's idle cost would count."""
    cluster = topic.cluster

    def counters(accepted: int) -> list[float]:
        compilers = cluster.compilers_cpu_seconds(cluster.pids)
        return [accepted, time.monotonic(), cluster.cpu_seconds(), compilers]

    with start_workers(topic, "-members=4") as workers:
        before = counters(workers.reach("working", 1)["accepted"])
        # Each tenth has its own timeout, since a cold Kafka is slow.
        for tenths in range(1, 10):
            progress = workers.reach("accepted", tenths * records / 10)
        after = counters(progress["accepted"])
    accepted, seconds, cpu, compilers = (b - a for a, b in zip(before, after, strict=True))
    if not accepted:
        raise Failure("the backlog is too short to measure: raise --records")
    return {"records": accepted, "seconds": seconds, "server_cpu_s": cpu - compilers,
            "compilers_cpu_s": compilers, "compilers_percent": 100 * compilers / cpu}


def unordered(options: argparse.Namespace, scratch: Path) -> Iterator[Figure]:
    def measure(topic: Topic) -> list[float]:
        trials = [drain(topic, options.records) for _ in range(options.rounds)]
        return [trial["records"] / trial["server_cpu_s"] for trial in trials]

    with kuorum(options, scratch) as cluster:
        ours = measure(backlog(cluster, 1, options.records, KEYS))
    yield Figure("Unordered: records accepted per CPU-second", ours)
    if not options.kafka:
        return
    with Kafka(scratch, options.port + 100) as cluster:
        topic = backlog(cluster, 1, options.records, KEYS)
        reached = warmup.warm(
            cluster.directory, ["shares"], options.warm, lambda _: drain(topic, options.records))
        theirs = measure(topic)
    yield Figure("The same for Kafka", theirs)
    yield Figure("Kafka is warm (1) or needs a longer --warm (0)",
                 [float(reached["shares"]["warm"])], at_least=1)
    yield Figure("Kuorum ÷ Kafka", [median(ours) / median(theirs)], at_least=2)


def ordered(options: argparse.Namespace, scratch: Path) -> Iterator[Figure]:
    rates = {}
    with kuorum(options, scratch) as cluster:
        topic = backlog(cluster, 1, int(3200 * (options.seconds + 30)), KEYS)
        for members in (1, 32):
            with start_workers(topic, f"-members={members}", *ORDERED) as workers:
                before, start = workers.reach("working", members), time.monotonic()
                time.sleep(options.seconds)
                accepted = workers.progress()["accepted"] - before["accepted"]
                rates[members] = accepted / (time.monotonic() - start)
            yield Figure(f"Ordered: records/s of a group of {members}", [rates[members]])
    yield Figure("32 workers ÷ one", [rates[32] / rates[1]], at_least=25)


def failover(options: argparse.Namespace, scratch: Path) -> Iterator[Figure]:
    gaps: list[float] = []
    with kuorum(options, scratch) as cluster:
        topic = backlog(cluster, 1, 30_000 * options.rounds, KEYS)
        with start_workers(topic, "-members=8", *ORDERED) as workers:
            workers.reach("working", 8)
            for _ in range(options.rounds):
                leader = topic.leader()
                workers.progress()  # Starts a new longest gap.
                cluster.script("kill", "broker", leader)
                killed = workers.progress()
                resumed = workers.reach("accepted", killed["accepted"] + 1000)
                gaps.append(max(killed["gap_ms"], resumed["gap_ms"]))
                cluster.script("start", "broker", leader)
                await_in_sync(cluster)
    yield Figure("Ordered: pause after the leader is killed, ms", gaps, at_most=1000)


def await_in_sync(cluster: Kuorum) -> None:
    wait_for("the restarted broker catches up",
             lambda: json.loads(request(cluster.admin_port, "GET", UNDER_REPLICATED))["topics"],
             until=lambda topics: not topics, timeout=TIMEOUT_S, interval=0.2, failure=Failure)


def idle(options: argparse.Namespace, scratch: Path) -> Iterator[Figure]:
    with kuorum(options, scratch) as cluster:

        def cpu_percent() -> float:
            # The last writes and their checkpoints must not count.
            time.sleep(SETTLE_S)
            before = cluster.cpu_seconds()
            time.sleep(options.seconds)
            return float(100 * (cluster.cpu_seconds() - before) / options.seconds)

        topic = backlog(cluster, 1, 10, KEYS)
        # The first group creates the internal topics, which belong to the baseline.
        with start_workers(topic, *ORDERED) as workers:
            workers.reach("working", 1)
        baseline = cpu_percent()
        with start_workers(topic, "-groups=1000", *ORDERED) as workers:
            workers.reach("accepted", 10 * 1000)
            waiting = cpu_percent() - baseline
        empty = cpu_percent() - baseline
    yield Figure("1,000 groups without members, % of a core", [empty], at_most=1)
    # Each member sends two fetches a second, so this limit only catches a regression.
    yield Figure("1,000 groups with a waiting member each, % of a core", [waiting], at_most=40)


def memory(options: argparse.Namespace, scratch: Path) -> Iterator[Figure]:
    with kuorum(options, scratch, SMALL_BUDGET) as cluster:
        # With one key, each group reads ahead as far as it may.
        topic = backlog(cluster, 1, 40_000, 1)
        leader = cluster.brokers[topic.leader() - 1]
        before = machine.memory_mb(leader, "RssAnon")
        arguments = ("-groups=200", "-handler=1s", "share.ordering=key")
        with start_workers(topic, *arguments) as workers:
            workers.reach("working", 200)
            time.sleep(options.seconds)
            growth = machine.memory_mb(leader, "RssAnon") - before
    budget = STATE_MB + CACHE_MB
    name = f"200 ordered groups with a budget of {budget} MB: the leader's growth, MB"
    yield Figure(name, [growth], at_most=2 * budget)


PARTS = {part.__name__: part for part in (unordered, ordered, failover, idle, memory)}


def parse() -> argparse.Namespace:
    parser: argparse.ArgumentParser = program.parser(__doc__, port=24000)
    add = parser.add_argument
    add("--parts", nargs="+", choices=PARTS, default=list(PARTS), help="what to measure")
    add("--kafka", action="store_true", help="compare unordered groups with Apache Kafka's")
    add("--warm", type=positive(float), default=600, help="the most seconds to warm Kafka")
    add("--records", type=positive(int), default=4_000_000, help="of the unordered backlog")
    add("--rounds", type=positive(int), default=5, help="unordered trials, and kills")
    add("--seconds", type=positive(float), default=10, help="of each other measurement")
    return parser.parse_args()


def main(options: argparse.Namespace, scratch: Path) -> list[str]:
    load.build()
    output("go", "build", "-C", HERE / "workers", "-o", PROGRAM)
    figures: list[Figure] = []
    try:
        for part in options.parts:
            figures.extend(PARTS[part](options, scratch))
    finally:
        print_table("Share groups", ["", "Measured", "Aim"],
                    [[figure.name, spread(figure.sample), figure.aim()] for figure in figures])
    return [f"{figure.name}: not {figure.aim()}" for figure in figures if figure.is_missed()]


if __name__ == "__main__":
    program.run(main, parse())
