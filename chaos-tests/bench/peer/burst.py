"""Many producers that each send one large Produce at the same moment. They use bare sockets,
because a client library would hide a failed request by retrying it."""

import functools
import socket
import struct
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

from program import Failure
from waiting import wait_for

ACKNOWLEDGED = "acknowledged"
TIMEOUT_S = 120
VALUE = bytes(1000)


@functools.cache
def crc_table() -> list[int]:
    table = list(range(256))
    for _ in range(8):
        table = [entry >> 1 ^ (0x82F63B78 if entry & 1 else 0) for entry in table]
    return table


def crc32c(data: bytes) -> int:
    table, crc = crc_table(), 0xFFFFFFFF
    for byte in data:
        crc = table[(crc ^ byte) & 0xFF] ^ crc >> 8
    return crc ^ 0xFFFFFFFF


def varint(number: int) -> bytes:
    rest, encoded = number << 1 ^ number >> 63, bytearray()
    while rest > 0x7F:
        encoded.append(rest & 0x7F | 0x80)
        rest >>= 7
    return bytes([*encoded, rest])


def batch(count: int, producer: tuple[int, ...] = (), *, transactional: bool = True,
          value: bytes = VALUE, first_key: int | None = None, at_ms: int | None = None) -> bytes:
    """A record batch with that many values. With `first_key`, they have consecutive keys. Given a
    producer's id and epoch, it is the first batch of that producer, or of its transaction."""
    def key(delta: int) -> bytes:
        return varint(-1) if first_key is None else varint(4) + struct.pack(">i", first_key + delta)

    tail = varint(len(value)) + value + varint(0)
    records = (bytes(2) + varint(delta) + key(delta) + tail for delta in range(count))
    at_ms = int(time.time() * 1000) if at_ms is None else at_ms
    attributes = 0x10 if producer and transactional else 0
    sender = (*producer, 0) if producer else (-1, -1, -1)
    checked = struct.pack(">hiqqqhii", attributes, count - 1, at_ms, at_ms, *sender, count)
    checked += b"".join(varint(len(record)) + record for record in records)
    return struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc32c(checked)) + checked


def produce(port: int, topic: str, records: bytes, start: threading.Barrier) -> str:
    """Sends Produce v3 with acks=all to partition 0, once `start` opens. Returns the outcome."""
    name = struct.pack(">h", len(topic)) + topic.encode()
    head = struct.pack(">hhihhhii", 0, 3, 1, -1, -1, -1, TIMEOUT_S * 1000, 1)
    head += name + struct.pack(">iii", 1, 0, len(records))
    start.wait()
    try:
        with socket.create_connection(("127.0.0.1", port), TIMEOUT_S + 10) as connection:
            connection.sendall(struct.pack(">i", len(head) + len(records)) + head)
            connection.sendall(records)
            # Length, correlation id, one topic, its name, one partition, its index, its error.
            layout = struct.Struct(f">{20 + len(name)}xh")
            with connection.makefile("rb") as response:
                (error,) = layout.unpack(response.read(layout.size))
    except (OSError, struct.error) as problem:
        return f"unanswered ({type(problem).__name__})"
    return f"error {error}" if error else ACKNOWLEDGED


def leader_port(first_port: int, topic: str) -> int:
    def find() -> int:
        for port in range(first_port, first_port + 3):
            if (answer := produce(port, topic, batch(1), threading.Barrier(1))) == ACKNOWLEDGED:
                return port
        raise Failure(f"port {port} answers {answer}")

    return wait_for(f"a leader of {topic}", find, timeout=60, interval=0.1, tolerate=(Failure,),
                    failure=Failure)


def send(first_port: int, topic: str, batches: list[bytes], producers: int) -> Counter[str]:
    """Counts the outcomes. The producers take the batches in turn."""
    port, start = leader_port(first_port, topic), threading.Barrier(producers)
    with ThreadPoolExecutor(producers) as pool:
        sent = [pool.submit(produce, port, topic, batches[number % len(batches)], start)
                for number in range(producers)]
    return Counter(request.result() for request in sent)
