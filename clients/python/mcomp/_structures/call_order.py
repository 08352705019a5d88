# SPDX-License-Identifier: Apache-2.0
"""Keeps the concurrent calls of one asyncio handle in the order in which they were started.

A request that finds its part full or moved is sent again, and a later one would overtake it. So a call waits for the
earlier calls on its keys, unless they commute. Jobs, log entries and puts that have to wait are sent together.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Collection, Coroutine, Hashable, Iterable
from typing import Any, Literal, NamedTuple, TypeVar

from .._base import wire
from .._base.units import DefaultTimeout
from .._conn.window import Windows
from .._data import driver
from .._data.calls import Call
from .._data.driver import Steps
from ..errors import Error, TimedOut
from .parts import STEPS_MAX, Structure, pack_step
from .waits import OUTAGE

T = TypeVar("T")
Mode = Literal["write", "read", "add"]  # reads commute with reads, and adds with adds
ENTIRE = object()  # the key of a call that concerns the entire structure
GROUP_BYTES_MAX = 256 << 10
KEY_GROUP_BYTES_MAX = 16 << 10  # the steps on one key of a dictionary share a block
STEP_OVERHEAD_BYTES = 64


class _Append(NamedTuple):
    """A job, log entry or put that waits to be sent."""

    kind: str
    fields: dict[str, Any]
    called_at: float
    result: asyncio.Future[Any]  # gets the StepResult


class _Turn:
    """Consecutive calls that may run together."""

    calls = 1
    answered_at = 0.0  # monotonic time at which a node last responded to these calls or their predecessors
    ready: asyncio.Future[Any] | None = None  # completes when all predecessors have
    over: asyncio.Future[float] | None = None  # gets `answered_at`; created by the first successor
    appends: list[_Append] | None = None  # while more may be added
    size = 0  # bytes of `appends`
    task: asyncio.Task[None]  # sends `appends`

    def __init__(self, keys: Collection[Any], mode: Mode) -> None:
        self.keys, self.mode = keys, mode

    def follow(self, earlier: Iterable[_Turn | None]) -> None:
        """Makes these turns the predecessors. No further call joins them."""
        futures = []
        for turn in set(filter(None, earlier)):
            turn.over = turn.over or asyncio.get_running_loop().create_future()
            futures.append(turn.over)
        if futures:
            self.ready = asyncio.gather(*futures)

    async def wait(self, timeout: float | None = None) -> None:
        """Waits for the predecessors, which their own timeouts limit."""
        if self.ready is not None:
            if not self.ready.done() and not (await asyncio.wait([self.ready], timeout=timeout))[0]:
                raise TimedOut("timed out waiting for earlier calls of this handle on the same keys; nothing was sent")
            self.answered_at = max(self.answered_at, *self.ready.result())


class CallOrder:
    """The calls in progress of one handle."""

    windows: Windows  # of `loop`

    def __init__(self, structure: Structure) -> None:
        self.structure, self.grid = structure, structure.grid
        self.loop: asyncio.AbstractEventLoop | None = None
        self.newest: dict[Any, _Turn] = {}  # by key
        self.batch_reads: dict[Any, set[_Turn]] = {}  # by key; only changes wait for them

    def __reduce__(self) -> tuple[Any, ...]:
        return CallOrder, (self.structure,)

    def is_idle(self, key: Any) -> bool:
        """Returns true if no call in progress can delay a read of this key."""
        return not self.newest or (key not in self.newest and ENTIRE not in self.newest)

    def _check_loop(self) -> None:
        """Forgets the calls of an earlier event loop, which will never finish."""
        loop = asyncio.get_running_loop()
        if loop is not self.loop:
            self.loop, self.newest, self.batch_reads = loop, {}, {}
            self.windows = self.grid._get_windows()

    def _enter(self, keys: Collection[Any], mode: Mode) -> _Turn:
        """Returns a new turn that follows the newest ones of these keys."""
        turn, newest = _Turn(keys, mode), self.newest
        if newest or self.batch_reads:
            earlier = list(newest.values() if ENTIRE in keys else map(newest.get, (*keys, ENTIRE)))
            if mode != "read":
                for key in list(self.batch_reads) if ENTIRE in keys else keys:
                    earlier += self.batch_reads.pop(key, ())
            turn.follow(earlier)
        for key in keys:
            newest[key] = turn
        return turn

    def _leave(self, turn: _Turn) -> None:
        if turn.ready is not None and not turn.ready.done():  # cancelled: successors still wait for its predecessors
            turn.ready.add_done_callback(lambda _: self._leave(turn))
            return
        turn.calls -= 1
        if not turn.calls:
            newest = self.newest
            for key in turn.keys:
                if newest.get(key) is turn:
                    del newest[key]
                elif readers := self.batch_reads.get(key):
                    readers.discard(turn)
                    if not readers:
                        del self.batch_reads[key]
            if turn.over is not None and not turn.over.get_loop().is_closed():
                turn.over.set_result(turn.answered_at)

    def _time_left(self, turn: _Turn, called_at: float) -> float:
        """Returns the timeout of a call that has waited. Only the time since the last success counts."""
        left = max(called_at, turn.answered_at) + self.grid._options.timeout - time.monotonic()
        return DefaultTimeout(max(0.0, left))

    def _split(self, key: Any) -> Hashable:
        """Returns the narrower window of a call on this key, or None if the structure is not open."""
        structure: Any = self.structure
        if key is ENTIRE or not isinstance(key, getattr(structure, "keys", ())):
            return structure.region, None
        try:
            node = structure.cached_node(structure.key(key))
        except (Error, ValueError):  # the call will report its invalid key
            return structure.region, None
        return None if node is None else (structure.region, node)

    def admit(
        self, steps: Steps[T], key: Any, timeout: float | None = None, for_all: bool = True, execute: Any = None
    ) -> Coroutine[Any, Any, T]:
        """Runs an operation in the structure's window, without any order."""
        grid = self.grid
        windows: Windows = grid._get_windows()
        return windows.run(
            windows.get(self.structure.region),
            grid._options.timeout if timeout is None else timeout,
            lambda left: driver.run_async(steps, execute or grid._run, left, for_all),
            lambda: self._split(key),
        )

    async def run(self, steps: Steps[T], key: Any = ENTIRE, mode: Mode = "write") -> T:
        """Runs an operation on one key."""
        self._check_loop()
        turn, timeout = self.newest.get(key), self.grid._options.timeout
        if turn is not None and mode == turn.mode != "write" and turn.over is None:
            turn.calls += 1
        else:
            turn = self._enter((key,), mode)
        try:
            if turn.ready is not None:
                called_at = time.monotonic()
                await turn.wait()
                timeout = self._time_left(turn, called_at)
            windows = self.windows
            window = windows.by_key.get(self.structure.region)
            if window is None or window.free <= 0:
                found = await self.admit(steps, key, timeout)
            else:  # the same, but faster
                window.free -= 1
                try:
                    found = await driver.run_async(steps, self.grid._run, timeout, True)
                except BaseException as error:
                    windows.leave(window, error)
                    raise
                if window.is_contended:
                    windows.leave(window)
                else:
                    window.free += 1
            turn.answered_at = time.monotonic()
            return found
        except Exception as error:
            if not isinstance(error, OUTAGE):
                turn.answered_at = time.monotonic()
            raise
        finally:
            self._leave(turn)

    async def run_batch(
        self, steps: Steps[T], keys: Collection[Any] = (ENTIRE,), mode: Mode = "write", timeout: Any = None
    ) -> T:
        """Runs an operation on several keys. Without a timeout, the grid's applies to each request. No read waits for a
        batch that reads, or one node that is down would delay the keys of all."""
        self._check_loop()
        seconds, called_at = self.grid._options.resolve_timeout(timeout), time.monotonic()
        turn = self._enter(dict.fromkeys(keys), mode) if mode == "write" else _Turn(keys, mode)
        if mode == "read":
            for key in keys:
                self.batch_reads.setdefault(key, set()).add(turn)
            earlier = filter(None, map(self.newest.get, (*keys, ENTIRE)))
            turn.follow(one for one in earlier if one.mode != "read" or one.ready is not None)
        try:
            if turn.ready is not None:
                await turn.wait(None if timeout is None else seconds)
                left = max(0.0, called_at + seconds - time.monotonic())
                seconds = self._time_left(turn, called_at) if timeout is None else left
            found = await self.admit(steps, ENTIRE, seconds, for_all=timeout is not None)
            turn.answered_at = time.monotonic()
            return found
        finally:
            self._leave(turn)

    async def append(self, kind: str, fields: dict[str, Any], key: Any = ENTIRE) -> Any:
        """Runs a step that adds a job or a log entry, or that stores `key` unconditionally. Returns its StepResult."""
        self._check_loop()
        turn = self.newest.get(key)
        if turn is None:
            return await self.run(self.structure.step(kind, fields, key=fields.get("key", b"")), key)
        size = len(pack_step(self.grid.config, kind, fields)) + STEP_OVERHEAD_BYTES
        size_max = min(GROUP_BYTES_MAX if key is ENTIRE else KEY_GROUP_BYTES_MAX, self.grid.config.max_message // 2)
        is_full = len(turn.appends or ()) == STEPS_MAX or turn.size + size > size_max
        if turn.appends is None or turn.over is not None or is_full:
            turn = self._enter((key,), "write")
            turn.appends = []
            turn.task = asyncio.create_task(self._send_appends(turn, turn.appends))
        result, layout = asyncio.get_running_loop().create_future(), self.structure.layout
        turn.appends.append(_Append(kind, fields, time.monotonic(), result))
        turn.size += size
        part = layout.part_for(fields.get("key", b"")) if layout else None
        with self.grid._options.hook_scope(kind, [(part.address, part.length)] if part else []):
            return await result

    async def _send_appends(self, turn: _Turn, appends: list[_Append]) -> None:
        try:
            await turn.wait()
            turn.appends = None
            await self._send(turn, appends)
        finally:
            turn.appends = None
            for item in appends:
                item.result.cancel()
            self._leave(turn)

    async def _send(self, turn: _Turn, appends: list[_Append]) -> None:
        """Sends the steps in one transaction. If that has no effect, sends each alone, so that it gets its own error."""
        appends = [item for item in appends if not item.result.cancelled()]
        if not appends:
            return
        try:
            timeout = self._time_left(turn, appends[0].called_at)
            steps = self.structure.commit_steps([(item.kind, item.fields) for item in appends])
            results = await self.admit(steps, next(iter(turn.keys)), timeout, execute=self._run_unreported)
        except Exception as error:
            if not isinstance(error, OUTAGE):
                turn.answered_at = time.monotonic()
            for item in appends:
                if len(appends) > 1 and isinstance(error, Error) and not error.unknown:
                    await self._send(turn, [item])
                elif not item.result.cancelled():
                    item.result.set_exception(error)
            return
        turn.answered_at = time.monotonic()
        for item, found in zip(appends, results):
            if not item.result.cancelled():
                item.result.set_result(found)

    def _run_unreported(self, call: Call[Any], timeout: float) -> Any:
        if call.plan is not None and call.plan.request == wire.EXECUTE_STEPS:
            call.is_told = True  # append() reports each step to the hooks, in its caller's task
        return self.grid._run(call, timeout)
