# SPDX-License-Identifier: Apache-2.0
"""Jobs across events in a worker's life: exit, fork, cancellation, interrupts, a blocked event loop, and outages."""

from __future__ import annotations

import asyncio
import gc
import itertools
import logging
import os
import pickle
import subprocess
import sys
import textwrap
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest import mock

import support
from lib import grid as real
from lib.stalls import timing, with_short_timeout
from lib.waiting import PATIENCE_S, wait_until

import mcomp
from mcomp._structures import leases as _leases
from mcomp import aio

MIB = 1 << 20
DAY_S = 86400
PRELUDE = f"""
import asyncio, multiprocessing, os, sys, threading
import mcomp, mcomp.aio
OPTIONS = dict(config=sys.argv[1], timeout={PATIENCE_S}, connect_timeout={PATIENCE_S})
def take(grid):
    return grid.jobs("work", lease={DAY_S}, pause=0).take({PATIENCE_S})
"""
EXITS = {
    "an open grid": "job = take(mcomp.Grid(**OPTIONS))",
    "a closed grid": "with mcomp.Grid(**OPTIONS) as grid:\n    job = take(grid)",
    "a dropped job": "take(mcomp.Grid(**OPTIONS))",
    "sys.exit() in the block": "with take(mcomp.Grid(**OPTIONS)):\n    sys.exit()",
    "sys.exit() with the code of a signal": "with take(mcomp.Grid(**OPTIONS)):\n    sys.exit(143)",
    "asyncio": "async def main():\n    async with mcomp.aio.Grid(**OPTIONS) as grid:\n        job = await take(grid)\nasyncio.run(main())",
    "asyncio with an open grid": "async def main():\n    return await take(mcomp.aio.Grid(**OPTIONS))\njob = asyncio.run(main())",
    "a child of multiprocessing": "multiprocessing.get_context('fork').Process(target=lambda: take(mcomp.Grid(**OPTIONS))).start()",
    "a daemon thread that waits for a job": """
        grid = mcomp.Grid(**OPTIONS)
        job = take(grid)
        threading.Thread(target=take, args=(grid,), daemon=True).start()
        while not any(one.plan and one.plan.name for one in list(job._lease.renewer.leases)):
            grid.status(0)""",
}
CRASHES = (
    "job = take(mcomp.Grid(**OPTIONS))\n1 / 0",
    "with mcomp.Grid(**OPTIONS) as grid:\n    job = take(grid)\n    1 / 0",
    "def values():\n    with take(mcomp.Grid(**OPTIONS)) as job:\n        yield job.data\nfor value in values():\n    1 / 0",
    "with take(mcomp.Grid(**OPTIONS)):\n    sys.exit('ZeroDivisionError')",
    "with mcomp.Grid(**OPTIONS) as grid:\n    job = take(grid)\n    print('ZeroDivisionError', file=sys.stderr)\n    sys.exit(2)",
    "async def main():\n    async with await take(mcomp.aio.Grid(**OPTIONS)):\n        sys.exit('ZeroDivisionError')\nasyncio.run(main())",
)


def is_take_sent() -> bool:
    """Returns whether a take of this process has been encoded for sending."""
    return any(
        lease.plan and lease.plan.name
        for renewer in list(_leases._state.renewers.values())
        for lease in list(renewer.leases)
    )


