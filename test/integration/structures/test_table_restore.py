#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Restoring and publishing tables from programs, and saving them from snapshots. MCOMP_TEST_SEED repeats a run."""

from __future__ import annotations

import asyncio
import collections
import contextlib
import glob
import importlib
import json
import os
import random
import re
import shutil
import signal
import subprocess
import sys
import time
import unittest
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import numpy as np
from numpy.testing import assert_array_equal

from lib import case
from lib.grid import Grid, program
from lib.growing import SeparateGrid
from lib.memory_loss import lose_memory
from lib.names import NamesGrid
from lib.python_client import mcomp
from lib.snapshots import repeat_if_late
from lib.tables import export_sorted
from lib.waiting import PATIENCE_S, idle, wait_until
from lib.wire import Connection

aio = importlib.import_module("mcomp.aio")
replace_rows = importlib.import_module("mcomp._tables.replacing").replace_rows

SEED = int(os.environ.get("MCOMP_TEST_SEED") or random.SystemRandom().randrange(1 << 40))
ENTRY_COPY_NAME_AT = 1024 + 80
NAME_HASHES = {"older": "88dc8b6a9c", "newer": "5aa043336e"}  # as in the temporary names of version 0.9
KILLED_REPLACEMENT = """
import os, sys, mcomp
from mcomp._tables.replacing import replace_rows
replace_rows(mcomp.Grid(sys.argv[1], timeout=300).table("t"), (os.kill(os.getpid(), 9) for _ in "1"))
"""


def take_snapshot(grid: Any, label: str | None = None) -> Any:
    return repeat_if_late(lambda: grid.take_snapshot(label=label))


def list_temporary_regions(grid: Any) -> list[str]:
    return [
        one.name
        for one in grid.regions()
        if any(word in one.name for word in ("restoring-", "replaced-", ".mcomp-tmp-"))
    ]


def give_temporary_name(real: Grid, grid: Any, table: str) -> None:
    """Changes a table's entry copies to what a restore by version 0.9 left in them."""
    name = f"dict/{table}"
    for part in (one for one in grid.regions() if one.name.startswith(name)):
        address = part.address + ENTRY_COPY_NAME_AT
        assert grid.read(address, len(part.name)) == part.name.encode()
        temporary = f"dict/restoring-{NAME_HASHES[table]}c0ffee" + part.name.removeprefix(name)
        real.mcomp("write", "--force", address, "--hex", temporary.encode().ljust(64, b"\0").hex())


class SharedGrid(unittest.TestCase):
    real: Grid
    grid: Any

    @classmethod
    def setUpClass(cls) -> None:
        print(f"MCOMP_TEST_SEED={SEED}")
        cls.real = cls.enterClassContext(Grid(nodes=2, segment_size="32MiB", snapd=True))
        cls.grid = cls.enterClassContext(mcomp.Grid(cls.real.config, timeout=PATIENCE_S))

    def setUp(self) -> None:
        self.random = np.random.default_rng(SEED)

    def tearDown(self) -> None:
        self.assertEqual(list_temporary_regions(self.grid), [])
        for table in json.loads(self.real.mcomp("table", "list", "--json").stdout)["tables"]:
            self.grid.table(table["name"]).drop()

    def draw(self, *shape: int) -> Any:
        return self.random.standard_normal(shape, "f4")

    def assert_same_rows(self, table: Any, expected: tuple[Any, Any], state: bool = True) -> None:
        for found, wanted in zip(export_sorted(table, state), expected, strict=True):
            assert_array_equal(found, wanted)


