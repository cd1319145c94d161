"""The rows of scale.py about compaction and the scrub."""

import itertools
import json
import struct
import time
from argparse import Namespace
from datetime import datetime
from pathlib import Path
from typing import Any

from burst import batch
from node import Node
from scale_row import (
    TINY_BATCH_BYTES,
    TINY_SEGMENTS,
    Figure,
    Row,
    happens,
    require,
    write_tiny_segments,
)
from short_lived import one_partition

# A map of this size holds about 3,500 keys.
MAP_BYTES = 128 << 10
# Hundreds of times as long as the compaction of one such map.
BACKOFF_S = 4
KEYS_PER_BATCH = 1000
# The cleaners' rate lets them read a large log once in this time.
LARGE_LOG_S = 3
SEGMENT_BYTES = 1 << 30
DAY_S = 86_400
SCRUB_RATE = "log.scrub.io.max.bytes.per.second"
SCRUBBED = "kuorum_broker_scrub_bytes_total"
# The scrub is watched for this long, in which it stays within the real records.
SCRUB_S, SCRUB_REAL_MB = 6, 250


def write_log(node: Node, name: str, batches: list[bytes]) -> int:
    """Writes a topic that is not yet compacted, with a closed segment for each batch. Returns the
    offset up to which it can be compacted."""
    topic = node.topic(name, 1, {"segment.bytes": max(map(len, batches)) + 1,
                                 "min.cleanable.dirty.ratio": 0.001})
    for records in [*batches, batches[0]]:
        topic.produce(one_partition(name, 0), records)
    return int(node.files(name, "*.log")[-1].stem)


def compact(node: Node, topic: str) -> None:
    node.configure(topic, {"cleanup.policy": "compact"})


def compactions(node: Node) -> list[dict[str, Any]]:
    """The log's lines about finished compactions, in order."""
    lines = node.log.read_text().split("\n")[:-1]
    return [json.loads(line) for line in lines if "compacted a log" in line]


def full_maps(options: Namespace, scratch: Path, keys: int) -> list[Figure]:
    """Ends at the first pause, because each later one would take as long."""
    def pauses() -> int:
        times = [datetime.fromisoformat(line["timestamp"]) for line in compactions(node)]
        return sum((later - earlier).total_seconds() >= BACKOFF_S
                   for earlier, later in itertools.pairwise(times))

    def has_ended() -> bool:
        return bool(pauses()) or any(line["until"] >= end for line in compactions(node))

    settings = (f"log.format=json log.cleaner.threads=0 log.cleaner.backoff.ms={BACKOFF_S * 1000} "
                f"log.cleaner.dedupe.buffer.size={MAP_BYTES}")
    with Node(options, scratch, settings, log_level="info") as node:
        end = write_log(node, "keys", [batch(KEYS_PER_BATCH, value=b"v", first_key=first)
                                       for first in range(0, keys, KEYS_PER_BATCH)])
        compact(node, "keys")
        require(happens(has_ended, within_s=120), "the log was not compacted")
        require(len(compactions(node)) > 1, "the keys did not fill the map")
        return [Figure("Pauses after a full map", pauses(), at_most=0),
                Figure("Maps", len(compactions(node)))]


def cleaners(options: Namespace, scratch: Path, large_mb: int) -> list[Figure]:
    """Two cleaners. A small log becomes due while a large one is compacted, and later two large
    logs are due at once."""
    def finished() -> list[str]:
        return [line["topic"] for line in compactions(node)]

    def compact_all(*topics: str) -> None:
        for topic in topics:
            compact(node, topic)
        require(happens(lambda: set(topics) <= set(finished()), within_s=120),
                f"not all of {topics} were compacted")

    rate, records = large_mb * 1e6 / LARGE_LOG_S, batch(KEYS_PER_BATCH, first_key=0)
    settings = ("log.format=json log.cleaner.threads=2 log.cleaner.backoff.ms=100 "
                f"log.cleaner.io.max.bytes.per.second={rate:.0f}")
    with Node(options, scratch, settings, log_level="info") as node:
        for name in ("large", "left", "right"):
            write_log(node, name, [records] * large_mb)
        write_log(node, "small", [batch(2, first_key=0)] * 2)
        read = node.io_bytes("rchar")
        compact(node, "large")
        require(happens(lambda: node.io_bytes("rchar") > read + len(records), within_s=60),
                "the cleaner did not begin")
        compact_all("small", "large")
        has_waited = finished().index("small") > finished().index("large")
        read, began = node.io_bytes("rchar"), time.monotonic()
        compact_all("left", "right")
        read_s = (node.io_bytes("rchar") - read) / (time.monotonic() - began)
    return [Figure("Small logs that wait for a large one", has_waited, at_most=0),
            # A busy machine can only lower this.
            Figure("Two cleaners' reads, relative to the rate that is set", read_s / rate,
                   at_most=1.3)]


