"""Other people's servers, as child processes that end with the test."""

import os
import re
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Self

from waiting import wait_for

WORK = Path(os.environ["WORK"]).resolve()
START_TIMEOUT = 300


def install(name: str) -> None:
    script = Path(__file__).parents[1] / "install.sh"
    subprocess.run([script, name], env=os.environ | {"CONFORMANCE_DIR": str(WORK)}, check=True)


def java(jars: str, needs_older_jdk: bool = False) -> list[str]:
    """The command that runs a class of `jars`, which are fetched on first use."""
    install(jars)
    program = "java"
    if needs_older_jdk:
        install("older-jdk")
        program = str(WORK / "older-jdk/bin/java")
    folder = WORK / f"{jars}-jars"
    # SLF4J takes the first binding on the class path, and some releases bring another.
    [logger] = folder.glob("slf4j-simple-*")
    # The processes live too briefly to repay Java's optimising compiler.
    options = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xms128m", "-Xmx768m"]
    return [program, *options, "-cp", f"{logger}:{folder}/*"]


class Server:
    """A program that serves once its log matches `ready`."""

    def __init__(self, command: Sequence[str | Path], log: Path, ready: str) -> None:
        self.command, self.log, self.ready = command, log, ready.encode()
        self.process: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def start(self) -> None:
        with self.log.open("ab") as log:
            earlier = log.tell()
            # Linux shares the CPU by session, and each of Kuorum's processes has its own.
            self.process = process = subprocess.Popen(
                self.command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

        def is_ready() -> bool:
            if re.search(self.ready, self.log.read_bytes()[earlier:]):
                return True
            assert process.poll() is None, f"it did not start: see {self.log}"
            return False

        try:
            wait_for(f"{self.ready!r} in {self.log}", is_ready, timeout=START_TIMEOUT, interval=0.3)
        except BaseException:
            self.kill()
            raise

    def stop(self) -> None:
        assert self.process
        self.process.terminate()
        self.process.wait(START_TIMEOUT)

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()
