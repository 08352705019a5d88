# SPDX-License-Identifier: Apache-2.0
"""Job queues; see docs/use/jobs.md. A node executes each step. Operations are generators of calls, so that the blocking and the asyncio interface share
them."""
from __future__ import annotations

import math
import os
from collections.abc import Iterator
from typing import Any, NamedTuple

from .._base import wire
from .._base.hooks import logger, report_exception
from .._data import regions
from .._data.regions import JOBS_PREFIX, Steps
from ..errors import Error, FailedPrecondition, InvalidArgument
from .leases import DONE, UNUSED, Ending, Lease, is_failure
from .parts import JOB_LOST, NO_JOB, SECONDS_MAX, Refused, Structure, check_integer
from .values import decode, encode
from .waits import OUTAGE, Wait, back_off

ATTEMPTS, LEASE_S, PAUSE_S = 5, 30.0, 10.0  # defaults of Grid.jobs()
ATTEMPTS_MAX, LEASE_MAX_S = 10000, 86400
FAILED = 3  # enum JobPhase


class JobCounts(NamedTuple):
    """The number of jobs in a queue, by state."""

    waiting: int  #: ready to be taken
    delayed: int  #: not due yet
    taken: int  #: held by a worker
    failed: int  #: have used up their attempts


def milliseconds(seconds: float, what: str) -> int:
    """Converts a delay or lease from seconds to milliseconds. `what` names it in the error."""
    if not 0 <= seconds <= SECONDS_MAX:
        raise InvalidArgument(f"{what} {seconds} is not a valid duration: use seconds from 0 to {SECONDS_MAX}")
    return math.ceil(seconds * 1000)


class QueueOps(Structure):
    """The operations on a job queue, shared by both interfaces."""

    def __init__(self, grid: Any, name: str, size: int | str | None, attempts: int, lease: float, pause: float) -> None:
        super().__init__(grid, JOBS_PREFIX, name, size, {"jobs": {"attempts": check_integer(attempts, "attempts", ATTEMPTS_MAX)}})
        self.lease = lease or LEASE_S  # 0 means the default, as it does for the node
        self.lease_ms, self.pause_ms = milliseconds(lease, "lease"), milliseconds(pause, "pause")
        if lease > LEASE_MAX_S:
            raise InvalidArgument(f"lease {lease} is too long: use seconds from 1 to {LEASE_MAX_S}")

    def check_state(self, found: Any) -> Any:
        if not found.HasField("jobs"):
            raise FailedPrecondition(f"{self.region} holds no job queue")
        return found.jobs

    def put(self, value: Any, delay: float) -> Steps[int]:
        """Adds a job and returns its number."""
        number: int = (yield from self.step("job_put", {"value": encode(value), "delay_ms": milliseconds(delay, "delay")})).number
        return number

    def take(self, wait: float) -> Steps[Any]:
        """Takes a job. Returns its Job message, or None if there is none."""
        try:
            return (yield from self.step("job_take", {"lease_ms": self.lease_ms}, wait)).jobs[0]
        except Refused as error:
            if error.refusal != NO_JOB:
                raise
            return None

    def change(self, kind: str, number: int, token: int, fields: dict[str, Any]) -> Steps[bool]:
        """Renews, removes or returns a job. Returns false if the token is no longer valid."""
        try:
            yield from self.step(kind, {"number": number, "token": token, **fields})
        except Refused as error:
            if error.refusal != JOB_LOST:
                raise
            return False
        return True

    def counts(self) -> Steps[JobCounts]:
        """Returns the number of jobs in each state."""
        state = yield from self.open(True)
        return JobCounts(state.waiting, state.delayed, state.taken, state.failed)

    def failed_page(self, position: int) -> Steps[tuple[list[Any], int]]:
        """Returns the failed jobs of one page, as Job messages, and the position of the next page, which is 0 after the last."""
        page = yield from self.query(wire.JOB_SCAN, {"from": position})
        return [job for job in page.jobs if job.phase == FAILED], page.next