class Workers(unittest.TestCase):
    def setUp(self) -> None:
        self.real = self.enterContext(real.Grid(nodes=1, segment_size=32 * MIB))
        self.options: dict[str, Any] = {
            "config": self.real.config,
            "timeout": PATIENCE_S,
            "connect_timeout": PATIENCE_S,
        }
        self.grid = self.enterContext(mcomp.Grid(**self.options))
        self.work = self.grid.jobs("work", lease=DAY_S)
        self.work.counts()

    def take(self) -> mcomp.Job:
        job = self.work.take(PATIENCE_S)
        assert job is not None
        return job

    def finish_next(self) -> int:
        """Takes and completes the next job, and returns its number of attempts."""
        job = self.take()
        self.assertTrue(job.done())
        return job.attempts

    def run_program(self, text: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [sys.executable, "-c", PRELUDE + textwrap.dedent(text), str(self.real.config)],
            capture_output=True,
            text=True,
            check=False,
            env={**os.environ, "PYTHONPATH": str(support.PACKAGE)},
        )

    def test_exit_returns_the_job_unused(self) -> None:
        for how, text in EXITS.items():
            with self.subTest(how):
                self.work.put(how)
                done = self.run_program(text)
                self.assertEqual(
                    (done.returncode, done.stderr, self.work.counts()), (143 if "143" in text else 0, "", (1, 0, 0, 0))
                )
                self.assertEqual(self.finish_next(), 1)

    def test_a_crash_counts_as_an_attempt(self) -> None:
        for text in CRASHES:
            self.work.put("poison")
            self.assertIn("ZeroDivisionError", self.run_program(text).stderr)
            self.assertEqual(self.work.counts(), (1, 0, 0, 0))
            self.assertEqual(self.finish_next(), 2)

    def test_a_grid_that_outlives_the_module_sys_closes_quietly(self) -> None:
        self.work.put("x")
        done = self.run_program(
            "grid = mcomp.Grid(**OPTIONS)\njob = take(grid)\nsys.excepthook = lambda *_: None\n1 / 0"
        )
        self.assertEqual((done.returncode, done.stderr), (1, ""))

    def test_a_forked_child_leaves_the_job_and_the_lock_to_its_parent(self) -> None:
        for end in ("sys.exit()", "pass", "1 / 0", "grid.close()"):
            with self.subTest(end):
                self.work.put(end)
                done = self.run_program(f"""
                    with mcomp.Grid(**OPTIONS) as grid, grid.lock("lock", lease=30) as lock, take(grid) as job:
                        if os.fork() == 0:
                            {end}
                        else:
                            os.wait()
                            print(grid.transaction().fence(lock).done(job).commit().steps)""")
                self.assertEqual(done.stdout, "[True]\n", done.stderr)

    def test_a_forked_child_keeps_the_jobs_that_it_takes(self) -> None:
        self.work.put("parent")
        self.work.put("child")
        done = self.run_program("""
            grid = mcomp.Grid(**OPTIONS)
            queue = grid.jobs("work", lease=1)
            first = queue.take()
            if os.fork() == 0:
                second = queue.take()
                taken_at = second._lease.renewed_at
                while second._lease.renewed_at == taken_at:
                    grid.status(0)
                print("renewed")
            else:
                os.wait()""")
        self.assertEqual(done.stdout, "renewed\n", done.stderr)

    def test_pickled_job_can_be_completed(self) -> None:
        self.work.put("x")
        job = self.take()
        with pickle.loads(pickle.dumps(job)):
            pass
        self.assertEqual(self.work.counts(), (0, 0, 0, 0))

    def test_closing_the_grid_cancels_another_threads_take(self) -> None:
        with ThreadPoolExecutor(1) as pool:
            with mcomp.Grid(**self.options) as grid:
                waiting = pool.submit(lambda: next(iter(grid.jobs("work"))))
                wait_until(is_take_sent)
            self.work.put("x")
            self.assertRaises(mcomp.Closed, waiting.result)
        self.assertEqual(self.finish_next(), 1)

    def test_cancelled_take_uses_no_attempt(self) -> None:
        async def cancel(turns: int, close: bool) -> None:
            grid = aio.Grid(**self.options)
            queue = grid.jobs("work", lease=DAY_S)
            await queue.take()
            waiting = asyncio.create_task(queue.take(PATIENCE_S))
            for _ in range(3):  # let the request be sent
                await asyncio.sleep(0)
            self.work.put(turns)
            wait_until(lambda: self.work.counts().taken)
            for _ in range(turns):
                await asyncio.sleep(0)
            waiting.cancel()
            (job,) = await asyncio.gather(waiting, return_exceptions=True)
            if close or not isinstance(job, asyncio.CancelledError):
                await grid.close()
            self.assertEqual(self.finish_next(), 1)
            await grid.close()

        for turns, close in itertools.product(range(5), (False, True)):
            asyncio.run(cancel(turns, close))

    def test_job_is_done_despite_cancellation_at_end_of_block(self) -> None:
        async def work(queue: aio.AsyncQueue) -> None:
            async for job in queue:
                async with job:
                    asyncio.current_task().cancel()  # type: ignore[union-attr]

        async def main() -> None:
            async with aio.Grid(**self.options) as grid:
                await asyncio.gather(work(grid.jobs("work", lease=DAY_S)), return_exceptions=True)

        self.work.put("x")
        asyncio.run(main())
        wait_until(lambda: self.work.counts() == (0, 0, 0, 0))

    def test_interrupted_take_uses_no_attempt(self) -> None:
        def interrupt_at(point: int) -> Any:
            points = itertools.count()

            def trace(frame: Any, event: str, function: Any) -> None:
                is_ours = (
                    frame.f_code.co_filename.startswith(str(support.PACKAGE / "mcomp"))
                    and frame.f_code.co_name != "<genexpr>"
                )
                if support.is_interrupt_point(event, function) and is_ours and next(points) == point:
                    raise KeyboardInterrupt

            return trace

        gc.disable()  # otherwise a destructor could be interrupted
        self.addCleanup(gc.enable)
        for wait in (0, PATIENCE_S):
            for point in itertools.count(step=3):
                self.work.put(point)
                with mcomp.Grid(**self.options) as grid:
                    queue, job = grid.jobs("work", lease=DAY_S), None
                    self.assertTrue(queue.take(PATIENCE_S).done())  # type: ignore[union-attr]
                    queue.put(point)
                    try:
                        sys.setprofile(interrupt_at(point))
                        job = queue.take(wait)
                    except KeyboardInterrupt:
                        pass
                    finally:
                        sys.setprofile(None)
                self.assertEqual(self.finish_next(), 1, point)
                if job is not None:
                    break

    def test_a_blocked_event_loop_keeps_its_job(self) -> None:
        async def block(name: str, lease: float, is_in_flight: bool) -> None:
            other = self.grid.jobs(name, MIB)
            async with aio.Grid(**self.options) as grid:
                queue = grid.jobs(name, MIB, lease=lease)
                await queue.take()
                waiting = asyncio.create_task(queue.take(PATIENCE_S))
                for _ in range(3):  # let the request be sent
                    await asyncio.sleep(0)
                other.put("x")
                if not is_in_flight:
                    await waiting
                with timing():
                    self.assertIsNone(other.take(2 * lease))
                job = await waiting
                assert job is not None
                with timing():
                    self.assertEqual((job.attempts, await job.done()), (1, True))

        names = map(str, itertools.count())
        with_short_timeout(self, lambda seconds: asyncio.run(block(next(names), seconds, False)), 1)
        with_short_timeout(self, lambda seconds: asyncio.run(block(next(names), seconds, True)), 1)

    def test_workers_and_readers_survive_an_outage(self) -> None:
        options = {**self.options, "timeout": 0.5}
        has_job, is_down = threading.Barrier(3), threading.Event()

        def work(name: str) -> None:
            with mcomp.Grid(**options) as grid:
                for job in grid.jobs(name, lease=DAY_S):
                    with job:
                        if name == "busy":
                            has_job.wait()
                            is_down.wait()
                    return

        async def work_async(name: str) -> None:
            async with aio.Grid(**options) as grid:
                async for job in grid.jobs(name, lease=DAY_S):
                    async with job:
                        if name == "async-busy":
                            has_job.wait()
                            is_down.wait()
                    return

        def read() -> Any:
            with mcomp.Grid(**options) as grid:
                return next(grid.log("events").read())

        async def read_async() -> Any:
            async with aio.Grid(**options) as grid:
                return await grid.log("async-events").read().__anext__()

        for name in ("busy", "async-busy"):
            self.grid.jobs(name).put("x")
        self.enterContext(mock.patch("mcomp._structures.waits.REQUEST_WAIT_S", 0.1))
        logs = self.enterContext(self.assertLogs("mcomp", logging.WARNING))
        with ThreadPoolExecutor(6) as pool:
            workers = [pool.submit(work, name) for name in ("idle", "busy")]
            workers += [pool.submit(asyncio.run, work_async(name)) for name in ("async-idle", "async-busy")]
            readers = [pool.submit(read), pool.submit(asyncio.run, read_async())]
            has_job.wait()
            self.real.kill()
            is_down.set()
            subjects = [f"{prefix}{name}:" for prefix in ("", "async-") for name in ("idle", "busy", "events")]
            wait_until(
                lambda: (
                    any(one.done() for one in workers + readers)
                    or all(f"/{one}" in str(logs.output) for one in subjects)
                )
            )
            self.real.start()
            for prefix in ("", "async-"):
                self.grid.jobs(prefix + "idle").put("x")
                self.grid.log(prefix + "events").append("x")
            self.assertEqual(
                [one.result() for one in workers] + [one.result().data for one in readers], [None] * 4 + ["x"] * 2
            )
        self.assertEqual(
            [self.grid.jobs(prefix + name).counts() for prefix in ("", "async-") for name in ("idle", "busy")],
            [(0, 0, 0, 0)] * 4,
        )

    def test_stale_job_does_not_end_a_new_job_with_the_same_number(self) -> None:
        self.work.put("old")
        old = self.take()
        self.grid.drop_region("jobs/work")
        self.work.put("new")
        new = self.take()
        self.assertEqual((new.number, old.done(), old.retry(), new.done()), (old.number, False, False, True))

    def test_a_malformed_value_stops_neither_a_worker_nor_a_reader(self) -> None:
        events = self.grid.log("events")
        for value in ({"text": b"\xc3"}, {"json": b"{"}, {"text": b"after"}):
            self.grid._steps_within(self.work._steps.step("job_put", {"value": value}), None)
            self.grid._steps_within(events._events.step("log_append", {"value": value}), None)
        for found in (itertools.islice(self.work, 3), events.read(wait=0)):
            self.assertEqual([one.data for one in found], [b"\xc3", b"{", "after"])

    def test_each_page_of_failed_jobs_has_its_own_timeout(self) -> None:
        queue = self.grid.jobs("failing", 2 * MIB, attempts=1)
        for _ in range(60):
            queue.put(bytes(3000))
            self.assertTrue(queue.take(PATIENCE_S).retry())  # type: ignore[union-attr]
        with mock.patch.object(mcomp.Grid, "_run", autospec=True, side_effect=mcomp.Grid._run) as run:
            self.assertEqual([job.number for job in queue.failed()], list(range(1, 61)))
        self.assertGreater(run.call_count, 1)
        self.assertEqual({call.args[2] for call in run.call_args_list}, {PATIENCE_S})