class Restoring(SharedGrid):
    def test_tables_are_published_and_rolled_back(self) -> None:
        for name, width, ids in (
            ("narrow", 8, np.arange(5000)),
            ("a wide table " * 8, 1500, np.arange(50).astype(str)),
        ):
            table = self.grid.table(name, width, optimizer=mcomp.Adam(), ids=type(ids[0].item()))
            table.step(ids[1:], self.draw(len(ids) - 1, width))
            before, weights = export_sorted(table), table[ids]
            file = take_snapshot(self.grid, "v1")
            table.step(ids, self.draw(len(ids), width))

            restored = self.grid.restore_snapshot("v1", tables={name: "live"}, dtype="float16")
            live = self.grid.table("live")
            self.assertEqual((restored.rows, live.dtype, live.optimizer), ({"live": len(ids) - 1}, "float16", None))
            assert_array_equal(live[ids[1:]], weights[1:].astype("f2"))
            assert_array_equal(live[ids[0]], weights[0])  # the seed gives this row
            live.drop()

            for snapshot in ("v1", file, file.name):
                table.step(ids, self.draw(len(ids), width))
                self.grid.restore_snapshot(snapshot, tables=[name])
                self.assert_same_rows(table, before)

    def test_models_with_different_seeds_are_published_under_one_name(self) -> None:
        models = [self.grid.table(f"model {i}", 4, optimizer=mcomp.SGD(1), scale=i + 1) for i in range(2)]
        for model in models:
            model[[0]] = self.draw(1, 4).astype("f2")
        take_snapshot(self.grid, "v1")
        self.grid.restore_snapshot("v1", tables={"model 0": "live"}, dtype="float16")
        live, ids = self.grid.table("live"), np.arange(50)
        for model in models[::-1]:
            self.grid.restore_snapshot("v1", tables={model.name: "live"}, dtype="float16")
            assert_array_equal(live[ids], model[ids])
        self.assertRaisesRegex(mcomp.FailedPrecondition, "seed", self.grid.table, "live", 4, seed=1)

    def test_several_tables_are_restored_with_asyncio(self) -> None:
        first, second = self.grid.table("first", 1, seed=1), self.grid.table("second", 1, seed=1)
        first[[1]], second[[1, 2]] = 1, 2
        take_snapshot(self.grid, "v1")

        async def swap() -> Any:
            async with aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                return await grid.restore_snapshot("v1", tables={"first": "second", "second": "first"})

        self.assertEqual(asyncio.run(swap()).rows, {"second": 1, "first": 2})
        self.assertEqual((first[1][0], second[1][0]), (2, 1))

    def test_a_reader_sees_one_model_or_the_other(self) -> None:
        table, ids = self.grid.table("t", 32, size="8MiB"), np.arange(4000)
        for value in (1, 2):
            table[ids] = value
            take_snapshot(self.grid, f"v{value}")

        def publish() -> None:
            for value in (1, 2) * 3:
                self.grid.restore_snapshot(f"v{value}", tables=["t"])

        with ThreadPoolExecutor() as pool:
            done = pool.submit(publish)
            while not done.done():
                self.assertIn(np.unique(table[ids[::10]]).tolist(), ([1], [2]))
            done.result()

    def test_mistakes_change_nothing(self) -> None:
        table = self.grid.table("t", 2)
        table[[1]] = 1e6
        self.grid.table("other", 3)
        for name in "first", "second":
            self.grid.table(name, 2, optimizer=mcomp.SGD(1))
        self.addCleanup(self.grid.dict("d").drop)
        self.grid.dict("d")["key"] = 1
        path = self.grid.fetch_snapshot(take_snapshot(self.grid, "v1"), self.real.path("copy"))
        table[[1]] = 2
        for kind, text, snapshot, options in (
            (mcomp.InvalidArgument, "tables is empty", "v1", {"tables": []}),
            (TypeError, "tables=", "v1", {"tables": "t"}),
            (mcomp.InvalidArgument, "dtype applies to tables", "v1", {"dtype": "float16"}),
            (mcomp.InvalidArgument, "mcomp snapshot restore", path, {"tables": ["t"]}),
            (mcomp.InvalidArgument, "target of two", "v1", {"tables": {"t": "t", "other": "t"}}),
            (mcomp.NotFound, "unused", "unused", {"tables": ["t"]}),
            (mcomp.NotFound, "missing", "v1", {"tables": ["t", "missing"]}),
            (mcomp.FailedPrecondition, "table", "v1", {"tables": ["t", "d"]}),
            (mcomp.FailedPrecondition, "no table now", "v1", {"tables": {"t": "d"}}),
            (mcomp.FailedPrecondition, r"other options.*\(width\): restore", "v1", {"tables": {"other": "t"}}),
            (mcomp.FailedPrecondition, r"\(seed\): restore", "v1", {"tables": {"first": "second"}}),
            (mcomp.FailedPrecondition, r"\(dtype\): give", "v1", {"tables": ["t"], "dtype": "bfloat16"}),
            (mcomp.OutOfRange, "float16", "v1", {"tables": {"t": "small"}, "dtype": "float16"}),
        ):
            with self.subTest(text):
                self.assertRaisesRegex(kind, text, self.grid.restore_snapshot, snapshot, **options)
        self.assertEqual((table[1][0], self.grid.dict("d")["key"]), (2, 1))
        self.assertRaises(mcomp.NotFound, self.grid.table, "small")

    def test_a_job_outlives_its_client_and_runs_once(self) -> None:
        table = self.grid.table("t", 1)
        table[[1]] = 1
        take_snapshot(self.grid, "v1")
        table[[1]] = 2
        with Connection(self.real.port(1)) as node:
            for fields in ({}, {"prepare": {"snapshot": "v1"}}, {"prepare": {"snapshot": "../v1", "whole_grid": True}}):
                self.assertEqual(node.call("restore", **fields)["status"], "INVALID_ARGUMENT")
            self.assertEqual(node.call("restore", run=2)["status"], "NOT_FOUND")
            job = node.call("restore", prepare={"snapshot": "v1", "tables": [{"source": "t"}]})["restore"]["job"]
            node.send("restore", run=job)
        wait_until(lambda: table[1][0] == 1, what="the restore")
        table[[1]] = 3
        with Connection(self.real.port(1)) as node:
            wait_until(lambda: node.call("restore", run=job)["restore"].get("done"), what="the job's outcome")
        self.assertEqual(table[1][0], 3)

    def test_rows_of_the_program_replace_a_table(self) -> None:
        table, ids = self.grid.table("t", 4, optimizer=mcomp.Adagrad()), np.arange(100)
        table.step(ids, self.draw(100, 4))
        before, batches = export_sorted(table), list(table.export(30, state=True))
        table.step(ids + 50, self.draw(100, 4))
        after = export_sorted(table)
        self.assertRaises(ValueError, replace_rows, table, [batches[0], ([1], [[1.0]])], state=True)
        self.assert_same_rows(table, after)
        replace_rows(table, batches, state=True)
        self.assert_same_rows(table, before)
        for name in ("2027", "é", "jobs/t"):  # no plain lock has such a name
            replace_rows(self.grid.table(name, 1), [([7], [[1.0]])])
            self.assertEqual(len(self.grid.table(name)), 1)

    def test_the_node_drops_the_temporary_tables_of_killed_programs_only(self) -> None:
        table, ids = self.grid.table("t", 64), np.arange(40000)
        table[ids] = 1
        take_snapshot(self.grid, "v1")

        def kill_others() -> Iterator[Any]:
            own = set(list_temporary_regions(self.grid))
            command = [program("mcomp"), "-c", self.real.config, "snapshot", "restore", "--yes", "v1", "dict/t"]
            with subprocess.Popen(command, stdout=subprocess.DEVNULL) as restore:
                while restore.poll() is None and own == set(list_temporary_regions(self.grid)):
                    pass
                restore.kill()
            self.assertEqual(len(table), len(ids))
            package = os.path.dirname(mcomp.__path__[0])
            done = subprocess.run(
                [sys.executable, "-c", KILLED_REPLACEMENT, self.real.config], cwd=package, check=False
            )
            self.assertEqual(done.returncode, -9)
            wait_until(lambda: own >= set(list_temporary_regions(self.grid)), what="the leftovers to be dropped")
            yield [7], np.ones((1, 64), "f4")

        replace_rows(table, kill_others())
        self.assertEqual(len(table), 1)

    def test_a_handle_changes_a_restored_table_but_not_a_new_one(self) -> None:
        old = self.grid.table("t", 1, optimizer=mcomp.SGD(1))
        old[[1]] = 1
        take_snapshot(self.grid, "v1")
        self.grid.table("t").drop()
        new = self.grid.table("t", 1, optimizer=mcomp.SGD(1))
        new[[1]] = 2
        self.assertEqual(old[1][0], 2)
        for change in (old.step, old.add_at, old.put, old.shared().step):
            self.assertRaisesRegex(mcomp.NotFound, "another was created", change, [1], [[1]])
        self.assertRaises(mcomp.NotFound, old.remove, [1])
        self.assertEqual(new[1][0], 2)
        for options in ({"tables": ["t"]}, {}):
            self.grid.restore_snapshot("v1", **options)
            for handle in (old, new):
                handle.add_at([1], 1)
            self.assertEqual(self.grid.table("t")[1][0], 3)

    def test_programs_that_create_a_table_at_once_share_it(self) -> None:
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda number: self.grid.table(f"t{number // 8}", 1).add_at([1], 1), range(32)))
        self.assertEqual([self.grid.table(f"t{number}")[1][0] for number in range(4)], [8] * 4)


