"""A topic and the loads on it: the door to load.c."""

import contextlib
import copy
import itertools
import json
import os
import signal
import tempfile
from typing import Any

from program import HERE, WORK, Failure, child, output
from waiting import wait_for

PROGRAM = WORK / "peer-load"
TOPIC_PREFIX = "bench"
GAP_MS = 100
RECORD_BYTES = 1024
# Nagle's algorithm would add the client's own waits to latencies. Java's client disables it too.
CLIENT = {"socket.nagle.disable": "true", "enable.sparse.connections": "false", "log_level": 3}
# A backlog that fills every batch, and leaves little to wait for at the end.
PRODUCER = {"acks": "all", "linger.ms": 5, "message.timeout.ms": 60_000,
            "queue.buffering.max.messages": 500_000, "queue.buffering.max.kbytes": 65_536}
# Without this, a client that falls behind puts several records in a request.
ONE_PER_REQUEST = {"linger.ms": 0, "batch.num.messages": 1}
# librdkafka rests for up to a second when its queue is full, so it must never be.
CONSUMER = {"queued.min.messages": 10_000_000, "queued.max.messages.kbytes": 2_000_000,
            "fetch.wait.max.ms": 10}


def build():
    source = HERE / "load.c"
    if PROGRAM.exists() and PROGRAM.stat().st_mtime > source.stat().st_mtime:
        return
    WORK.mkdir(parents=True, exist_ok=True)
    try:
        output("gcc", "-std=gnu23", "-O2", "-o", PROGRAM, source, "-lrdkafka", "-lpthread", "-lm")
    except (Failure, OSError) as problem:
        raise Failure(f"the load program needs gcc and librdkafka-dev: {problem}") from None


def flags(flag, settings):
    return [f"{flag}{key}={value}" for key, value in settings.items()]


def delete(cluster, topic):
    output(PROGRAM, "delete", cluster.bootstrap, topic, 0, *flags("-X", CLIENT | cluster.login))
    wait_for(f"{cluster.name} deletes the files of {topic}", lambda: not cluster.has_files_of(topic),
             timeout=60, interval=0.02, failure=Failure)


class Topic:
    """A new topic with three replicas. As a context it is deleted after a block that succeeds."""

    numbers = itertools.count()

    def __init__(self, cluster, partitions, durability, configs=None, options=()):
        self.cluster, self.partitions = cluster, partitions
        # A cluster may outlive this run.
        self.name = f"{TOPIC_PREFIX}{os.getpid()}x{next(self.numbers)}"
        configs = {"min.insync.replicas": 2} | cluster.durabilities[durability] | (configs or {})
        # A peer that creates topics on demand would otherwise do so first.
        output(*self.command("create", {"allow.auto.create.topics": "false"}, *options,
                             *flags("-C", configs)))

    def __enter__(self):
        return self

    def __exit__(self, problem, *_):
        if not problem:
            delete(self.cluster, self.name)

    def copy_on(self, cluster, prefix=""):
        """The topic that a mirror of this one creates on `cluster`."""
        mirrored = copy.copy(self)
        mirrored.cluster, mirrored.name = cluster, prefix + self.name
        return mirrored

    def command(self, verb, client, *options):
        return [PROGRAM, verb, self.cluster.bootstrap, self.name, self.partitions, *options,
                *flags("-X", CLIENT | self.cluster.login | client)]

    def leader(self):
        """The id of the broker that leads the first partition."""
        return int(output(*self.command("leader", {})))

    def replicas(self) -> list[dict[str, Any]]:
        return list(map(json.loads, output(*self.command("replicas", {})).splitlines()))

    def burst(self, size, seconds, mb, client):
        options = ["-s", size, "-d", seconds, "-n", int(mb * 1e6 / size)]
        command = self.command("burst", PRODUCER | client, *options)
        return json.loads(output(*command, timeout=seconds + 300))

    def read(self, seconds):
        command = self.command("read", CONSUMER, "-d", seconds)
        return json.loads(output(*command, timeout=seconds + 300))

    def await_records(self, records):
        output(*self.command("await", {}, "-n", records))

    def follow(self, seconds):
        command = self.command("follow", CONSUMER, "-d", seconds)
        return json.loads(output(*command, timeout=seconds + 300))

    def stream(self, rate, seconds, linger_ms=0, client=None, options=(), paused=False):
        options = ["-s", RECORD_BYTES, "-d", seconds, "-r", rate, "-g", GAP_MS, *options]
        client = PRODUCER | {"linger.ms": linger_ms} | (client or {})
        return background(self.command("stream", client, *options), seconds, paused)

    def keyed(self, rate, seconds, in_flight, client=ONE_PER_REQUEST):
        """Without a rate, each acknowledgement releases the next record. The load is paused."""
        options = ["-k", 1_000_000, "-q", in_flight]
        return self.stream(rate or 1e9, seconds, client=client, options=options, paused=True)

    def transactions(self, producers, seconds, options=()):
        """Ten records of 100 bytes in each. The load is paused."""
        options = ["-s", 100, "-n", 10, "-t", producers, "-d", seconds, *options]
        return background(self.command("commit", PRODUCER, *options), seconds, paused=True)


@contextlib.contextmanager
def background(command, seconds, paused):
    """A paused load has connected and logged in, and begins when its result is asked for."""
    # A full pipe would stall the load, and so could a file on the disk under test.
    with tempfile.TemporaryFile(dir="/dev/shm") as lines:
        with child([*command, "-w"] if paused else command, stdout=lines) as process:
            if paused:
                # The load has deadlines for all that it does before it stops.
                os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
            yield Stream(process, lines, seconds)


class Stream:
    """A load that runs in the background."""

    def __init__(self, process, lines, seconds):
        self.process, self.lines, self.seconds = process, lines, seconds

    def is_running(self):
        return self.process.poll() is None

    def stop(self):
        self.process.terminate()

    def begin(self):
        self.process.send_signal(signal.SIGCONT)

    def result(self, patience_s=300):
        self.begin()
        if self.process.wait(self.seconds + patience_s):
            raise Failure(f"the load ended with {self.process.returncode}")
        self.lines.seek(0)
        *notes, totals = map(json.loads, self.lines)
        if writes := [note for note in notes if "due" in note]:
            totals["writes"] = writes
        return totals | {"gaps": [note for note in notes if "ms" in note],
                         "slowest": [note for note in notes if "slowest_ms" in note]}
