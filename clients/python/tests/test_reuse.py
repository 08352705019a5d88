# SPDX-License-Identifier: Apache-2.0
"""Objects that are entered twice, or by several threads and tasks, and grids that close while jobs run."""

from __future__ import annotations

import asyncio
import contextlib
import math
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import support  # noqa: F401
from lib import grid as real
from lib.waiting import PATIENCE_S, wait_until

import mcomp


class Reuse(unittest.IsolatedAsyncioTestCase):
    @classmethod
    def setUpClass(cls) -> None:
        cls.real = cls.enterClassContext(real.Grid(nodes=1, segment_size="32MiB"))

    def setUp(self) -> None:
        self.pool = self.enterContext(ThreadPoolExecutor(2))
        self.grid = self.enterContext(mcomp.Grid(self.real.config, timeout=PATIENCE_S))
        self.aio = mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S)
        self.addAsyncCleanup(self.aio.close)

    def enter(self, lock: mcomp.Lock) -> int:
        with lock:
            self.grid.transaction().fence(lock).commit()
            return lock.number

    def lose(self, lock: mcomp.Lock) -> None:
        ticket = lock._ticket
        ticket.locker.leave(ticket)
        wait_until(lambda: not ticket.is_held)

    def test_each_block_has_the_lock(self) -> None:
        lock = self.grid.lock("each", lease=30)
        first = lock.number
        self.assertEqual(self.pool.submit(self.enter, lock).result(), first)
        with lock:
            second = self.enter(lock)
            other = self.pool.submit(self.enter, lock)
            wait_until(lambda: self.grid.watch_lock("each").waiting)
            self.assertEqual(self.enter(lock), second)
        self.assertTrue(first < second < other.result())
        with lock:
            lock.release()
            self.enter(lock)
        self.pool.submit(lock.__enter__).result()
        lock.__exit__()
        wait_until(lambda: not self.grid.watch_lock("each").total)

    def test_shared_lock_admits_all_threads(self) -> None:
        lock = self.grid.membership("shared", lease=30)
        for _ in range(2):
            with lock:
                self.assertEqual(self.pool.submit(self.enter, lock).result(), lock.number)
                self.assertTrue(lock.is_held)
            self.assertFalse(lock.is_held)

    def test_lost_lock(self) -> None:
        lock = self.grid.lock("lost", lease=30)
        self.lose(lock)
        self.assertRaisesRegex(mcomp.FailedPrecondition, "was lost", self.enter, lock)
        lock.release()
        with lock:
            self.lose(lock)
            self.pool.submit(lock.__enter__).result()
            self.assertRaises(mcomp.FailedPrecondition, self.enter, lock)
            self.assertRaises(mcomp.CompareFailed, self.grid.transaction().fence(lock).commit)
        self.assertTrue(lock.is_held, "the other thread is still in its block")

    async def test_tasks_take_turns(self) -> None:
        counts = self.aio.dict("counts")

        async def add(lock: mcomp.Lock) -> None:
            async with lock, lock:
                await counts.put("n", await counts.get("n", 0) + 1)

        for lock in self.aio.lock("lazy", lease=30), await self.aio.lock("acquired", lease=30):
            await asyncio.gather(*(add(lock) for _ in range(5)))
        self.assertEqual(await counts.get("n"), 10)
        self.assertRaisesRegex(RuntimeError, "async with", self.enter, lock)

    async def test_blocking_lock_does_not_deadlock_tasks(self) -> None:
        async def enter() -> None:
            self.enter(lock)

        with self.grid.lock("blocking", lease=30) as lock, self.assertRaisesRegex(RuntimeError, "event loop"):
            await asyncio.create_task(enter())

    def test_finished_objects_cannot_be_entered(self) -> None:
        queue = self.grid.jobs("finished")
        queue.put(1)
        for subject, error in (
            (queue.take(), RuntimeError),
            (queue.schedule("key", 1, 3600), mcomp.Closed),
            (self.grid.create_region("watched", 8).watch(), mcomp.Closed),
        ):
            with subject:
                pass
            self.assertRaisesRegex(error, "`with` block", subject.__enter__)

    def test_close_waits_for_a_stopped_worker(self) -> None:
        service, is_closing = mcomp.Grid(self.real.config, timeout=PATIENCE_S), threading.Event()
        self.addCleanup(is_closing.set)
        service.jobs("stopped").put(1)
        worker = service.worker("stopped", grace=math.inf)
        running = self.pool.submit(worker.run, lambda _: (worker.stop(), is_closing.wait()))
        wait_until(lambda: worker.stopping)
        with mock.patch("mcomp._client.grid.back_off", lambda _: (is_closing.set(), running.result())):
            service.close()
        self.assertEqual(self.grid.jobs("stopped").counts(), (0, 0, 0, 0))

    async def test_job_that_closes_the_grid_waits_only_for_others(self) -> None:
        queue, worker = self.grid.jobs("closing"), self.aio.worker("closing", grace=math.inf)
        both = asyncio.Barrier(2)

        async def handle(job: mcomp.Job) -> None:
            await both.wait()
            worker.stop()
            await (self.aio.close() if job.data == "close" else self.aio.status(0))

        other, _ = queue.put("work"), queue.put("close")
        await asyncio.gather(worker.run(handle), worker.run(handle), return_exceptions=True)
        self.assertIsNone(queue.get(other))

    def test_crash_costs_running_jobs_no_attempt(self) -> None:
        queue = self.grid.jobs("crash", attempts=1)
        numbers = queue.put("running"), queue.put("crashing")
        with contextlib.suppress(KeyError), mcomp.Grid(self.real.config, timeout=PATIENCE_S) as service:
            jobs = [service.jobs("crash").take() for _ in numbers]
            self.pool.submit(jobs[0].__enter__).result()
            raise KeyError
        self.assertEqual([queue.get(number).state for number in numbers], ["waiting", "failed"])


if __name__ == "__main__":
    unittest.main()
