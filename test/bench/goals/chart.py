# SPDX-License-Identifier: Apache-2.0
"""Draws the chart of speeds: a bar for each workload, whose length is mcomp's rate as a multiple of the peer's."""

from __future__ import annotations

import dataclasses
from xml.sax.saxutils import escape

WIDTH, MARGIN, BAR_LEFT, BAR_MAX, RATES_LEFT = 850, 20, 210, 310, 590  # in pixels
ROW_HEIGHT, BAR_HEIGHT, TITLE_HEIGHT = 28, 18, 62
INK, GREY, BLUE = "#1f2328", "#59636e", "#2f6fb5"


@dataclasses.dataclass(frozen=True)
class Bar:
    label: str
    ratio: float
    rate: float
    peer_rate: float
    peer: str


def draw_text(x: float, y: float, text: str, attributes: str = "") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}"{" " if attributes else ""}{attributes}>{escape(text)}</text>'


def draw_bar(bar: Bar, top: int, pixels_per_unit: float) -> list[str]:
    length, baseline = bar.ratio * pixels_per_unit, top + BAR_HEIGHT - 4
    return [
        draw_text(MARGIN + 12, baseline, bar.label),
        f'<rect x="{BAR_LEFT}" y="{top}" width="{length:.0f}" height="{BAR_HEIGHT}" fill="{BLUE}"/>',
        f'<rect x="{BAR_LEFT + pixels_per_unit - 1:.0f}" y="{top - 4}" width="2" height="{BAR_HEIGHT + 8}"/>',
        draw_text(BAR_LEFT + max(length, pixels_per_unit) + 8, baseline, f"{bar.ratio:.1f} ×", 'font-weight="bold"'),
        draw_text(
            RATES_LEFT,
            baseline,
            f"{bar.rate / 1e3:,.1f} k/s; {bar.peer} {bar.peer_rate / 1e3:,.1f} k/s",
            f'fill="{GREY}"',
        ),
    ]


def draw_chart(title: str, subtitle: str, groups: dict[str, list[Bar]]) -> str:
    """Returns an SVG document."""
    pixels_per_unit = BAR_MAX / max([1, *(bar.ratio for bars in groups.values() for bar in bars)])
    shapes = []
    top = TITLE_HEIGHT
    for heading, bars in groups.items():
        shapes.append(draw_text(MARGIN, top + BAR_HEIGHT, heading, 'font-weight="bold"'))
        top += ROW_HEIGHT
        for bar in bars:
            shapes += draw_bar(bar, top, pixels_per_unit)
            top += ROW_HEIGHT
    return draw_document(title, subtitle, shapes, top + 10)


def draw_document(title: str, subtitle: str, shapes: list[str], height: int) -> str:
    """Returns an SVG document. It has its own background, so that dark pages can show it."""
    return "\n".join(
        [
            f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" width="{WIDTH}" role="img" font-family="sans-serif" '
            f'font-size="14" fill="{INK}">',
            f"<title>{escape(title)}</title>",
            '<rect width="100%" height="100%" rx="6" fill="#ffffff"/>',
            draw_text(MARGIN, 30, title, 'font-size="17" font-weight="bold"'),
            draw_text(MARGIN, 50, subtitle, f'fill="{GREY}"'),
            *shapes,
            "</svg>\n",
        ]
    )
