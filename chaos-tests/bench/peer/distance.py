#!/usr/bin/env python3
"""Writes, commits and copies with a round trip R between the nodes, in units of R. Needs root."""

import argparse
import contextlib
import json
import math
import os
import shutil
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from statistics import median
from typing import Any

import comparison
import hosts
import load
import machine
import program
import warmup
from cells import PARTITIONS, Meter
from cluster import Kafka, Kuorum
from disk import Disk
from load import RECORD_BYTES, Topic
from program import FAILURES, HERE, ROOT, Failure, output, positive, say
from report import number, print_table, spread, values
from security import Credentials
from waiting import wait_for

Row = dict[str, Any]


@dataclass(frozen=True)
class Link:
    round_trip_ms: float
    sync_ms: float = 0

    def __str__(self) -> str:
        syncs = f"syncs of {self.sync_ms:g} ms" if self.sync_ms else "free syncs"
        return f"R = {self.round_trip_ms:g} ms, {syncs}"

    def steps_s(self, count: float) -> float:
        """Returns the seconds of so many round trips, each with a sync."""
        return count * (self.round_trip_ms + self.sync_ms) / 1e3


@dataclass(frozen=True)
class Case:
    title: str
    # Both apply at JUDGED_LINK. Missing the aim is reported, and missing the limit fails the run.
    aim: float
    limit: float
    # The method of Trials that warms Kafka for this case.
    warmed_by: str
    reads_from_followers: bool = False


# Each name is a method of Trials, with `_` for `-`.
CASES = {
    "write": Case("Idle write", 1.05, 1.2, "keyed-idempotent"),
    "offsets": Case("Offset commits in a row", 1.05, 1.2, "offsets"),
    "keyed": Case("1,000 keyed writes/s, no limit in flight", 1.1, 1.4, "keyed-idempotent"),
    "keyed-java": Case("The same, Java with five in flight", 1.5, 2, "keyed-idempotent"),
    "keyed-idempotent": Case("The same, idempotent librdkafka", 2, 2.6, "keyed-idempotent"),
    "follower": Case("A record reaches a follower's consumer", 2, 2.3, "follower", True),
    "follower-offsets": Case("Offset commits, reads from followers on", 1.05, 1.4, "offsets", True),
    "txn-java": Case("Java's transactions in a row", 10, 11, "txn-java"),
    "txn-2": Case("librdkafka's after a pause, 2 partitions", 5.8, 6.2, "txn-12"),
    "txn-12": Case("librdkafka's after a pause, 12 partitions", 6.5, 7, "txn-12"),
    "copy": Case("Copying one replica ÷ bare TCP", 0.7, 0.5, "copy"),
}
JUDGED_LINK = Link(60)
NO_DELAY = Link(0)

KAFKAS = {
    "kafka": "",
    # With -1 the kernel sizes the buffers, as it does for Kuorum and for the bare connection.
    "kafka-tuned": "socket.send.buffer.bytes=-1 socket.receive.buffer.bytes=-1 "
                   "replica.socket.receive.buffer.bytes=-1",
}
SYSTEMS = ("kuorum", "before", *KAFKAS)
FOLLOWER_READS = ("broker.rack=rack-@NODE_ID@ "
                  "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector")
KEYED_RATE = 1000
FOLLOWER_RATE = 200
# A stream that holds less of its rate has a growing queue, so its latency depends on its length.
HELD_SHARE_MIN = 0.9
# A limit of records in flight that is never reached. With one, load.c ends on time even if behind.
NO_WINDOW = 10**9
WARMING_TRIAL_S = 10
# A transfer is timed after so many round trips, when TCP's slow start is over.
RAMP_ROUND_TRIPS = 20
JARS = Path(os.environ.get("CONFORMANCE_DIR", ROOT / ".conformance")).resolve() / "jars"
JAVA_CASES = ("keyed-java", "txn-java", "copy")


def build_java(scratch: Path) -> None:
    output(ROOT / "chaos-tests/conformance/install.sh", "java", timeout=900)
    output("javac", "-proc:none", "-cp", JARS / "*", "-d", scratch, HERE / "Load.java")


def with_saturation(result: Row, rate: float) -> Row:
    is_behind = result["records_s"] < HELD_SHARE_MIN * rate
    return result | {"saturated": is_behind or result["unanswered"] > 0}


