# SPDX-License-Identifier: Apache-2.0
"""Leases of the jobs that this process holds, for both interfaces.

A lease is tracked from before its take is sent until its job has ended, so that no exception can leave a job without an
owner. One thread for each queue in use renews the leases, and finishes what the program could not: it returns a job
that arrived for an interrupted take, and repeats an interrupted done() or retry(). The thread has its own connections,
so it depends neither on an event loop nor on a free session."""

from __future__ import annotations

import atexit
import contextlib
import math
import os
import queue
import sys
import threading
import time
import weakref
from typing import TYPE_CHECKING, Any, NamedTuple

from .._base import wire
from .._base.portable import call_after_fork
from .._base.threads import start_thread, unpatched
from .._conn.ops import Piece, PlainOp
from .._data.calls import Call, result
from .._txn.coordinator import Reason, Says
from ..errors import Closed, Error, Outcome
from .parts import StepPlan
from .shutdown import is_from_stop_handler
from .waits import OUTAGE

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop

    from .._client.grid import Grid
    from .._conn.engine import Engine
    from .queue_ops import QueueOps
    from .workers import BaseWorker

RENEWALS = 3  # minimum number of renewals per lease period
RENEWAL_MAX_S = 10.0  # maximum renewal interval: a restarted node reassigns unrenewed jobs after 15 s
RETRY_S = 1.0  # pause before a failed request is retried
CRASH_ERROR = b"the worker exited with an error while it had the job"


class Ending(NamedTuple):
    """The step that ends a lease, without the job's number and token."""

    kind: str
    fields: dict[str, Any]


DONE = Ending("job_done", {})
UNUSED = Ending("job_retry", {"unused": True})  # requeues the job without counting the attempt


class _CancelOp(PlainOp):
    """Sends a Decide to abort a transaction, or a Resolve to get its result. The value is the TransactionResult."""

    def __init__(self, engine: Engine, timeout: float, node: int, kind: int, name: bytes) -> None:
        super().__init__(engine, timeout)
        self.name = name
        self.add_piece(node, kind)

    def encode(self, piece: Piece, timeout_ms: int) -> list[wire.Buffer]:
        if piece.kind == wire.DECIDE:
            return wire.decide_request(piece.id, timeout_ms, self.name, False, False)
        return wire.resolve_request(piece.id, timeout_ms, self.name, True)

    def take(self, piece: Piece, answer: wire.Answer) -> bool:
        if answer.kind != wire.TRANSACTION_RESULT:
            return False
        self.value = answer.full.transaction
        return True

    def note(self, piece: Piece, outcome: Outcome) -> None:
        pass


