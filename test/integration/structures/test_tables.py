#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tables through Python, the commands and libmcomp. MCOMP_TEST_SEED repeats a run."""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import json
import multiprocessing
import os
import pickle
import random
import subprocess
import sys
import unittest
import zlib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from unittest import mock

import numpy as np
from numpy.testing import assert_allclose, assert_array_equal

from lib import c_client, case
from lib.grid import Grid, program, sanitized
from lib.journaled import Journaled
from lib.names import NamesGrid
from lib.python_client import mcomp
from lib.tables import OPTIMIZERS, Array, apply_optimizer, check_search, count_floats, export_sorted
from lib.waiting import PATIENCE_S
from lib.wire import Connection

SEED = int(os.environ.get("MCOMP_TEST_SEED") or random.SystemRandom().randrange(1 << 40))
NOT_FOUND = 5  # enum mcomp_status


def find_colliding_ids() -> list[int]:
    """Returns two ids with the same CRC-32."""
    seen: dict[int, int] = {}
    draw = random.Random(1)
    while True:
        one = draw.getrandbits(63)
        other = seen.setdefault(zlib.crc32(one.to_bytes(8, "little")), one)
        if other != one:
            return [one, other]


class TableCase(unittest.TestCase):
    real: Grid
    grid: Any

    @classmethod
    def setUpClass(cls) -> None:
        print(f"MCOMP_TEST_SEED={SEED}")
        cls.real = cls.enterClassContext(Grid(nodes=2, segment_size="128MiB", snapd=True))
        cls.grid = cls.enterClassContext(mcomp.Grid(cls.real.config, timeout=PATIENCE_S))

    def setUp(self) -> None:
        self.random = np.random.default_rng(SEED)

    def create(self, name: str, width: int, **options: Any) -> Any:
        table = self.grid.table(name, width, **options)
        self.addCleanup(table.drop)
        return table

    def draw(self, *shape: int) -> Array:
        return self.random.standard_normal(shape, "f4")

    def assert_same_rows(self, table: Any, expected: tuple[Array, Array], state: bool = True) -> None:
        for found, wanted in zip(export_sorted(table, state), expected):
            assert_array_equal(found, wanted)


