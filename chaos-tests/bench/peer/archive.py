#!/usr/bin/env python3
"""What the archive costs writes and commits, and how fast it is read and restored."""

import argparse
import contextlib
import json
import re
import shutil
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from statistics import median

import load
import machine
import program
from bucket import Bucket, serving
from cells import FIRST_CHECKPOINT_S, PARTITIONS
from cluster import Kuorum, request
from load import RECORD_BYTES, Topic
from program import Failure, output, positive
from report import print_table, ratio, spread
from waiting import wait_for

# The limits lie beyond the figures in docs/performance.md by more than runs vary.
P99_MAX_RATIO = 2
COMMIT_DELAY_MAX_MS = 50
READ_MIN_RATIO = 0.3
RESTORE_MAX_S = 30
REFILL_MIN_RATIO = 0.5
GROWTH_MAX_RATIO = 1.5
# The default of archive.chunk.bytes.
CHUNK_MB = (128 << 20) / 1e6
NODES = (1, 2, 3)
# The cells take their own points, so that each trial has the same number.
SETTINGS = "archive.interval.ms=3600000 log.retention.check.interval.ms=1000"
TIERED = {"remote.storage.enable": "true", "local.retention.ms": "1"}


def wait(what: str, is_done: Callable[[], object]) -> None:
    wait_for(what, is_done, timeout=300, interval=0.1, tolerate=(Failure, OSError), failure=Failure)


def admin(cluster: Kuorum, method: str, path: str, body: object = None) -> str:
    text = None if body is None else json.dumps(body)
    return request(cluster.admin_port, method, f"/api/v1{path}", text)


def create_point(cluster: Kuorum) -> None:
    wait("a restore point", lambda: admin(cluster, "POST", "/archive/points", {}))


def await_tiered(topic: Topic) -> None:
    directory, segments = topic.cluster.directory, f"broker-*/data/{topic.name}-*/*.log"
    wait("local retention", lambda: not any(it.stat().st_size for it in directory.glob(segments)))


@contextlib.contextmanager
def archived(
    options: argparse.Namespace, scratch: Path, settings: str = ""
) -> Iterator[tuple[Kuorum, Bucket]]:
    with serving(options.delay_ms / 1e3) as bucket:
        settings = f"{bucket.settings()} {SETTINGS} {settings} {options.set}"
        with Kuorum("archived", scratch, options.port, options.bin, settings) as cluster:
            create_point(cluster)
            yield cluster, bucket
            cluster.discard()


def produce(options: argparse.Namespace, scratch: Path) -> Iterator[str]:
    """Each trial with the archive has a restore point, and uploads its records as chunks too."""
    plain = Kuorum("plain", scratch, options.port + 100, options.bin, f"{SETTINGS} {options.set}")
    with plain, archived(options, scratch, f"archive.chunk.bytes={1 << 20}") as (cluster, _):
        topics = [Topic(it, PARTITIONS, "flushed") for it in (plain, cluster)]
        for topic in topics:
            topic.cluster.start_journals()
        rows: list[list[dict[str, float]]] = [[], []]
        for number in range(options.rounds):
            for at in (number % 2, 1 - number % 2):
                machine.flush(scratch)
                with topics[at].stream(1000, options.seconds, paused=True) as stream:
                    stream.begin()
                    if topics[at].cluster is cluster:
                        time.sleep(options.seconds / 2)
                        create_point(cluster)
                    rows[at].append(stream.result())
                if rows[at][-1]["failed"]:
                    raise Failure("records were not acknowledged")
    figures = {name: [[row[f"{name}_ms"] for row in side] for side in rows]
               for name in ("p50", "p99")}
    print_table("1,000 flushed writes/s", ["", "without an archive", "with", "ratio"], [
        [f"{name}, ms", spread(off), spread(on), ratio(on, off)]
        for name, (off, on) in figures.items()])
    if median(figures["p99"][1]) > P99_MAX_RATIO * median(figures["p99"][0]):
        yield f"the archive raises p99 more than {P99_MAX_RATIO} times"


def commit_delay_ms(cluster: Kuorum) -> float:
    metrics = "".join(request(cluster.admin_port + n - 1, "GET", "/metrics") for n in NODES)
    delays = re.findall(r"^kuorum_archive_commit_delay_seconds (\S+)$", metrics, re.M)
    if not delays:
        raise Failure("no controller reports a commit delay")
    return 1e3 * max(map(float, delays))


