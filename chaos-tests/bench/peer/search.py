#!/usr/bin/env python3
"""How fast records are searched, and what a search costs producers, the quorum and memory."""

import argparse
import json
import os
import time
from collections import Counter, defaultdict
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median, quantiles
from urllib.parse import urlencode

import load
import machine
import program
from cluster import Kuorum, request
from load import RECORD_BYTES, Topic
from program import ROOT, Failure, await_line, child, output, positive
from report import number, print_table, ratio, spread

Row = dict[str, float]
Samples = dict[str, list[float]]

PYTHON = Path(os.environ.get("CONFORMANCE_DIR", ROOT / ".conformance"), "serializers/bin/python")
# It begins like the id in every payment, so that a match is not ruled out by the first byte.
ABSENT_TEXT = "payment-absent"
REGISTRY_PORT_OFFSET = 90
MIN_MB_S = 200
MAX_GROWTH_MB = 100
# Half as much again as the highest ratio in docs/performance.md.
P99_MAX_RATIO = 2.4
# The p99 of a few hundred commits varies by a time slice or two.
COMMIT_SLACK_MS = 5
COMMIT_INTERVAL_S = 0.01
LATENCIES = {"p50_ms": "p50, ms", "p99_ms": "p99, ms"}
SPEEDS = {"search_mb_s": "Searched, MB/s", "search_records_s": "Searched, records/s"}


def parse() -> argparse.Namespace:
    parser: argparse.ArgumentParser = program.parser(__doc__, port=24400)
    add = parser.add_argument
    add("--rounds", type=positive(int), default=6, help="measurements of each state")
    add("--seconds", type=positive(float), default=3, help="of one measurement")
    add("--mb", type=positive(int), default=400, help="the size of the log without schemas")
    add("--payments", type=positive(int), default=1_000_000, help="the number of Avro records")
    return parser.parse_args()


def brokers_mb(cluster: Kuorum) -> list[float]:
    return [machine.memory_mb(pid, "RssAnon") for pid in cluster.brokers]


class Search:
    """Follows the pages of a search without a hit, and starts again after the last one."""

    def __init__(self, topic: Topic) -> None:
        self.cluster = topic.cluster
        self.path = f"/api/v1/topics/{topic.name}/records"
        self.position: dict[str, str] = {}
        self.memory_before = brokers_mb(self.cluster)
        self.growth_mb = 0.0
        self.undecoded_reason: str | None = None

    def page(self) -> dict[str, int]:
        query = urlencode({"search": ABSENT_TEXT} | self.position)
        page = json.loads(request(self.cluster.admin_port, "GET", f"{self.path}?{query}"))
        for field in ("items", "missing_partitions", "skipped_batches"):
            if page[field]:
                raise Failure(f"a search returned {field}: {page[field]}")
        self.undecoded_reason = page.get("undecoded_reason", self.undecoded_reason)
        self.position = {"page_token": page["next_page_token"]} if page["next_page_token"] else {}
        return {"bytes": page["scanned_bytes"], "records": page["scanned_records"]}

    def run(self, seconds: float) -> Row:
        scanned: Counter[str] = Counter()
        began = time.monotonic()
        while (elapsed := time.monotonic() - began) < seconds:
            scanned.update(self.page())
        return {"search_mb_s": scanned["bytes"] / 1e6 / elapsed,
                "search_records_s": scanned["records"] / elapsed}

    def beside(self, work: Callable[[], Row], seconds: float) -> Row:
        with ThreadPoolExecutor(2) as threads:
            speed, result = threads.submit(self.run, seconds), threads.submit(work)
            while not speed.done():
                for now, before in zip(brokers_mb(self.cluster), self.memory_before, strict=True):
                    self.growth_mb = max(self.growth_mb, now - before)
                time.sleep(0.05)
            return result.result() | speed.result()


def writes(topic: Topic, seconds: float, search: Search | None) -> Row:
    with topic.stream(1000, seconds, paused=True) as stream:
        row: Row = search.beside(stream.result, seconds) if search else stream.result()
    if row["failed"]:
        raise Failure(f"{row['failed']} records were not acknowledged")
    return row


def commits(cluster: Kuorum, seconds: float, search: Search | None) -> Row:
    """Times annotations, each of which is answered once the quorum has committed it."""

    def annotate() -> Row:
        times_ms: list[float] = []
        end = time.monotonic() + seconds
        while (began := time.monotonic()) < end or len(times_ms) < 2:
            request(cluster.admin_port, "POST", "/api/v1/events/annotations", '{"text": "bench"}')
            times_ms.append((time.monotonic() - began) * 1000)
            time.sleep(COMMIT_INTERVAL_S)
        p99 = quantiles(times_ms, n=100, method="inclusive")[-1]
        return {"p50_ms": median(times_ms), "p99_ms": p99}

    return search.beside(annotate, seconds) if search else annotate()