class Saving(SharedGrid):
    def test_a_table_is_saved_from_a_snapshot_with_its_seed(self) -> None:
        files = self.real.path("ids.npy"), self.real.path("rows.npy")
        for width, ids in ((8, np.arange(3000)), (1500, np.arange(40).astype(str))):
            table = self.grid.table("t", width, optimizer=mcomp.Adam(), ids=type(ids[0].item()), scale=0.5)
            table.step(ids[1:], self.draw(len(ids) - 1, width))
            weights = table[ids]
            path = self.grid.fetch_snapshot(take_snapshot(self.grid, "v1"), self.real.path(f"copy-{width}"))
            table.drop()
            for snapshot in ("v1", path):
                self.real.mcomp("table", "save", "--snapshot", snapshot, "t", *files)
                self.real.mcomp("table", "load", "copy", *files)
                copy = self.grid.table("copy")
                self.assertEqual(len(copy), len(ids) - 1)
                assert_array_equal(copy[ids], weights)  # including the row that the seed gives
                copy.drop()
                for file in glob.glob(self.real.path("*.npy*")):
                    os.remove(file)
        done = self.real.mcomp("table", "save", "--snapshot", "v1", "missing", *files, check=False)
        self.assertEqual((done.returncode, glob.glob(self.real.path("*.npy*"))), (1, []), done.stderr)

    def test_other_rows_do_not_get_the_seed_of_saved_ones(self) -> None:
        files = self.real.path("ids.npy"), self.real.path("other.npy")
        self.grid.table("t", 2, scale=1)[[1]] = 1
        self.real.mcomp("table", "save", "t", *files)
        np.save(files[1], np.full((1, 2), 2, "f4"))
        self.assertIn(b"saved with other rows", self.real.mcomp("table", "load", "copy", *files).stderr)
        assert_array_equal(self.grid.table("copy")[[1, 2]], [[2, 2], [0, 0]])
        for file in glob.glob(self.real.path("*.npy*")):
            os.remove(file)

    def test_the_seed_does_not_replace_the_ids(self) -> None:
        self.grid.table("t", 2)[[1]] = 1
        rows = self.real.path("seeded.npy")
        for ids in f"{rows}.json", self.real.path("./seeded.npy.json"):
            done = self.real.mcomp("table", "save", "t", ids, rows, check=False)
            self.assertEqual((done.returncode, os.path.exists(rows)), (2, False), done.stderr)
        os.remove(f"{rows}.json")

    def test_a_local_file_does_not_hide_a_label(self) -> None:
        self.grid.table("t", 1)
        shutil.copy(
            self.grid.fetch_snapshot(take_snapshot(self.grid, "best"), self.real.path("old")), self.real.path("best")
        )
        with contextlib.chdir(self.real.path("")):
            done = self.real.mcomp("snapshot", "restore", "--yes", "best", "dict/t", check=False)
            self.assertEqual((done.returncode != 0, b"./best" in done.stderr), (True, True), done.stderr)
            self.real.mcomp("snapshot", "restore", "--yes", "./best", "dict/t")


