"""What the disk and the cores did meanwhile: it tells their stalls from those of a broker."""

import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import machine
from load import GAP_MS

PACE_S = 0.02


def seconds_between(start, end):
    """The seconds of the wall clock that this time touches."""
    return range(int(start), int(end) + 1)


class SyncProbe:
    """A bare loop of 4 KiB and fdatasync."""

    def __init__(self, directory, pace_s=PACE_S):
        self.path, self.pace_s = directory / "probe", pace_s
        self.longest_ms, self.stalls = 0, []
        # By second of the wall clock. A sync counts in each second that it spans.
        self.slowest_ms = {}
        self.stopped = threading.Event()

    def __enter__(self):
        self.loop = ThreadPoolExecutor(1).submit(self.run)
        return self

    def __exit__(self, *_):
        self.stopped.set()
        self.loop.result(300)

    def run(self):
        with self.path.open("wb", buffering=0) as file:
            while not self.stopped.wait(self.pace_s):
                at, start = time.time(), time.monotonic()
                file.write(b"x" * 4096)
                os.fdatasync(file)
                took_ms = (time.monotonic() - start) * 1e3
                self.longest_ms = max(self.longest_ms, took_ms)
                for second in seconds_between(at, at + took_ms / 1e3):
                    self.slowest_ms[second] = max(self.slowest_ms.get(second, 0), took_ms)
                if took_ms > GAP_MS:
                    self.stalls.append({"at": at, "ms": took_ms})

    def summary(self):
        return (f"Bare 4 KiB fdatasync meanwhile: longest {self.longest_ms:.0f} ms, "
                f"{len(self.stalls)} over {GAP_MS} ms.")


class CoreProbe:
    """How much of the cores was idle and how much the host took, between two samples."""

    def __init__(self):
        self.samples = []
        self.sample()

    def sample(self):
        self.samples.append((time.time(), machine.idle_seconds(), machine.stolen_seconds()))

    def percent(self, start, end):
        """Idle and stolen, over the samples that enclose these times."""
        first = max((s for s in self.samples if s[0] <= start), default=self.samples[0])
        last = min((s for s in self.samples if s[0] >= end), default=self.samples[-1])
        seconds, idle, stolen = (after - before for before, after in zip(first, last))
        whole = seconds * os.cpu_count()
        return [f"{100 * part / whole:.0f}" if whole else "–" for part in (idle, stolen)]
