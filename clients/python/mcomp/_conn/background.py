# SPDX-License-Identifier: Apache-2.0
"""Runs functions that have no timeout, such as getaddrinfo(), on daemon threads. Callers poll for the result, which
works alike with threads, asyncio and gevent. Unlike an executor's thread, one that hangs does not delay the exit."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from typing import Generic, TypeVar

from .._base.threads import for_this_thread, start_thread

T = TypeVar("T")
POLL_MIN_S, POLL_MAX_S = 0.001, 0.05


class BackgroundCall(Generic[T]):
    """One call of a function, which starts at once."""

    _value: T
    _error: Exception | None = None
    is_done = False

    def __init__(self, function: Callable[[], T]) -> None:
        self.pid, self._started = os.getpid(), time.monotonic()
        try:
            start_thread(lambda: self._run(function), "mcomp-lookup")
        except RuntimeError:  # no thread is available, as during the interpreter's shutdown
            self._run(function)

    def _run(self, function: Callable[[], T]) -> None:
        try:
            self._value = function()
        except Exception as error:  # pylint: disable=broad-exception-caught
            self._error = error
        self.is_done = True

    def poll_interval(self) -> float:
        """Returns the seconds until the caller should check `is_done` again."""
        return min(POLL_MIN_S + (time.monotonic() - self._started) / 8, POLL_MAX_S)

    def result(self) -> T:
        """Returns the function's result, or raises its exception. Requires `is_done`."""
        if self._error is not None:
            raise self._error
        return self._value

    def wait(self, seconds: float) -> T:
        """Blocks for the result. Raises TimeoutError if it takes longer."""
        while not self.is_done:
            if time.monotonic() > self._started + seconds:
                raise TimeoutError
            for_this_thread("time", "sleep")(self.poll_interval())
        return self.result()

    async def wait_async(self) -> T:
        """Awaits the result."""
        import asyncio  # imported lazily, since it is slow to load

        while not self.is_done:
            await asyncio.sleep(self.poll_interval())
        return self.result()
