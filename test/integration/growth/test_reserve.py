#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""A large dictionary or queue leaves memory for other structures, and a full grid says so in time."""

import contextlib
import itertools
import signal
import unittest

from lib import case
from lib.grid import Grid
from lib.python_client import mcomp
from lib.splitting import MIB, SplittingGrid, find_entry, grow, is_migrating, parts_of
from lib.stalls import repeat_if_stalled, timing
from lib.waiting import PATIENCE_S, wait_until


class Reserve(unittest.TestCase):
    def test_a_half_empty_dictionary_leaves_space_for_another(self):
        with SplittingGrid(nodes=3, segment_size=16 * MIB) as grid:
            self.assertEqual(grow(grid, "large", keys=7500)["refusal"], "")
            self.assertEqual(grow(grid, "second", keys=900)["refusal"], "")

    def test_a_full_dictionary_leaves_space_for_a_queue(self):
        with SplittingGrid(nodes=3, segment_size=32 * MIB) as grid:
            self.assertIn("add a node", grow(grid, "large")["refusal"])
            wait_until(lambda: not is_migrating(grid), what="the end of the last migration")
            self.assertLessEqual(sum(part.length for part in parts_of(grid, "large")), 93 * MIB)
            grid.mcomp("jobs", "put", "late", "job")

    def test_a_full_queue_leaves_space_for_a_dictionary(self):
        with SplittingGrid(nodes=1, segment_size=24 * MIB) as grid:
            while grid.mcomp("jobs", "put", "backlog", "x" * 120000, check=False).returncode == 0:
                pass
            self.assertIn(find_entry(grid, "jobs/backlog").length, range(16 * MIB, 23 * MIB))
            grid.mcomp("dict", "put", "late", "key", "value")

    def test_a_queue_takes_scarce_memory_only_when_it_needs_it(self):
        with SplittingGrid(nodes=1, segment_size=18 * MIB) as grid:
            for _ in range(64):
                grid.mcomp("jobs", "put", "backlog", "x" * 120000)
            self.assertLess(find_entry(grid, "jobs/backlog").length, 14 * MIB)
            self.assertEqual(grow(grid, "second", keys=500)["refusal"], "")


class SlowRemedies(unittest.TestCase):
    def test_a_full_grid_refuses_before_the_timeout(self):
        """Each attempt to reclaim memory waits 1.5 s for the node that hangs."""
        with Grid(nodes=2, segment_size=4 * MIB) as grid, mcomp.Grid(grid.config, timeout=PATIENCE_S) as client:
            client.create_region("ballast", 4 * MIB, node=0)
            values = client.dict("values")
            with contextlib.suppress(mcomp.ResourceExhausted):
                for key in map(str, itertools.count()):
                    values[key] = bytes(3000)

            def assert_refused(call):
                with self.assertRaises((mcomp.ResourceExhausted, mcomp.TimedOut)) as caught:
                    call()
                with timing():
                    self.assertIn("did not make way within the timeout", str(caught.exception))
                self.assertIsInstance(caught.exception, mcomp.ResourceExhausted)

            def check(_):
                assert_refused(lambda: client.create_region("late", MIB, timeout=1.9))
                assert_refused(lambda: values.put_many({key: bytes(3000)}, timeout=1.4))

            grid.servers[0].kill(signal.SIGSTOP)
            try:
                repeat_if_stalled(self, 0.08, check)
            finally:
                grid.servers[0].kill(signal.SIGCONT)
            self.assertNotIn(key, values)


if __name__ == "__main__":
    case.main()