def recover_take(lease: Lease, waiting: Wait, error: BaseException) -> float:
    """Cleans up after a take that raised an exception. Returns the seconds to sleep before the next one, or raises the exception."""
    was_cancelled = lease.is_cancelled  # the renewer thread cancels a take if the event loop is blocked or the grid is being closed
    lease.hand_over(UNUSED)
    if not isinstance(error, Error):
        raise error
    if was_cancelled and isinstance(error, OUTAGE):
        lease.check_open()
        return 0.0
    return waiting.retry_pause(error)


def is_exit(error: BaseException | None) -> bool:
    """Returns whether an exception ends the worker and not only its job: an exit, an interrupt, a cancellation, or the closing of a generator."""
    return error is not None and not isinstance(error, Exception)


class BaseJob:
    """Base class of Job and AsyncJob. A failed job has no lease."""

    def __init__(self, grid: Any, steps: QueueOps, job: Any, lease: Lease | None = None) -> None:
        self._grid, self._steps, self._lease = grid, steps, lease
        self.number: int = job.number  #: jobs are numbered from 1, in the order in which they were put
        self.attempts: int = job.attempts  #: how often the job has been taken, including this time
        self.token: int = job.token
        self.data: Any = decode(job.value)  #: the value passed to put()
        self._ended = False  # true once the job is done or returned
        self._block_pid = os.getpid()  # the process that entered the job's `with` block
        if lease is not None:
            lease.hold(self)

    def __repr__(self) -> str:
        return f"<mcomp job {self.number} of {self._steps.name}>"

    def __getstate__(self) -> dict[str, Any]:
        """Omits the lease: a pickled copy can finish the job, but only the original renews it."""
        return {**vars(self), "_lease": None}

    def _mark_ended(self) -> None:
        self._ended = True
        if self._lease is not None:
            self._lease.forget()

    def _end(self, ending: Ending) -> Steps[bool]:
        """Completes or requeues the job. Returns false if another worker has it. If this is interrupted, the caller must call _hand_over()."""
        if self._lease is not None:
            self._lease.ending = ending
        found = yield from self._steps.change(ending.kind, self.number, self.token, ending.fields)
        self._mark_ended()
        return found

    def _hand_over(self, ending: Ending) -> None:
        """Lets the renewer thread finish the job, unless it is finished already."""
        if not self._ended and self._lease is not None:
            self._ended = True
            self._lease.hand_over(ending)

    def _block_ending(self, error: BaseException | None) -> Ending | None:
        """Returns the step that finishes the job when its `with` block exits, or None if there is nothing to do. Logs an exception from the block."""
        if self._block_pid != os.getpid():
            return None
        if isinstance(error, Exception):
            report_exception(f"{self!r} failed at attempt {self.attempts}", error)
        if self._ended:
            return None
        if error is None:
            return DONE
        if is_failure(error) or isinstance(error, GeneratorExit):  # a generator cannot see whether its consumer has failed
            return Ending("job_retry", {"delay_ms": self._steps.pause_ms})
        return UNUSED

    def _suppresses(self, error: BaseException | None) -> bool:
        """Returns true if a `with` block swallows this exception. A child forked inside the block must not continue as a worker."""
        return isinstance(error, Exception) and self._block_pid == os.getpid()

    def _block_wait(self, error: BaseException | None) -> tuple[Wait, float | None]:
        """Returns how long the end of a `with` block waits for a node that is down, and the timeout of each request. A program that exits does not wait."""
        if is_exit(error):
            return Wait(0, self._steps.region), self._grid._options.connect_timeout
        return Wait(math.inf, self._steps.region), None

    def _warn_if_lost(self, found: bool, ending: Ending, waiting: Wait) -> None:
        if ending is DONE and not found:
            cause = "its node was away" if waiting.had_outage else "its lease had ended"
            logger().warning("%r was done, but %s, so another worker may do it again", self, cause)


def retry_ending(delay: float) -> Ending:
    """Returns the step that requeues the job for Job.retry()."""
    return Ending("job_retry", {"delay_ms": milliseconds(delay, "delay")})


# ---- blocking interface ----

