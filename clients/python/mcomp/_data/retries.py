# SPDX-License-Identifier: Apache-2.0
"""Paces the loops that start over when the grid changes under them, and stops them at the call's deadline."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any, NamedTuple

from .._conn.ops import PlainOp, Why
from ..errors import Error, TimedOut
from .calls import Call, result

if TYPE_CHECKING:
    from collections.abc import Generator

    from .._conn.engine import Engine

IMMEDIATE_RETRIES = 4  # a few are normal, for example after a migration
PAUSE_STEP_S, PAUSE_MAX_S = 0.002, 0.1


class SleepOp(PlainOp):
    """An operation without requests, which succeeds when its timeout expires."""

    def __init__(self, engine: Engine, timeout: float) -> None:
        super().__init__(engine, timeout)
        engine.pending.add(self)
        engine.set_due(self, self.deadline)

    def on_time(self) -> None:
        self.finish()

    def cancel(self, why: Why) -> None:
        self.why = why
        self.finish()


class Retries(NamedTuple):
    """The state of one retry loop. It is immutable, so a first attempt allocates nothing: start with NO_RETRIES."""

    failures: int
    deadline: float  # monotonic time
    pause_max: float = PAUSE_MAX_S

    def pause(self, reason: Error | str) -> Generator[Call[Any], Any, Retries]:
        """Waits before the next attempt, and returns the new state. At the deadline, raises TimedOut with the reason
        why the last attempt failed."""
        call: Call[Retries | None] = Call((), self._start, result)
        call.is_told = True  # hooks only see requests
        state: Retries | None = yield call
        if state is not None:
            return state
        text = f"timed out after attempt {self.failures + 1}: {reason}"
        raise TimedOut(text, node=reason.node, spans=reason.spans) if isinstance(reason, Error) else TimedOut(text)

    def _start(self, engine: Engine, timeout: float) -> SleepOp:
        deadline = min(self.deadline, engine.now + timeout)
        longest = min(max(0, self.failures - IMMEDIATE_RETRIES) * PAUSE_STEP_S, self.pause_max)
        # an attempt that the deadline cuts short would blame the node for not responding
        if engine.now + 2 * longest >= deadline:
            return SleepOp(engine, deadline - engine.now)
        sleep = SleepOp(engine, engine.random.uniform(0, longest))
        sleep.value = Retries(self.failures + 1, deadline, self.pause_max)
        return sleep


NO_RETRIES = Retries(0, math.inf)
