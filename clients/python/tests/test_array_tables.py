# SPDX-License-Identifier: Apache-2.0
"""Arrays as large shared tables: what is transferred, memory, concurrent adds, dask and xarray."""

from __future__ import annotations

import asyncio
import contextlib
import pickle
import subprocess
import sys
import tracemalloc
import unittest
import warnings
from collections.abc import Iterator
from unittest import mock

import support
from lib import case
from lib import grid as real
from lib.waiting import PATIENCE_S, wait_until

import numpy as np

import mcomp
import mcomp.aio
from mcomp._arrays import atomic

SHAPE = (80_000, 128)  # of float32: 39 MiB, on three nodes
ADDER = """
import sys, mcomp
with mcomp.Grid(sys.argv[1], timeout=float(sys.argv[2])) as grid:
    table = grid.region("table").array()
    for line in sys.stdin:
        for _ in range(int(line)):
            table.add_at([7], 1.0)
"""


class Tables(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        cls.real = cls.enterClassContext(real.Grid(nodes=3, segment_size="16MiB"))
        cls.grid = cls.enterClassContext(mcomp.Grid(cls.real.config, timeout=PATIENCE_S))
        cls.grid.create_region("gap", 64)  # so that rows cross the ends of nodes
        cls.table = cls.grid.create_region("table", shape=SHAPE, dtype="f4", alignment=64).array()
        rng = np.random.default_rng(1)
        cls.rows = np.append(rng.permutation(np.arange(0, SHAPE[0], 20)), 32767)
        cls.values = rng.random((len(cls.rows), SHAPE[1]), "f4")

    @contextlib.contextmanager
    def transfers_at_most(self, limit: float) -> Iterator[None]:
        def count() -> int:
            return sum(
                node.read.bytes + node.write.bytes + node.multi.bytes for node in map(self.grid.status, range(3))
            )

        self.table[::10_000, 0].read()  # validates the region
        before = count()
        yield
        self.assertLessEqual(count() - before, limit)

    def test_attributes_and_views_transfer_nothing(self) -> None:
        with self.transfers_at_most(0):
            for name in set(dir(np.ndarray)) - {"data", "ctypes"}:
                hasattr(self.table, name)
            self.assertEqual(
                np.array_split(np.reshape(self.table.live(), -1), 4)[1].view("u1").nbytes, self.table.nbytes // 4
            )

    def test_only_selected_rows_are_transferred(self) -> None:
        mask = np.isin(np.arange(SHAPE[0]), self.rows)
        with self.transfers_at_most(4 * self.values.nbytes):
            self.table[self.rows] = self.values
            np.testing.assert_array_equal(self.table[self.rows], self.values)
            np.testing.assert_array_equal(np.take(self.table, self.rows, axis=0), self.values)
            np.testing.assert_array_equal(self.table[mask], self.values[self.rows.argsort()])
        np.testing.assert_array_equal(self.table[32767].read(), self.values[-1])

    def test_rows_after_a_new_epoch_and_a_drop(self) -> None:
        with mcomp.Grid(self.real.config, timeout=PATIENCE_S) as other:
            self.table[self.rows] = 0
            other.create_region("small", shape=(100, 2), dtype="f8")
            self.table[self.rows] = self.values
            np.testing.assert_array_equal(self.table[self.rows], self.values)
            small = self.grid.region("small").array()
            small[range(50)] = 1
            other.drop_region("small")
        self.assertRaises(mcomp.NotFound, small.__setitem__, range(50), 2)
        self.assertRaises(mcomp.NotFound, small.add_at, range(50), 2)
        self.assertEqual(self.grid.read(small.address, small.nbytes), bytes(small.nbytes))

    def test_memory_is_bounded(self) -> None:
        tracemalloc.start()
        self.addCleanup(tracemalloc.stop)
        self.table[:] = 0
        self.table[0] = 1
        self.table[1:] = self.table[:-1]
        self.table += 1
        self.assertEqual((self.table.sum(), self.table.argmin()), (self.table.size + 256, 256))
        self.assertLess(tracemalloc.get_traced_memory()[1], self.table.nbytes / 2)

    def test_another_librarys_array_is_assigned_in_blocks(self) -> None:
        class Source:
            shape, dtype, largest = SHAPE, np.dtype("f4"), 0

            def __getitem__(source, key: tuple[slice, ...]) -> np.ndarray:
                block = self.table[::-1][key].read()
                source.largest = max(source.largest, block.size)
                return block

        self.table[:] = np.arange(SHAPE[0])[:, None]
        self.table[:] = source = Source()
        np.testing.assert_array_equal(self.table[:, 0].read(), np.arange(SHAPE[0])[::-1])
        self.assertLess(source.largest, self.table.size / 2)

    def test_masks_and_flat_slices_take_bounded_memory(self) -> None:
        array, mask = self.table[:2000].live().view("u1"), np.ones((2000, 512), bool)
        tracemalloc.start()
        self.addCleanup(tracemalloc.stop)
        array[mask] = 1
        array.flat[1:] = 0
        self.assertLess(tracemalloc.get_traced_memory()[1], 8 * mask.size)
        self.assertEqual(array.sum(), 1)

    def test_a_late_error_changes_nothing(self) -> None:
        array = self.table[:10_000].live().view("i4")
        array[:], values = 0, np.ones(array.shape, "f4")
        values[-1] = np.nan
        with warnings.catch_warnings(action="error"):
            self.assertRaises(RuntimeWarning, array.__setitem__, ..., values)
            self.assertRaises(RuntimeWarning, np.add, array, values, out=array, casting="unsafe")
        self.assertFalse(array.any())

    def test_overlap_without_a_temporary_directory_and_exact_sums(self) -> None:
        array = self.table[:10_000]
        array[:] = values = np.random.default_rng(1).random(array.shape, "f4")
        np.testing.assert_array_equal(array.sum(0), values.sum(0))
        with mock.patch("tempfile.tempdir", self.real.path("missing")):
            array[:] = array[::-1]
        np.testing.assert_array_equal(array.read(), values[::-1])

    def test_adds_arrive_once_while_the_server_is_killed(self) -> None:
        self.table[7], count = 0, case.scale(100)  # adds of each process for each of five kills
        command = [sys.executable, "-c", ADDER, self.real.config, str(PATIENCE_S)]
        with contextlib.ExitStack() as stack:
            adders = [
                stack.enter_context(subprocess.Popen(command, cwd=support.PACKAGE, stdin=subprocess.PIPE, bufsize=0))
                for _ in range(4)
            ]
            for done in range(0, 20 * count, 4 * count):
                for adder in adders:
                    adder.stdin.write(b"%d\n" % count)
                wait_until(lambda done=done: self.table[7, 0] > done, what="more adds")
                self.real.kill(0)
                self.real.start(0)
        self.assertEqual([adder.returncode for adder in adders], [0] * 4)
        self.assertEqual(self.table[7].tolist(), [20 * count] * SHAPE[1])

    def test_a_failed_update_reports_the_updated_rows(self) -> None:
        rows, execute = [0, 40_000, 79_999], atomic._Update._execute
        self.table[rows] = 0
        outcomes = iter((execute, mock.Mock(side_effect=mcomp.TimedOut("injected"))))
        with (
            mock.patch.object(atomic._Update, "_execute", lambda *given: next(outcomes)(*given)),
            self.assertRaises(mcomp.TimedOut) as caught,
        ):
            np.fmax.at(self.table, rows, 1)  # which the client computes
        for ranges, value in (caught.exception.done, 1), (caught.exception.not_done, 0):
            self.assertCountEqual(
                ranges, [(self.table[row].address, 512) for row in rows if self.table[row, 0] == value]
            )

    def test_adds_to_rows_that_exceed_a_transaction(self) -> None:
        for view in self.table.live().reshape(40, -1)[:2], self.table[:1500, :2].T:
            view[...] = 1
            np.add.at(view, [1, 1], np.arange(view.shape[1], dtype="f4"))
            np.testing.assert_array_equal(view.read(), 1 + np.outer([0, 2], np.arange(view.shape[1])))

    def test_asyncio(self) -> None:
        async def use() -> None:
            async with mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                table, rows = (await grid.region("table")).array(), self.rows[-60:]
                buffer = np.ones((10_000, 128), "f4")
                asyncio.get_running_loop().call_soon(buffer.fill, 0)
                await table[:10_000].write(buffer)
                self.assertTrue(await table[:10_000].all())
                mask, numbers = np.ones((600, 128), bool), np.arange(600 * 128)
                await table[:600][mask].write(numbers)
                np.testing.assert_array_equal(await table[:600][mask], numbers)
                await table.write(0)
                await table[rows].write(1)
                await asyncio.gather(*(table.add_at(np.tile(rows, 2), np.full(128, 0.5)) for _ in range(3)))
                self.assertEqual((await table[rows, 5].read()).tolist(), [4] * 60)
                await table[1].write(table.T[:, 32767])
                self.assertEqual(await table.reshape(-1).sum(), 61 * 4 * 128)
                self.assertRaisesRegex(TypeError, "await", np.asarray, table[rows])
                self.assertRaisesRegex(TypeError, "await", self.table.__setitem__, 0, table[1])

        asyncio.run(use())

    def test_dask_and_xarray_are_lazy(self) -> None:
        import dask.array

        self.table[:10] = values = self.values[:10]
        with self.transfers_at_most(0):
            lazy, labelled = self.table.to_dask(), self.table.to_xarray(dims=("row", "column"))
            repr((lazy + 1, labelled.T, self.table.to_xarray(chunks=1000), labelled.to_dataset(name="table")))
        with self.transfers_at_most(10 * values.nbytes):
            lazy = self.table[:1000].to_dask(values.shape)  # dask reads entire chunks
            np.testing.assert_array_equal(pickle.loads(pickle.dumps(lazy[:10] * 2)).compute(), values * 2)
            np.testing.assert_array_equal(labelled.isel(row=[5, 2]).values, values[[5, 2]])
            np.testing.assert_allclose(labelled[:10].mean("row").values, values.mean(0))
            labelled[:10].copy()[:] = 0
            dask.array.store(lazy[:10].rechunk((5, -1)) + 1, self.table[10:20])
            np.testing.assert_array_equal(self.table[10:20].read(), values + 1)
        for local in self.table[:10].to_dask().compute(), labelled[:10].as_numpy().data.copy():
            self.assertIs(type(local), np.ndarray)
            local += 100
        labelled[0] = 5
        self.assertEqual(self.table[:10].max(), 5)


if __name__ == "__main__":
    unittest.main()
