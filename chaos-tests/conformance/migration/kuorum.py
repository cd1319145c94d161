"""The target: the local Kuorum cluster, through its command line and its admin API."""

import json
import os
import subprocess
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

from confluent_kafka.admin import AdminClient
from topics import BOOTSTRAP, TIMEOUT

REFUSED, UNHEALTHY = 2, 4
admin = AdminClient({"bootstrap.servers": BOOTSTRAP, "log_level": 0})
# Everything that the cluster has answered, to be searched for the source's password.
answers: list[str] = []


def run(*arguments: str, status: int | None = 0) -> subprocess.CompletedProcess[str]:
    command = [os.environ["KUORUM"], "mirrors", *arguments, "--timeout", str(TIMEOUT)]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    answers.append(done.stdout + done.stderr)
    assert status in (None, done.returncode), f"{arguments}: exit {done.returncode}: {answers[-1]}"
    return done


def mirrors(*arguments: str, status: int | None = 0) -> Any:
    """Runs `kuorum mirrors` and returns its JSON. `status=None` accepts any exit status."""
    return json.loads(run(*arguments, "-o", "json", status=status).stdout)


def refusal(*arguments: str) -> str:
    return run(*arguments, status=REFUSED).stderr


def partitions(report: list[Any], topic: str) -> list[Any]:
    return [p for found in report if found["name"] == topic for p in found["partitions"]]


def state_of(mirror: str, topic: str, field: str) -> list[Any]:
    """A field of the status of each of the topic's partitions."""
    topics = mirrors("status", mirror, status=None)["mirrored_topics"]
    return [partition[field] for partition in partitions(topics, topic)]


def problems(mirror: str) -> set[str]:
    return {problem["code"] for problem in mirrors("status", mirror, status=None)["problems"]}


def get(path: str) -> str:
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        response = direct.open(os.environ["KUORUM_ADMIN"].split(",")[0] + path, timeout=TIMEOUT)
    except urllib.error.HTTPError as error:
        assert error.code == 503, f"{path}: {error}"
        response = error
    with response:
        answers.append(response.read().decode())
    return answers[-1]


def health() -> str:
    return get("/api/v1/cluster/health")


def broker(verb: str, node: int) -> None:
    command = [os.environ["CLUSTER"], verb, "broker", str(node)]
    subprocess.run(command, stdout=subprocess.DEVNULL, check=True)


def assert_never_shown(password: str) -> None:
    for path in ("/api/v1/mirrors", "/api/v1/events?page_size=1000", "/metrics"):
        get(path)
    logs = list(Path(os.environ["CLUSTER_DIR"]).glob("*/log"))
    assert len(logs) == 6, f"expected the logs of six processes, found {logs}"
    # Escaping could disguise the rest of it.
    start = password.split(",")[0]
    for text in answers + [log.read_text() for log in logs]:
        assert start not in text, next(line for line in text.splitlines() if start in line)
