#!/usr/bin/env python3
"""Light flushed traffic on busy cores and a slow disk, or with --bursts far too much traffic on
busy cores. Fails if a broker is fenced, if light traffic moves a leader, or if a request of a burst
is not acknowledged."""

import contextlib
import os
import re
import sys
import time
from argparse import Namespace
from collections.abc import Callable, Iterator
from pathlib import Path

import burst
import load
import machine
import program
from cluster import Kuorum
from events import Events
from probe import SyncProbe
from program import Failure, count, positive
from report import clock, number

RATE = 50


def parse():
    parser = program.parser(__doc__, port=23400)
    add = parser.add_argument
    add("--minutes", type=positive(float), default=60, help="SIGTERM ends it early, with a result")
    add("--burners", type=count, default=2 * os.cpu_count(), help="processes that spin")
    add("--writers", type=count, default=2, help="processes that write and sync in bulk")
    add("--bursts", type=count, default=0, help="rounds in which each producer sends 4 to 8 MB at "
        "once; replaces --minutes and --writers")
    add("--producers", type=positive(int), default=200, help="in a burst")
    return parser.parse_args()


def timeouts(cluster):
    """A run says something about the defaults only if the files leave them alone."""
    files = "\n".join(path.read_text() for path in cluster.directory.glob("*-1/*.properties"))
    lines = re.findall(r"^(?:broker|controller)\.\S*\.ms=\d+", files, re.MULTILINE)
    return ", ".join(sorted(set(lines))) or "none"


def print_news(events):
    for event in events.catch_up():
        print(f"{clock(event['at_ms'] / 1e3)} {event['type']} ({event['cause']}): "
              f"{event['message']}", flush=True)


@contextlib.contextmanager
def hogs(scratch: Path, burners: int, writers: int) -> Iterator[Callable[[], None]]:
    """Keeps the machine busy. Yields a function that fails if a hog has ended."""
    with contextlib.ExitStack() as running:
        script = [sys.executable, program.HERE / "hog.py"]
        children = [running.enter_context(program.child([*script, kind, os.getpid(), scratch]))
                    for kind in ["cpu"] * burners + ["disk"] * writers]

        def check() -> None:
            if any(child.poll() is not None for child in children):
                raise Failure("a burner or a writer has ended")

        yield check


def endure(options, scratch, stream, events):
    """Keeps the machine busy until the stream ends or a signal comes."""
    with (contextlib.suppress(KeyboardInterrupt),
          hogs(scratch, options.burners, options.writers) as check):
        while stream.is_running():
            check()
            print_news(events)
            time.sleep(2)


def bursts(options: Namespace, scratch: Path) -> list[str]:
    load.build()
    batches = [burst.batch(megabytes * 1000) for megabytes in (4, 6, 8)]
    failed = 0
    with (Kuorum("kuorum", scratch, options.port, options.bin, options.set) as cluster,
          hogs(scratch, options.burners, writers=0) as check):
        events = Events(cluster)
        print(f"{machine.description(scratch)}: {options.burners} burners, pid {os.getpid()}.\n"
              f"Timeouts in files: {timeouts(cluster)}.", flush=True)
        for round_number in range(1, options.bursts + 1):
            with load.Topic(cluster, 1, "flushed", {"max.message.bytes": 10_000_000}) as topic:
                start = time.monotonic()
                results = burst.send(cluster.port, topic.name, batches, options.producers)
                seconds = time.monotonic() - start
                failed += options.producers - results[burst.ACKNOWLEDGED]
                summary = ", ".join(f"{times} {result}" for result, times in results.items())
                print(f"Round {round_number}: {summary} in {seconds:.1f} s.", flush=True)
            check()
            print_news(events)
        fenced = len(events.of("broker_fenced"))
    problems = {"brokers fenced": fenced, "requests not acknowledged": failed}
    return [f"{what}: {times}" for what, times in problems.items() if times]


def main(options, scratch):
    load.build()
    with Kuorum("kuorum", scratch, options.port, options.bin, options.set) as cluster:
        topic = load.Topic(cluster, 6, "flushed")
        events = Events(cluster)
        print(f"{machine.description(scratch)}: {options.burners} burners, {options.writers} "
              f"writers, pid {os.getpid()}.\nTimeouts in files: {timeouts(cluster)}.", flush=True)
        with SyncProbe(scratch) as probe, topic.stream(RATE, options.minutes * 60) as stream:
            start, busy_before = time.monotonic(), machine.busy_seconds()
            endure(options, scratch, stream, events)
            seconds = time.monotonic() - start
            busy = (machine.busy_seconds() - busy_before) / seconds / os.cpu_count()
            stream.stop()
            writes = stream.result()
        print_news(events)
        fenced, moved = (len(events.of(kind)) for kind in ("broker_fenced", "leader_changed"))
        print(f"{seconds / 60:.1f} of {options.minutes:g} minutes, cores {busy:.0%} busy.\n"
              f"Brokers fenced: {fenced}. Changes of leaders: {moved}. "
              f"Changes of the active controller: {len(events.of('controller_changed'))}.\n"
              f"{writes['records']:,} writes, {writes['failed']} failed: "
              f"p50 {number(writes['p50_ms'])} ms, p99 {number(writes['p99_ms'])} ms, "
              f"longest gap {number(writes['gap_max_ms'])} ms.\n{probe.summary()}", flush=True)
    problems = {"brokers fenced": fenced, "changes of leaders": moved}
    return [f"{what}: {times}" for what, times in problems.items() if times]


if __name__ == "__main__":
    arguments = parse()
    program.run(bursts if arguments.bursts else main, arguments)
