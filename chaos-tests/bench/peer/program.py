"""What the three programs share: options, a scratch directory, and one way to end."""

import argparse
import contextlib
import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

from waiting import wait_for

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
WORK = Path(os.environ.get("BENCH_DIR", ROOT / ".bench")).resolve()
SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
# Leaves room for three clusters.
PORT_MAX = 65535 - 300


class Failure(Exception):
    """The measurement cannot go on."""


FAILURES = (Failure, OSError, subprocess.TimeoutExpired)


def positive(kind):
    def positive_number(text):
        if not kind(text) > 0:
            raise ValueError
        return kind(text)

    return positive_number


def count(text):
    if int(text) < 0:
        raise ValueError
    return int(text)


def port_number(text):
    if not 0 < int(text) <= PORT_MAX:
        raise argparse.ArgumentTypeError(f"{text} is not between 1 and {PORT_MAX}")
    return int(text)


def programs(text):
    if not (Path(text) / "kuorum-broker").is_file():
        raise argparse.ArgumentTypeError(f"there is no kuorum-broker in {text}")
    return Path(text).resolve()


def parser(description, port):
    made = argparse.ArgumentParser(
        description=description, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    built = os.environ.get("BIN_DIR", str(ROOT / "target/release"))
    made.add_argument("--bin", type=programs, default=built, help="Kuorum's programs and `bench`")
    made.add_argument("--data", type=Path, default=WORK, help="a directory on the disk to use")
    made.add_argument("--port", type=port_number, default=port, help="100 from here per cluster")
    made.add_argument("--set", default="", help='settings for Kuorum: "key=value …"')
    return made


def say(text):
    print(text, file=sys.stderr, flush=True)


def output(*command, timeout=300, env=None):
    words = [str(word) for word in command]
    done = subprocess.run(words, text=True, capture_output=True, timeout=timeout, env=env)
    if done.returncode:
        raise Failure(f"{' '.join(words[:2])}: exit {done.returncode}: {done.stderr.strip()}")
    return done.stdout


def await_line(log, text):
    """Returns the first line of a growing file that contains the text."""
    def find():
        lines = log.read_text(errors="replace").splitlines()
        return next((line for line in lines if text in line), None)

    return wait_for(f"{text!r} in {log}", find, timeout=60, interval=0.1, failure=Failure)


def share_session() -> None:
    """Keeps the servers and loads that start from now on in this process's session. Linux's
    autogroup scheduling divides the cores among sessions, and would wake an idle server sooner
    than a busy one, whatever their threads do."""
    os.environ["KEEP_SESSION"] = "1"


def detached() -> dict[str, Any]:
    """Returns the arguments of `Popen` that keep Ctrl-C at the terminal from a process."""
    return {"process_group": 0} if os.environ.get("KEEP_SESSION") else {"start_new_session": True}


@contextlib.contextmanager
def child(command, **how):
    """A process that ends with the block. Ctrl-C at the terminal does not reach it."""
    with subprocess.Popen(list(map(str, command)), **detached(), **how) as process:
        try:
            yield process
        finally:
            process.kill()


def interrupt(_number, _frame):
    # A second signal must not cut the cleaning short.
    for number in SIGNALS:
        signal.signal(number, lambda *_: None)
    raise KeyboardInterrupt


def run(main, options):
    """Calls `main(options, scratch)`, which returns what it found wrong, and exits."""
    for number in SIGNALS:
        signal.signal(number, interrupt)
    try:
        options.data.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(prefix="run-", dir=options.data) as scratch:
            problems = main(options, Path(scratch).resolve())
    except FAILURES as problem:
        problems = [problem]
    except KeyboardInterrupt:
        problems = ["interrupted"]
    sys.stdout.flush()
    for problem in problems:
        say(f"FAILED: {problem}")
    sys.exit(1 if problems else 0)
