"""Runs the Grafana board's queries and the alert rules in a real Prometheus.

It scrapes a second cluster, which has an archive and mirrors a topic of the first.
"""

import contextlib
import json
import os
import re
import subprocess
import tempfile
import urllib.parse
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from check import check, end, equal
from waiting import wait_for

ROOT = Path(__file__).parents[3]
WORK = Path(os.environ["WORK"])
PORT = int(os.environ["PORT_BASE"]) + 100
PROMETHEUS = f"127.0.0.1:{PORT + 90}"
SOURCE = os.environ["KUORUM_BOOTSTRAP"]
VARIABLES = {"${job}": "kuorum", "$job": "kuorum", "$__rate_interval": "5m"}
TIMEOUT_S = 120
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))
environment = os.environ | {
    "CLUSTER_DIR": str(WORK / "monitored"),
    "PORT_BASE": str(PORT),
    "ARCHIVE": "1",
    "SET": "archive.interval.ms=20000",
}


def run(*command: str) -> str:
    done = subprocess.run(command, env=environment, stdout=subprocess.PIPE, text=True, check=True)
    return done.stdout


def kuorum(arguments: str) -> str:
    return run(os.environ["KUORUM"], *arguments.split())


def ask(path: str, **parameters: str) -> Any:
    url = f"http://{PROMETHEUS}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
    with DIRECT.open(url, timeout=TIMEOUT_S) as response:
        return json.load(response)["data"]


def query(expression: str) -> list[Any]:
    for name, value in VARIABLES.items():
        expression = expression.replace(name, value)
    return list(ask("query", query=expression)["result"])


def configuration() -> str:
    """The one in docs/monitoring.md, with this cluster's ports and short intervals."""
    page = (ROOT / "docs/monitoring.md").read_text()
    block = page.partition("```yaml\n")[2].partition("```")[0]
    block = re.sub(r"localhost:(\d+)", lambda at: f"127.0.0.1:{int(at[1]) - 9092 + PORT}", block)
    block = block.replace("alerts.yml", str(ROOT / "deploy/monitoring/alerts.yml"))
    return "global: {scrape_interval: 3s, evaluation_interval: 3s}\n" + block


def is_up() -> bool:
    with contextlib.suppress(OSError):
        return len(query("up == 1")) == 9
    return False


@contextlib.contextmanager
def prometheus() -> Iterator[None]:
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "prometheus.yml").write_text(configuration())
        command = [f"{WORK}/prometheus/usr/bin/prometheus", "--config.file=prometheus.yml"]
        command += [f"--web.listen-address={PROMETHEUS}", "--storage.tsdb.path=data"]
        with subprocess.Popen([*command, "--log.level=error"], cwd=folder) as server:
            try:
                wait_for("Prometheus scrapes every target", is_up, timeout=TIMEOUT_S, interval=0.5)
                yield
            finally:
                server.terminate()


def use_every_feature() -> None:
    kuorum("topics create orders --partitions 1 --config max.message.bytes=1000")
    producer = Producer({"bootstrap.servers": environment["KUORUM_BOOTSTRAP"], "log_level": 0})
    for value in ("order", "order", "too large" * 200):
        producer.produce("orders", value)
        producer.flush(TIMEOUT_S)
    kuorum("groups reset billing --topic orders --to-earliest --execute")
    kuorum("groups reset tellers --share --topic orders --to-earliest --execute")
    kuorum("archive create-point")
    name = f"monitored-{os.getpid()}"
    subprocess.check_output([os.environ["KUORUM"], "topics", "create", name])
    kuorum(f"mirrors create first --source {SOURCE} --topics {name}")
    source = Producer({"bootstrap.servers": SOURCE})
    source.produce(name, "mirrored")
    source.flush(TIMEOUT_S)


def await_data(expression: str) -> None:
    wait_for(f"data for {expression}", lambda: query(expression), timeout=TIMEOUT_S, interval=0.5)


def check_all() -> None:
    @check("every query of the board returns data")
    def _() -> None:
        board = json.loads((ROOT / "deploy/monitoring/grafana.json").read_text())
        for panel in board["panels"]:
            for target in panel.get("targets", []):
                await_data(target["expr"])

    @check("every alert rule is evaluated without an error")
    def _() -> None:
        rules = [rule for group in ask("rules")["groups"] for rule in group["rules"]]
        equal({rule["name"]: rule.get("lastError") for rule in rules if rule["health"] != "ok"}, {})

    @check("records that are deleted before a group has read them raise an alert")
    def _() -> None:
        admin = AdminClient({"bootstrap.servers": environment["KUORUM_BOOTSTRAP"]})
        [deleted] = admin.delete_records([TopicPartition("orders", 0, 2)]).values()
        deleted.result(TIMEOUT_S)
        await_data('ALERTS{alertname="KuorumHealthNote", code="GROUP_RECORDS_EXPIRED"}')


cluster = os.environ["CLUSTER"]
try:
    run(cluster, "clean")
    run(cluster, "up")
    environment |= dict(line.split("=", 1) for line in run(cluster, "env").splitlines())
    with prometheus():
        use_every_feature()
        check_all()
finally:
    run(cluster, "clean")
end()
