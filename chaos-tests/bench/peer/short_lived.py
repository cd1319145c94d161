"""Clients that do one job under a new name and never return. They use bare sockets, because
starting a client library several times a second would cost more than the node's own work."""

import itertools
import socket
import struct
import time
from collections.abc import Callable, Iterable

from burst import batch
from program import Failure

TIMEOUT_MS = 60_000
PARTITIONS = 3
# The topic that groups read and transactions write.
SHARED = "payments"
# The key and the version of each request.
APIS = {"Produce": (0, 3), "Fetch": (1, 7), "ListOffsets": (2, 1), "OffsetCommit": (8, 9),
        "FindCoordinator": (10, 1), "JoinGroup": (11, 2), "LeaveGroup": (13, 1),
        "SyncGroup": (14, 1), "CreateTopics": (19, 2), "DeleteTopics": (20, 1),
        "InitProducerId": (22, 1), "AddPartitionsToTxn": (24, 1), "EndTxn": (26, 1),
        "ApiVersions": (18, 0), "ConsumerGroupHeartbeat": (68, 1)}
# A topic, its leader or a coordinator is not ready yet.
RETRIABLE = {3, 5, 6, 14, 15, 16, 51}
# The requests that `Client.pipeline` sends before it reads. Their responses fit a socket's buffer.
PIPELINE = 200


class Refused(Failure):
    """The node answered with an error."""

    def __init__(self, api: str, error: int) -> None:
        super().__init__(f"{api}: error {error}")
        self.error = error


def pack(layout: str, *values: int) -> bytes:
    return struct.pack(">" + layout, *values)


def string(text: str) -> bytes:
    return pack("h", len(text)) + text.encode()


def compact(text: str) -> bytes:
    return bytes([len(text) + 1]) + text.encode()


def sized(data: bytes) -> bytes:
    return pack("i", len(data)) + data


def one_partition(topic: str, partition: int) -> bytes:
    """The start of a list of one topic with one partition, in requests and in responses."""
    return pack("i", 1) + string(topic) + pack("ii", 1, partition)


def produce_request(where: bytes, records: bytes, transaction: str | None = None) -> bytes:
    head = string(transaction) if transaction else pack("h", -1)
    return head + pack("hi", -1, TIMEOUT_MS) + where + sized(records)


def commit_request(group: str, generation: int, member: str, topic: str, partition: int,
                   offset: int) -> tuple[bytes, int]:
    """Returns an OffsetCommit, and where its response has the error."""
    # Zeros are null fields and empty lists of tags. A compact list's length is one too high.
    head = b"\0" + compact(group) + pack("i", generation) + compact(member) + b"\0"
    where = b"\2" + compact(topic) + pack("bi", 2, partition)
    return head + where + pack("qi4x", offset, -1), 5 + len(where)


class Client:
    """One connection. Its name is its client id, and that of its group, transaction or topic."""

    def __init__(self, port: int, name: str) -> None:
        self.name = name
        self.socket = socket.create_connection(("127.0.0.1", port), TIMEOUT_MS / 1e3 + 10)
        self.responses = self.socket.makefile("rb")

    def close(self) -> None:
        self.responses.close()
        self.socket.close()

    def frame(self, api: str, body: bytes) -> bytes:
        return sized(pack("hhi", *APIS[api], 0) + string(self.name) + body)

    def send(self, api: str, body: bytes) -> None:
        self.socket.sendall(self.frame(api, body))

    def receive(self, api: str, error_at: int = 4) -> bytes:
        """Returns what follows the error code, which most responses have after a throttle time."""
        head = self.responses.read(8)
        if len(head) < 8:
            raise ConnectionResetError(f"{api}: the node closed the connection")
        length, _correlation = struct.unpack(">ii", head)
        response = self.responses.read(length - 4)
        (error,) = struct.unpack_from(">h", response, error_at)
        if error:
            raise Refused(api, error)
        return response[error_at + 2:]

    def call(self, api: str, body: bytes, error_at: int = 4) -> bytes:
        """Sends a request, and repeats it while the error is retriable."""
        deadline = time.monotonic() + TIMEOUT_MS / 1e3
        while True:
            self.send(api, body)
            try:
                return self.receive(api, error_at)
            except Refused as refusal:
                if refusal.error not in RETRIABLE or time.monotonic() > deadline:
                    raise
            time.sleep(0.1)

    def pipeline(self, api: str, bodies: Iterable[bytes], error_at: int = 4) -> list[bytes]:
        """Sends many requests that have small responses, and repeats none."""
        responses: list[bytes] = []
        frames = (self.frame(api, body) for body in bodies)
        while window := list(itertools.islice(frames, PIPELINE)):
            self.socket.sendall(b"".join(window))
            responses += (self.receive(api, error_at) for _ in window)
        return responses

    def create_topic(self, partitions: int = PARTITIONS,
                     configs: dict[str, object] | None = None) -> None:
        topics = pack("i", 1) + string(self.name)
        pairs = [string(key) + string(str(value)) for key, value in (configs or {}).items()]
        body = topics + pack("ihii", partitions, 1, 0, len(pairs)) + b"".join(pairs)
        self.call("CreateTopics", body + pack("i?", TIMEOUT_MS, False), 4 + len(topics))

    def produce(self, where: bytes, records: bytes, transaction: str | None = None) -> None:
        self.call("Produce", produce_request(where, records, transaction), len(where))

    def end_offset(self, where: bytes) -> int:
        found = self.call("ListOffsets", pack("i", -1) + where + pack("q", -1), len(where))
        return int.from_bytes(found[8:16], "big")

    def read_last(self, where: bytes) -> int:
        """Opens a fetch session and abandons it. Returns the partition's end."""
        end = self.end_offset(where)
        body = pack("iiiibii", -1, 0, 0, 1 << 20, 1, 0, 0) + where
        self.call("Fetch", body + pack("qqii", max(end - 2, 0), -1, 1 << 20, 0), 10 + len(where))
        return end

    def consume(self, partition: int, generation: int, member: str) -> None:
        end = self.read_last(one_partition(SHARED, partition))
        commit = commit_request(self.name, generation, member, SHARED, partition, end)
        self.call("OffsetCommit", *commit)


