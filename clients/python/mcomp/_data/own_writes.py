# SPDX-License-Identifier: Apache-2.0
"""The latest writes of this process's blocking grids, which invalidate what arrays have read ahead.

Grids are not told apart, and old writes are forgotten. Both only cause needless reads."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator

RANGES_MAX = 16  # a write with more ranges is recorded as one range that covers them
EVERYTHING = 0, 1 << 64
recent: deque[list[tuple[int, int]]] = deque(maxlen=64)  # empty until the first mark(), and grids record nothing then


def record(changed: Iterable[tuple[int, int]]) -> None:
    """Records the (address, length) pairs of a call that has returned or failed."""
    ranges = list(getattr(changed, "extents", changed))  # a Scatter has a summary
    if len(ranges) > RANGES_MAX:
        start = min(ranges)[0]
        ranges = [(start, max(address + length for address, length in ranges) - start)]
    recent.append(ranges)


def mark() -> object:
    """Returns an object that stays the same until the next write. Call this before reading."""
    if not recent:
        recent.append([])
    return recent[-1]


def since(seen: object) -> Iterator[tuple[int, int]]:
    """Yields the ranges that may have been written since mark() returned `seen`."""
    for ranges in reversed(recent.copy()):
        if ranges is seen:
            return
        yield from ranges
    yield EVERYTHING


def overlap(seen: object, start: int, end: int) -> bool:
    """Returns true if one of since() overlaps [start, end)."""
    return any(address < end and start < address + length for address, length in since(seen))