class Lease:
    """Tracks one take and the job that it returns. `loop` is the event loop that awaits the take, if any."""

    number = token = 0  # identify the job; 0 until one is known
    attempts = 0  # of the job, once the application has it
    plan: StepPlan | None = None  # the take's transaction, while its outcome is unknown
    # set when the application gets the job. Renewal stops if the job is garbage collected
    job: weakref.ref[Any] | None = None
    ending: Ending | None = None  # the step with which the application wants to complete or requeue the job
    is_handed_over = False  # true if the renewer thread must send that step
    is_cancelled = False  # true if the take was cancelled at the node
    pinged_at = math.inf  # monotonic time of a ping that the event loop has not answered yet
    renewer: _Renewer | None = None
    worker: BaseWorker | None = None  # whose loop has handed out the job
    thread = 0  # that runs the loop

    def __init__(self, steps: QueueOps, loop: AbstractEventLoop | None = None) -> None:
        self.steps, self.loop = steps, loop
        self.pid = os.getpid()
        self.renewed_at = time.monotonic()

    def check_open(self) -> None:
        """Raises Closed if the program must not get more jobs."""
        if _state.is_exiting and threading.current_thread() is not threading.main_thread():
            raise SystemExit  # ends a daemon thread without a traceback
        if self.steps.grid._closed:
            raise Closed("the grid is closed")

    def track(self, call: Call[Any]) -> Call[Any]:
        """Records a call that belongs to the take, and returns it. Use it before running each such call."""
        if isinstance(call.plan, StepPlan):
            call.plan.takes_late_answer = True
            self.plan = call.plan
            _register(self)
            self.check_open()
        return call

    def hold(self, job: Any) -> None:
        """Records that the take has returned this job. Raises Closed."""
        self.number, self.token, self.renewed_at = job.number, job.token, time.monotonic()
        self.plan, self.attempts = None, job.attempts
        self.check_open()
        self.job = weakref.ref(job)

    def forget(self) -> None:
        """Stops tracking the lease, because there is no job or it has ended."""
        if self.renewer is not None:
            self.renewer.leases.discard(self)

    def is_tracked(self) -> bool:
        """Returns true until the job has ended, or the take is known to have none."""
        return self.renewer is not None and self in self.renewer.leases

    def hand_over(self, ending: Ending) -> None:
        """Has the renewer thread end the job, if there is one. Does not block. Does nothing in a forked child."""
        plan = self.plan
        if self.pid != os.getpid():
            return
        if not self.number and (plan is None or not plan.name):
            self.forget()
            return
        self.ending, self.is_handed_over = ending, True
        if not _state.is_exiting:
            _register(self).alarm.put(None)

    def may_have_crashed(self) -> bool:
        """Returns true if the job may have caused the error with which the program exits. A job that is still in its
        `with` block has not raised it."""
        return self.job is not None and getattr(self.job(), "_block_owner", None) in (None, threading.get_ident())

    def is_unrequested_exit(self, error: BaseException | None) -> bool:
        """Returns true if the exception is an exit in a job of a worker that was not told to stop. Whatever its status,
        that uses an attempt, or the job would stop one worker after another."""
        is_running = self.worker is not None and not self.worker.stopping
        return is_running and isinstance(error, SystemExit) and not is_from_stop_handler(error)

    def pong(self) -> None:
        """Called by the event loop to show that it is not blocked."""
        self.pinged_at = math.inf

    # ---- blocking requests, on the renewer's own grid ----

    def resolve(self, grid: Grid, timeout: float) -> None:
        """Cancels the take at its node. If it was executed already, sets number and token."""
        plan = self.plan
        if plan is None or self.number:
            return
        plan.is_abandoned = self.is_cancelled = True
        share, name = plan.share, plan.name

        def send(kind: int) -> Any:
            return grid._run(
                Call((), lambda engine, seconds: _CancelOp(engine, seconds, share.node, kind, name).begin(), result),
                timeout,
            )

        # abort first: a Resolve alone would wait for the request on the take's own connection
        if share.found is None and name and send(wire.DECIDE).outcome != Says.ABORTED:
            outcome = send(wire.RESOLVE)
            if outcome.outcome == Says.COMMITTED:
                share.take(Says.COMMITTED, Reason.NONE, outcome)
        if share.found is not None:  # the result may have arrived on the caller's connection meanwhile
            self.token = share.found.jobs[0].token
            self.number = share.found.jobs[0].number

    def end(self, grid: Grid, ending: Ending, timeout: float) -> None:
        """Completes or requeues the job, if there is one."""
        self.resolve(grid, timeout)
        if self.number:
            grid._steps_within(self.steps.change(ending.kind, self.number, self.token, ending.fields), timeout)
        self.forget()

    def renew(self, grid: Grid) -> None:
        """Extends the lease, or forgets it if the job is lost."""
        now = time.monotonic()
        if not grid._steps_within(
            self.steps.change("job_keep", self.number, self.token, {"lease_ms": self.steps.lease_ms}), None
        ):
            self.forget()
        self.renewed_at = now


def _check_interval(steps: QueueOps) -> float:
    """Returns the seconds between a renewer's checks. A lease is renewed once it is this old."""
    return min(steps.lease / RENEWALS, RENEWAL_MAX_S) / 2


