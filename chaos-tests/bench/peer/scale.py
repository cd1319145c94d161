#!/usr/bin/env python3
"""What grows with a large broker, at two sizes ten apart. Judged by counts and CPU time."""

import argparse
import resource
import time
from pathlib import Path

import machine
import program
import scale_background
import scale_clients
import scale_health
import scale_storage
from program import FAILURES, say
from report import number, print_table
from scale_row import FACTOR, Figure, Row

ROWS = {row.name: row for module in (scale_storage, scale_health, scale_clients, scale_background)
        for row in module.ROWS}


def rows(text: str) -> list[Row]:
    if unknown := [name for name in text.split(",") if name not in ROWS]:
        raise argparse.ArgumentTypeError(f"{unknown[0]!r} is none of: {', '.join(ROWS)}")
    return [ROWS[name] for name in text.split(",")]


def parse() -> argparse.Namespace:
    parser: argparse.ArgumentParser = program.parser(__doc__, port=24500)
    parser.set_defaults(data=Path("/dev/shm"))
    parser.add_argument("--rows", type=rows, default=",".join(ROWS), help="what to measure")
    return parser.parse_args()


def judge(small: Figure, large: Figure) -> tuple[str, bool]:
    """Returns a figure's limit as text, and whether both sizes keep it."""
    if large.at_most is not None:
        return f"at most {number(large.at_most)}", max(small.value, large.value) <= large.at_most
    if large.growth is not None:
        return f"grows at most {large.growth:g}×", large.value <= large.growth * small.value
    return "–", True


def run(row: Row, options: argparse.Namespace, scratch: Path) -> list[str]:
    """Prints the row's table, and returns what is wrong."""
    sizes, began = (row.large // FACTOR, row.large), time.monotonic()
    say(f"{row.name}…")
    results = []
    for size in sizes:
        try:
            results.append(row.measure(options, scratch, size))
        except FAILURES as problem:
            return [f"{row.name}, {size:,} {row.unit}: {problem}"]
    lines, problems = [], []
    for small, large in zip(*results, strict=True):
        limit, is_kept = judge(small, large)
        values = number(small.value), number(large.value)
        lines.append([large.name, *values, limit, "" if is_kept else "FAILED"])
        if not is_kept:
            problems.append(f"{row.name}: {large.name}: {' and '.join(values)}; limit: {limit}")
    print_table(f"{row.name} ({time.monotonic() - began:.0f} s)",
                ["", *(f"{size:,} {row.unit}" for size in sizes), "Limit", ""], lines)
    return problems


def main(options: argparse.Namespace, scratch: Path) -> list[str]:
    _, open_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (open_files, open_files))
    print(f"{machine.description(scratch)}, {open_files:,} open files, {options.bin}")
    problems: list[str] = []
    try:
        for row in options.rows:
            problems += run(row, options, scratch)
    except KeyboardInterrupt:
        problems.append("interrupted")
    return problems


if __name__ == "__main__":
    program.run(main, parse())
