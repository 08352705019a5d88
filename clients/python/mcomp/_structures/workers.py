# SPDX-License-Identifier: Apache-2.0
"""What the workers of both interfaces share: stopping, the grace period, and the state of a loop.

A worker on one queue waits in its take. One on several queues tries them in order before each job (job_sources.py). If
all are empty, it watches them with requests that take nothing, and keeps the unanswered ones for the next time. After
an outage, a queue is skipped until its watch is answered."""

from __future__ import annotations

import math
import os
import threading
import time
from collections.abc import AsyncGenerator, Awaitable, Generator, Sequence
from types import FrameType
from typing import Any

from .._base.hooks import logger
from .._base.threads import is_spawned_in_main_thread
from .._base.units import Duration, to_seconds
from ..errors import Error, InvalidArgument, ResourceExhausted
from . import shutdown
from .job_sources import Selector, Source
from .jobs import BaseJob, recover_take
from .leases import UNUSED, Lease

GRACE_S = 8.0  # with UNWIND_S, less than the 10 s after which Docker kills a container
UNWIND_S = 1.0  # time for an interrupted job to leave its `with` block, before it is returned in any case
DRAIN_POLL_S = 0.01  # interval at which Grid.close() calls is_draining()
LONG_SLEEP_S = 1.0  # see BaseLoop.was_idle
INTERRUPT_INTERVAL_S = 0.05  # an interrupt is repeated, since the job may be about to enter its block


def check_function(function: Any, awaits: bool) -> None:
    """Rejects an argument of run() whose call would not do the work. `awaits` is set for asyncio."""
    import inspect  # imported lazily, since it is slow to load

    if not callable(function) or inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError(f"{function!r} cannot run a job: pass a function that is not a generator")
    if inspect.iscoroutinefunction(function) and not awaits:
        raise TypeError(f"{function!r} is a coroutine function: use the worker of mcomp.aio.Grid")


def check_result(result: Any) -> None:
    """Fails a job whose function has returned its work undone, as a wrapper of a generator or coroutine does."""
    if isinstance(result, (Awaitable, Generator, AsyncGenerator)):
        raise TypeError(
            f"the job's function has returned {result!r}, which nothing will run: finish the work in the function"
        )


class BaseWorker:
    """Base class of Worker and AsyncWorker."""

    def __init__(self, grid: Any, queues: Sequence[Any], kind: type, grace: Duration) -> None:
        if not queues:
            raise InvalidArgument("a worker needs at least one queue")
        self._grid, self._grace = grid, to_seconds(grace)
        self._queues = [grid.jobs(queue) if isinstance(queue, str) else queue for queue in queues]
        for queue in self._queues:
            if not isinstance(queue, kind):
                raise TypeError(
                    f"{queue!r} is not a queue of this interface: pass names, or what this grid's jobs() returns, as separate arguments"
                )
            if getattr(queue, "_grid") is not grid:
                raise InvalidArgument(f"{queue!r} was opened with another Grid object: open it with that of the worker")
        if not self._grace >= 0:
            raise InvalidArgument(f"grace {self._grace} is not a number of seconds from 0 on")
        self._deadline: float | None = None  # monotonic time at which the grace period ends, once the worker is stopped

    def __repr__(self) -> str:
        return f"<mcomp worker of {', '.join(queue._steps.name for queue in self._queues)}>"

    @property
    def stopping(self) -> bool:
        """True after :meth:`stop` or a signal. A long job can poll it."""
        return self._deadline is not None

    def stop(self) -> None:
        """Take no more jobs, and start the grace period of those that are running. Does not wait. May be called from
        any thread, from a signal handler, and repeatedly. A stopped worker cannot be restarted."""
        self._stop_within(self._grace)

    def _stop_within(self, seconds: float) -> None:
        deadline = time.monotonic() + seconds
        if self._deadline is None or deadline < self._deadline:
            self._deadline = deadline
            shutdown.wake_monitor()


