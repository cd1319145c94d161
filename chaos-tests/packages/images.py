"""Runs the images as `docker run`, the Compose files and Testcontainers would."""

import json
import re
import signal
import urllib.request
from pathlib import Path
from typing import Any

import clients
from containers import DEPLOY, IMAGE, Container, build_images
from network import Network, main, require, run, wait_for

DATA = "/var/lib/kafka/data"
LOCAL = {"bootstrap.servers": "localhost:9092"}


def admin(port: int, path: str) -> Any:
    with urllib.request.urlopen(f"http://localhost:{port}/api/v1{path}", timeout=10) as response:
        return json.load(response)


def compose_config(file: str, *options: str) -> Any:
    text = run("docker-compose", "-f", DEPLOY / file, *options, "config", "--format=json")
    return json.loads(text)


def compose_up(work: Path, network: Network, file: str) -> list[Container]:
    """Starts the file's default services with its variables, volumes and ports."""
    project = compose_config(file)
    nodes = []
    for name, service in project["services"].items():
        node = Container(network, work, name, service["environment"])
        for volume in service["volumes"]:
            node.mount(work / f"{project['name']}_{volume['source']}", volume["target"])
        for port in service["ports"]:
            outside = (port["host_ip"], int(port["published"]))
            network.publish(outside, (node.address, port["target"]))
        node.start()
        nodes.append(node)
    for node in nodes:
        node.wait_until_healthy()
    return nodes


def wait_until_in_sync(node: Container) -> None:
    url = f"http://{node.address}:9112/readyz?include=in-sync"
    wait_for(url, lambda: urllib.request.urlopen(url, timeout=10))


def stop(nodes: list[Container]) -> None:
    for node in nodes:
        require(node.stop(signal.SIGTERM) == 0, f"{node.hostname} did not exit with 0 on SIGTERM")


def without_settings(work: Path, network: Network) -> None:
    node = Container(network, work, "bare", {})
    node.mount(work / "bare", DATA)
    network.publish(("127.0.0.1", 9092), (node.address, 9092))
    require(not node.is_healthy(), "the health check passes without a server")
    node.start()
    node.wait_until_healthy()
    status = Path(f"/proc/{node.server()}/status").read_text()
    require("Uid:\t65532\t65532" in status, f"the server does not run as user 65532:\n{status}")
    clients.commit_a_transaction(LOCAL)
    node.execute("kuorum", "status")
    node.stop(signal.SIGKILL)
    # A new container has only the volume.
    node = Container(network, work, "bare", {})
    node.mount(work / "bare", DATA)
    network.publish(("127.0.0.1", 9092), (node.address, 9092))
    node.start()
    node.wait_until_healthy()
    clients.read_back(LOCAL)
    stop([node])
    print("no settings: runs as user 65532, and a committed transaction survives a kill")


def single(work: Path, network: Network) -> None:
    nodes = compose_up(work, network, "compose-single.yaml")
    clients.commit_a_transaction(LOCAL)
    clients.read_back({"bootstrap.servers": "kuorum:19092"})
    require(admin(9132, "/cluster/health")["healthy"], "the node is not healthy")
    stop(nodes)
    print("compose-single.yaml: a transaction commits")


def three(work: Path, network: Network) -> None:
    nodes = compose_up(work, network, "compose.yaml")
    settings = {"bootstrap.servers": "localhost:9092,localhost:9093,localhost:9094"}
    clients.commit_a_transaction(settings)
    writer = clients.Writer(settings)

    def partition() -> Any:
        return admin(9132, f"/topics/{writer.TOPIC}/partitions")["items"][0]

    for leader in (lambda: partition()["leader"], lambda: admin(9132, "/quorum")["leader"]):
        node = nodes[wait_for("a leader", leader) - 1]
        node.stop(signal.SIGKILL)
        writer.wait_for_progress()
        node.start()
        wait_until_in_sync(node)
    count = writer.verify()

    print(f"compose.yaml: a partition's leader and the quorum's were killed; {count} records kept")

    configs = compose_config("compose.yaml", "--profile=monitoring")["configs"]
    for target in re.findall(r"kuorum-\d:\d+", configs["prometheus"]["content"]):
        urllib.request.urlopen(f"http://{target}/metrics", timeout=10).close()
    for config in configs.values():
        require("content" in config or Path(config["file"]).is_file(), f"missing: {config}")
    stop(nodes)


def testcontainers(work: Path, network: Network) -> None:
    """Uses the variables, the command and the script of Java's `KafkaContainer`."""
    variables = {
        "CLUSTER_ID": "4L6g3nShT-eMCtK--X86sw",
        "KAFKA_NODE_ID": "1",
        "KAFKA_PROCESS_ROLES": "broker,controller",
        "KAFKA_LISTENERS": "PLAINTEXT://:9092,BROKER://:9093,CONTROLLER://:9094",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": (
            "BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT"
        ),
        "KAFKA_INTER_BROKER_LISTENER_NAME": "BROKER",
        "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
        "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@localhost:9094",
        "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "1",
        "KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS": "1",
        "KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR": "1",
        "KAFKA_TRANSACTION_STATE_LOG_MIN_ISR": "1",
        "KAFKA_LOG_FLUSH_INTERVAL_MESSAGES": str(2**63 - 1),
        "KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS": "0",
    }
    node = Container(network, work, "testcontainer", variables, f"{IMAGE}-test")
    node.mount(work / "testcontainer", DATA)
    network.publish(("127.0.0.1", 32768), (node.address, 9092))
    script = "/tmp/testcontainers_start.sh"
    node.start(["sh", "-c", f"while [ ! -f {script} ]; do sleep 0.1; done; {script}"])
    draft = node.root / "tmp/draft"
    draft.write_text(
        "#!/bin/bash\n"
        "export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:32768,BROKER://testcontainer:9093\n"
        "/etc/kafka/docker/run \n"
    )
    draft.chmod(0o777)
    draft.rename(node.root / script.lstrip("/"))

    def has_started() -> bool:
        node.require_running()
        return "Transitioning from RECOVERY to RUNNING" in node.log.read_text()

    wait_for("the line that Testcontainers waits for", has_started)
    clients.commit_a_transaction({"bootstrap.servers": "localhost:32768"})
    stop([node])
    print("Testcontainers' variables and script: a transaction commits")


def check(programs: Path, work: Path, network: Network) -> None:
    build_images(programs, work)
    for part in (without_settings, single, testcontainers, three):
        part(work, network)


if __name__ == "__main__":
    main(["docker-compose"], check)
