"""Measurements as Markdown: medians, spread, and ratios of medians."""

import time
from statistics import median

LIMITS = {"append-hop": "bare copying", "flushed-append": "flushed append",
          "replication": "bare replication", "flushed-replication": "bare replication, flushed"}
FIGURES = {
    "mb_s": "MB/s",
    "mb_per_cpu": "MB per CPU-second of the six servers",
    "mb_per_machine_cpu": "MB per CPU-second of the whole machine, without the load program",
    "trail_s": "Seconds that followers trail the last acknowledgement",
    "p50_ms": "Median latency at 1,000 writes/s, ms",
    "p99_ms": "p99 latency at 1,000 writes/s, ms",
    "broker_cpu_percent": "CPU of a broker, % of a core",
}
MEMORY = {"memory_mb": "six servers", "broker_memory_mb": "largest broker"}


def number(value):
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def clock(seconds):
    """In UTC, like the servers' logs."""
    return time.strftime("%T", time.gmtime(seconds)) + f".{int(seconds % 1 * 1000):03}"


def print_table(title, head, lines):
    if lines:
        print(f"\n### {title}\n")
        for line in (head, ["---"] * len(head), *lines):
            print("| " + " | ".join(map(str, line)) + " |")


def values(rows, figure, **wanted):
    return [row[figure] for row in rows if figure in row and wanted.items() <= row.items()]


def spread(sample):
    if len(sample) < 2:
        return number(sample[0]) if sample else "–"
    return f"{number(median(sample))} ({number(min(sample))}–{number(max(sample))})"


def ratio(ours, theirs):
    return f"{median(ours) / median(theirs):.3g}" if ours and theirs and median(theirs) else "–"


def compared(samples):
    return [*map(spread, samples), *(ratio(samples[0], other) for other in samples[1:])]


def limit_of(rows, figure, cell, durability):
    if cell == "read":
        return []
    if figure != "mb_s":
        bare = "flushed-replication" if durability == "flushed" else "replication"
        return values(rows, "mb_per_cpu", cell=bare)
    bounds = [values(rows, figure, cell="append-hop")]
    if durability == "flushed" and cell != "acks-1":
        bounds.append(values(rows, figure, cell="flushed-append"))
    return min(filter(None, bounds), key=median, default=[])


def print_comparison(rows, names):
    """The first of `names` is compared with the others. Kafka is always unflushed."""
    head = ["", *names, *(f"÷ {name}" for name in names[1:])]
    cells = dict.fromkeys((r["cell"], r["durability"]) for r in rows if r["cluster"] == names[0])
    for figure, title in FIGURES.items():
        has_limit = figure.startswith("mb_")
        lines = []
        for cell, durability in cells:
            samples = [values(rows, figure, cluster=name, cell=cell,
                              durability="page.cache" if name == "kafka" else durability)
                       for name in names]
            if not samples[0] or (figure == "trail_s" and cell != "acks-1"):
                continue
            label = cell if cell in ("read", "idle") else f"{cell}, {durability}"
            lines.append([label, *compared(samples)])
            if has_limit:
                lines[-1].append(ratio(samples[0], limit_of(rows, figure, cell, durability)))
        print_table(title, head + ["÷ limit"] if has_limit else head, lines)
    print_table("Resident memory at the end of each load, MB", head, [
        [label, *compared([values(rows, figure, cluster=name) for name in names])]
        for figure, label in MEMORY.items()])
    print_table("The machine's limits", ["", "MB/s", "MB per CPU-second"], [
        [label, *(spread(values(rows, figure, cell=cell)) for figure in ("mb_s", "mb_per_cpu"))]
        for cell, label in LIMITS.items() if values(rows, "mb_per_cpu", cell=cell)])