def stretch(segment: Path) -> None:
    """Gives a tiny closed segment the size of a full one, by a hole after its first batch. A start
    reads only the segment's ends, and the hole takes no space."""
    data = segment.read_bytes()
    hole = SEGMENT_BYTES - len(data)
    with segment.open("r+b") as file:
        file.truncate(TINY_BATCH_BYTES)
        file.seek(TINY_BATCH_BYTES + hole)
        file.write(data[TINY_BATCH_BYTES:])
    index = segment.with_suffix(".index")
    entries = struct.iter_unpack(">ii", index.read_bytes())
    index.write_bytes(b"".join(struct.pack(">ii", offset, position and position + hole)
                               for offset, position in entries))


def best_scrub_rate(node: Node) -> float:
    """Bytes a second, in the fastest of several seconds. A busy machine slows the others."""
    require(happens(lambda: node.metrics()[SCRUBBED], within_s=60), "the scrub did not begin")
    rates = []
    for _ in range(SCRUB_S):
        began, before = time.monotonic(), node.metrics()[SCRUBBED]
        time.sleep(1)
        rates.append((node.metrics()[SCRUBBED] - before) / (time.monotonic() - began))
    return max(rates)


def scrub_speed(options: Namespace, scratch: Path, tb: int) -> list[Figure]:
    """The scrub begins with partition 0, which has real records. Partition 1 has the terabytes."""
    records, where = batch(1000), one_partition("huge", 0)
    with Node(options, scratch) as node:
        topic = node.topic("huge", 2, TINY_SEGMENTS)
        write_tiny_segments(topic, 1, round(tb * 1e12 / SEGMENT_BYTES))
        node.configure("huge", {"segment.bytes": str(SEGMENT_BYTES)})
        node.stop()
        for segment in node.files("huge", "*.log", 1)[:-1]:
            stretch(segment)
        node.start(f"{SCRUB_RATE}=0")
        topic = node.client("huge")
        for _ in range(SCRUB_REAL_MB):
            topic.produce(where, records)
        node.stop()
        node.start("log.scrub.interval.ms=1")
        rate, size = best_scrub_rate(node), node.metrics()["kuorum_broker_log_size_bytes"]
    require(size > 0.99 * tb * 1e12, f"the broker counts only {size:g} bytes")
    return [Figure("Days for a pass", size / rate / DAY_S, at_most=8),
            Figure("MB/s", rate / 1e6)]


def scrub_cap(options: Namespace, scratch: Path, mb: int) -> list[Figure]:
    """At 10 bytes a second, a pass takes 2.3 days for 2 MB, and 23 days for 20 MB."""
    def is_noted() -> bool:
        return "SCRUB_TOO_SLOW" in node.notes()

    records, rate = batch(100), 10
    with Node(options, scratch, f"{SCRUB_RATE}={rate} log.scrub.interval.ms=1") as node:
        topic = node.topic("slow", 1)
        for _ in range(round(mb * 1e6 / len(records))):
            topic.produce(one_partition("slow", 0), records)
        node.stop()
        node.start()
        days = mb * 1e6 / rate / DAY_S
        is_right = happens(is_noted, within_s=15) == (days > 7)
        scrubbed = node.metrics()[SCRUBBED]
    return [Figure("Days for a pass", days),
            Figure("Notes in health that are missing or needless", not is_right, at_most=0),
            # At this rate the scrub rests for hours after its first read.
            Figure("MB read", scrubbed / 1e6, at_most=0.5)]


ROWS = [Row("full-maps", 100_000, "keys", full_maps), Row("cleaners", 100, "MB", cleaners),
        Row("scrub", 10, "TB", scrub_speed), Row("scrub-cap", 20, "MB", scrub_cap)]
