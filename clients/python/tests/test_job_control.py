# SPDX-License-Identifier: Apache-2.0
"""Errors of failed jobs, backoff, keys, lookups and periodic jobs. The shared scenarios cover the plain cases, also
with asyncio."""

import asyncio
import logging
import pickle
import unittest
from datetime import timedelta
from unittest import mock

import support  # noqa: F401
from lib import grid as real
from lib.waiting import PATIENCE_S, wait_until

import mcomp
from mcomp import aio
from mcomp._structures.queue_ops import QueueOps, encode_error, retry_policy

DAY_S = 86400


class Arguments(unittest.TestCase):
    def test_backoff(self):
        self.assertEqual({retry_policy(10, 1, 5).delay_ms(attempts) for attempts in (1, 2, 10000)}, {10000})
        for attempts, longest in ((1, 1000), (2, 2000), (6, 32000), (7, 60000), (10000, 60000)):
            delays = [retry_policy(1, 2, timedelta(minutes=1)).delay_ms(attempts) for _ in range(200)]
            self.assertTrue(longest / 2 <= min(delays) < longest * 0.75 < max(delays) <= longest, attempts)
        self.assertEqual(retry_policy(0, 1e300, 60).delay_ms(10000), 0)
        for backoff in (0, 0.5, float("nan"), float("inf")):
            self.assertRaises(mcomp.InvalidArgument, retry_policy, 1, backoff, 60)

    def test_error_text_is_valid_utf8(self):
        class Unprintable(Exception):
            def __str__(self):
                raise RuntimeError

        for error, expected in (
            (None, ""),
            (KeyError("k"), "KeyError: 'k'"),
            (Unprintable(), "Unprintable"),
            ("\udcff", "\\udcff"),
            ("a" + "€" * 1000, "a" + "€" * 333),
            ("€" * 1000, "€" * 333),
        ):
            self.assertEqual(encode_error(error).decode(), expected)
        self.assertRaises(TypeError, encode_error, 5)


