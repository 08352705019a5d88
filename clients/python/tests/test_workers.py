# SPDX-License-Identifier: Apache-2.0
"""Workers: priorities, nodes that are down, and stopping at each point of a job's life. test/clients/shutdown.py stops
them under load."""

import asyncio
import contextlib
import io
import itertools
import logging
import os
import select
import signal
import subprocess
import sys
import textwrap
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import support
from lib import grid as real
from lib.waiting import PATIENCE_S, wait_until

import mcomp
from mcomp import aio
from mcomp._structures import leases, shutdown

MIB, DAY_S = 1 << 20, 86400
BYTECODE_CACHE = {
    "PYTHONDONTWRITEBYTECODE": "",
    "PYTHONPYCACHEPREFIX": os.path.join(os.path.dirname(real.program("mcomp")), "..", "..", "clients", "pycache"),
}
PRELUDE = f"""
import asyncio, os, signal, sys, threading
import mcomp, mcomp.aio
signal.signal(signal.SIGINT, signal.default_int_handler)  # it is ignored if the tests run in the background
OPTIONS, DAY_S = dict(config=sys.argv[1], timeout={PATIENCE_S}, connect_timeout={PATIENCE_S}), {DAY_S}
def worker(grid, grace=DAY_S):
    return grid.worker(grid.jobs("high", lease=DAY_S), grace=grace)
def say(*words):
    os.write(1, " ".join(map(str, words)).encode() + b"\\n")
def hang(_=None):
    say("running")
    threading.Event().wait()
"""


def running_loops():
    monitor = shutdown._state.monitor
    return list(monitor.loops) if monitor else []


def is_idle():
    """Returns true if the only worker of this process has tried all its queues, or has sent the take for its only
    one."""
    return any(
        len(loop.watches) == len(loop.sources)
        or len(loop.sources) == 1
        and getattr(getattr(loop.lease, "plan", None), "name", None)
        for loop in running_loops()
    )


class Base(unittest.TestCase):
    def setUp(self):
        self.real = self.enterContext(real.Grid(nodes=2, segment_size=8 * MIB))
        self.options = {"config": self.real.config, "timeout": PATIENCE_S, "connect_timeout": PATIENCE_S}
        self.grid = self.enterContext(mcomp.Grid(**self.options, strict_names=False))
        # the region directory is on node 1
        self.high, self.low = (self.create_queue(name, node) for node, name in enumerate(("high", "low")))

    def create_queue(self, name, node):
        self.grid.create_region(f"jobs/{name}", MIB, node=node)
        queue = self.grid.jobs(name, attempts=1, lease=DAY_S)
        queue.counts()
        return queue

    def assert_unused(self, count=1):
        """Checks that the queue has just this many jobs, none of which has used its only attempt, and removes them."""
        self.assertEqual(self.high.counts(), (count, 0, 0, 0))
        for _ in range(count):
            job = self.high.take(PATIENCE_S)
            self.assertEqual((job.attempts, job.done()), (1, True))


