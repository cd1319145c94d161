#!/usr/bin/env python3
"""Light flushed traffic on busy cores and a slow disk. Fails if a broker is fenced."""

import contextlib
import os
import re
import sys
import time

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


def endure(options, scratch, stream, events):
    """Keeps the machine busy until the stream ends or a signal comes."""
    with contextlib.suppress(KeyboardInterrupt), contextlib.ExitStack() as running:
        script = [sys.executable, program.HERE / "hog.py"]
        hogs = [running.enter_context(program.child([*script, kind, os.getpid(), scratch]))
                for kind in ["cpu"] * options.burners + ["disk"] * options.writers]
        while stream.is_running():
            if any(hog.poll() is not None for hog in hogs):
                raise Failure("a burner or a writer has ended")
            print_news(events)
            time.sleep(2)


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
        fenced = len(events.of("broker_fenced"))
        print(f"{seconds / 60:.1f} of {options.minutes:g} minutes, cores {busy:.0%} busy.\n"
              f"Brokers fenced: {fenced}. "
              f"Changes of the active controller: {len(events.of('controller_changed'))}.\n"
              f"{writes['records']:,} writes, {writes['failed']} failed: "
              f"p50 {number(writes['p50_ms'])} ms, p99 {number(writes['p99_ms'])} ms, "
              f"longest gap {number(writes['gap_max_ms'])} ms.\n{probe.summary()}", flush=True)
    return [f"brokers fenced: {fenced}"] if fenced else []


if __name__ == "__main__":
    program.run(main, parse())
