# SPDX-License-Identifier: Apache-2.0
"""Job queues for asyncio. See jobs.py."""

from __future__ import annotations

import asyncio
import math
import os
import sys
import time
from collections.abc import AsyncIterator, Iterable
from typing import TYPE_CHECKING, Any

from .._base.units import Duration, Size, to_seconds
from .._data import driver
from ..errors import Closed, Error
from .jobs import BaseJob, is_exit, recover_take
from .leases import DONE, Ending, Lease
from .queue_ops import (
    LEASE_S,
    MAX_PAUSE_S,
    PAUSE_S,
    JobCounts,
    Key,
    QueueOps,
    encode_key,
    postpone_fields,
    retry_fields,
    retry_policy,
)
from .schedule import BaseSchedule
from .values import Serializer
from .waits import OUTAGE, Missing, Wait

if TYPE_CHECKING:
    from ..aio import Grid

WAITING_TAKES_MAX = 1024  # of one queue at its node. More wait in the library, so that puts get past them
EXIT_MARK = "_mcomp_from_job"  # an attribute of a SystemExit that has left a job's block
_schedule_tasks: set[asyncio.Task[None]] = set()  # an event loop refers to its tasks only weakly


async def _get_runner_exception() -> BaseException | None:
    """Returns the exception that the caller of the event loop is handling. Must run in a task of its own."""
    return sys.exc_info()[1]


class AsyncJob(BaseJob):
    """Like :class:`mcomp.Job`, for ``async with``. A thread renews the lease until the job is done or returned, even if
    the event loop is blocked."""

    async def _finish(self, ending: Ending, waiting: Wait, timeout: float | None = None) -> bool:
        try:
            while True:
                try:
                    found: bool = await self._grid._steps_within(self._end(ending), timeout)
                    return found
                except Error as error:
                    if self._is_overdue:
                        raise
                    await asyncio.sleep(waiting.retry_pause(error))
        finally:
            self._hand_over(ending)

    async def done(self) -> bool:
        """Like :meth:`mcomp.Job.done`. It takes effect even if the task is cancelled meanwhile."""
        return await self._finish(DONE, Wait(0, self._steps.region))

    async def retry(self, delay: Duration = 0, *, error: str | BaseException | None = None) -> bool:
        """Like :meth:`mcomp.Job.retry`."""
        return await self._finish(Ending("job_retry", retry_fields(delay, error)), Wait(0, self._steps.region))

    async def postpone(self, delay: Duration) -> bool:
        """Like :meth:`mcomp.Job.postpone`."""
        return await self._finish(Ending("job_retry", postpone_fields(delay)), Wait(0, self._steps.region))

    def _interrupt(self) -> None:
        """Cancels the task in the `async with` block if the job is overdue. Called by the event loop."""
        if self._may_interrupt():
            self._is_interrupted = True
            self._block_owner.cancel()

    async def __aenter__(self) -> AsyncJob:
        self._check_not_ended()
        self._block_pid, self._block_owner = os.getpid(), asyncio.current_task()
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, _: Any) -> bool:
        was_interrupted = self._is_interrupted
        if self._is_stray_cancellation(error):
            error, cause = RuntimeError("the job has awaited something that was cancelled"), error
            error.__cause__ = cause
        try:
            await self._leave_block(await self._find_exit(error) or error)
        except asyncio.CancelledError:
            if was_interrupted or not self._withdraw_interrupt():
                raise
            self._abandon(error)
        else:
            if self._withdraw_interrupt() and isinstance(error, asyncio.CancelledError):
                return True
        finally:
            self._block_owner = None
        return self._suppresses(error)

    async def _find_exit(self, error: BaseException | None) -> BaseException | None:
        """Returns the exit that has cancelled a worker's job, unless it came from another job's block. An exit in a
        subtask ends the event loop, and asyncio.run() cancels all tasks while it handles that exception."""
        if isinstance(error, SystemExit):
            vars(error)[EXIT_MARK] = True
        if not isinstance(error, asyncio.CancelledError) or not self._has_worker or self._is_overdue:
            return None
        try:
            cause = await asyncio.create_task(_get_runner_exception())
        except asyncio.CancelledError:
            self._abandon(error)
            raise
        is_exit_of_task = self._lease is not None and self._lease.is_unrequested_exit(cause)
        return cause if is_exit_of_task and EXIT_MARK not in vars(cause) else None

    def _is_stray_cancellation(self, error: BaseException | None) -> bool:
        """Returns true if a worker's job has raised CancelledError although its task was not cancelled. That is a
        failure, or the job would end one worker after another without using an attempt."""
        task = self._block_owner
        return (
            self._has_worker
            and isinstance(error, asyncio.CancelledError)
            and task is not None
            and not task.cancelling()
        )

    def _withdraw_interrupt(self) -> bool:
        """Withdraws the worker's request to cancel the task. Returns false if there was none, or if the application has
        cancelled the task, too."""
        task = self._block_owner
        return self._is_interrupted and not (task is not None and task.uncancel())

    async def _leave_block(self, error: BaseException | None) -> None:
        ending = self._block_ending(error)
        if ending is not None:
            waiting, timeout = self._block_wait(error)
            try:
                self._warn_if_lost(await self._finish(ending, waiting, timeout), ending, waiting)
            except Error:
                # an error from finishing the job must not replace the cancellation
                if not is_exit(error) and not self._is_overdue:
                    raise


