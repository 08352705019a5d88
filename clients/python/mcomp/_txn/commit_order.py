# SPDX-License-Identifier: Apache-2.0
"""Keeps asyncio's commits on the same bytes in order if they use different nodes.

Commits on the same nodes pass the same queues, and so stay in order by themselves. One with other nodes could overtake
them, so it first waits until they have ended. Like a line lock, such a wait is given up if it stalls, so that a node
that is down holds up only its own transactions.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Coroutine, Hashable, Iterable
from typing import Any, TypeVar

from .._base.units import DefaultTimeout
from .._conn.line_locks import HOLD_MAX_S, map_lines
from .._conn.window import Windows
from ..errors import Conflict, Span, TimedOut, Unavailable

T = TypeVar("T")
STALL_CHECKS = 2  # checks without progress that end a wait. One alone could be due to a blocked event loop


class _Commit:
    """A commit in progress. Its futures are created when a later one has to wait for them."""

    has_started = False
    started: asyncio.Future[None] | None = None
    ended: asyncio.Future[None] | None = None

    def __init__(self, nodes: Hashable) -> None:
        self.nodes = nodes

    def get_barrier(self, nodes: Hashable) -> asyncio.Future[None] | None:
        """Returns what a later commit on these nodes must wait for, or None."""
        if nodes != self.nodes:
            self.ended = self.ended or asyncio.get_running_loop().create_future()
            return self.ended
        if not self.has_started:
            self.started = self.started or asyncio.get_running_loop().create_future()
            return self.started
        return None

    def start(self) -> None:
        if not self.has_started and self.started is not None:
            self.started.set_result(None)
        self.has_started = True


class _Line:
    """The newest commits in progress on 64 bytes."""

    writer: _Commit | None = None
    succeeded_at = 0.0  # when a commit on this line last got its result

    def __init__(self) -> None:
        self.readers: set[_Commit] = set()  # those that follow the writer


class CommitOrder:
    """The commits in progress of one grid object in one event loop."""

    def __init__(self, windows: Windows) -> None:
        self.windows = windows
        self.lines: dict[int, _Line] = {}

    async def run(
        self,
        ranges: Iterable[tuple[int, int, bool]],
        nodes: Hashable,
        timeout: float,
        commit: Callable[[float], Coroutine[Any, Any, T]],
        not_done: Callable[[], list[Span]],
    ) -> T:
        """Runs commit() in order, with what is left of the timeout. `ranges` is as in Plan.ranges()."""
        own, lines = _Commit(nodes), {}
        barriers: set[asyncio.Future[None] | None] = set()
        for number, is_changed in map_lines(ranges).items():
            line = lines[number] = self.lines.get(number) or self.lines.setdefault(number, _Line())
            if line.writer is not None:
                barriers.add(line.writer.get_barrier(nodes))
            if is_changed:
                barriers.update(reader.get_barrier(nodes) for reader in line.readers)
                line.writer, line.readers = own, set()
            else:
                line.readers.add(own)
        pending = {barrier for barrier in barriers if barrier is not None}
        is_answered = False
        try:
            if pending:
                timeout = await self._wait(pending, lines.values(), timeout, not_done)
                pending = set()
            own.start()
            found, is_answered = await commit(timeout), True
            return found
        except Exception as error:
            is_answered = not isinstance(error, (TimedOut, Unavailable, Conflict))
            raise
        finally:
            if pending:  # later commits must still wait for the earlier ones
                asyncio.gather(*pending).add_done_callback(lambda _: self._leave(own, lines, False))
            else:
                self._leave(own, lines, is_answered)

    async def _wait(
        self,
        barriers: set[asyncio.Future[None]],
        lines: Iterable[_Line],
        timeout: float,
        not_done: Callable[[], list[Span]],
    ) -> float:
        """Waits for the barriers, or until nothing advances. Returns what is left of the timeout."""
        end, is_default = time.monotonic() + timeout, isinstance(timeout, DefaultTimeout)
        progress, stalls = self._get_progress(lines), 0
        while barriers and stalls < STALL_CHECKS:
            seconds = (
                HOLD_MAX_S / STALL_CHECKS if is_default else min(HOLD_MAX_S / STALL_CHECKS, end - time.monotonic())
            )
            if seconds <= 0:
                text = f"timed out after {timeout:.6g} s waiting for earlier transactions on the same bytes; nothing was sent"
                raise TimedOut(text, spans=not_done())
            _, barriers = await asyncio.wait(barriers, timeout=seconds)
            before, progress = progress, self._get_progress(lines)
            stalls = stalls + 1 if progress == before else 0
        return timeout if is_default else max(0.0, end - time.monotonic())

    def _get_progress(self, lines: Iterable[_Line]) -> tuple[float, float]:
        """Returns a value that changes while earlier commits, or the queues in which they may wait, advance."""
        return max(line.succeeded_at for line in lines), self.windows.succeeded_at

    def _leave(self, own: _Commit, lines: dict[int, _Line], is_answered: bool) -> None:
        now = time.monotonic()
        for number, line in lines.items():
            line.readers.discard(own)
            if is_answered:
                line.succeeded_at = now
            if line.writer is own:
                line.writer = None
            if line.writer is None and not line.readers and self.lines.get(number) is line:
                del self.lines[number]
        if not self.windows.loop.is_closed():
            own.start()
            if own.ended is not None:
                own.ended.set_result(None)
