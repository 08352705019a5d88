# SPDX-License-Identifier: Apache-2.0
"""Concurrent in-place arithmetic loses no update, and concurrent reads see entire rows."""

from __future__ import annotations

import contextlib
import importlib
import itertools
import multiprocessing
import shutil
import subprocess
import sys
import threading
import unittest
from typing import Any
from unittest import mock

import support
from lib import case
from lib import grid as real
from lib.waiting import PATIENCE_S

import numpy as np

import mcomp
from mcomp._arrays.store import GridStore
from mcomp.errors import Outcome, Span

PROCESSES, SEGMENT_BYTES = 4, 1 << 20
TYPES = [np.dtype(name) for name in "f2 f4 f8 i1 i2 i4 i8 u1 u2 u4 u8 c8 c16 >i4 >f8".split()]
with contextlib.suppress(ImportError):
    TYPES.append(np.dtype(importlib.import_module("ml_dtypes").bfloat16))
# The address, the rows of 6 elements, and the view of each array. An element of the last one spans two nodes.
LAYOUTS = {
    "small": (0, 8, np.s_[:]),
    "large": (0, 10_000, np.s_[:]),
    "strided": (0, 16, np.s_[::-2, ::2]),
    "across nodes": (SEGMENT_BYTES - 19, 8, np.s_[:]),
}
STATEMENTS = """
a += one
a -= np.full(a.shape[1], one)
a[3] += one
a[:, 0] += one
a[3, 0] += one
a[[1, 3, 1]] -= np.full((3, a.shape[1]), one)
a[[0, 3], [1, 0]] += one
a[np.arange(len(a)) == 3] += one
a.flat[4] += one
np.add(one, a[2], out=a[2], where=np.arange(a.shape[1]) > 0)
""".strip().splitlines()
# The type, the initial value and the statement.
OTHERS = [
    ("i8", 1, "a *= 3"),
    ("f8", 1, "a[3] /= 2"),
    ("i8", 1 << 20, "a[3, 0] /= 2"),
    ("i8", 1 << 20, "a[[1, 3]] //= 2"),
    ("u4", 1, "a[:, 1] <<= 1"),
    ("u4", 1 << 20, "a[3, 0] >>= 1"),
    ("u8", 3, "a[3, 0] **= 3"),
    ("i2", 3, "a[:, 1:] **= 3"),
    ("u1", 0, "a[:, 1:] ^= 5"),
    ("f4", 1, "a[:, 1] /= 2"),
    ("f4", 0, "a += 1; np.clip(a, -1, 1e6, out=a)"),
    ("f8", 0, "a[3] += 1; a[3].clip(max=np.full(a.shape[1], 1e6), out=a[3]); a.clip(0, None, a)"),
    ("f4", 0, "a += 1; np.round(a, 1, a); a.round(decimals=2, out=a)"),
    ("i4", 0, "np.add(a[0], 1, out=a[:1])"),
    ("m8[s]", 0, "a[3, 0] += np.timedelta64(1, 'm')"),
    ("u1,f4", 0, "a[3, 0]['f0'] += 1"),
    ("u1,f4", 0, "a[3, 0][1] += 1"),
    ("u1,f4", 0, "a['f1'] += 1"),
    ("u1,f4", 0, "a['f0'][[1, 3]] += 1"),
]
CHECK_CALLERS = """
import runpy, sys
is_augmented_assignment = runpy.run_path(sys.argv[1])["is_augmented_assignment"]
seen = []
class Array:
    def __getitem__(self, key):
        seen.append(is_augmented_assignment())
        return 1
    def __setitem__(self, key, value):
        pass
augmented = "a[0] += 1", "a[i, 0] *= 2", "a[1:2] -= 1", "a[i:] -= 1", "a[::2] |= 1", "a[i or 0] += 1"
plain = "a[0] + 1", "a[0] = a[1]", "b[a[0]] += 1", "b[1] += a[i]", "a[(j := i)]", "0 < i < a[0]", "a[0 < i < 2]", "a[1:]"
for text in augmented + plain:
    names = {"a": Array(), "b": [0, 0], "i": 1}
    exec(f"def run():\\n for _ in range(5000): {text}\\nrun()", names)  # the interpreter specializes hot code
    assert set(seen) == {text in augmented}, text
    seen.clear()
"""
barrier: Any = None  # in a worker


def set_barrier(given: Any) -> None:
    global barrier
    barrier = given


def execute(array: Any, statement: str, times: int) -> None:
    one = array.dtype.type(1) if array.dtype in TYPES else None
    if barrier is not None:
        barrier.wait(PATIENCE_S)
    with np.errstate(over="ignore"):
        exec(f"for _ in range({times}): {statement}", {"np": np, "a": array, "one": one})


