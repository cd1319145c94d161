"""One broker of a chosen Apache Kafka release, with that release's command-line tools.

PORT is a plaintext listener for a super user. From 2.8 on, PORT+1 requires TLS and SCRAM, and ACLs
apply. ZooKeeper or the controller has PORT+2. To run one by itself, until it is interrupted:

    WORK=.conformance python3 release.py 2.8 NEW_DIRECTORY PORT [SETTING=VALUE ...]
"""

import base64
import os
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path

from programs import Server, java

SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule"
# Each tool's class, its older package, and the first of our releases that has it in the newer.
TOOLS = {
    "acls": ("AclCommand", "kafka.admin", "4.4"),
    "configs": ("ConfigCommand", "kafka.admin", "4.4"),
    "consumer-groups": ("consumer.group.ConsumerGroupCommand", "kafka.admin", "3.9"),
    "dump-log": ("DumpLogSegments", "kafka.tools", "4.4"),
}
SETTINGS = {
    "offsets.topic.replication.factor": 1,
    "transaction.state.log.replication.factor": 1,
    "transaction.state.log.min.isr": 1,
    "auto.create.topics.enable": "false",
    # The rest shortens the test.
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
    "group.initial.rebalance.delay.ms": 0,
    "log.cleaner.backoff.ms": 500,
    "log.cleaner.dedupe.buffer.size": 8 << 20,
    "log.initial.task.delay.ms": 1000,
    "log.retention.check.interval.ms": 1000,
}


def write_properties(file: Path, settings: Mapping[str, object]) -> Path:
    file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    return file


def write_stores(directory: Path) -> None:
    request = "openssl req -x509 -newkey rsa:2048 -noenc -days 2"
    for command in (
        f"{request} -subj /CN=authority -keyout ca.key -out ca.pem",
        f"{request} -subj /CN=broker -keyout broker.key -out broker.pem -CA ca.pem -CAkey ca.key"
        " -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1",
        "openssl pkcs12 -export -in broker.pem -inkey broker.key -out broker.p12"
        " -passout pass:changeit",
        "keytool -importcert -noprompt -file ca.pem -keystore trust.jks -storetype jks"
        " -storepass changeit",
    ):
        subprocess.run(shlex.split(command), cwd=directory, capture_output=True, check=True)


def java_login(user: str, password: str, truststore: Path) -> dict[str, str]:
    kind = {"type": "PEM"} if truststore.suffix == ".pem" else {"password": "changeit"}
    return {
        "security.protocol": "SASL_SSL",
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.jaas.config": f'{SCRAM} required username="{user}" password="{password}";',
        "ssl.truststore.location": str(truststore),
    } | {f"ssl.truststore.{key}": value for key, value in kind.items()}


class Release:
    def __init__(self, version: str, directory: Path, port: int) -> None:
        self.version, self.directory, self.port = version, directory, port
        self.bootstrap, self.secured, self.quorum = (f"127.0.0.1:{port + n}" for n in range(3))
        self.has_zookeeper, self.is_secured = version < "3", version >= "2.8"
        self.java = java(f"kafka-{version}", needs_older_jdk=version < "3.9")
        self.file = directory / "server.properties"
        self.broker = Server(
            [*self.java, "kafka.Kafka", self.file],
            directory / "broker.log",
            r"KafkaServer id=1\] started|Kafka Server started",
        )

    def settings(self) -> dict[str, object]:
        listeners = f"PLAINTEXT://{self.bootstrap}"
        settings = SETTINGS | {"log.dirs": self.directory / "data"}
        if self.is_secured:
            listeners += f",SASL_SSL://{self.secured}"
            settings |= {
                "authorizer.class.name": "kafka.security.authorizer.AclAuthorizer"
                if self.has_zookeeper
                else "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
                "super.users": "User:ANONYMOUS;User:kafka-admin",
                "sasl.enabled.mechanisms": "SCRAM-SHA-512",
                "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config": f"{SCRAM} required;",
                "ssl.keystore.type": "PKCS12",
                "ssl.keystore.location": self.directory / "broker.p12",
                "ssl.keystore.password": "changeit",
            }
        settings |= {"listeners": listeners, "advertised.listeners": listeners}
        if self.has_zookeeper:
            return settings | {
                "broker.id": 1,
                "zookeeper.connect": self.quorum,
                "zookeeper.session.timeout.ms": 60_000,
            }
        return settings | {
            "node.id": 1,
            "process.roles": "broker,controller",
            "listeners": f"{listeners},CONTROLLER://{self.quorum}",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,"
            "CONTROLLER:PLAINTEXT",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": f"1@{self.quorum}",
        }

    def write_tools(self) -> None:
        """Maven has the tools' classes, but not the scripts that start them."""
        classes = {
            "kafka-storage": "kafka.tools.StorageTool",
            "zookeeper-shell": "org.apache.zookeeper.ZooKeeperMain -server",
        }
        for tool, (name, package, moved) in TOOLS.items():
            old, new = f"{package}.{name.split('.')[-1]}", f"org.apache.kafka.tools.{name}"
            classes[f"kafka-{tool}"] = new if self.version >= moved else old
        quiet = shlex.join([*self.java, "-Dorg.slf4j.simpleLogger.defaultLogLevel=error"])
        (self.directory / "bin").mkdir()
        for tool, name in classes.items():
            script = self.directory / f"bin/{tool}.sh"
            script.write_text(f'#!/bin/sh\nexec {quiet} {name} "$@"\n')
            script.chmod(0o755)

    def tool(self, name: str, *arguments: str | Path) -> None:
        command = [self.directory / f"bin/kafka-{name}.sh", *arguments]
        done = subprocess.run(command, capture_output=True, text=True, timeout=300)
        assert done.returncode == 0, done.stdout + done.stderr

    def zookeeper(self) -> Server:
        settings = {
            "dataDir": self.directory / "zookeeper",
            "clientPortAddress": "127.0.0.1",
            "clientPort": self.port + 2,
            "admin.enableServer": "false",
        }
        file = write_properties(self.directory / "zookeeper.properties", settings)
        main = "org.apache.zookeeper.server.ZooKeeperServerMain"
        return Server([*self.java, main, file], self.directory / "zookeeper.log", "binding to port")

    @contextmanager
    def running(self, **settings: str) -> Iterator[None]:
        self.directory.mkdir(parents=True)
        self.write_tools()
        if self.is_secured:
            write_stores(self.directory)
        write_properties(self.file, self.settings() | settings)
        with ExitStack() as servers:
            if self.has_zookeeper:
                servers.enter_context(self.zookeeper())
            else:
                cluster = base64.urlsafe_b64encode(b"\0" + os.urandom(15)).decode().rstrip("=")
                self.tool("storage", "format", "-t", cluster, "-c", self.file)
            servers.enter_context(self.broker)
            yield


def main(version: str, directory: str, port: str, *settings: str) -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    kafka = Release(version, Path(directory).resolve(), int(port))
    with kafka.running(**dict(setting.split("=", 1) for setting in settings)):
        print(f"Kafka {version} is up: {kafka.bootstrap}", flush=True)
        signal.pause()


if __name__ == "__main__":
    main(*sys.argv[1:])