def transfer_mb_s(received: Callable[[], int], link: Link, seconds: float,
                  total: float = math.inf) -> float:
    """Returns the speed of a transfer after its start, until `seconds` pass or it is complete."""
    def wait(what: str, is_done: Callable[[], object]) -> None:
        wait_for(what, is_done, timeout=seconds + 60, interval=0.005, failure=Failure)

    wait("the transfer begins", received)
    time.sleep(RAMP_ROUND_TRIPS * link.round_trip_ms / 1e3)
    began, first = time.monotonic(), received()
    if first > total / 2:
        raise Failure("most of the copy was over before it could be timed: raise --mb")
    wait("the transfer ends", lambda: received() >= total or time.monotonic() > began + seconds)
    return (received() - first) / 1e6 / (time.monotonic() - began)


class Trials:
    """The loads, on one cluster and link. Each has a topic of its own."""

    def __init__(self, cluster: Any, link: Link, options: argparse.Namespace,
                 scratch: Path) -> None:
        self.cluster, self.link, self.options, self.scratch = cluster, link, options, scratch
        # On a far link, a median of transactions needs more time.
        self.seconds: float = max(options.seconds, link.steps_s(80))

    def run(self, case: str) -> Row:
        result: Row = getattr(self, case.replace("-", "_"))()
        if result.get("failed"):
            raise Failure(f"{result['failed']} records were not acknowledged")
        return result

    def topic(self, partitions: int, replicas: int = 3) -> Topic:
        durability = "flushed" if "flushed" in self.cluster.durabilities else "page.cache"
        configs = {"min.insync.replicas": min(replicas, 2)}
        return Topic(self.cluster, partitions, durability, configs, ["-R", replicas])

    def librdkafka(self, topic: Topic, verb: str, client: Row, *options: object) -> Row:
        return dict(json.loads(output(*topic.command(verb, client, *options))))

    def java(self, topic: Topic, *words: object) -> str:
        settings = f"bootstrap.servers={self.cluster.bootstrap}\nlinger.ms=0\n"
        if credentials := self.cluster.credentials:
            settings += (credentials.directory / "admin.properties").read_text()
        path = self.scratch / "java.properties"
        path.write_text(settings)
        # The optimising compiler would take a core from the brokers for the whole trial.
        return str(output("java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp",
                          f"{self.scratch}:{JARS}/*", "Load", path, topic.name, *words))

    def write(self) -> Row:
        rate = 1 / (self.link.steps_s(4) + 0.02)
        with self.topic(1) as topic, topic.stream(rate, self.seconds) as stream:
            return dict(stream.result())

    def offsets(self) -> Row:
        with self.topic(1) as topic:
            return self.librdkafka(topic, "offsets", {}, "-d", self.seconds)

    follower_offsets = offsets

    def keyed(self, client: Row | None = None) -> Row:
        with self.topic(PARTITIONS) as topic:
            with topic.keyed(KEYED_RATE, self.seconds, NO_WINDOW, client or {}) as stream:
                return with_saturation(stream.result(), KEYED_RATE)

    def keyed_idempotent(self) -> Row:
        return self.keyed({"enable.idempotence": "true"})

    def keyed_java(self) -> Row:
        with self.topic(PARTITIONS) as topic:
            return dict(json.loads(
                self.java(topic, "stream", self.seconds, KEYED_RATE, RECORD_BYTES)))

    def follower(self) -> Row:
        """Broker 1 leads, and the consumer is in the rack of broker 2."""
        # Short fetches would find new records by polling, even if the follower woke nobody.
        consumer = load.CONSUMER | {"client.rack": "rack-2", "fetch.wait.max.ms": 500}
        seconds, options = self.seconds + 1, ["-m", "-q", NO_WINDOW]
        with self.topic(1) as topic:
            with topic.stream(FOLLOWER_RATE, seconds, options=options, paused=True) as stream:
                stream.begin()
                read = self.librdkafka(topic, "follow", consumer, "-m", "-f", 2, "-d", seconds)
                written = with_saturation(stream.result(), FOLLOWER_RATE)
        if not written["saturated"] and read["records"] < written["records"] / 2:
            raise Failure(f"the follower served {read['records']} of {written['records']} records")
        return written | {key: read[key] for key in ("p50_ms", "p99_ms")}

    def txn_java(self) -> Row:
        with self.topic(3) as topic:
            return dict(json.loads(self.java(topic, "commit", 1.5 * self.seconds)))

    def transactions(self, partitions: int) -> Row:
        # Long enough for the markers of the previous transaction.
        pause_s = self.link.steps_s(5) + 0.02
        with self.topic(partitions) as topic:
            return self.librdkafka(topic, "commit", load.PRODUCER | {"linger.ms": 0}, "-a", "-t", 1,
                                   "-s", 100, "-n", partitions, "-i", pause_s,
                                   "-d", 1.5 * self.seconds)

    def txn_2(self) -> Row:
        return self.transactions(2)

    def txn_12(self) -> Row:
        return self.transactions(12)

    def copy(self) -> Row:
        """A partition on broker 1 gets a second replica on broker 2."""
        def stored_bytes(broker: int) -> int:
            segments = self.cluster.directory.glob(f"broker-{broker}/data/{topic.name}-0/*.log")
            return sum(segment.stat().st_size for segment in segments)

        with hosts.bare_transfer(*self.cluster.addresses[:2]) as received:
            bare_mb_s = transfer_mb_s(received, self.link, self.seconds)
        mb = min(self.options.mb, bare_mb_s * (self.seconds + self.link.steps_s(RAMP_ROUND_TRIPS)))
        with self.topic(1, replicas=1) as topic:
            written: Row = topic.burst(RECORD_BYTES, 120, mb, {})
            machine.flush(self.cluster.directory)
            machine.warm_memory(mb / 3)
            self.java(topic, "assign", 1, 2)
            mb_s = transfer_mb_s(lambda: stored_bytes(2), self.link, self.seconds, stored_bytes(1))
        return written | {"mb_s": mb_s, "bare_mb_s": bare_mb_s}


