# SPDX-License-Identifier: Apache-2.0
"""Continuous adds while primaries are killed or stopped. Each add must take effect exactly once."""

import asyncio
import operator
import os
import sys
import threading
import time
import unittest
from unittest import mock

import support  # noqa: F401
from test_pair import Helper

import mcomp
import mcomp.aio
from lib.waiting import PATIENCE_S, wait_until

NODES, K = 3, 1 << 20


class Load:
    """A workload with two concurrent callers for each node."""

    def __init__(self):
        self.rounds = [0] * 2 * NODES  # completed rounds of each thread or task
        self.longest = 0.0  # longest round of one add and one read, in seconds
        self.stop = threading.Event()

    def record_round(self, number, begin):
        """Records a completed round."""
        self.rounds[number] += 1
        self.longest = max(self.longest, time.monotonic() - begin)

    def work(self, grid, number):
        """The loop of one thread."""
        node = number % NODES
        while not self.stop.is_set():
            begin = time.monotonic()
            grid.fetch_add(node * K, 1)
            grid.read(node * K, 8)
            self.record_round(number, begin)

    async def work_async(self, grid, number):
        """The loop of one task."""
        node = number % NODES
        while not self.stop.is_set():
            begin = time.monotonic()
            await grid.fetch_add(node * K, 1)
            await grid.read(node * K, 8)
            self.record_round(number, begin)


@unittest.skipIf(os.environ.get("MCOMP_TEST_TAKEOVER") == "0", "$MCOMP_TEST_TAKEOVER is 0")
class Takeover(unittest.TestCase):
    def setUp(self):
        self.host = Helper("grid_host.py", '{"nodes": 3, "segment_size": "1MiB", "copies": 2}')
        self.addCleanup(self.host.close)
        self.enterContext(mock.patch.dict(os.environ, self.host.info["environment"]))
        self.load = Load()

    def inject_failures(self):
        """Kills a primary twice, and stops one twice."""
        try:
            for number, name in enumerate(("SIGKILL", "SIGSTOP") * 2):
                self.load.longest = 0.0
                self.host.send_command(["lose", number % NODES, name])
                self.host.send_command(["return", number % NODES])
                before = list(self.load.rounds)
                wait_until(lambda before=before: all(map(operator.ne, before, self.load.rounds)), what="all to go on")
                print(f"{name}: {self.load.longest:.1f} s", end="  ", file=sys.stderr, flush=True)
        finally:
            self.load.stop.set()

    def check_counters(self):
        """Checks that the counters in the grid equal the number of completed adds."""
        with mcomp.Grid(self.host.info["config"], timeout=PATIENCE_S) as grid:
            for node in range(NODES):
                self.assertEqual(int.from_bytes(grid.read(node * K, 8), "little"), sum(self.load.rounds[node::NODES]))

    def test_blocking(self):
        with mcomp.Grid(self.host.info["config"], timeout=PATIENCE_S) as grid:
            self.assertRaisesRegex(mcomp.FailedPrecondition, "two copies", grid.array(0, 8, "u1").memory)
            threads = [threading.Thread(target=self.load.work, args=(grid, number)) for number in range(2 * NODES)]
            for thread in threads:
                thread.start()
            try:
                self.inject_failures()
            finally:
                for thread in threads:
                    thread.join()
        self.check_counters()

    def test_asynchronous(self):
        async def run():
            async with mcomp.aio.Grid(self.host.info["config"], timeout=PATIENCE_S) as grid:
                await asyncio.gather(
                    asyncio.to_thread(self.inject_failures),
                    *(self.load.work_async(grid, number) for number in range(2 * NODES)),
                )

        asyncio.run(run())
        self.check_counters()
