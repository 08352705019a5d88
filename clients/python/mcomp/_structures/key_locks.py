# SPDX-License-Identifier: Apache-2.0
"""Queues the modify() calls of one grid object on the same key, which would otherwise keep invalidating each other's
attempts.

The locks are only an optimization: one that is held for too long is ignored, and so is one that is still held at the
caller's deadline.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Hashable
from typing import TYPE_CHECKING, cast

from .._base.portable import call_after_fork
from .._conn.line_locks import HOLD_MAX_S, LINE_BITS, LineLockRequest, LineLocks

if TYPE_CHECKING:
    from .._txn.plan import Plan


class KeyLock:
    """One call's place in the queue of a key, held during a ``with`` block. `on_grant` is called when the wait is
    over."""

    table = LineLocks()  # each key's hash stands for a line

    def __init__(self, key: Hashable, deadline: float, timeout: float, on_grant: Callable[[], object]) -> None:
        self.line, self.locks = hash(key), KeyLock.table
        self.timeout, self.deadline = timeout, deadline
        self.request = LineLockRequest(cast("Plan", self), on_grant)

    def ranges(self) -> list[tuple[int, int, bool]]:
        """Returns what to lock, like Plan.ranges()."""
        return [(self.line << LINE_BITS, 1, True)]

    def __enter__(self) -> KeyLock:
        self.locks.enter(self.request)
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        self.request.succeeded = kind is None
        if self.locks is KeyLock.table:  # after a fork, another thread may have left the old table locked
            self.locks.leave(self.request)

    def wait_seconds(self) -> float:
        """Returns how long to wait for `on_grant` before calling this again, or 0 if the caller may proceed."""
        is_granted = self.locks.is_granted(self.request)
        self.deadline = self.request.extend(self.deadline, self.timeout)
        return 0 if is_granted else max(0.0, min(self.deadline - time.monotonic(), HOLD_MAX_S))


def _reset_table() -> None:
    KeyLock.table = LineLocks()


call_after_fork(_reset_table)
