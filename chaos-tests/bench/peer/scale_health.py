"""The rows of scale.py about what health and the metrics still see in a large cluster."""

import contextlib
import json
import time
from argparse import Namespace
from pathlib import Path
from typing import Any

import load
import machine
from burst import batch
from cluster import Kuorum, request
from node import Node
from scale_row import Figure, Row, happens, require
from short_lived import SHARED, Client, commit_request, join, one_partition, pack, string

PARTITIONS_PER_TOPIC = 2100
# A transaction counts as hanging once its producer has been silent for so long.
SILENT_S = 60
# Several times the 5 s for which health and the groups' metrics may be out of date.
NOTICE_S = 20
HOUR_S = 3600


def health(options: Namespace, scratch: Path, partitions: int) -> list[Figure]:
    """Needs three brokers, because one takes only half as many replicas as it may open files."""
    def get(path: str) -> Any:
        return json.loads(request(cluster.admin_port, "GET", f"/api/v1{path}"))

    def create(count: int) -> str:
        configs = {"min.insync.replicas": 1, "retention.ms": -1}
        return str(load.Topic(cluster, count, "flushed", configs, ["-R", 1]).name)

    def is_noted() -> bool:
        notes = get("/cluster/health")["notes"]
        return any(note["code"] == "TIMESTAMPS_IN_WRONG_UNIT" for note in notes)

    def memory_mb() -> list[float]:
        return [machine.memory_mb(pid, "RssAnon") for pid in cluster.pids]

    load.build()
    settings = f"transaction.partition.verification.enable=false {options.set}"
    with Kuorum("kuorum", scratch, options.port, options.bin, settings) as cluster:
        empty_mb = memory_mb()
        for _ in range(partitions // PARTITIONS_PER_TOPIC):
            create(PARTITIONS_PER_TOPIC)
        # This makes the controller hear of all these partitions before the last one exists.
        get("/hanging-transactions")
        where = one_partition(create(1), 0)
        with contextlib.closing(Client(options.port, "faulty")) as client:
            # No coordinator knows this transaction, and its timestamp is in seconds.
            client.produce(where, batch(1, (1 << 40, 0), at_ms=int(time.time())), "unknown")
        cpu_s = [machine.cpu_seconds(pid) for pid in cluster.pids]
        time.sleep(SILENT_S)
        percent = [100 * (machine.cpu_seconds(pid) - before) / SILENT_S
                   for pid, before in zip(cluster.pids, cpu_s, strict=True)]
        grown_mb = [now - before for now, before in zip(memory_mb(), empty_mb, strict=True)]
        noted = happens(is_noted, NOTICE_S)
        found = happens(lambda: get("/hanging-transactions")["items"], NOTICE_S)
        cluster.discard()
    brokers = len(cluster.brokers)
    return [Figure("Topics with timestamps in seconds that health misses", not noted, at_most=0),
            Figure("Hanging transactions that are not found", not found, at_most=0),
            Figure("Brokers' memory per idle replica, kB",
                   sum(grown_mb[:brokers]) / partitions * 1e3),
            Figure("The three idle brokers, % of a core", sum(percent[:brokers])),
            Figure("The busiest controller, % of a core", max(percent[brokers:]))]


def lag(options: Namespace, scratch: Path, abandoned: int) -> list[Figure]:
    """The live group is the newest, and its name sorts last."""
    def series_of(name: str) -> dict[str, float]:
        return {series: value for series, value in node.metrics("/metrics/partitions").items()
                if series.startswith(name + "{")}

    def is_live_group_behind() -> bool:
        ages = series_of("kuorum_consumergroup_unread_age_seconds")
        return any('"live"' in series and age >= HOUR_S for series, age in ages.items())

    def is_omission_noted() -> bool:
        return "MONITORING_INCOMPLETE" in node.notes()

    with Node(options, scratch) as node:
        records = batch(1, at_ms=int(time.time() - HOUR_S) * 1000)
        node.topic(SHARED, 1).produce(one_partition(SHARED, 0), records)
        client = node.client("live")
        client.call("FindCoordinator", string(client.name) + pack("b", 0))
        commits = [commit_request(f"abandoned-{n}", -1, "", SHARED, 0, 1) for n in range(abandoned)]
        # Only `call` waits until the coordinator has loaded.
        client.call("OffsetCommit", *commits[0])
        empty_mb = node.memory_mb()
        client.pipeline("OffsetCommit", (body for body, _ in commits), commits[0][1])
        grown_mb = node.memory_mb() - empty_mb
        client.call("OffsetCommit", *commit_request(client.name, *join(client, 0), SHARED, 0, 0))
        is_seen = happens(is_live_group_behind, NOTICE_S)
        groups = node.metrics()["kafka_coordinator_group_groupmetadatamanager_numgroups"]
        require(groups == abandoned + 1, f"the broker has {groups:g} groups")
        left_out = groups - len(series_of("kafka_consumergroup_members"))
        is_noted = not left_out or happens(is_omission_noted, NOTICE_S)
    return [Figure("Live groups without their lag", not is_seen, at_most=0),
            Figure("Groups without series", left_out),
            Figure("Those that health does not note", 0 if is_noted else left_out, at_most=0),
            Figure("Memory per group with one offset, kB", grown_mb / abandoned * 1e3)]


ROWS = [Row("health", 21_000, "partitions", health), Row("lag", 10_000, "abandoned groups", lag)]