class Concurrency(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        cls.real = cls.enterClassContext(real.Grid(nodes=2, segment_size="1MiB", server='max_message = "64KiB"'))
        cls.grid = cls.enterClassContext(mcomp.Grid(cls.real.config, timeout=PATIENCE_S))
        with support.without_direct_reads():
            cls.remote = cls.enterClassContext(mcomp.Grid(cls.real.config, timeout=PATIENCE_S))
        context = multiprocessing.get_context("spawn")
        cls.pool = cls.enterClassContext(context.Pool(PROCESSES, set_barrier, (context.Barrier(PROCESSES),)))

    def check(self, layout: str, dtype: Any, start: int, statement: str, times: int, views: bool = True) -> None:
        address, rows, key = LAYOUTS[layout]
        with self.subTest(statement, layout=layout, dtype=dtype):
            whole, expected = self.grid.array(address, (rows, 6), dtype, views=views), np.zeros((rows, 6), dtype)
            whole[...] = expected[...] = start
            self.pool.starmap(execute, [(whole[key] if views else whole, statement, times)] * PROCESSES, 1)
            execute(expected[key], statement, times * PROCESSES)
            np.testing.assert_array_equal(whole.read(), expected)

    def test_each_form_type_and_layout(self) -> None:
        table = list(itertools.product(LAYOUTS, TYPES, STATEMENTS))
        count = min(len(table), case.scale(len(table)))
        for number in np.random.default_rng(1).permutation(len(table))[:count]:
            layout, dtype, statement = table[number]
            self.check(layout, dtype, 50, statement, 2 if layout == "large" else 10)

    def test_other_operators_and_records(self) -> None:
        for layout, (dtype, start, statement) in itertools.product(("strided", "across nodes"), OTHERS):
            self.check(layout, np.dtype(dtype), start, statement, 2 if start else 20)

    def test_without_views(self) -> None:
        for statement in "a += 1", "a[3] += 1", "a[2:4] += 1", "a[3, 0] += 1", "a[[3]] += 1":
            self.check("small", np.dtype("i8"), 0, statement, 30, views=False)

    def test_each_python_recognizes_augmented_assignments(self) -> None:
        others = filter(None, (shutil.which(f"python3.{minor}") for minor in range(11, 30)))
        for python in sys.executable, *others:
            if subprocess.run([python, "-c", ""], capture_output=True, check=False).returncode == 0:
                with self.subTest(python):
                    path = support.PACKAGE / "mcomp" / "_arrays" / "augmented.py"
                    subprocess.run([python, "-c", CHECK_CALLERS, path], check=True)

    def test_direct_reads_see_entire_rows(self) -> None:
        self.check_reads(self.grid)

    def test_requests_see_entire_rows(self) -> None:
        self.check_reads(self.remote)

    def check_reads(self, grid: mcomp.Grid) -> None:
        table = grid.array(SEGMENT_BYTES - 200 * 400 - 100, (400, 100), "f4", views=True)
        table[...], is_done = 0, threading.Event()
        rows = [65536 // 400, 200, 1024 // 50, 32768 // 100]  # at the end of a message, a node, a request and a batch

        def train() -> None:
            while not is_done.is_set():
                table.add_at(rows, 1)

        reads = {
            "all": table.read,
            "row": table[200:201].read,
            "rows": lambda: table[np.arange(180, 220)],
            "columns": table[:, ::2].read,
            "reshaped": lambda: table.live().reshape(-1)[::2].read().reshape(400, 50),
            "many rows": lambda: table[np.arange(1200) % 400],
            "transposed": lambda: table.T.read().T,
            "columns of rows": lambda: table[np.arange(30), ::2],
        }
        writer = threading.Thread(target=train)
        writer.start()
        self.addCleanup(writer.join)
        self.addCleanup(is_done.set)
        for name, read in reads.items():
            for _ in range(case.scale(300)):
                self.assertFalse(np.ptp(read(), axis=1).any(), name)

    def test_a_read_times_out_only_without_progress(self) -> None:
        array, run = self.remote.array(0, 4000, "u1"), GridStore.run
        array[...] = 7

        def time_out_after(length: int) -> Any:
            async def run_slowly(store: GridStore, steps: Any) -> None:
                patch.stop()
                await run(store, steps)
                out[length:] = 0
                spans = [Span(0, length, Outcome.DONE)] * (length > 0) + [Span(length, 4000 - length, Outcome.NOT_DONE)]
                raise mcomp.TimedOut("injected", spans=spans)

            out, patch = np.zeros(4000, "u1"), mock.patch.object(GridStore, "run", run_slowly)
            patch.start()
            return array.read(out=out)

        self.assertEqual(set(time_out_after(1000)), {7})
        self.assertRaises(mcomp.TimedOut, time_out_after, 0)


if __name__ == "__main__":
    unittest.main()
