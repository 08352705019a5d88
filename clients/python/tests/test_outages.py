# SPDX-License-Identifier: Apache-2.0
"""Calls that can never succeed stop at their deadline, and a program may start before its grid."""

import itertools
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import support  # noqa: F401
from lib import grid as real
from lib.waiting import PATIENCE_S, wait_until

import mcomp
from mcomp._data import regions, retries
from mcomp._structures import parts


class Outages(unittest.TestCase):
    def setUp(self) -> None:
        self.real = self.enterContext(real.Grid(nodes=1, segment_size="8MiB"))
        self.grid = self.enterContext(mcomp.Grid(self.real.config, timeout=PATIENCE_S))

    def shorten_retries(self) -> None:
        """Gives retry loops a short timeout, while each request keeps the long one."""
        start = retries.Retries._start
        self.enterContext(mock.patch.object(retries.Retries, "_start", lambda own, engine, _: start(own, engine, 0.02)))

    def test_a_directory_that_keeps_changing(self) -> None:
        names, hook = itertools.count(), mcomp.Hook()
        hook.call_started = lambda _: self.grid.create_region(f"region{next(names)}", 8)
        self.shorten_retries()
        with mcomp.Grid(self.real.config, timeout=PATIENCE_S, hooks=[hook]) as grid:
            self.assertEqual(len(grid.regions()), 1)
            with self.assertRaisesRegex(mcomp.TimedOut, "keep changing the region directory"):
                grid._steps(regions.load(grid.config), None)  # as when a listing exceeds max_message

    def test_growth_that_has_no_effect(self) -> None:
        entries = self.grid.dict("full", "1MiB")
        entries["first"] = bytes(600_000)
        self.shorten_retries()
        with mock.patch.object(parts.Structure, "grow_part", lambda *_: iter(())):
            self.assertRaisesRegex(mcomp.TimedOut, "still full", entries.put_many, {"second": bytes(600_000)})

    def test_start_before_the_grid(self) -> None:
        self.real.kill()
        with ThreadPoolExecutor() as pool, self.assertLogs("mcomp") as logs:
            opening = pool.submit(mcomp.Grid, f"mcomp://127.0.0.1:{self.real.port()}?timeout=1ms", wait=PATIENCE_S)
            wait_until(lambda: logs.records)
            self.real.start(0)
            with opening.result() as grid:
                self.assertEqual(grid.read(0, 1, timeout=PATIENCE_S), b"\0")


if __name__ == "__main__":
    unittest.main()