class Job(BaseJob):
    """A job that this process has taken. Leaving its ``with`` block marks it done. If the block raises an exception, that is logged and suppressed, and the
    job is retried later."""

    def _finish(self, ending: Ending, waiting: Wait, timeout: float | None = None) -> bool:
        try:
            while True:
                try:
                    found: bool = self._grid._steps_within(self._end(ending), timeout)
                    return found
                except Error as error:
                    back_off(waiting.retry_pause(error))
        finally:
            self._hand_over(ending)

    def done(self) -> bool:
        """Remove the job. Returns false if the lease had expired and another worker got the job. After a timeout or an interrupt, the library keeps trying
        in the background."""
        return self._finish(DONE, Wait(0, self._steps.region))

    def retry(self, delay: float = 0) -> bool:
        """Return the job to the queue, to be taken again after ``delay`` seconds. A failed job starts over. Otherwise like done()."""
        return self._finish(retry_ending(delay), Wait(0, self._steps.region))

    def __enter__(self) -> Job:
        self._block_pid = os.getpid()
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, _: Any) -> bool:
        ending = self._block_ending(error)
        if ending is not None:
            waiting, timeout = self._block_wait(error)
            try:
                self._warn_if_lost(self._finish(ending, waiting, timeout), ending, waiting)
            except Error:
                if not is_exit(error):  # an error from finishing the job must not replace the exit or the interrupt
                    raise
        return self._suppresses(error)


class Queue:
    """A job queue in the grid. Created by :meth:`mcomp.Grid.jobs`. Any number of programs may put and take jobs."""

    def __init__(self, grid: Any, steps: QueueOps) -> None:
        self._grid, self._steps = grid, steps

    def __repr__(self) -> str:
        return f"<mcomp.Queue {self._steps.name}>"

    def put(self, value: Any, *, delay: float = 0) -> int:
        """Add a job that becomes available after ``delay`` seconds, and return its number. Accepts the same values as dictionaries."""
        number: int = self._grid._steps_within(self._steps.put(value, delay), None)
        return number

    def take(self, wait: float = 0) -> Job | None:
        """Take the next job, or return None if there is none within ``wait`` seconds. Also waits that long for a node that is down."""
        waiting = Wait(max(wait, 0), self._steps.region)
        while True:
            lease = Lease(self._steps)
            try:
                job = self._take_once(lease, waiting.request_seconds())
                if job is not None or waiting.is_over():
                    return job
            except BaseException as error:  # pylint: disable=broad-except
                back_off(recover_take(lease, waiting, error))

    def _take_once(self, lease: Lease, wait: float) -> Job | None:
        grid = self._grid
        found = regions.run(self._steps.take(wait), lambda call, timeout: grid._run(lease.track(call), timeout), wait + grid._options.timeout, for_all=True)
        if found is not None:
            return Job(grid, self._steps, found, lease)
        lease.forget()
        return None

    def __iter__(self) -> Iterator[Job]:
        """Yield jobs forever. Waits for each one, even while the node is down."""
        while True:
            job = self.take(math.inf)
            assert job is not None
            yield job
            del job  # drop the reference, or the job's lease would be renewed while we wait for the next job

    def counts(self) -> JobCounts:
        """Return the number of jobs in each state."""
        found: JobCounts = self._grid._steps_within(self._steps.counts(), None)
        return found

    def failed(self) -> list[Job]:
        """Return the failed jobs. Call retry() or done() on each."""
        jobs, position = self._grid._steps_within(self._steps.failed_page(0), None)
        while position:
            page, position = self._grid._steps_within(self._steps.failed_page(position), None)
            jobs += page
        return sorted((Job(self._grid, self._steps, job) for job in jobs), key=lambda job: job.number)


class QueueMixin:
    """Mixin that adds jobs() to :class:`mcomp.Grid`."""

    def jobs(self, name: str, size: int | str | None = None, *, attempts: int = ATTEMPTS, lease: float = LEASE_S, pause: float = PAUSE_S) -> Queue:
        """Return the job queue with this name, which is created on first use::

            mails = grid.jobs("mails")
            mails.put({"to": "ana"})
            for job in mails:
                with job:
                    send(job.data)

        ``size``: as for :meth:`dict`. ``attempts``: a job fails after this many attempts; applies only to a new queue. ``lease``: seconds until the job of a
        dead worker becomes available again. ``pause``: seconds until a job is retried after its worker raised an exception.
        """
        return Queue(self, QueueOps(self, name, size, attempts, lease, pause))