class Model(TableCase):
    def change_both(self, table: Any, model: dict[Any, Array], ids: Array, first: Array) -> None:
        """Makes a random change. `first` has the initial weights of the ids."""
        width, action = table.width, self.random.choice(["step"] * 5 + ["add_at", "put", "remove"])
        # multiples of 1/64 have exact sums, so that Adagrad does not magnify a rounding error near zero
        values, lr, sums = np.round(self.draw(len(ids), width) * 64) / 64, self.random.uniform(0, 0.1), {}
        if action == "remove":
            self.assertEqual(table.remove(ids), sum(model.pop(one, None) is not None for one in ids.tolist()))
            return
        getattr(table, action)(ids, values, **({"lr": lr} if action == "step" else {}))
        for one, weights, value in zip(ids.tolist(), first, values.astype("f8")):
            row = model.setdefault(one, np.pad(weights.astype("f8"), (0, count_floats(table.optimizer, width) - width)))
            if action == "step":
                sums[one] = sums.get(one, 0) + value
            else:
                row[:width] = value + (row[:width] if action == "add_at" else 0)
        for one, gradient in sums.items():
            apply_optimizer(table.optimizer, width, model[one], gradient, lr)

    def test_cosine_of_extreme_magnitudes(self) -> None:
        table, scales = self.create("extreme", 20), np.array([1e-35, 1e-25, 1e-20, 1, 1e20, 1e35, 0])
        direction = self.draw(20)
        table[np.arange(7)] = scales[:, None] * direction
        for count in 1, 9:
            ids, scores = table.top_k(np.tile(direction, (count, 1)), 7, metric="cosine")
            assert_allclose(scores, np.tile([1] * 6 + [0], (count, 1)), atol=1e-5)
            assert_array_equal(ids[:, -1], 6)

    def test_augmented_assignment_loses_no_update(self) -> None:
        table = self.create("augmented", 2)

        def add(_: int) -> None:
            for _ in range(50):
                table[[5, 7, 5]] += [[100, 100], [2, 3], [4, 5]]
                table[7] -= 1

        with ThreadPoolExecutor(4) as pool:
            list(pool.map(add, range(4)))
        with self.assertRaisesRegex(TypeError, "atomically"):
            table[5] *= 2
        with self.assertRaisesRegex(ValueError, "read-only"):
            table[5][0] = 1
        assert_array_equal(table[[5, 7]], [[800, 1000], [200, 400]])

    def test_concurrent_readers_see_whole_rows_of_a_growing_table(self) -> None:
        table, ids = self.create("growing", 64, optimizer=mcomp.SGD(1), scale=0), np.arange(12000)

        def train(seed: int) -> None:
            for batch in np.split(np.random.default_rng(seed).permutation(ids), 24):
                table.step(batch, np.full((len(batch), 64), -1))

        with ThreadPoolExecutor(2) as pool:
            trainers = [pool.submit(train, SEED + number) for number in range(2)]
            while not all(trainer.done() for trainer in trainers):
                rows = table[self.random.choice(ids, 500)]
                assert_array_equal(rows.min(axis=1), rows.max(axis=1))
                self.assertLessEqual(set(table.top_k(np.ones(64), 10)[1].tolist()), {64, 128})
            for trainer in trainers:
                trainer.result()
        self.assert_same_rows(table, (ids, np.full((len(ids), 64), 2)))

    def test_random_calls_match_numpy(self) -> None:
        pools = {
            "int64": np.array([*find_colliding_ids(), -(2**63), 2**63 - 1, *range(-700, 700)]),
            "uint64": np.array([0, 2**64 - 1, *range(2**63, 2**63 + 1400)], "u8"),
            "str": np.array(["é" * 500, " ", *(f"wörd{number}" for number in range(1400))], object),
        }
        for optimizer in OPTIMIZERS:
            for width, id_type in zip((1, 19, 128, 4096), self.random.permutation([*pools, "int64"]).tolist()):
                with self.subTest(optimizer=optimizer, width=width, ids=id_type):
                    table = self.grid.table("model", width, optimizer=optimizer, ids=id_type)
                    try:
                        self.run_model(table, pools[id_type][: 30 if width > 1000 else None])
                    finally:
                        table.drop()

    def run_model(self, table: Any, pool: Array) -> None:
        model: dict[Any, Array] = {}
        first = table[pool]
        self.assertLessEqual(np.abs(first).max(), table.width**-0.5)
        for _ in range(case.scale(8, 2)):
            chosen = np.concatenate(([0, 1, 0, 1], self.random.integers(0, len(pool), self.random.integers(len(pool)))))
            self.change_both(table, model, pool[chosen], first[chosen])
            self.assertEqual(len(table), len(model))
        rows, found = table.lookup(pool)
        assert_array_equal(found, [one in model for one in pool.tolist()])
        assert_array_equal(rows[~found], first[~found])
        ids, rows = export_sorted(table)
        self.assertEqual(ids.tolist(), sorted(model))
        if model:
            assert_allclose(rows, [model[one] for one in sorted(model)], rtol=1e-4, atol=1e-5)
            for metric in ("dot", "cosine"):
                queries = self.draw(int(self.random.choice([1, 3, 40])), table.width)
                check_search(
                    table, ids, rows[:, : table.width], queries, int(self.random.choice([1, 10, 1000])), metric
                )

    def test_an_id_that_fills_many_requests_gets_one_step(self) -> None:
        table = self.create("hot", 128, optimizer=mcomp.Adam(), scale=0)
        table.step(np.arange(40000) % 2, np.ones((40000, 128)))
        assert_allclose(export_sorted(table)[1][:, [128, -1]], [[2000, 1]] * 2, rtol=1e-5)

    def test_a_node_takes_as_many_rows_as_it_reports(self) -> None:
        for width, optimizer in (4, mcomp.SGD(1)), (4096, mcomp.Adam(1)):
            table = self.create(f"limit{width}", width, optimizer=optimizer, nodes=1, size="16MiB")
            self.assertIn("step_rows", vars(table._parts))  # not the guess for older nodes
            count = min(table._parts.step_rows, 60 if width > 4 else 8192)  # a request has up to 1 MiB
            for _ in range(3):
                with mock.patch("mcomp._tables.changing.Run", wraps=mcomp._tables.changing.Run) as requests:
                    table.step(np.arange(count), np.ones((count, width)))
            self.assertEqual(requests.call_count, 1, width)

    def test_16_bit_weights(self) -> None:
        weights = self.draw(3000, 33)
        bits = weights.view("u4")
        rounded = {
            "float16": weights.astype("f2").astype("f4"),
            "bfloat16": ((bits + 0x7FFF + (bits >> 16 & 1)) & 0xFFFF0000).view("f4"),
        }
        for dtype, expected in rounded.items():
            table = self.create(dtype, 33, dtype=dtype)
            table[np.arange(3000)] = weights
            assert_array_equal(table[np.arange(3000)], expected)
            check_search(table, np.arange(3000), expected, self.draw(5, 33), 10, "cosine")
            self.assertRaisesRegex(mcomp.InvalidArgument, "too large", table.put, 1, 3.4e38)
            self.assertRaises(mcomp.FailedPrecondition, table.add_at, 1, 1)

    def test_shapes(self) -> None:
        table = self.create("shapes", 3)
        self.assertEqual([one.shape for one in table.top_k(np.ones((2, 3)), 5)], [(2, 0)] * 2)
        table[[[1, 2], [3, 1]]] = np.arange(12).reshape(2, 2, 3)
        table.add_at([], [])
        self.assertEqual(
            (table[1].tolist(), table[[]].shape, 2 in table, 9 in table), ([9, 10, 11], (0, 3), True, False)
        )
        self.assertEqual(table.top_k([1, 0, 0], 5)[0].tolist(), [1, 3, 2])
        del table[3]
        self.assertEqual(len(table), 2)

    def test_asyncio(self) -> None:
        async def run() -> None:
            async with mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                table = await grid.table("async", 4, optimizer=mcomp.SGD(1), scale=0)
                ids, ones = np.arange(20000), np.ones((20000, 4))
                await asyncio.gather(*(table.step(ids, -ones) for _ in range(4)), table.add_at(ids, 1))
                assert_array_equal(await table[ids], 5 * ones)
                task = asyncio.create_task(table.add_at(ids, 1))
                asyncio.get_running_loop().call_soon(task.cancel)
                await asyncio.gather(task, return_exceptions=True)
                copy = await grid.table("async-copy", 4)
                await copy.load(table.export(3000))
                self.assertLessEqual({*map(tuple, (await copy.get(ids)).tolist())}, {(5,) * 4, (6,) * 4})
                self.assertEqual((await copy.remove([1, -1]), await copy.count()), (1, 19999))
                await asyncio.gather(table.drop(), copy.drop())

        asyncio.run(run())

    def test_forked_and_unpickled_handles(self) -> None:
        table, ids = self.create("shared", 8), np.arange(30000)
        table.add_at(ids[:10], 0)
        children = [multiprocessing.get_context("fork").Process(target=table.add_at, args=(ids, 1)) for _ in range(2)]
        for child in children:
            child.start()
        pickle.loads(pickle.dumps(table.shared())).add_at(ids, 1)
        for child in children:
            child.join()
        assert_array_equal(table[ids], 3)


