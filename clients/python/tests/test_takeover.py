# SPDX-License-Identifier: Apache-2.0
"""Additions without end while the processes that serve are killed, and stand still. Each takes effect once."""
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
from mcomp._arrays import mapped_segment as _memory
from lib.waiting import PATIENCE_S, wait_until

NODES, K = 3, 1 << 20


class Load:
    """Calls to all nodes, two at a time to each."""

    def __init__(self):
        self.made = [0] * 2 * NODES  # by each thread or task
        self.longest = 0.0  # seconds for an addition and a read
        self.over = threading.Event()

    def note(self, number, begin):
        """A round of calls is done."""
        self.made[number] += 1
        self.longest = max(self.longest, time.monotonic() - begin)

    def work(self, grid, number):
        """Of a thread."""
        node = number % NODES
        while not self.over.is_set():
            begin = time.monotonic()
            grid.fetch_add(node * K, 1)
            grid.read(node * K, 8)
            self.note(number, begin)

    async def work_async(self, grid, number):
        """Of a task."""
        node = number % NODES
        while not self.over.is_set():
            begin = time.monotonic()
            await grid.fetch_add(node * K, 1)
            await grid.read(node * K, 8)
            self.note(number, begin)


@unittest.skipIf(os.environ.get("MCOMP_TEST_TAKEOVER") == "0", "$MCOMP_TEST_TAKEOVER is 0")
class Takeover(unittest.TestCase):
    def setUp(self):
        self.host = Helper("grid_host.py", '{"nodes": 3, "segment_size": "1MiB", "copies": 2}')
        self.addCleanup(self.host.close)
        self.enterContext(mock.patch.dict(os.environ, self.host.told["environment"]))
        self.load = Load()

    def disturb(self):
        """Each way to lose a process, twice."""
        try:
            for number, name in enumerate(("SIGKILL", "SIGSTOP") * 2):
                self.load.longest = 0.0
                self.host.do(["lose", number % NODES, name])
                self.host.do(["return", number % NODES])
                before = list(self.load.made)
                wait_until(lambda before=before: all(map(operator.ne, before, self.load.made)), what="all to go on")
                print(f"{name}: {self.load.longest:.1f} s", end="  ", file=sys.stderr, flush=True)
        finally:
            self.load.over.set()

    def check(self):
        """The numbers in the grid."""
        with mcomp.Grid(self.host.told["config"], timeout=PATIENCE_S) as grid:
            for node in range(NODES):
                self.assertEqual(int.from_bytes(grid.read(node * K, 8), "little"), sum(self.load.made[node::NODES]))

    def test_blocking(self):
        with mcomp.Grid(self.host.told["config"], timeout=PATIENCE_S) as grid:
            self.assertRaisesRegex(mcomp.FailedPrecondition, "two copies", _memory.map_node, grid, 0)
            threads = [threading.Thread(target=self.load.work, args=(grid, number)) for number in range(2 * NODES)]
            for thread in threads:
                thread.start()
            try:
                self.disturb()
            finally:
                for thread in threads:
                    thread.join()
        self.check()

    def test_asynchronous(self):
        async def run():
            async with mcomp.aio.Grid(self.host.told["config"], timeout=PATIENCE_S) as grid:
                await asyncio.gather(asyncio.to_thread(self.disturb), *(self.load.work_async(grid, number) for number in range(2 * NODES)))
        asyncio.run(run())
        self.check()
