"""What Linux counts, and what this machine can do at most. A MB is a million bytes."""

import contextlib
import mmap
import os
import resource
import tempfile
import time
from pathlib import Path

from program import Failure, output

MB_PER_MIB = 1.048576
# STREAM of chaos-tests/bench/src/limits.rs.
LIMITS_STREAM_MB = 256 * MB_PER_MIB


def cpu_seconds(pid):
    """Of all threads, to the nanosecond: the clock that clock_getcpuclockid(3) names."""
    try:
        return time.clock_gettime(~pid << 3 | 2)
    except OSError:
        raise Failure(f"server process {pid} has ended") from None


def compiler_threads(pid):
    """The directories in /proc of Java's just-in-time compilers."""
    threads = []
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if (thread / "comm").read_text().startswith(("C1 Compiler", "C2 Compiler")):
                threads.append(thread)
    return threads


def thread_cpu_seconds(thread):
    user, system = (thread / "stat").read_text().rpartition(")")[2].split()[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def children_cpu_seconds():
    """Of the children that have ended."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def busy_seconds():
    """Of all cores, from an arbitrary start. Idle time is clocked; busy time is only sampled."""
    return time.monotonic() * os.cpu_count() - idle_seconds() - stolen_seconds()


def idle_seconds():
    """Of all cores, from an arbitrary start. Waiting for the disk counts as idle."""
    ticks = Path("/proc/stat").read_text().split()
    return (int(ticks[4]) + int(ticks[5])) / os.sysconf("SC_CLK_TCK")


def stolen_seconds():
    """What the host of a virtual machine gave to others, from an arbitrary start."""
    return int(Path("/proc/stat").read_text().split()[8]) / os.sysconf("SC_CLK_TCK")


def memory_mb(pid, field="VmRSS"):
    for line in Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith(field):
            return int(line.split()[1]) * 1024 / 1e6
    raise Failure(f"server process {pid} has ended")


def warm_memory(stream_mb):
    """Touches and frees room for three copies. A virtual machine may hand free memory back to its
    host, and whoever writes to it next is charged for getting it again."""
    free = os.sysconf("SC_AVPHYS_PAGES") * mmap.PAGESIZE
    size = min(int(3.5 * stream_mb * 1e6), free // 2)
    with mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE) as memory:
        with contextlib.suppress(OSError):
            memory.madvise(mmap.MADV_HUGEPAGE)
        for at in range(0, size, mmap.PAGESIZE):
            memory[at] = 1


def limit(programs, scratch, name):
    """One figure of `bench limits`, in MB of the stream, of which three copies are made."""
    flush(scratch)
    warm_memory(LIMITS_STREAM_MB)
    with tempfile.TemporaryDirectory(dir=scratch) as directory:
        before = children_cpu_seconds()
        _, mib, unit = output(programs / "bench", "limits", directory, name).split()
        cpu = children_cpu_seconds() - before
    if unit == "MiB/CPU-s":
        return {"mb_per_cpu": float(mib) * MB_PER_MIB}
    return {"mb_s": float(mib) * MB_PER_MIB, "mb_per_cpu": LIMITS_STREAM_MB / cpu}


def small_write_limit(programs, scratch, name):
    """The figures of `bench limits` for one small write, or none if its release lacks them."""
    flush(scratch)
    with tempfile.TemporaryDirectory(dir=scratch) as directory:
        try:
            lines = output(programs / "bench", "limits", directory, name).splitlines()
        except Failure as problem:
            if "there is no limit called" in str(problem):
                return {}
            raise
    figures = ("records_per_cpu", "p50_ms", "p99_ms", "p999_ms")
    return {figure: float(line.split()[1]) for figure, line in zip(figures, lines, strict=True)}


def wait_limit(programs: Path, scratch: Path, name: str) -> dict[str, float]:
    """The median time of one bare sync or round trip, at 50 a second."""
    flush(scratch)
    with tempfile.TemporaryDirectory(dir=scratch) as directory:
        return {"p50_ms": float(output(programs / "bench", "limits", directory, name).split()[1])}


def flush(directory):
    """Waits until the file system has written all that it owes."""
    output("sync", "--file-system", directory)


def evict(directory):
    """Drops the files below a directory from the page cache, as far as they are on the disk."""
    for path in filter(Path.is_file, directory.rglob("*")):
        with path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def description(directory):
    system = output("df", "--output=fstype", directory).split()[-1]
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 1e9
    return f"{time.strftime('%F')}, {os.cpu_count()} cores, {memory:.0f} GB, {system}"
