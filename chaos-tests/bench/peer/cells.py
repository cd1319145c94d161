"""The cells of the table: a load each, and what a cluster spends on it."""

import time
from dataclasses import dataclass, field

import machine
from load import RECORD_BYTES, Topic
from program import Failure

PARTITIONS = 12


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
        # The machine's clock is the coarser one, and cannot truly show less than the servers'.
        rest = row["busy_s"] - row["load_cpu_s"] - row["bystanders_cpu_s"]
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


class Read:
    durabilities = ("page.cache",)

    def run(self, meter, durability, seconds, mb):
        with Topic(meter.cluster, 3, durability) as topic:
            topic.burst(RECORD_BYTES, seconds, mb / 2, {})
            # Writing behind must not count as a cost of reading.
            machine.flush(meter.cluster.directory)
            return meter.throughput(lambda: topic.read(seconds))


@dataclass
class Latency:
    linger_ms: int
    durabilities = ("page.cache", "flushed")

    def run(self, meter, durability, seconds, _mb):
        with Topic(meter.cluster, PARTITIONS, durability) as topic:
            with topic.stream(1000, seconds, self.linger_ms) as stream:
                return meter.steady(stream.result)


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
    "latency": Latency(0),
    "latency-5ms": Latency(5),
    "idle": Idle(),
}
