# SPDX-License-Identifier: Apache-2.0
"""An exception from a signal handler, as Ctrl-C or the time-out of a job brings it, may come at each point of each call. It costs nothing that the grid
needs: no session, no connection, no lane, no turn, no task. Signals are handled where a function begins, and where one of C has returned; so the tests
raise there, at one point after the other."""
import asyncio
import itertools
import logging
import os
import sys
import unittest
from unittest import mock

from support import PACKAGE
from lib import case
from lib import grid as real
from lib.waiting import PATIENCE_S, wait_until

import mcomp

K = 1 << 20
HERE = str(PACKAGE / "mcomp") + os.sep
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
    """And give it back, whatever happens: else nobody can take it again."""
    with grid.lock(K - 64):
        pass


class Interrupted(BaseException):
    pass


class Interrupt:
    """In the block, raise at the point with this number, counted from 0. `over`: there are not so many."""

    def __init__(self, point):
        self.left = point

    @property
    def over(self):
        return self.left >= 0

    def __call__(self, frame, event, _):
        code = frame.f_code
        if event in ("call", "c_return") and code.co_filename.startswith(HERE) and code.co_name not in ("__del__", "<genexpr>"):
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
        """Nothing is left of interrupted calls."""
        wait_until(lambda: grid.status(0).connections <= 3, what="the end of old connections")
        wait_until(lambda: grid.status(0).sessions <= 2, what="the release of their sessions")  # 5 s after a connection broke
        self.assertEqual(int.from_bytes(grid.read(64, 8), "little") + int.from_bytes(grid.read(K + 64, 8), "little"), 1 << 64)

    def interrupt(self, call, first):
        """At each of its points; or where tests are to be short at every third, from this one on: calls that are alike have the others. The next call must
        work each time."""
        call()
        step = 1 if case.scale(100) == 100 else 3
        for point in itertools.count(first % step, step):
            with Interrupt(point) as interrupt:
                call()
            call()
            if interrupt.over:
                self.assertGreater(point, 5)
                return

    def test_a_thread(self):
        grid = self.enterContext(mcomp.Grid(self.real.config, max_sessions=1, timeout=PATIENCE_S))
        for number, (name, call) in enumerate([*CALLS.items(), ("lock", take_lock)]):
            with self.subTest(name):
                self.interrupt(lambda call=call: call(grid), number)
        self.check_servers(grid)

    def test_the_next_transaction_is_done(self):
        """Under a name of its own: a node does not do one again whose name it knows."""
        grid = self.enterContext(mcomp.Grid(self.real.config, max_sessions=1, timeout=PATIENCE_S))
        for point in itertools.count():
            with Interrupt(point) as interrupt:
                grid.write_atomic(0, b"interrupted")
            grid.write_atomic(64, b"%d" % point)
            self.assertEqual(grid.read(64, len(str(point))), b"%d" % point)
            if interrupt.over:
                return

    def event_loop(self):
        """A loop, a grid for it, and a coroutine that makes a call there."""
        logger = logging.getLogger("asyncio")
        self.addCleanup(logger.setLevel, logger.level)
        logger.setLevel(logging.CRITICAL + 1)  # the loop tells of such exceptions
        loop = asyncio.new_event_loop()
        self.addCleanup(loop.close)
        grid = mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S)

        async def make(call):
            try:
                await call(grid)
            except mcomp.Unavailable as error:
                self.assertIn("signal handler", str(error))
        return loop, grid, make

    def test_an_event_loop(self):
        """Where the exception hits the loop's own work for the client, the call tells that it was in vain, or that nobody knows."""
        loop, grid, make = self.event_loop()
        for number, (name, call) in enumerate(CALLS.items()):
            with self.subTest(name):
                self.interrupt(lambda call=call: loop.run_until_complete(make(call)), number)
        loop.run_until_complete(grid.close())
        self.check_servers(self.enterContext(mcomp.Grid(self.real.config, timeout=PATIENCE_S)))

    def test_an_event_loop_twice(self):
        """The second exception comes soon, and may take away what the call still had after the first."""
        self.enterContext(mock.patch.object(mcomp.aio, "AGAIN_S", 0.1))  # what such an exception costs
        loop, grid, make = self.event_loop()
        loop.run_until_complete(make(CALLS["read"]))
        for point in itertools.count():
            for next_point in range(max(0, point - 6), point - 2):
                with Interrupt(point) as interrupt:
                    loop.run_until_complete(make(CALLS["read"]))
                if interrupt.over:
                    loop.run_until_complete(grid.close())
                    return
                with Interrupt(next_point):
                    loop.run_until_complete(make(CALLS["read"]))
                loop.run_until_complete(asyncio.wait_for(make(CALLS["read"]), PATIENCE_S))


if __name__ == "__main__":
    unittest.main()
