"""Freezes the brokers again and again under load. Fails unless their memory returns afterwards."""

import os
import signal
import time
from argparse import Namespace
from pathlib import Path

import machine
from cluster import Kuorum
from load import RECORD_BYTES, Topic
from report import number, print_table

MB_S = 20
PARTITIONS = 12
RETENTION = {"segment.bytes": 16 << 20, "retention.bytes": 32 << 20}
STALLS, STALL_S, BETWEEN_S = 12, 0.7, 2
# Longer than an idle thread lives.
CALM_S = 20


def sample(brokers: list[int], seconds: int) -> list[tuple[float, ...]]:
    """Each broker's anonymous memory, ten times a second."""
    samples = []
    for _ in range(seconds * 10):
        time.sleep(0.1)
        samples.append([machine.memory_mb(pid, "RssAnon") for pid in brokers])
    return list(zip(*samples, strict=True))


def settled(brokers: list[int]) -> list[float]:
    """What each broker keeps. Under load it returns freed memory only every five seconds."""
    time.sleep(CALM_S - 5)
    return [min(one) for one in sample(brokers, 5)]


def stall(brokers: list[int]) -> list[float]:
    """Returns each broker's peak while it catches up."""
    try:
        for pid in brokers:
            os.kill(pid, signal.SIGSTOP)
        time.sleep(STALL_S)
    finally:
        for pid in brokers:
            os.kill(pid, signal.SIGCONT)
    return [max(one) for one in sample(brokers, BETWEEN_S)]


def run(options: Namespace, scratch: Path) -> list[str]:
    settings, mb_s = f"log.retention.check.interval.ms=2000 {options.set}", options.mb_s or MB_S
    with Kuorum("kuorum", scratch, options.port, options.bin, settings) as cluster:
        topic = Topic(cluster, PARTITIONS, "page.cache", RETENTION)
        with topic.stream(mb_s * 1e6 / RECORD_BYTES, 600, linger_ms=5) as stream:
            before = settled(cluster.brokers)
            peaks = [stall(cluster.brokers) for _ in range(STALLS)]
            after = settled(cluster.brokers)
            stream.stop()
            result = stream.result()
    rows = list(zip(before, map(max, *peaks, strict=True), after, strict=True))
    held = result["mb"] / result["seconds"]
    print_table(f"Anonymous memory around {STALLS} stalls of {STALL_S} s at {held:.0f} MB/s, MB",
                ["broker", "before", "peak", f"{CALM_S} s later"],
                [[n, *map(number, row)] for n, row in enumerate(rows, 1)])
    problems = [f"broker {n} grew from {early:.0f} to {late:.0f} MB"
                for n, (early, _, late) in enumerate(rows, 1) if late > early * 1.1 + 5]
    if result["failed"] or held < 0.95 * mb_s:
        problems.append(f"the brokers did not keep up with {mb_s:.0f} MB/s")
    return problems
