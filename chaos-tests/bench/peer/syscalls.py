"""The system calls and sleeps that one small write costs its leader and a follower."""

import contextlib
import functools
import re
import signal
import subprocess
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from load import ONE_PER_REQUEST, Topic
from program import Failure, child, output, say

# Slow enough that a write is acknowledged before the next is due.
RATE = 100
TIMEOUT_S = 60

# Counts a process's events by name during a block. The counts are there when the block has ended.
Probe = Callable[[int], contextlib.AbstractContextManager[Counter[str]]]


def switches(pid: int) -> Counter[tuple[str, str]]:
    """Returns the voluntary context switches so far, by thread id and name."""
    counts: Counter[tuple[str, str]] = Counter()
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            status = dict(re.findall(r"(\w+):\t(.*)", (thread / "status").read_text()))
            counts[thread.name, status["Name"]] = int(status["voluntary_ctxt_switches"])
    return counts


@contextlib.contextmanager
def sleeps(pid: int) -> Iterator[Counter[str]]:
    counts: Counter[str] = Counter()
    before = switches(pid)
    yield counts
    for (_, name), count in (switches(pid) - before).items():
        # The threads of a pool differ only in a number.
        counts[name.rstrip("0123456789-#")] += count


@contextlib.contextmanager
def perf(pid: int) -> Iterator[Counter[str]]:
    counts: Counter[str] = Counter()
    with tempfile.TemporaryDirectory() as directory:
        summary = Path(directory, "summary")
        # perf starts `cat` once it is counting, and ends when `cat` does.
        command = ["perf", "trace", "--summary", "-o", summary, "-p", pid, "--", "cat"]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
        # perf warns of every event format that it cannot print, which a summary does not need.
        with child(command, stderr=subprocess.DEVNULL, **pipes) as tracer:
            tracer.stdin.write(b"\n")
            if not tracer.stdout.readline():
                raise Failure(f"perf cannot trace process {pid}")
            yield counts
            tracer.communicate(timeout=TIMEOUT_S)
        for name, calls in re.findall(r"^ +(\w+) +(\d+) +\d", summary.read_text(), re.MULTILINE):
            counts[name] += int(calls)


@contextlib.contextmanager
def strace(pid: int) -> Iterator[Counter[str]]:
    counts: Counter[str] = Counter()
    command = ["strace", "-c", "-f", "-U", "name,calls", "-p", pid]
    with child(command, stderr=subprocess.PIPE, text=True) as tracer:
        if "attached" not in (line := tracer.stderr.readline()):
            raise Failure(line.strip())
        yield counts
        tracer.send_signal(signal.SIGINT)
        summary = tracer.communicate(timeout=TIMEOUT_S)[1]
    for name, calls in re.findall(r"^(\w+) +(\d+)$", summary, re.MULTILINE):
        if name != "total":
            counts[name] = int(calls)


@functools.cache
def find_tracer(pid: int) -> Probe | None:
    """Prefers perf, because strace slows a broker so much that writes may overlap."""
    with contextlib.suppress(Failure, OSError):
        output("perf", "trace", "--summary", "true")
        return perf
    try:
        with strace(pid):
            return strace
    except (Failure, OSError) as problem:
        say(f"system calls are not counted: neither perf nor strace works here: {problem}")
        return None


def observe(
    probe: Probe, pids: list[int], action: Callable[[], Any]
) -> tuple[list[Counter[str]], float, Any]:
    """Returns each process's counts during the action, its seconds and its result."""
    with contextlib.ExitStack() as probes:
        counts = [probes.enter_context(probe(pid)) for pid in pids]
        start = time.monotonic()
        result = action()
        return counts, time.monotonic() - start, result


def above_idle(
    probe: Probe, pids: list[int], topic: Topic, seconds: float
) -> Iterator[dict[str, float]]:
    """Yields each process's counts per write, less what it does when idle."""
    with topic.stream(RATE, seconds * 2 / 3, client=ONE_PER_REQUEST, paused=True) as stream:
        idle, idle_s, _ = observe(probe, pids, lambda: time.sleep(seconds / 3))
        busy, busy_s, result = observe(probe, pids, stream.result)
    if result["failed"]:
        raise Failure(f"{topic.cluster.name} did not acknowledge {result['failed']} records")
    for writing, resting in zip(busy, idle, strict=True):
        yield {
            name: (writing[name] - resting[name] * busy_s / idle_s) / result["records"]
            for name in writing | resting
        }


def per_write(topic: Topic, seconds: float) -> dict[str, Any]:
    """Measures a topic of one partition. Sleeps get a run of their own, since strace adds some."""
    brokers, leader = topic.cluster.brokers, topic.leader() - 1
    roles = {"leader": brokers[leader], "follower": brokers[leader - 1]}
    probes: dict[str, Probe] = {"sleeps": sleeps}
    if tracer := find_tracer(brokers[0]):
        probes["calls"] = tracer
    row: dict[str, Any] = {}
    for figure, probe in probes.items():
        measured = above_idle(probe, list(roles.values()), topic, seconds)
        for role, counts in zip(roles, measured, strict=True):
            row[f"{role}_{figure}"] = sum(counts.values())
            row[f"{role}_{figure}_by_name"] = counts
    return row