def point(options: argparse.Namespace, scratch: Path) -> Iterator[str]:
    with archived(options, scratch) as (cluster, _):
        topic = Topic(cluster, options.partitions, "flushed")
        cluster.start_journals()
        with topic.transactions(1, FIRST_CHECKPOINT_S) as warming:
            warming.result()
        with topic.transactions(1, options.seconds) as producer:
            quiet = producer.result()
        delays = []
        with topic.transactions(1, options.seconds) as producer:
            producer.begin()
            while producer.is_running():
                create_point(cluster)
                delays.append(commit_delay_ms(cluster))
                time.sleep(1)
            busy = producer.result()
    print_table(f"Transactions on {options.partitions:,} partitions",
                ["", "without points", f"with {len(delays)}"], [
        ["Pause of commit decisions, ms", "", spread(delays)],
        *([f"Transaction, {name}, ms", spread([quiet[f"{name}_ms"]]), spread([busy[f"{name}_ms"]])]
          for name in ("p50", "p99", "max"))])
    if max(delays) > COMMIT_DELAY_MAX_MS:
        yield f"a point delayed commits by more than {COMMIT_DELAY_MAX_MS} ms"


def read(options: argparse.Namespace, scratch: Path) -> Iterator[str]:
    """The partition is much larger than the broker's cache, so every round downloads all of it."""
    def speeds(topic: Topic) -> list[float]:
        machine.flush(scratch)
        # The load finishes the pass that it has begun.
        passes = [topic.read(0.001) for _ in range(options.rounds)]
        return [it["mb"] / it["seconds"] for it in passes]

    with archived(options, scratch) as (cluster, _):
        topic = Topic(cluster, 1, "page.cache", {"archive.enable": "false"})
        topic.burst(RECORD_BYTES, 300, options.mb, {})
        local = speeds(topic)
        change = {"set": TIERED | {"archive.enable": "true"}}
        admin(cluster, "PATCH", f"/topics/{topic.name}/configs", change)
        await_tiered(topic)
        remote = speeds(topic)
    print_table(f"One consumer reads {options.mb:,} MB", ["", "page cache", "archive", "ratio"],
                [["MB/s", spread(local), spread(remote), ratio(remote, local)]])
    if median(remote) < READ_MIN_RATIO * median(local):
        yield f"tiered records are read at less than {READ_MIN_RATIO} of the local speed"


def restore_seconds(cluster: Kuorum, topic: Topic) -> float:
    """Loses every disk. Counts from `recover` until a write is acknowledged."""
    create_point(cluster)
    status = json.loads(admin(cluster, "GET", "/archive"))
    cluster.script("down")
    cluster_id = (cluster.directory / "cluster_id").read_text().strip()
    nodes = [("controller", 1), *(("broker", n) for n in NODES)]

    def run(role: str, n: int, *words: str) -> None:
        config = cluster.directory / f"{role}-{n}/{role}.properties"
        output(cluster.programs / f"kuorum-{role}", *words, "--config", config)

    def confirm() -> object:
        plan = json.loads(admin(cluster, "POST", "/cluster/recovery", {}))
        return (len(plan["brokers"]) == len(NODES)
                and admin(cluster, "POST", "/cluster/recovery", {"confirm": plan["id"]}))

    for role, n in nodes:
        shutil.rmtree(cluster.directory / f"{role}-{n}/data")
        run(role, n, "format", f"--cluster-id={cluster_id}")
    began = time.monotonic()
    run("controller", 1, "recover", "--from-archive", status["url"],
        "--point", status["newest_point"])
    for role, n in nodes:
        cluster.script("start", role, n)
    wait("the restore plan", confirm)
    with topic.stream(20, 0.1) as stream:
        if stream.result()["failed"]:
            raise Failure("the restored cluster refuses writes")
    return time.monotonic() - began


def with_history(options: argparse.Namespace, scratch: Path, steps: int) -> dict[str, float]:
    """Writes the history in equal steps, and measures the last."""
    with archived(options, scratch, f"archive.chunk.bytes={1 << 18}") as (cluster, bucket):
        topic, bucket.delay_s = Topic(cluster, 1, "page.cache", TIERED), 0
        for _ in range(steps):
            bucket.requests.clear()
            cpu_s = cluster.cpu_seconds()
            # A chunk has at least one batch.
            with topic.stream(20_000, options.mb / 600, 5, {"batch.size": 65536}) as stream:
                stream.result()
            await_tiered(topic)
        cpu_s = cluster.cpu_seconds() - cpu_s
        requests = [it for it in bucket.requests if "/logs/" in it[0]]
        chunks = len({key for key, size in requests if size and key.endswith(".chunk")})
        manifests = sum(size for key, size in requests if not key.endswith(".chunk"))
        bucket.delay_s = options.delay_ms / 1e3
        return {"Chunks": sum(key.endswith(".chunk") for key in list(bucket.objects)),
                "Requests per chunk": len(requests) / chunks,
                "Manifest bytes per chunk": manifests / chunks,
                "CPU per chunk, ms": 1e3 * cpu_s / chunks,
                "Memory of all nodes, MB": sum(map(machine.memory_mb, cluster.pids)),
                "Restore, s": restore_seconds(cluster, topic)}