class Blocking(Base):
    """Runs a worker in another thread."""

    def run_worker(self, names, function, options):
        with mcomp.Grid(**options) as grid:
            self.worker = grid.worker(*(grid.jobs(name, lease=DAY_S) for name in names), grace=DAY_S)
            self.worker.run(function)

    def start(self, names, function, **options):
        self.worker = None
        pool = self.enterContext(ThreadPoolExecutor(1))
        result = pool.submit(self.run_worker, names, function, {**self.options, **options})
        wait_until(lambda: self.worker or result.done())
        self.addCleanup(self.worker.stop)
        return result

    def test_priority_is_strict_and_an_idle_worker_does_not_poll(self):
        seen, takes = [], []

        class Counter(mcomp.Hook):
            def call_started(self, call):
                takes.extend([call] * (call.operation == "job_take"))

        def work(job):
            seen.append((job.queue, job.data))
            if job.data == 1:
                self.high.put(3)

        result = self.start(["high", "low"], work, hooks=[Counter()])
        wait_until(lambda: is_idle() or result.done())
        for _ in range(50):
            self.grid.status(0)
        self.assertEqual(len(takes), 2)
        self.grid.transaction().put(self.low, 1).put(self.low, 2).commit()
        wait_until(lambda: len(seen) == 3 and is_idle() or result.done())
        self.high.put(4, delay=0.05)
        wait_until(lambda: len(seen) == 4 or result.done())
        self.worker.stop()
        self.assertEqual((result.result(), seen), (None, [("low", 1), ("high", 3), ("low", 2), ("high", 4)]))

    def test_a_node_that_is_down_does_not_hold_up_other_queues(self):
        seen = []
        result = self.start(["high", "low"], lambda job: seen.append(job.data), connect_timeout=0.3)
        wait_until(lambda: is_idle() or result.done())
        self.real.kill(0)
        for number in range(20):
            self.low.put(number)
        wait_until(lambda: len(seen) == 20 or result.done())
        self.real.start(0)
        self.high.put(20)
        wait_until(lambda: len(seen) == 21 or result.done())
        self.worker.stop()
        self.assertEqual((result.result(), sorted(seen)), (None, list(range(21))))

    def test_stop_does_not_wait_for_a_node_that_is_down(self):
        for names in (["high"], ["high", "low"]):
            result = self.start(names, self.fail, timeout=DAY_S, connect_timeout=0.3)
            wait_until(lambda result=result: is_idle() or result.done())
            self.real.kill(0)
            self.worker.stop()
            self.assertIsNone(result.result(PATIENCE_S))
            self.real.start(0)

    def test_a_function_that_does_not_do_the_work_completes_no_job(self):
        def generator(_):
            yield

        self.high.put("x")
        self.assertRaises(TypeError, self.run_worker, ["high"], generator, self.options)
        logging.disable()
        self.addCleanup(logging.disable, logging.NOTSET)
        with contextlib.redirect_stderr(io.StringIO()) as stderr:
            self.run_worker(["high"], lambda job: self.worker.stop() or generator(job), self.options)
        self.assertEqual(([job.error[:9] for job in self.high.failed()], stderr.getvalue()), (["TypeError"], ""))

    def test_a_job_that_arrives_at_the_stop_is_back_when_the_loop_ends(self):
        # only the loop itself is left to return the job
        self.enterContext(mock.patch.object(leases._Renewer, "_check"))
        self.enterContext(mock.patch.object(leases._Renewer, "return_jobs"))
        result = self.start(["high"], self.fail)
        wait_until(lambda: is_idle() or result.done())
        self.worker._deadline = float("inf")  # stopped, but not woken yet
        self.high.put("x")
        self.assertIsNone(result.result())
        self.assert_unused()


class Asyncio(Blocking):
    """Runs the same tests with an event loop in the other thread."""

    def run_worker(self, names, function, options):
        async def main():
            async with aio.Grid(**options) as grid:
                self.worker = grid.worker(*(grid.jobs(name, lease=DAY_S) for name in names), grace=DAY_S)
                await self.worker.run(function)
                self.assertEqual(len(asyncio.all_tasks()), 1)

        asyncio.run(main())

    def test_a_job_that_awaits_a_cancelled_task_fails(self):
        async def work(job):
            if job.data == "last":
                self.worker.stop()
                return
            task = asyncio.create_task(asyncio.Event().wait())
            task.cancel()
            await task

        self.high.put("poison")
        self.high.put("last")
        with self.assertLogs("mcomp", logging.ERROR):
            self.run_worker(["high"], work, self.options)
        self.assertEqual((self.high.counts(), self.high.failed()[0].data), ((0, 0, 0, 1), "poison"))


