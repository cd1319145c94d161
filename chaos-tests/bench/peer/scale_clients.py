"""The rows of scale.py about waiting fetches, fetch sessions and accepting connections."""

import contextlib
import os
import select
import signal
import socket
import struct
import time
from argparse import Namespace
from collections.abc import Callable
from pathlib import Path
from statistics import median

from burst import batch
from node import Node
from scale_row import Figure, Row, paced, require
from short_lived import TIMEOUT_MS, Client, Refused, one_partition, pack, string

CONSUMERS = 20
WRITES_S = 400
WRITES = 2000
MAX_BYTES = 8 << 20
# The epochs of a fetch without a session, and of one that asks for a session.
SESSIONLESS, NEW_SESSION = -1, 0
# Two kinds of fetch are compared in so many rounds, of so many fetches each.
ROUNDS, FETCHES = 15, 100
SESSIONS = "kafka_server_fetchsessioncache_numincrementalfetchsessions"


def fetch(topic: str, offsets: list[int], session: int = 0, epoch: int = SESSIONLESS,
          min_bytes: int = 0, wait_ms: int = 0) -> bytes:
    """A request for the first partitions of a topic, one for each offset."""
    head = pack("iiiibii", -1, wait_ms, min_bytes, MAX_BYTES, 0, session, epoch)
    wanted = b"".join(pack("iqqi", n, offset, -1, MAX_BYTES) for n, offset in enumerate(offsets))
    topics = pack("i", 1) + string(topic) + pack("i", len(offsets)) + wanted
    return head + (topics if offsets else pack("i", 0)) + pack("i", 0)


def session_id(response: bytes) -> int:
    return int.from_bytes(response[:4], "big")


def consume(node: Node, name: str, min_bytes: int) -> float:
    """Returns the node's CPU time while the consumers follow the writes to a new topic."""
    where, records, topic = one_partition(name, 0), batch(1), node.topic(name, 1)
    consumers = {client.socket: client for client in map(node.client, [name] * CONSUMERS)}
    offsets = dict.fromkeys(consumers, 0)

    def send_fetch(connection: socket.socket) -> None:
        body = fetch(name, [offsets[connection]], min_bytes=min_bytes, wait_ms=10_000)
        consumers[connection].send("Fetch", body)

    for connection in consumers:
        send_fetch(connection)
    before = node.cpu_seconds()
    for number in paced(WRITES, WRITES_S):
        topic.produce(where, records)
        # Consumers never fall behind, so the number of fetches does not depend on the machine.
        for connection, consumer in consumers.items():
            if (number + 1 - offsets[connection]) * len(records) >= min_bytes:
                response = consumer.receive("Fetch", 10 + len(where))
                # Three offsets and the list of aborted transactions precede the records' length.
                offsets[connection] += struct.unpack_from(">i", response, 28)[0] // len(records)
                send_fetch(connection)
    spent = node.cpu_seconds() - before
    require(min(offsets.values()) >= WRITES / 2, "the consumers did not get the records")
    return spent


def waiting_fetches(options: Namespace, scratch: Path, min_bytes: int) -> list[Figure]:
    cpu_s = []
    for bytes_wanted in (1, min_bytes):
        with Node(options, scratch) as node:
            cpu_s.append(consume(node, "followed", bytes_wanted))
    return [Figure("CPU-seconds with `fetch.min.bytes=1`", cpu_s[0]),
            Figure("CPU time relative to that", cpu_s[1] / cpu_s[0], at_most=0.75)]


def cost_us(node: Node, client: Client, bodies: list[bytes],
            is_expected: Callable[[bytes], bool]) -> float:
    """Returns the node's CPU time for each of these fetches."""
    # The node finishes its other work meanwhile.
    time.sleep(0.05)
    before = node.cpu_seconds()
    responses = [client.call("Fetch", body) for body in bodies]
    spent = node.cpu_seconds() - before
    require(all(map(is_expected, responses)), "a fetch had an unexpected response")
    return spent / len(bodies) * 1e6


def compared(usual: str, unusual: str, rounds: list[tuple[float, float]]) -> list[Figure]:
    return [Figure(f"CPU of {usual}, µs", median(cost for cost, _ in rounds)),
            Figure(f"CPU of {unusual}, relative to that",
                   median(other / cost for cost, other in rounds), at_most=2)]


