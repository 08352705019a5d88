# SPDX-License-Identifier: Apache-2.0
"""Jobs and job queues of the blocking interface, and what asyncio shares with them; see docs/use/jobs.md."""

from __future__ import annotations

import math
import os
import threading
from collections.abc import Iterable, Iterator
from types import FrameType
from typing import Any

from .._base.hooks import logger, report_exception
from .._base.units import Duration, Size, to_seconds
from .._data import driver
from .._data.driver import Steps
from ..errors import Error, FailedPrecondition
from .leases import DONE, UNUSED, Ending, Lease, is_failure
from .queue_ops import (
    FAILED,
    LEASE_S,
    MAX_PAUSE_S,
    PAUSE_S,
    TAKEN,
    JobCounts,
    Key,
    QueueOps,
    encode_error,
    encode_key,
    postpone_fields,
    retry_fields,
    retry_policy,
)
from .schedule import Schedule
from .values import Serializer, decode_text
from .waits import OUTAGE, Missing, Wait, back_off


def recover_take(lease: Lease, waiting: Wait, error: BaseException) -> float:
    """Cleans up after a take that raised an exception. Returns the seconds to sleep before the next one, or raises the
    exception."""
    # the renewer thread cancels a take if the event loop is blocked or the grid is being closed
    was_cancelled = lease.is_cancelled
    lease.hand_over(UNUSED)
    if not isinstance(error, Error):
        raise error
    if was_cancelled and isinstance(error, OUTAGE):
        lease.check_open()
        return 0.0
    return waiting.retry_pause(error)


def is_exit(error: BaseException | None) -> bool:
    """Returns whether an exception ends the worker and not only its job: an exit, an interrupt, a cancellation, or the
    closing of a generator."""
    return error is not None and not isinstance(error, Exception)


def _state_name(job: Any) -> str:
    """Returns the field of JobCounts that counts a Job message."""
    if job.phase == FAILED:
        return "failed"
    if job.phase == TAKEN:
        return "taken"
    return "delayed" if job.due_ms else "waiting"


