#!/usr/bin/env python3
"""The latency of small flushed writes with the scrub running and paused, in turn."""

import argparse
import json
import time
from pathlib import Path
from statistics import median

import load
import machine
import program
from cluster import Kuorum, request
from load import RECORD_BYTES, Topic
from program import Failure, positive
from report import print_table, ratio, spread

RATE = "log.scrub.io.max.bytes.per.second"
CHANGES = {"paused": {"set": {RATE: "0"}}, "running": {"unset": [RATE]}}
FIGURES = {"p50_ms": "p50, ms", "p99_ms": "p99, ms", "scrub_mb_s": "Broker 1 scrubs, MB/s"}
# The scrub looks at its settings once a second.
SETTLE_S = 1.2
P99_MAX_RATIO = 1.5


def parse() -> argparse.Namespace:
    parser: argparse.ArgumentParser = program.parser(__doc__, port=23700)
    add = parser.add_argument
    add("--rounds", type=positive(int), default=9, help="measurements of each state")
    add("--seconds", type=positive(float), default=4, help="of one measurement")
    add("--mb", type=positive(int), default=400, help="the size of the log to scrub")
    return parser.parse_args()


def scrubbed_mb(cluster: Kuorum) -> float:
    metrics = request(cluster.port + 20, "GET", "/metrics")
    return float(metrics.split("\nkuorum_broker_scrub_bytes_total ")[1].split()[0]) / 1e6


def measure(topic: Topic, state: str, seconds: float) -> dict[str, float]:
    cluster = topic.cluster
    request(cluster.admin_port, "PATCH", "/api/v1/cluster/configs", json.dumps(CHANGES[state]))
    time.sleep(SETTLE_S)
    with topic.stream(1000, seconds, paused=True) as stream:
        before = scrubbed_mb(cluster)
        row: dict[str, float] = stream.result()
    if row["failed"]:
        raise Failure(f"{row['failed']} records were not acknowledged")
    return row | {"scrub_mb_s": (scrubbed_mb(cluster) - before) / seconds}


def main(options: argparse.Namespace, scratch: Path) -> list[str]:
    load.build()
    rows: dict[str, list[dict[str, float]]] = {state: [] for state in CHANGES}
    settings = f"log.scrub.interval.ms=1 {options.set}"
    with Kuorum("kuorum", scratch, options.port, options.bin, settings) as cluster:
        Topic(cluster, 1, "flushed").burst(RECORD_BYTES, 60, options.mb, {})
        machine.flush(scratch)
        topic = Topic(cluster, 1, "flushed")
        for number in range(options.rounds):
            for state in sorted(CHANGES, reverse=number % 2 == 1):
                rows[state].append(measure(topic, state, options.seconds))
    paused, running = ({name: [row[name] for row in rows[state]] for name in FIGURES}
                       for state in CHANGES)
    print_table("1,000 flushed writes/s beside the scrub", ["", *CHANGES, "ratio"], [
        [label, spread(paused[name]), spread(running[name]), ratio(running[name], paused[name])]
        for name, label in FIGURES.items()])
    if median(paused["scrub_mb_s"]) or not median(running["scrub_mb_s"]):
        return ["the scrub did not pause and run as it was set to"]
    if median(running["p99_ms"]) > P99_MAX_RATIO * median(paused["p99_ms"]):
        return [f"the scrub raises p99 more than {P99_MAX_RATIO} times"]
    return []


if __name__ == "__main__":
    program.run(main, parse())
