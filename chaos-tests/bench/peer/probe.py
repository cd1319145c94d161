"""A bare loop of 4 KiB and fdatasync: it tells a stall of the disk from a stall of a broker."""

import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from load import GAP_MS

PACE_S = 0.02


class SyncProbe:
    def __init__(self, directory):
        self.path = directory / "probe"
        self.longest_ms, self.stalls = 0, []
        self.stopped = threading.Event()

    def __enter__(self):
        self.loop = ThreadPoolExecutor(1).submit(self.run)
        return self

    def __exit__(self, *_):
        self.stopped.set()
        self.loop.result(300)

    def run(self):
        with self.path.open("wb", buffering=0) as file:
            while not self.stopped.wait(PACE_S):
                at, start = time.time(), time.monotonic()
                file.write(b"x" * 4096)
                os.fdatasync(file)
                took_ms = (time.monotonic() - start) * 1e3
                self.longest_ms = max(self.longest_ms, took_ms)
                if took_ms > GAP_MS:
                    self.stalls.append({"at": at, "ms": took_ms})

    def summary(self):
        return (f"Bare 4 KiB fdatasync meanwhile: longest {self.longest_ms:.0f} ms, "
                f"{len(self.stalls)} over {GAP_MS} ms.")
