"""The rows of scale.py about starting, the journal and producer snapshots."""

import contextlib
import functools
import math
import time
from argparse import Namespace
from pathlib import Path

from burst import batch
from node import Node
from scale_row import TINY_SEGMENTS, Figure, Row, happens, paced, require, write_tiny_segments
from short_lived import one_partition, produce_request

START_PARTITIONS = 10
# Ends a start whose time grows with the square of the segments.
START_MAX_CPU_S = 60
JOURNAL_PARTITIONS = 200
JOURNAL_SECONDS = 5
# The journal pads each commit to this size.
JOURNAL_BLOCK = 4096
SNAPSHOT_LOAD_MB = 400


def closed_segment_files(node: Node, topic: str) -> dict[Path, tuple[int, int, int]]:
    """Returns the inode, time and size of each file of the closed segments."""
    found = {}
    for partition in range(START_PARTITIONS):
        for segment in node.files(topic, "*.log", partition)[:-1]:
            for path in map(segment.with_suffix, (".log", ".index", ".timeindex")):
                status = path.stat()
                found[path] = status.st_ino, status.st_mtime_ns, status.st_size
    return found


def start(options: Namespace, scratch: Path, segments: int,
          open_files: int | None = None) -> list[Figure]:
    """Starts after a clean stop, and then after a kill. What a start costs with empty partitions
    is subtracted."""
    def restart() -> tuple[float, float]:
        node.start(open_files=open_files, max_cpu_s=START_MAX_CPU_S)
        client = node.client("tiny")
        found = [client.end_offset(one_partition("tiny", n)) for n in range(START_PARTITIONS)]
        require(found == ends, f"the partitions end at {found} instead of {ends}")
        return node.cpu_seconds(), node.memory_mb()

    with Node(options, scratch, "log.scrub.io.max.bytes.per.second=0") as node:
        node.topic("tiny", START_PARTITIONS, TINY_SEGMENTS)
        ends = [0] * START_PARTITIONS
        node.stop()
        node.start()
        empty_cpu_s, empty_mb = node.cpu_seconds(), node.memory_mb()
        ends = [write_tiny_segments(node.client("tiny"), partition, segments // START_PARTITIONS)
                for partition in range(START_PARTITIONS)]
        node.stop()
        before = closed_segment_files(node, "tiny")
        require(len(before) == 3 * segments and all(size for *_, size in before.values()),
                "the segments are not as many as intended, or lack index entries")
        clean_cpu_s, clean_mb = restart()
        node.kill()
        killed_cpu_s, _ = restart()
        node.stop()
        after = closed_segment_files(node, "tiny")
    return [
        Figure("Files of closed segments that were changed",
               sum(after.get(path) != status for path, status in before.items()), at_most=0),
        Figure("CPU-seconds of a start", clean_cpu_s),
        Figure("CPU per segment after a clean stop, µs",
               (clean_cpu_s - empty_cpu_s) / segments * 1e6, growth=2),
        Figure("CPU per segment after a kill, µs",
               (killed_cpu_s - empty_cpu_s) / segments * 1e6, growth=2),
        Figure("Memory per segment, kB", (clean_mb - empty_mb) / segments * 1e3)]


def journal(options: Namespace, scratch: Path, kb_s: int) -> list[Figure]:
    """One append is in flight at a time, so each one that the journal takes is written once more,
    as a commit of its own. The others sync their segment."""
    def has_journal() -> bool:
        return any(size for series, size in node.metrics().items()
                   if series.startswith("kuorum_broker_journal_size_bytes"))

    records = batch(16)
    appends = round(kb_s * 1e3 * JOURNAL_SECONDS / len(records))
    with Node(options, scratch, f"log.journal.bytes={1 << 20}") as node:
        topic = node.topic("small", JOURNAL_PARTITIONS)
        partitions = [one_partition("small", n) for n in range(JOURNAL_PARTITIONS)]
        # A new log's first append always syncs for itself, and the second starts the journal.
        for where in partitions * 2:
            topic.produce(where, records)
        require(happens(has_journal, within_s=60), "the journal did not start")
        written, began = node.io_bytes("wchar"), time.monotonic()
        for number in paced(appends, appends / JOURNAL_SECONDS):
            topic.produce(partitions[number % JOURNAL_PARTITIONS], records)
        written, seconds = node.io_bytes("wchar") - written, time.monotonic() - began
    commit_bytes = math.ceil(len(records) / JOURNAL_BLOCK) * JOURNAL_BLOCK
    journaled = (written - appends * len(records)) / commit_bytes
    return [Figure("Appends that sync for themselves, %",
                   max(0, 100 * (1 - journaled / appends)), at_most=10),
            Figure("Rate held, MB/s", appends * len(records) / seconds / 1e6)]


def snapshots(options: Namespace, scratch: Path, producers: int) -> list[Figure]:
    """40 MB/s with a checkpoint every 0.5 s stand for 4 MB/s with the default of 5 s."""
    where, records = one_partition("shared", 0), batch(200)
    sizes: dict[Path, int] = {}
    with Node(options, scratch, "replica.high.watermark.checkpoint.interval.ms=500") as node:
        topic = node.topic("shared", 1)
        (segment,), empty_mb = node.files("shared", "*.log"), node.memory_mb()
        firsts = (batch(1, (producer, 0), transactional=False, value=b"")
                  for producer in range(producers))
        topic.pipeline("Produce", (produce_request(where, first) for first in firsts), len(where))
        known = node.metrics()["kafka_server_replicamanager_produceridcount"]
        require(known == producers, f"the broker knows {known:g} producers")
        grown_mb = node.memory_mb() - empty_mb
        for _ in paced(round(SNAPSHOT_LOAD_MB * 1e6 / len(records)), 40e6 / len(records)):
            topic.produce(where, records)
            for snapshot in segment.parent.glob("*.snapshot"):
                # The next snapshot may have replaced it.
                with contextlib.suppress(FileNotFoundError):
                    sizes[snapshot] = snapshot.stat().st_size
        log_bytes = segment.stat().st_size
    require(sizes, "no snapshot was written, so a start after a crash would read the whole log")
    return [Figure("Snapshots add to the writes, %", 100 * sum(sizes.values()) / log_bytes,
                   at_most=10),
            Figure("Snapshots", len(sizes)),
            Figure("Snapshot per producer, bytes", max(sizes.values()) / producers),
            Figure("Memory per producer, kB", grown_mb / producers * 1e3)]


ROWS = [Row("start", 20_000, "segments", start),
        Row("start-few-files", 100_000, "segments", functools.partial(start, open_files=1024)),
        Row("journal", 12_000, "kB/s", journal),
        Row("snapshots", 100_000, "producers", snapshots)]
