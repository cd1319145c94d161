"""Builds the images, and checks them on the Docker engine that the `docker` command uses."""

import contextlib
import json
import os
import re
import shutil
import socket
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import clients
import server
from checking import CHECKOUT, Failure, require, run, wait_for
from definitions import definitions
from engine import IMAGE, READY, TEST_IMAGE, Container, docker, new_name, volume
from tools import start_script, tools

LOCAL = {"bootstrap.servers": "localhost:9092"}
PUBLISH = "--publish=127.0.0.1:9092:9092"
Compose = Callable[..., str]


def admin(port: int, path: str) -> Any:
    with urllib.request.urlopen(f"http://localhost:{port}/api/v1{path}", timeout=10) as response:
        return json.load(response)


def without_settings(programs: Path, _work: Path) -> None:
    """Only the Kafka port is published, and a killed container is replaced."""

    def topics(line: str) -> Any:
        return json.loads(run(programs / "kuorum", "topics", *line.split(), "-o", "json"))

    with Container(command=["kuorum-server", "health"]) as probe:
        require(probe.wait_for_exit() != 0, "the health check passes without a server")
    with volume() as data:
        options = [PUBLISH, f"--volume={data}:/var/lib/kafka/data"]
        with Container(*options) as node:
            node.wait_until_healthy()
            require(node.inspect()["Config"]["User"] == "65532:65532", "the user is not 65532")
            require(node.attempt("sh", "-c", ":").returncode != 0, "the image has a shell")
            node.execute("kuorum", "status")
            topics("create payments --partitions 3")
            topics("add-partitions payments --count 4 --yes")
            require(len(topics("describe payments")["partitions"]) == 4, "no partition was added")
            run(programs / "kuorum", "topics", "delete", "payments", "--yes")
            clients.commit_a_transaction(LOCAL)
        with Container(*options) as node:
            node.wait_until_healthy()
            clients.read_back(LOCAL)
            names = [it["name"] for it in topics("list --bootstrap-server localhost:9092")]
            require(names == ["transfers"], f"the topics are {names}")
            require(node.stop() == 0, "the server did not exit with 0 on SIGTERM")


def users(_programs: Path, _work: Path) -> None:
    """Other users can write to a new volume."""
    for image, user, path in [
        (IMAGE, "1000", "/var/lib/kafka/data"),
        (IMAGE, "1000680000:0", "/var/lib/kafka/data"),
        (IMAGE, "1001", "/bitnami/kafka"),
        (IMAGE, "65532", "/bitnami/kafka/data"),
        (TEST_IMAGE, "1000:1000", "/var/lib/kafka/data"),
    ]:
        options = [f"--user={user}", f"--volume={path}", "--read-only"]
        with Container(*options, image=image) as node:
            node.wait_for_log(READY)
            node.execute("kuorum", "produce", "-t", "payments", stdin="paid\n")
            require(node.stop() == 0, f"{image} did not exit with 0 on SIGTERM")


@contextlib.contextmanager
def compose_up(file: str) -> Iterator[Compose]:
    # Under the file's own project name, `down` would delete the data of a developer's cluster.
    command = ["docker", "compose", "-p", new_name(), "-f", str(CHECKOUT / "deploy" / file)]

    def compose(*arguments: str) -> str:
        return run("env", f"KUORUM_IMAGE={IMAGE}", *command, *arguments).strip()

    try:
        compose("up", "--wait")
        yield compose
    except Exception:
        print(compose("logs", "--tail=20"), file=sys.stderr)
        raise
    finally:
        compose("down", "--volumes", "--timeout=0")


def single(_programs: Path, _work: Path) -> None:
    with compose_up("compose-single.yaml") as compose:
        clients.commit_a_transaction(LOCAL)
        consume = ["kuorum", "consume", "-b", "kuorum:19092", "-t", "transfers", "-e"]
        require(compose("exec", "-T", "kuorum", *consume) == "paid", "kuorum:19092 has no record")
        require(admin(9132, "/cluster/health")["healthy"], "the node is not healthy")


