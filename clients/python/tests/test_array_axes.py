# SPDX-License-Identifier: Apache-2.0
"""Random operations on random strided views give NumPy's results, on each path, and leave the gaps alone."""

from __future__ import annotations

import asyncio
import os
import tracemalloc
import unittest
from unittest import mock

import support
from lib import case, releases, wire
from lib import grid as real
from lib.waiting import PATIENCE_S
from test_array_offload import HALVES, random_values, recorded_warnings

import numpy as np

import mcomp
import mcomp.aio
from mcomp._arrays import assign, base, reductions

SEED = int(os.environ.get("MCOMP_TEST_SEED", "1"))
SEGMENT_BYTES = 1 << 20
TYPES = [np.dtype(name) for name in "f4 f8 f4 f8 i1 i2 i4 i8 u1 u2 u4 u8 f2 ? c8 c16 >f4 M8[s]".split()] + HALVES[1:]
UFUNCS = [
    getattr(np, name)
    for name in """add subtract multiply divide minimum maximum bitwise_and bitwise_or bitwise_xor left_shift
    right_shift floor_divide remainder""".split()
]
EXACT = "min max argmin argmax any all count_nonzero ptp".split()
ROUNDED = "sum mean var std".split()


def count_requests(servers, operation):
    total = 0
    for node in range(3):
        with wire.Connection(servers.port(node)) as connection:
            operations = connection.call("stats")["stats"]["operations"]
        total += sum(one["count"]["count"] for one in operations if one["operation"] == operation)
    return total


def draw_values(rng, shape, dtype):
    """Returns numbers whose sums are nearly exact, with many equal ones, and sometimes NaNs."""
    if dtype.kind in "iu":
        return random_values(rng, dtype, shape) if rng.random() < 0.5 else rng.integers(0, 4, shape).astype(dtype)
    values = np.asarray(rng.integers(-8, 9, shape) / 4)
    if values.size > 100 and rng.random() < 0.2 and dtype.kind not in "bM":
        values.flat[rng.integers(0, values.size, 3)] = np.nan
    return values.astype("i8" if dtype.kind == "M" else dtype).astype(dtype)


def draw_view(rng, shape):
    """Returns a function that slices and transposes an array."""
    key = []
    for length in shape:
        start, stop = sorted(rng.integers(0, length, 2).tolist())
        step = int(rng.choice([2, 3, -1, -2, 7]))
        key.append([np.s_[:], np.s_[:], start, np.s_[start : stop + 1], np.s_[::step]][rng.integers(5)])
    key = [np.s_[:]] if all(isinstance(item, int) for item in key) else key
    ndim = len(shape) - sum(isinstance(item, int) for item in key)
    axes = rng.permutation(ndim).tolist() if rng.random() < 0.3 else range(ndim)
    return lambda array: array[tuple(key)].transpose(*axes)


