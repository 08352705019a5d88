#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tables with track_idle, and remove_idle(). The tests let time pass by advancing the clocks of a table's parts."""

from __future__ import annotations

import asyncio
import json
import signal
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from typing import Any
from unittest import mock

import numpy as np
from numpy.testing import assert_array_equal

from lib import case, releases
from lib.grid import Grid
from lib.python_client import mcomp
from lib.snapshots import repeat_if_late
from lib.tables import advance_clocks, export_sorted, list_parts
from lib.waiting import PATIENCE_S
from lib.wire import Connection

DAY_S = 86400
REMOVE_IDLE = 6  # TableChange.Operation


class IdleRows(unittest.TestCase):
    real: Grid
    grid: Any

    @classmethod
    def setUpClass(cls) -> None:
        cls.real = cls.enterClassContext(Grid(nodes=3, segment_size="64MiB", snapd=True, server="io_threads = 2"))
        cls.grid = cls.enterClassContext(mcomp.Grid(cls.real.config, timeout=PATIENCE_S, protect_structures=False))

    def create(self, width: int = 4, name: str = "items", **options: Any) -> Any:
        """Returns a table that is large enough not to migrate while wait_days() changes its clocks."""
        defaults = {"optimizer": mcomp.Adagrad(), "track_idle": True, "size": "12MiB"}
        table = self.grid.table(name, width, **defaults | options)
        self.addCleanup(table.drop)
        return table

    def wait_days(self, days: float, parts: slice = slice(None)) -> None:
        advance_clocks(self.grid, list_parts(self.grid, "items")[parts], days * DAY_S)

    def test_each_change_renews_a_row_and_no_read_does(self) -> None:
        for width, kind in (4, "int64"), (1500, "int64"), (3, "str"), (1100, "str"):
            with self.subTest(width=width, ids=kind):
                table = self.create(width, ids=kind)
                ids = np.array(sorted(f"id{i}" for i in range(70)), object) if kind == "str" else np.arange(70)
                stepped, added, assigned, loaded, new, read, untouched = np.split(ids, 7)
                table[np.setdiff1d(ids, new)] = 1
                self.wait_days(8)
                table.step(stepped, np.ones((10, width)))
                table.add_at(added, 1)
                table[assigned] = table[new] = 2
                table.load([(loaded, np.ones((10, 2 * width)))], state=True)
                table.top_k(table[read], 3)
                rows = export_sorted(table)[1]
                self.wait_days(1)
                self.assertEqual(table.remove_idle("10d"), 0)
                self.assertEqual(table.remove_idle("7d"), len(read) + len(untouched))
                for found, expected in zip(export_sorted(table), (ids[:50], rows[:50])):
                    assert_array_equal(found, expected)
                self.assertEqual((len(table), table.remove_idle(timedelta(days=7))), (50, 0))
                self.assertEqual(table.remove_idle(DAY_S / 2, max_share=1), 50)
                self.assertEqual((len(table), table.remove_idle("1ms")), (0, 0))
                table.drop()

    def test_times_survive_growth_and_a_restart(self) -> None:
        table, old, new = self.create(32), np.arange(1000), np.arange(1000, 60000)
        table[old] = 1
        self.wait_days(8)
        before = list_parts(self.grid, "items")
        table[new] = 2
        self.assertNotEqual(list_parts(self.grid, "items"), before)
        self.real.kill(1)
        self.real.restart(1)
        self.assertEqual(table.remove_idle("1w"), len(old))
        assert_array_equal(export_sorted(table)[0], new)

    def test_a_row_that_is_stepped_after_the_scan_stays(self) -> None:
        table, ids = self.create(), np.arange(100)
        table[ids] = 1
        self.wait_days(8)
        change = mcomp._tables.idle.Change

        def step_first(*arguments: Any, **options: Any) -> Any:
            with mcomp.Grid(self.real.config, timeout=PATIENCE_S) as other:
                other.table("items").step(ids[::2], np.ones((50, 4)))
            return change(*arguments, **options)

        with mock.patch.object(mcomp._tables.idle, "Change", step_first):
            self.assertEqual(table.remove_idle("7d", max_share=1), 50)
        assert_array_equal(export_sorted(table)[0], ids[::2])

    def test_no_concurrent_change_is_lost(self) -> None:
        table, ids = self.create(), np.arange(6000)
        for _ in range(case.scale(20, least=3)):
            table[ids] = 100
            self.wait_days(8)
            start = threading.Barrier(3)

            def add(some: Any, start: Any = start) -> None:
                start.wait()
                for batch in np.array_split(some, 20):
                    table.add_at(batch, 1)

            with ThreadPoolExecutor(2) as pool:
                adders = [pool.submit(add, ids[first::3]) for first in range(2)]
                start.wait()
                removed = table.remove_idle("7d", max_share=1)
                for adder in adders:
                    adder.result()
            found, rows = export_sorted(table, False)
            assert_array_equal(found, ids[ids % 3 < 2])
            self.assertEqual(removed, len(ids) - np.count_nonzero(rows[:, 0] == 101))

    def test_above_max_share_nothing_is_removed(self) -> None:
        table = self.create()
        table[np.arange(3000)] = 1
        self.wait_days(8)
        table[np.arange(900)] = 1
        for options in {}, {"max_share": 0.69}, {"max_share": 0}:
            with self.assertRaisesRegex(mcomp.FailedPrecondition, "2100 of the 3000 rows .* nothing was removed"):
                table.remove_idle("7d", **options)
        self.assertEqual(len(table), 3000)
        self.assertEqual(table.remove_idle("7d", max_share=0.7), 2100)

    def test_a_jump_of_one_nodes_clock_removes_nothing(self) -> None:
        table = self.create()
        table[np.arange(3000)] = 1
        self.wait_days(8, slice(1))
        self.assertRaisesRegex(mcomp.FailedPrecondition, "rows in one part", table.remove_idle, "7d")
        self.assertEqual(len(table), 3000)

    def test_a_restore_by_name_makes_all_rows_fresh(self) -> None:
        table = self.create()
        table[np.arange(100)] = 1
        self.wait_days(8)
        table[np.arange(10)] = 1
        self.real.mcomp("snapshot", "now")
        self.real.mcomp("snapshot", "restore", "--yes", "newest", "dict/items")
        self.assertTrue(self.grid.table("items").track_idle)
        self.assertEqual(table.remove_idle("7d", max_share=0), 0)
        self.wait_days(8)
        self.assertEqual(table.remove_idle("7d", max_share=1), 100)

    def test_other_tables_refuse_it_and_can_be_converted(self) -> None:
        old = self.create(name="old", track_idle=None)
        old.step(np.arange(10), np.ones((10, 4)))
        self.assertRaisesRegex(mcomp.FailedPrecondition, r"track_idle=True.* new\.load", old.remove_idle, "1ms")
        with self.assertRaisesRegex(mcomp.FailedPrecondition, "track_idle=False, not track_idle=True"):
            self.grid.table("old", 4, track_idle=True)
        info = list_parts(self.grid, "old")[0]
        with Connection(self.real.port(info.address // self.grid.config.segment_size)) as connection:
            part = {"address": info.address, "length": info.length}
            part["id"] = connection.call("open_part", part=part, table={})["open_part"]["id"]
            scan = connection.call("table_scan", slice={"part": part, "hash_last": 2**32 - 1}, idle_ms=1)
            change = {"ids": {"parts": [part], "counts": [1], "ids": bytes(8)}, "operation": REMOVE_IDLE}
            steps = [connection.call("table_step", change={**change, "idle_ms": ms}) for ms in (1, 0)]
        self.assertEqual([one["status"] for one in (scan, *steps)], 2 * ["FAILED_PRECONDITION"] + ["INVALID_ARGUMENT"])
        new = self.create()
        new.load(old.export(state=True), state=True)
        assert_array_equal(export_sorted(new)[1], export_sorted(old)[1])
        listed = json.loads(self.real.mcomp("table", "list", "--json").stdout)["tables"]
        self.assertEqual({one["name"]: one["track_idle"] for one in listed}, {"old": False, "items": True})
        self.assertEqual((old.track_idle, new.track_idle, new.remove_idle("1h")), (False, True, 0))

    def test_bad_arguments_remove_nothing(self) -> None:
        table = self.create()
        table[1] = 1
        self.wait_days(8)
        for idle_time in 0, -1, float("nan"), "7", "0d", "-1d", "7 days", "1m", "", "9" * 5000 + "d", 1e30:
            self.assertRaises(mcomp.InvalidArgument, table.remove_idle, idle_time, max_share=1)
        for idle_time in None, True, b"7d":
            self.assertRaises(TypeError, table.remove_idle, idle_time, max_share=1)
        for max_share in -0.1, 50, float("nan"):
            self.assertRaises(mcomp.InvalidArgument, table.remove_idle, "7d", max_share=max_share)
        self.assertRaises(TypeError, self.grid.table, "other", 4, track_idle="false")
        self.assertEqual((table.remove_idle("5200w", max_share=1), len(table)), (0, 1))

    def test_asyncio(self) -> None:
        async def run() -> int:
            async with mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                table = await grid.table("items", 4, track_idle=True, size="12MiB")
                self.addCleanup(self.grid.table("items").drop)
                await table.put([1, 2, 3], 1)
                self.wait_days(8)
                await table.put([1, 2], 1)
                return await table.remove_idle("7d")

        self.assertEqual(asyncio.run(run()), 1)


class OldServers(unittest.TestCase):
    @case.only_in_full_runs
    def test_0_9_prevents_creation_and_never_changes_rows(self) -> None:
        old = ["sh", "-c", 'shift; exec "$0" "$@"', releases.server(releases.COMMITS["0.9"])]
        real = self.enterContext(Grid(nodes=2, segment_size="32MiB", snapd=True))
        grid = self.enterContext(mcomp.Grid(real.config, timeout=PATIENCE_S))

        def restart(node: int, launcher: list[str]) -> None:
            real.kill(node, signal.SIGTERM)
            real.servers[node] = real.launch(node, launcher=launcher)
            real.servers[node].wait_notice("READY=1")

        plain = grid.table("plain", 2)
        for node in range(2):
            restart(node, old)
            self.assertRaisesRegex(mcomp.Error, "no searches with exclude", plain.top_k, [1, 1], 1, exclude=[1])
            self.assertRaisesRegex(mcomp.Error, "no track_idle: upgrade", grid.table, "t", 2, track_idle=True)
            restart(node, [])
            self.assertEqual(list_parts(grid, "t"), [])
        table, ids = grid.table("t", 2, track_idle=True), np.arange(100)
        table[ids] = 7
        repeat_if_late(lambda: grid.take_snapshot(label="v1"))
        restart(0, old)
        self.assertRaisesRegex(
            mcomp.FailedPrecondition, "no track_idle.*nothing was changed", grid.restore_snapshot, "v1"
        )
        self.assertIn(b"no track_idle", real.mcomp("snapshot", "restore", "--yes", "v1", check=False).stderr)
        restart(1, old)
        for call in lambda: table.add_at(ids, 1), lambda: table.remove_idle("1ms", max_share=1):
            self.assertRaisesRegex(mcomp.Error, "later version|no operation known", call)
        for node in range(2):
            restart(node, [])
        assert_array_equal(table[ids], 7)


if __name__ == "__main__":
    case.main()
