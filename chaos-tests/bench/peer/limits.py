#!/usr/bin/env python3
"""Checks that a quota holds a client to its rate without slowing another, and that unfinished
requests stay within queued.max.request.bytes while a producer is still served."""

import argparse
import contextlib
import json
import select
import socket
import statistics
import struct
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import burst
import load
import machine
import program
import report
from cluster import Kuorum
from program import Failure, child, say

QUOTA_MB_S = 1.0
LIMITED = "limited"
# A client starts with a full window of quota, which is not part of the steady state.
WARM_UP_S = 12
OTHER_RECORDS_S = 2000
REQUEST_BYTES = 100_000_000
SENT_BYTES = 90_000_000
QUEUED_MAX_BYTES = 512 * 2**20


def string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def set_quotas(port: int) -> None:
    """Sends AlterClientQuotas v0, which librdkafka lacks. The broker at `port` then has them."""
    keys = ("producer_byte_rate", "consumer_byte_rate")
    request = struct.pack(">hhihii", 49, 0, 1, -1, 1, 1) + string("client-id") + string(LIMITED)
    request += struct.pack(">i", len(keys))
    request += b"".join(string(key) + struct.pack(">d?", QUOTA_MB_S * 1e6, False) for key in keys)
    request += struct.pack(">?", False)
    with socket.create_connection(("127.0.0.1", port), 60) as connection:
        connection.sendall(struct.pack(">i", len(request)) + request)
        with connection.makefile("rb") as response:
            # Length, correlation id, throttle time, one entry, its error.
            if (error := response.read(18)[16:]) != bytes(2):
                raise Failure(f"the quotas were not set: error 0x{error.hex()}")


@contextlib.contextmanager
def traced(command: list[object]) -> Iterator[Callable[[], float]]:
    """Runs a load in the background. Yields a function that returns its steady rate in MB/s."""
    with tempfile.NamedTemporaryFile("r", dir="/dev/shm") as lines:
        with open(lines.name, "w") as sink, child([*command, "-p"], stdout=sink) as process:

            def rate() -> float:
                if process.poll() is not None:
                    raise Failure(f"the limited load ended with {process.returncode}")
                samples = [json.loads(line) for line in lines if line.endswith("\n")]
                # Throttled traffic comes in bursts. The slope, unlike the mean, hardly depends on
                # where between two of them the run ends.
                steady = [sample for sample in samples if sample["at_s"] >= WARM_UP_S]
                seconds = [sample["at_s"] for sample in steady]
                megabytes = [sample["records"] * load.RECORD_BYTES / 1e6 for sample in steady]
                return statistics.linear_regression(seconds, megabytes).slope

            yield rate


def write_steadily(topic: load.Topic, seconds: float) -> dict[str, float]:
    with topic.stream(OTHER_RECORDS_S, seconds, linger_ms=5) as stream:
        return dict(stream.result())


def check_quotas(cluster: Kuorum, options: argparse.Namespace) -> list[str]:
    topic, seconds = load.Topic(cluster, 1, "page.cache"), WARM_UP_S + options.seconds
    say(f"quotas: {seconds} s")
    topic.burst(load.RECORD_BYTES, 300, QUOTA_MB_S * seconds * 1.5, {})
    alone = write_steadily(topic, 5)
    set_quotas(burst.leader_port(cluster.port, topic.name))
    limited = {"client.id": LIMITED}
    backlog = load.PRODUCER | limited | {"queue.buffering.max.kbytes": 4096}
    write = topic.command("burst", backlog, "-s", load.RECORD_BYTES, "-d", 86400, "-n", 10**9)
    read = topic.command("read", load.CONSUMER | limited, "-d", 86400)
    with traced(write) as written, traced(read) as fetched:
        beside = write_steadily(topic, seconds)
        rates = {"writing": written(), "reading": fetched()}
    report.print_table(f"A client with a quota of {QUOTA_MB_S} MB/s", ["", "MB/s"],
                       [(name, f"{rate:.3f}") for name, rate in rates.items()])
    report.print_table("Another client, on the same partition", ["", "MB/s", "p50 ms", "p99 ms"], [
        (name, f"{run['mb'] / run['seconds']:.2f}", run["p50_ms"], run["p99_ms"])
        for name, run in (("alone", alone), ("beside it", beside))])
    problems = [f"{name} at {rate:.3f} MB/s misses the quota" for name, rate in rates.items()
                if not 0.9 <= rate / QUOTA_MB_S <= 1.1]
    if beside["failed"] or beside["p50_ms"] > 2 * alone["p50_ms"] + 5:
        problems.append("the other client was slowed")
    return problems


