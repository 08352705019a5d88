# SPDX-License-Identifier: Apache-2.0
"""A lock object is one acquisition, which ends with its block, however that ends."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import itertools
import os
import subprocess
import sys
import unittest
from concurrent.futures import ThreadPoolExecutor

import support
from lib import grid as real
from lib.waiting import PATIENCE_S, wait_until
from test_interrupts import Interrupt, Interrupted

import mcomp

KEEP_UNTIL_EXIT = """
import os, sys, mcomp
grid = mcomp.Grid(sys.argv[1], timeout=240)
os.kept = grid, grid.lock("kept", lease=30), dict(sys.modules)
"""
LOCK_TWICE = """
import sys, mcomp
grid = mcomp.Grid(sys.argv[1], timeout=240)
with grid.lock("members", shared=True), grid.lock("members", shared=True), grid.lock("twice", lease=30) as lock:
    for options in {"wait": False}, {"timeout": 0.05}, {"shared": True}, {}:
        try:
            grid.lock("twice", **options)
        except (mcomp.TimedOut, RuntimeError) as error:
            print(type(error).__name__, "not re-entrant" in str(error), lock.is_held)
    lock.release()
    grid.lock("twice").release()
"""
REUSED = r"grid\.lock\(\) once for each block"
ENTER_LINE = mcomp.Lock.__enter__.__code__.co_firstlineno


def hold(lock):
    with lock:
        yield lock._ticket


def first(rows):
    for row in rows:
        return row


class Lifetime(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.real = cls.enterClassContext(real.Grid(nodes=1, segment_size="8MiB"))

    def setUp(self):
        self.pool = self.enterContext(ThreadPoolExecutor(1))
        self.grid = self.enterContext(mcomp.Grid(self.real.config, timeout=PATIENCE_S))
        self.name = self._testMethodName

    def run_program(self, source):
        environment = {**os.environ, "PYTHONPATH": str(support.PACKAGE)}
        command = [sys.executable, "-c", source, self.real.config]
        return subprocess.check_output(
            command, env=environment, stderr=subprocess.STDOUT, text=True, timeout=PATIENCE_S
        )

    def lock(self):
        return self.grid.lock(self.name, lease=30, timeout=PATIENCE_S)

    def test_abandoned_generator_frees_its_lock(self):
        def hold_in_stack(lock):
            with contextlib.ExitStack() as stack:
                yield stack.enter_context(contextlib.contextmanager(hold)(lock))

        gc.disable()
        self.addCleanup(gc.enable)
        for rows in hold, hold_in_stack:
            self.assertTrue(first(rows(self.lock())).is_released)

    def test_second_entry_is_refused_and_spares_the_first(self):
        with self.lock() as lock:
            self.assertRaisesRegex(RuntimeError, REUSED, list, hold(lock))
            self.assertRaisesRegex(RuntimeError, REUSED, self.pool.submit(list, hold(lock)).result)
            self.grid.transaction().fence(lock).commit()
            self.assertTrue(lock.is_held)
        self.assertRaisesRegex(RuntimeError, REUSED, list, hold(lock))
        self.assertFalse(lock.is_held)

    def test_second_entry_is_refused_with_asyncio(self):
        async def enter(manager):
            async with manager:
                pass

        async def main():
            async with mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                taking = grid.lock(self.name, lease=30)
                async with taking as lock:
                    for again in enter(taking), enter(lock), taking:
                        with self.assertRaisesRegex(RuntimeError, REUSED):
                            await again
                    self.assertTrue(lock.is_held)
                self.assertFalse(lock.is_held)
                lock = await grid.lock(self.name, lease=30)
                await enter(lock)
                self.assertFalse(lock.is_held)

        asyncio.run(main())

    def test_released_or_lost_lock_cannot_be_entered(self):
        released = self.lock()
        released.release()
        self.assertRaisesRegex(RuntimeError, REUSED, list, hold(released))
        lost = self.lock()
        lost._ticket.locker.leave(lost._ticket)
        wait_until(lambda: not lost.is_held)
        self.assertRaisesRegex(mcomp.FailedPrecondition, "was lost", list, hold(lost))

    def test_any_thread_may_use_and_release_the_lock(self):
        with self.lock() as lock:
            self.pool.submit(lambda: self.grid.transaction().fence(lock).commit()).result()
            self.pool.submit(lock.release).result()
            self.assertFalse(lock.is_held)
            successor = self.lock()
        self.assertRaises(mcomp.CompareFailed, self.grid.transaction().fence(lock).commit)
        self.grid.transaction().fence(successor).commit()

    def test_only_thread_does_not_wait_for_itself(self):
        expected = ["TimedOut False True"] * 2 + ["RuntimeError True True"] * 2
        self.assertEqual(self.run_program(LOCK_TWICE).splitlines(), expected)

    def test_thread_waits_for_a_generator_that_it_has_passed_on(self):
        def finish():
            wait_until(lambda: self.grid.watch_lock(self.name).waiting)
            rows.close()

        rows = hold(self.lock())
        next(rows)
        self.pool.submit(finish)
        self.grid.lock(self.name).release()

    def test_task_waits_for_a_generator_that_it_has_abandoned(self):
        async def stream(grid):
            async with grid.lock(self.name) as lock:
                yield lock.number

        async def main():
            async with mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                return {await stream(grid).__anext__() for _ in range(3)}

        self.assertEqual(len(asyncio.run(main())), 3)

    def test_signal_does_not_leave_the_lock_held(self):
        """Before the first statement of __enter__(), the object is still an acquisition without a block."""
        for point in itertools.count():
            lock = self.lock()
            with Interrupt(point) as interrupt:
                try:
                    with lock:
                        pass
                except Interrupted as error:
                    where = error.__traceback__.tb_next
                    name = where.tb_frame.f_code.co_name
                    if name == "__get__" or (name, where.tb_lineno) == ("__enter__", ENTER_LINE):
                        lock.release()
            self.assertFalse(self.pool.submit(getattr, lock, "is_held").result(PATIENCE_S), point)
            wait_until(lambda: not self.grid.watch_lock(self.name).total)
            if interrupt.over:
                return

    def test_signal_before_the_exit_method_frees_the_lock(self):
        def interrupt(frame, event, _):
            if event == "call" and frame.f_code.co_name in ("__exit__", "__aexit__"):
                sys.setprofile(None)
                raise Interrupted

        async def main():
            async with mcomp.aio.Grid(self.grid.config, timeout=PATIENCE_S) as grid:
                with self.assertRaises(Interrupted):
                    async with grid.lock(self.name) as held:
                        sys.setprofile(interrupt)
                self.assertFalse(held.is_held)
                self.lock().release()

        with self.assertRaises(Interrupted), self.lock() as lock:
            sys.setprofile(interrupt)
        self.assertFalse(lock.is_held)
        self.lock().release()
        asyncio.run(main())

    def test_discarded_exit_method_of_no_statement_keeps_the_lock(self):
        lock = self.lock()
        method = lock.__exit__
        lock.__enter__()  # pylint: disable=unnecessary-dunder-call
        del method
        self.assertTrue(lock.is_held)
        lock.__exit__(None, None, None)
        self.assertFalse(lock.is_held)

    def test_exit_prints_nothing(self):
        self.assertEqual(self.run_program(KEEP_UNTIL_EXIT), "")


if __name__ == "__main__":
    unittest.main()