class Rights(unittest.TestCase):
    def test_a_user_restores_only_its_own_tables_from_its_own_labels(self) -> None:
        users = {
            "shop": 'names = "shop:*"  read_names = "bank:*"  snapshots = true  quota = "6MiB"',
            "bank": 'names = "bank:*"  snapshots = true  quota = "all"',
            "clerk": 'names = "shop:*, prices"  quota = "all"',
        }
        real = self.enterContext(NamesGrid(users, nodes=2, snapd=True))

        def connect(user: str) -> Any:
            with real.acting_as(user):
                return self.enterContext(mcomp.Grid(real.config, timeout=PATIENCE_S))

        shop, bank, clerk, root = map(connect, (*users, "root"))
        items, accounts = shop.table("shop:items", 64), bank.table("bank:accounts", 64)
        items[np.arange(5000)] = accounts[[1]] = 1
        take_snapshot(bank, "theirs")
        file = take_snapshot(shop, "v1")
        items[[1]] = accounts[[1]] = 2
        for grid, snapshot, tables in (
            (shop, "v1", None),
            (shop, "v1", ["bank:accounts"]),
            (shop, "v1", {"bank:accounts": "shop:stolen"}),
            (shop, "v1", {"shop:items": "bank:accounts"}),
            (shop, file, ["shop:items"]),
            (clerk, "v1", ["shop:items"]),
        ):
            with self.subTest(snapshot=snapshot, tables=tables):
                self.assertRaises(mcomp.PermissionDenied, grid.restore_snapshot, snapshot, tables=tables)
        self.assertRaises(mcomp.NotFound, shop.restore_snapshot, "theirs", tables=["shop:items"])
        self.assertEqual((items[1][0], accounts[1][0]), (2, 2))

        shop.restore_snapshot("v1", tables=["shop:items"])
        self.assertEqual((items[1][0], clerk.table("shop:items")[1][0], accounts[1][0]), (1, 1, 2))
        items[[1]] = 2
        restore = "snapshot", "restore", "--yes", "v1", "dict/shop:items"
        done = real.mcomp_as("shop", *restore, "dict/bank:accounts", check=False)
        self.assertEqual((done.returncode, items[1][0], accounts[1][0]), (1, 2, 2), done.stderr)
        files = real.path("ids.npy"), real.path("rows.npy")
        real.mcomp_as("bank", "table", "save", "--snapshot", "theirs", "bank:accounts", *files)
        self.assertEqual((np.unique(np.load(files[1])).tolist(), list_temporary_regions(root)), ([1], []))
        for user, name in ("shop", "bank:accounts"), ("clerk", "shop:items"):
            self.assertEqual(real.mcomp_as(user, "table", "save", "-s", "v1", name, *files, check=False).returncode, 1)
        self.assertEqual(json.loads(real.mcomp_as("shop", *restore, "--json").stdout)["rows"], 5000)
        self.assertEqual(items[1][0], 1)
        with self.assertRaisesRegex(mcomp.ResourceExhausted, "quota"):
            for number in range(10):
                shop.restore_snapshot("v1", tables={"shop:items": f"shop:copy{number}"})
        replace_rows(accounts, [([7], np.ones((1, 64), "f4"))])
        self.assertEqual((len(accounts), list_temporary_regions(root)), (1, []))

        for table in json.loads(real.mcomp_as("shop", "table", "list", "--json").stdout)["tables"]:
            if table["name"].startswith("shop:"):  # the clerk's tables count against the shop's quota too
                shop.table(table["name"]).drop()
        ids = np.arange(20000)
        np.save(files[0], ids)
        np.save(files[1], np.ones((len(ids), 4), "f4"))
        for name in ("prices", "shop:" + "n" * 52, "shop:a long name, " * 9):
            with ThreadPoolExecutor() as pool:
                done = pool.submit(real.mcomp_as, "clerk", "table", "load", name, *files)
                while not done.done():
                    with contextlib.suppress(mcomp.NotFound):
                        self.assertEqual(len(clerk.table(name)), len(ids))
                done.result()
            table = clerk.table(name)
            self.assertEqual(len(table), len(ids))
            replace_rows(table, [([7], np.ones((1, 4), "f4"))])
            self.assertEqual((len(table), list_temporary_regions(root)), (1, []))
            table.drop()


