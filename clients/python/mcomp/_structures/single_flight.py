# SPDX-License-Identifier: Apache-2.0
"""Keeps the threads and tasks of a process from opening, creating or growing structures all at once.

Each would send the same requests. So one call leads, and the others wait. This is only an optimization: the work is
safe to do concurrently. A waiter therefore takes over if the leader is cancelled or stalls, for example in a blocked
event loop, and makes its own attempt before it times out.
"""

from __future__ import annotations

import copy
import time
import weakref
from collections import deque
from collections.abc import Hashable
from typing import TYPE_CHECKING, Any, TypeVar

from .._base.portable import call_after_fork
from .._data.calls import Call, result
from .._data.driver import Steps
from .._data.retries import SleepOp
from ..errors import Closed, Error
from .waits import OUTAGE, Missing

if TYPE_CHECKING:
    from .._conn.engine import Engine

T = TypeVar("T")
STALL_S = 1.0  # a leader that has sent no request for this long is joined by one waiter
WAIT_FRACTION = 0.9  # of a call's timeout. The rest is for its own attempt, whose error names the node at fault
POLL_FIRST_S, POLL_LAST_S, POLL_GROWTH = 0.001, 0.05, 1.25


class _Flight:
    """Work in progress, and then its outcome. If it is over and has no outcome, the leader has given up."""

    def __init__(self) -> None:
        self.active_at = time.monotonic()
        self.is_over = False
        self.has_value = False
        self.value: Any = None
        self.error: Error | None = None

    def is_running(self) -> bool:
        """Returns true if it is neither over nor stalled."""
        return not self.is_over and time.monotonic() < self.active_at + STALL_S


_flights: dict[Hashable, _Flight] = {}  # needs no lock: at worst, a race yields two leaders
call_after_fork(_flights.clear)


class _Poller:
    """Wakes the calls of one engine that wait for the same flight. It polls, because the leader may be in another
    thread."""

    timer: list[Any] | None = None  # owned by the engine

    def __init__(self, engine: Engine, flight: _Flight) -> None:
        self.engine, self.flight = engine, flight
        self.waiters: deque[SleepOp] = deque()
        self.pause = POLL_FIRST_S

    def add(self, timeout: float) -> SleepOp:
        """Starts the wait of a call with this timeout. Its value is true unless the time ran out."""
        waiter = SleepOp(self.engine, timeout * WAIT_FRACTION)
        self.waiters.append(waiter)
        if self.timer is None:
            self.engine.set_due(self, self.engine.now + self.pause)
        return waiter

    def on_time(self) -> None:
        """Polls once."""
        is_free = not self.flight.is_running()
        self.pause = POLL_FIRST_S if is_free else min(self.pause * POLL_GROWTH, POLL_LAST_S)
        while self.waiters and (is_free or self.waiters[0].done):
            waiter = self.waiters.popleft()
            if not waiter.done:
                waiter.value = True
                waiter.finish()
        if self.waiters:
            self.engine.set_due(self, self.engine.now + self.pause)


# each is kept alive by its engine's timer
_pollers: weakref.WeakValueDictionary[Hashable, _Poller] = weakref.WeakValueDictionary()


def _wait_for(flight: _Flight) -> Call[Any]:
    """Returns a call that waits while the flight is running."""

    def start(engine: Engine, timeout: float) -> SleepOp:
        return _pollers.setdefault((id(engine), flight), _Poller(engine, flight)).add(timeout)

    call: Call[Any] = Call((), start, result)
    call.waits = call.is_told = True  # it must not use up the leader's sessions, and hooks only see requests
    return call


def _lead(key: Hashable, flight: _Flight, steps: Steps[T]) -> Steps[T]:
    """Like `yield from steps`, and records the progress and the outcome in the flight."""
    try:
        call = next(steps)
        while True:
            flight.active_at = time.monotonic()
            try:
                found = yield call
            except Exception as error:  # pylint: disable=broad-except
                call = steps.throw(error)
            else:
                call = steps.send(found)
    except StopIteration as stop:
        flight.value, flight.has_value = stop.value, True
        return stop.value  # type: ignore[no-any-return]
    except Error as error:
        if not isinstance(error, (*OUTAGE, Closed)):  # those depend on the leader's timeout or connections
            flight.error = copy.copy(error)
        raise
    finally:
        if _flights.get(key) is flight:
            _flights.pop(key, None)
        flight.is_over = True
        steps.close()


def run_shared(key: Hashable, steps: Steps[T]) -> Steps[T]:
    """Runs the steps or, if another call is running steps with this key, returns their value or raises their error."""
    has_waited = False
    while True:
        own = _Flight()
        flight = _flights.setdefault(key, own)
        if flight is own or not flight.is_running():
            return (yield from _lead(key, flight, steps))
        wait = _wait_for(flight)
        wait.flight = wait.window = flight
        if not (yield wait):
            return (yield from steps)
        if flight.has_value:
            return flight.value  # type: ignore[no-any-return]
        # a structure may have been created since a lookup that started before this call
        if flight.error is not None and (has_waited or not isinstance(flight.error, Missing)):
            raise copy.copy(flight.error)
        has_waited = True
