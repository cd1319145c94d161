#!/usr/bin/env python3
"""Draws the headline results of comparison.py as an SVG bar chart."""

import argparse
import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import median
from typing import Any

Row = dict[str, Any]


@dataclass(frozen=True)
class Series:
    label: str
    style: str
    cluster: str
    durability: str


@dataclass(frozen=True)
class Panel:
    title: str
    # None takes the measurements of all cells that Kafka ran.
    cell: str | None
    figure: str
    unit: str
    higher_is_better: bool


KAFKA = Series("Kafka", "kafka", "kafka", "page.cache")
SERIES = (
    KAFKA,
    Series("Kuorum", "cached", "kuorum", "page.cache"),
    Series("Kuorum, fsync", "flushed", "kuorum", "flushed"),
)
PANELS = (
    Panel("Keyed writes per CPU-second", "latency", "records_per_cpu", "records", True),
    Panel("Bulk writes of 1 KiB records", "write-1k", "mb_s", "MB/s", True),
    Panel("Reading", "read", "mb_s", "MB/s", True),
    Panel("Memory of the six servers", None, "memory_mb", "MB", False),
)

MARGIN, HEADER, PANEL_WIDTH, PANEL_HEIGHT = 24, 76, 410, 112
LABEL_WIDTH, LONGEST_BAR, BAR_PITCH = 104, 196, 22
# The chart has its own background, so it stays readable if a page's theme is not the system's.
STYLE = """
text { font: 13px system-ui, "DejaVu Sans", sans-serif; fill: #1f2328 }
.title { font-weight: 600 } .heading { font-size: 17px; font-weight: 600 }
.note { font-size: 11px; fill: #59636e } .page { fill: #ffffff; stroke: #d1d9e0 }
.kafka { fill: #8c959f } .cached { fill: #54aeff } .flushed { fill: #0969da }
@media (prefers-color-scheme: dark) {
  text { fill: #f0f6fc } .note { fill: #9198a1 } .page { fill: #0d1117; stroke: #3d444d }
  .kafka { fill: #768390 } .cached { fill: #a5d6ff } .flushed { fill: #388bfd }
}
"""


def medians(rows: Sequence[Row], panel: Panel) -> dict[Series, float]:
    """Returns the panel's median for each series that was measured."""
    found = {}
    on_kafka = {row["cell"] for row in rows if row["cluster"] == KAFKA.cluster}
    cells = {panel.cell} if panel.cell else on_kafka
    for series in SERIES:
        sample = [
            row[panel.figure]
            for row in rows
            if panel.figure in row
            and (row["cluster"], row.get("durability")) == (series.cluster, series.durability)
            and row["cell"] in cells
        ]
        if sample:
            found[series] = median(sample)
    return found


def number(value: float) -> str:
    return f"{value:,.0f}" if value >= 10 else f"{value:.1f}"


def text(x: float, y: float, style: str, content: str, anchor: str = "start") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" class="{style}" text-anchor="{anchor}">{content}</text>'


def draw_panel(x: int, y: int, panel: Panel, values: dict[Series, float]) -> Iterator[str]:
    yield text(x, y + 14, "title", panel.title)
    direction = "higher" if panel.higher_is_better else "lower"
    yield text(x + PANEL_WIDTH - 36, y + 14, "note", f"{direction} is better", "end")
    for line, (series, value) in enumerate(values.items()):
        left, top = x + LABEL_WIDTH, y + 26 + line * BAR_PITCH
        width = LONGEST_BAR * value / max(values.values())
        label = f"{number(value)} {panel.unit}"
        if panel.higher_is_better and series != KAFKA:
            label = f"{number(value / values[KAFKA])}×"
        yield text(left - 8, top + 13, "label", series.label, "end")
        yield f'<rect x="{left}" y="{top}" width="{width:.1f}" height="16" class="{series.style}"/>'
        yield text(left + width + 6, top + 13, "label", label)


def draw(rows: Sequence[Row]) -> str | None:
    """Returns the chart, or None if no panel has measurements of both Kafka and Kuorum."""
    measured = [(panel, medians(rows, panel)) for panel in PANELS]
    panels = [(panel, found) for panel, found in measured if found.get(KAFKA) and len(found) > 1]
    if not panels:
        return None
    width = 2 * PANEL_WIDTH + MARGIN
    height = HEADER + (len(panels) + 1) // 2 * PANEL_HEIGHT
    title = "Kuorum beside Apache Kafka"
    drawn = {panel.cell for panel, _ in panels}
    if any(row.get("warm") is False for row in rows if row["cell"] in drawn):
        title += ", which was not fully warm"
    note = (
        "Three brokers, three replicas, acks=all. Only fsync, Kuorum's default, waits for the "
        "disks. Each panel has its own scale."
    )
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" '
        f'viewBox="0 0 {width} {height}" role="img">',
        f"<title>{title}</title>",
        f"<style>{STYLE}</style>",
        f'<rect x="0.5" y="0.5" width="{width - 1}" height="{height - 1}" rx="6" class="page"/>',
        text(MARGIN, 34, "heading", title),
        text(MARGIN, 54, "note", note),
    ]
    for index, (panel, values) in enumerate(panels):
        line, column = divmod(index, 2)
        x, y = MARGIN + column * PANEL_WIDTH, HEADER + line * PANEL_HEIGHT
        parts += draw_panel(x, y, panel, values)
    return "\n".join([*parts, "</svg>\n"])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("results", type=Path, help="the .jsonl file that comparison.py wrote")
    parser.add_argument("chart", type=Path, help="the SVG file to write")
    options = parser.parse_args()
    try:
        lines = options.results.read_text(encoding="utf-8").splitlines()
        chart = draw([json.loads(line) for line in lines if line])
        if chart is None:
            parser.error(f"{options.results} has no load that ran on both Kafka and Kuorum")
        options.chart.write_text(chart, encoding="utf-8")
    except OSError as error:
        parser.error(str(error))
    except json.JSONDecodeError as error:
        parser.error(f"{options.results} has a line that is not JSON: {error}")
    except (KeyError, TypeError, UnicodeDecodeError):
        parser.error(f"{options.results} does not hold results of comparison.py")


if __name__ == "__main__":
    main()