class Faults(unittest.TestCase):
    def test_a_kill_leaves_the_old_model_or_the_new_one(self) -> None:
        """Kills are spread over the duration of a publication, and some wait for the switch."""
        draw, ids, outcomes = random.Random(SEED), np.arange(6000), collections.Counter[str]()
        real = self.enterContext(Grid(nodes=2, segment_size="32MiB", snapd=True))
        grid = self.enterContext(mcomp.Grid(real.config, timeout=PATIENCE_S))
        table = grid.table("items", 64, size="4MiB")
        for value in (1, 2):
            table[ids + value] = value
            take_snapshot(grid, f"v{value}")
            del table[ids + value]
        started = time.monotonic()
        grid.restore_snapshot("v1", tables={"items": "live"})
        duration, live, old = time.monotonic() - started, grid.table("live"), 1
        rounds = case.scale(60, 6)
        for number in range(rounds):
            new, node = 3 - old, number % 2  # node 1 runs the job
            with ThreadPoolExecutor() as pool:
                done = pool.submit(grid.restore_snapshot, f"v{new}", tables={"items": "live"})
                if number % 3 == 2:
                    while not done.done() and live[5][0] == old:
                        pass
                else:
                    idle(duration * (number + draw.random()) / rounds)
                real.kill(node)
                real.restart(node)
                error = done.exception()
            self.assertIsInstance(error, (type(None), mcomp.Error))
            wait_until(lambda: not list_temporary_regions(grid), what="the temporary regions to be dropped")
            found = int(live[5][0])
            for handle in (live, grid.table("live")):
                found_ids, rows = export_sorted(handle)
                assert_array_equal(found_ids, ids + found)
                self.assertTrue((rows == found).all())
            self.assertIn(
                found, [new] if not error else [old] if "nothing was changed" in str(error) else [old, new], error
            )
            outcomes[f"{'error' if error else 'success'}, {'old' if found == old else 'new'} model"] += 1
            old = found
        print(f"MCOMP_TEST_SEED={SEED}: {dict(outcomes)}")

    def test_a_restore_starts_again_after_a_planned_restart(self) -> None:
        real = self.enterContext(Grid(nodes=2, segment_size="32MiB", snapd=True))
        grid, ids = self.enterContext(mcomp.Grid(real.config, timeout=PATIENCE_S)), np.arange(30000)
        table = grid.table("t", 64)
        table[ids] = 1
        take_snapshot(grid, "v1")

        def restore_during_restart() -> bool:
            """Returns false if the restart missed the job, or the node stopped without reporting its outcome."""
            table[[1]], server = 2, real.servers[1]
            with ThreadPoolExecutor() as pool:
                done = pool.submit(grid.restore_snapshot, "v1", tables=["t"])
                while not done.done() and not list_temporary_regions(grid):
                    pass
                real.kill(1, signal.SIGTERM)
                log = server.log()
                real.restart(1)
            if "outcome is unknown" in str(done.exception()) or "may have been" in str(done.exception()):
                return False
            self.assertEqual((done.result().rows, table[1][0]), ({"t": len(ids)}, 1))
            return "stopped during the restore" in log

        wait_until(restore_during_restart, what="a restart during the restore")

    def test_recovery_keeps_the_newer_rows_of_a_restored_table(self) -> None:
        real = self.enterContext(Grid(nodes=2, segment_size="32MiB", snapd=True))
        ids = np.arange(8000)
        with mcomp.Grid(real.config, timeout=PATIENCE_S) as grid:
            tables = [grid.table(name, 64) for name in ("restored", "older", "newer")]
            for table in tables:
                table[ids] = 1
            grid.restore_snapshot(take_snapshot(grid), tables=[table.name for table in tables])
            give_temporary_name(real, grid, "older")
            grid.restore_snapshot(take_snapshot(grid), tables=["newer"])
            give_temporary_name(real, grid, "newer")
            for table in tables:
                table[ids] = 2
        lose_memory(real, 1)
        real.restart(1)
        real.start_snapd(1)
        runs: list[Any] = []

        def recover() -> bool:
            runs.append(real.mcomp("recover", "snapshot", "--yes", check=False))
            return runs[-1].returncode == 0

        wait_until(recover, what="the recovery")
        self.assertEqual(re.findall(rb"(\S+) was replaced after", runs[-1].stdout + runs[-1].stderr), [b"dict/newer"])
        with mcomp.Grid(real.config, timeout=PATIENCE_S) as grid:
            self.assertEqual(list_temporary_regions(grid), [])
            for table, lost_value in zip(tables, (1, 1, 0)):
                self.assertEqual(np.unique(grid.table(table.name)[ids]).tolist(), [lost_value, 2])

    def test_the_node_fetches_a_snapshot_that_it_lacks(self) -> None:
        real = self.enterContext(
            SeparateGrid(nodes=2, segment_size="8MiB", snapd=True, snapshot="interval = 0  copies = 1")
        )
        grid, ids = self.enterContext(mcomp.Grid(real.config, timeout=PATIENCE_S)), np.arange(3000)
        table = grid.table("t", 16)
        table[ids] = ids[:, None].repeat(16, 1)
        file = take_snapshot(grid)
        for options in ({"tables": ["t"]}, {}):
            table[ids] = 0
            grid.restore_snapshot(file, **options)
            assert_array_equal(table[ids][:, 0], ids)
            self.assertEqual(glob.glob(f"{real.home(1)}/snapshots/*.mcsnap*"), [])

    def test_a_table_that_fills_the_grid_is_restored_after_a_drop(self) -> None:
        real = self.enterContext(Grid(segment_size="16MiB", snapd=True))
        grid, ids = self.enterContext(mcomp.Grid(real.config, timeout=PATIENCE_S)), np.arange(20000)
        table = grid.table("t", 128, size="14MiB")
        table[ids] = 1
        file = take_snapshot(grid)
        self.assertRaisesRegex(
            mcomp.ResourceExhausted,
            "unless you drop that(?!.*incomplete).*nothing was changed",
            grid.restore_snapshot,
            file,
            tables=["t"],
        )
        table.drop()
        grid.restore_snapshot(file, tables=["t"])
        self.assertTrue((table[ids] == 1).all())


if __name__ == "__main__":
    case.main()
