# SPDX-License-Identifier: Apache-2.0
"""Reduces the rounds of a comparison to a row, and formats rows as Markdown tables."""

from __future__ import annotations

import dataclasses
import statistics
from collections.abc import Iterable, Sequence

RATE, SERVER_CPU = "calls_per_second", "server_ns_per_call"
Rounds = list[dict[str, float]]


def get_median(rounds: Rounds, field: str) -> float:
    return statistics.median(result[field] for result in rounds)


@dataclasses.dataclass(frozen=True)
class Row:
    work: str
    ours: Rounds
    peers: dict[str, Rounds]
    goal: float | None = None  # the lowest acceptable ratio of rates, or the highest of latencies
    field: str = RATE  # the figure to compare: the rate, or a latency in nanoseconds

    @property
    def peer(self) -> str:
        """The name of the fastest peer."""
        choose = max if self.field == RATE else min
        return choose(self.peers, key=lambda name: get_median(self.peers[name], self.field))

    @property
    def ratios(self) -> list[float]:
        """mcomp's figure divided by that of the fastest peer, for each round."""
        pairs = zip(self.ours, self.peers[self.peer], strict=True)
        return [ours[self.field] / theirs[self.field] for ours, theirs in pairs]

    @property
    def ratio(self) -> float:
        return statistics.median(self.ratios)

    def get_medians(self, field: str) -> tuple[float, float]:
        """Returns mcomp's median and the fastest peer's."""
        return get_median(self.ours, field), get_median(self.peers[self.peer], field)


def format_number(number: float) -> str:
    return f"{number:,.{0 if number >= 100 else 1 if number >= 10 else 2}f}"


def format_ratio(row: Row) -> str:
    return f"{format_number(row.ratio)} ({format_number(min(row.ratios))}–{format_number(max(row.ratios))})"


def format_table(header: Sequence[str], lines: Iterable[Sequence[str]]) -> str:
    return "\n".join(f"| {' | '.join(cells)} |" for cells in (header, ["---"] * len(header), *lines))


def format_results(rows: list[Row]) -> str:
    """The rows must all compare rates, or all latencies."""

    def format_pair(row: Row, field: str) -> str:
        return " / ".join(format_number(median / 1e3) for median in row.get_medians(field))

    titles = ("ratio", "k calls/s") if rows[0].field == RATE else ("ratio of latencies", "latency, µs")
    return format_table(
        ("work", "peer", *titles, "server CPU, µs"),
        (
            (row.work, row.peer, format_ratio(row), format_pair(row, row.field), format_pair(row, SERVER_CPU))
            for row in rows
        ),
    )


def format_goals(groups: dict[str, list[Row]]) -> str:
    lines = []
    for group, rows in groups.items():
        for row in rows:
            if row.goal is not None:
                sign, is_met = ("≥", row.ratio >= row.goal) if row.field == RATE else ("≤", row.ratio <= row.goal)
                verdict = "met" if is_met else "missed"
                lines.append((group, row.work, row.peer, format_ratio(row), f"{sign} {row.goal:g}", verdict))
    return format_table(("group", "work", "peer", "ratio", "goal", "result"), lines)
