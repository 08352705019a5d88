# SPDX-License-Identifier: Apache-2.0
"""Applies random operations to an array that spans nodes and to a NumPy array, and compares results and memory."""

from __future__ import annotations

import copy
import math
import unittest
import warnings
from typing import Any
from unittest import mock

import support  # noqa: F401
from lib import case
from lib import grid as real
from lib.waiting import PATIENCE_S

import hypothesis
import numpy as np
from hypothesis import strategies as st

import mcomp
from mcomp._arrays import reductions
from mcomp._arrays.base import ArrayBase

SEGMENT_BYTES, WINDOW_BYTES = 1 << 16, 8192
TYPES = ("<f8", ">f4", "<i2", "u1", "<c16", "?", "<m8[s]", "S3", [("x", "<i2"), ("y", "<f4", (2,)), ("z", "u1")])
REDUCTIONS = """sum prod min max any all mean var std argmin argmax ptp count_nonzero nansum nanmin nanmax
nanmean nanstd median linalg.norm add.reduce maximum.reduce subtract.reduce""".split()
# `a` is the array, `b` its first view, and `x` the result. `value` fits a[key], and `full` fits `a`.
INDEXING = """
x = a[key]
a[key] = value
a[key] += value
a[key] = a[key][::-1]
a[key] = np.squeeze(a[other])
np.add.at(a, key, value)
np.maximum.at(a, key, value)
x = a[key]; x = x if np.ndim(x) else x.copy(); x[...] = value
"""
VIEWS = """
a = a[basic]
a = a.T
a = np.flip(a, axis)
a = a.reshape(-1)
a = np.reshape(a, (2, -1), order='F')
a = np.ravel(a, 'K')
a = np.moveaxis(a, 0, -1)
a = np.array_split(a, 2)[1]
a = np.rot90(a)
a = np.expand_dims(a, 0).squeeze()
a = a.diagonal()
a = np.broadcast_to(a, (2, *a.shape))
a = np.lib.stride_tricks.sliding_window_view(a, 2, 0)
a = a.real
a = a.imag
a = a['y']
a = a[['x', 'z']]
"""
OTHERS = """
a[...] = full
a[1:] = a[:-1]
a[...] = a[::-1]
a[...] = a[0]
a[...] = np.where(np.arange(a.size).reshape(a.shape) == a.size - 1, 'x', '1')
a += full
a *= 2
a += 0.5
a -= a[::-1]
a[1:] += a[0]
np.add(a, 1, out=a, where=mask)
a[a > 2] = 0
a.fill(3)
a.sort()
a.flat[indices] = 1, 2
a.flat = 1, 2, 3
a.flat[::-2] = 1, 2
a[mask] = full[mask]
x = a[mask]
a.real = 1
if a.size and not a.dtype.names: np.put(a, indices, [4, 5], mode='wrap')
if not a.dtype.names: np.putmask(a, mask, 1)  # NumPy also overwrites fields outside the view
np.copyto(a, full, where=mask)
np.copyto(a, 0.5)
np.fill_diagonal(a, 7)
np.put_along_axis(a, np.zeros_like(a, int), 1, 0)
np.cumsum(a, 0, out=a)
a.clip(1, 2, out=a)
np.random.default_rng(1).shuffle(a)
x = a.copy(); x[...] = full
x = copy.deepcopy(a); x[...] = full
x = np.array(a); x[...] = full
x = a.flatten('K'); x[:1] = 0
x = a.astype(a.dtype); a[...] = full
x = a[...]; a[...] = full
x = a.take(indices, axis)
x = np.take(a, indices, axis, mode='clip')
x = np.take_along_axis(a, np.zeros_like(a, int), -1)
x = a.flat[::-2,]
x = repr(a.item(1))
x = a.sum(axis, where=mask, initial=1)
x = a.mean(axis, where=mask)
x = a.var(axis, ddof=1)
x = a.max((0, -1), initial=2)
x = np.concatenate([a, a])
x = a + a
x = 3 in a
x = a.itemsize, a.nbytes, a.flags.writeable, np.shares_memory(a, b)
"""
STATEMENTS = st.one_of(
    *(st.sampled_from(text.strip().splitlines()) for text in (INDEXING, VIEWS, OTHERS)),
    st.sampled_from([f"x = np.{name}(a, axis=axis, keepdims=flag)" for name in REDUCTIONS]),
)


def random_values(rng: np.random.Generator, shape: tuple[int, ...], dtype: np.dtype[Any]) -> Any:
    """Returns small whole numbers, so that sums are exact in any order, and sometimes NaN."""
    values = np.array(rng.integers(0, 5, shape)).astype(dtype)
    if dtype.kind == "f" and rng.random() < 0.3:
        values[rng.random(shape) < 0.2] = np.nan
    return values


def random_key(rng: np.random.Generator, shape: tuple[int, ...], is_basic: bool = False) -> tuple[Any, ...]:
    """Returns a key, which is sometimes invalid."""
    key: list[Any] = []
    axis, count = 0, rng.choice([1, 2, 3, 30])
    while axis < len(shape) and rng.random() < 0.85:
        limit = max(1, shape[axis]) + (rng.random() < 0.05)
        choices = (
            slice(None),
            slice(rng.integers(-limit, limit), None, rng.choice([1, 2, -1, -3])),
            int(rng.integers(-limit, limit)),
            rng.integers(-limit, limit, count).tolist(),
            rng.integers(0, limit, count, "u2"),
            rng.integers(-limit, limit, (2, 1)),
            rng.random(shape[axis : axis + rng.integers(1, 3)]) < 0.6,
        )
        choice = rng.integers(3 if is_basic else len(choices))
        key.append(choices[choice])
        axis += key[-1].ndim if choice == len(choices) - 1 else 1
    for extra in (None, ...) if is_basic else (None, ..., True):
        if rng.random() < 0.15:
            key.insert(rng.integers(len(key) + 1), extra)
    return tuple(key)