class AnyInstant(Base):
    def test_stop_at_each_call_of_the_blocking_worker(self):
        def stop_at(point, worker):
            points = itertools.count()
            return lambda _frame, event, _: worker.stop() if event == "call" and next(points) == point else None

        for point in itertools.count(step=11):
            self.high.put(point)
            worker, seen = self.grid.worker(self.high, grace=DAY_S), []
            try:
                sys.setprofile(stop_at(point, worker))
                worker.run(lambda _, worker=worker, seen=seen: (seen.append(worker.stopping), worker.stop()))
            finally:
                sys.setprofile(None)
            self.assert_unused(1 - len(seen))
            if seen == [False]:
                break

    def test_stop_or_cancel_at_each_iteration_of_the_event_loop(self):
        async def main(cancels):
            async with aio.Grid(**self.options) as grid:
                queue = grid.jobs("high", lease=DAY_S)
                await queue.take()
                for turns in range(16):
                    self.high.put(turns)
                    worker, seen = grid.worker(queue, grace=DAY_S), []
                    task = asyncio.create_task(worker.run(seen.append))
                    for _ in range(turns):
                        await asyncio.sleep(0)
                        select.select([], [], [], 0.002)  # give the node a chance to respond
                    (task.cancel if cancels else worker.stop)()
                    await asyncio.wait([task])
                    self.assertEqual(task.cancelled(), cancels)
                    self.assert_unused(1 - len(seen))

        for cancels in (False, True):
            asyncio.run(main(cancels))

    def test_handlers_are_installed_only_while_a_worker_runs(self):
        def handlers():
            return [signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGINT, signal.SIGURG)]

        before = handlers()
        self.high.put("x")
        for job in self.grid.worker(self.high):
            self.assertNotEqual(handlers(), before)
            job.done()
            break
        self.assertEqual((handlers(), signal.set_wakeup_fd(-1)), (before, -1))
        self.assertNotIn("mcomp-workers", [thread.name for thread in threading.enumerate()])

    def test_closing_the_grid_ends_a_waiting_worker(self):
        for names in (["high"], ["high", "low"]):
            with ThreadPoolExecutor(1) as pool:
                with mcomp.Grid(**self.options) as grid:
                    result = pool.submit(grid.worker(*names).run, self.fail)
                    wait_until(lambda result=result: is_idle() or result.done())
                self.assertRaises(mcomp.Closed, result.result)

    def test_completion_does_not_wait_for_a_node_beyond_the_grace_period(self):
        def work(worker):
            self.real.kill(0)
            worker.stop()

        async def run_async(options):
            async with aio.Grid(**options) as grid:
                worker = grid.worker(grid.jobs("high", lease=DAY_S), grace=0.2)
                await worker.run(lambda _: work(worker))

        def run(options):
            with mcomp.Grid(**options) as grid:
                worker = grid.worker(grid.jobs("high", lease=DAY_S), grace=0.2)
                worker.run(lambda _: work(worker))

        for function in (run, lambda options: asyncio.run(run_async(options))):
            self.high.put("x")
            with self.assertLogs("mcomp", logging.WARNING) as logs:
                function({**self.options, "timeout": DAY_S, "connect_timeout": 0.3})
            self.assertIn("grace period", str(logs.output))
            self.real.start(0)
        wait_until(lambda: not any(renewer.leases for renewer in list(leases._state.renewers.values())))


class Programs(Base):
    prelude = PRELUDE

    def start(self, text, jobs=1):
        """Starts a program, and waits until it says that its jobs are running."""
        for _ in range(jobs):
            self.high.put("x")
        # fork() may warn
        command = [
            sys.executable,
            "-W",
            "ignore::DeprecationWarning",
            "-c",
            self.prelude + textwrap.dedent(text),
            str(self.real.config),
        ]
        process = self.enterContext(
            subprocess.Popen(
                command,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                bufsize=0,
                env={**os.environ, "PYTHONPATH": str(support.PACKAGE), **BYTECODE_CACHE},
            )
        )
        self.addCleanup(process.kill)
        for _ in range(jobs):
            self.expect(process, "running")
        return process

    def expect(self, process, line):
        output = select.poll()  # select() cannot wait for descriptors above 1023
        output.register(process.stdout, select.POLLIN)
        self.assertTrue(output.poll(1000 * PATIENCE_S), f"no line {line!r}")
        self.assertEqual(process.stdout.readline().decode(), line + "\n")

    def finish(self, process, output="", status=0):
        self.assertEqual((*process.communicate(timeout=PATIENCE_S), process.returncode), (output.encode(), b"", status))


class Exits(Programs):
    def test_an_exit_uses_an_attempt_unless_the_worker_was_told_to_stop(self):
        loop = "for job in (own := worker(mcomp.Grid(**OPTIONS))):\n    say('running')\n"
        with_asyncio = "asyncio.run(worker(mcomp.aio.Grid(**OPTIONS)).run(lambda _: (say('running'), sys.exit())))"
        late_handler = "signal.signal(signal.SIGTERM, lambda *_: sys.exit()); signal.raise_signal(signal.SIGTERM)"
        in_subtask = (
            "async def leave(): say('running'); {}; sys.exit()\n"
            "asyncio.run((own := worker(mcomp.aio.Grid(**OPTIONS))).run(lambda _: asyncio.gather(leave())))"
        )
        in_other_job = (
            "async def main(grid):\n"
            "    async def work(_):\n"
            "        say('running')\n"
            "        await grid.jobs('low').put(1)\n"
            "        await asyncio.sleep(DAY_S)\n"
            "    other = asyncio.create_task(worker(grid).run(work))\n"
            "    await grid.worker('low').run(lambda _: sys.exit())\n"
            "asyncio.run(main(mcomp.aio.Grid(**OPTIONS)))"
        )
        for text, is_used in (
            (in_subtask.format("pass"), True),
            (in_subtask.format("own.stop()"), False),
            (in_other_job, False),
            (loop + "    with job: sys.exit(0)", True),
            (loop + "    sys.exit(0)", True),
            (with_asyncio, True),
            (loop + "    with job: own.stop(); sys.exit(0)", False),
            (loop + f"    with job: {late_handler}", False),
        ):
            with self.subTest(text):
                self.finish(self.start(text))
                if is_used:
                    self.assertEqual(self.high.remove_failed(), 1)
                else:
                    self.assert_unused()