class BaseJob:
    """Base class of Job and AsyncJob. A job that was looked up or listed has no lease."""

    _block_owner: Any = None  # the thread's identifier or the task, while it is in the job's `with` block
    _has_worker = False  # true if the job comes from a Worker, and not directly from a queue
    _is_overdue = False  # true once the grace period of the job's worker is over. Set by another thread
    _is_interrupted = False  # true once the worker has interrupted the `with` block
    _load_error: str | None = None  # why the queue's serializer could not load the value

    def __init__(self, grid: Any, steps: QueueOps, job: Any, lease: Lease | None = None) -> None:
        self._grid, self._steps, self._lease = grid, steps, lease
        self.queue: str = steps.name  #: the name of the job's queue
        self.number: int = job.number  #: jobs are numbered from 1, in the order in which they were put
        self.attempts: int = job.attempts  #: how often the job has been taken, including this time
        self.token: int = job.token
        # : "waiting", "delayed", "taken" or "failed", when this object was created
        self.state: str = "taken" if lease else _state_name(job)
        # : the key passed to put(), if the job was looked up or listed
        self.key: Key | None = None if lease else decode_text(job.key) or None
        # : why a failed job's last attempt failed, if that is known
        self.error: str | None = None if lease else job.error.decode(errors="replace") or None
        # : when the job failed, like time.time(), if that is known
        self.failed_at: float | None = None if lease else job.failed_at_ms / 1000 or None
        try:
            self._data = steps.codec.decode(job.value)
        except FailedPrecondition as error:
            # raised later, in the `with` block, so that the job fails and not its worker
            self._load_error = str(error)
        self._ended = False  # true once the job is done or returned
        self._block_pid = lease.pid if lease else os.getpid()  # the process that entered the job's `with` block
        if lease is not None:
            lease.hold(self)

    @property
    def data(self) -> Any:
        """The value passed to put(). Raises :class:`FailedPrecondition` if the queue's serializer cannot load it."""
        if self._load_error is not None:
            raise FailedPrecondition(self._load_error)
        return self._data

    @data.setter
    def data(self, value: Any) -> None:
        self._data, self._load_error = value, None

    def __repr__(self) -> str:
        return f"<mcomp job {self.number} of {self._steps.name}>"

    def __getstate__(self) -> dict[str, Any]:
        """Omits the lease: a pickled copy can finish the job, but only the original renews it."""
        return {**vars(self), "_lease": None, "_block_owner": None}

    def _mark_ended(self) -> None:
        self._ended = True
        if self._lease is not None:
            self._lease.forget()

    def _end(self, ending: Ending) -> Steps[bool]:
        """Completes or requeues the job. Returns false if another worker has it. If this is interrupted, the caller
        must call _hand_over()."""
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

    def _check_not_ended(self) -> None:
        if self._ended:
            raise RuntimeError(f"{self!r} is already done or returned: use one `with` block for each take")

    def _block_ending(self, error: BaseException | None) -> Ending | None:
        """Returns the step that finishes the job when its `with` block exits, or None if there is nothing to do. Logs
        an exception from the block."""
        if self._block_pid != os.getpid():
            return None
        if isinstance(error, Exception):
            report_exception(f"{self!r} failed at attempt {self.attempts}", error)
        if self._ended:
            return None
        if self._is_interrupted:  # the block may have swallowed the interrupt, or turned it into another exception
            return UNUSED
        if error is None:
            return DONE
        # a generator cannot see whether its consumer has failed
        has_exited = self._lease is not None and self._lease.is_unrequested_exit(error)
        if is_failure(error) or has_exited or isinstance(error, GeneratorExit):
            return Ending(
                "job_retry", {"delay_ms": self._steps.retries.delay_ms(self.attempts), "error": encode_error(error)}
            )
        return UNUSED

    def _suppresses(self, error: BaseException | None) -> bool:
        """Returns true if a `with` block swallows this exception. A child forked inside the block must not continue as
        a worker."""
        return isinstance(error, Exception) and self._block_pid == os.getpid()

    def _may_interrupt(self) -> bool:
        """Returns true if the worker is to interrupt the `with` block. A job that is done already would lose the rest
        of its work."""
        return self._is_overdue and self._block_owner is not None and not self._is_interrupted and not self._ended

    def _abandon(self, error: BaseException | None) -> None:
        """Leaves it to the renewer thread to finish the job, because the grace period ended while the `with` block was
        being left."""
        self._hand_over(DONE if error is None else UNUSED)

    def _block_wait(self, error: BaseException | None) -> tuple[Wait, float | None]:
        """Returns how long the end of a `with` block waits for a node that is down, and the timeout of each request. A
        program that exits does not wait."""
        if is_exit(error) or self._is_overdue:
            return Wait(0, self._steps.region), self._grid._options.connect_timeout
        return Wait(math.inf, self._steps.region), None

    def _warn_if_lost(self, found: bool, ending: Ending, waiting: Wait) -> None:
        if ending is DONE and not found:
            cause = (
                "its worker had stopped"
                if self._is_overdue
                else "its node was away"
                if waiting.had_outage
                else "its lease had ended"
            )
            logger().warning("%r was done, but %s, so another worker may do it again", self, cause)


# ---- blocking interface ----


