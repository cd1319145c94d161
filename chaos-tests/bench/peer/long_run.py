#!/usr/bin/env python3
"""A busy page.cache topic beside a quiet flushed one. Fails on gaps or on growing memory."""

import contextlib
import time
from statistics import median

import bare
import churn
import load
import machine
import program
import stalls
import tail
from cluster import Kuorum
from load import GAP_MS, RECORD_BYTES, Topic
from probe import CoreProbe, SyncProbe
from program import positive, say
from report import clock, number, print_table

PARTITIONS = 12
FLUSHED_RATE = 200
# Buffers are still filling in a shorter run.
MEMORY_JUDGED_FROM_S = 110


def parse():
    parser = program.parser(__doc__, port=23300)
    add = parser.add_argument
    add("--minutes", type=positive(float), help="of load; if not given, 10, or 60 with --churn")
    add("--percent", type=positive(float), default=60, help="of what the disk takes")
    add("--mb-s", type=positive(float), help="this rate, and the disk is not measured")
    add("--disk-gb", type=positive(float), default=15, help="what all replicas may hold")
    instead = parser.add_mutually_exclusive_group().add_argument
    instead("--bare", action="store_true", help="no cluster: does the disk stall by itself?")
    instead("--tail", action="store_true",
            help=f"small flushed writes during retention and compaction, beside --mb-s of other "
                 f"topics ({tail.OTHERS_MB_S} if not given)")
    instead("--stalls", action="store_true",
            help=f"does memory return after stalls? At --mb-s ({stalls.MB_S} if not given)")
    instead("--churn", nargs="*", choices=list(churn.PER_MINUTE),
            help="short-lived clients on a combined node: of these kinds, or of all")
    add("--speed", type=positive(float), default=1, help="multiplies the rates of --churn")
    options = parser.parse_args()
    options.minutes = options.minutes or (10 if options.churn is None else 60)
    return options


def share_of_disk(options, scratch):
    disk = median(machine.limit(options.bin, scratch, "flushed-append")["mb_s"] for _ in range(3))
    print(f"The disk takes {disk:.0f} MB/s for three brokers.", flush=True)
    return disk * options.percent / 100


def retention(disk_gb):
    """A replica may exceed its retention by a segment, and by what comes between two checks."""
    segment = min(int(disk_gb * 1e9 / 3 / PARTITIONS / 6), 1 << 30)
    return {"segment.bytes": segment, "retention.bytes": 4 * segment}


def watch(cluster, streams, cores):
    """Memory once a second, until a stream ends or a signal comes. Mapped files do not count."""
    samples = []
    with contextlib.suppress(KeyboardInterrupt):
        while all(stream.is_running() for stream in streams):
            samples.append([machine.memory_mb(pid, "RssAnon") for pid in cluster.brokers])
            if len(samples) % 60 == 0:
                say(f"minute {len(samples) // 60}: {', '.join(map(number, samples[-1]))} MB")
            time.sleep(1)
            cores.sample()
    return samples


def growth(memory):
    """The last quarter against the second: the first is for warming up."""
    quarter = len(memory) // 4
    for broker, samples in enumerate(zip(*memory), 1):
        early, late = median(samples[quarter:2 * quarter]), median(samples[-quarter:])
        if late > early * 1.1 + 5:
            yield f"broker {broker} grew from {early:.0f} to {late:.0f} MB"


def problems(results, memory, mb_s, of_disk):
    for name, result in results.items():
        if len(result["gaps"]) > 2 * of_disk + 4:
            yield f"{name}: {len(result['gaps'])} gaps over {GAP_MS} ms; the disk had {of_disk}"
        if result["failed"]:
            yield f"{name}: {result['failed']} records were not acknowledged"
    if results["page.cache"]["mb"] < 0.95 * mb_s * results["page.cache"]["seconds"]:
        yield f"page.cache did not keep up with {mb_s:.0f} MB/s"
    if len(memory) >= MEMORY_JUDGED_FROM_S:
        yield from growth(memory)


def print_report(results, memory, probe, cores):
    figures = {"seconds": "seconds", "p50_ms": "p50, ms", "p99_ms": "p99, ms",
               "max_ms": "slowest, ms", "gap_max_ms": "longest gap, ms"}
    print_table("Acknowledgements", ["", "MB/s", *figures.values(), f"gaps over {GAP_MS} ms"], [
        [name, number(r["mb"] / r["seconds"]), *(number(r[f]) for f in figures), len(r["gaps"])]
        for name, r in results.items()])
    idle, stolen = cores.percent(0, time.time())
    print(f"\n{probe.summary()} The cores were {idle} % idle, and the host took {stolen} %.")
    sources = {name: r["gaps"] for name, r in results.items()} | {"bare fdatasync": probe.stalls}
    gaps = sorted((gap["at"], name, gap["ms"]) for name in sources for gap in sources[name])
    print_table("Gaps", ["from (UTC)", "in", "ms", "cores idle, %", "taken by the host, %"],
                [[clock(at), name, number(ms), *cores.percent(at, at + ms / 1e3)]
                 for at, name, ms in gaps])
    print_table("Median anonymous memory, MB", ["minute", "broker 1", "broker 2", "broker 3"], [
        [start // 60 + 1, *(number(median(one)) for one in zip(*memory[start:start + 60]))]
        for start in range(0, len(memory), 60)])
    if len(memory) < MEMORY_JUDGED_FROM_S:
        print("\nThe run was too short to judge memory.")


def without_cluster(mb_s, seconds, options, scratch):
    with SyncProbe(scratch) as probe:
        held = bare.write(scratch, mb_s, seconds, PARTITIONS, retention(options.disk_gb))
    print(f"{machine.description(scratch)}: {held:.0f} of {mb_s:.0f} MB/s. {probe.summary()}")
    return ["the disk stalls without a cluster"] if probe.stalls else []


def main(options, scratch):
    if options.churn is not None:
        return churn.run(options, scratch)
    load.build()
    if options.stalls:
        return stalls.run(options, scratch)
    if options.tail:
        return tail.run(options, scratch)
    mb_s = options.mb_s or share_of_disk(options, scratch)
    seconds = options.minutes * 60
    if options.bare:
        return without_cluster(mb_s, seconds, options, scratch)
    settings = f"log.retention.check.interval.ms=2000 {options.set}"
    with Kuorum("kuorum", scratch, options.port, options.bin, settings) as cluster:
        busy = Topic(cluster, PARTITIONS, "page.cache", retention(options.disk_gb))
        quiet = Topic(cluster, 1, "flushed", retention(options.disk_gb))
        machine.flush(scratch)
        print(f"{machine.description(scratch)}: {mb_s:.0f} MB/s from {clock(time.time())}.",
              flush=True)
        cores = CoreProbe()
        with (SyncProbe(scratch) as probe,
              busy.stream(mb_s * 1e6 / RECORD_BYTES, seconds, linger_ms=5) as cached,
              quiet.stream(FLUSHED_RATE, seconds) as flushed):
            memory = watch(cluster, [cached, flushed], cores)
            cached.stop()
            flushed.stop()
            results = {"page.cache": cached.result(), "flushed": flushed.result()}
        print_report(results, memory, probe, cores)
    return list(problems(results, memory, mb_s, len(probe.stalls)))


if __name__ == "__main__":
    program.run(main, parse())
