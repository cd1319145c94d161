#!/usr/bin/env python3
"""Checks upgrades and rollbacks with real processes and librdkafka (docs/upgrading.md).

--before: a cluster of the older programs is upgraded, rolled back and upgraded again, one process
at a time. Transactions and groups run all the while, and its feature levels are raised at the end.
This is repeated with the files that the older `kuorum security init` writes.
--stored: each archived cluster must open with everything that its expected file lists.
"""

import argparse
import gzip
import json
import os
import random
import shlex
import shutil
import ssl
import subprocess
import tempfile
import threading
import time
from base64 import b64encode
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any
from urllib.request import HTTPSHandler, ProxyHandler, Request, build_opener
from zlib import crc32

import waiting
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

SCRIPT = Path(__file__).resolve().parents[2] / "deploy" / "cluster.sh"
TIMEOUT = 120
LOAD_PARTITIONS = 3
# The kuorum.version of the clusters that each release creates.
LEVELS = {"78cc046": 0, "ca4311f": 0, "1c4acd4": 3, "3fc22a2": 4, "bae244e3": 5}
NEWEST_LEVEL = 6
# Releases at this level have a journal, and ask for a certificate on the HTTP port.
JOURNAL_LEVEL = 4
PROTOCOLS = ("classic", "consumer")
# The name of a stored cluster's directory. Its archive, if any, lies beside it.
STORED = "store-src"
# Frequent snapshots, so that each release has to read the other's.
SETTINGS = (
    "metadata.log.max.records.between.snapshots=20 metadata.log.kept.after.snapshot=0 "
    "offsets.topic.num.partitions=3 transaction.state.log.num.partitions=3"
)
# The clusters of --before, and their settings. The last leaves out HTTP, as Kafka's files do.
SETUPS = {
    "open": "",
    "secure": "",
    "secure-without-http": "metrics.authentication=false listener.security.protocol.map="
    "CLIENT:SASL_SSL,INTERNAL:SSL,CONTROLLER:SSL,ADMIN:SASL_SSL",
}


def expect(what: str, found: object, wanted: object) -> None:
    if found != wanted:
        raise SystemExit(f"FAILED: {what}\n  found  {found!s:.600}\n  wanted {wanted!s:.600}")


def wait_for(what: str, condition: Callable[[], bool]) -> None:
    def failure(message: str) -> SystemExit:
        return SystemExit(f"FAILED: {message}")

    waiting.wait_for(what, condition, timeout=TIMEOUT, interval=0.2, failure=failure)


def text(data: str | bytes | None) -> str | None:
    return data.decode() if isinstance(data, bytes) else data