def send_unfinished(connections: list[socket.socket]) -> int:
    """Sends most of a request on each connection, until the broker reads no more. Returns the
    number of bytes that were sent."""
    chunk, poll = memoryview(bytes(2**18)), select.poll()
    sockets = {connection.fileno(): connection for connection in connections}
    left = dict.fromkeys(sockets, SENT_BYTES)
    for connection in connections:
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 2**16)
        connection.sendall(struct.pack(">ihhih", REQUEST_BYTES, 0, 3, 1, -1))
        connection.setblocking(False)
        poll.register(connection, select.POLLOUT)
    while ready := poll.poll(3000):
        for descriptor, _ in ready:
            with contextlib.suppress(BlockingIOError):
                left[descriptor] -= sockets[descriptor].send(chunk[:left[descriptor]])
            if not left[descriptor]:
                poll.unregister(descriptor)
        # A broker without a bound would otherwise exhaust this machine.
        if SENT_BYTES * len(left) - sum(left.values()) > 8 * QUEUED_MAX_BYTES:
            break
    return SENT_BYTES * len(left) - sum(left.values())


def check_memory(cluster: Kuorum, options: argparse.Namespace) -> list[str]:
    say(f"memory: {options.clients} clients")
    topic = load.Topic(cluster, 1, "page.cache")
    port = burst.leader_port(cluster.port, topic.name)
    pid = cluster.brokers[port - cluster.port]
    # These requests are too large to pass as small ones, which are always read.
    produce = topic.command("burst", load.PRODUCER | {"message.timeout.ms": 20_000},
                            "-s", load.RECORD_BYTES, "-d", 20, "-n", 20_000)
    alone = json.loads(program.output(*produce))
    before = machine.memory_mb(pid)
    with contextlib.ExitStack() as stack:
        sent = send_unfinished([stack.enter_context(socket.create_connection(("127.0.0.1", port)))
                                for _ in range(options.clients)])
        beside = json.loads(program.output(*produce))
        peak = machine.memory_mb(pid, "VmHWM")
    report.print_table(f"{options.clients} unfinished requests of 100 MB", ["", "MB"], [
        ("sent, including socket buffers", f"{sent / 1e6:.0f}"),
        ("queued.max.request.bytes", f"{QUEUED_MAX_BYTES / 1e6:.0f}"),
        ("the broker's memory before", f"{before:.0f}"),
        ("at its peak", f"{peak:.0f}")])
    report.print_table("An ordinary producer", ["", "MB/s", "failed records"], [
        (name, f"{run['mb'] / run['seconds']:.1f}", run["failed"])
        for name, run in (("alone", alone), ("beside them", beside))])
    problems = ["the ordinary producer was not served"] if beside["failed"] else []
    if peak - before > QUEUED_MAX_BYTES / 1e6:
        problems.append(f"the broker grew by {peak - before:.0f} MB")
    return problems


CHECKS = {"memory": check_memory, "quotas": check_quotas}


def main(options: argparse.Namespace, scratch: Path) -> list[str]:
    load.build()
    settings = f"queued.max.request.bytes={QUEUED_MAX_BYTES} {options.set}"
    with Kuorum("kuorum", scratch, options.port, options.bin, settings) as cluster:
        checks = [check for name, check in CHECKS.items() if options.only in (None, name)]
        return [problem for check in checks for problem in check(cluster, options)]


if __name__ == "__main__":
    parser = program.parser(__doc__, 23500)
    parser.add_argument("--only", choices=CHECKS, help="one of the checks")
    parser.add_argument("--seconds", type=program.positive(int), default=90,
                        help="of steady state under the quota; it takes a minute to average out")
    parser.add_argument("--clients", type=program.positive(int), default=500,
                        help="that leave a request unfinished")
    program.run(main, parser.parse_args())
