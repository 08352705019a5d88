# SPDX-License-Identifier: Apache-2.0
"""Transactions of one grid object take turns on the bytes that they share, in the order in which they came. A node does not let a transaction wait for
the locks of another, it aborts it; so without turns hundreds of them on a few hot words would abort each other for ever. Conflicts remain with other
processes, and those are tried again.

Nothing depends on it that this is complete: a turn that lasts long stands in nobody's way.
"""
from __future__ import annotations

import threading
import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

    from .._txn.plan import Plan

LINE_BITS = 6  # nodes lock lines of 64 bytes
LINES_MAX = 32  # of a longer range only so many at each end count
HELD_S = 1.0  # a node that does not answer must not hold up those who need it not


class Turn:
    """Of one transaction. It wants some lines for itself, and shares those that it only reads. tell: called when its turn comes, in any thread."""

    __slots__ = ("tell", "lines", "came", "since", "over")

    def __init__(self, plan: Plan, tell: Callable[[], object]) -> None:
        self.tell = tell
        self.lines: dict[int, bool] = {}  # whether it changes them
        self.came, self.since = False, 0.0
        self.over = False
        for address, length, changes in plan.ranges():
            first, last = address >> LINE_BITS, (address + length - 1) >> LINE_BITS
            lines = range(first, last + 1) if last - first < 2 * LINES_MAX else (*range(first, first + LINES_MAX), *range(last - LINES_MAX + 1, last + 1))
            for line in lines:
                self.lines[line] = changes or self.lines.get(line, False)


class Turns:
    """Of one grid object, which several threads may use."""

    def __init__(self) -> None:
        self._lock = threading.RLock()  # a signal handler may begin a transaction of its own
        self._lines: dict[int, list[Turn]] = {}  # who wants it, in the order in which they came

    def enter(self, turn: Turn) -> bool:
        """Returns whether its turn has come at once. If not, it is told later."""
        with self._lock:
            for line in turn.lines:
                self._lines.setdefault(line, []).append(turn)
            return self._may_go(turn)

    def has_come(self, turn: Turn) -> bool:
        """Look again."""
        with self._lock:
            return turn.came or self._may_go(turn)

    def _may_go(self, turn: Turn) -> bool:
        now = time.monotonic()
        for line, changes in turn.lines.items():
            for other in self._lines.get(line, ()):
                if other is turn:
                    break
                if (changes or other.lines[line]) and not other.over and not (other.came and now > other.since + HELD_S):
                    return False
        turn.came, turn.since = True, now
        return True

    def leave(self, turn: Turn) -> None:
        """It is over, and others have theirs. May be called again, if it was interrupted."""
        turn.over = True
        with self._lock:
            for line in turn.lines:
                queue = [one for one in self._lines.get(line, ()) if not one.over]
                if queue:
                    self._lines[line] = queue
                else:
                    self._lines.pop(line, None)
            for line in turn.lines:
                for other in self._lines.get(line, ()):
                    if not other.came and self._may_go(other):
                        other.tell()
                    if other.lines[line]:
                        break