def draw_change(rng, view):
    """Returns a description, and a function that changes such a view."""
    shape = [length if rng.random() < 0.5 else 1 for length in view.shape][rng.integers(view.ndim + 1) :]
    value, scalar = draw_values(rng, shape, view.dtype), draw_values(rng, (), view.dtype)[()]
    value = value.astype("f8") if view.dtype == "f4" and rng.random() < 0.3 else value[()]
    ufunc, mask = UFUNCS[rng.integers(len(UFUNCS))], rng.random(view.shape) < rng.choice([0.02, 0.5])
    rows = rng.integers(len(view), size=300)

    def subtract_masked(a):
        a[mask] -= scalar

    changes = {
        "assign": lambda a: a.__setitem__(..., value),
        "assign to a mask": lambda a: a.__setitem__(mask, scalar),
        "assign to rows": lambda a: a.__setitem__(rows, np.array(a)[rows // 2]),
        "update": lambda a: ufunc(a, value, out=a),
        "update again": lambda a: ufunc(a, value, out=a),
        "update where": lambda a: ufunc(a, value, out=a, where=mask),
        "update a mask": subtract_masked,
        "at": lambda a: ufunc.at(a, np.s_[:], np.broadcast_to(value, a.shape)),
    }
    name = str(rng.choice(list(changes)))
    return f"{name} {ufunc.__name__} {shape}", changes[name]


def draw_query(rng, view):
    """Returns a description, a function of such a view, and whether its result is rounded."""
    axis = None if rng.random() < 0.3 else int(rng.integers(view.ndim))
    name = str(rng.choice(EXACT + ROUNDED))
    if axis is not None and view.ndim > 2 and not name.startswith("arg") and rng.random() < 0.5:
        axis = axis, (axis + 2) % view.ndim
    mask, rows = rng.random(view.shape) < rng.choice([0.02, 0.5]), rng.integers(len(view), size=300)
    left, right = (draw_values(rng, (view.shape[at], 2), view.dtype) for at in (0, -1))
    bins = [7, [-1, 0, 0, 0.25, 3]][rng.integers(2)]
    queries = [(f"{name} {axis}", lambda a: getattr(np, name)(a, axis=axis), name in ROUNDED)] * 6 + [
        ("read", np.array, False),
        ("mask", lambda a: a[mask], False),
        ("rows", lambda a: a[rows], False),
        ("elements", lambda a: np.isnan(a) | (a == a[::-1]), False),
        ("histogram", lambda a: np.concatenate(np.histogram(a, bins)), False),
        ("norm", lambda a: np.linalg.norm(a, axis=-1), True),
        ("a @ vector", lambda a: a @ right[:, 0], True),
        ("vector @ a", lambda a: a.ndim < 3 and np.dot(left[:, 0], a), True),
        ("a @ matrix", lambda a: a @ right, True),
        ("matrix @ a", lambda a: a.ndim < 3 and left.T @ a, True),
    ]
    return queries[rng.integers(len(queries))]


def attempt(function, array):
    """Returns the result or the kind of error, and the warnings."""
    with recorded_warnings() as kinds:
        try:
            found = function(array)
        except (TypeError, ValueError):
            found = "error"
    return found, kinds


class Model(unittest.TestCase):
    def setUp(self):
        self.enterContext(mock.patch.multiple(reductions, AT_ONCE_BYTES=0, NODES_BYTES_MIN=0))
        self.enterContext(mock.patch.object(assign, "REPEATED_BYTES_MIN", 64))
        self.enterContext(mock.patch.multiple(base, BLOCK_BYTES=1, INDICES_MAX=500))

    def check_query(self, rng, mine, theirs, context):
        name, query, is_rounded = draw_query(rng, mine)
        dtype, text = mine.dtype, f"{name} {context}"
        if (is_rounded or name == "histogram") and (dtype.itemsize == 2 and dtype.kind in "fV" or dtype.kind == "M"):
            return  # NumPy's own results are too coarse to compare with
        (expected, _), (found, _) = attempt(query, mine), attempt(query, theirs)
        if isinstance(expected, str) or isinstance(found, str):
            self.assertEqual(str(found)[:5], str(expected)[:5], text)
            return
        self.assertEqual(type(found), type(expected), text)
        found, expected = np.asarray(found), np.asarray(expected)
        self.assertEqual((found.dtype, found.shape), (expected.dtype, expected.shape), text)
        if is_rounded and expected.dtype.kind in "fc":
            scale = float(np.abs(np.nan_to_num(mine.astype("c16"), posinf=0, neginf=0)).max())
            np.testing.assert_allclose(found, expected, 2e-3, 1e-4 * scale * mine.size**0.5, err_msg=text)
        else:
            np.testing.assert_array_equal(
                *(one.astype("f4") if dtype.kind == "V" else one for one in (found, expected)), text
            )

    def check_array(self, rng, grid):
        dtype, size = TYPES[rng.integers(len(TYPES))], int(rng.choice([300, 3000, 30_000]))
        shape = tuple(max(1, int(size**share)) for share in rng.dirichlet([2] * int(rng.integers(1, 5))))
        local = draw_values(rng, shape, dtype)
        address = SEGMENT_BYTES - int(rng.integers(local.nbytes))  # mostly, an element spans two nodes
        array = grid.array(address, shape, dtype, views=True).live()
        grid.write(address, local.tobytes())
        for _ in range(4):
            view = draw_view(rng, shape)
            mine, theirs = view(local), view(array)
            context = f"{dtype} {mine.shape} {mine.strides} at {theirs.address}"
            self.check_query(rng, mine, theirs, context)
            name, change = draw_change(rng, mine)
            (expected, warned), (found, also_warned) = attempt(change, mine), attempt(change, theirs)
            self.assertEqual(isinstance(found, str), isinstance(expected, str), f"{name} {context}")
            if name.startswith("update") and dtype.kind in "iuf":
                self.assertEqual(also_warned, warned, f"{name} {context}")
            stored = np.frombuffer(grid.read(address, local.nbytes), "u1").view(dtype).reshape(shape)
            np.testing.assert_array_equal(
                *(one.astype("f4") if dtype.kind == "V" else one for one in (stored, local)), f"{name} {context}"
            )
            local[...] = stored  # the sign of a zero may differ

    def check_grid(self, servers, number, rounds=250):
        with servers, mcomp.Grid(servers.config, timeout=PATIENCE_S) as grid:
            for count in range(case.scale(rounds)):
                with self.subTest(seed=(SEED, number, count)):
                    self.check_array(np.random.default_rng((SEED, number, count)), grid)
            self.assertGreater(count_requests(servers, "update"), 0)

    def test_direct_reads(self):
        self.check_grid(real.Grid(nodes=3, segment_size="1MiB", server='max_message = "16KiB"'), 0)

    def test_requests(self):
        with support.without_direct_reads():
            self.check_grid(real.Grid(nodes=3, segment_size="1MiB", server='max_message = "4KiB"'), 1)

    def test_journal(self):
        self.check_grid(real.JournaledGrid(nodes=3, segment_size="1MiB", server='max_message = "64KiB"'), 2, 100)

    @case.only_in_full_runs
    def test_servers_of_the_last_release(self):
        launcher = "sh", "-c", 'shift; exec "$0" "$@"', releases.server(releases.COMMITS[releases.LAST])
        with support.without_direct_reads():
            self.check_grid(real.Grid(3, "1MiB", 'max_message = "16KiB"', launcher=launcher), 3, 50)


class LargeArrays(unittest.TestCase):
    """With the default thresholds."""

    @classmethod
    def setUpClass(cls):
        cls.real = cls.enterClassContext(real.Grid(nodes=3, segment_size="14MiB"))
        with support.without_direct_reads():
            cls.grid = cls.enterClassContext(mcomp.Grid(cls.real.config, timeout=PATIENCE_S))
        cls.local = np.random.default_rng(SEED).random((150_000, 64), "f4")
        cls.table = cls.grid.create_region("table", shape=cls.local.shape, dtype="f4").array()
        cls.table[...] = cls.local

    def count_sent_bytes(self):
        return sum(self.grid.status(node).bytes_out for node in range(3))

    def test_the_client_does_not_get_the_whole_array(self):
        queries = (
            "a[:, 3] + 0; a[::50, 8:24] + 0; a.mean(axis=0); a.argmax(axis=1); a.var(); a @ q; np.histogram(a, 9)[0]"
        )
        for text in queries.split("; "):
            before, names = self.count_sent_bytes(), {"np": np, "q": self.local[0]}
            with self.subTest(text):
                found = eval(text, {**names, "a": self.table})
                self.assertLess(self.count_sent_bytes() - before, self.local.nbytes / 10)
                np.testing.assert_allclose(found, eval(text, {**names, "a": self.local}), 1e-4)

    def test_other_functions_work_in_blocks(self):
        tracemalloc.start()
        self.addCleanup(tracemalloc.stop)
        self.assertFalse(np.isnan(self.table).any())
        self.assertEqual((self.table @ self.local[:2].T).shape, (len(self.local), 2))
        self.assertLess(tracemalloc.get_traced_memory()[1], self.local.nbytes * 0.7)

    def test_asyncio(self):
        async def use():
            async with mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                table = (await grid.region("table")).array()
                await table[:, 5].write(self.local[:, 6])
                await table.add_at(np.s_[:, 5], 1)
                np.testing.assert_array_equal(await table[:, 5], self.local[:, 6] + 1)
                await table[:, 5].write(self.local[:, 5])
                np.testing.assert_array_equal(await table.argmin(axis=0), self.local.argmin(axis=0))
                np.testing.assert_array_equal(await table.read(), self.local)

        asyncio.run(use())


class Journal(unittest.TestCase):
    def test_gaps_at_most_double_what_is_logged(self):
        """Compares with an update of the same elements by their indices."""
        with (
            real.JournaledGrid(nodes=1, segment_size="8MiB") as servers,
            mcomp.Grid(servers.config, timeout=PATIENCE_S) as grid,
            wire.Connection(servers.port()) as node,
        ):

            def count_logged_bytes(change):
                before = node.call("status")["node_status"]["journal_used"]
                change()
                return node.call("status")["node_status"]["journal_used"] - before

            for columns in 2, 16, 18, 19, 64:
                table = grid.array(0, (10_000, columns), "i4", views=True)
                indexed = count_logged_bytes(lambda t=table: t.add_at((np.arange(len(t)), 1), 1))
                for change in lambda t=table: t.add_at(np.s_[:, 1], 1), lambda t=table: t[:, 1].fill(7):
                    self.assertLessEqual(count_logged_bytes(change), 2 * indexed, columns)


if __name__ == "__main__":
    case.main()