class AsyncSchedule(BaseSchedule):
    """Like :class:`mcomp.Schedule`, with a task in place of the thread. Use ``with`` or ``async with``."""

    def __init__(self, steps: QueueOps, fields: dict[str, Any]) -> None:
        super().__init__(steps, fields)
        self._task = asyncio.get_running_loop().create_task(self._run())
        _schedule_tasks.add(self._task)
        self._task.add_done_callback(_schedule_tasks.discard)

    async def _run(self) -> None:
        while True:
            try:
                pause = await self._steps.grid._steps_within(self._put(), None)
            except Closed:
                return
            await asyncio.sleep(pause)

    def stop(self) -> None:
        """Cancel the task. A put that it has already sent may still take effect."""
        self._is_stopped = True
        self._task.cancel()

    async def __aenter__(self) -> AsyncSchedule:
        return self.__enter__()

    async def __aexit__(self, *_: object) -> None:
        self.stop()
        await asyncio.wait([self._task])


class AsyncQueue:
    """Like :class:`mcomp.Queue`, with coroutines and ``async for``."""

    def __init__(self, grid: Any, steps: QueueOps) -> None:
        self._grid: Grid = grid
        self._steps, self._order = steps, steps.create_call_order()

    def __repr__(self) -> str:
        return f"<mcomp.aio.AsyncQueue {self._steps.name}>"

    async def put(self, value: Any, *, delay: Duration = 0, key: Key | None = None) -> int:
        """Like :meth:`mcomp.Queue.put`."""
        return int((await self._order.append(*self._steps.put_step(value, delay, key))).number)

    async def put_many(self, values: Iterable[Any], *, delay: Duration = 0) -> list[int]:
        """Like :meth:`mcomp.Queue.put_many`."""
        return await self._order.run_batch(self._steps.put_many(values, delay))

    async def put_unique(self, key: Key, value: Any, *, delay: Duration = 0) -> tuple[int, bool]:
        """Like :meth:`mcomp.Queue.put_unique`."""
        found = await self._order.append(*self._steps.put_step(value, delay, encode_key(key)))
        return found.number, not found.found

    async def put_periodic(self, key: Key, value: Any, every: Duration) -> tuple[bool, float]:
        """Like :meth:`mcomp.Queue.put_periodic`."""
        return await self._order.run(self._steps.put_periodic(self._steps.periodic_fields(key, value, every)))

    def schedule(self, key: Key, value: Any, every: Duration) -> AsyncSchedule:
        """Like :meth:`mcomp.Queue.schedule`, with a task of the running event loop. Not a coroutine."""
        return AsyncSchedule(self._steps, self._steps.periodic_fields(key, value, every))

    async def get(self, job: int | Key) -> AsyncJob | None:
        """Like :meth:`mcomp.Queue.get`."""
        found = await self._order.run(self._steps.get(job), mode="read")
        return None if found is None else AsyncJob(self._grid, self._steps, found)

    async def cancel(self, job: int | Key) -> bool:
        """Like :meth:`mcomp.Queue.cancel`."""
        return await self._order.run(self._steps.cancel(job))

    async def take(self, wait: Duration = 0) -> AsyncJob | None:
        """Like :meth:`mcomp.Queue.take`. If the call is cancelled, a job that arrives for it is returned, and the
        attempt does not count."""
        waiting = Wait(max(to_seconds(wait), 0), self._steps.region)
        if waiting.is_over():
            return await self._take_within(waiting)
        windows = self._grid._get_windows()
        window = windows.get(("take", self._steps.region), WAITING_TAKES_MAX)
        try:
            await windows.enter(window, waiting.end - time.monotonic())
        except OUTAGE:  # its wait is over, so it only polls for a job
            return await self._take_within(waiting)
        try:
            return await self._take_within(waiting)
        finally:
            windows.leave(window)

    async def _take_within(self, waiting: Wait) -> AsyncJob | None:
        while True:
            lease = Lease(self._steps, asyncio.get_running_loop())
            try:
                job = await self._take_once(lease, waiting.request_seconds(), self._grid._options.timeout)
                if job is not None or waiting.is_over():
                    return job
            except BaseException as error:  # pylint: disable=broad-except
                pause = recover_take(lease, waiting, error)
                if isinstance(error, Missing) and not pause:
                    return None
                await asyncio.sleep(pause)

    async def _take_once(self, lease: Lease, wait: float, timeout: float) -> AsyncJob | None:
        grid = self._grid
        found = await driver.run_async(
            self._steps.take(wait),
            lambda call, left: grid._run(lease.track(call), left),
            wait + timeout if wait else timeout,
            for_all=True,
        )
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

    async def clear(self) -> None:
        """Like :meth:`mcomp.Queue.clear`."""
        await self._order.run_batch(self._steps.clear())

    async def drop(self) -> None:
        """Like :meth:`mcomp.Queue.drop`."""
        await self._order.run_batch(self._steps.drop())

    async def counts(self) -> JobCounts:
        """Like :meth:`mcomp.Queue.counts`."""
        found: JobCounts = await self._grid._steps_within(self._steps.counts(), None)
        return found

    async def failed(self) -> list[AsyncJob]:
        """Like :meth:`mcomp.Queue.failed`."""
        return [AsyncJob(self._grid, self._steps, job) for job in await self._grid._steps(self._steps.failed(), None)]

    async def failed_page(self, limit: int = 100, cursor: int | None = None) -> tuple[list[AsyncJob], int | None]:
        """Like :meth:`mcomp.Queue.failed_page`."""
        jobs, cursor = await self._grid._steps(self._steps.failed_page(limit, cursor), None)
        return [AsyncJob(self._grid, self._steps, job) for job in jobs], cursor

    async def retry_failed(self) -> int:
        """Like :meth:`mcomp.Queue.retry_failed`."""
        return await self._grid._steps(self._steps.change_failed("job_retry"), None)

    async def remove_failed(self) -> int:
        """Like :meth:`mcomp.Queue.remove_failed`."""
        return await self._grid._steps(self._steps.change_failed("job_done"), None)


class AsyncQueueMixin:
    """Mixin that adds jobs() to :class:`mcomp.aio.Grid`."""

    def jobs(
        self,
        name: str,
        size: Size | None = None,
        *,
        attempts: int | None = None,
        lease: Duration = LEASE_S,
        pause: Duration = PAUSE_S,
        backoff: float = 1,
        max_pause: Duration = MAX_PAUSE_S,
        serializer: Serializer | None = None,
    ) -> AsyncQueue:
        """Like :meth:`mcomp.Grid.jobs`."""
        return AsyncQueue(
            self, QueueOps(self, name, size, attempts, lease, retry_policy(pause, backoff, max_pause), serializer)
        )
