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
import threading
import unittest
import warnings
from concurrent.futures import ThreadPoolExecutor

import support
from lib.waiting import PATIENCE_S, wait_until
from test_interrupts import Interrupt, Interrupted
from test_lock_sharing import LockCase, hold, lose

import mcomp

KEEP_UNTIL_EXIT = """
import os, sys, mcomp
grid = mcomp.Grid(sys.argv[1], timeout=240)
os.kept = grid, grid.lock("kept", lease=30), dict(sys.modules)
"""
ENTER_LINE = mcomp.Lock.__enter__.__code__.co_firstlineno


def first(rows):
    for row in rows:
        return row


class Signal(Interrupt):
    """Spares the return from a native __enter__(), which Python 3.14 reports. No `with` statement survives that."""

    def __call__(self, frame, event, function):
        if event != "c_return" or function.__name__ != "__enter__":
            super().__call__(frame, event, function)


class Lifetime(LockCase):
    def lock(self):
        return self.grid.lock(self.name, lease=30, timeout=PATIENCE_S)

    def test_abandoned_generator_frees_its_lock(self):
        def hold_in_stack(lock):
            with contextlib.ExitStack() as stack:
                yield stack.enter_context(contextlib.contextmanager(hold)(lock))

        gc.disable()
        self.addCleanup(gc.enable)
        for rows in hold, hold_in_stack:
            lock = self.lock()
            for _ in range(2):
                ticket = first(rows(lock))
                self.assertTrue(ticket.is_released)

    def test_second_entry_is_deprecated(self):
        async def enter_twice():
            async with mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                taking = grid.lock(self.name, lease=30)
                async with taking as lock:
                    for again in taking, lock:
                        with self.assertRaises(DeprecationWarning):
                            await again.__aenter__()
                    self.assertTrue(lock.is_held)

        with warnings.catch_warnings():
            warnings.filterwarnings("error", "entering a lock")
            asyncio.run(enter_twice())
            with self.lock() as lock:
                self.assertRaises(DeprecationWarning, lock.__enter__)
                self.assertTrue(lock.is_held)
        with self.assertWarnsRegex(DeprecationWarning, "once for each block") as caught, lock:
            self.assertTrue(lock.is_held)
        self.assertEqual(caught.filename, __file__)

    def test_release_after_a_refused_entry_spares_the_next_holder(self):
        lock = self.lock()
        lose(lock._ticket)
        self.assertRaises(mcomp.FailedPrecondition, self.pool.submit(lock.__enter__).result)
        self.assertRaises(mcomp.FailedPrecondition, lock.__enter__)
        lock.release()
        with lock:
            self.pool.submit(lock.release).result()
            self.assertTrue(self.passes(lock) and lock.is_held)

    def test_next_call_of_a_function_is_not_in_its_block(self):
        def job(stack):
            if stack:
                stack.enter_context(lock)
            else:
                with lock:
                    pass

        lock = self.lock()
        with contextlib.ExitStack() as stack:
            self.pool.submit(job, stack).result()
            self.assertRaises(RuntimeError, self.pool.submit(job, None).result)

    def test_tracer_still_gets_its_events(self):
        def trace(frame, event, _):
            if frame.f_code is hold.__code__:
                events.append(event)
                return trace
            return None

        events, previous, rows = [], sys.gettrace(), hold(self.lock())
        sys.settrace(trace)
        try:
            next(rows)
        finally:
            sys.settrace(previous)
        self.assertEqual(events, ["call", "line", "line", "return"])

    def test_signal_does_not_leave_the_lock_held(self):
        """Before the first statement of __enter__(), the object is still an acquisition without a block."""
        for point in itertools.count():
            lock = self.lock()
            with Signal(point) as interrupt:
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

    def test_polling_while_another_thread_runs_a_generator(self):
        def rows():
            with lock:
                while True:
                    yield sum(range(50))

        def resume():
            while not is_done.is_set():
                first(steps)

        lock, is_done = self.lock(), threading.Event()
        list(hold(lock))
        steps = rows()
        self.pool.submit(next, steps).result()
        with ThreadPoolExecutor(1) as other:
            other.submit(resume)
            try:
                self.assertTrue(self.pool.submit(lambda: all(lock.is_held for _ in range(20000))).result())
            finally:
                is_done.set()
        steps.close()

    def test_exit_prints_nothing(self):
        command = [sys.executable, "-c", KEEP_UNTIL_EXIT, self.real.config]
        environment = {**os.environ, "PYTHONPATH": str(support.PACKAGE)}
        result = subprocess.run(command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=True)
        self.assertEqual(result.stdout.decode(), "")


if __name__ == "__main__":
    unittest.main()
