# SPDX-License-Identifier: Apache-2.0
"""Job queues for asyncio. See jobs.py."""
from __future__ import annotations

import asyncio
import math
import os
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING, Any

from .._data import regions
from ..errors import Error
from .jobs import ATTEMPTS, LEASE_S, PAUSE_S, BaseJob, JobCounts, QueueOps, is_exit, recover_take, retry_ending
from .leases import DONE, Ending, Lease
from .waits import Wait

if TYPE_CHECKING:
    from ..aio import Grid


class AsyncJob(BaseJob):
    """Like :class:`mcomp.Job`, for ``async with``. A thread renews the lease until the job is done or returned, even if the event loop is blocked."""

    async def _finish(self, ending: Ending, waiting: Wait, timeout: float | None = None) -> bool:
        try:
            while True:
                try:
                    found: bool = await self._grid._steps_within(self._end(ending), timeout)
                    return found
                except Error as error:
                    await asyncio.sleep(waiting.retry_pause(error))
        finally:
            self._hand_over(ending)

    async def done(self) -> bool:
        """Like :meth:`mcomp.Job.done`. It takes effect even if the task is cancelled meanwhile."""
        return await self._finish(DONE, Wait(0, self._steps.region))

    async def retry(self, delay: float = 0) -> bool:
        """Like :meth:`mcomp.Job.retry`."""
        return await self._finish(retry_ending(delay), Wait(0, self._steps.region))

    async def __aenter__(self) -> AsyncJob:
        self._block_pid = os.getpid()
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, _: Any) -> bool:
        ending = self._block_ending(error)
        if ending is not None:
            waiting, timeout = self._block_wait(error)
            try:
                self._warn_if_lost(await self._finish(ending, waiting, timeout), ending, waiting)
            except Error:
                if not is_exit(error):  # an error from finishing the job must not replace the cancellation
                    raise
        return self._suppresses(error)


class AsyncQueue:
    """Like :class:`mcomp.Queue`, with coroutines and ``async for``."""

    def __init__(self, grid: Any, steps: QueueOps) -> None:
        self._grid: Grid = grid
        self._steps = steps

    async def put(self, value: Any, *, delay: float = 0) -> int:
        """Like :meth:`mcomp.Queue.put`."""
        number: int = await self._grid._steps_within(self._steps.put(value, delay), None)
        return number

    async def take(self, wait: float = 0) -> AsyncJob | None:
        """Like :meth:`mcomp.Queue.take`. If the call is cancelled, a job that arrives for it is returned, and the attempt does not count."""
        waiting = Wait(max(wait, 0), self._steps.region)
        while True:
            lease = Lease(self._steps, asyncio.get_running_loop())
            try:
                job = await self._take_once(lease, waiting.request_seconds())
                if job is not None or waiting.is_over():
                    return job
            except BaseException as error:  # pylint: disable=broad-except
                await asyncio.sleep(recover_take(lease, waiting, error))

    async def _take_once(self, lease: Lease, wait: float) -> AsyncJob | None:
        grid = self._grid
        found = await regions.run_async(self._steps.take(wait), lambda call, timeout: grid._run(lease.track(call), timeout), wait + grid._options.timeout,
                                        for_all=True)
        if found is not None:
            return AsyncJob(grid, self._steps, found, lease)
        lease.forget()
        return None

    async def __aiter__(self) -> AsyncIterator[AsyncJob]:
        while True:
            job = await self.take(math.inf)
            assert job is not None
            yield job
            del job

    async def counts(self) -> JobCounts:
        """Like :meth:`mcomp.Queue.counts`."""
        found: JobCounts = await self._grid._steps_within(self._steps.counts(), None)
        return found

    async def failed(self) -> list[AsyncJob]:
        """Like :meth:`mcomp.Queue.failed`."""
        jobs, position = await self._grid._steps_within(self._steps.failed_page(0), None)
        while position:
            page, position = await self._grid._steps_within(self._steps.failed_page(position), None)
            jobs += page
        return sorted((AsyncJob(self._grid, self._steps, job) for job in jobs), key=lambda job: job.number)


class AsyncQueueMixin:
    """Mixin that adds jobs() to :class:`mcomp.aio.Grid`."""

    def jobs(self, name: str, size: int | str | None = None, *, attempts: int = ATTEMPTS, lease: float = LEASE_S, pause: float = PAUSE_S) -> AsyncQueue:
        """Like :meth:`mcomp.Grid.jobs`."""
        return AsyncQueue(self, QueueOps(self, name, size, attempts, lease, pause))