class Signals(Programs):
    def test_the_running_job_is_finished_and_the_programs_handler_is_called(self):
        blocking, with_asyncio = (
            "(own := worker(mcomp.Grid(**OPTIONS))).run(work)",
            "asyncio.run((own := worker(mcomp.aio.Grid(**OPTIONS))).run(work))",
        )
        for number, text in (
            (signal.SIGINT, blocking),
            (signal.SIGTERM, blocking),
            (signal.SIGINT, with_asyncio),
            (signal.SIGTERM, with_asyncio),
        ):
            process = self.start(f"""
                signal.signal(signal.SIGTERM, lambda *_: (say("handler"), sys.exit(3)))
                def work(_):
                    say("running")
                    while not own.stopping:
                        threading.Event().wait(0.01)
                {text}""")
            self.high.put("next")
            process.send_signal(number)
            self.finish(process, *(("handler\n", 3) if number == signal.SIGTERM else ()))
            self.assert_unused()

    def test_an_overdue_job_is_interrupted(self):
        blocking = """
            for job in worker(mcomp.Grid(**OPTIONS), {0}):
                with job:
                    try:
                        hang()
                    except KeyboardInterrupt:
                        say("cleanup")
                        if {0} > 1:
                            raise
            os._exit(0)"""
        with_asyncio = """
            async def main():
                async for job in worker(mcomp.aio.Grid(**OPTIONS), {0}):
                    async with job:
                        try:
                            say("running")
                            await asyncio.Event().wait()
                        except asyncio.CancelledError:
                            say("cleanup")
                            if {0} > 1:
                                raise
                await asyncio.sleep(0)
                os._exit(asyncio.current_task().cancelling())
            asyncio.run(main())"""
        for text, grace in itertools.product((blocking, with_asyncio), (0.1, DAY_S)):
            process = self.start(text.format(grace))
            process.terminate()
            if grace == DAY_S:
                process.send_signal(signal.SIGINT)
            self.finish(process, "cleanup\n")
            self.assert_unused()

    def test_jobs_that_cannot_be_interrupted_are_returned(self):
        """One runs in another thread. The main thread's is in a C function that does not return for signals, so no
        Python handler runs."""
        process = self.start(
            """
            import ctypes
            shared = worker(mcomp.Grid(**OPTIONS), 0.1)
            threading.Thread(target=shared.run, args=(hang,), daemon=True).start()
            shared.run(lambda _: ctypes.CDLL(None).system(b"echo running; read line"))""",
            jobs=2,
        )
        process.terminate()
        wait_until(lambda: self.high.counts().waiting == 2)
        self.finish(process)
        self.assert_unused(2)

    def test_a_signal_stops_all_threads_and_has_its_default_effect_afterwards(self):
        process = self.start("""
            grid, has_job = mcomp.Grid(**OPTIONS), threading.Semaphore(0)
            thread = threading.Thread(target=worker(grid).run, args=(lambda _: (say("running"), has_job.release(), sys.stdin.readline()),))
            thread.start()
            has_job.acquire()
            grid.jobs("low").put("x")
            grid.worker("low", grace=DAY_S).run(lambda _: os.kill(os.getpid(), signal.SIGTERM))
            say("stopped")
            thread.join()
            say("running")
            while True:
                threading.Event().wait(0.01)""")
        self.expect(process, "stopped")
        process.stdin.write(b"\n")
        self.expect(process, "running")
        process.terminate()
        self.assertEqual(
            (process.wait(PATIENCE_S), self.high.counts(), self.low.counts()),
            (-signal.SIGTERM, (0, 0, 0, 0), (0, 0, 0, 0)),
        )

    def test_a_forked_child_has_its_own_signals_and_is_no_worker(self):
        process = self.start("""
            own = worker(mcomp.Grid(**OPTIONS))
            for job in own:
                with job:
                    say("running")
                    for _ in range(20):
                        if (child := os.fork()) == 0:
                            threading.Event().wait()
                        os.kill(child, signal.SIGTERM)
                        assert os.waitstatus_to_exitcode(os.wait()[1]) == -signal.SIGTERM
                    if os.fork():
                        os.wait()
                        say(own.stopping, job.done())
                        own.stop()
            say("end")""")
        self.finish(process, "end\nFalse True\nend\n")


if __name__ == "__main__":
    unittest.main()
