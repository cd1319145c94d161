"""Three controllers and three brokers, of Kuorum or Kafka, for the length of a `with` block."""

import contextlib
import http.client
import os
import re
import shutil
import signal
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import disk
import load
import machine
import security
from program import HERE, ROOT, Failure, await_line, detached, output, say

# A shell owns the cluster and removes it when its input closes, so even if we are killed.
OWNER = """trap : PIPE
if "$0" up "$@" >/dev/null; then echo up; read -r _; fi
"$0" clean "$@" >/dev/null"""


def request(port: int, method: str, path: str, body: str | None = None) -> str:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=30)) as server:
        server.request(method, path, body, {"Content-Type": "application/json"})
        response = server.getresponse()
        text = response.read().decode()
    if response.status >= http.client.MULTIPLE_CHOICES:
        raise Failure(f"{method} {path}: {response.status} {text}")
    return text


class Cluster:
    def __init__(self, name, directory, port, command, environment, credentials, hosts=None):
        """`hosts` maps each node's address to its network namespace. The default is loopback."""
        self.name, self.directory, self.port = name, directory, port
        self.command, self.environment = command, environment
        self.environment["HOSTS"] = " ".join(map("=".join, (hosts or {}).items()))
        self.addresses = list(hosts or ["127.0.0.1"] * 3)
        self.bootstrap = ",".join(f"{host}:{port + n}" for n, host in enumerate(self.addresses))
        self.credentials, self.login = credentials, {}

    def __enter__(self):
        # Otherwise another run's cluster could answer in the place of this one.
        socket.create_server(("127.0.0.1", self.port)).close()
        if self.credentials:
            self.login = self.credentials.create(self.addresses)
            if isinstance(self, Kafka):
                self.credentials.adapt_to_kafka()
        self.owner = subprocess.Popen(
            ["bash", "-c", OWNER, *self.command], env=os.environ | self.environment,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, **detached())
        try:
            if not self.owner.stdout.readline():
                raise Failure(f"{self.name} did not start")
            self.find_processes()
            if self.credentials:
                self.credentials.grant(self.bootstrap)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self.owner.stdin.close()
        try:
            self.owner.wait(300)
        except KeyboardInterrupt:
            # The owner needs the pid files, which go with the scratch directory.
            self.owner.wait(300)
            raise

    def find_processes(self):
        self.brokers = self.pids_of("broker")
        self.pids = self.brokers + self.pids_of("controller")
        self.compilers = {pid: machine.compiler_threads(pid) for pid in self.pids}

    def script(self, verb, *arguments, **environment):
        env = os.environ | self.environment | environment
        return output(self.command[0], verb, *self.command[1:], *arguments, timeout=900, env=env)

    def pids_of(self, role):
        return [int((self.directory / f"{role}-{n}/pid").read_text()) for n in (1, 2, 3)]

    def cpu_seconds(self):
        return sum(map(machine.cpu_seconds, self.pids))

    def compilers_cpu_seconds(self, pids):
        threads = [thread for pid in pids for thread in self.compilers[pid]]
        return sum(map(machine.thread_cpu_seconds, threads))

    def has_files_of(self, topic):
        return any(self.directory.glob(f"broker-*/data/{topic}-*"))


class Kuorum(Cluster):
    durabilities = {name: {"acks.durability": name} for name in ("page.cache", "flushed")}

    def __init__(self, name, scratch, port, programs, settings="", secured=False, emulated=False,
                 hosts=None):
        self.programs = programs
        if emulated:
            programs = disk.wrap(programs, scratch / f"{name}-emulated")
        # cluster.sh uses the certificates and users that it finds there.
        credentials = security.Credentials(programs, scratch / name / "security")
        super().__init__(name, scratch / name, port, [ROOT / "deploy/cluster.sh"], {
            "CLUSTER_DIR": str(scratch / name), "PORT_BASE": str(port), "BIN_DIR": str(programs),
            "SET": f"auto.create.topics.enable=false log.segment.delete.delay.ms=200 {settings}",
            "SECURE": str(int(secured))}, credentials if secured else None, hosts)
        self.admin_port = port + 40

    def discard(self):
        """Ends the brokers and deletes their logs in parallel. On a disk mounted with `discard`,
        cluster.sh would take longer over 1,000 partitions than the trial did."""
        # Instrumented programs write no profile if they are killed.
        if "LLVM_PROFILE_FILE" in os.environ:
            self.script("down")
        for n in (1, 2, 3):
            # It may have ended already.
            with contextlib.suppress(Failure):
                self.script("kill", "broker", n)
        with ThreadPoolExecutor(64) as threads:
            threads.map(shutil.rmtree, self.directory.glob(f"broker-*/data/{load.TOPIC_PREFIX}*"))

    def cli(self, *words: object) -> None:
        output(self.programs / "kuorum", *words, "--admin", f"http://127.0.0.1:{self.admin_port}")

    def reassign(self, plan: Path) -> None:
        self.cli("reassignments", "run", "--file", plan, "--allow-replication-factor-change")

    def empty_broker(self, broker: int) -> None:
        self.script("stop", "broker", broker)
        self.script("wipe", "broker", broker)

    def start_broker(self, broker: int) -> None:
        self.script("start", "broker", broker)
        self.find_processes()

    def journals(self):
        return list(self.directory.glob("broker-*/data/journal"))

    def journal_fill(self):
        """The share of broker 1's journal that is in use."""
        metrics = request(self.port + 20, "GET", "/metrics")
        gauges = dict(re.findall(r"^kuorum_broker_journal_(\w+)_bytes.* (\S+)$", metrics, re.M))
        size = float(gauges.get("size", 0))
        return float(gauges["used"]) / size if size else 0

    def start_journals(self):
        """A broker writes out its whole journal after the first small flushed write, which must
        not fall into a trial. Programs without a journal have no such file half a second later."""
        with load.Topic(self, 1, "flushed").stream(20, 0.5) as stream:
            stream.result()
        if self.journals():
            for log in self.directory.glob("broker-*/log"):
                await_line(log, "started the journal")


