# SPDX-License-Identifier: Apache-2.0
"""Client-side FIFO locks that serialize the transactions of one grid object on the same 64-byte lines.

A node aborts a transaction that runs into another's locks instead of making it wait. Without this queue, hundreds of
transactions on a few hot words would keep aborting each other. Conflicts with other processes remain, and are retried.

The locks are only an optimization, so one that is held for too long is ignored. A transaction with steps also
needs a slot in a throttle, for which it queues once it has its lines.
"""

from __future__ import annotations

import math
import threading
import time
from typing import TYPE_CHECKING

from .._base.units import DefaultTimeout
from .throttle import CONFLICTS_MAX, Throttle

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from .._txn.plan import Plan

LINE_BITS = 6  # nodes lock 64-byte lines
LINES_MAX = 32  # for a long range, lock only this many lines at each end
# ignore a holder after this long, so that an unresponsive node does not block transactions on other nodes
HOLD_MAX_S = 1.0


def map_lines(ranges: Iterable[tuple[int, int, bool]]) -> dict[int, bool]:
    """Maps each line of the (address, length, is changed) ranges to true if any of them changes it."""
    found: dict[int, bool] = {}
    for address, length, is_changed in ranges:
        first, last = address >> LINE_BITS, (address + length - 1) >> LINE_BITS
        lines = (
            range(first, last + 1)
            if last - first < 2 * LINES_MAX
            else (*range(first, first + LINES_MAX), *range(last - LINES_MAX + 1, last + 1))
        )
        for line in lines:
            found[line] = is_changed or found.get(line, False)
    return found


class LineLockRequest:
    """The line locks that one transaction requests: exclusive on lines that it changes, shared on those that it only
    reads. `on_grant` is called, in any thread, when the request is granted after a wait."""

    __slots__ = (
        "on_grant",
        "lines",
        "granted",
        "since",
        "over",
        "succeeded",
        "advanced_at",
        "nodes",
        "throttle",
        "conflicts",
    )

    def __init__(self, plan: Plan, on_grant: Callable[[], object], nodes: tuple[int, ...] = ()) -> None:
        self.on_grant = on_grant
        self.lines = map_lines(plan.ranges())  # maps a line to true if the lock is exclusive
        self.granted, self.since = False, 0.0  # `since` is when it got its lines, and then when it got its slot
        self.nodes = nodes  # whose throttle it must pass, if any
        self.throttle: Throttle | None = None  # set once it has its lines
        self.conflicts = 0
        self.over = False
        self.succeeded = False  # set before leave() if the transaction got its response
        self.advanced_at = -math.inf  # when a request ahead last succeeded

    def extend(self, deadline: float, timeout: float) -> float:
        """Returns the deadline of the call. The default timeout restarts whenever a request ahead succeeds."""
        if self.throttle is not None and not self.granted:
            self.advanced_at = max(self.advanced_at, self.throttle.succeeded_at)
        return max(deadline, self.advanced_at + timeout) if isinstance(timeout, DefaultTimeout) else deadline

    def is_expired(self, now: float) -> bool:
        """Returns true if the request has held its lines for too long. A wait in an advancing throttle does not count."""
        if self.granted:
            return now > self.since + HOLD_MAX_S
        return self.throttle is not None and now > max(self.since, self.throttle.succeeded_at) + HOLD_MAX_S


class LineLocks:
    """The line locks of one grid object. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.RLock()  # reentrant, since a signal handler may start a transaction
        self._lines: dict[int, list[LineLockRequest]] = {}  # the requests for each line, in order of arrival
        self._throttles: dict[tuple[int, ...], Throttle] = {}  # by nodes, while they have requests

    def enter(self, request: LineLockRequest) -> bool:
        """Queues the request. Returns true if it is granted at once; otherwise its callback runs later."""
        with self._lock:
            for line in request.lines:
                self._lines.setdefault(line, []).append(request)
            return self._try_grant(request)

    def is_granted(self, request: LineLockRequest) -> bool:
        """Returns true if the request is granted, or can be granted now."""
        with self._lock:
            if request.throttle is not None and not request.granted:
                request.throttle.grant_waiters()
            return request.granted or self._try_grant(request)

    def record_conflict(self, request: LineLockRequest, may_queue: bool) -> None:
        """Records that the transaction has met a lock on a node. With `may_queue`, that may revoke its grant."""
        throttle = request.throttle
        if throttle is None:
            return
        with self._lock:
            request.conflicts += 1
            throttle.record_conflict(request, may_queue and request.conflicts < CONFLICTS_MAX)
            request.granted = request in throttle.holders
            if request.conflicts >= CONFLICTS_MAX:
                self._leave_throttle(request)

    def _leave_throttle(self, request: LineLockRequest) -> None:
        throttle = self._throttles.get(request.nodes)
        if throttle is not None and throttle is request.throttle:
            throttle.leave(request)
            if not throttle.holders:
                self._throttles.pop(request.nodes, None)
        request.throttle = None

    def _try_grant(self, request: LineLockRequest) -> bool:
        if request.throttle is not None:
            return request.granted
        now = time.monotonic()
        for line, exclusive in request.lines.items():
            for other in self._lines.get(line, ()):
                if other is request:
                    break
                if (exclusive or other.lines[line]) and not other.over and not other.is_expired(now):
                    if other.throttle is not None and not other.granted:
                        request.advanced_at = max(request.advanced_at, other.throttle.succeeded_at)
                    return False
        request.since = now
        if request.nodes:
            request.throttle = self._throttles.get(request.nodes) or self._throttles.setdefault(
                request.nodes, Throttle()
            )
        request.granted = request.throttle is None or request.throttle.enter(request)
        return request.granted

    def leave(self, request: LineLockRequest) -> None:
        """Releases or cancels the request, and grants those that it blocked. Safe to call again after an
        interruption."""
        request.over = True
        with self._lock:
            if request.throttle is not None:
                self._leave_throttle(request)
            for line in request.lines:
                queue = [one for one in self._lines.get(line, ()) if not one.over]
                if queue:
                    self._lines[line], now = queue, time.monotonic()
                    for other in queue if request.succeeded else ():
                        if not other.granted:
                            other.advanced_at = now
                else:
                    self._lines.pop(line, None)
            for line in request.lines:
                for other in self._lines.get(line, ()):
                    if not other.granted and self._try_grant(other):
                        other.on_grant()
                    if other.lines[line]:
                        break
