"""What the rows of scale.py share: their figures and limits, and ways to load and watch a node."""

import contextlib
import time
from argparse import Namespace
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from burst import batch
from program import Failure
from short_lived import Client, one_partition, produce_request
from waiting import wait_for

# A row's large size over its small one.
FACTOR = 10
BATCHES_PER_SEGMENT = 3
TINY_BATCH_BYTES = len(batch(1, value=b""))
# A topic whose segments are full after three empty records, and have index entries.
TINY_SEGMENTS: dict[str, object] = {
    "segment.bytes": BATCHES_PER_SEGMENT * TINY_BATCH_BYTES, "index.interval.bytes": 1,
    "acks.durability": "page.cache"}


@dataclass(frozen=True)
class Figure:
    """One measurement at one size. Without a limit it is only reported."""

    name: str
    value: float
    # The limit at either size.
    at_most: float | None = None
    # The limit of the value at the large size, as a multiple of that at the small size.
    growth: float | None = None


@dataclass(frozen=True)
class Row:
    name: str
    large: int
    unit: str
    # Takes the options, the scratch directory and the size.
    measure: Callable[[Namespace, Path, int], list[Figure]]


def paced(count: int, per_second: float) -> Iterator[int]:
    """Counts at that rate. Time lost to a busy machine is not made up in a burst."""
    due = time.monotonic()
    for number in range(count):
        now = time.monotonic()
        if now < due:
            time.sleep(due - now)
        due = max(due, now) + 1 / per_second
        yield number


def happens(probe: Callable[[], object], within_s: float) -> bool:
    """Whether `probe` returns something true in time."""
    with contextlib.suppress(TimeoutError):
        return bool(wait_for("", probe, timeout=within_s, interval=0.5, failure=TimeoutError))
    return False


def require(condition: object, otherwise: str) -> None:
    """Ends a row whose load was not what it is meant to be, because its figures would mislead."""
    if not condition:
        raise Failure(otherwise)


def write_tiny_segments(topic: Client, partition: int, closed: int) -> int:
    """Fills an empty partition of a `TINY_SEGMENTS` topic. Returns its end offset."""
    where, end = one_partition(topic.name, partition), closed * BATCHES_PER_SEGMENT + 1
    first_ms = int(time.time() * 1000) - end
    batches = (batch(1, value=b"", at_ms=first_ms + offset) for offset in range(end))
    topic.pipeline("Produce", (produce_request(where, records) for records in batches), len(where))
    return end
