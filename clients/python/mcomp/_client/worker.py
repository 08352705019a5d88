# SPDX-License-Identifier: Apache-2.0
"""Workers of the blocking interface. See _structures/workers.py."""

from __future__ import annotations

import contextlib
import os
import threading
import time
import weakref
from collections.abc import Callable, Generator
from types import FrameType
from typing import TYPE_CHECKING, Any

from .._base.hooks import HookScope
from .._base.portable import call_after_fork
from .._base.threads import GreenletHandle, has_gevent
from .._base.units import Duration
from .._conn.line_locks import LineLocks
from .._data import driver
from .._structures import shutdown
from .._structures.job_sources import Source, Watchable
from .._structures.jobs import Job, Queue
from .._structures.leases import Lease, flush_leases
from .._structures.workers import GRACE_S, LONG_SLEEP_S, BaseLoop, BaseWorker, check_function, check_result
from ..errors import Closed, Error
from .session import WakeableSession

if TYPE_CHECKING:
    from .._conn.engine import Engine
    from .._conn.ops import Op
    from .._data.calls import Call

# longest poll, after which the loop notices a closed grid, a failed JobWait that is due again, or a signal that came
# just before the poll
POLL_S = 0.2
_sessions: weakref.WeakSet[WakeableSession] = weakref.WeakSet()  # of all loops


def _abandon_sessions() -> None:
    """Closes the sockets in a forked child. Otherwise the take of a killed parent would stay alive, and get a job."""
    for session in list(_sessions):
        session.abandon()


call_after_fork(_abandon_sessions)


class _Watch:
    """Runs Watchable.watch() without blocking, again and again, until the queue has a job."""

    def __init__(self, source: Watchable) -> None:
        self.source = source
        self.steps = source.watch()
        self.pending: tuple[Call[Any], Op] | None = None  # the call in flight
        self.start_at = 0.0  # monotonic time before which no request is sent

    def advance(self, engine: Engine) -> bool:
        """Processes a response and starts the next call, if it is time. Returns true if the queue has a job."""
        while self.pending[1].done if self.pending else engine.now >= self.start_at:
            try:
                call = self._resume()
            except StopIteration as stop:
                if stop.value:
                    return True
                self.steps = self.source.watch()
            except Error as error:
                self.steps, self.start_at = self.source.watch(), engine.now + self.source.waiting.retry_pause(error)
            else:
                self.pending = call, call.start(engine, self.source.watch_timeout())
        return False

    def _resume(self) -> Call[Any]:
        pending, self.pending = self.pending, None
        if pending is None:
            return next(self.steps)
        try:
            found = pending[0].value(pending[1])
        except Error as error:
            return self.steps.throw(error)
        return self.steps.send(found)


