"""What kuorum-server makes of a container's volumes, files and variables."""

import json
import shlex
import urllib.request
from pathlib import Path

import clients
from checking import CHECKOUT, require
from engine import READY, Container, temporary, volume

DEFAULT = "/var/lib/kafka/data"
PRODUCE = ("kuorum", "produce", "-t", "payments")
CONSUME = ("kuorum", "consume", "-t", "payments", "-e")
SASL = """\
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@localhost:9093
listeners=SASL_PLAINTEXT://:9092,CONTROLLER://:9093
advertised.listeners=SASL_PLAINTEXT://localhost:9092
security.inter.broker.protocol=SASL_PLAINTEXT
sasl.mechanism.inter.broker.protocol=PLAIN
sasl.enabled.mechanisms=PLAIN
listener.name.sasl_plaintext.plain.sasl.jaas.config=\\
  org.apache.kafka.common.security.plain.PlainLoginModule required user_app="secret";
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
"""


def require_refusal(container: Container, cause: str) -> None:
    with container as node:
        require(not node.logs_before_exit(READY), f"the node started despite {cause!r}")
        require(cause in node.log(), f"the refusal does not say {cause!r}")


def volumes(_programs: Path, _work: Path) -> None:
    """A record outlives its container, wherever the volume is mounted."""
    others = ["/data", "/tmp/kraft-combined-logs", "/tmp/kafka-logs", "/bitnami/kafka", "/bitnami"]
    for path in [DEFAULT, "/var/lib/kafka", *others]:
        env = {"KAFKA_CFG_NUM_PARTITIONS": "1"} if path == DEFAULT else {}
        with volume() as data:
            with Container(f"--volume={data}:{path}", env=env) as node:
                node.wait_for_log(READY)
                require(f"a volume is mounted at {path}" in node.log(), "the log gives no reason")
                node.execute(*PRODUCE, stdin="paid\n")
            with Container(f"--volume={data}:{path}", env=env) as node:
                node.wait_for_log(READY)
                require(node.execute(*CONSUME) == "paid\n", f"the record in {path} is gone")
    with volume() as one, volume() as other:
        mounts = [f"--volume={one}:{DEFAULT}", f"--volume={other}:/data"]
        with Container(mounts[0], env={"KAFKA_LOG_DIRS": "/tmp/kafka-logs"}) as node:
            node.wait_for_log(READY)
            require("DATA_NOT_ON_VOLUME" in node.execute("kuorum", "status"), "health is silent")
        for mount in mounts:
            with Container(mount) as node:
                node.wait_for_log(READY)
        require_refusal(Container(*mounts), f"both /data and {DEFAULT} hold data")


def kafkas_data(_programs: Path, work: Path) -> None:
    """The directory of a broker whose metadata is elsewhere is refused untouched."""
    work.chmod(0o777)
    meta = work / "meta.properties"
    for identity in ["version=0\nbroker.id=1", "version=1\nnode.id=1"]:
        text = f"#\n#Tue Mar 04 10:15:00 UTC 2025\ncluster.id=c\n{identity}\n"
        meta.write_text(text)
        meta.chmod(0o666)
        require_refusal(Container(f"--volume={work}:{DEFAULT}"), "holds the data of Apache Kafka")
        require(list(work.iterdir()) == [meta] and meta.read_text() == text, "it was changed")


def mounted_settings(_programs: Path, work: Path) -> None:
    """A mounted file that demands a login is honoured."""
    work.chmod(0o755)
    file = work / "server.properties"
    file.write_text(SASL)
    file.chmod(0o644)
    login = {
        "bootstrap.servers": "localhost:9092",
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "PLAIN",
        "sasl.username": "app",
        "sasl.password": "secret",
    }
    for path in ["/mnt/shared/config", "/bitnami/kafka/config"]:
        with Container("--publish=127.0.0.1:9092:9092", f"--volume={work}:{path}:ro") as node:
            node.wait_until_healthy()
            clients.commit_a_transaction(login)
            anonymous = node.attempt(*PRODUCE, "--timeout=3", stdin="paid\n")
            require(anonymous.returncode != 0, f"an anonymous client wrote despite {path}")


def documented_line(_programs: Path, _work: Path) -> None:
    """The first line of the docs shows the page, and commands work inside the container."""
    text = (CHECKOUT / "docs/containers.md").read_text().replace("\\\n", "")
    line = next(it for it in text.splitlines() if it.startswith("docker run"))
    words = shlex.split(line, comments=True)
    options = words[words.index("-p") : -1]
    with Container(*options) as node:
        node.wait_until_healthy()
        with urllib.request.urlopen("http://localhost:9132/", timeout=10) as page:
            require(b"<title>" in page.read(), "the admin port has no page")
        node.execute("kuorum", "topics", "create", "payments", "--partitions", "3")
        node.execute(*PRODUCE, stdin="paid\n")
        require(node.execute(*CONSUME) == "paid\n", "the record is missing")
        node.execute("kuorum", "doctor")


def ipv6(_programs: Path, _work: Path) -> None:
    """An empty host includes `::1`, which a container on the default bridge may lack."""
    with (
        temporary("network", "--ipv6", "--subnet=fd6b:756f:7275::/64") as network,
        Container(f"--network={network}") as node,
    ):
        node.wait_for_log(READY)
        for address in ["[::1]:9092", "127.0.0.1:9092"]:
            node.execute(*PRODUCE, "-b", address, stdin="paid\n")


def zookeeper(_programs: Path, _work: Path) -> None:
    """A broker on another port starts with its topics, and a second one is refused."""
    env = {
        "KAFKA_ZOOKEEPER_CONNECT": "localhost:2181",
        "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://localhost:29092",
        "KAFKA_CREATE_TOPICS": "payments:3:1:compact",
    }
    with Container(env=env) as node:
        node.wait_for_log(READY)
        require("ZOOKEEPER_IGNORED" in node.execute("kuorum", "status"), "health is silent")
        topic = json.loads(node.execute("kuorum", "topics", "describe", "payments", "-o", "json"))
        require(len(topic["partitions"]) == 3, f"the topic is {topic}")
        node.execute("kuorum", "doctor")
    require_refusal(Container(env=env | {"KAFKA_BROKER_ID": "2"}), "KAFKA_BROKER_ID")


def published_port(_programs: Path, _work: Path) -> None:
    """Inside the container, `doctor` neither fails nor passes an address of the host."""
    env = {
        "KAFKA_LISTENERS": "PLAINTEXT://:9092",
        "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://localhost:29092",
    }
    with Container(env=env) as node:
        node.wait_for_log(READY)
        report = node.execute("kuorum", "doctor")
        require("published on the host" in report and "GB free" in report, report)
        named = node.attempt("kuorum", "doctor", "--bootstrap-server=localhost:9092")
        require(named.returncode == 4, "a listener that was named passes, though it is unusable")


PARTS = [documented_line, published_port, volumes, kafkas_data, mounted_settings, ipv6, zookeeper]
