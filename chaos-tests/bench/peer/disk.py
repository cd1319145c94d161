"""Gives each broker of a cluster an emulated disk of its own, through disk.c."""

import shlex
import struct
from dataclasses import dataclass
from pathlib import Path

from program import HERE, output

# The state file holds these, then the count of syncs.
SETTINGS = struct.Struct("qqq")


@dataclass(frozen=True)
class Disk:
    sync_ms: float = 0
    operations_s: float = float("inf")
    # Added to the syncs of segments, which slows the journal's reclaim.
    segment_extra_ms: float = 0

    def apply(self, cluster: Path) -> None:
        """Until this is called syncs take no time, so that topics are created quickly."""
        nanoseconds = self.sync_ms * 1e6, 1e9 / self.operations_s, self.segment_extra_ms * 1e6
        for path in state_files(cluster):
            with path.open("r+b") as state:
                state.write(SETTINGS.pack(*map(int, nanoseconds)))


def state_files(cluster: Path) -> list[Path]:
    return [cluster / f"broker-{n}/broker.properties.disk" for n in (1, 2, 3)]


def syncs(cluster: Path) -> int:
    """Returns the syncs of all brokers so far."""
    states = (path.read_bytes() for path in state_files(cluster))
    return sum(struct.unpack_from("q", state, SETTINGS.size)[0] for state in states)


def wrap(programs: Path, directory: Path) -> Path:
    """Makes `directory` a BIN_DIR for cluster.sh whose brokers run on emulated disks."""
    broker, emulator = directory / "kuorum-broker", directory / "disk"
    if not broker.exists():
        directory.mkdir(exist_ok=True)
        output("gcc", "-std=gnu23", "-O2", "-o", emulator, HERE / "disk.c")
        for name in ("kuorum", "kuorum-controller"):
            (directory / name).symlink_to(programs / name)
        wrapper, real = shlex.quote(str(emulator)), shlex.quote(str(programs / broker.name))
        # cluster.sh passes `VERB --config FILE`.
        broker.write_text(f'#!/bin/sh\nexec {wrapper} "$3.disk" {real} "$@"\n')
        broker.chmod(0o755)
    return directory
