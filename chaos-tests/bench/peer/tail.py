"""The slowest small flushed writes while retention and compaction work, beside a bare sync."""

import argparse
import contextlib
import os
import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import machine
from cluster import Kuorum
from load import RECORD_BYTES, Topic
from probe import CoreProbe, SyncProbe, seconds_between
from program import say
from report import clock, number, print_table

RATE = 1000
EXCESS_MAX_MS = 50
# When the disk stalls, a write can wait for several syncs in a row.
SLOW_SECONDS_MAX_SHARE = 0.01
# More would saturate two cores, and the run would measure the wait for one.
OTHERS_MB_S = 9
# The bare program can miss this much of a stall.
PROBE_PACE_S = 0.005
WORST_LISTED = 20
SETTINGS = "log.retention.check.interval.ms=2000 log.cleaner.backoff.ms=2000"


@dataclass(frozen=True)
class Load:
    """Sizes are in seconds of the load, so that the cleanup begins within a minute at any rate."""

    label: str
    durability: str
    policy: str
    rate: float
    segment_s: int
    linger_ms: int

    def configs(self) -> dict[str, object]:
        segment = int(self.segment_s * self.rate * RECORD_BYTES)
        return {
            "cleanup.policy": self.policy,
            "segment.bytes": min(segment, 1 << 30),
            "retention.bytes": 2 * segment,
            "min.cleanable.dirty.ratio": 0.2 if "delete" in self.policy else 0.5,
        }

    def options(self) -> list[object]:
        """With so many keys, compaction leaves more than retention allows: both have work."""
        return ["-k", int(5 * self.segment_s * self.rate)] if "compact" in self.policy else []


def loads(others_mb_s: float) -> list[Load]:
    """The first is the one that is judged."""
    others = others_mb_s * 1e6 / RECORD_BYTES
    return [
        Load("small writes", "flushed", "compact,delete", RATE, segment_s=4, linger_ms=0),
        Load("large segments", "page.cache", "delete", others * 2 / 3, segment_s=12, linger_ms=50),
        Load("keyed", "page.cache", "compact", others / 3, segment_s=6, linger_ms=50),
    ]


class Replica:
    """Counts a replica's cleanups by watching its files, which works with any release."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.inodes: dict[str, int] = {}
        self.cleanups: Counter[str] = Counter()

    def sample(self) -> None:
        with os.scandir(self.directory) as files:
            inodes = {file.name: file.inode() for file in files if file.name.endswith(".log")}
        # Compaction swaps in a new file under the old name, so only retention ends the first name.
        if inodes and self.inodes and min(inodes) > min(self.inodes):
            self.cleanups["delete"] += 1
        if any(self.inodes.get(name, inode) != inode for name, inode in inodes.items()):
            self.cleanups["compact"] += 1
        self.inodes = inodes


@dataclass(frozen=True, order=True)
class Second:
    excess_ms: float
    at: float
    write_ms: float
    sync_ms: float


def compare(slowest: list[dict[str, float]], syncs: dict[int, float]) -> list[Second]:
    """Sets each second's slowest write against the slowest sync of the seconds that it spans."""
    seconds: dict[int, Second] = {}
    for write in slowest:
        at, write_ms = write["at"], write["slowest_ms"]
        sync_ms = max(syncs.get(second, 0) for second in seconds_between(at, at + write_ms / 1e3))
        second = Second(write_ms - sync_ms, at, write_ms, sync_ms)
        seconds[int(at)] = max(second, seconds.get(int(at), second))
    return sorted(seconds.values(), reverse=True)


def watch(streams: list[Any], replicas: list[Replica], cores: CoreProbe) -> None:
    """Samples once a second, until a stream ends or a signal comes."""
    with contextlib.suppress(KeyboardInterrupt):
        while all(stream.is_running() for stream in streams):
            time.sleep(1)
            cores.sample()
            for replica in replicas:
                replica.sample()
            if len(cores.samples) % 60 == 0:
                say(f"minute {len(cores.samples) // 60}")


