# SPDX-License-Identifier: Apache-2.0
"""The Watch class of the blocking interface."""

from __future__ import annotations

import math
import threading
import time
import weakref
from collections.abc import Iterator
from typing import TYPE_CHECKING

from .._base.units import Duration, to_seconds
from .._data.watch_state import TRANSIENT_ERRORS, Change, WatchState
from ..errors import Closed, Error, InvalidArgument, TimedOut
from .session import WakeableSession

if TYPE_CHECKING:
    from .grid import Grid
    from .handles import Region


class Watch:
    """An iterator over each :class:`Change` of a range. Created by :meth:`Grid.watch`.

    It first reports the start of the watch for each part of the range (up to 4 MiB on one node). Changes less than 200
    ms apart may be merged, and one that is undone within that time may be missed. An unresponsive node is also
    reported, and the watch resumes when it responds again. Permanent errors such as :class:`PermissionDenied` are
    raised, and the next call retries.

    A watch has its own connections. Only one thread may use it at a time, but any thread may :meth:`close` it.
    """

    def __init__(self, grid: Grid, address: int, length: int, region: Region | None = None) -> None:
        self._grid = grid
        self._watched = WatchState(grid.config, address, length, region)
        self._sessions: list[WakeableSession] = []  # holds at most one session
        self._reader: int | None = None  # the thread that is inside next()
        self._closed = False
        grid._watches.add(weakref.ref(self, grid._watches.discard))

    def __enter__(self) -> Watch:
        if self._closed:
            raise Closed("a closed watch reports no changes: call watch() again for each `with` block")
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __del__(self) -> None:
        for session in vars(self).get("_sessions", ()):
            session.close()

    def __iter__(self) -> Iterator[Change]:
        return self

    def __next__(self) -> Change:
        try:
            return self.next()
        except Closed:
            if self._closed:
                raise StopIteration from None
            raise

    @property
    def bytes(self) -> bytes:
        """The contents of the range as reported so far. Parts not yet received are zero."""
        return bytes(self._watched.bytes)

    def next(self, *, timeout: Duration = math.inf) -> Change:
        """Return the next change. Raises :class:`TimedOut` if there is none within
        ``timeout`` seconds, or :class:`Closed`."""
        timeout = to_seconds(timeout)
        if not timeout >= 0:
            raise InvalidArgument(f"timeout {timeout} is not a number of seconds from 0 on; math.inf means none")
        if self._reader not in (None, threading.get_ident()):
            raise RuntimeError("another thread waits for the changes of this watch: make one for each")
        until, has_polled = time.monotonic() + timeout, False
        try:
            self._reader = threading.get_ident()
            while True:
                if self._closed or self._grid._closed:
                    raise Closed("the watch was closed" if self._closed else "the grid was closed")
                left = max(0.0, until - time.monotonic())
                try:
                    self._grid._steps(self._watched.confirm(), None)
                except TRANSIENT_ERRORS as error:
                    self._watched.mark_lost(error)
                event = self._poll(left)
                if isinstance(event, Error) and self._watched.needs_confirm(event):
                    continue
                if isinstance(event, Error):
                    raise event
                if event is not None:
                    return event
                if has_polled and not left:
                    raise TimedOut(f"nothing has changed within {timeout:.6g} s")
                has_polled = not left
        finally:
            self._reader = None
            if self._closed or self._grid._closed:
                self._end()

    def _poll(self, seconds: float) -> Change | Error | None:
        """Returns the next change or error. If none is ready, polls for at most `seconds` and returns None."""
        if not self._sessions:
            self._sessions.append(WakeableSession(self._grid._options, self._grid._turns))
        session = self._sessions[0]
        engine = session.engine
        try:
            engine.steady = False
            engine.tick()
            event = self._watched.next(engine)
            engine.flush()
            if event is None:
                session.poll_once(seconds)
            engine.steady = True
        finally:
            session.settle()
        return event

    def close(self) -> None:
        """Close the watch. Iteration stops and :meth:`next` raises :class:`Closed`, even in a thread that is already
        waiting."""
        self._closed = True
        self._end()

    def _end(self) -> None:
        """Closes the connections. If another thread is using them, wakes that thread so that it closes them."""
        try:
            if self._reader in (None, threading.get_ident()):
                self._sessions.pop().close()
            else:
                self._sessions[0].wake_up()
        except IndexError:  # already closed
            pass

    def _forget(self) -> None:
        """Drops the connections in the child of a fork, which then opens its own."""
        for session in self._sessions:
            session.abandon()
        self._sessions, self._reader = [], None
