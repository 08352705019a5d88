# SPDX-License-Identifier: Apache-2.0
"""Barriers behave like threading.Barrier, between processes, and count no party that has died."""

from __future__ import annotations

import asyncio
import multiprocessing
import signal
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import support  # noqa: F401
from lib import case
from lib import grid as real
from lib.waiting import PATIENCE_S, wait_until

import mcomp
import mcomp.aio
from mcomp._data import barriers

SPAWN = multiprocessing.get_context("spawn")


def count_rounds(barrier, counter, rounds):
    """Adds 1 in each round, and returns the totals that it then sees, with its indices."""
    seen = []
    for _ in range(rounds):
        counter.fetch_add(0, 1)
        index = barrier.wait()
        seen.append((counter.fetch_add(0, 0), index))
        barrier.wait()
    return seen


class Barriers(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.real = cls.enterClassContext(real.Grid(segment_size="4MiB"))
        cls.grid = cls.enterClassContext(mcomp.Grid(cls.real.config, timeout=PATIENCE_S))
        cls.enterClassContext(mock.patch.object(barriers, "GRACE_S", PATIENCE_S))
        cls.threads = cls.enterClassContext(ThreadPoolExecutor(6))

    def create(self, parties):
        return self.grid.barrier(self._testMethodName[:40], parties, PATIENCE_S)

    def test_processes_stay_in_step_through_a_restart(self):
        barrier, counter, rounds = self.create(4), self.grid.create_region("counter", 8), case.scale(300)
        with SPAWN.Pool(4) as pool:
            results = pool.starmap_async(count_rounds, [(barrier, counter, rounds)] * 4, 1)
            wait_until(lambda: counter.fetch_add(0, 0) > 20, what="some rounds")
            self.real.kill(0)
            self.real.start(0)
            for number, seen in enumerate(zip(*results.get(PATIENCE_S)), 1):
                self.assertEqual(sorted(seen), [(4 * number, index) for index in range(4)])

    def test_parties_wait_for_one_that_restores_a_snapshot(self):
        with (
            real.Grid(segment_size="4MiB", snapd=True) as servers,
            mcomp.Grid(servers.config, timeout=PATIENCE_S) as grid,
            mock.patch.object(barriers, "CONFIRM_S", 0.5),
        ):
            barrier = grid.barrier("step", 3, PATIENCE_S)
            for rounds_since in 0, 2:
                file = grid.take_snapshot()
                for _ in range(rounds_since):
                    list(self.threads.map(lambda _: barrier.wait(), range(3)))
                others = [self.threads.submit(barrier.wait) for _ in range(2)]
                wait_until(lambda: barrier.n_waiting == 2, what="two parties")
                grid.restore_snapshot(file)
                self.assertEqual(sorted([barrier.wait(), *(other.result() for other in others)]), [0, 1, 2])

    def test_more_threads_than_parties_pass_in_groups(self):
        barrier = self.create(2)
        for _ in range(case.scale(15)):
            self.assertEqual(sorted(self.threads.map(lambda _: barrier.wait(), range(6))), [0, 0, 0, 1, 1, 1])

    def test_a_timeout_breaks_it_for_all_until_it_is_reset(self):
        barrier = self.create(3)
        patient = self.threads.submit(barrier.wait)
        wait_until(lambda: barrier.n_waiting == 1, what="the first party")
        self.assertRaisesRegex(mcomp.BrokenBarrier, "reset", barrier.wait, 0.05)
        self.assertRaises(threading.BrokenBarrierError, patient.result)
        self.assertRaises(mcomp.BrokenBarrier, self.create(3).wait)
        self.assertTrue(barrier.broken)
        barrier.reset()
        self.assertEqual(sorted(self.threads.map(lambda _: barrier.wait(), range(3))), [0, 1, 2])

    def test_abort_and_reset_end_the_waits(self):
        barrier = self.create(2)
        for end, is_broken in (barrier.reset, False), (barrier.abort, True):
            waiting = self.threads.submit(barrier.wait)
            wait_until(lambda: barrier.n_waiting == 1, what="the party")
            end()
            self.assertRaises(mcomp.BrokenBarrier, waiting.result)
            self.assertEqual((barrier.broken, barrier.n_waiting), (is_broken, 0))

    def test_an_abort_after_the_round_does_not_reach_its_parties(self):
        barrier = self.create(2)
        for _ in range(case.scale(50)):
            waiting = self.threads.submit(barrier.wait)
            index = barrier.wait()
            barrier.abort()
            self.assertEqual(waiting.result(), 1 - index)
            barrier.reset()

    def test_a_killed_party_does_not_count(self):
        barrier = self.create(2)
        process = SPAWN.Process(target=barrier.wait)
        process.start()
        wait_until(lambda: barrier.n_waiting == 1, what="the party")
        process.kill()
        process.join()
        with mock.patch.object(barriers, "CONFIRM_S", 0.1):
            first = self.threads.submit(barrier.wait)
            wait_until(lambda: first.done() or barrier._run(barrier._reload()).failures, what="the next round")
            self.assertFalse(first.done())
            self.assertEqual({barrier.wait(), first.result()}, {0, 1})

    def test_asyncio_and_cancellation(self):
        async def use():
            async with mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                barrier = await grid.barrier("tasks", 3, PATIENCE_S)
                cancelled = asyncio.ensure_future(barrier.wait())
                while not await barrier.count_waiting():
                    pass
                cancelled.cancel()
                for _ in range(3):
                    self.assertEqual(sorted(await asyncio.gather(*(barrier.wait() for _ in range(3)))), [0, 1, 2])
                with self.assertRaises(mcomp.BrokenBarrier):
                    await barrier.wait(0)
                self.assertTrue(await barrier.is_broken())

        with mock.patch.object(barriers, "CONFIRM_S", 0.1):
            asyncio.run(use())

    def test_a_name_for_each_step_does_not_fill_the_directory(self):
        def pass_steps(_):
            return [self.grid.barrier(f"step-{step}", 2, PATIENCE_S).wait() for step in range(30)]

        with mock.patch.object(barriers, "KEPT_BARRIERS", 2):
            idle, busy, broken = (self.grid.barrier(name, 2, PATIENCE_S) for name in ("idle", "busy", "broken"))
            broken.abort()
            waiting = self.threads.submit(busy.wait)
            wait_until(lambda: busy.n_waiting == 1, what="the party")
            self.assertEqual(list(map(sum, zip(*self.threads.map(pass_steps, range(2))))), [1] * 30)
        names = {info.name for info in self.grid.regions()}
        self.assertLessEqual(sum(name.startswith("step-") for name in names), 4)
        self.assertEqual(names & {"idle.barrier", "broken.barrier"}, {"broken.barrier"})
        self.assertEqual(busy.wait() + waiting.result(), 1)
        self.assertEqual(sum(self.threads.map(lambda _: idle.wait(), range(2))), 1)

    def test_a_party_whose_round_has_passed_needs_no_region(self):
        barrier, await_step = self.create(2), barriers.BarrierBase._await_step

        def drop_before_the_result(party, region, state, *others):
            if state.step % 2:
                wait_until(lambda: barrier._run(region.load())[0].step > state.step, what="the round")
                barrier._run(region.drop_if_idle())
            return await_step(party, region, state, *others)

        with (
            mock.patch.object(barriers.BarrierBase, "_await_step", drop_before_the_result),
            mock.patch.object(barriers, "CONFIRM_S", PATIENCE_S),
        ):
            self.assertEqual(sum(self.threads.map(lambda _: barrier.wait(), range(2))), 1)
        self.assertRaises(mcomp.NotFound, self.grid.region, barrier._spec.name)

    def test_a_restarted_party_repeats_its_round(self):
        barrier = self.create(2)
        for number in 7, 8:
            self.assertEqual(sum(self.threads.map(lambda _, n=number: barrier.wait(round=n), range(2))), 1)
        ahead, restarted = self.threads.submit(barrier.wait, round=9), self.create(2)
        wait_until(lambda: barrier.n_waiting == 1, what="the party")
        self.assertIsNone(restarted.wait(round=8))
        self.assertRaisesRegex(mcomp.FailedPrecondition, "round 8 or 9, or call reset", restarted.wait, round=7)
        self.assertFalse(ahead.done())
        self.assertEqual(restarted.wait(round=9) + ahead.result(), 1)
        barrier.reset()
        behind = self.threads.submit(restarted.wait, round=0)  # the other party had passed it before the reset
        wait_until(lambda: barrier.n_waiting == 1, what="the party")
        ahead = self.threads.submit(barrier.wait, round=1)
        self.assertIsNone(behind.result())
        self.assertEqual(restarted.wait(round=1) + ahead.result(), 1)
        self.assertRaises(mcomp.InvalidArgument, barrier.wait, round=-1)
        self.assertRaises(TypeError, barrier.wait, round="1")

    def test_a_wait_ends_while_the_node_hangs(self):
        with real.Grid(nodes=1) as servers, mcomp.Grid(servers.config, timeout=10 * PATIENCE_S) as grid:
            barrier = grid.barrier("round", 2)
            servers.servers[0].kill(signal.SIGSTOP)
            try:
                with mock.patch.object(barriers, "GRACE_S", 0.01):
                    error = self.threads.submit(barrier.wait, 0.01).exception(PATIENCE_S)
            finally:
                servers.servers[0].kill(signal.SIGCONT)
            self.assertIsInstance(error, mcomp.Error)

    def test_wrong_arguments(self):
        self.assertEqual(self.grid.barrier("alone", 1).wait(), 0)
        self.assertRaisesRegex(mcomp.FailedPrecondition, "for 1 parties, not 2", self.grid.barrier, "alone", 2)
        for name, parties in ("", 2), ("none", 0):
            self.assertRaises(mcomp.InvalidArgument, self.grid.barrier, name, parties)
        self.assertRaises(TypeError, self.grid.barrier, 4, 4)


if __name__ == "__main__":
    case.main()
