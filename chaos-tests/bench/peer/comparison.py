#!/usr/bin/env python3
"""Kuorum beside Apache Kafka and an older Kuorum: the same loads on each, in turn."""

import argparse
import contextlib
import itertools
import json
import resource
import time
from pathlib import Path

import chart
import load
import machine
import program
import report
from cells import CELLS, PARTITIONS, SECURED, Meter, Transactions, Write, warm_up_loads
from cluster import Kafka, Kuorum
from program import count, positive, say
from security import Credentials


def some_of(known):
    def names(text):
        for name in text.split(","):
            if name not in known:
                raise argparse.ArgumentTypeError(f"{name!r} is none of {', '.join(known)}")
        return [name for name in known if name in text.split(",")]

    return {"type": names, "default": ",".join(known), "help": "some of the default"}


def parse():
    parser = program.parser(__doc__, port=23000)
    add = parser.add_argument
    add("--clusters", **some_of(["kuorum", "kafka"]))
    add("--before", type=program.programs, help="older Kuorum programs, as one more contender")
    add("--cells", **some_of([*CELLS, "limits"]))
    add("--durability", **some_of(Kuorum.durabilities))
    add("--rounds", type=positive(int), default=3, help="measurements of each cell")
    add("--seconds", type=positive(float), default=3, help="of one measurement")
    add("--mb", type=positive(int), default=400, help="a burst ends early after so many")
    add("--warm", type=count, default=150, help="seconds of load before each Kafka is measured")
    add("--idle-partitions", type=count, default=0, help="beside the load, three replicas each")
    add("--drain", action="store_true", help="count CPU until all is on the disk")
    add("--out", type=Path, default=program.WORK / "peer.jsonl", help="a line per measurement")
    options = parser.parse_args()
    # A broker takes half as many replicas as it may open files, those under load included.
    room = resource.getrlimit(resource.RLIMIT_NOFILE)[1] // 2 - PARTITIONS
    if options.idle_partitions > room:
        say(f"`ulimit -Hn` leaves room for only {room} idle partitions: measuring with those")
        options.idle_partitions = room
    return options


def contenders(options, scratch, secured):
    if "kuorum" in options.clusters:
        yield Kuorum("kuorum", scratch, options.port, options.bin, options.set, secured)
    if options.before:
        yield Kuorum("before", scratch, options.port + 100, options.before, secured=secured)
    if "kafka" in options.clusters:
        credentials = Credentials(options.bin, scratch / "kafka-security") if secured else None
        yield Kafka(scratch, options.port + 200, credentials)


def prepare(cluster, cells, options):
    meter = Meter(cluster, [])
    if any(isinstance(CELLS[name], Transactions) for name in cells):
        # This creates __transaction_state, whose partitions are then there in every round.
        CELLS["txn-1"].run(meter, "page.cache", 0.1, options.mb)
    if isinstance(cluster, Kafka):
        say(f"warming kafka for {options.warm} s")
        end = time.monotonic() + options.warm
        for cell in itertools.cycle(warm_up_loads(cells)):
            if time.monotonic() >= end:
                break
            cell.run(meter, "page.cache", options.seconds, options.mb)
    for made in range(0, options.idle_partitions, 1000):
        partitions = min(1000, options.idle_partitions - made)
        durability = "flushed" if "flushed" in cluster.durabilities else "page.cache"
        # An empty burst writes one record to each partition, so every replica has its files.
        load.Topic(cluster, partitions, durability).burst(100, 0, 0, {})
    CELLS["write-1k"].run(meter, "page.cache", min(1, options.seconds), options.mb)


def one_round(clusters, cells, options, scratch):
    for name, cluster in itertools.product(cells, clusters):
        possible = [one for one in CELLS[name].durabilities if one in cluster.durabilities]
        meter = Meter(cluster, [other for other in clusters if other is not cluster], options.drain)
        for durability in options.durability if len(possible) > 1 else possible:
            machine.flush(scratch)
            if isinstance(CELLS[name], Write):
                machine.warm_memory(options.mb)
            row = CELLS[name].run(meter, durability, options.seconds, options.mb)
            yield {"cluster": cluster.name, "cell": name, "durability": durability} | row


def limits(options, scratch):
    for names, measure in ((report.LIMITS, machine.limit),
                           (report.SMALL_LIMITS, machine.small_write_limit)):
        for name in names:
            yield {"cluster": "machine", "cell": name} | measure(options.bin, scratch, name)


def sittings(options, scratch):
    """The clusters that run at the same time, with their cells."""
    for secured in (False, True):
        cells = [name for name in options.cells if name in CELLS and (name in SECURED) == secured]
        clusters = list(contenders(options, scratch, secured))
        # With many partitions a cluster that waits for its turn is too busy to stand by.
        groups = [[cluster] for cluster in clusters] if options.idle_partitions else [clusters]
        if cells or (not secured and "limits" in options.cells):
            yield from ((group, cells) for group in groups)


def sitting(clusters, cells, options, scratch, note):
    with contextlib.ExitStack() as running:
        for cluster in clusters:
            say(f"starting {cluster.name}{', secured' if cluster.credentials else ''}")
            prepare(running.enter_context(cluster), cells, options)
        for number in range(options.rounds):
            first = number % len(clusters)
            rows = one_round(clusters[first:] + clusters[:first], cells, options, scratch)
            if "limits" in options.cells and not clusters[0].credentials:
                rows = itertools.chain(rows, limits(options, scratch))
            for row in rows:
                note({"round": number + 1, "at": time.time()} | row)


def main(options, scratch):
    load.build()
    names = [cluster.name for cluster in contenders(options, scratch, secured=False)]
    setting = f"{machine.description(scratch)}, {options.idle_partitions:,} idle partitions"
    rows = []
    # An unusable path fails now, but earlier results stay until there is a new one.
    options.out.open("a").close()

    def note(row):
        rows.append(row)
        with options.out.open("a" if len(rows) > 1 else "w") as out:
            print(json.dumps(row | {"setting": setting}), file=out)
        what = [str(row.get(key, "")) for key in ("round", "cluster", "cell", "durability")]
        figures = [f"{key}={report.number(row[key])}" for key in report.FIGURES if key in row]
        say(" ".join([time.strftime("%T"), *what, *figures]))

    try:
        for clusters, cells in sittings(options, scratch):
            sitting(clusters, cells, options, scratch, note)
    finally:
        if rows:
            print(f"\n{setting}. Median (least–most), rounds: {rows[-1]['round']}.")
            report.print_comparison(rows, names)
            if picture := chart.draw(rows):
                options.out.with_suffix(".svg").write_text(picture, encoding="utf-8")
                say(f"chart: {options.out.with_suffix('.svg')}")
    return []


if __name__ == "__main__":
    program.run(main, parse())
