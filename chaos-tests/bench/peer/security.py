"""The certificates, users and ACL of a secured cluster, which are alike for Kuorum and Kafka."""

import ctypes
import secrets
from pathlib import Path

import load
from program import Failure, output, say

USER = "bench"
# Before 2.6.1, librdkafka repeats its SCRAM nonce, which Kafka 4 refuses.
SCRAM_FIXED_IN = 0x02060100


class Credentials:
    """The loads log in as an ordinary user, because no ACL is looked up for a super user."""

    def __init__(self, programs: Path, directory: Path) -> None:
        self.programs, self.directory = programs, directory
        self.admin: dict[str, str] = {}
        self.user: dict[str, str] = {}

    def create(self, addresses: list[str]) -> dict[str, str]:
        """Writes the files that the nodes are formatted with. Returns the user's settings."""
        nodes = ",".join(f"node-{n}={address}" for n, address in enumerate(addresses, 1))
        init = [self.programs / "kuorum", "security", "init"]
        output(*init, "--dir", self.directory, "--nodes", nodes)
        password = secrets.token_hex()
        with (self.directory / "admin.scram").open("a") as users:
            print(f"SCRAM-SHA-512=[name={USER},password={password}]", file=users)
        lines = (self.directory / "admin.librdkafka.properties").read_text().splitlines()
        self.admin = dict(line.split("=", 1) for line in lines if not line.startswith("#"))
        self.user = self.admin | {"sasl.username": USER, "sasl.password": password}
        return self.user

    def adapt_to_kafka(self) -> None:
        """Falls back to PLAIN if need be. Only the login differs, and it costs Kafka less."""
        if ctypes.CDLL("librdkafka.so.1").rd_kafka_version() >= SCRAM_FIXED_IN:
            return
        say("logging in to kafka with PLAIN: its SCRAM needs librdkafka 2.6.1")
        users = []
        for login in (self.admin, self.user):
            login["sasl.mechanism"] = "PLAIN"
            users.append(f'user_{login["sasl.username"]}="{login["sasl.password"]}"')
        (self.directory / "plain.users").write_text(" ".join(users))

    def grant(self, bootstrap: str) -> None:
        """Allows the user the loads' topics, after checking that the cluster enforces ACLs."""

        def run(verb: str, login: dict[str, str], *options: str) -> None:
            client = load.flags("-X", load.CLIENT | login)
            output(load.PROGRAM, verb, bootstrap, load.TOPIC_PREFIX, 1, *options, *client)

        try:
            run("create", self.user)
        except Failure as problem:
            if "authoriz" not in str(problem).lower():
                raise
        else:
            raise Failure(f"the cluster at {bootstrap} lets a user without ACLs create a topic")
        run("allow", self.admin, "-u", f"User:{USER}")