class Job(BaseJob):
    """A job that this process has taken. Leaving its ``with`` block marks it done. If the block raises an exception,
    that is logged and suppressed, and the job is retried later."""

    def _finish(self, ending: Ending, waiting: Wait, timeout: float | None = None) -> bool:
        try:
            while True:
                try:
                    found: bool = self._grid._steps_within(self._end(ending), timeout)
                    return found
                except Error as error:
                    if self._is_overdue:
                        raise
                    back_off(waiting.retry_pause(error))
        finally:
            self._hand_over(ending)

    def done(self) -> bool:
        """Remove the job. Returns false if the lease had expired and another worker got the job. After a timeout or an
        interrupt, the library keeps trying in the background."""
        return self._finish(DONE, Wait(0, self._steps.region))

    def retry(self, delay: Duration = 0, *, error: str | BaseException | None = None) -> bool:
        """Return the job to the queue, to be taken again after ``delay`` seconds. If this was its last attempt, it has
        failed, and keeps the first 1000 bytes of ``error``. A failed job starts over. Otherwise like done()."""
        return self._finish(Ending("job_retry", retry_fields(delay, error)), Wait(0, self._steps.region))

    def postpone(self, delay: Duration) -> bool:
        """Return the job to the queue without using an attempt, to be taken again after ``delay`` seconds. Otherwise
        like done()."""
        return self._finish(Ending("job_retry", postpone_fields(delay)), Wait(0, self._steps.region))

    def _interrupt(self, frame: FrameType | None) -> None:
        """Raises KeyboardInterrupt if the job is overdue and this thread is in its `with` block. Called by a signal
        handler, with the interrupted frame."""
        if frame is not None and frame.f_code in (Job.__enter__.__code__, Job.__exit__.__code__):
            return  # __exit__() could not catch the exception. The signal is repeated
        if self._may_interrupt() and self._block_owner == threading.get_ident():
            raise self._start_interrupt()

    def _start_interrupt(self) -> KeyboardInterrupt:
        """Returns the exception that the caller must raise in the `with` block."""
        self._is_interrupted = True
        return KeyboardInterrupt("the worker has stopped, and its grace period is over")

    def __enter__(self) -> Job:
        self._check_not_ended()
        self._block_pid, self._block_owner = os.getpid(), threading.get_ident()
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, _: Any) -> bool:
        was_interrupted = self._is_interrupted
        try:
            self._leave_block(error)
        except KeyboardInterrupt:
            if was_interrupted or not self._is_interrupted:
                raise
            self._abandon(error)
        finally:
            self._block_owner = None
        return self._suppresses(error) or was_interrupted and isinstance(error, KeyboardInterrupt)

    def _leave_block(self, error: BaseException | None) -> None:
        ending = self._block_ending(error)
        if ending is not None:
            waiting, timeout = self._block_wait(error)
            try:
                self._warn_if_lost(self._finish(ending, waiting, timeout), ending, waiting)
            except Error:
                # an error from finishing the job must not replace the exit or the interrupt
                if not is_exit(error) and not self._is_overdue:
                    raise


