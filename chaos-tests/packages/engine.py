"""Containers, volumes and networks of a Docker engine. Each is removed when its block ends."""

import contextlib
import json
import os
import secrets
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from checking import require, run, wait_for

# CHECK_IMAGE names images that are already built.
IMAGE = os.environ.get("CHECK_IMAGE", "kuorum-check")
TEST_IMAGE = f"{IMAGE}-test"
READY = "Kafka Server started"


def docker(*arguments: str | Path) -> str:
    return run("docker", *arguments).strip()


def new_name() -> str:
    return f"kuorum-check-{secrets.token_hex(4)}"


@contextlib.contextmanager
def temporary(kind: str, *options: str) -> Iterator[str]:
    name = new_name()
    docker(kind, "create", *options, name)
    try:
        yield name
    finally:
        docker(kind, "rm", name)


def volume() -> contextlib.AbstractContextManager[str]:
    return temporary("volume")


class Container:
    def __init__(
        self,
        *options: str,
        image: str = IMAGE,
        env: Mapping[str, str] | None = None,
        command: Sequence[str] = (),
    ) -> None:
        variables = [f"--env={name}={value}" for name, value in (env or {}).items()]
        self.id = docker("create", "--pull=never", *options, *variables, image, *command)

    def __enter__(self) -> Container:
        with contextlib.ExitStack() as on_failure:
            on_failure.callback(self.remove)
            docker("start", self.id)
            on_failure.pop_all()
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        if failure:
            print(self.log()[-2000:], file=sys.stderr)
        self.remove()

    def remove(self) -> None:
        docker("rm", "--force", "--volumes", self.id)

    def inspect(self) -> Any:
        return json.loads(docker("inspect", self.id))[0]

    def address(self) -> str:
        [network] = self.inspect()["NetworkSettings"]["Networks"].values()
        return str(network["IPAddress"])

    def log(self) -> str:
        command = ["docker", "logs", self.id]
        return subprocess.check_output(command, stderr=subprocess.STDOUT, text=True, timeout=60)

    def attempt(self, *arguments: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        command = ["docker", "exec", "--interactive", self.id, *arguments]
        return subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=180)

    def execute(self, *arguments: str, stdin: str = "") -> str:
        done = self.attempt(*arguments, stdin=stdin)
        require(done.returncode == 0, f"{' '.join(arguments)} failed:\n{done.stdout}{done.stderr}")
        return done.stdout

    def is_running(self) -> bool:
        return bool(self.inspect()["State"]["Running"])

    def wait_until_healthy(self) -> None:
        def probe() -> bool:
            state = self.inspect()["State"]
            require(state["Running"], "the container has ended")
            require(state["Health"]["Status"] != "unhealthy", f"unhealthy: {state['Health']}")
            return bool(state["Health"]["Status"] == "healthy")

        wait_for("the health check", probe)

    def logs_before_exit(self, text: str, times: int = 1) -> bool:
        """Waits until the log has `text`, or the container ends."""
        wait_for(repr(text), lambda: self.log().count(text) >= times or not self.is_running())
        return self.log().count(text) >= times

    def wait_for_log(self, text: str, times: int = 1) -> None:
        require(self.logs_before_exit(text, times), f"the container ended without {text!r}")

    def wait_for_exit(self) -> int:
        return int(docker("wait", self.id))

    def stop(self) -> int:
        docker("stop", "-t", "60", self.id)
        return self.wait_for_exit()
