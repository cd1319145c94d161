"""The cells of the table: a load each, and what a cluster spends on it."""

import time
from dataclasses import dataclass, field

import machine
import syscalls
from load import ONE_PER_REQUEST, RECORD_BYTES, Topic
from program import Failure

PARTITIONS = 12
P99_MAX_MS = 20


@dataclass
class Meter:
    cluster: object
    bystanders: list
    drains: bool = False

    def clocks(self):
        return {
            "wall_s": time.monotonic(),
            "server_cpu_s": self.cluster.cpu_seconds(),
            "brokers_cpu_s": sum(map(machine.cpu_seconds, self.cluster.brokers)),
            "compilers_cpu_s": self.cluster.compilers_cpu_seconds(self.cluster.pids),
            "brokers_compilers_cpu_s": self.cluster.compilers_cpu_seconds(self.cluster.brokers),
            "load_cpu_s": machine.children_cpu_seconds() + time.process_time(),
            "bystanders_cpu_s": sum(other.cpu_seconds() for other in self.bystanders),
            "busy_s": machine.busy_seconds(),
        }

    def measure(self, load):
        before = self.clocks()
        row = load()
        if self.drains:
            machine.flush(self.cluster.directory)
        row |= {name: value - before[name] for name, value in self.clocks().items()}
        if row.get("failed"):
            raise Failure(f"{self.cluster.name} did not acknowledge {row['failed']} records")
        # Java's compilers finish eventually, so their time is no cost of the load.
        if row["compilers_cpu_s"]:
            row["compilers_percent"] = 100 * row["compilers_cpu_s"] / row["server_cpu_s"]
        row["server_cpu_s"] -= row["compilers_cpu_s"]
        row["brokers_cpu_s"] -= row["brokers_compilers_cpu_s"]
        # The machine's clock is the coarser one, and cannot truly show less than the servers'.
        rest = row["busy_s"] - row["load_cpu_s"] - row["bystanders_cpu_s"] - row["compilers_cpu_s"]
        row["machine_cpu_s"] = max(rest, row["server_cpu_s"])
        row["memory_mb"] = sum(map(machine.memory_mb, self.cluster.pids))
        row["broker_memory_mb"] = max(map(machine.memory_mb, self.cluster.brokers))
        return row

    def throughput(self, load):
        row = self.measure(load)
        return row | {"mb_s": row["mb"] / row["seconds"],
                      "mb_per_cpu": row["mb"] / row["server_cpu_s"],
                      "mb_per_machine_cpu": row["mb"] / row["machine_cpu_s"]}

    def steady(self, load):
        row = self.measure(load)
        cores = row["brokers_cpu_s"] / len(self.cluster.brokers) / row["wall_s"]
        return row | {"broker_cpu_percent": 100 * cores}


@dataclass
class Write:
    size: int
    client: dict = field(default_factory=dict)
    durabilities = ("page.cache", "flushed")

    def run(self, meter, durability, seconds, mb):
        with Topic(meter.cluster, PARTITIONS, durability) as topic:
            return meter.throughput(lambda: topic.burst(self.size, seconds, mb, self.client))


@dataclass
class Read:
    configs: dict = field(default_factory=dict)
    durabilities = ("page.cache",)

    def run(self, meter, durability, seconds, mb):
        with Topic(meter.cluster, 3, durability, self.configs) as topic:
            topic.burst(RECORD_BYTES, seconds, mb / 2, {})
            # Writing behind must not count as a cost of reading.
            machine.flush(meter.cluster.directory)
            return meter.throughput(lambda: topic.read(seconds))


@dataclass
class Latency:
    client: dict
    durabilities = ("page.cache", "flushed")

    def run(self, meter, durability, seconds, _mb):
        with Topic(meter.cluster, PARTITIONS, durability) as topic:
            with topic.stream(1000, seconds, client=self.client, paused=True) as stream:
                row = meter.steady(stream.result)
        return row | {"records_per_cpu": row["records"] / row["server_cpu_s"]}


@dataclass
class Transactions:
    producers: int
    durabilities = ("page.cache", "flushed")

    def run(self, meter, durability, seconds, _mb):
        with Topic(meter.cluster, PARTITIONS, durability) as topic:
            with topic.transactions(self.producers, seconds) as producers:
                row = meter.measure(producers.result)
        return row | {"commits_s": row["records"] / row["seconds"],
                      "commits_per_cpu": row["records"] / row["server_cpu_s"]}


class HighestRate:
    durabilities = ("page.cache", "flushed")

    def run(self, meter, durability, seconds, _mb):
        def holds(rate):
            with topic.stream(rate, seconds / 3, client=ONE_PER_REQUEST,
                              options=["-q", P99_MAX_MS]) as stream:
                result = stream.result()
            trials.append([round(rate), result["p99_ms"]])
            return not result["failed"] and result["p99_ms"] < P99_MAX_MS

        trials = []
        with Topic(meter.cluster, PARTITIONS, durability) as topic:
            # One pause of the machine fails so short a trial, so a rate gets a second one.
            rate = highest(lambda rate: holds(rate) or holds(rate), time.monotonic() + 5 * seconds)
        return {"highest_rate": rate, "trials": trials}


def highest(holds, deadline):
    """Doubles or halves a rate, then bisects to within 10 %. Returns 0 if none held."""
    held, failed, rate = 0, 0, 2000
    while rate > 100 and time.monotonic() < deadline:
        held, failed = (rate, failed) if holds(rate) else (held, rate)
        if not (held and failed):
            rate = 2 * held or failed / 2
        elif failed > 1.1 * held:
            rate = (held * failed) ** 0.5
        else:
            break
    return held


class SystemCalls:
    durabilities = ("page.cache", "flushed")

    def run(self, meter, durability, seconds, _mb):
        with Topic(meter.cluster, 1, durability) as topic:
            return syscalls.per_write(topic, seconds)


class Idle:
    durabilities = ("page.cache",)

    def run(self, meter, _durability, seconds, _mb):
        def rest():
            time.sleep(seconds)
            return {}

        return meter.steady(rest)


CELLS = {
    "write-100": Write(100),
    "write-1k": Write(1024),
    "write-10k": Write(10240),
    "requests-16k": Write(1024, {"batch.size": 16384, "queue.buffering.max.kbytes": 16384}),
    "acks-1": Write(1024, {"acks": 1}),
    "read": Read(),
    "closed-read": Read({"segment.bytes": 8 << 20}),
    "latency": Latency(ONE_PER_REQUEST),
    "latency-5ms": Latency({"linger.ms": 5}),
    "syscalls": SystemCalls(),
    "highest-rate": HighestRate(),
    "txn-1": Transactions(1),
    "txn-10": Transactions(10),
    "idle": Idle(),
}
SECURED = {f"secured-{name}": CELLS[name]
           for name in ("write-1k", "read", "latency", "latency-5ms")}
CELLS |= SECURED


def warm_up_loads(names):
    """The loads that make Java compile what these cells call."""
    cells = [CELLS[name] for name in names]
    loads = [cell for cell in cells if isinstance(cell, (Write, Read, Latency, Transactions))]
    if any(isinstance(cell, (Latency, HighestRate, SystemCalls)) for cell in cells):
        # Java compiles what is called often, so small requests also come as fast as they can.
        flood = Write(RECORD_BYTES, ONE_PER_REQUEST | {"queue.buffering.max.messages": 30})
        loads = [flood, *loads, flood]
    return loads