class Queue:
    """A job queue in the grid. Created by :meth:`mcomp.Grid.jobs`. Any number of programs may put and take jobs."""

    def __init__(self, grid: Any, steps: QueueOps) -> None:
        self._grid, self._steps = grid, steps

    def __repr__(self) -> str:
        return f"<mcomp.Queue {self._steps.name}>"

    def put(self, value: Any, *, delay: Duration = 0, key: Key | None = None) -> int:
        """Add a job that becomes available after ``delay`` seconds, and return its number. Accepts the same values as
        dictionaries.

        If a job with the same ``key`` is waiting, delayed or taken, nothing is added, and that job's number is
        returned."""
        number: int = self._grid._steps_within(self._steps.put(value, delay, key), None)[0]
        return number

    def put_many(self, values: Iterable[Any], *, delay: Duration = 0) -> list[int]:
        """Add a job for each value, in order, and return their numbers. One round trip adds up to 100 jobs. All values
        are validated first, but the call is not atomic: an error says how many jobs were added."""
        numbers: list[int] = self._grid._steps(self._steps.put_many(values, delay), None)
        return numbers

    def put_unique(self, key: Key, value: Any, *, delay: Duration = 0) -> tuple[int, bool]:
        """Like :meth:`put` with a key. Returns the job's number, and whether the job was added."""
        found: tuple[int, bool] = self._grid._steps_within(self._steps.put(value, delay, encode_key(key)), None)
        return found

    def put_periodic(self, key: Key, value: Any, every: Duration) -> tuple[bool, float]:
        """Add a job unless one with this key was added in the current period of ``every`` seconds. Returns whether it
        was added, and the seconds until the next period."""
        found: tuple[bool, float] = self._grid._steps_within(
            self._steps.put_periodic(self._steps.periodic_fields(key, value, every)), None
        )
        return found

    def schedule(self, key: Key, value: Any, every: Duration) -> Schedule:
        """Call :meth:`put_periodic` now and in each period, from a daemon thread, until the returned schedule is
        stopped or the grid is closed. However many processes do this, each period gets one job. Periods that pass
        during an outage get none."""
        return Schedule(self._steps, self._steps.periodic_fields(key, value, every))

    def get(self, job: int | Key) -> Job | None:
        """Return the job with this number, or the newest one with this key, without taking it. Returns None if there is
        none, for example because it is done."""
        found = self._grid._steps_within(self._steps.get(job), None)
        return None if found is None else Job(self._grid, self._steps, found)

    def cancel(self, job: int | Key) -> bool:
        """Remove the job that :meth:`get` would return. Returns false if there is none, or if a worker has it."""
        found: bool = self._grid._steps_within(self._steps.cancel(job), None)
        return found

    def take(self, wait: Duration = 0) -> Job | None:
        """Take the next job, or return None if there is none within ``wait`` seconds. Also waits that long for a node
        that is down."""
        waiting = Wait(max(to_seconds(wait), 0), self._steps.region)
        while True:
            lease = Lease(self._steps)
            try:
                job = self._take_once(lease, waiting.request_seconds())
                if job is not None or waiting.is_over():
                    return job
            except BaseException as error:  # pylint: disable=broad-except
                pause = recover_take(lease, waiting, error)
                if isinstance(error, Missing) and not pause:
                    return None
                back_off(pause)

    def _take_once(self, lease: Lease, wait: float) -> Job | None:
        grid = self._grid
        found = driver.run(
            self._steps.take(wait),
            lambda call, timeout: grid._run(lease.track(call), timeout),
            grid._options.timeout_after(wait),
            for_all=True,
        )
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

    def clear(self) -> None:
        """Remove all jobs, including taken and failed ones. Jobs that are put meanwhile may stay."""
        self._grid._steps(self._steps.clear(), None)

    def drop(self) -> None:
        """Delete the queue, if it exists, and free its memory. Using it again creates an empty one."""
        self._grid._steps(self._steps.drop(), None)

    def counts(self) -> JobCounts:
        """Return the number of jobs in each state."""
        found: JobCounts = self._grid._steps_within(self._steps.counts(), None)
        return found

    def failed(self) -> list[Job]:
        """Return the failed jobs. Call retry() or done() on each."""
        return [Job(self._grid, self._steps, job) for job in self._grid._steps(self._steps.failed(), None)]

    def failed_page(self, limit: int = 100, cursor: int | None = None) -> tuple[list[Job], int | None]:
        """Return up to ``limit`` failed jobs, and the cursor of the next page, which is None after the last. The pages
        are in no particular order, and the last may be empty."""
        jobs, cursor = self._grid._steps(self._steps.failed_page(limit, cursor), None)
        return [Job(self._grid, self._steps, job) for job in jobs], cursor

    def retry_failed(self) -> int:
        """Let all failed jobs start over, and return how many. A job that fails again meanwhile is not retried
        twice."""
        count: int = self._grid._steps(self._steps.change_failed("job_retry"), None)
        return count

    def remove_failed(self) -> int:
        """Remove all failed jobs, and return how many."""
        count: int = self._grid._steps(self._steps.change_failed("job_done"), None)
        return count


class QueueMixin:
    """Mixin that adds jobs() to :class:`mcomp.Grid`."""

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
    ) -> Queue:
        """Return the job queue with this name, which is created on first use::

            mails = grid.jobs("mails")
            mails.put({"to": "ana"})
            for job in mails:
                with job:
                    send(job.data)

        ``size``, ``serializer``: as for :meth:`dict`. ``attempts``: a job fails after this many attempts, by default 5.
        If it is given, and the queue exists with another number, calls raise :class:`FailedPrecondition`.
        An existing queue keeps its number, with a warning if that differs.
        ``lease``: seconds until the job of a dead worker becomes available again. ``pause``: seconds
        until a job is retried after its worker raised an exception. ``backoff``: if above 1, the pause grows by this
        factor with each attempt, up to ``max_pause``, and is shortened at random by up to half.
        """
        return Queue(
            self, QueueOps(self, name, size, attempts, lease, retry_policy(pause, backoff, max_pause), serializer)
        )