def random_operands(rng: np.random.Generator, array: Any) -> dict[str, Any]:
    key = random_key(rng, array.shape)
    names = {"a": array, "key": key}
    shape = () if attempt("x = a[key]", names) else names["x"].shape
    return {
        "key": key,
        "other": random_key(rng, array.shape),
        "basic": random_key(rng, array.shape, True),
        "value": random_values(rng, shape[rng.choice([0, 0, 1, 9]) :], array.dtype),
        "full": random_values(rng, array.shape, array.dtype),
        "mask": rng.random(array.shape) < 0.5,
        "indices": rng.integers(-2, 4, 3),
        "axis": (None, 0, 1, -1)[rng.integers(4)],
        "flag": bool(rng.integers(2)),
    }


def attempt(statement: str, names: dict[str, Any]) -> Exception | None:
    """Executes the statement, and returns its error."""
    try:
        with warnings.catch_warnings(action="ignore"):
            exec(statement, names)
    except (IndexError, TypeError, ValueError, OverflowError) as error:
        return error
    return None


class Model(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        servers = cls.enterClassContext(real.Grid(nodes=3, segment_size="64KiB"))
        cls.grid = cls.enterClassContext(mcomp.Grid(servers.config, timeout=PATIENCE_S))
        cls.enterClassContext(mock.patch.object(reductions, "AT_ONCE_BYTES", 0))

    def assert_same(self, found: Any, expected: Any) -> None:
        if isinstance(expected, np.void) and isinstance(found, mcomp.GridArray):  # a record is a view
            found = found.read()
        self.assertEqual(np.isscalar(found), np.isscalar(expected))
        found, expected = np.asarray(found), np.asarray(expected)
        self.assertEqual((found.shape, found.dtype), (expected.shape, expected.dtype))
        if found.dtype.kind in "fc":
            np.testing.assert_allclose(found, expected, rtol=1e-5, atol=1e-9)
        else:
            np.testing.assert_array_equal(found, expected)

    @hypothesis.seed(1)
    @hypothesis.settings(
        max_examples=60 if case.is_short_run() else 600,
        phases=[hypothesis.Phase.generate],  # shrinking takes minutes
        report_multiple_bugs=False,
        database=None,
        deadline=None,
        suppress_health_check=list(hypothesis.HealthCheck),
    )
    @hypothesis.given(
        st.lists(st.sampled_from((4, 5, 6, 3, 2, 1, 0)), max_size=3).map(tuple),
        st.sampled_from(TYPES).map(np.dtype),
        st.sampled_from((1000, 20, 3)),
        st.booleans(),
        st.lists(st.tuples(STATEMENTS, st.integers(0, 1 << 16)), min_size=4, max_size=10),
    )
    def test_no_difference(
        self, shape: tuple[int, ...], dtype: np.dtype[Any], block_size: int, is_live: bool, steps: list[tuple[str, int]]
    ) -> None:
        memory, start = bytearray(b"\1" * WINDOW_BYTES), SEGMENT_BYTES - WINDOW_BYTES // 2
        offset = WINDOW_BYTES // 2 - math.prod(shape) * dtype.itemsize // 3
        local, shared = (
            np.ndarray(shape, dtype, memory, offset),
            self.grid.array(start + offset, shape, dtype, views=True),
        )
        shared = shared.live() if is_live else shared
        local[...] = random_values(np.random.default_rng(steps[0][1]), shape, dtype)
        self.grid.write(start, memory)
        expected, found = ({"np": np, "copy": copy, "a": array, "b": array} for array in (local, shared))
        for statement, seed in steps:
            statement = statement if is_live else statement.replace("'K'", "'C'")
            operands, before = random_operands(np.random.default_rng(seed), expected["a"]), bytes(memory)
            hypothesis.note(f"{statement}, with a={found['a']!r}, key={operands['key']}, axis={operands['axis']}")
            if "shuffle" in statement and expected["a"].shape[:1] <= (1,) and not expected["a"].flags.writeable:
                continue  # NumPy has nothing to assign, and checks the flag only of its own arrays
            for names in expected, found:
                names.update(operands, x=0)
            with mock.patch.object(ArrayBase, "_block_size", block_size):
                error = attempt(statement, found)
            if ".at(" in statement and not expected["a"].flags.writeable:  # NumPy ignores its own flag
                self.assertIsInstance(error, ValueError)
            elif (expected_error := attempt(statement, expected)) or error:
                is_stricter = (
                    isinstance(error, IndexError) and memory == before
                )  # NumPy skips checks of empty selections
                is_stricter = is_stricter and (isinstance(expected["x"], int) or not expected["x"].size)
                self.assertTrue(
                    error and (expected_error or is_stricter),
                    f"the grid raised {error!r}, and NumPy {expected_error!r}",
                )
                memory[:] = before  # NumPy may fail halfway
                expected["x"] = found["x"] = 0
            self.assertTrue(self.grid.read(start, WINDOW_BYTES) == memory, "the memory differs")
            for name in "ax":
                self.assert_same(found[name], expected[name])
            if isinstance(expected["a"], np.void):
                expected["a"], found["a"] = local, shared
            elif not isinstance(found["a"], mcomp.GridArray):
                if np.shares_memory(expected["a"], local) and not np.isscalar(found["a"]):
                    self.assertFalse(is_live or (found["a"].flags.writeable and expected["a"].flags.writeable))
                expected["a"], found["a"] = local, shared
            elif not is_live and statement.startswith("a = "):
                self.assertTrue(error or "(" not in statement, "a call has returned a view of the grid")


if __name__ == "__main__":
    unittest.main()
