# SPDX-License-Identifier: Apache-2.0
"""Logs of events (docs/logs.md), for threads and for asyncio. What needs the grid is a generator of calls, so that both interfaces share it."""
from __future__ import annotations

import math
from collections.abc import AsyncIterator, Iterator
from typing import Any, NamedTuple

from .._base import wire
from .._data.regions import LOG_PREFIX, Steps
from ..errors import Error, FailedPrecondition, InvalidArgument, OutOfRange
from .parts import Part
from .values import decode, encode
from .waits import Wait, back_off


class LogEntry(NamedTuple):
    """An entry of a log."""

    number: int  #: from 1 on, without gaps. The next read goes on after it
    time: float  #: when it was appended, as time.time()
    data: Any  #: what was appended


class LogState(NamedTuple):
    """What a log has."""

    first: int  #: number of the oldest entry that is there
    last: int  #: number of the newest; first - 1: there is none
    first_time: float  #: when the oldest was appended, as time.time(); 0: there is none
    used: int  #: bytes that the entries take
    room: int  #: bytes that there are for them


class Events(Part):
    """What both interfaces do."""

    def __init__(self, grid: Any, name: str, size: int | str | None) -> None:
        super().__init__(grid, LOG_PREFIX, name, size, {"log": {}})
        self.position = 0, 0  # number and time_ms of the entry that was read last, so that a later read from there is checked, too

    def check(self, found: Any) -> Any:
        if not found.HasField("log"):
            raise FailedPrecondition(f"{self.region} holds no log")
        return found.log

    def append(self, value: Any) -> Steps[int]:
        """The number of the new entry."""
        number: int = (yield from self.step("log_append", {"value": encode(value)})).number
        return number

    def state(self) -> Steps[LogState]:
        """What there is now."""
        found = yield from self.open(True)
        return LogState(found.first, found.next - 1, found.first_ms / 1000, found.used_bytes, found.room_bytes)


class _Reader:
    """The position of one read(). The node compares the time of the entry there, to detect a log that was replaced or restored."""

    def __init__(self, events: Events, after: int, wait: float | None) -> None:
        if not 0 <= after < 1 << 64:
            raise InvalidArgument(f"after {after}: use the number of an entry, or 0 for the oldest")
        self.events, self.seconds = events, math.inf if wait is None else wait
        self.wait = Wait(self.seconds, events.region)
        number, time_ms = events.position
        self.after, self.time_ms = after, time_ms if number == after else 0
        self.needs_time = after > 0 and not self.time_ms  # only a request that does not wait returns it
        self.is_over = False

    def timeout(self) -> float:
        """Returns the timeout for fetch()."""
        seconds: float = self.wait.request_seconds() + self.events.grid._options.timeout
        return seconds

    def fetch(self) -> Steps[list[Any]]:
        """Returns the next LogEntry messages, if any."""
        wait_ms = 0 if self.needs_time else math.ceil(self.wait.request_seconds() * 1000)
        try:
            found = yield from self.events.look(wire.LOG_READ, {"after": self.after, "after_time_ms": self.time_ms, "wait_ms": wait_ms}, wait_ms > 0)
        except OutOfRange:
            self.events.position = 0, 0  # the program has been told, and may now read the new log from anywhere
            raise
        if self.needs_time and not found.entries:
            self.events.position = _, self.time_ms = self.after, found.after_time_ms
        self.needs_time = False
        self.is_over = not found.entries and self.wait.is_over()
        return list(found.entries)

    def advance(self, entry: Any) -> LogEntry:
        """Moves past an entry, and returns it for the program."""
        self.events.position = self.after, self.time_ms = entry.number, entry.time_ms
        return LogEntry(entry.number, entry.time_ms / 1000, decode(entry.value))

    def restart_wait(self) -> None:
        """Starts the wait for the next entry."""
        self.wait = Wait(self.seconds, self.events.region)


class Log:
    """Events in the grid, made by :meth:`mcomp.Grid.log`. Any number of programs may append, and each reader gets all entries."""

    def __init__(self, grid: Any, events: Events) -> None:
        self._grid, self._events = grid, events

    def __repr__(self) -> str:
        return f"<mcomp.Log {self._events.name}>"

    def append(self, value: Any) -> int:
        """Add an entry of up to 60,000 bytes; values are as in dictionaries. Returns its number. If the log is full, its oldest entries make room."""
        number: int = self._grid._steps_within(self._events.append(value), None)
        return number

    def read(self, after: int = 0, *, wait: float | None = None) -> Iterator[LogEntry]:
        """The entries after this number, the oldest first. Then it waits for new ones: for ever, or until there is none for so many seconds; 0: it does not
        wait. If the node is down, it is waited for during that time, too. If the first number is not ``after + 1``, the entries between were overwritten.
        OutOfRange: the log was dropped or restored, and does not have the entry that was read last."""
        reader = _Reader(self._events, after, wait)
        while not reader.is_over:
            try:
                found = self._grid._steps_within(reader.fetch(), reader.timeout())
            except Error as error:
                back_off(reader.wait.retry_pause(error))
                continue
            yield from map(reader.advance, found)
            if found:
                reader.restart_wait()

    def state(self) -> LogState:
        """Which entries there are, and how much room they take."""
        found: LogState = self._grid._steps_within(self._events.state(), None)
        return found


class AsyncLog:
    """As :class:`mcomp.Log`, with coroutines, and for ``async for``."""

    def __init__(self, grid: Any, events: Events) -> None:
        self._grid, self._events = grid, events

    async def append(self, value: Any) -> int:
        """As :meth:`mcomp.Log.append`."""
        number: int = await self._grid._steps_within(self._events.append(value), None)
        return number

    async def read(self, after: int = 0, *, wait: float | None = None) -> AsyncIterator[LogEntry]:
        """As :meth:`mcomp.Log.read`."""
        import asyncio  # takes time to load
        reader = _Reader(self._events, after, wait)
        while not reader.is_over:
            try:
                found = await self._grid._steps_within(reader.fetch(), reader.timeout())
            except Error as error:
                await asyncio.sleep(reader.wait.retry_pause(error))
                continue
            for entry in found:
                yield reader.advance(entry)
            if found:
                reader.restart_wait()

    async def state(self) -> LogState:
        """As :meth:`mcomp.Log.state`."""
        found: LogState = await self._grid._steps_within(self._events.state(), None)
        return found


class Logs:
    """The part of :class:`mcomp.Grid` that makes them."""

    def log(self, name: str, size: int | str | None = None) -> Log:
        """The log of this name, which is made when it is first used::

            orders = grid.log("orders")
            orders.append({"who": "ana", "apples": 3})
            for entry in orders.read(after=seen):
                print(entry.number, entry.data)

        ``size``: bytes of a new one, as a number or "1GiB". It keeps its newest entries, as many as there is room for."""
        return Log(self, Events(self, name, size))


class AsyncLogs:
    """The part of :class:`mcomp.aio.Grid` that makes them."""

    def log(self, name: str, size: int | str | None = None) -> AsyncLog:
        """As :meth:`mcomp.Grid.log`."""
        return AsyncLog(self, Events(self, name, size))
