"""Three controllers and three brokers, of Kuorum or Kafka, for the length of a `with` block."""

import os
import socket
import subprocess

import machine
import security
from program import HERE, ROOT, Failure

# A shell owns the cluster and removes it when its input closes, so even if we are killed.
OWNER = """trap : PIPE
if "$0" up "$@" >/dev/null; then echo up; read -r _; fi
"$0" clean "$@" >/dev/null"""


class Cluster:
    def __init__(self, name, directory, port, command, environment, credentials):
        self.name, self.directory, self.port = name, directory, port
        self.command, self.environment = command, environment
        self.bootstrap = ",".join(f"127.0.0.1:{port + n}" for n in range(3))
        self.credentials, self.login = credentials, {}

    def __enter__(self):
        # Otherwise another run's cluster could answer in the place of this one.
        socket.create_server(("127.0.0.1", self.port)).close()
        if self.credentials:
            self.login = self.credentials.create()
            if isinstance(self, Kafka):
                self.credentials.adapt_to_kafka()
        self.owner = subprocess.Popen(
            ["bash", "-c", OWNER, *self.command], env=os.environ | self.environment,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)
        try:
            if not self.owner.stdout.readline():
                raise Failure(f"{self.name} did not start")
            self.brokers = self.pids_of("broker")
            self.pids = self.brokers + self.pids_of("controller")
            self.compilers = {pid: machine.compiler_threads(pid) for pid in self.pids}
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

    def __init__(self, name, scratch, port, programs, settings="", secured=False):
        # cluster.sh uses the certificates and users that it finds there.
        credentials = security.Credentials(programs, scratch / name / "security")
        super().__init__(name, scratch / name, port, [ROOT / "deploy/cluster.sh"], {
            "CLUSTER_DIR": str(scratch / name), "PORT_BASE": str(port), "BIN_DIR": str(programs),
            "HOSTS": "",
            "SET": f"auto.create.topics.enable=false log.segment.delete.delay.ms=200 {settings}",
            "SECURE": str(int(secured))}, credentials if secured else None)
        self.admin_port = port + 40


class Kafka(Cluster):
    durabilities = {"page.cache": {}}
    # Deleted files go at once, or the kernel would write them out during somebody else's turn.
    SETTINGS = ("auto.create.topics.enable=false log.segment.delete.delay.ms=200 "
                "log.initial.task.delay.ms=200")

    def __init__(self, scratch, port, credentials=None):
        command = [HERE / "kafka.sh", scratch / "kafka", str(port)]
        environment = {"SET": self.SETTINGS,
                       "SECURITY": str(credentials.directory) if credentials else ""}
        super().__init__("kafka", scratch / "kafka", port, command, environment, credentials)
