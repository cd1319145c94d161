"""One combined node, as `kuorum dev` runs it, for the length of a `with` block."""

import contextlib
import json
import os
import shutil
import socket
import subprocess
import tempfile
from argparse import Namespace
from pathlib import Path
from typing import Any

import machine
from cluster import request
from program import Failure, child
from short_lived import Client, one_partition
from waiting import wait_for

TIMEOUT_S = 300
READY = "KUORUM_ADMIN="


class Node:
    """The block's end closes its clients, and removes its data and its log."""

    def __init__(self, options: Namespace, scratch: Path, settings: str = "",
                 log_level: str = "warn") -> None:
        self.options, self.scratch, self.settings = options, scratch, settings
        self.environment = os.environ | {"KUORUM_LOG": log_level}
        self.port: int = options.port
        self.cleanup = contextlib.ExitStack()

    def __enter__(self) -> Node:
        self.directory = Path(tempfile.mkdtemp(prefix="node-", dir=self.scratch))
        self.data, self.log = self.directory / "data", self.directory / "log"
        with self.cleanup:
            self.cleanup.callback(shutil.rmtree, self.directory)
            self.start()
            self.cleanup = self.cleanup.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self.cleanup.close()

    def start(self, settings: str = "", open_files: int | None = None,
              max_cpu_s: float = float("inf")) -> None:
        """Returns when clients can connect. `settings` are added for this start only."""
        # Otherwise another run's node could answer in the place of this one.
        socket.create_server(("127.0.0.1", self.port)).close()
        pairs = f"{self.settings} {settings} {self.options.set}".split()
        command = [*(["prlimit", f"--nofile={open_files}"] if open_files else []),
                   self.options.bin / "kuorum-server", "dev", "--port", self.port,
                   "--data", self.data, *(f"--set={pair}" for pair in pairs)]
        with self.log.open("w") as log:
            self.process = self.cleanup.enter_context(
                child(command, stdout=log, stderr=subprocess.STDOUT, env=self.environment))
        self.pid: int = self.process.pid

        def is_ready() -> bool:
            if self.process.poll() is not None:
                raise Failure(f"the node ended at its start: {self.log.read_text()[-2000:]}")
            if self.cpu_seconds() > max_cpu_s:
                raise Failure(f"the node had not started after {max_cpu_s:g} CPU-seconds")
            return READY in self.log.read_text()

        wait_for("the node's start", is_ready, timeout=TIMEOUT_S, interval=0.02, failure=Failure)

    def stop(self) -> None:
        self.process.terminate()
        if self.process.wait(TIMEOUT_S):
            raise Failure(f"the node did not stop cleanly: {self.log.read_text()[-2000:]}")

    def kill(self) -> None:
        self.process.kill()
        self.process.wait(TIMEOUT_S)

    def client(self, name: str) -> Client:
        client = Client(self.port, name)
        self.cleanup.callback(client.close)
        return client

    def topic(self, name: str, partitions: int, configs: dict[str, object] | None = None) -> Client:
        """Creates a topic, and returns a client of its name once all partitions are led."""
        client = self.client(name)
        client.create_topic(partitions, configs)
        for partition in range(partitions):
            client.end_offset(one_partition(name, partition))
        return client

    def files(self, topic: str, pattern: str, partition: int | str = "*") -> list[Path]:
        return sorted(self.data.glob(f"{topic}-{partition}/{pattern}"))

    def admin(self, method: str, path: str, body: object = None) -> Any:
        text = None if body is None else json.dumps(body)
        return json.loads(request(self.port + 40, method, f"/api/v1{path}", text))

    def notes(self) -> set[str]:
        """The codes of health's notes."""
        return {note["code"] for note in self.admin("GET", "/cluster/health")["notes"]}

    def configure(self, topic: str, configs: dict[str, str]) -> None:
        self.admin("PATCH", f"/topics/{topic}/configs", {"set": configs})

    def metrics(self, path: str = "/metrics") -> dict[str, float]:
        """The broker's series, each under its name and labels."""
        lines = request(self.port + 20, "GET", path).splitlines()
        pairs = (line.rsplit(" ", 1) for line in lines if not line.startswith("#"))
        return {series: float(value) for series, value in pairs}

    def cpu_seconds(self) -> float:
        return float(machine.cpu_seconds(self.pid))

    def memory_mb(self) -> float:
        return float(machine.memory_mb(self.pid, "RssAnon"))

    def io_bytes(self, counter: str) -> int:
        """`rchar` or `wchar`: the bytes of the node's system calls that read or write files."""
        lines = Path(f"/proc/{self.pid}/io").read_text().splitlines()
        return int(dict(line.split(": ") for line in lines)[counter])