def join(client: Client, partition: int) -> tuple[int, str]:
    """Becomes the only member of a classic group. Returns the generation and the member's id."""
    name = string(client.name)
    subscription = sized(pack("hi", 0, 1) + string(SHARED) + pack("i", -1))
    protocols = string("consumer") + pack("i", 1) + string("range") + subscription
    timeouts = pack("ii", TIMEOUT_MS, TIMEOUT_MS)
    joined = client.call("JoinGroup", name + timeouts + string("") + protocols)
    # The generation, the protocol, and then the leader, which is the only member.
    generation, length = struct.unpack_from(">i7xh", joined)
    member = joined[11:13 + length]
    assignment = sized(pack("h", 0) + one_partition(SHARED, partition) + pack("i", -1))
    assignments = pack("i", 1) + member + assignment
    client.call("SyncGroup", name + pack("i", generation) + member + assignments)
    return generation, member[2:].decode()


def classic_group(client: Client, partition: int) -> None:
    generation, member = join(client, partition)
    client.consume(partition, generation, member)
    client.call("LeaveGroup", string(client.name) + string(member))


def consumer_group(client: Client, partition: int) -> None:
    def heartbeat(epoch: int) -> int:
        head = b"\0" + compact(client.name) * 2 + pack("i2xi", epoch, TIMEOUT_MS)
        body = head + b"\2" + compact(SHARED) + b"\0\0\1\0"
        answer = client.call("ConsumerGroupHeartbeat", body, 5)
        return int(struct.unpack_from(">i", answer, 1 + max(answer[1], 1))[0])

    client.consume(partition, heartbeat(0), client.name)
    heartbeat(-1)


def group(client: Client, number: int) -> None:
    """Joins, reads, commits and leaves. The two group protocols take turns."""
    client.call("FindCoordinator", string(client.name) + pack("b", 0))
    (consumer_group if number % 2 else classic_group)(client, number % PARTITIONS)


def transaction(client: Client, number: int) -> None:
    """Writes a record in a transaction. Every tenth is aborted."""
    name, where = string(client.name), one_partition(SHARED, number % PARTITIONS)
    client.call("FindCoordinator", name + pack("b", 1))
    producer = client.call("InitProducerId", name + pack("i", TIMEOUT_MS))
    client.call("AddPartitionsToTxn", name + producer + where, 4 + len(where))
    client.produce(where, batch(1, struct.unpack(">qh", producer)), client.name)
    client.call("EndTxn", name + producer + pack("?", number % 10 != 0))


def topic(client: Client, _number: int) -> None:
    """Creates a topic, writes and reads each partition, and deletes it."""
    client.create_topic()
    records = batch(1)
    for partition in range(PARTITIONS):
        client.produce(one_partition(client.name, partition), records)
        client.read_last(one_partition(client.name, partition))
    topics = pack("i", 1) + string(client.name)
    client.call("DeleteTopics", topics + pack("i", TIMEOUT_MS), 4 + len(topics))


JOBS: dict[str, Callable[[Client, int], None]] = {
    "groups": group, "transactions": transaction, "topics": topic}
