# SPDX-License-Identifier: Apache-2.0
"""Workers for asyncio. See workers.py."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import os
from collections.abc import AsyncGenerator, Callable
from typing import Any

from .._base.units import Duration
from ..errors import Error
from . import shutdown
from .aio_jobs import AsyncJob, AsyncQueue
from .job_sources import Source, Watchable
from .leases import Lease, flush_leases
from .workers import GRACE_S, LONG_SLEEP_S, BaseLoop, BaseWorker, check_function, check_result


class _AsyncLoop(BaseLoop):
    """Searches for each job in a task of its own, so that stopping never cancels the application's task."""

    def __init__(self, worker: BaseWorker) -> None:
        super().__init__(worker)
        self.event_loop, self.owner = asyncio.get_running_loop(), asyncio.current_task()
        self.search: asyncio.Task[AsyncJob | None] | None = None
        self.watches: dict[Watchable, asyncio.Task[None]] = {}

    def _call_soon(self, function: Callable[[], None]) -> None:
        with contextlib.suppress(RuntimeError):  # the event loop is closed
            self.event_loop.call_soon_threadsafe(function)

    def wake(self) -> None:
        self._call_soon(self._cancel_search)

    def interrupt(self, job: Any) -> None:
        self._call_soon(job._interrupt)

    def _cancel_search(self) -> None:
        if self.search is not None:
            self.search.cancel()

    async def next_job(self) -> AsyncJob | None:
        """Waits for a job. Returns None if the worker has stopped."""
        search = self.search = self.event_loop.create_task(self._search())
        await asyncio.wait([search])
        self.search = None
        return None if search.cancelled() and self.worker.stopping else search.result()

    async def _search(self) -> AsyncJob | None:
        self.selector.start_round()
        if not self.selector.expects_job(self.was_idle) and not self.worker.stopping:
            await self._sleep()
        while not self.worker.stopping:
            for source in [source for source, watch in self.watches.items() if watch.done()]:
                self.watches.pop(source).result()
            for source in self.selector.candidates():
                if not source.is_down and not self.worker.stopping:
                    if not isinstance(source, Source):
                        await self._examine(source)
                    elif (job := await self._take(source)) is not None:
                        return job
                if source.is_down:
                    self._start_watch(source)
            if len(self.sources) > 1:
                self.selector.start_round()
                await self._sleep()
        return None

    async def _examine(self, group: Watchable) -> None:
        with group.tolerate_outage():
            await self.grid._steps_within(group.wait_for_job(0), group.timeout)
        if group.is_down:
            self.selector.spread_outage(group)

    async def _sleep(self) -> None:
        """Waits until a queue may have a job."""
        started = self.event_loop.time()
        for source in self.watches.keys() - self.selector.watchables:
            self.watches.pop(source).cancel()
        for source in self.selector.watchables:
            self._start_watch(source)
        await asyncio.wait(self.watches.values(), return_when=asyncio.FIRST_COMPLETED)
        self.was_idle = self.event_loop.time() - started >= LONG_SLEEP_S

    async def _take(self, source: Source) -> AsyncJob | None:
        wait, timeout = (
            (source.waiting.request_seconds(), self.grid._options.timeout)
            if len(self.sources) == 1
            else (0, source.timeout)
        )
        self.lease = Lease(source.steps, self.event_loop)
        try:
            job: AsyncJob | None = await source.queue._take_once(self.lease, wait, timeout)
        except Error as error:
            await asyncio.sleep(self.take_failed(source, error))
            return None
        source.record_response()
        if job is None:
            self.lease = None
        return job

    def _start_watch(self, source: Watchable) -> None:
        if source not in self.watches:
            self.watches[source] = self.event_loop.create_task(self._watch(source))

    async def _watch(self, source: Watchable) -> None:
        while True:
            try:
                if await self.grid._steps_within(source.watch(), source.watch_timeout()):
                    return
            except Error as error:
                await asyncio.sleep(source.waiting.retry_pause(error))

    async def close(self) -> None:
        """Cancels the tasks, and returns a job that the application has not got."""
        tasks = [task for task in (self.search, *self.watches.values()) if task is not None]
        for task in tasks:
            task.cancel()
        try:
            await asyncio.gather(*tasks, return_exceptions=True)  # until then, a take may still be sent
        finally:
            leases = self.abandon_take()
        if leases:
            await self.event_loop.run_in_executor(None, flush_leases, leases)


class AsyncWorker(BaseWorker):
    """Like :class:`mcomp.Worker`, for ``async for`` and ``async with job``. Several tasks may use it at once. When the
    grace period ends, a running job's task is cancelled, and its ``async with`` block absorbs the cancellation."""

    async def __aiter__(self) -> AsyncGenerator[AsyncJob, None]:
        loop = _AsyncLoop(self)
        try:
            shutdown.add_loop(loop)
            while loop.pid == os.getpid():
                job = await loop.next_job()
                if not loop.deliver(job):
                    break
                assert job is not None
                yield job
                del job  # drop the reference, or the job's lease would be renewed while we wait for the next job
                loop.release_job()
        finally:
            try:
                if loop.pid == os.getpid():
                    await loop.close()
            finally:
                deferred_exit = shutdown.remove_loop(loop)
        if deferred_exit is not None:
            raise deferred_exit

    async def run(self, function: Callable[[AsyncJob], Any]) -> None:
        """Like :meth:`mcomp.Worker.run`. What the function returns is awaited, if it can be."""
        check_function(function, awaits=True)
        jobs = aiter(self)
        try:
            async for job in jobs:
                async with job:
                    result = function(job)
                    if inspect.isawaitable(result):
                        result = await result
                    check_result(result)
        finally:
            await jobs.aclose()


class AsyncWorkerMixin:
    """Mixin that adds worker() to :class:`mcomp.aio.Grid`."""

    def worker(self, *queues: str | AsyncQueue, grace: Duration = GRACE_S) -> AsyncWorker:
        """Like :meth:`mcomp.Grid.worker`."""
        return AsyncWorker(self, queues, AsyncQueue, grace)