class Kafka(Cluster):
    durabilities = {"page.cache": {}}
    # Deleted files go at once, or the kernel would write them out during somebody else's turn.
    SETTINGS = ("auto.create.topics.enable=false log.segment.delete.delay.ms=200 "
                "log.initial.task.delay.ms=200")

    def __init__(self, scratch, port, credentials=None, settings="", hosts=None):
        command = [HERE / "kafka.sh", scratch / "kafka", str(port)]
        environment = {"SET": f"{self.SETTINGS} {settings}",
                       "SECURITY": str(credentials.directory) if credentials else ""}
        super().__init__("kafka", scratch / "kafka", port, command, environment, credentials, hosts)

    def reassign(self, plan: Path) -> None:
        self.script("reassign", plan)

    def empty_broker(self, broker: int) -> None:
        self.script("empty", broker)

    def start_broker(self, broker: int) -> None:
        output(self.command[0], "start", self.directory, broker, env=os.environ | self.environment)
        self.find_processes()


class PausedKafka(Kafka):
    """Is stopped by SIGSTOP between its turns, so it stays warm and takes no CPU from others."""

    # Otherwise each pause would end in elections, fenced brokers and shrunken ISRs.
    SETTINGS = Kafka.SETTINGS + "".join(f" {key}=86400000" for key in (
        "broker.session.timeout.ms", "controller.quorum.fetch.timeout.ms",
        "replica.lag.time.max.ms"))

    def send(self, number):
        for pid in self.pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

    def pause(self):
        self.send(signal.SIGSTOP)

    def topics(self):
        logs = self.directory.glob(f"broker-*/data/{load.TOPIC_PREFIX}*-0")
        return {log.name.removesuffix("-0") for log in logs}

    @contextlib.contextmanager
    def turn(self):
        """Runs for the length of a block, and deletes the topics that the block leaves."""
        earlier = self.topics()
        self.send(signal.SIGCONT)
        try:
            yield self
        finally:
            try:
                for topic in self.topics() - earlier:
                    load.delete(self, topic)
            finally:
                self.pause()


class Peer(PausedKafka):
    """Is started by another program than kafka.sh. Its timeouts are unknown, so it never pauses."""

    def __init__(self, scratch: Path, port: int, starter: str) -> None:
        super().__init__(scratch, port)
        self.command[0] = starter

    def pids_of(self, role: str) -> list[int]:
        """The program does not name roles, so all processes count as brokers."""
        pids = output(self.command[0], "pids", self.directory).split()
        return list(map(int, pids)) if role == "broker" else []

    def pause(self) -> None:
        pass


class KeptKafka(PausedKafka):
    """Outlives the run. The next run with the same directory uses the same processes."""

    def __enter__(self):
        # Paused processes in our session would get SIGHUP when this run ends.
        self.environment["KEEP_SESSION"] = ""
        if len(self.script("pids").split()) < 6:
            self.script("clean")
            socket.create_server(("127.0.0.1", self.port)).close()
            self.script("up")
        elif f":{self.port}\n" not in (self.directory / "broker-1/server.properties").read_text():
            raise Failure(f"the Kafka in {self.directory} was started with another --port")
        self.find_processes()
        return self

    def __exit__(self, *_):
        self.pause()
        say(f"kafka is paused. To end it: {self.command[0]} clean {self.directory}")