class Run:
    def __init__(self, network: hosts.Hosts, options: argparse.Namespace, scratch: Path) -> None:
        self.network, self.options, self.scratch = network, options, scratch
        self.results: list[Row] = []
        self.measured_ms: dict[Link, float] = {}

    def use(self, link: Link) -> None:
        self.measured_ms[link] = self.network.set_round_trip(link.round_trip_ms)

    def groups(self) -> Iterator[tuple[str, list[str]]]:
        """Yields a cluster's settings with its cases. Reads from followers make leaders send
        high watermarks sooner, so the other cases need a cluster without them."""
        for is_on, settings in ((False, ""), (True, FOLLOWER_READS)):
            if cases := [it for it in self.options.rows if CASES[it].reads_from_followers == is_on]:
                yield settings, cases

    def note(self, system: str, link: Link, case: str, result: Row) -> None:
        if "mb_s" in result:
            result["figure"] = result["mb_s"] / result["bare_mb_s"]
        elif "p50_ms" in result:
            result["figure"] = result["p50_ms"] / link.round_trip_ms
        self.results.append(result | {"system": system, "link": link, "case": case})
        keys = ("figure", "p50_ms", "p99_ms", "records", "mb_s", "bare_mb_s")
        words = [f"{key}={number(result[key])}" for key in keys if key in result]
        if result.get("saturated"):
            words.append("SATURATED")
        if "error" in result:
            words.append(f"FAILED: {result['error']}")
        say(f"{time.strftime('%T')} {system}, {link}, {case}: {' '.join(words)}")

    @contextlib.contextmanager
    def running(self, cluster: Any, label: str) -> Iterator[None]:
        """Keeps the nodes' logs if that was asked for, or if anything fails."""
        earlier, logs = len(self.results), self.options.logs
        with cluster:
            if cluster.credentials:
                # The ordinary user has no ACLs for groups and transactions.
                cluster.login = cluster.credentials.admin
            has_failed = True
            try:
                yield
                has_failed = bool(values(self.results[earlier:], "error"))
            finally:
                if logs or has_failed:
                    kept = (logs or program.WORK / "failed-distance") / label
                    kept.mkdir(parents=True, exist_ok=True)
                    for log in cluster.directory.glob("*/log"):
                        shutil.copy(log, kept / f"{log.parent.name}.log")
                    say(f"the servers' logs are in {kept}")

    def measure(self, system: str, cluster: Any, link: Link, cases: list[str],
                warmth: dict[str, Row]) -> None:
        trials = Trials(cluster, link, self.options, self.scratch)
        for case in cases * self.options.rounds:
            try:
                result = trials.run(case) | warmth.get(CASES[case].warmed_by, {})
            except FAILURES as problem:
                result = {"error": str(problem)}
            self.note(system, link, case, result)
            self.network.require_links()

    def kuorum(self, system: str, link: Link, settings: str, cases: list[str]) -> None:
        options = self.options
        label = f"{system}-{link.round_trip_ms:g}+{link.sync_ms:g}{'-followers' * bool(settings)}"
        if not options.secure:
            # Only this run can reach the hosts.
            settings += " admin.allow.unauthenticated=true"
        programs = options.before if system == "before" else options.bin
        if system == "kuorum":
            settings += f" {options.set}"
        cluster = Kuorum(system, self.scratch, options.port, programs, settings, options.secure,
                         emulated=True, hosts=hosts.NODES)
        with self.running(cluster, label):
            cluster.start_journals()
            Disk(sync_ms=link.sync_ms).apply(cluster.directory)
            self.measure(system, cluster, link, cases, {})

    def kafka(self, system: str, links: list[Link], settings: str, cases: list[str]) -> None:
        """Warms it without a delay, where the loads run most often, and then tries every link."""
        def warming_trial(case: str) -> Row:
            try:
                result: Row = Meter(cluster).measure(lambda: trials.run(case))
            except FAILURES as problem:
                return {"error": str(problem)}
            return result | {"seconds": result["wall_s"]}

        options, label = self.options, f"{system}{'-followers' * bool(settings)}"
        credentials = Credentials(options.bin, self.scratch / f"{label}-security")
        cluster = Kafka(self.scratch, options.port, credentials if options.secure else None,
                        f"{KAFKAS[system]} {settings}", hosts.NODES)
        trials = Trials(cluster, NO_DELAY, options, self.scratch)
        trials.seconds = WARMING_TRIAL_S
        self.use(NO_DELAY)
        say(f"preparing {label}")
        with self.running(cluster, label):
            loads = list(dict.fromkeys(CASES[case].warmed_by for case in cases))
            warmth = warmup.warm(cluster.directory, loads, options.warm, warming_trial)
            for link in links:
                self.use(link)
                self.measure(system, cluster, link, cases, warmth)

    def all(self) -> None:
        systems, links = self.options.systems, self.options.links
        if ours := [it for it in systems if it not in KAFKAS]:
            for link in links:
                self.use(link)
                for settings, cases in self.groups():
                    for system in ours:
                        self.kuorum(system, link, settings, cases)
        # Kafka does not sync, so a slow disk would repeat the figures of a free one.
        if free := [link for link in links if not link.sync_ms]:
            for system in filter(KAFKAS.__contains__, systems):
                for settings, cases in self.groups():
                    self.kafka(system, free, settings, cases)

    def cell(self, **wanted: object) -> str:
        def sample(figure: str) -> list[float]:
            return list(values(self.results, figure, **wanted))

        if not sample("figure"):
            return "FAILED" if sample("error") else "–"
        if any(sample("saturated")):
            text = f"saturated at {number(median(sample('records_s')))}/s"
        elif sample("mb_s"):
            speeds = (number(median(sample(figure))) for figure in ("mb_s", "bare_mb_s"))
            text = f"{spread(sample('figure'))}, {' of '.join(speeds)} MB/s"
        else:
            text = spread(sample("figure"))
        return text if all(sample("warm")) else f"{text}, NOT WARM"

    def verdict(self, case: str) -> str:
        wanted = {"system": "kuorum", "link": JUDGED_LINK, "case": case}
        sample = values(self.results, "figure", **wanted)
        if not sample:
            return "not measured"
        sign = -1 if case == "copy" else 1
        is_saturated = any(values(self.results, "saturated", **wanted))
        if is_saturated or sign * median(sample) > sign * CASES[case].limit:
            return "REGRESSED"
        return "reached" if sign * median(sample) <= sign * CASES[case].aim else "not reached"

    def print_report(self) -> None:
        systems = self.options.systems
        for link in self.options.links:
            if not values(self.results, "case", link=link):
                continue
            is_judged = link == JUDGED_LINK and "kuorum" in systems
            lines = []
            for name in self.options.rows:
                case = CASES[name]
                cells = [self.cell(system=system, link=link, case=name) for system in systems]
                judged = [case.aim, case.limit, self.verdict(name)] if is_judged else []
                lines.append([case.title, *cells, *judged])
            head = ["Median, in R", *systems, *(["Aim", "Limit", ""] if is_judged else [])]
            print_table(f"{link} (measured: {self.measured_ms[link]:.2f} ms)", head, lines)

    def problems(self) -> list[str]:
        failures = [f"{it['system']}, {it['link']}, {it['case']}: {it['error']}"
                    for it in self.results if "error" in it]
        return failures + [f"{case} is beyond its limit of {CASES[case].limit} at {JUDGED_LINK}"
                           for case in CASES if self.verdict(case) == "REGRESSED"]


