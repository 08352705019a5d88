# SPDX-License-Identifier: Apache-2.0
"""Runs operations that take several requests. They are written as generators of calls, so that both the blocking and
the asyncio interface can run them."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Generator
from typing import Any, TypeVar

from .._base.units import DefaultTimeout
from .calls import Call

T = TypeVar("T")
Steps = Generator[Call[Any], Any, T]


def _continue_timeout(seconds: float, end: float, restarts: bool) -> tuple[float, float]:
    """Returns the deadline and the timeout of the next request of a call whose timeout is `seconds`."""
    now = time.monotonic()
    if restarts:
        return now + seconds, seconds
    left = max(0.0, end - now)
    return end, DefaultTimeout(left) if isinstance(seconds, DefaultTimeout) else left


async def run_async(
    steps: Steps[T], execute: Callable[[Call[Any], float], Awaitable[Any]], seconds: float, for_all: bool
) -> T:
    """Like run(), for asyncio."""
    end, left, is_admitted = time.monotonic() + seconds, seconds, False
    try:
        call = next(steps)
        while True:
            done = call
            try:
                found = await execute(call, left)
            except Exception as error:  # pylint: disable=broad-except
                call, restarts = steps.throw(error), False
            else:
                call, restarts = steps.send(found), not (for_all or call.waits)
            call.is_follow_up = is_admitted = is_admitted or done.flight is None
            end, left = _continue_timeout(seconds, end + done.delay, restarts)
    except StopIteration as stop:
        return stop.value  # type: ignore[no-any-return]
    except BaseException:
        steps.close()  # now, since the traceback keeps it alive, and other calls may be waiting for it
        raise


def run(steps: Steps[T], execute: Callable[[Call[Any], float], Any], seconds: float, for_all: bool) -> T:
    """Runs a generator's calls in sequence with execute(). Unless `for_all` is set, the timeout starts over after each
    request that succeeds."""
    end, left = time.monotonic() + seconds, seconds
    try:
        call = next(steps)
        while True:
            done = call
            try:
                found = execute(call, left)
            except Exception as error:  # pylint: disable=broad-except
                call, restarts = steps.throw(error), False
            else:
                call, restarts = steps.send(found), not (for_all or call.waits)
            end, left = _continue_timeout(seconds, end + done.delay, restarts)
    except StopIteration as stop:
        return stop.value  # type: ignore[no-any-return]
    except BaseException:
        steps.close()  # now, since the traceback keeps it alive, and other calls may be waiting for it
        raise
