"""Every client reads a mostly remote transactional topic from offset 0 while its leader dies."""

import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import patch

import cluster
from bucket import Bucket
from check import check
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic
from matrix import CLIENTS, Reader, committed_offset, group_of, run_cell
from topics import BOOTSTRAP, TIMEOUT, Record, Topic, write


def write_transactions(name: str) -> Topic:
    """Transactions of two producers overlap each other and the boundaries of chunks."""
    configs = [{"bootstrap.servers": BOOTSTRAP, "transactional.id": f"{name}-{n}"} for n in "ab"]
    producers = [Producer({**config, "batch.num.messages": 7}) for config in configs]
    written: list[Record] = []
    committed: list[Record] = []
    for producer in producers:
        producer.init_transactions(TIMEOUT)
    for turn in range(6):
        aborting, committing = producers[turn % 2], producers[1 - turn % 2]
        for producer in producers:
            producer.begin_transaction()
        for _ in range(3):
            for producer in (aborting, committing):
                records = write(producer, name, [f"k{len(written) + n}" for n in range(40)], 8000)
                written += records
                committed += records if producer is committing else []
        aborting.abort_transaction(TIMEOUT)
        committing.commit_transaction(TIMEOUT)
    return Topic("tiered", name, written, committed, committed[150][0])


def read_while_leader_dies(bucket: Bucket, readers: list[Reader], name: str, level: str) -> None:
    topic = write_transactions(name)
    cluster.wait_until_remote(name, topic.written[-1][0] * 4 // 5)
    chunks = bucket.chunks(cluster.topic_id(name))
    is_asked, is_released = threading.Event(), threading.Event()

    def hold(method: str, path: str) -> None:
        """Keeps every reader in the middle of the topic until the leader is dead."""
        if method == "GET" and path == chunks[len(chunks) * 2 // 3]:
            is_asked.set()
            is_released.wait(2 * TIMEOUT)

    with bucket.failing(hold), ThreadPoolExecutor(len(readers)) as pool:
        # Starting all programs at once would use up the time that each read is allowed.
        for reader in (it for it in readers if not it.process):
            group = f"{name}-{reader.client.name}-start"
            reader.read(reader.client.modes[0], name, group, topic.committed[0][0], level)
        cells = [pool.submit(run_cell, reader, "classic", topic, level) for reader in readers]
        for reader, cell in zip(readers, cells, strict=True):
            group = group_of(reader, "classic", topic, level)
            while not cell.done() and committed_offset(group, name) < 0:
                time.sleep(0.5)
        assert is_asked.wait(TIMEOUT), "no broker read the chunk"
        assert all(cell.exception() for cell in cells if cell.done()), "a reader finished early"
        leader = str(leader_of(name)[0])
        cluster.control("kill", "broker", leader)
        is_released.set()
        for reader, cell in zip(readers, cells, strict=True):
            check(f"{reader.client.name}, {level}")(cell.result)
    cluster.control("start", "broker", leader)


def leader_of(topic: str) -> tuple[int, str]:
    """The id and address of the leader of partition 0."""
    metadata = AdminClient({"bootstrap.servers": BOOTSTRAP}).list_topics(topic, TIMEOUT)
    broker = metadata.brokers[metadata.topics[topic].partitions[0].leader]
    return broker.id, f"{broker.host}:{broker.port}"


def run(bucket: Bucket) -> None:
    # The readers do not retry commits, so their coordinator gets no replica and stays alive.
    committed_offset("creates-the-offsets-topic", "none")
    coordinator, address = leader_of("__consumer_offsets")
    replicas = [[broker for broker in (1, 2, 3) if broker != coordinator]]
    admin = AdminClient({"bootstrap.servers": address, "log_level": 0})
    config = cluster.TIERED | {"min.insync.replicas": "1"}
    readers = [Reader(client) for client in CLIENTS]
    try:
        for level in ("read_committed", "read_uncommitted"):
            topic = NewTopic(level, 1, replica_assignment=replicas, config=config)
            admin.create_topics([topic])[level].result(TIMEOUT)
            with patch.dict(os.environ, KUORUM_BOOTSTRAP=address):
                read_while_leader_dies(bucket, readers, level, level)
    finally:
        for reader in readers:
            reader.close()
    check("a restore point of these topics is intact")(cluster.assert_verified)
