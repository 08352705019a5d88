# SPDX-License-Identifier: Apache-2.0
"""usage: python3 test/bench/goals/size_chart.py REPORT.json >CHART.svg

Draws the rate of gets and puts, relative to Redis, over the size of the value. REPORT.json is from test/bench/languages.
Each setup and call has a panel, with a line for each language. Both axes are logarithmic."""

from __future__ import annotations

import json
import math
import sys
from pathlib import Path
from typing import Any

from chart import BLUE, GREY, INK, MARGIN, WIDTH, draw_document, draw_text

COLORS = {"C": GREY, "Python": BLUE, "JavaScript": "#d97706", "Go": "#009e73"}
SETUPS = {"plain": "in memory only", "production": "with two copies, a journal and TLS"}
KINDS = ("get", "put")
SIZE_TICKS = {16: "16 B", 100: "100 B", 1000: "1 KB", 10000: "10 KB", 100000: "100 KB", 1 << 20: "1 MiB"}
RATIO_TICKS = (0.125, 0.25, 0.5, 0.7, 1, 1.5, 2, 3, 4, 8)
PLOT_LEFT, PLOT_TOP, PLOT_WIDTH, PLOT_HEIGHT, PANEL_HEIGHT = 64, 120, 320, 180, 246  # in pixels
Row = dict[str, Any]


def draw_panel(rows: list[Row], left: float, top: float, lowest: float, highest: float) -> list[str]:
    def get_x(size: int) -> float:
        return round(left + PLOT_WIDTH * math.log(size / min(SIZE_TICKS), max(SIZE_TICKS) / min(SIZE_TICKS)), 1)

    def get_y(ratio: float) -> float:
        return round(top + PLOT_HEIGHT * math.log(highest / ratio, highest / lowest), 1)

    label = f'font-size="12" fill="{GREY}" text-anchor='
    shapes = [
        draw_text(get_x(size), top + PLOT_HEIGHT + 18, text, label + '"middle"') for size, text in SIZE_TICKS.items()
    ]
    for ratio in (tick for tick in RATIO_TICKS if lowest <= tick <= highest):
        shapes.append(f'<path d="M{left},{get_y(ratio)}h{PLOT_WIDTH}" stroke="{INK if ratio == 1 else "#d8dee4"}"/>')
        shapes.append(draw_text(left - 10, get_y(ratio) + 4, f"{ratio:g} ×", label + '"end"'))
    for index, (client, color) in enumerate(COLORS.items()):
        points = []
        for row in (row for row in rows if row["client"] == client):
            x, y = round(get_x(row["value_bytes"]) + 2 * index - 3, 1), get_y(row["ratio"])  # keeps the bars apart
            bar = f"M{x},{get_y(min(row['ratios']))}V{get_y(max(row['ratios']))}"
            shapes.append(f'<path d="{bar}" stroke="{color}" opacity="0.5"/>')
            shapes.append(f'<circle cx="{x}" cy="{y}" r="3" fill="{color}"/>')
            points.append(f"{x},{y}")
        shapes.append(f'<polyline points="{" ".join(points)}" fill="none" stroke="{color}" stroke-width="2"/>')
    return shapes


def draw_size_chart(report: dict[str, Any]) -> str:
    """Returns an SVG document."""
    rows = [row for row in report["rows"] if row["setup"] in SETUPS and row["kind"] in KINDS]
    ratios = [0.7, 2, *(ratio for row in rows for ratio in row["ratios"])]
    shapes, top = [], PLOT_TOP
    for index, (client, color) in enumerate(COLORS.items()):
        shapes.append(f'<path d="M{MARGIN + 125 * index},71h22" stroke="{color}" stroke-width="3"/>')
        shapes.append(draw_text(MARGIN + 125 * index + 28, 76, client))
    for setup in dict.fromkeys(row["setup"] for row in rows):
        for column, kind in enumerate(KINDS):
            left = PLOT_LEFT + column * (WIDTH - MARGIN) // 2
            panel = [row for row in rows if (row["setup"], row["kind"]) == (setup, kind)]
            shapes.append(draw_text(left, top - 12, f"{kind}, {SETUPS[setup]}", 'font-weight="bold"'))
            shapes += draw_panel(panel, left, top, min(ratios), max(ratios))
        top += PANEL_HEIGHT
    return draw_document(
        "mcomp's calls per second, relative to Redis, by the size of the value",
        f"Four processes, each with one call at a time. Median and range of {report['rounds']} rounds.",
        shapes,
        top - 34,
    )


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    sys.stdout.write(draw_size_chart(json.loads(Path(sys.argv[1]).read_text(encoding="utf-8"))))
