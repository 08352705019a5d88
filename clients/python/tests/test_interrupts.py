# SPDX-License-Identifier: Apache-2.0
"""An exception from a signal handler, such as Ctrl-C or an alarm, may arrive at any point of a call. It must not leak a
session, connection, lane, line lock or task. Python handles signals on function entry and after a C function returns,
so the tests raise at each such point in turn."""

import asyncio
import itertools
import logging
import os
import sys
import unittest
from unittest import mock

from support import PACKAGE, is_interrupt_point
from lib import case
from lib import grid as real
from lib.waiting import PATIENCE_S, wait_until

import mcomp

K = 1 << 20
PACKAGE_PREFIX = str(PACKAGE / "mcomp") + os.sep
CALLS = {
    "read": lambda grid: grid.read(0, 64),
    "readinto": lambda grid: grid.readinto(K - 5000, bytearray(10000)),
    "write": lambda grid: grid.write(K - 5, b"0123456789"),
    "multi": lambda grid: grid.multi([(0, 5), (K, 5)], [(K + 500, b"z")]),
    "fetch_add": lambda grid: grid.fetch_add(8, 1),
    "compare_and_swap": lambda grid: grid.compare_and_swap(16, 1, 1),
    "transaction": lambda grid: grid.transaction().add(64, 1).add(K + 64, -1).commit(),
    "status": lambda grid: grid.status(1),
}


def take_lock(grid):
    """Acquires and releases a lock. If an interrupt leaked it, the next call would block."""
    with grid.lock_at(K - 64):
        pass


class Interrupted(BaseException):
    pass


class Interrupt:
    """Context manager that raises Interrupted at the given interrupt point, counted from 0. `over` is true if the block
    had fewer points."""

    def __init__(self, point):
        self.left = point

    @property
    def over(self):
        return self.left >= 0

    def __call__(self, frame, event, function):
        code = frame.f_code
        if (
            is_interrupt_point(event, function)
            and code.co_filename.startswith(PACKAGE_PREFIX)
            and code.co_name not in ("__del__", "<genexpr>")
        ):
            self.left -= 1
            if self.left < 0:
                sys.setprofile(None)
                raise Interrupted

    def __enter__(self):
        sys.setprofile(self)
        return self

    def __exit__(self, kind, *_):
        sys.setprofile(None)
        return kind is Interrupted


class Interrupts(unittest.TestCase):
    def setUp(self):
        self.real = self.enterContext(real.Grid(nodes=2, segment_size="1MiB"))

    def check_servers(self, grid):
        """Checks that interrupted calls left no connections, sessions or partial transactions."""
        wait_until(lambda: grid.status(0).connections <= 3, what="the end of old connections")
        # a session is released 5 s after its connection broke
        wait_until(lambda: grid.status(0).sessions <= 2, what="the release of their sessions")
        self.assertEqual(
            int.from_bytes(grid.read(64, 8), "little") + int.from_bytes(grid.read(K + 64, 8), "little"), 1 << 64
        )

    def interrupt(self, call, first):
        """Interrupts the call at each point, and checks that the next call works. Scaled-down runs use every third
        point, starting at `first`, so that similar calls cover the others."""
        call()
        step = 1 if case.scale(100) == 100 else 3
        for point in itertools.count(first % step, step):
            with Interrupt(point) as interrupt:
                call()
            call()
            if interrupt.over:
                self.assertGreater(point, 5)
                return

    def test_blocking_calls(self):
        grid = self.enterContext(mcomp.Grid(self.real.config, max_sessions=1, timeout=PATIENCE_S))
        for number, (name, call) in enumerate([*CALLS.items(), ("lock", take_lock)]):
            with self.subTest(name):
                self.interrupt(lambda call=call: call(grid), number)
        self.check_servers(grid)

    def test_next_transaction_is_executed(self):
        """The transaction after an interrupted one must get a new id, because a node does not execute the same id
        twice."""
        grid = self.enterContext(mcomp.Grid(self.real.config, max_sessions=1, timeout=PATIENCE_S))
        for point in itertools.count():
            with Interrupt(point) as interrupt:
                grid.write_atomic(0, b"interrupted")
            grid.write_atomic(64, b"%d" % point)
            self.assertEqual(grid.read(64, len(str(point))), b"%d" % point)
            if interrupt.over:
                return

    def event_loop(self):
        """Returns an event loop, a grid, and a coroutine function that runs a call on that grid."""
        logger = logging.getLogger("asyncio")
        self.addCleanup(logger.setLevel, logger.level)
        logger.setLevel(logging.CRITICAL + 1)  # the loop would log these exceptions
        loop = asyncio.new_event_loop()
        self.addCleanup(loop.close)
        grid = mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S)

        async def run_call(call):
            try:
                await call(grid)
            except mcomp.Unavailable as error:
                self.assertIn("signal handler", str(error))

        return loop, grid, run_call

    def test_asyncio_calls(self):
        """If the exception hits one of the client's callbacks in the loop, the call fails as not done or of unknown
        outcome."""
        loop, grid, run_call = self.event_loop()
        for number, (name, call) in enumerate(CALLS.items()):
            with self.subTest(name):
                self.interrupt(lambda call=call: loop.run_until_complete(run_call(call)), number)
        loop.run_until_complete(grid.close())
        self.check_servers(self.enterContext(mcomp.Grid(self.real.config, timeout=PATIENCE_S)))

    def test_asyncio_call_interrupted_twice(self):
        """The second exception follows closely, and may hit the recovery from the first."""
        self.enterContext(mock.patch.object(mcomp.aio, "AGAIN_S", 0.1))  # shortens the recovery after each exception
        loop, grid, run_call = self.event_loop()
        loop.run_until_complete(run_call(CALLS["read"]))
        for point in itertools.count():
            for next_point in range(max(0, point - 6), point - 2):
                with Interrupt(point) as interrupt:
                    loop.run_until_complete(run_call(CALLS["read"]))
                if interrupt.over:
                    loop.run_until_complete(grid.close())
                    return
                with Interrupt(next_point):
                    loop.run_until_complete(run_call(CALLS["read"]))
                loop.run_until_complete(asyncio.wait_for(run_call(CALLS["read"]), PATIENCE_S))


if __name__ == "__main__":
    unittest.main()