def history(options: argparse.Namespace, scratch: Path) -> Iterator[str]:
    short, long = (with_history(options, scratch, steps) for steps in (1, 10))
    print_table("Ten times the history", ["", "short", "long", "ratio"], [
        [name, spread([short[name]]), spread([long[name]]), ratio([long[name]], [short[name]])]
        for name in short])
    for name in ("Requests per chunk", "CPU per chunk, ms", "Memory of all nodes, MB"):
        if long[name] > GROWTH_MAX_RATIO * short[name]:
            yield f"{name}: grows more than {GROWTH_MAX_RATIO} times"
    if max(short["Restore, s"], long["Restore, s"]) > RESTORE_MAX_S:
        yield f"a restored cluster took no write for {RESTORE_MAX_S} s"


def refill(options: argparse.Namespace, scratch: Path) -> Iterator[str]:
    """One replica gets the same records from its leader, and from the archive after a restore."""
    def speed(mb: float, start: Callable[[], object], is_done: Callable[[], object]) -> float:
        machine.flush(scratch)
        began = time.monotonic()
        start()
        wait("the replica has its records", is_done)
        return mb / (time.monotonic() - began)

    def chunks_mb() -> float:
        return float(json.loads(admin(cluster, "GET", "/archive"))["chunk_bytes"]) / 1e6

    def is_copied() -> bool:
        partitions = json.loads(admin(cluster, "GET", f"/topics/{topic.name}/partitions"))
        return len(partitions["items"][0]["isr"]) > 1

    def is_refilled() -> bool:
        segments = cluster.directory.glob(f"broker-*/data/restored-0/{0:020}.log")
        return any(segment.stat().st_size for segment in segments)

    copies, refills = [], []
    for _ in range(options.rounds):
        with archived(options, scratch) as (cluster, _):
            topic = Topic(cluster, 1, "page.cache").copy_on(cluster, "single-")
            admin(cluster, "POST", "/topics", {"name": topic.name, "replication_factor": 1})
            topic.burst(RECORD_BYTES, 300, options.mb, {})
            # What no chunk has is loaded before the partition opens, and is not part of a refill.
            wait("the chunks", lambda: chunks_mb() > options.mb - CHUNK_MB)
            create_point(cluster)
            mb, newest = chunks_mb(), json.loads(admin(cluster, "GET", "/archive"))["newest_point"]
            copy = partial(cluster.cli, "topics", "replicate", topic.name,
                           "--replication-factor", "2")
            copies.append(speed(options.mb, copy, is_copied))
            cluster.cli("topics", "restore", topic.name, "--point", newest, "--as", "restored",
                        "--rehearsal", "--yes")
            refills.append(speed(mb, partial(admin, cluster, "POST", "/archive/copy"), is_refilled))
    print_table(f"One replica gets {options.mb:,} MB", ["", "from its leader", "refill", "ratio"],
                [["MB/s", spread(copies), spread(refills), ratio(refills, copies)]])
    if median(refills) < REFILL_MIN_RATIO * median(copies):
        yield f"a refill runs at less than {REFILL_MIN_RATIO} of a replica's copy"


CELLS = {cell.__name__: cell for cell in (produce, point, read, history, refill)}


def parse() -> argparse.Namespace:
    parser: argparse.ArgumentParser = program.parser(__doc__, port=23800)
    add = parser.add_argument
    add("--cells", nargs="+", choices=CELLS, default=list(CELLS), help="what to measure")
    add("--rounds", type=positive(int), default=5, help="of produce, read and refill")
    add("--seconds", type=positive(float), default=20, help="of a trial of produce or point")
    add("--partitions", type=positive(int), default=1000, help="of point")
    add("--mb", type=positive(int), default=2000, help="to read or refill; a history has a third")
    add("--delay-ms", type=program.count, default=50, help="of each request to the store")
    return parser.parse_args()


def main(options: argparse.Namespace, scratch: Path) -> list[str]:
    load.build()
    return [problem for name in options.cells for problem in CELLS[name](options, scratch)]


if __name__ == "__main__":
    program.run(main, parse())
