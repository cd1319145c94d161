"""What three brokers ask of the disk in a long run, asked without them."""

import os
import time
from collections import deque
from concurrent.futures import ThreadPoolExecutor

# As in broker/storage: WRITE_BEHIND_BYTES, and the STEP of reclaim.
STEP = 4 << 20


def write(directory, mb_s, seconds, partitions, retention):
    """Returns the MB/s of the slowest of three writers."""
    stop = time.monotonic() + seconds
    with ThreadPoolExecutor(3) as pool:
        writers = [Writer(directory / f"bare-{n}", retention) for n in range(3)]
        runs = [pool.submit(writer.run, mb_s, stop, partitions) for writer in writers]
        try:
            return min(run.result() for run in runs)
        finally:
            for writer in writers:
                writer.is_stopped = True


class Writer:
    """Appends to a segment of each partition in turn, and frees old ones as fast as it writes."""

    def __init__(self, directory, retention):
        directory.mkdir()
        self.directory, self.is_stopped = directory, False
        self.steps = max(1, retention["segment.bytes"] // STEP)
        self.kept = retention["retention.bytes"] // retention["segment.bytes"]

    def run(self, mb_s, stop, partitions):
        start, chunk, written, done = time.monotonic(), os.urandom(STEP), deque(), 0
        while time.monotonic() < stop and not self.is_stopped:
            turn, partition = divmod(done, partitions)
            path = self.directory / f"{partition}-{turn // self.steps}"
            with path.open("ab") as segment:
                segment.write(chunk)
                os.fdatasync(segment)
            written.append(path)
            if len(written) > (self.kept + 1) * self.steps * partitions:
                oldest = written.popleft()
                os.truncate(oldest, oldest.stat().st_size - STEP)
            done += 1
            time.sleep(max(0, start + done * STEP / 1e6 / mb_s - time.monotonic()))
        return done * STEP / 1e6 / (time.monotonic() - start)