def idle_sessions(options: Namespace, scratch: Path, partitions: int) -> list[Figure]:
    """In each round, another topic is created and changed, and each session fetches twice."""
    def is_empty(response: bytes) -> bool:
        return session_id(response) != 0 and response[4:] == pack("i", 0)

    def fetch_all(epoch: int) -> float:
        return cost_us(node, client, [fetch("idle", [], id_, epoch) for id_ in ids], is_empty)

    rounds = []
    with Node(options, scratch) as node:
        client, first = node.topic("idle", partitions), fetch("idle", [0] * partitions, 0, 0)
        ids = [session_id(client.call("Fetch", first)) for _ in range(FETCHES)]
        for number in range(ROUNDS):
            node.topic(f"other-{number}", 1)
            node.configure(f"other-{number}", {"retention.ms": "3600000"})
            changed = fetch_all(2 * number + 1)
            rounds.append((fetch_all(2 * number + 2), changed))
    return compared("an idle fetch", "one after another topic has changed", rounds)


def open_sessions(client: Client, count: int) -> list[int]:
    """Returns the sessions' ids, with 0 for each that was refused."""
    first = fetch(client.name, [0], epoch=NEW_SESSION)
    return [session_id(response) for response in client.pipeline("Fetch", [first] * count)]


def refused_sessions(options: Namespace, scratch: Path, slots: int) -> list[Figure]:
    def cost_of(epoch: int) -> float:
        return cost_us(node, client, [fetch("idle", [0], epoch=epoch)] * FETCHES,
                       lambda response: session_id(response) == 0)

    with Node(options, scratch, f"max.incremental.fetch.session.cache.slots={slots}") as node:
        client = node.topic("idle", 1)
        open_sessions(client, slots)
        require(node.metrics()[SESSIONS] == slots, "the sessions did not take all slots")
        rounds = [(cost_of(SESSIONLESS), cost_of(NEW_SESSION)) for _ in range(ROUNDS)]
    return compared("a fetch without a session", "one whose session is refused", rounds)


def default_sessions(options: Namespace, scratch: Path, consumers: int) -> list[Figure]:
    kept = 0
    with Node(options, scratch) as node:
        client, empty_mb = node.topic("idle", 1), node.memory_mb()
        for id_ in filter(None, open_sessions(client, consumers)):
            # A session that was evicted for a later one is refused.
            with contextlib.suppress(Refused):
                kept += session_id(client.call("Fetch", fetch("idle", [], id_, 1))) == id_
        grown_mb = node.memory_mb() - empty_mb
    return [Figure("Consumers without a session", consumers - kept, at_most=0),
            Figure("Memory per session of one partition, kB", grown_mb / max(kept, 1) * 1e3)]


def accept(options: Namespace, scratch: Path, clients: int) -> list[Figure]:
    """The node is stopped while the clients connect, so only the listener's backlog holds them."""
    system_max = int(Path("/proc/sys/net/core/somaxconn").read_text())
    require(system_max >= clients, f"net.core.somaxconn is only {system_max}")
    with Node(options, scratch) as node, contextlib.ExitStack() as stack:
        hello, empty_mb = node.client("many").frame("ApiVersions", b""), node.memory_mb()
        connections = [stack.enter_context(socket.socket()) for _ in range(clients)]
        connected = select.poll()
        os.kill(node.pid, signal.SIGSTOP)
        os.waitid(os.P_PID, node.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        for connection in connections:
            connection.setblocking(False)
            connection.connect_ex(("127.0.0.1", node.port))
            connected.register(connection, select.POLLOUT)
        time.sleep(0.2)
        held = {descriptor for descriptor, event in connected.poll(0) if event == select.POLLOUT}
        os.kill(node.pid, signal.SIGCONT)
        for connection in connections:
            if connection.fileno() in held:
                connection.settimeout(TIMEOUT_MS / 1e3)
                connection.sendall(hello)
                require(connection.recv(4), "the node closed a connection")
        grown_mb = node.memory_mb() - empty_mb
    return [Figure("Clients whose first packet is dropped", clients - len(held), at_most=0),
            Figure("Memory per idle connection, kB", grown_mb / len(held) * 1e3)]


ROWS = [Row("waiting-fetches", 1_000_000, "bytes to wait for", waiting_fetches),
        Row("idle-sessions", 500, "partitions", idle_sessions),
        Row("refused-sessions", 20_000, "slots", refused_sessions),
        Row("default-sessions", 20_000, "consumers", default_sessions),
        Row("accept", 2000, "clients", accept)]
