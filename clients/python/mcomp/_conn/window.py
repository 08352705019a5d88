# SPDX-License-Identifier: Apache-2.0
"""Bounds the asyncio calls in progress, so that a call costs the same in a burst of any size.

A window admits a fixed number of calls, and the others wait in its queue. Each node has a window for its requests, so
a node that is down delays no other. Each structure has one for whole calls, so those that wait have not yet looked up a
part that may grow meanwhile. A DefaultTimeout restarts whenever a call ahead succeeds. Any other timeout is exact.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections import OrderedDict
from collections.abc import Callable, Coroutine, Hashable
from typing import Any, TypeVar

from .._base.units import DefaultTimeout
from ..errors import Conflict, Error, Span, TimedOut, Unavailable, make_error

T = TypeVar("T")
Split = Callable[[], Hashable | None]  # returns the key of a narrower window, or None if that is not known yet
CALLS_MAX = 256
TICK_S = 0.1  # how often the queues are checked
IDLE_WINDOWS_MIN = 64  # idle windows retained for reuse


class Window:
    """The calls with one key. Times are from Windows.clock()."""

    def __init__(self, size: int, stall: float) -> None:
        self.size, self.free = size, size
        self.stall = stall  # after this many seconds without a success, waiters move to narrower windows
        self.is_stalled = False
        self.is_contended = False  # until it is set, a call that succeeds may leave by incrementing `free`
        self.queue: OrderedDict[_Waiter, None] = OrderedDict()
        self.succeeded_at = 0.0  # or when the queue formed
        self.failure: Error | None = None  # of the last call, if that met an outage
        self.resuming = 0  # calls that have a slot, and whose tasks are about to continue


class _Waiter:
    """A call in a queue. The result of `future` is the seconds that it has left, or None if it was not admitted."""

    __slots__ = ("window", "seconds", "since", "split", "future")

    def __init__(
        self, window: Window, seconds: float, since: float, split: Split | None, future: asyncio.Future[float | None]
    ) -> None:
        self.window, self.seconds, self.since, self.split, self.future = window, seconds, since, split, future


class Windows:
    """The windows of one grid object in one event loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.by_key: dict[Hashable, Window] = {}
        self.sweep_size = IDLE_WINDOWS_MIN
        self.lock_calls = 0  # in progress
        self.queued_commits = 0  # transactions with bytes that have yet to start in the window for steps
        self.queued: set[Window] = set()  # includes all that have waiters
        self.succeeded_at = 0.0  # in any of those
        self.stops_at = math.inf  # the clock stops at this time if the tick is late
        self.stopped = 0.0  # for so long in total

    def clock(self) -> float:
        """Returns a time that does not advance while the loop is blocked, as it is while a burst starts."""
        return min(time.monotonic(), self.stops_at) - self.stopped

    def get(self, key: Hashable, size: int = CALLS_MAX, stall: float = TICK_S) -> Window:
        """Returns the window with this key. The caller must enter it before anything else runs."""
        window = self.by_key.get(key)
        if window is None:
            if len(self.by_key) > self.sweep_size:
                self.by_key = {name: one for name, one in self.by_key.items() if one.free < one.size}
                self.sweep_size = IDLE_WINDOWS_MIN + 2 * len(self.by_key)
            window = self.by_key[key] = Window(size, stall)
        return window

    async def run(
        self,
        window: Window,
        seconds: float,
        start: Callable[[float], Coroutine[Any, Any, T]],
        split: Split | None = None,
    ) -> T:
        """Runs start() in the window, with what is left of the timeout."""
        if window.free > 0:
            window.free -= 1
        else:
            window, seconds = await self.wait(window, seconds, split)
        try:
            found = await start(seconds)
        except BaseException as error:
            self.leave(window, error)
            raise
        self.leave(window)
        return found

    async def enter(self, window: Window, seconds: float) -> None:
        """Acquires a slot within the timeout, which is in seconds."""
        if window.free > 0:
            window.free -= 1
        else:
            await self.wait(window, max(0.0, seconds))

    async def wait(
        self, window: Window, seconds: float, split: Split | None = None, not_done: Callable[[], list[Span]] = list
    ) -> tuple[Window, float]:
        """Waits for a slot, and for earlier calls to start. Returns the window to leave, and what is left of the
        timeout."""
        if window.free > 0:
            window.free -= 1
            window.resuming += 1
            try:
                await asyncio.sleep(0)
            except BaseException as error:
                self.leave(window, error)
                raise
            finally:
                window.resuming -= 1
            return window, seconds
        waiter = _Waiter(window, seconds, self.clock(), split, self.loop.create_future())
        timer, end = None, time.monotonic() + seconds
        if not isinstance(seconds, DefaultTimeout) and seconds < math.inf:
            timer = self.loop.call_later(seconds, self._reject, waiter)
        if not (window.is_stalled and self._move(waiter)):
            self._enqueue(waiter)
        try:
            left = await waiter.future
        except BaseException as error:
            if not waiter.future.done() or waiter.future.cancelled():
                waiter.window.queue.pop(waiter, None)
            elif waiter.future.result() is not None:
                waiter.window.resuming -= 1
                self.leave(waiter.window, error)
            raise
        finally:
            if timer is not None:
                timer.cancel()
        if left is not None:
            waiter.window.resuming -= 1
            return waiter.window, left if timer is None else max(0.0, end - time.monotonic())
        text = f"timed out after {seconds:.6g} s waiting for earlier calls of this grid object; nothing was sent"
        cause, spans = waiter.window.failure, not_done()
        if cause is None or isinstance(cause, Conflict):
            raise TimedOut(text, spans=spans)
        raise make_error(cause.status, f"{text}. The last one failed: {cause}", node=cause.node, spans=spans)

    def leave(self, window: Window, error: BaseException | None = None, succeeded: bool = True) -> None:
        """Frees a slot. Any error but an outage or a cancellation counts as a success."""
        window.free += 1
        if error is not None:
            succeeded = isinstance(error, Exception) and not isinstance(error, (TimedOut, Unavailable, Conflict))
        if succeeded:
            window.is_stalled, window.is_contended, window.failure = False, bool(window.queue), None
            if window.queue:
                window.succeeded_at = self.succeeded_at = self.clock()
        elif isinstance(error, Error) and window.queue:
            window.failure = make_error(error.status, str(error), node=error.node)  # without the traceback
        while window.queue and window.free > 0 and not self.loop.is_closed():
            self._admit(window.queue.popitem(last=False)[0])

    def _seconds_left(self, waiter: _Waiter) -> float:
        if not isinstance(waiter.seconds, DefaultTimeout):
            return waiter.seconds  # it has a timer
        return DefaultTimeout(max(waiter.since, waiter.window.succeeded_at) + waiter.seconds - self.clock())

    def _admit(self, waiter: _Waiter) -> None:
        if not waiter.future.done():
            left = self._seconds_left(waiter)
            waiter.window.free -= left > 0
            waiter.window.resuming += left > 0
            waiter.future.set_result(left if left > 0 else None)

    def _reject(self, waiter: _Waiter) -> None:
        waiter.window.queue.pop(waiter, None)
        if not waiter.future.done():
            waiter.future.set_result(None)

    def _enqueue(self, waiter: _Waiter) -> None:
        window = waiter.window
        if not window.queue:
            window.succeeded_at = waiter.since
            if not self.queued:
                self._schedule_tick()
            self.queued.add(window)
        window.queue[waiter], window.is_contended = None, True

    def _move(self, waiter: _Waiter) -> bool:
        """Moves a waiter to its narrower window. Returns false if it has none."""
        key = waiter.split() if waiter.split else None
        if key is None:
            return False
        waiter.window.queue.pop(waiter, None)
        waiter.since = max(waiter.since, waiter.window.succeeded_at)
        waiter.window, waiter.split = self.get(key), None
        if waiter.window.free > 0:
            self._admit(waiter)
        else:
            self._enqueue(waiter)
        return True

    def _schedule_tick(self) -> None:
        self.stops_at = time.monotonic() + 2 * TICK_S
        self.loop.call_later(TICK_S, self._tick)

    def _tick(self) -> None:
        """Splits the stalled queues, and cancels the waits behind calls whose own timeouts are longer."""
        self.stopped += max(0.0, time.monotonic() - self.stops_at)
        self.stops_at = math.inf
        now = self.clock()
        for window in [one for one in self.queued if now - one.succeeded_at >= one.stall]:
            window.is_stalled = bool(window.queue)
            while window.queue and self._move(next(iter(window.queue))):
                pass
            # while any queue advances, the calls that fill this window may be waiting in it
            for waiter in [one for one in window.queue if now - max(one.since, self.succeeded_at) > one.seconds]:
                if self._seconds_left(waiter) <= 0:
                    self._reject(waiter)
        self.queued = {window for window in self.queued if window.queue}
        if self.queued:
            self._schedule_tick()