class BaseLoop:
    """One iteration over a worker, by one thread or task. Implements shutdown.Supervised."""

    def __init__(self, worker: BaseWorker) -> None:
        self.worker, self.grid, self.pid = worker, worker._grid, os.getpid()
        self.thread, self.is_spawned = threading.current_thread(), is_spawned_in_main_thread()
        self.sources = [Source(queue, rank) for rank, queue in enumerate(worker._queues)]
        for source in self.sources:
            source.waiting.awaits_space = len(self.sources) > 1  # the jobs of the other queues may free some
        self.selector = Selector(self.sources)
        self.job: BaseJob | None = None  # the job that the application has now
        self.lease: Lease | None = None  # of the take in progress, until the application gets its job
        self.unsettled: list[Lease] = []  # leases that were handed to a renewer thread
        # true if the last job ended a long sleep, so the queues are probably empty: sleep without trying them
        self.was_idle = False
        self.owner: object = threading.get_ident()  # the thread or, with asyncio, the task that iterates
        self.is_closing = False  # true if the loop's own job has called Grid.close()
        self.is_woken = False
        self.return_at = math.inf  # monotonic time at which the monitor thread returns an overdue job

    def wake(self) -> None:
        """Makes the loop notice that its worker has stopped. Called by the monitor thread."""
        raise NotImplementedError

    def interrupt(self, job: Any) -> None:
        """Has an overdue job interrupted, if possible. Called by the monitor thread."""
        raise NotImplementedError

    def on_interrupt_signal(self, frame: FrameType | None) -> None:
        """See shutdown.Supervised."""

    def stop(self, at_once: bool) -> None:
        """See shutdown.Supervised."""
        self.worker._stop_within(0 if at_once else self.worker._grace)

    def supervise(self, now: float) -> float:
        """See shutdown.Supervised."""
        deadline, job = self.worker._deadline, self.job
        if deadline is None:
            return math.inf
        if not self.is_woken:
            self.is_woken = True
            self.wake()
        if now < deadline:
            return deadline
        if job is None or job._ended or job._lease is None:
            return math.inf
        if not job._is_overdue:
            job._is_overdue, self.return_at = True, now + UNWIND_S
            logger().warning("%r has not finished within its worker's grace period, and is returned to the queue", job)
        self.interrupt(job)
        if now >= self.return_at:
            self.return_at = math.inf
            job._lease.hand_over(job._lease.ending or UNUSED)
        return now + INTERRUPT_INTERVAL_S

    def take_failed(self, source: Source, error: Error) -> float:
        """Cleans up after a take that raised an error. Returns the seconds to wait before the next one, or raises the
        error unless it is an outage."""
        lease, self.lease = self.lease, None
        assert lease is not None
        self._track(lease)
        if isinstance(error, ResourceExhausted) and source.waiting.had_outage and source.steps.layout is not None:
            source.waiting.awaits_space = False  # the queue exists, so its watch would not wait
        pause = recover_take(lease, source.waiting, error)
        if len(self.sources) == 1:
            return pause
        if pause:  # otherwise the take was cancelled only because the event loop was blocked
            source.record_outage()
            if not isinstance(error, ResourceExhausted):
                self.selector.spread_outage(source)
        return 0.0

    def deliver(self, job: BaseJob | None) -> bool:
        """Returns true if the application is to get the job. Otherwise abandon_take() returns it unused."""
        self.job = job  # before the check, so that the monitor thread sees every job that the application gets
        if job is None or self.worker.stopping:
            self.job = None
            return False
        assert self.lease is not None
        self.lease.worker, self.lease.thread = self.worker, threading.get_ident()
        self.lease, job._has_worker = None, True
        return True

    def release_job(self) -> None:
        """Records that the application is back from its job."""
        job, self.job = self.job, None
        if job is not None and job._lease is not None and job._lease.ending is not None:
            self._track(job._lease)

    def abandon_take(self) -> list[Lease]:
        """Cancels the take in progress. Returns the leases to end before the loop does: after that, another signal
        could kill the process."""
        self.release_job()
        lease, self.lease = self.lease, None
        if lease is not None:
            lease.hand_over(UNUSED)
            self._track(lease)
        return [lease for lease in self.unsettled if lease.is_tracked()]

    def _track(self, lease: Lease) -> None:
        self.unsettled = [one for one in (*self.unsettled, lease) if one.is_tracked()]


def is_draining(grid: object, caller: object) -> bool:
    """Returns true if Grid.close() must wait, because a job of a stopped worker is in its grace period. `caller` is like
    BaseLoop.owner. A job that closes the grid itself is not waited for."""
    must_wait = False
    for loop in shutdown.list_loops():
        job, deadline = loop.job, loop.worker._deadline
        if loop.grid is grid and job is not None and deadline is not None and not job._ended:
            loop.is_closing |= caller in (loop.owner, job._block_owner)
            must_wait |= not loop.is_closing and time.monotonic() < deadline + UNWIND_S
    return must_wait
