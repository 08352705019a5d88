# SPDX-License-Identifier: Apache-2.0
"""Objects that are entered twice, and grids that close while jobs run."""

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