class _Renewer:
    """The thread that renews the leases of one queue, grid object and lease time, so that no queue delays another. When
    no lease is left, it exits, unless another queue of the grid takes it over first."""

    def __init__(self, key: tuple[int, str, int], steps: QueueOps) -> None:
        self.key, self.steps, self.interval = key, steps, _check_interval(steps)
        self.leases: set[Lease] = set()
        self.is_sleeping = True
        self.alarm: queue.SimpleQueue[None] = unpatched("queue", "SimpleQueue")()
        start_thread(self._run, "mcomp-jobs")

    def reassign(self, key: tuple[int, str, int], steps: QueueOps) -> None:
        """Gives a sleeping thread without leases to another queue. _state.lock must be held."""
        old_interval = self.interval
        del _state.renewers[self.key]
        self.key, self.steps, self.interval = key, steps, _check_interval(steps)
        if self.interval < old_interval:
            self.alarm.put(None)

    def _run(self) -> None:
        pause = self.interval
        with self.steps.grid._open_blocking_copy() as grid:
            while self._sleep(pause):
                pause = self.interval
                for lease in list(self.leases):
                    try:
                        if lease in self.leases:
                            self._check(lease, grid)
                    except Error as error:
                        pause = min(pause, RETRY_S)
                        if lease.is_handed_over and (not isinstance(error, OUTAGE) or self.steps.grid._closed):
                            lease.forget()  # the job becomes available when its lease expires

    def _sleep(self, seconds: float) -> bool:
        """Sleeps until woken, for at most `seconds`. Returns false if the thread must exit."""
        self.is_sleeping = True
        try:
            self.alarm.get(timeout=seconds)
        except queue.Empty:
            pass
        with _state.lock:
            self.is_sleeping = False
            if not self.leases and _state.renewers.get(self.key) is self:
                del _state.renewers[self.key]
            return bool(self.leases)

    def _check(self, lease: Lease, grid: Grid) -> None:
        now, timeout = time.monotonic(), grid._options.timeout
        if lease.is_handed_over and lease.ending is not None:
            lease.end(grid, lease.ending, timeout)
            return
        # resolve the take of a blocked event loop, or its job could sit unread in the socket until the lease expires
        if not lease.number and self._is_loop_blocked(lease, now):
            lease.resolve(grid, timeout)
        if lease.job is not None and lease.job() is None:
            # keep the lease until it expires, so that close() can still return the job
            if now > lease.renewed_at + self.steps.lease:
                lease.forget()
        elif lease.number and now >= lease.renewed_at + self.interval:
            lease.renew(grid)

    def _is_loop_blocked(self, lease: Lease, now: float) -> bool:
        if lease.loop is not None and lease.pinged_at == math.inf:
            lease.pinged_at = now
            try:
                lease.loop.call_soon_threadsafe(lease.pong)
            except RuntimeError:  # the loop was closed without cancelling the take
                lease.hand_over(UNUSED)
        return now >= lease.pinged_at + self.interval

    def return_jobs(self, error: BaseException | None, thread: int) -> None:
        """Ends all leases for `thread`, which is handling `error`. Blocks, and stops at the first failed request; the
        remaining jobs become available when their leases expire."""
        # cancel takes first, or they would get the returned jobs
        leases = sorted(list(self.leases), key=lambda lease: lease.number)
        self.leases.difference_update(leases)
        self.alarm.put(None)
        with self.steps.grid._open_blocking_copy() as grid:
            try:
                for lease in leases:
                    ending = UNUSED
                    has_exited = lease.thread == thread and lease.is_unrequested_exit(error)
                    if (is_failure(error) or has_exited) and lease.may_have_crashed():
                        ending = Ending(
                            "job_retry",
                            {"delay_ms": lease.steps.retries.delay_ms(lease.attempts), "error": CRASH_ERROR},
                        )
                    lease.end(grid, lease.ending or ending, grid._options.connect_timeout)
            except Error:
                pass