def compare(title: str, measure: Callable[[Search | None], Row], search: Search,
            rounds: int) -> tuple[float, float]:
    """Prints a table, and returns the median p99 without and with the search."""
    quiet: Samples = defaultdict(list)
    busy: Samples = defaultdict(list)
    turns: list[tuple[Samples, Search | None]] = [(quiet, None), (busy, search)]
    for _ in range(rounds):
        for samples, running in turns:
            for name, value in measure(running).items():
                samples[name].append(value)
        turns.reverse()
    print_table(title, ["", "no search", "searching", "ratio"], [
        [label, spread(quiet[name]), spread(busy[name]), ratio(busy[name], quiet[name])]
        for name, label in (LATENCIES | SPEEDS).items()])
    return median(quiet["p99_ms"]), median(busy["p99_ms"])


def alone(title: str, search: Search, options: argparse.Namespace) -> float:
    """Prints a table, and returns the median MB/s."""
    rows = [search.beside(dict, options.seconds / 2) for _ in range(options.rounds)]
    lines = [[label, spread([row[name] for row in rows])] for name, label in SPEEDS.items()]
    lines.append(["Most growth of a broker's memory, MB", number(search.growth_mb)])
    print_table(title, ["", "kuorum"], lines)
    return median(row["search_mb_s"] for row in rows)


def text_checks(cluster: Kuorum, options: argparse.Namespace) -> dict[str, bool]:
    topic, written = Topic(cluster, 1, "flushed"), Topic(cluster, 3, "flushed")
    topic.burst(RECORD_BYTES, 30, options.mb, {})
    machine.flush(cluster.directory)
    search = Search(topic)
    mb_s = alone("One broker searches records of 1 KiB", search, options)
    quiet, busy = compare("1,000 flushed writes/s beside that search",
                          lambda it: writes(written, options.seconds, it), search, options.rounds)
    return {
        f"a broker searches under {MIN_MB_S} MB/s": mb_s < MIN_MB_S,
        f"a search takes over {MAX_GROWTH_MB} MB": search.growth_mb > MAX_GROWTH_MB,
        f"a search raises p99 more than {P99_MAX_RATIO} times": busy > P99_MAX_RATIO * quiet}


def avro_checks(cluster: Kuorum, registry: str, options: argparse.Namespace) -> dict[str, bool]:
    topic = Topic(cluster, 1, "flushed")
    output(PYTHON, ROOT / "chaos-tests/page/write_records.py", registry, "payments", topic.name,
           options.payments, env=os.environ | {"KUORUM_BOOTSTRAP": cluster.bootstrap})
    machine.flush(cluster.directory)
    search = Search(topic)
    value = json.loads(request(cluster.admin_port, "GET", search.path))["items"][0]["value"]
    if "decoded" not in value:
        raise Failure(f"a payment was not decoded: {value}")
    alone("One broker searches Avro records", search, options)
    quiet, busy = compare("The quorum's commits beside that search",
                          lambda it: commits(cluster, options.seconds, it), search, options.rounds)
    return {
        f"payments were not decoded: {search.undecoded_reason}": bool(search.undecoded_reason),
        f"decoding takes over {MAX_GROWTH_MB} MB": search.growth_mb > MAX_GROWTH_MB,
        "decoding delays the quorum": busy > P99_MAX_RATIO * quiet + COMMIT_SLACK_MS}


def term(cluster: Kuorum) -> int:
    return int(json.loads(request(cluster.admin_port, "GET", "/api/v1/quorum"))["term"])


def main(options: argparse.Namespace, scratch: Path) -> list[str]:
    load.build()
    output(ROOT / "chaos-tests/conformance/install.sh", "serializers")
    # Some random values begin like a schema id, so they are searched without a registry.
    with Kuorum("text", scratch, options.port, options.bin, options.set) as cluster:
        cluster.start_journals()
        failed = text_checks(cluster, options)
    log = scratch / "registry.log"
    command = [PYTHON, ROOT / "chaos-tests/page/registry.py", options.port + REGISTRY_PORT_OFFSET]
    with log.open("w") as lines, child(command, stdout=lines):
        registry = await_line(log, "http://")
        settings = f"schema.registry.url={registry} {options.set}"
        with Kuorum("avro", scratch, options.port, options.bin, settings) as cluster:
            before = term(cluster)
            failed |= avro_checks(cluster, registry, options)
            after = term(cluster)
    print(f"\nThe quorum's term was {before} before decoding, and {after} after it.")
    failed["the quorum held an election"] = after != before
    return [problem for problem, is_found in failed.items() if is_found]


if __name__ == "__main__":
    program.run(main, parse())
