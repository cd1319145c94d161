"""The clients of one sequence on one server: their requests, retries and waits."""

import secrets
import threading
from collections.abc import Callable
from contextlib import ExitStack, closing
from dataclasses import dataclass

import codec
import sasl
import share_session
from codec import Message
from connection import CLOSED, TIMEOUT_SECONDS, Connection
from state import NAMESPACE, State
from step import Step
from waiting import wait_for

# COORDINATOR_LOAD_IN_PROGRESS and CONCURRENT_TRANSACTIONS: clients retry, and timing decides.
RETRIED = {14, 51}
TOPIC, BROKER = 2, 4
RUN = secrets.token_hex(4)


def poll[T](what: str, probe: Callable[[], T], until: Callable[[T], object] = bool) -> T:
    return wait_for(
        what,
        probe,
        until=until,
        timeout=TIMEOUT_SECONDS,
        interval=0.002,
        max_interval=0.2,
        failure=TimeoutError,
    )


@dataclass(frozen=True)
class Server:
    port: int
    # Whether it asks for a login and enforces ACLs.
    secure: bool


class Session(ExitStack):
    def __init__(self, server: Server) -> None:
        super().__init__()
        self.server = server
        self.state = State()
        self.connections: dict[tuple[str, str], Connection] = {}
        # The last accepted JoinGroup of each member id, and the last result in each group.
        self.joins: dict[str, Step] = {}
        self.generations: dict[str, Message] = {}

    def connect(self, user: str) -> Connection:
        connection = self.enter_context(closing(Connection(self.server.port)))
        if self.server.secure:
            sasl.log_in(connection, self.state.resolve(user))
        return connection

    def connection(self, user: str, actor: str = "") -> Connection:
        if (user, actor) not in self.connections:
            self.connections[user, actor] = self.connect(user)
        return self.connections[user, actor]

    def disconnect(self, user: str, actor: str) -> None:
        if connection := self.connections.pop((user, actor), None):
            connection.close()

    def reconnect(self) -> None:
        while self.connections:
            self.connections.popitem()[1].close()

    def send(self, connection: Connection, step: Step) -> None:
        body = self.state.resolve(step.body)
        connection.send(step.api, step.version, body, step.actor or "parity")

    def call(self, step: Step) -> Message:
        # A share session ends with its connection, so each has its own.
        actor = step.actor if step.api in share_session.APIS else ""
        connection = self.connection(step.user, actor)

        def exchange() -> Message:
            self.send(connection, step)
            return connection.receive()

        response = poll(
            f"{step.api} needs no retry", exchange, lambda it: not codec.error_codes(it) & RETRIED
        )
        if response is CLOSED:
            self.reconnect()
        self.state.learn(step, response)
        return response

    def ask(self, api: str, version: int, **body: object) -> Message:
        """A request of the harness itself, whose response is not compared."""
        response = self.call(Step(api, version, body))
        if response is CLOSED:
            raise ConnectionError(f"{api} v{version} closed the connection")
        return response

    def await_metadata(self) -> None:
        """Waits until the broker has acted on all that the controller has acknowledged.

        It changes a setting of a spare topic and waits to see it. Kafka shows an update before it
        has finished acting on it, but finishes before it shows the next: hence two rounds.
        """
        topic = f"{NAMESPACE}{RUN}-{threading.current_thread().name}"
        resource = {"ResourceType": TOPIC, "ResourceName": topic}
        for _ in range(2):
            value = str(10**9 + secrets.randbelow(10**9))
            change = resource | {"Configs": [{"Name": "retention.ms", "Value": value}]}
            while codec.error_codes(self.ask("IncrementalAlterConfigs", 1, Resources=[change])):
                spare = {"Name": topic, "NumPartitions": 1, "ReplicationFactor": 1}
                if errors := codec.error_codes(self.ask("CreateTopics", 7, Topics=[spare])):
                    raise ConnectionError(f"cannot create or alter {topic}: {errors}")
            self._await_retention(resource, value)

    def _await_retention(self, resource: Message, value: str) -> None:
        query = resource | {"ConfigurationKeys": ["retention.ms"]}
        poll(
            "the broker has the new metadata",
            lambda: self.ask("DescribeConfigs", 4, Resources=[query])["Results"][0],
            lambda result: any(config["Value"] == value for config in result["Configs"]),
        )

    def await_topics(self, names: list[str]) -> None:
        """Waits until every partition of the topics is served, and learns the topics' ids."""

        def errors() -> set[int]:
            topics = [{"Name": name} for name in set(names)]
            metadata = self.ask("Metadata", 12, Topics=topics, AllowAutoTopicCreation=False)
            if codes := codec.error_codes(metadata):
                return codes
            for topic in metadata["Topics"]:
                topic["Partitions"] = [p | {"Timestamp": -1} for p in topic["Partitions"]]
            ends = self.ask("ListOffsets", 7, ReplicaId=-1, Topics=metadata["Topics"])
            return codec.error_codes(ends)

        poll(f"{names} are served without error codes", errors, lambda codes: not codes)

    def clean_up(self) -> None:
        """Frees what would slow the server down or run out over many sequences."""
        for name, actor in self.state.actors.items():
            if name.startswith("f") and actor["id"]:
                self.ask("Fetch", 12, SessionId=actor["id"], SessionEpoch=-1)
        if self.state.topic_ids:
            self.ask("DeleteTopics", 5, TopicNames=list(self.state.topic_ids), TimeoutMs=60000)