class Safety(TableCase):
    def test_bad_input_changes_nothing(self) -> None:
        table, words = self.create("strict", 2, optimizer=mcomp.Adagrad()), self.create("words", 2, ids=str)
        ids, good = np.arange(50000), np.ones((50000, 2))
        for last in (np.nan, np.inf, 1e39):
            for change in (table.step, table.add_at, table.put):
                self.assertRaises(mcomp.InvalidArgument, change, ids, np.vstack([good[1:], [0, last]]))
        for bad in (good[1:], good[:, :1], good.T, good[0], 1):
            self.assertRaisesRegex(mcomp.InvalidArgument, "shape", table.step, ids, bad)
        for options in ({"lr": -1}, {"lr": np.nan}, {"number": 0}):
            self.assertRaises(mcomp.InvalidArgument, table.step, ids, good, **options)
        for bad in ([1, 2**63], [-1, 2**64 - 1], [1, 1.5], np.ones(2), [True, False], [1, None], ["1", "2"]):
            self.assertRaises((mcomp.InvalidArgument, TypeError), table.put, bad, 1)
        for bad in ("", "a\0", "x" * 1001, "\ud800", b"a", 1):
            self.assertRaises((mcomp.InvalidArgument, TypeError), words.put, ["good", bad], 1)
        self.assertRaises(mcomp.FailedPrecondition, words.step, ["a"], good[:1])
        self.assertRaises(TypeError, list, table)
        self.assertEqual((len(table), len(words)), (0, 0))

    def test_masks_and_booleans_are_refused(self) -> None:
        table, masked = self.create("masked", 1), np.ma.masked_array([1, 2], [False, True])
        for ids, rows in (masked, 1), ([1, 2], masked[:, None]):
            self.assertRaisesRegex(mcomp.InvalidArgument, "masked", table.put, ids, rows)
        for ids in np.array([2, True], object), [2, True], [[2], [np.False_]]:
            self.assertRaisesRegex(TypeError, "bool", table.put, ids, 1)
        self.assertEqual(len(table), 0)
        table[masked[:1]] = 5
        self.assertEqual(table[1], 5)

    def test_assignments_take_effect_or_are_refused(self) -> None:
        table = self.create("assigned", 1, optimizer=mcomp.Adagrad(1), scale=0)
        for optimizer in mcomp.Adam(1), mcomp.Adagrad(1, eps=1), mcomp.Adagrad(1, rowwise=True), None:
            self.assertRaisesRegex(mcomp.FailedPrecondition, "only lr", setattr, table, "optimizer", optimizer)
        for name in "lr", "width", "name", "dtype", "scale":
            self.assertRaisesRegex(AttributeError, "pass lr", setattr, table, name, 1)
        table.optimizer = mcomp.Adagrad(0.5)
        table.step([0], [[100]])
        self.assertEqual(table[0], -0.5)

    def test_a_failed_load_tells_of_earlier_batches(self) -> None:
        table = self.create("loaded", 1)
        with self.assertRaisesRegex(mcomp.InvalidArgument, "2 batches were stored") as caught:
            table.load(([number], [[value]]) for number, value in enumerate((1, 2, np.nan, 4)))
        self.assertEqual((len(table), caught.exception.not_done_ids), (2, None))

    def test_a_row_never_overflows(self) -> None:
        table = self.create("overflow", 2, optimizer=mcomp.Adagrad())
        table.step([1], [[1, 1]])
        before = export_sorted(table)
        with self.assertRaisesRegex(mcomp.InvalidArgument, "finite") as caught:
            table.step([1], [[1, 1e30]])
        self.assertEqual(caught.exception.not_done_ids.tolist(), [1])
        self.assert_same_rows(table, before)

    def test_another_description_is_refused(self) -> None:
        table = self.create("described", 4, optimizer=mcomp.Adam(0.5))
        differences = {
            "width": 5,
            "ids": str,
            "dtype": "float16",
            "seed": 1,
            "scale": 2,
            "optimizer": mcomp.Adam(eps=1),
        }
        for name, value in differences.items():
            self.assertRaisesRegex(mcomp.FailedPrecondition, name, self.grid.table, "described", **{name: value})
        self.assertEqual(self.grid.table("described").optimizer, mcomp.Adam(0.5))
        self.assertEqual(self.grid.table("described", 4, optimizer=mcomp.Adam(2)).optimizer.lr, 2)
        self.grid.table("described").drop()
        self.assertRaises(mcomp.NotFound, table.add_at, 1, 1)
        self.assertRaises(mcomp.NotFound, self.grid.table, "described")
        other = self.grid.table("described", 4, optimizer=mcomp.SGD(1))
        self.assertRaises(mcomp.FailedPrecondition, table.add_at, 1, 1)
        self.assertRaises(mcomp.FailedPrecondition, table.get, 1)
        self.assertRaises(mcomp.FailedPrecondition, table.drop)
        self.assertEqual(len(other), 0)
        other.drop()

    def test_dictionaries_and_tables_do_not_mix(self) -> None:
        early = self.grid.dict("mixed")
        early["key"] = 1
        self.assertRaises(mcomp.FailedPrecondition, self.grid.table, "mixed", 2)
        self.assertNotEqual(self.real.mcomp("table", "drop", "mixed", check=False).returncode, 0)
        early.drop()
        table = self.create("mixed", 2, ids=str)
        table["key"] = 7
        for entries in (early, self.grid.dict("mixed"), self.grid.cache("mixed")):
            for call in (lambda one: one.put("key", b"x"), lambda one: one.clear(), lambda one: one.drop(), list):
                self.assertRaisesRegex(mcomp.FailedPrecondition, "table", call, entries)
        for command in ("put mixed key 1", "clear mixed", "drop mixed", "list mixed"):
            self.assertIn(b"table", self.real.mcomp("dict", *command.split(), check=False).stderr, command)
        self.assertEqual(table["key"].tolist(), [7, 7])

    def test_a_full_grid_tells_what_was_done(self) -> None:
        with Grid(nodes=2, segment_size="8MiB") as real, mcomp.Grid(real.config, timeout=PATIENCE_S) as grid:
            table, ids = grid.table("full", 256), np.arange(20000)
            with self.assertRaisesRegex(mcomp.ResourceExhausted, "of 20000 rows were changed") as caught:
                table.add_at(ids, 1)
            error = caught.exception
            self.assertEqual((len(error.done_ids) + len(error.not_done_ids), len(error.unknown_ids)), (len(ids), 0))
            assert_array_equal(export_sorted(table)[0], error.done_ids)
            table.add_at(error.done_ids, 1)
            assert_array_equal(table[error.done_ids], 2)

    def test_rights_and_quotas(self) -> None:
        users = {"shop": 'names = "shop:*"  quota = "8MiB"', "reader": 'read_names = "shop:*"'}
        with NamesGrid(users, nodes=2) as real:
            with real.acting_as("shop"), mcomp.Grid(real.config, timeout=PATIENCE_S) as grid:
                table = grid.table("shop:items", 256, optimizer=mcomp.SGD(1))
                self.assertRaisesRegex(mcomp.ResourceExhausted, "quota", table.add_at, np.arange(20000), 1)
                count = len(table)
                self.assertTrue(0 < count < 8192, count)
                self.assertRaises(mcomp.PermissionDenied, grid.table, "other", 1)
                files = real.path("ids.npy"), real.path("rows.npy")
                table.drop()
                np.save(files[0], np.arange(count))
                np.save(files[1], np.ones((count, 1), "f4"))
                real.mcomp("table", "load", "shop:loaded", *files)
                self.assertEqual(len(grid.table("shop:loaded")), count)
                grid.table("shop:items", 256, optimizer=mcomp.SGD(1)).add_at(np.arange(count := 100), 1)
            with real.acting_as("reader"), mcomp.Grid(real.config, timeout=PATIENCE_S) as grid:
                table = grid.table("shop:items", 256)
                self.assertEqual(table.top_k(table[[-1, -2]], 3)[0].shape, (2, 3))
                for change in (table.step, table.add_at, table.put):
                    self.assertRaises(mcomp.PermissionDenied, change, [-1], np.ones((1, 256)))
                self.assertRaises(mcomp.PermissionDenied, table.remove, [1])
                self.assertRaises(mcomp.PermissionDenied, table.drop)
                self.assertEqual(len(table), count)


