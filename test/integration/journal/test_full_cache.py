#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Evictions record only part of a block. A full cache must still come through failovers and power cuts intact."""

import concurrent.futures
import itertools
import random
import unittest

from lib import case
from lib.durable import DurableGrid
from lib.python_client import mcomp
from lib.waiting import PATIENCE_S

SIZES = (100, 1000, 2000, 2000, 3000, 3900, 3900, 9000)
BATCH = 20


def build_value(key):
    generator = random.Random(key)
    return generator.randbytes(generator.choice(SIZES))


class FullCache(unittest.TestCase):
    def setUp(self):
        self.grid = self.enterContext(DurableGrid(nodes=3, segment_size="4MiB"))
        self.client = self.enterContext(mcomp.Grid(self.grid.config, timeout=PATIENCE_S))
        self.cache = self.client.cache("pages", 1 << 20)
        self.keys = map(str, itertools.count())

    def put(self, count):
        """The first keys are read regularly, so they stay in place at the start of their blocks."""
        for key in itertools.islice(self.keys, count):
            self.cache[key] = build_value(key)
            if int(key) % BATCH == 0:
                self.check(self.cache.get_many([str(number) for number in range(100)]))

    def check(self, entries):
        self.assertEqual([key for key, value in entries.items() if value != build_value(key)], [])

    def test_failovers_and_power_cuts_leave_no_wrong_value(self):
        self.put(500)
        (region,) = (info for info in self.client.regions() if info.name == "dict/pages")
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            for machines in ([region.address // (4 << 20)], range(3)):
                self.grid.wait_for_two_copies()
                writer = pool.submit(self.put, 200)
                self.put(BATCH)
                self.grid.cut_power(*machines)
                if len(machines) == 1:
                    writer.result()
                    self.check(self.cache.copy())
                self.grid.start_machines(*machines)
                writer.result()
                entries = self.cache.copy()
                self.check(entries)
                self.assertIn(len(entries), range(100, 500))
        self.grid.wait_for_two_copies()
        self.put(100)
        self.grid.mcomp("dict", "check", "pages")
        self.client.close()
        self.grid.assert_journals_match_memory()


if __name__ == "__main__":
    case.main()
