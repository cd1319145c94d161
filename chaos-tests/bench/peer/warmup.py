"""Warms Kafka with the loads that will be measured, until their cost stops falling."""

import json
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from statistics import median
from typing import Any

from program import say

Row = dict[str, Any]

WINDOW = 3
FALL_MAX = 0.03
# On busy cores the cost can stay level for minutes while the compilers work through their queue.
COMPILERS_MAX_PERCENT = 5
FAILURES_MAX = 3
TRIALS_FILE = "warm-up.json"


def cost_us(trial: Row) -> float:
    """Returns the CPU time per record, including Java's compilers."""
    return float(1e6 * (trial["server_cpu_s"] + trial["compilers_cpu_s"]) / trial["records"])


def is_warm(trials: Sequence[Row]) -> bool:
    if len(trials) < 2 * WINDOW:
        return False
    earlier, latest = trials[-2 * WINDOW:-WINDOW], trials[-WINDOW:]
    fall = 1 - median(map(cost_us, latest)) / median(map(cost_us, earlier))
    compilers: float = median(trial.get("compilers_percent", 0) for trial in latest)
    return fall < FALL_MAX and compilers < COMPILERS_MAX_PERCENT


def forget(directory: Path) -> None:
    """Makes the next run warm this Kafka again."""
    (directory / TRIALS_FILE).unlink(missing_ok=True)


def warm(
    directory: Path, cells: Sequence[str], cap_s: float, run: Callable[[str], Row]
) -> dict[str, Row]:
    """Returns how far each cell got. The trials are stored in Kafka's directory, so a later run
    on the same processes continues from them."""
    path = directory / TRIALS_FILE
    trials: dict[str, list[Row]] = {cell: [] for cell in cells}
    if path.exists():
        trials |= json.loads(path.read_text())
    failures = dict.fromkeys(cells, 0)
    deadline = time.monotonic() + cap_s
    while time.monotonic() < deadline:
        cold = [c for c in cells if not is_warm(trials[c]) and failures[c] < FAILURES_MAX]
        if not cold:
            break
        cell = min(cold, key=lambda cell: len(trials[cell]))
        trial = run(cell)
        if "error" in trial:
            failures[cell] += 1
            say(f"warming kafka, {cell}: {trial['error']}")
            continue
        trials[cell].append(trial)
        path.write_text(json.dumps(trials))
        say(f"{time.strftime('%T')} warming kafka, {cell}: {cost_us(trial):,.1f} µs of CPU per "
            f"record, {trial.get('compilers_percent', 0):.0f} % of it for compiling")
    reached = {}
    for cell in cells:
        seconds, done = sum(trial["seconds"] for trial in trials[cell]), is_warm(trials[cell])
        reached[cell] = {"warm": done, "warm_s": seconds}
        say(f"kafka is {'warm' if done else 'NOT WARM'} after {seconds:.0f} s of {cell}")
    return reached