class Match(ctypes.Structure):
    """struct mcomp_match"""

    _fields_ = (("id", ctypes.c_int64), ("text_id", ctypes.c_char_p), ("score", ctypes.c_float))


class Commands(TableCase):
    def test_save_load_and_list(self) -> None:
        files = self.real.path("ids.npy"), self.real.path("rows.npy")
        for ids, rows in (
            (np.arange(-9000, 9000), self.draw(18000, 100)),
            (np.array([3, 2**64 - 1], "u8"), self.draw(2, 4096).astype("f2")),
            (np.array(["a", "é€😀"]), np.asfortranarray(self.draw(2, 3))),
        ):
            np.save(files[0], ids)
            np.save(files[1], rows)
            self.real.mcomp("table", "load", "copy", *files)
            assert_array_equal(self.grid.table("copy")[ids], rows)
            (listed,) = json.loads(self.real.mcomp("table", "list", "--json").stdout)["tables"]
            self.assertEqual((listed["name"], listed["rows"], listed["dtype"]), ("copy", len(ids), rows.dtype.name))
            for file in files:
                os.remove(file)
            same = self.real.mcomp("table", "save", "copy", files[0], self.real.path("./ids.npy"), check=False)
            self.assertNotEqual(same.returncode, 0)
            self.real.mcomp("table", "save", "copy", *files)
            self.assertEqual([os.stat(file).st_mode & 0o777 for file in files], [0o600] * 2)
            saved_ids, saved_rows = map(np.load, files)
            assert_array_equal(np.sort(saved_ids), ids, strict=True)
            assert_array_equal(saved_rows[saved_ids.argsort()], rows, strict=True)
            self.real.mcomp("table", "drop", "copy")
        for rows in ([[1.0], [np.nan]], [[1.0]], [1.0, 2.0], [[1], [2]]):
            np.save(files[0], [1, 2])
            np.save(files[1], rows)
            self.assertNotEqual(self.real.mcomp("table", "load", "copy", *files, check=False).returncode, 0)
            self.assertRaises(mcomp.NotFound, self.grid.table, "copy")

    def test_restore_by_name_under_an_open_handle(self) -> None:
        for name, width, count in (("narrow", 16, 30000), ("wide", 1500, 200)):
            table, ids = self.create(name, width, optimizer=mcomp.Adam()), np.arange(count)
            table.step(ids, self.draw(count, width))
            before = export_sorted(table)
            self.real.mcomp("snapshot", "now")
            table.step(ids + count // 2, self.draw(count, width))
            for _ in range(2):
                self.real.mcomp("snapshot", "restore", "--yes", "newest", f"dict/{name}")
                self.assert_same_rows(table, before)
                self.real.mcomp("doctor", check=False)
                table.drop()

    def test_an_export_does_not_mix_a_table_with_its_restored_copy(self) -> None:
        table = self.create("exported", 4)
        table[np.arange(100)] = 1
        self.real.mcomp("snapshot", "now")
        batches = table.export(10)
        next(batches)
        self.real.mcomp("snapshot", "restore", "--yes", "newest", "dict/exported")
        self.assertRaisesRegex(mcomp.Aborted, "replaced", list, batches)

    def test_readers_never_see_a_partial_table(self) -> None:
        files = self.real.path("ids.npy"), self.real.path("rows.npy")
        ids = np.arange(60000)
        np.save(files[0], ids)
        np.save(files[1], np.ones((len(ids), 128), "f4"))
        for name in ("t", "n" * 58, "a long name, " * 9):
            table = self.create(name, 128, seed=0)
            table.drop()
            for command in ("table", "load", name, *files), ("snapshot", "restore", "--yes", "newest", f"dict/{name}"):
                with ThreadPoolExecutor() as pool:
                    done = pool.submit(self.real.mcomp, *command)
                    while not done.done():
                        with contextlib.suppress(mcomp.NotFound):
                            self.assertTrue(table[ids[::100]].all(), command)
                    done.result()
                (listed,) = json.loads(self.real.mcomp("table", "list", "--json").stdout)["tables"]
                self.assertEqual((listed["name"], listed["rows"]), (name, len(ids)))
                self.real.mcomp("snapshot", "now")
                table.drop()

    def test_a_failed_restore_changes_nothing(self) -> None:
        with Grid(segment_size="32MiB", snapd=True) as real, mcomp.Grid(real.config, timeout=PATIENCE_S) as grid:
            table = grid.table("t", 256, seed=1)
            table[np.arange(12000)] = 1
            real.mcomp("snapshot", "now")
            table.drop()
            table = grid.table("t", 256, seed=1)
            table[[-1]] = 2
            grid.create_region("filler", 22 << 20)
            done = real.mcomp("snapshot", "restore", "--yes", "newest", "dict/t", check=False)
            self.assertEqual((done.returncode, b"table t was not changed" in done.stderr), (1, True), done.stderr)
            self.assertNotIn(b"table drop", done.stderr)  # it might not fit even then
            self.assertEqual((len(table), table[[-1]][0, 0]), (1, 2))
            self.assertNotIn(b"restoring", real.mcomp("region", "list").stdout)

    def test_a_damaged_description_is_reported_and_restored(self) -> None:
        table = self.create("t", 4)
        table[[1]] = self.create("other", 4)[[1]] = 1
        self.real.mcomp("snapshot", "now")
        self.real.mcomp("write", "--force", "dict/t+192", "--hex", "77" * 8)
        self.assertIn(b"dict/t is damaged", self.real.mcomp("doctor", check=False).stdout)
        listed = self.real.mcomp("table", "list")
        self.assertEqual((b"other" in listed.stdout, b"t is left out" in listed.stderr), (True, True))
        self.real.mcomp("snapshot", "restore", "--yes", "newest", "dict/t")
        self.assertEqual(table[[1]].sum(), 4)

    def test_empty_and_pickled_files(self) -> None:
        files = self.real.path("ids.npy"), self.real.path("rows.npy")
        table = self.create("t", 3, ids=str, seed=0)
        self.real.mcomp("table", "save", "t", *files)
        table.drop()
        self.real.mcomp("table", "load", "t", *files)
        self.assertEqual(len(table), 0)
        np.save(files[0], np.array(["a"], object))
        self.assertIn(b"astype()", self.real.mcomp("table", "load", "t", *files, check=False).stderr)
        os.truncate(files[0], 0)
        self.assertIn(b"is empty", self.real.mcomp("table", "load", "t", *files, check=False).stderr)

    def test_the_example_learns_and_resumes(self) -> None:
        groups = [f"fruit{one}" for one in range(8)], [f"tool{one}" for one in range(8)]
        text = Path(self.real.path("text"))
        text.write_text(" ".join(word for line in range(300) for word in self.random.choice(groups[line % 2], 20)))
        package = Path(mcomp.__file__).parents[1]
        path = os.path.dirname(program("mcomp")) + os.pathsep + os.environ["PATH"]
        environment = {**os.environ, "PYTHONPATH": str(package), "MCOMP_CONFIG": self.real.config, "PATH": path}

        def train(epochs: int) -> str:
            command = sys.executable, package / "examples/word_vectors.py", f"--epochs={epochs}", "--like=tool1", text
            return subprocess.check_output(command, env=environment, text=True)

        self.assertRegex(train(2), r"epoch 2: .* 16 words\ntool1:( tool\d){5}\n")
        words, _ = (self.create(name, 32) for name in ("words", "contexts"))
        checkpoint = export_sorted(words)
        words.step(["tool1", "newer"], self.draw(2, 32))
        self.real.mcomp("snapshot", "now")
        self.assertNotIn("epoch", train(2))
        self.assert_same_rows(words, checkpoint)

    @unittest.skipIf(sanitized(), "Python cannot load a library that was built with a sanitizer")
    def test_the_c_library(self) -> None:
        weights, queries = self.draw(5000, 70), self.draw(300, 70)
        for id_type, ids in (("int64", np.arange(5001)), ("str", np.arange(5001).astype(str))):
            table, handle = self.create(f"served-{id_type}", 70, ids=id_type), ctypes.c_void_p()
            table[ids[:-1]] = weights
            client = c_client.Client(self.real)
            library, end = client.library, (c_client.LONG_TIMEOUT_MS, None)
            self.assertEqual(
                library.mcomp_table_open(client.handle, table.name.encode(), ctypes.byref(handle), *end), 0
            )
            rows, found = np.ones((5001, 70), "f4"), np.ones(5001, bool)
            texts = (ctypes.c_char_p * 5001)(*(str(one).encode() for one in ids))
            rest = ctypes.c_size_t(5001), rows.ctypes, found.ctypes, *end
            statuses = (
                library.mcomp_table_get(handle, ids.ctypes, *rest),
                library.mcomp_table_get_text(handle, texts, *rest),
            )
            self.assertEqual(statuses, (0, c_client.INVALID_ARGUMENT)[:: 1 if id_type == "int64" else -1])
            assert_array_equal(rows[found], weights)
            matches, count = ctypes.POINTER(Match)(), ctypes.c_size_t()
            search = (
                handle,
                queries.ctypes,
                ctypes.c_size_t(300),
                7,
                1,
                ctypes.byref(matches),
                ctypes.byref(count),
                *end,
            )
            self.assertEqual((library.mcomp_table_top_k(*search), count.value), (0, 7))
            best, scores = table.top_k(queries, 7, metric="cosine")
            assert_allclose([match.score for match in matches[:2100]], scores.ravel(), atol=1e-5)
            self.assertEqual(int(matches[0].text_id or matches[0].id), int(best[0, 0]))
            table.drop()
            self.assertEqual(library.mcomp_table_top_k(*search), NOT_FOUND)
            library.mcomp_table_close(handle)
            library.mcomp_close(client.handle)


class Journal(unittest.TestCase):
    """Balancing two blocks journals only the rows that move, which must be enough for a replay."""

    def test_filling_a_table_journals_few_bytes(self) -> None:
        ids = np.random.default_rng(SEED).permutation(4000)
        rows = np.random.default_rng(SEED).standard_normal((len(ids), 256), "f4")
        with Journaled(segment_size="8MiB") as real:
            with mcomp.Grid(real.config, timeout=PATIENCE_S) as grid, Connection(real.port()) as node:
                table = grid.table("table", 256)
                for part in np.split(ids, 20):
                    table[part] = rows[part]
                # It is about 5 in such a small grid, and about 20 if whole blocks are stored.
                self.assertLess(node.call("status")["node_status"]["journal_used"] / rows.nbytes, 12)
            real.cut_power(0)
            real.start()
            with mcomp.Grid(real.config, timeout=PATIENCE_S) as grid:
                assert_array_equal(grid.table("table", 256)[ids], rows[ids])


if __name__ == "__main__":
    case.main()