def check_loads(results: dict[Load, Any], replicas: dict[Load, list[Replica]]) -> Iterator[str]:
    """Prints what the topics did, and yields what makes the run meaningless."""
    figures = {"p50_ms": "p50, ms", "p99_ms": "p99, ms", "p999_ms": "p99.9, ms",
               "max_ms": "slowest, ms"}
    work = {"delete": "deletions", "compact": "compactions"}
    lines = []
    for load, result in results.items():
        least = {policy: min(one.cleanups[policy] for one in replicas[load]) for policy in work}
        rate = result["records"] / result["seconds"]
        lines.append([load.label, load.durability, load.policy, number(rate),
                      *(number(result[figure]) for figure in figures), *least.values()])
        if result["failed"]:
            yield f"{load.label}: {result['failed']} records were not acknowledged"
        if rate < 0.95 * load.rate:
            yield f"{load.label}: did not keep up with {load.rate:.0f} records/s"
        for policy in load.policy.split(","):
            if least[policy] < max(1, result["seconds"] // 60):
                yield f"{load.label}: a replica had fewer than one of its {work[policy]} a minute"
    head = ["", "durability", "cleanup.policy", "records/s", *figures.values(), *work.values()]
    print_table("Topics, with the cleanups of the replica that had the fewest", head, lines)


def check_tail(seconds: list[Second], cores: CoreProbe) -> Iterator[str]:
    if not seconds:
        yield "no write was acknowledged"
        return
    missed = [second for second in seconds if second.excess_ms > EXCESS_MAX_MS]
    head = ["from (UTC)", "write, ms", "bare sync, ms", "excess, ms", "cores idle, %",
            "taken by the host, %"]
    print_table("The worst seconds that missed", head, [
        [clock(one.at), *map(number, (one.write_ms, one.sync_ms, one.excess_ms)),
         *cores.percent(one.at, one.at + one.write_ms / 1e3)] for one in missed[:WORST_LISTED]])
    verdict = (f"in {len(missed)} of {len(seconds)} seconds a write waited more than "
               f"{EXCESS_MAX_MS} ms longer than the slowest bare sync")
    print(f"\nThe worst excess was {seconds[0].excess_ms:.0f} ms; {verdict}.")
    if len(missed) > max(1, SLOW_SECONDS_MAX_SHARE * len(seconds)):
        yield verdict


def run(options: argparse.Namespace, scratch: Path) -> list[str]:
    if options.minutes < 1:
        say("the run is likely to fail: retention and compaction need --minutes 1 or more")
    settings = f"{SETTINGS} {options.set}"
    with Kuorum("kuorum", scratch, options.port, options.bin, settings) as cluster:
        topics = {load: Topic(cluster, 1, load.durability, load.configs())
                  for load in loads(options.mb_s or OTHERS_MB_S)}
        replicas = {
            load: [Replica(cluster.directory / f"broker-{n}/data/{topic.name}-0")
                   for n in (1, 2, 3)]
            for load, topic in topics.items()}
        machine.flush(scratch)
        print(f"{machine.description(scratch)}: from {clock(time.time())}.", flush=True)
        cores = CoreProbe()
        with SyncProbe(scratch, PROBE_PACE_S) as probe, contextlib.ExitStack() as running:
            streams = {
                load: running.enter_context(topic.stream(
                    load.rate, options.minutes * 60, load.linger_ms,
                    options=["-e", *load.options()]))
                for load, topic in topics.items()}
            watch(list(streams.values()), sum(replicas.values(), []), cores)
            for stream in streams.values():
                stream.stop()
            results = {load: stream.result() for load, stream in streams.items()}
    problems = list(check_loads(results, replicas))
    idle, stolen = cores.percent(0, time.time())
    print(f"\n{probe.summary()} The cores were {idle} % idle, and the host took {stolen} %.")
    judged = next(iter(results.values()))
    return [*problems, *check_tail(compare(judged["slowest"], probe.slowest_ms), cores)]