class Cluster:
    """A local cluster whose processes may run different releases."""

    def __init__(self, directory: Path, programs: Path, port_base: int) -> None:
        self.programs = programs
        self.env = os.environ | {"CLUSTER_DIR": str(directory), "PORT_BASE": str(port_base)}
        self.client: dict[str, Any] = {"log_level": 0}

    def up(self, programs: Path, settings: str = "", is_secure: bool = False) -> None:
        self.env["SECURE"] = "1" if is_secure else ""
        self.script(programs, "up", settings=settings)
        self.env |= dict(line.split("=", 1) for line in self.script(programs, "env").split())
        self.client["bootstrap.servers"] = self.env["KUORUM_BOOTSTRAP"]
        if is_secure:
            login = Path(self.env["CLUSTER_DIR"], "security", "admin.librdkafka.properties")
            lines = login.read_text().splitlines()
            self.client |= dict(line.split("=", 1) for line in lines if not line.startswith("#"))

    def script(self, programs: Path, *words: str, settings: str = "") -> str:
        env = self.env | {"BIN_DIR": str(programs), "SET": settings}
        return subprocess.check_output([SCRIPT, *words], env=env, text=True)

    def kuorum(self, *words: str) -> subprocess.CompletedProcess[str]:
        command = [str(self.programs / "kuorum"), "-o", "json", *words]
        return subprocess.run(command, env=self.env, text=True, capture_output=True, check=False)

    def ask(self, *words: str) -> Any:
        done = self.kuorum(*words)
        expect(f"kuorum {' '.join(words)}: {done.stderr}", done.returncode, 0)
        return json.loads(done.stdout)

    def get(self, path: str) -> Any:
        request = Request(f"{self.env['KUORUM_ADMIN'].split(',')[0]}/api/v1{path}")
        if password := self.client.get("sasl.password"):
            login = b64encode(f"admin:{password}".encode()).decode()
            request.add_header("Authorization", f"Basic {login}")
        tls = ssl.create_default_context(cafile=self.client.get("ssl.ca.location"))
        opener = build_opener(ProxyHandler({}), HTTPSHandler(context=tls))
        with opener.open(request, timeout=TIMEOUT) as response:
            return json.load(response)

    def plaintext_statuses(self, method: str, path: str) -> set[int]:
        """What the brokers' HTTP ports answer to a caller without a certificate."""
        first, statuses = int(self.env["PORT_BASE"]) + 20, set()
        for port in range(first, first + 3):
            with closing(HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)) as connection:
                connection.request(method, path)
                statuses.add(connection.getresponse().status)
        return statuses

    def data(self, broker: str) -> Path:
        return Path(self.env["CLUSTER_DIR"], f"broker-{broker}", "data")

    def level(self) -> int:
        features = self.ask("features", "list")["features"]
        return int(next(it["level"] for it in features if it["name"] == "kuorum.version"))

    def roll(self, programs: Path, role: str, ids: str = "123") -> None:
        for node in ids:
            self.script(programs, "stop", role, node)
            self.script(programs, "start", role, node)
            wait_for("a healthy cluster", lambda: self.kuorum("status").returncode == 0)

    def read(self, topic: str, isolation: str = "read_committed") -> list[list[Any]]:
        """Every record as [partition, offset, timestamp, key, value, headers], in order."""
        options = {"group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True}
        consumer = Consumer(self.client | options | {"isolation.level": isolation})
        unread = set(consumer.list_topics(topic, TIMEOUT).topics[topic].partitions)
        consumer.assign([TopicPartition(topic, index, -2) for index in unread])
        records = []
        while unread:
            message = consumer.poll(TIMEOUT)
            if message is None:
                raise SystemExit(f"FAILED: partitions {unread} of {topic} deliver nothing")
            error = message.error()
            if error is None:
                headers = [[name, text(value)] for name, value in message.headers() or []]
                place = [message.partition(), message.offset(), message.timestamp()[1]]
                records.append([*place, text(message.key()), text(message.value()), headers])
            elif error.code() == KafkaError._PARTITION_EOF:
                unread.discard(message.partition())
            else:
                raise KafkaException(error)
        consumer.close()
        return sorted(records, key=lambda record: record[:2])

    def refuses_writes(self, topic: str) -> bool:
        errors: list[KafkaError | None] = []
        producer = Producer(self.client | {"retries": 0})
        producer.produce(topic, "refused", on_delivery=lambda error, _: errors.append(error))
        producer.flush(TIMEOUT)
        return any(error is not None for error in errors)

    def committed(self, group: str, topic: str, partitions: list[int]) -> list[list[Any]]:
        options = {"group.id": group, "isolation.level": "read_uncommitted"}
        wanted = [TopicPartition(topic, it) for it in partitions]
        with closing(Consumer(self.client | options)) as consumer:
            try:
                found = consumer.committed(wanted, TIMEOUT)
            except KafkaException as exception:
                # librdkafka leaves this retry to the application when a coordinator moves.
                if exception.args[0].code() != KafkaError.NOT_COORDINATOR:
                    raise
                return self.committed(group, topic, partitions)
        return [[it.topic, it.partition, it.offset, it.metadata or ""] for it in found]


class Workload:
    """Writes to topics, groups and transactions in rounds, and checks all rounds so far."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.rounds = 0

    def write(self) -> None:
        client, number = self.cluster.client, self.rounds
        admin = AdminClient(client)
        topics = [NewTopic(f"up-temporary-{number}", 2, 3)]
        if number == 0:
            compacted = {"cleanup.policy": "compact", "segment.bytes": "4096"}
            topics += [NewTopic("up-plain", 1, 3), NewTopic("up-ledger", 1, 3)]
            topics += [NewTopic("up-compacted", 1, 3, config=compacted)]
        for future in admin.create_topics(topics).values():
            future.result(TIMEOUT)
        admin.delete_topics([topics[0].topic])[topics[0].topic].result(TIMEOUT)

        producer = Producer(client | {"enable.idempotence": True, "batch.num.messages": 5})
        producer.produce("up-plain", str(number))
        for index in range(200):
            producer.produce("up-compacted", f"{number}-{index}".ljust(100), f"key-{index % 10}")
        expect("unsent records", producer.flush(TIMEOUT), 0)

        for protocol in PROTOCOLS:
            options = {"group.id": f"up-{protocol}", "group.protocol": protocol}
            manual = {"auto.offset.reset": "earliest", "enable.auto.commit": False}
            consumer = Consumer(client | options | manual)
            consumer.subscribe(["up-plain"])
            message = consumer.poll(TIMEOUT)
            expect(f"{protocol} group resumes", message and text(message.value()), str(number))
            consumer.commit(asynchronous=False)
            consumer.close()

        copier = Consumer(client | {"group.id": "up-copier"})
        producer = Producer(client | {"transactional.id": "up-teller"})
        producer.init_transactions(TIMEOUT)
        for value, offset in ((str(number), number + 1), ("aborted", 999)):
            producer.begin_transaction()
            producer.produce("up-ledger", value)
            offsets = [TopicPartition("up-plain", 0, offset)]
            producer.send_offsets_to_transaction(offsets, copier.consumer_group_metadata(), TIMEOUT)
            producer.flush(TIMEOUT)
            end = producer.abort_transaction if offset == 999 else producer.commit_transaction
            end(TIMEOUT)
        copier.close()
        self.rounds += 1

    def check(self) -> None:
        cluster, values = self.cluster, [str(number) for number in range(self.rounds)]
        for topic in ("up-plain", "up-ledger"):
            expect(topic, [record[4] for record in cluster.read(topic)], values)
        latest = {record[3]: record[4].strip() for record in cluster.read("up-compacted")}
        wanted = {f"key-{key}": f"{self.rounds - 1}-{190 + key}" for key in range(10)}
        expect("up-compacted", latest, wanted)
        for group in (*PROTOCOLS, "copier"):
            found = cluster.committed(f"up-{group}", "up-plain", [0])
            expect(f"the offset of up-{group}", found[0][2], self.rounds)

    def stage(self, name: str) -> None:
        self.write()
        self.check()
        print(f"ok: {name}", flush=True)


class Load:
    """Runs without pause while nodes restart.

    A producer writes numbers to up-input. A classic group copies them to up-output in transactions,
    and a KIP-848 group reads that. Every number must arrive in up-output exactly once.
    """

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.written = 0
        self.seen: set[str | None] = set()
        self.stop_writing, self.stop = threading.Event(), threading.Event()
        admin = AdminClient(cluster.client)
        topics = [NewTopic(name, LOAD_PARTITIONS, 3) for name in ("up-input", "up-output")]
        for future in admin.create_topics(topics).values():
            future.result(TIMEOUT)
        self.pool = ThreadPoolExecutor()
        self.tasks = [self.pool.submit(task) for task in (self.write, self.copy, self.read)]

    def close(self) -> None:
        self.stop_writing.set()
        self.stop.set()
        self.pool.shutdown()

    def consumer(self, protocol: str) -> Consumer:
        options = {"group.id": f"up-load-{protocol}", "group.protocol": protocol}
        commits = {"auto.offset.reset": "earliest", "enable.auto.commit": protocol == "consumer"}
        return Consumer(self.cluster.client | options | commits)

    def write(self) -> None:
        producer = Producer(self.cluster.client | {"enable.idempotence": True})
        errors: list[KafkaError | None] = []
        while not self.stop_writing.wait(0.05):
            producer.produce(
                "up-input",
                str(self.written),
                partition=self.written % LOAD_PARTITIONS,
                on_delivery=lambda error, _: errors.append(error),
            )
            self.written += 1
            producer.poll(0)
        expect("unsent records", producer.flush(TIMEOUT), 0)
        expect("failed writes", [error for error in errors if error is not None], [])

    def copy(self) -> None:
        while not self.stop.is_set():
            try:
                with closing(self.consumer("classic")) as consumer:
                    self.copy_for_a_while(consumer)
            except KafkaException as exception:
                error = exception.args[0]
                if not (error.retriable() or error.txn_requires_abort()):
                    raise
                print(f"the copier starts over: {error.str()}", flush=True)

    def copy_for_a_while(self, consumer: Consumer) -> None:
        """Ends after 15 s, so that each release must also resume from the other's offsets."""
        producer = Producer(self.cluster.client | {"transactional.id": "up-load"})
        producer.init_transactions(TIMEOUT)
        assignments: list[object] = []
        consumer.subscribe(["up-input"], on_assign=lambda _, it: assignments.append(it))
        deadline = time.monotonic() + 15
        while time.monotonic() < deadline and not self.stop.is_set():
            messages = [it for it in consumer.consume(500, 0.2) if it.error() is None]
            if len(assignments) > 1:
                return  # The group rebalanced, so these messages may be stale.
            if not messages:
                continue
            producer.begin_transaction()
            for message in messages:
                producer.produce("up-output", message.value())
            offsets = [it for it in consumer.position(consumer.assignment()) if it.offset >= 0]
            group = consumer.consumer_group_metadata()
            producer.send_offsets_to_transaction(offsets, group, TIMEOUT)
            producer.commit_transaction(TIMEOUT)

    def read(self) -> None:
        with closing(self.consumer("consumer")) as consumer:
            consumer.subscribe(["up-output"])
            while not self.stop.is_set():
                messages = consumer.consume(500, 0.2)
                self.seen.update(text(it.value()) for it in messages if it.error() is None)

    def catch_up(self) -> None:
        """Waits until as many numbers have come through as were written by now."""
        wanted = self.written

        def has_arrived() -> bool:
            for task in self.tasks:
                if task.done():
                    task.result()
            return len(self.seen) >= wanted

        wait_for(f"{wanted} records pass through both groups", has_arrived)

    def check(self) -> None:
        self.stop_writing.set()
        self.tasks[0].result()
        self.catch_up()
        for topic in ("up-input", "up-output"):
            found = sorted(int(record[4]) for record in self.cluster.read(topic))
            expect(topic, found, list(range(self.written)))
        print(f"ok: each of {self.written} records was copied exactly once", flush=True)


def check_http_ports(cluster: Cluster, setup: str, is_upgraded: bool) -> None:
    for partition in range(LOAD_PARTITIONS):
        # A controller reads these from the leader's HTTP port.
        page = cluster.get(f"/topics/up-input/records?partition={partition}&offset=0&page_size=1")
        expect("records by the admin API", [it["offset"] for it in page["items"]], [0])
    if setup == "secure-without-http":
        for path in ("/livez", "/metrics"):
            expect(path, cluster.plaintext_statuses("GET", path), {200})
        statuses = cluster.plaintext_statuses("POST", "/internal/v1/records/scan")
        expect("/internal/v1 needs a certificate", {it == 403 for it in statuses}, {is_upgraded})


def older_level(cluster: Cluster) -> int:
    """The kuorum.version of a cluster that may be too old to have the command."""
    return cluster.level() if cluster.kuorum("features", "list").returncode == 0 else 0


def expect_blocked(cluster: Cluster, node: str, why: str) -> None:
    """If a level is left to raise, `node` must be named as what prevents that."""
    if cluster.level() < NEWEST_LEVEL:
        refusal = cluster.kuorum("features", "upgrade", "--yes").stderr
        expect(f"{why} blocks the upgrade: {refusal}", node in refusal, True)


def rolling(cluster: Cluster, before: Path, setup: str, settings: str) -> None:
    cluster.up(before, f"{SETTINGS} {SETUPS[setup]} {settings}", is_secure=setup != "open")
    level = older_level(cluster)
    with closing(Load(cluster)) as load:
        workload = Workload(cluster)

        def stage(name: str) -> None:
            load.catch_up()
            workload.stage(f"{setup}: {name}")
            is_upgraded = name in ("upgraded", "feature levels raised")
            check_http_ports(cluster, setup, is_upgraded or level >= JOURNAL_LEVEL)

        upgrade_and_roll_back(cluster, before, stage)
        upgrade_and_finalize(cluster, before, stage)
        if level < JOURNAL_LEVEL:
            refuse_a_live_journal(cluster, before)
            workload.stage(f"{setup}: the older release refuses a live journal")
        load.check()


def catch_up_from_snapshot(cluster: Cluster, programs: Path) -> None:
    """Restarts controller 3 on `programs`, after the others have purged the entries it lacks."""
    cluster.script(programs, "stop", "controller", "3")
    admin, names = AdminClient(cluster.client), [f"up-large-{number}" for number in range(120)]
    pick = random.Random(1).getrandbits
    wait_for("an active controller", lambda: cluster.kuorum("quorum", "status").returncode == 0)
    end = cluster.ask("quorum", "status")["log_end_offset"]
    for name in names:
        # Snapshots are compressed, so only random settings make this one larger than a chunk.
        replicas = ",".join(f"{pick(30)}:{pick(30)}" for _ in range(1400))
        config = {"leader.replication.throttled.replicas": replicas}
        admin.create_topics([NewTopic(name, 1, 1, config=config)])[name].result(TIMEOUT)
    wait_for("a purge", lambda: cluster.ask("quorum", "status")["log_start_offset"] > end)
    end = cluster.ask("quorum", "status")["log_end_offset"]
    cluster.script(programs, "start", "controller", "3")

    def has_caught_up() -> bool:
        voters = cluster.ask("quorum", "status")["voters"]
        return all((voter["log_end_offset"] or 0) >= end for voter in voters)

    wait_for("controller 3 installs the snapshot", has_caught_up)
    snapshot = Path(cluster.env["CLUSTER_DIR"], "controller-3", "data", "snapshot")
    expect("the snapshot has several chunks", snapshot.stat().st_size > 2**20, True)
    for future in admin.delete_topics(names).values():
        future.result(TIMEOUT)
    wait_for("a healthy cluster", lambda: cluster.kuorum("status").returncode == 0)


def upgrade_and_roll_back(cluster: Cluster, before: Path, stage: Callable[[str], None]) -> None:
    after = cluster.programs
    stage("the older release")
    catch_up_from_snapshot(cluster, after)
    cluster.roll(after, "controller", "12")
    level = cluster.level()
    expect("kuorum.version is that of a release", level in LEVELS.values(), True)
    cluster.roll(after, "broker", "1")
    stage("mixed releases")
    expect_blocked(cluster, "broker 2", "an older broker")
    cluster.roll(after, "broker", "23")
    # This decision is cut into parts from level 3 on, which release 0.2.0 cannot read.
    cluster.ask("topics", "create", "up-wide-before", "--partitions", "200")
    stage("upgraded")
    expect("kuorum.version after the upgrade", cluster.level(), level)
    # Even a killed broker can roll back: it has a journal only if the older release can replay it.
    cluster.script(after, "kill", "broker", "1")
    expect("a journal", (cluster.data("1") / "journal").exists(), level >= JOURNAL_LEVEL)
    cluster.roll(before, "broker", "1")
    stage("one broker rolled back")
    cluster.roll(before, "broker", "23")
    catch_up_from_snapshot(cluster, before)
    cluster.roll(before, "controller", "12")
    stage("rolled back")
    deleted = cluster.kuorum("topics", "delete", "up-wide-before", "--yes")
    expect(f"deleting up-wide-before: {deleted.stderr}", deleted.returncode, 0)


def upgrade_and_finalize(cluster: Cluster, before: Path, stage: Callable[[str], None]) -> None:
    after = cluster.programs
    cluster.roll(after, "controller")
    script = f"BIN_DIR={shlex.quote(str(after))} {shlex.quote(str(SCRIPT))}"
    restart = f"{script} stop broker $NODE_ID && {script} start broker $NODE_ID"
    cluster.ask("cluster", "roll", "--role", "broker", "--exec", restart)
    cluster.script(after, "stop", "controller", "3")
    expect_blocked(cluster, "controller 3", "a stopped controller")
    cluster.roll(before, "controller", "3")
    expect_blocked(cluster, "controller 3", "an older controller")
    cluster.roll(after, "controller", "3")
    cluster.ask("features", "upgrade", "--yes")
    expect("kuorum.version after raising it", cluster.level(), NEWEST_LEVEL)
    cluster.ask("topics", "create", "up-wide-after", "--partitions", "200")
    stage("feature levels raised")


def fingerprints(directory: Path) -> set[tuple[Path, int, int]]:
    """The path, modification time and checksum of everything in a directory."""
    return {
        (path, path.stat().st_mtime_ns, crc32(path.read_bytes()) if path.is_file() else 0)
        for path in directory.rglob("*")
    }


def refuse_a_live_journal(cluster: Cluster, before: Path) -> None:
    """The older release cannot replay a journal, so it must not open the logs."""
    after, data = cluster.programs, cluster.data("1")

    def has_version(version: int) -> bool:
        return f"version={version}" in (data / "meta.properties").read_text().splitlines()

    wait_for("a journal without a restart", lambda: has_version(2))
    cluster.script(after, "kill", "broker", "1")
    files = fingerprints(data)
    config = data.with_name("broker.properties")
    command = [str(before / "kuorum-broker"), "run", "--config", str(config)]
    done = subprocess.run(command, text=True, capture_output=True, timeout=TIMEOUT, check=False)
    is_refused = done.returncode == 1 and "meta.properties has version 2" in done.stderr
    expect(f"the older release refuses: {done.stderr}", is_refused, True)
    expect("files that it changed", fingerprints(data) ^ files, set())
    cluster.roll(after, "broker", "1")
    cluster.script(after, "stop", "broker", "1")
    expect("meta.properties has version 1 after a clean stop", has_version(1), True)
    cluster.roll(after, "broker", "1")


def check_acknowledged(cluster: Cluster, expected: dict[str, Any]) -> None:
    for topic, records in expected.items():
        found = [[record[0], record[1], record[4]] for record in cluster.read(topic)]
        expect(topic, found, sorted(records))


def check_expected(cluster: Cluster, expected: dict[str, Any]) -> None:
    status = json.loads(cluster.kuorum("status").stdout)
    expect("cluster id", status["quorum"]["cluster_id"], expected["cluster_id"])
    share_groups = expected.get("share_groups", {})
    problems = {reason["code"] for reason in status["health"]["reasons"]}
    expect("problems", problems - ({"SHARE_KEYS_BLOCKED"} if share_groups else set()), set())
    for name, group in share_groups.items():
        (partition,) = cluster.get(f"/groups/{name}")["partitions"]
        blocked = [record["offset"] for record in partition["share"]["blocked"]]
        expect(f"blocked records of {name}", blocked, group["blocked"])
        expect(f"start of {name}", partition["committed_offset"], group["unfinished"][0])
        expect(f"unfinished records of {name}", partition["lag"], len(group["unfinished"]))
    settings = {it["name"]: it["value"] for it in cluster.get("/cluster/configs")["items"]}
    for key, value in expected["cluster_settings"].items():
        expect(key, settings.get(key), value)
    for name, topic in expected["topics"].items():
        expect(f"id of {name}", cluster.get(f"/topics/{name}")["topic_id"], topic["id"])
        configs = cluster.get(f"/topics/{name}/configs")["items"]
        settings = {it["name"]: it["value"] for it in configs}
        for key, value in topic["settings"].items():
            expect(f"{key} of {name}", settings.get(key), value)
        records = sorted(topic["records"], key=lambda record: record[:2])
        expect(name, cluster.read(name, "read_uncommitted"), [it[:6] for it in records])
        committed = cluster.read(name)
        kept = [it[:6] for it in records if it[6] == "kept"]
        # An open transaction also holds back the committed records after its start.
        starts = {it[0]: it[1] for it in reversed(records) if it[6] == "open"}
        stable = [it for it in kept if it[1] < starts.get(it[0], it[1] + 1)]
        expect(f"committed records of {name}", committed in (stable, kept), True)
    for name, group in expected["groups"].items():
        partitions = [offset[1] for offset in group["offsets"]]
        expect(name, cluster.committed(name, group["offsets"][0][0], partitions), group["offsets"])
    for name, state in expected["transactions"].items():
        expect(name, cluster.get(f"/transactions/{name}")["state"], state)
    for path, items in expected.get("lists", {}).items():
        expect(path, cluster.get(path)["items"], items)
    for name in expected.get("read_only", []):
        expect(f"{name} refuses writes", cluster.refuses_writes(name), True)
    item = expected["salvage"]["item"]
    found = cluster.get("/salvage")["items"]
    expect("salvage", [{key: it[key] for key in item} for it in found], [item])
    found = cluster.get(f"/salvage/{item['id']}/records")["items"]
    records = [[it["offset"], it["timestamp"], it["key"], it["value"]] for it in found]
    expect("salvaged records", records, expected["salvage"]["records"])


def check_restorable(cluster: Cluster, expected: dict[str, Any], suffix: str) -> None:
    for name, values in expected.get("restorable", {}).items():
        copy = f"{name}-{suffix}"
        done = cluster.kuorum("topics", "restore", name, "--as", copy, "--yes")
        expect(f"restoring {name}: {done.stderr}", done.returncode, 0)
        expect(copy, [record[4] for record in cluster.read(copy)], values)


def stored(cluster: Cluster, archive: Path, before: Path | None) -> None:
    release = archive.name.split("-")[0]
    listing = next(archive.parent.glob(f"{release}-*.json.gz"))
    expected = json.loads(gzip.decompress(listing.read_bytes()))
    check = check_expected if "topics" in expected else check_acknowledged
    workload = Workload(cluster)
    cluster.up(cluster.programs)
    check(cluster, expected)
    check_restorable(cluster, expected, "restored")
    expect("kuorum.version", cluster.level(), LEVELS[release])
    workload.stage(f"{archive.name} opens whole")
    if before is not None:
        cluster.script(cluster.programs, "down")
        cluster.up(before)
        check(cluster, expected)
        workload.stage(f"{archive.name} runs on the older release afterwards")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--programs", type=Path, required=True, help="the new programs")
    parser.add_argument("--before", type=Path, help="the programs of the previous release")
    parser.add_argument("--stored", type=Path, help="a directory of archived clusters")
    parser.add_argument("--port-base", type=int, default=19092)
    parser.add_argument("--set", default="", help='settings for --before: "key=value …"')
    parser.add_argument("--setups", nargs="+", choices=SETUPS, default=list(SETUPS))
    options = parser.parse_args()
    if options.before is None and options.stored is None:
        parser.error("give --before, --stored or both")
    archives = sorted(options.stored.glob("*.tar.zst")) if options.stored else []
    if options.stored and not archives:
        parser.error(f"{options.stored} holds no *.tar.zst")
    setups = options.setups if options.before else []
    if set(setups) - {"open"} and not (options.before / "kuorum").exists():
        parser.error(f"a secure cluster needs {options.before}/kuorum: add it, or --setups open")
    for run in setups + archives:
        archive = run if isinstance(run, Path) else None
        # The directory is deleted only on success, so that a failure leaves its logs.
        folder = Path(tempfile.mkdtemp(prefix="kuorum-upgrade-"), STORED)
        if archive is not None:
            subprocess.check_call(["tar", "--zstd", "-xf", archive, "-C", folder.parent])
        # An archived cluster keeps the ports that it was written with.
        port_base = int((folder / "port_base").read_text()) if archive else options.port_base
        cluster = Cluster(folder, options.programs, port_base)
        try:
            if archive is None:
                rolling(cluster, options.before, run, options.set)
            else:
                stored(cluster, archive, options.before)
        finally:
            print(cluster.script(options.programs, "down"), end="")
        shutil.rmtree(folder.parent)


if __name__ == "__main__":
    main()