class _ProcessState:
    """Per-process lease state. A forked child starts without leases."""

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        """Forgets all leases."""
        self.lock = unpatched("_thread", "RLock")()  # held to add a lease, and to add or remove a renewer
        self.renewers: dict[tuple[int, str, int], _Renewer] = {}
        self.is_exiting = False
        self.has_finalizer = False


def _obtain_renewer(key: tuple[int, str, int], steps: QueueOps) -> _Renewer:
    """Reuses an idle thread, or starts one. _state.lock must be held."""
    for renewer in list(_state.renewers.values()):
        if renewer.steps.grid is steps.grid and renewer.is_sleeping and not renewer.leases:
            renewer.reassign(key, steps)
            return renewer
    return _Renewer(key, steps)


def _register(lease: Lease) -> _Renewer:
    steps = lease.steps
    key = id(steps.grid), steps.name, steps.lease_ms
    with _state.lock:
        renewer = _state.renewers.get(key)
        if renewer is None:
            renewer = _state.renewers[key] = _obtain_renewer(key, steps)
            _add_finalizer()
        lease.renewer = renewer
        renewer.leases.add(lease)
    return renewer


def is_failure(error: BaseException | None) -> bool:
    """Returns whether an exception counts as a failed attempt. An interrupt, a cancellation, and an exit with 0 or the
    code of a signal do not."""
    if isinstance(error, SystemExit):
        return 0 < error.code % 256 <= 128 if isinstance(error.code, int) else error.code is not None
    return isinstance(error, Exception)


def get_exit_cause() -> tuple[BaseException | None, int]:
    """Returns the exception that is currently being handled, and the calling thread."""
    return sys.exc_info()[1], threading.get_ident()


def has_jobs(grid: object) -> bool:
    """Returns true if the grid object has any jobs or pending takes."""
    return any(renewer.steps.grid is grid and renewer.leases for renewer in list(_state.renewers.values()))


def return_jobs(grid: object, error: BaseException | None, thread: int) -> None:
    """Cancels the takes of a grid object that is being closed, and returns its jobs. Blocks.

    The other arguments are from get_exit_cause(). After a crash, the attempts count. Otherwise a job that crashes its
    worker would be tried for ever."""
    for renewer in list(_state.renewers.values()):
        if renewer.steps.grid is grid:
            renewer.return_jobs(error, thread)


def flush_leases(leases: list[Lease]) -> None:
    """Ends leases that were handed over, without waiting for their renewer threads, which keep trying after an error.
    Blocks."""
    for lease in leases:
        if lease.is_tracked() and lease.ending is not None:
            with lease.steps.grid._open_blocking_copy() as grid, contextlib.suppress(Error):
                lease.end(grid, lease.ending, grid._options.connect_timeout)


def _return_all_jobs(error: BaseException | None) -> None:
    _state.is_exiting = True
    for renewer in list(_state.renewers.values()):
        renewer.return_jobs(error or SystemExit(), threading.get_ident())


def _on_exit() -> None:
    _return_all_jobs(getattr(sys, "last_value", None))


def _on_child_exit() -> None:
    # other threads may still be working on jobs
    if all(thread.daemon or thread is threading.current_thread() for thread in threading.enumerate()):
        _return_all_jobs(sys.exc_info()[1])


def _add_finalizer() -> None:
    """Registers a multiprocessing finalizer, because its forked children exit without running atexit handlers."""
    util = sys.modules.get("multiprocessing.util")
    if util is not None and not _state.has_finalizer and sys.modules["multiprocessing"].parent_process() is not None:
        _state.has_finalizer = True
        util.Finalize(None, _on_child_exit, exitpriority=0)


_state = _ProcessState()
call_after_fork(_state.reset)
atexit.register(_on_exit)