class _Loop(BaseLoop):
    """Drives a session of its own, so that another thread can wake it, and so that JobWaits stay in flight while a job
    runs."""

    def __init__(self, worker: BaseWorker) -> None:
        super().__init__(worker)
        self.session = WakeableSession(self.grid._options, LineLocks())
        self.watches: dict[Watchable, _Watch] = {}
        self.has_wakeup = False  # true if a watch has finished since the queues were last tried
        self.greenlet = GreenletHandle() if has_gevent() else None
        _sessions.add(self.session)

    def wake(self) -> None:
        self.session.wake_up()

    def interrupt(self, job: Any) -> None:
        if not job._may_interrupt():
            return
        if self.greenlet is not None:  # a signal interrupts a greenlet only while it computes
            self.greenlet.call_soon(self._interrupt_waiting_greenlet, job)
        if self.is_spawned or job._block_owner == threading.main_thread().ident:
            shutdown.interrupt_main_thread()

    def _interrupt_waiting_greenlet(self, job: Job) -> None:
        if self.greenlet is not None and job._may_interrupt() and job._block_owner == self.thread.ident:
            self.greenlet.throw(job._start_interrupt())

    def on_interrupt_signal(self, frame: FrameType | None) -> None:
        job = self.job
        if isinstance(job, Job) and (self.greenlet is None or self.greenlet.is_current()):
            job._interrupt(frame)

    def next_job(self) -> Job | None:
        """Waits for a job. Returns None if the worker has stopped."""
        try:
            self.has_wakeup = False
            self._poll(0)  # read what has arrived during the last job, before its timeouts fire
            self.selector.start_round()
            if not self.selector.expects_job(self.was_idle):
                self._sleep()
            while True:
                job = self._search()
                if job is not None:
                    return job
        except Closed:
            if not self.worker.stopping:
                raise
            return None

    def _search(self) -> Job | None:
        """Tries each queue once. If none has a job, waits until one may have."""
        self.has_wakeup = False
        for source in self.selector.candidates():
            if not source.is_down:
                if not isinstance(source, Source):
                    self._examine(source)
                elif (job := self._take(source)) is not None:
                    return job
            if source.is_down:
                self._start_watch(source)
        self.selector.start_round()
        if len(self.sources) > 1 and not self.has_wakeup:
            self._sleep()
        return None

    def _examine(self, group: Watchable) -> None:
        with group.tolerate_outage():
            driver.run(group.wait_for_job(0), self._run, group.timeout, for_all=True)
        if group.is_down:
            self.selector.spread_outage(group)

    def _sleep(self) -> None:
        """Waits until a queue may have a job."""
        started = time.monotonic()
        self.watches = {one: self.watches.get(one) or _Watch(one) for one in self.selector.watchables}
        self._advance_watches()
        while not self.has_wakeup:
            self._poll(POLL_S)
        self.was_idle = time.monotonic() - started >= LONG_SLEEP_S

    def _take(self, source: Source) -> Job | None:
        wait, timeout = (
            (source.waiting.request_seconds(), self.grid._options.timeout)
            if len(self.sources) == 1
            else (0, source.timeout)
        )
        lease = self.lease = Lease(source.steps)
        try:
            found = driver.run(
                source.steps.take(wait),
                lambda call, left: self._run(lease.track(call), left),
                wait + timeout,
                for_all=True,
            )
        except Error as error:
            end = time.monotonic() + self.take_failed(source, error)
            while time.monotonic() < end:
                self._poll(end - time.monotonic())
            return None
        source.record_response()
        if found is not None:
            return Job(self.grid, source.steps, found, lease)
        lease.forget()
        self.lease = None
        return None

    def _start_watch(self, source: Watchable) -> None:
        if source not in self.watches:
            self.watches[source] = _Watch(source)
            self._advance_watches()

    def _advance_watches(self) -> None:
        engine = self.session.engine
        engine.steady = False
        for source, watch in list(self.watches.items()):
            if watch.advance(engine):
                del self.watches[source]
                self.has_wakeup = True
        engine.flush()
        engine.steady = True

    def _check_running(self) -> None:
        if self.worker.stopping:
            raise Closed("the worker has stopped")
        if self.grid._closed or self.session.engine.closed:
            raise Closed("the grid is closed")

    def _poll(self, seconds: float) -> None:
        """Runs one iteration of the event loop. Raises Closed if the worker has stopped."""
        self._check_running()
        self.session.poll_once(seconds)
        self._advance_watches()

    def _run(self, call: Call[Any], timeout: float) -> Any:
        """Like Grid._run(). If it raises Closed, the call stays in flight until close()."""
        hooks, engine = self.grid._options.hooks, self.session.engine
        if hooks and not call.is_told:
            with HookScope.for_call(hooks, self.grid.config, call):
                return self._run(call, timeout)
        self._check_running()
        engine.steady = False
        engine.tick()
        operation = call.start(engine, timeout)
        engine.flush()
        engine.steady = True
        while not operation.done:
            self._poll(POLL_S)
        return call.value(operation)

    def close(self) -> None:
        """Returns a job that the application has not got, and closes the connections."""
        try:
            # first, because the node keeps a take's result only while its session is open
            flush_leases(self.abandon_take())
        finally:
            if not self.session.engine.steady:
                self.session.engine.drop()
            self.session.close()


class Worker(BaseWorker):
    """Takes jobs from one or more queues until it is stopped. Created by :meth:`mcomp.Grid.worker`. Several threads may
    use it at once."""

    def __iter__(self) -> Generator[Job, None, None]:
        """Yield jobs until the worker is stopped. Waits for each one, even while nodes are down. In a child forked
        during a job, the iteration ends."""
        loop = _Loop(self)
        try:
            shutdown.add_loop(loop)
            while loop.pid == os.getpid():
                job = loop.next_job()
                if not loop.deliver(job):
                    break
                assert job is not None
                yield job
                del job  # drop the reference, or the job's lease would be renewed while we wait for the next job
                loop.release_job()
        finally:
            try:
                if loop.pid == os.getpid():
                    loop.close()
            finally:
                deferred_exit = shutdown.remove_loop(loop)
        if deferred_exit is not None:
            raise deferred_exit

    def run(self, function: Callable[[Job], Any]) -> None:
        """Call ``function(job)`` for each job, inside ``with job``. Returns when the worker has stopped."""
        check_function(function, awaits=False)
        with contextlib.closing(self.__iter__()) as jobs:  # pylint: disable=unnecessary-dunder-call  # iter() would lose the type
            for job in jobs:
                with job:
                    check_result(function(job))


class WorkerMixin:
    """Mixin that adds worker() to :class:`mcomp.Grid`."""

    def worker(self, *queues: str | Queue, grace: Duration = GRACE_S) -> Worker:
        """Return a worker that always takes from the first of these queues that has a job::

            for job in grid.worker("urgent", mails):
                with job:
                    send(job.data)

        After :meth:`Worker.stop`, SIGTERM or SIGINT it takes no more jobs, and the loop ends. A job that is still
        running ``grace`` seconds later, or at a second signal, goes back to its queue without using an attempt. In the
        main thread, its ``with`` block is interrupted first.

        Signals are handled while a worker runs in the main thread, and then stop the workers of all threads. Handlers
        that the program has installed are still called; if one calls sys.exit(), that takes effect when the loop ends.
        """
        return Worker(self, queues, Queue, grace)
