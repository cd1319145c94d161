"""What the checks of the images and the chart share: commands, requirements and waits."""

import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import cast

import waiting

CHECKOUT = Path(__file__).resolve().parents[2]


class Failure(Exception):
    """A check has failed, or cannot run."""


def require(holds: object, message: str) -> None:
    if not holds:
        raise Failure(message)


def attempt(*command: str | Path, seconds: float = 300) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=seconds
    )


def run(*command: str | Path, seconds: float = 300) -> str:
    done = attempt(*command, seconds=seconds)
    line = " ".join(map(str, command))
    require(done.returncode == 0, f"{line} failed:\n{done.stdout}{done.stderr}")
    return done.stdout


def wait_for[T](
    what: str, probe: Callable[[], T | None], seconds: float = 120, interval: float = 0.2
) -> T:
    found = waiting.wait_for(
        what, probe, timeout=seconds, interval=interval, tolerate=(OSError,), failure=Failure
    )
    return cast(T, found)