class JobControl(unittest.TestCase):
    def setUp(self):
        self.real = self.enterContext(real.Grid(nodes=1, segment_size="32MiB"))
        self.grid = self.enterContext(mcomp.Grid(self.real.config, timeout=PATIENCE_S, connect_timeout=PATIENCE_S))
        self.work = self.grid.jobs("work", attempts=1, lease=timedelta(days=1), pause=0)

    def fail_jobs(self, count):
        for number in range(count):
            self.work.put(number)
            self.assertTrue(self.work.take().retry(error=f"error {number}"))

    def test_a_block_records_its_exception(self):
        number = self.work.put("x", key="k")
        with self.assertLogs("mcomp", logging.ERROR), self.work.take():
            raise ValueError("no such user")
        for job in (self.work.get(number), self.work.get("k"), self.work.get(b"k"), *self.work.failed()):
            self.assertEqual(
                (job.queue, job.number, job.state, job.key, job.error),
                ("work", number, "failed", "k", "ValueError: no such user"),
            )
            self.assertGreater(job.failed_at, 0)
        self.assertTrue(job.retry())
        job = self.work.get(number)
        self.assertEqual((job.state, job.error, job.failed_at), ("waiting", None, None))

    def test_a_block_applies_the_backoff(self):
        slow = self.grid.jobs("slow", pause=DAY_S, backoff=10, max_pause=timedelta(days=50))
        number = slow.put("x")
        slow.take().retry()
        with self.assertLogs("mcomp", logging.ERROR), slow.take():
            raise ValueError
        due_s = self.grid._steps(slow._steps.get(number), None).due_ms / 1000
        self.assertTrue(4 * DAY_S < due_s <= 10 * DAY_S + 1, due_s)

    def test_a_value_that_cannot_be_loaded_fails_its_job_and_not_the_worker(self):
        pickled = self.grid.jobs("work", attempts=1, serializer=pickle)
        self.work.put(b"no pickle")
        self.grid.transaction().put(pickled, {1, 2}).commit()
        with self.assertLogs("mcomp", logging.ERROR), pickled.take() as job:
            self.assertIsNone(job.data)
        self.assertIn("FailedPrecondition: the serializer cannot load", pickled.failed()[0].error)
        job = pickle.loads(pickle.dumps(pickled)).take()
        self.assertEqual((job.data, job.done()), ({1, 2}, True))

    def test_keys_and_errors_in_transactions(self):
        first = self.work.put("first", key="k")
        steps = (
            self.grid.transaction()
            .put(self.work, "second", key="k")
            .put(self.work, "third", key="other", delay=timedelta(days=1))
            .commit()
            .steps
        )
        self.assertEqual((steps[0], self.work.get(steps[1]).data, self.work.counts()), (first, "third", (1, 1, 0, 0)))
        self.grid.transaction().retry(self.work.take(), error=OSError("disk")).commit()
        self.assertEqual(self.work.get(first).error, "OSError: disk")

    def test_pages_and_bulk_changes(self):
        self.fail_jobs(250)
        jobs, cursor = self.work.failed_page(7)
        while cursor is not None:
            self.assertEqual(len(jobs) % 7, 0)
            page, cursor = self.work.failed_page(7, cursor)
            self.assertLessEqual(len(page), 7)
            jobs += page
        self.assertEqual(
            sorted((job.data, job.error) for job in jobs), [(number, f"error {number}") for number in range(250)]
        )
        change_batch, removed = QueueOps._change_batch, []

        def interfere(steps, kind, batch):
            """Another client removes a job of each batch, and a worker fails all that were retried."""
            removed.append(self.work.cancel(batch[0].number))
            count = yield from change_batch(steps, kind, batch)
            while job := self.work.take():
                job.retry()
            return count

        with mock.patch.object(QueueOps, "_change_batch", interfere):
            self.assertEqual((self.work.retry_failed(), removed), (247, [True] * 3))
        self.assertEqual((self.work.remove_failed(), self.work.counts()), (247, (0, 0, 0, 0)))

    def test_bad_arguments_are_refused(self):
        work = self.work
        for error, calls in (
            (
                mcomp.InvalidArgument,
                (
                    lambda: work.put(1, key=""),
                    lambda: work.get(0),
                    lambda: work.cancel(-1),
                    lambda: work.failed_page(0),
                    lambda: work.failed_page(1, -1),
                    lambda: work.schedule("k", 1, 0),
                    lambda: work.put_periodic("k", 1, -1),
                    self.grid.worker,
                    lambda: self.grid.worker(work, grace=-1),
                ),
            ),
            (
                TypeError,
                (
                    lambda: work.put(1, key=5),
                    lambda: work.put_unique(None, 1),
                    lambda: work.get(True),
                    lambda: work.get(None),
                    lambda: work.schedule("k", {1}, 1),
                    lambda: self.grid.worker(["a", "b"]),
                    lambda: self.grid.worker(work).run(asyncio.sleep),
                ),
            ),
        ):
            for index, call in enumerate(calls):
                with self.subTest(index):
                    self.assertRaises(error, call)

    def test_schedules_survive_an_outage(self):
        async def main(other):
            async with (
                aio.Grid(self.real.config, timeout=0.5) as grid,
                grid.jobs("async").schedule("k", 1, 0.05) as schedule,
            ):
                await asyncio.to_thread(observe, (other, schedule))

        def wait_for_jobs():
            for queue in (self.work, self.grid.jobs("async")):
                wait_until(lambda queue=queue, before=queue.counts().waiting: queue.counts().waiting > before + 1)

        def observe(schedules):
            wait_for_jobs()
            self.real.kill()
            wait_until(lambda: all(schedule._waiting.had_outage for schedule in schedules))
            self.real.start()
            wait_for_jobs()

        self.work.counts()
        self.grid.jobs("async").counts()
        with mcomp.Grid(self.real.config, timeout=0.5) as grid:
            with grid.jobs("work").schedule("k", 1, timedelta(milliseconds=50)) as schedule:
                asyncio.run(main(schedule))
            wait_until(lambda: not schedule._thread.is_alive())
            schedule = grid.jobs("work").schedule("k", 1, 0.05)
        wait_until(lambda: not schedule._thread.is_alive())


if __name__ == "__main__":
    unittest.main()