def link_list(text: str) -> list[Link]:
    links = []
    for word in text.split(","):
        round_trip, _, sync = word.partition("+")
        link = Link(float(round_trip), float(sync or 0))
        if not (0 < link.round_trip_ms <= 1000 and 0 <= link.sync_ms <= 1000):
            raise argparse.ArgumentTypeError(f"{word}: R must be over 0, and both at most 1000 ms")
        links.append(link)
    return list(dict.fromkeys(links))


def tcp_setting(text: str) -> tuple[str, str]:
    key, _, value = text.partition("=")
    if not (key.startswith("tcp_") and value):
        raise argparse.ArgumentTypeError(f"{text!r} is not of the form tcp_NAME=VALUE")
    return key, value.replace(",", " ")


def parse() -> argparse.Namespace:
    parser: argparse.ArgumentParser = program.parser(__doc__, port=23000)
    add = parser.add_argument
    add("--links", type=link_list, default="2,20,60,2+5",
        help="round trips in ms, each with the ms of a sync after a +")
    add("--rows", **comparison.some_of(CASES))
    add("--before", type=program.programs, help="older Kuorum programs, as one more system")
    add("--kafka", action="store_true", help="measure Kafka too, untuned and with larger buffers")
    add("--systems", type=comparison.some_of(SYSTEMS)["type"],
        help=f"only these of {','.join(SYSTEMS)}")
    add("--rounds", type=positive(int), default=1, help="trials of each row")
    add("--seconds", type=positive(float), default=5, help="of a trial; longer on far links")
    add("--mb", type=positive(int), default=800, help="the most that is copied")
    add("--warm", type=program.count, default=1800, help="the most seconds to warm each Kafka")
    add("--secure", action="store_true", help="TLS on all links, and logins")
    add("--tcp", type=tcp_setting, action="append", default=[], metavar="KEY=VALUE",
        help="a setting of net.ipv4 on the nodes, such as tcp_wmem=4096,16384,33554432")
    add("--congestion", default="cubic", help="TCP's congestion control between the nodes")
    add("--mtu", type=positive(int), default=1500, help="of all links")
    add("--logs", type=Path, metavar="DIRECTORY", help="keep the nodes' logs there")
    options = parser.parse_args()
    if not options.systems:
        options.systems = ["kuorum", *(["before"] if options.before else []),
                           *(KAFKAS if options.kafka else [])]
    if "before" in options.systems and not options.before:
        parser.error("the system `before` needs --before")
    try:
        hosts.check_requirements()
    except Failure as problem:
        parser.exit(1, f"FAILED: {problem}\n")
    return options


def main(options: argparse.Namespace, scratch: Path) -> list[str]:
    # Downloads come first, because the hosts' network has no way out.
    load.build()
    if any(case in JAVA_CASES for case in options.rows):
        build_java(scratch)
    if any(system in KAFKAS for system in options.systems):
        output(HERE / "kafka.sh", "fetch", scratch, timeout=900)
    program.share_session()
    with hosts.Hosts(scratch, dict(options.tcp), options.congestion, options.mtu) as network:
        print(f"{machine.description(scratch)}, {'TLS' if options.secure else 'plaintext'}. "
              f"Between the nodes: {network.description}.")
        run = Run(network, options, scratch)
        try:
            run.all()
        finally:
            run.print_report()
    return run.problems()


if __name__ == "__main__":
    program.run(main, parse())