def three(_programs: Path, _work: Path) -> None:
    """A partition's leader and then the quorum's are killed while a producer writes."""
    with compose_up("compose.yaml") as compose:

        def wait_for_page(target: str, path: str) -> None:
            name, port = target.split(":")
            template = "--format={{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}"
            url = f"http://{docker('inspect', template, compose('ps', '-q', name))}:{port}{path}"
            wait_for(url, lambda: urllib.request.urlopen(url, timeout=10))

        def partition() -> Any:
            return admin(9132, f"/topics/{clients.Writer.TOPIC}/partitions")["items"][0]

        settings = {"bootstrap.servers": "localhost:9092,localhost:9093,localhost:9094"}
        clients.commit_a_transaction(settings)
        writer = clients.Writer(settings)
        for leader in (lambda: partition()["leader"], lambda: admin(9132, "/quorum")["leader"]):
            name = f"kuorum-{wait_for('a leader', leader)}"
            compose("kill", name)
            writer.wait_for_progress()
            compose("start", name)
            wait_for_page(f"{name}:9112", "/readyz?include=in-sync")
        print(f"  {writer.verify()} records kept")

        configs = json.loads(compose("--profile=monitoring", "config", "--format=json"))["configs"]
        for target in re.findall(r"kuorum-\d:\d+", configs["prometheus"]["content"]):
            wait_for_page(target, "/metrics")
        for config in configs.values():
            require("content" in config or Path(config["file"]).is_file(), f"missing: {config}")


def testcontainers(programs: Path, _work: Path) -> None:
    """Each program in modules/ starts the image, writes a record and prints what it reads."""
    installed = Path(os.environ.get("CONFORMANCE_DIR", CHECKOUT / ".conformance"), "testcontainers")
    # The reaper, the start-up checks and the search for the host's address each pull an image.
    settings = ["RYUK_DISABLED=true", "CHECKS_DISABLE=true", "HOST_OVERRIDE=localhost"]
    offline = [f"TESTCONTAINERS_{it}" for it in settings]
    version = run(programs / "kuorum", "--version").split()[1]
    for language, command, modes in [
        ("python", "venv/bin/python check.py", ["zookeeper", "kraft"]),
        ("go", "./check", ["kraft"]),
        ("node", "node check.js", ["8.0.0", version]),
        ("rust", "target/debug/testcontainers-check", ["confluent", "apache"]),
        ("java", "java -cp .:jars/* Check", ["apache", "confluent", "deprecated"]),
    ]:
        for mode in modes:
            program = [*offline, *command.split(), TEST_IMAGE, mode]
            output = run("env", "-C", installed / language, *program)
            require("paid" in output.splitlines(), f"{language}, {mode}: read {output!r}")
            print(f"  {language}, {mode}: read its record back")


PARTS: list[Callable[[Path, Path], None]] = [
    without_settings,
    users,
    *server.PARTS,
    tools,
    start_script,
    single,
    three,
    definitions,
    testcontainers,
]


def check(programs: Path) -> None:
    parts = {it.__name__: it for it in PARTS}
    chosen = os.environ.get("PARTS", "").split() or list(parts)
    require(set(chosen) <= set(parts), f"PARTS may name {', '.join(parts)}")
    require(shutil.which("docker"), "install Docker and Compose first (see docs/testing.md)")
    # No command may reach a cluster that this check has not started.
    for port in (9092, 9093, 9094, 9132, 9133, 9134):
        try:
            socket.create_server(("127.0.0.1", port)).close()
        except OSError as error:
            raise Failure(f"port {port} must be free: {error}") from error
    for name in [it for it in os.environ if it.startswith("KUORUM_")]:
        del os.environ[name]
    os.environ["KUORUM_PROFILE_FILE"] = os.devnull

    print("Docker", docker("version", "--format={{.Server.Version}}"))
    if "CHECK_IMAGE" not in os.environ:
        script = CHECKOUT / "deploy/package/image.sh"
        print(run("env", "BUILDER=docker", f"IMAGE={IMAGE}", script, programs), end="")
    for name in chosen:
        start = time.monotonic()
        with tempfile.TemporaryDirectory() as work:
            parts[name](programs, Path(work))
        print(f"{name}: passed in {time.monotonic() - start:.0f} s", flush=True)


if __name__ == "__main__":
    try:
        check(Path(sys.argv[1]).resolve())
    except Failure as failure:
        sys.exit(f"images: {failure}")
