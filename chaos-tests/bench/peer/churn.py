"""Short-lived groups, transactional ids and topics on a combined node. Fails if it grows."""

import contextlib
import struct
import time
from argparse import Namespace
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median

import machine
from node import Node
from program import say
from report import print_table
from short_lived import JOBS, PARTITIONS, SHARED, Client, Refused

PER_MINUTE = {"groups": 150, "transactions": 135, "topics": 30}
# Clients that run at once, so that a slow node does not lower the rate.
CLIENTS = 16
SETTINGS = (
    "offsets.retention.minutes=1 offsets.retention.check.interval.ms=10000 "
    "transactional.id.expiration.ms=60000 producer.id.expiration.ms=60000 "
    "transaction.remove.expired.transaction.cleanup.interval.ms=10000 "
    # The defaults of a real cluster, which a development node lowers.
    "offsets.topic.num.partitions=50 transaction.state.log.num.partitions=50")
# Only anonymous memory is judged. The rest is mostly the program's code, which hides growth.
JUDGED = "anonymous, MB"
# A deleted topic stays in the controller's bounded histories, such as the events and the traffic
# rates. At the default rate they take hours to fill, so their growth is not a leak.
HISTORY_MB_PER_TOPIC = 0.003
TOPICS_TO_FILL_HISTORIES = 15_000
Sample = dict[str, float]


def churn(options: Namespace, pid: int, rates: dict[str, float]) -> list[Sample]:
    """Starts the clients as they become due, and samples the node once a second."""
    samples: list[Sample] = []
    started: Counter[str] = Counter()
    done: dict[str, list[int]] = {kind: [] for kind in rates}

    def work(kind: str, number: int) -> None:
        try:
            with contextlib.closing(Client(options.port, f"churn-{kind}-{number}")) as client:
                JOBS[kind](client, number)
            done[kind].append(number)
        except (Refused, OSError, struct.error) as problem:
            say(f"{kind} {number}: {problem}")

    pool, start = ThreadPoolExecutor(CLIENTS), time.monotonic()
    try:
        while (minutes := (time.monotonic() - start) / 60) < options.minutes:
            for kind, rate in rates.items():
                while started[kind] < rate * minutes:
                    pool.submit(work, kind, started[kind])
                    started[kind] += 1
            while len(samples) < minutes * 60:
                samples.append(measure(pid) | {kind: len(done[kind]) for kind in rates})
                if len(samples) % 60 == 0:
                    figures = "; ".join(f"{name} {n:.5g}" for name, n in samples[-1].items())
                    say(f"minute {len(samples) // 60}: {figures}")
            time.sleep(0.2)
    except KeyboardInterrupt:
        pass
    finally:
        pool.shutdown(cancel_futures=True)
    return samples


def measure(pid: int) -> Sample:
    return {JUDGED: machine.memory_mb(pid, "RssAnon") + machine.memory_mb(pid, "VmSwap"),
            "resident, MB": machine.memory_mb(pid),
            "threads": len(list(Path(f"/proc/{pid}/task").iterdir())),
            "open files": len(list(Path(f"/proc/{pid}/fd").iterdir()))}


def summary(samples: list[Sample]) -> Sample:
    """The clients that finished per minute, and the medians of the other figures."""
    first, last = samples[0], samples[-1]
    return {name: (last[name] - first[name]) * 60 / (len(samples) - 1) if name in JOBS
            else median(sample[name] for sample in samples) for name in first}


def history_mb(samples: list[Sample]) -> float:
    """The memory that the histories of deleted topics may take in the middle of the samples."""
    topics = samples[len(samples) // 2].get("topics", 0)
    return HISTORY_MB_PER_TOPIC * min(topics, TOPICS_TO_FILL_HISTORIES)


def run(options: Namespace, scratch: Path) -> list[str]:
    rates = {kind: PER_MINUTE[kind] * options.speed for kind in options.churn or PER_MINUTE}
    with Node(options, scratch, SETTINGS) as node:
        node.topic(SHARED, PARTITIONS)
        print(f"{machine.description(scratch)}: the node is process {node.pid}.", flush=True)
        samples = churn(options, node.pid, rates)
    length = len(samples) // 4
    if length < 2:
        return ["the run was too short to judge memory"]
    periods = [samples[n * length:(n + 1) * length] for n in range(4)]
    quarters = [summary(period) for period in periods]
    print_table(f"Medians, and clients per minute, over {len(samples) / 60:.0f} minutes",
                ["quarter", *quarters[0]],
                [[n, *(f"{figure:.1f}" for figure in quarter.values())]
                 for n, quarter in enumerate(quarters, 1)])
    early, late = quarters[1][JUDGED], quarters[3][JUDGED]
    limit = 1.1 * early + history_mb(periods[3]) - history_mb(periods[1])
    print(f"\nAnonymous memory, last quarter against the second: {late / early - 1:+.1%}. "
          f"The limit is {limit / early - 1:+.1%}.")
    held = summary(samples[length:])
    problems = [f"only {held[kind]:.0f} of {rate:.0f} {kind} a minute finished"
                for kind, rate in rates.items() if held[kind] < 0.95 * rate]
    if late > limit:
        problems.append(f"the node grew from {early:.1f} to {late:.1f} MB")
    return problems
