# SPDX-License-Identifier: Apache-2.0
"""Watching a range from a thread that waits."""
from __future__ import annotations

import math
import threading
import time
import weakref
from collections.abc import Iterator
from typing import TYPE_CHECKING

from .._data.watch_state import PASSES, Change, Watched
from ..errors import Closed, Error, InvalidArgument, TimedOut
from .session import BellSession

if TYPE_CHECKING:
    from .grid import Grid
    from .handles import Region


class Watch:
    """Tells each :class:`Change` of a range to whoever iterates over it. Made by :meth:`Grid.watch`.

    First it tells of each part of the range (up to 4 MiB on one node) that it has begun. Changes that are closer together than 200 ms may be told as one; one
    that is undone within that time may not be told. That a node does not answer is told, too, and the watch goes on when it does. Errors that do not pass by
    themselves, such as :class:`PermissionDenied`, are raised, and the next call tries again.

    It has connections of its own, and belongs to one thread at a time; but any thread may :meth:`close` it.
    """

    def __init__(self, grid: Grid, address: int, length: int, region: Region | None = None) -> None:
        self._grid = grid
        self._watched = Watched(grid.config, address, length, region)
        self._sessions: list[BellSession] = []  # one, or none
        self._user: int | None = None  # the thread that is in next()
        self._closed = False
        grid._watches.add(weakref.ref(self, grid._watches.discard))

    def __enter__(self) -> Watch:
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
        """The whole range as it was told; zeros where nothing has come yet."""
        return bytes(self._watched.bytes)

    def next(self, *, timeout: float = math.inf) -> Change:
        """The next change. Raises :class:`TimedOut` when there is none for so many seconds, and :class:`Closed`."""
        if not timeout >= 0:
            raise InvalidArgument(f"timeout {timeout} is not a number of seconds from 0 on; math.inf means none")
        if self._user not in (None, threading.get_ident()):
            raise RuntimeError("another thread waits for the changes of this watch: make one for each")
        until, looked = time.monotonic() + timeout, False
        try:
            self._user = threading.get_ident()
            while True:
                if self._closed or self._grid._closed:
                    raise Closed("the watch was closed" if self._closed else "the grid was closed")
                left = max(0.0, until - time.monotonic())
                try:
                    self._grid._steps(self._watched.confirm(), None)
                except PASSES as error:
                    self._watched.lose(error)
                found = self._look(left)
                if isinstance(found, Error) and self._watched.is_old(found):
                    continue
                if isinstance(found, Error):
                    raise found
                if found is not None:
                    return found
                if looked and not left:
                    raise TimedOut(f"nothing has changed within {timeout:.6g} s")
                looked = not left
        finally:
            self._user = None
            if self._closed or self._grid._closed:
                self._end()

    def _look(self, seconds: float) -> Change | Error | None:
        """What there is to tell. If that is nothing, wait for something to happen, at most so long."""
        if not self._sessions:
            self._sessions.append(BellSession(self._grid._options, self._grid._turns))
        session = self._sessions[0]
        engine = session.engine
        try:
            engine.steady = False
            engine.tick()
            found = self._watched.next(engine)
            engine.flush()
            if found is None:
                session.turn(seconds)
            engine.steady = True
        finally:
            session.settle()
        return found

    def close(self) -> None:
        """End it: a loop over it ends, and :meth:`next` raises :class:`Closed`, also in the thread that waits there."""
        self._closed = True
        self._end()

    def _end(self) -> None:
        """Close the connections. A thread that uses them is woken, and does it."""
        try:
            if self._user in (None, threading.get_ident()):
                self._sessions.pop().close()
            else:
                self._sessions[0].ring()
        except IndexError:  # somebody has done it already
            pass

    def _forget(self) -> None:
        """In the child of a fork, which makes connections of its own."""
        for session in self._sessions:
            session.abandon()
        self._sessions, self._user = [], None
