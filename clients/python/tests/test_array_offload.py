# SPDX-License-Identifier: Apache-2.0
"""Arithmetic on the nodes: it gives NumPy's results, and is used exactly where the reference says."""

from __future__ import annotations

import asyncio
import contextlib
import importlib
import itertools
import operator
import os
import unittest
import warnings
from unittest import mock

import support
from lib import case, wire
from lib import grid as real
from lib.relay import Relay
from lib.waiting import PATIENCE_S

import numpy as np

import mcomp
import mcomp.aio
from mcomp._arrays import reductions

SEED = int(os.environ.get("MCOMP_TEST_SEED", "1"))
SEGMENT_BYTES = 1 << 20
FULL = [np.dtype(name) for name in ("f4", "f8", "i1", "i2", "i4", "i8", "u1", "u2", "u4", "u8")]
HALVES = [np.dtype("f2")]
with contextlib.suppress(ImportError):
    HALVES.append(np.dtype(importlib.import_module("ml_dtypes").bfloat16))
UFUNCS = np.add, np.subtract, np.multiply, np.minimum, np.maximum
BITWISE = np.bitwise_and, np.bitwise_or, np.bitwise_xor, np.left_shift, np.right_shift
OFFLOADED = [
    (dtype, ufunc) for dtype in FULL + HALVES for ufunc in UFUNCS + (BITWISE if dtype.kind in "iu" else (np.divide,))
]
ROUNDING_WARNINGS = {"overflow", "invalid", "divide"}


def random_values(rng, dtype, shape, special=True):
    """Returns numbers of all sizes. With `special`, some overflow or are not finite."""
    if dtype.kind in "iu":
        limits = np.iinfo(dtype)
        found = rng.integers(limits.min, limits.max, shape, dtype, endpoint=True)
        return np.asarray(found >> rng.integers(0, limits.bits, shape).astype(dtype))
    found = np.asarray(rng.standard_normal(shape) * 10.0 ** rng.integers(-8, 4, shape))
    if special:
        large = 3e38 if dtype.kind == "V" else float(np.finfo(dtype).max)
        odd = rng.choice([np.nan, np.inf, -np.inf, large, -large, 0.0, -0.0], shape)
        found = np.where(rng.random(shape) < 0.02, odd, found)
    return found.astype(dtype)


@contextlib.contextmanager
def recorded_warnings():
    """Yields a set that gets the kinds of floating-point warnings, such as "overflow"."""
    kinds = set()
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        yield kinds
    kinds.update(str(one.message).split()[0] for one in caught if one.category is RuntimeWarning)


class Offload(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.real = cls.enterClassContext(real.Grid(nodes=3, segment_size="1MiB", server='max_message = "64KiB"'))
        cls.grid = cls.enterClassContext(mcomp.Grid(cls.real.config, timeout=PATIENCE_S))
        cls.nodes = [cls.enterClassContext(wire.Connection(cls.real.port(node))) for node in range(3)]

    def setUp(self):
        self.rng = np.random.default_rng(SEED)
        self.enterContext(warnings.catch_warnings())
        warnings.resetwarnings()
        self.enterContext(mock.patch.multiple(reductions, AT_ONCE_BYTES=0, NODES_BYTES_MIN=0))
        self.enterContext(mock.patch("mcomp._arrays.base.BLOCK_BYTES", 1))

    def count(self, operation):
        lists = (node.call("stats")["stats"]["operations"] for node in self.nodes)
        return sum(one["count"]["count"] for operations in lists for one in operations if one["operation"] == operation)

    @contextlib.contextmanager
    def sends(self, operation, expected=True):
        before = self.count(operation)
        yield
        self.assertEqual(self.count(operation) > before, expected, f"whether {operation} was sent")

    def place(self, local):
        """Returns a copy in the grid, at any alignment, across the end of a node."""
        address = SEGMENT_BYTES - int(self.rng.integers(1, local.nbytes))
        if self.rng.random() < 0.5:
            address -= address % local.itemsize
        array = self.grid.array(address, local.shape, local.dtype, views=True)
        array[...] = local
        return array

    def assert_same(self, found, expected, ufunc=None):
        """Compares the bits, except those of a NaN, and the sign of 0 in an extreme, which NumPy leaves open."""
        raw = f"u{expected.itemsize}"
        differs = found.view(raw) != expected.view(raw)
        if expected.dtype.kind not in "iu":
            differs &= ~(np.isnan(found) & np.isnan(expected))
            differs &= found != expected if ufunc in (np.minimum, np.maximum) else True
        self.assertFalse(differs.any(), f"{found[differs][:5]} instead of {expected[differs][:5]}")

    def check(self, local, ufunc, change, array=None):
        """Applies change() to a local array and to its copy in the grid, and compares results, warnings and errors."""
        array, outcomes = self.place(local) if array is None else array, []
        for target in local, array:
            with recorded_warnings() as kinds:
                try:
                    change(target)
                except (TypeError, ValueError, OverflowError) as error:
                    kinds.add(type(error))
            outcomes.append(kinds)
        self.assert_same(array.read(), local, ufunc)
        return outcomes

    def operands(self, dtype, shape):
        """Yields operands that the nodes must accept: of the full shape, broadcast, strided, and scalar."""
        wider = {"float32": "f8", "float16": "f4", "bfloat16": "f4"}.get(dtype.name, dtype)
        for one in shape, shape[1:], (shape[0], *[1] * (len(shape) - 1)):
            yield random_values(self.rng, dtype, one)
        yield random_values(self.rng, np.dtype(wider), shape)
        yield random_values(self.rng, dtype, shape[::-1]).T
        yield random_values(self.rng, dtype, ())[()]

    def test_at_equals_numpy(self):
        for _, (dtype, ufunc) in itertools.product(range(case.scale(2)), OFFLOADED):
            row = [(), (1,), (3,), (37,), (4, 16)][self.rng.integers(5)]
            rows = self.rng.integers(-200, 200, 300) // self.rng.choice([1, 50], 300)
            for value in self.operands(dtype, (len(rows), *row)):
                with self.subTest(dtype=dtype, ufunc=ufunc, row=row, value=(value.dtype, value.shape)):
                    local = random_values(self.rng, dtype, (200, *row))
                    with self.sends("update"):
                        self.check(local, ufunc, lambda array, u=ufunc, r=rows, v=value: u.at(array, r, v))

    def test_in_place_arithmetic_equals_numpy(self):
        for _, (dtype, ufunc) in itertools.product(range(case.scale(2)), OFFLOADED):
            shape = (70_000 // dtype.itemsize // 37, 37)
            for value in self.operands(dtype, shape):
                with self.subTest(dtype=dtype, ufunc=ufunc, value=(value.dtype, value.shape, value.strides)):
                    local = random_values(self.rng, dtype, shape)
                    with self.sends("update"):
                        expected, found = self.check(local, ufunc, lambda a, u=ufunc, v=value: u(a, v, out=a))
                    # the loops of these clear the flags, so NumPy reports only an overflow in its last buffer
                    ignored = {"overflow"} if ufunc in (np.minimum, np.maximum) else set()
                    self.assertEqual(found - ignored, expected - ignored)

    def test_integer_division_powers_and_shifts(self):
        ufuncs = np.floor_divide, np.remainder, np.power, np.left_shift, np.right_shift
        for dtype, ufunc in itertools.product(FULL[2:], ufuncs):
            local = random_values(self.rng, dtype, 400)
            local[:4] = np.iinfo(dtype).min, np.iinfo(dtype).max, 0, 1
            value = self.rng.integers(-70, 70, 400).astype(dtype)
            safe = (
                np.where(value < 0, 2, value) if ufunc is np.power else np.where((value == 0) | (value == -1), 7, value)
            )
            for operand in safe.astype(dtype), value:  # NumPy warns of some of the latter, or refuses them
                with self.subTest(dtype=dtype, ufunc=ufunc, is_safe=operand is not value):
                    array, original = self.place(local), local.copy()
                    if ufunc is np.power and (operand < 0).any():
                        self.assertRaises(ValueError, ufunc, array, operand, out=array)
                        self.assert_same(array.read(), original)
                        continue
                    with contextlib.nullcontext() if operand is value else self.sends("update"):
                        expected, found = self.check(
                            original, ufunc, lambda a, u=ufunc, v=operand: u(a, v, out=a), array
                        )
                    self.assertEqual(found, expected)

    def test_operands_of_other_types(self):
        scalars = [
            True,
            3,
            -3,
            0.5,
            0.1,
            70_000,
            1 << 40,
            1 << 70,
            1e300,
            float("nan"),
            1j,
            np.float32(0.1),
            np.int8(-1),
        ]
        arrays = [np.arange(-2, 3).astype(name) for name in ("?", "i1", "u2", "i4", "i8", "u8", "f2", "f4", "f8")]
        arrays += [np.arange(5) << 33, np.arange(5) / 3, np.arange(4)]
        for dtype, value in itertools.product(FULL + HALVES, scalars + arrays):
            ufuncs = (*UFUNCS, *BITWISE, np.divide, np.floor_divide, np.remainder)
            is_cast = dtype.kind in "iu" and np.asarray(value).dtype.kind not in "biu"  # undefined for x / 0.0
            is_short = np.shape(value) == (4,)  # of two errors, NumPy's versions raise different ones
            ufunc = ufuncs[self.rng.integers(len(UFUNCS if is_cast or is_short else ufuncs))]
            changes = lambda a, u=ufunc, v=value: u(a, v, out=a), lambda a, u=ufunc, v=value: u.at(a, [1, 2, 1], v)
            numpy_rounds = dtype == "u8" and np.asarray(value).dtype.kind == "i"
            for change in changes[:1] if numpy_rounds else changes:
                with self.subTest(dtype=dtype, ufunc=ufunc, value=value):
                    local = random_values(self.rng, dtype, (4, 5), special=False)
                    expected, found = self.check(local, ufunc, change)
                    self.assertEqual(found - ROUNDING_WARNINGS, expected - ROUNDING_WARNINGS)

    def test_all_16_bit_numbers(self):
        for dtype in HALVES:
            every = np.arange(1 << 16, dtype="u2").view(dtype)
            with np.errstate(all="ignore"):
                near_ties = every.astype("f4") * self.rng.choice(np.array([2**-8, 2**-11, 1.5 * 2**-11], "f4"), 1 << 16)
                for value in self.rng.permutation(every), near_ties:
                    with self.subTest(dtype=dtype, value=value.dtype), self.sends("update"):
                        self.check(every.copy(), np.add, lambda array, v=value: np.add(array, v, out=array))

    def test_keys_and_layouts(self):
        mask = np.arange(40) % 3 == 0
        offloaded = [5, (5, 2), slice(3, 9), mask, [[1, 2], [2, 1]], ([1, 1, 7], [0, 0, 3]), ([3, 3], 1, slice(2, 6))]
        others = [(slice(None), [1, 1]), ([4, 4], slice(None, None, -1)), ([4, 4], ..., 0), []]
        for key, is_offloaded in [*((key, True) for key in offloaded), *((key, False) for key in others)]:
            local = random_values(self.rng, np.dtype("i8"), (40, 4, 8))
            array = self.grid.array(0, local.shape, local.dtype, views=True)
            array[...] = local
            value = random_values(self.rng, local.dtype, local[key].shape)
            with self.subTest(key=key), self.sends("update", is_offloaded):
                self.check(local, np.add, lambda target, k=key, v=value: np.add.at(target, k, v), array)
        for view in lambda a: a.T, lambda a: a[::-1], lambda a: a[10:], lambda a: a[:, 1:], lambda a: a[:2, ::2]:
            local = random_values(self.rng, np.dtype("f4"), (300, 100))
            value = view(random_values(self.rng, local.dtype, local.shape))
            with self.subTest(strides=view(local).strides), self.sends("update"):
                self.check(local, np.add, lambda target, f=view, v=value: operator.iadd(f(target), v))

    def test_a_row_with_more_operands_than_a_message_has(self):
        rows = np.append(np.full(5000, 7), np.arange(3000))
        self.check(np.zeros(3000, "i8"), np.add, lambda array: np.add.at(array, rows, np.arange(len(rows))))

    def test_floating_point_errors(self):
        for dtype, (start, value, kind) in itertools.product(
            ("f2", "f4", "f8"), [(None, None, "overflow"), (np.inf, -np.inf, "invalid")]
        ):
            start, value = (np.array(one or np.finfo(dtype).max, dtype) for one in (start, value))
            array = self.grid.array(0, 4, dtype)
            array[...] = start
            with np.errstate(all="raise"), self.assertRaisesRegex(FloatingPointError, kind):
                array.add_at([1], value)
            with warnings.catch_warnings(), self.assertRaisesRegex(RuntimeWarning, kind):
                warnings.simplefilter("error")
                array.add_at([1], value[None])
            np.testing.assert_array_equal(array.read(), start)
            with self.sends("update"), self.assertWarnsRegex(RuntimeWarning, kind):
                array.add_at([1], value)
            with self.sends("update"), recorded_warnings() as kinds:
                array.add_at([2], np.zeros((), dtype))
            self.assertEqual(kinds, set())

    def test_reductions_equal_numpy(self):
        functions = [np.sum, np.mean, np.min, np.max, np.count_nonzero, np.any, np.all, np.linalg.norm]
        functions += [lambda a, u=ufunc: u.reduce(a, axis=None) for ufunc in (np.add, np.minimum, np.maximum)]
        for _, dtype, kind in itertools.product(range(case.scale(2)), FULL, ("plain", "special", "zeros", "ones")):
            shape = (int(self.rng.integers(2500, 3500)), 28 // min(4, dtype.itemsize))
            local = random_values(self.rng, dtype, shape, special=kind == "special")
            if kind in ("zeros", "ones"):
                local[...] = kind == "ones"
                local.flat[self.rng.integers(local.size, size=self.rng.integers(2))] = kind == "zeros"
            array = self.place(local)
            for function in functions:
                with self.subTest(dtype=dtype, kind=kind, function=function), np.errstate(all="ignore"):
                    with self.sends("reduce"):
                        found, expected = function(array), function(local)
                    self.assertEqual(np.asarray(found).dtype, np.asarray(expected).dtype)
                    if np.asarray(expected).dtype.kind != "f":
                        self.assertEqual(found, expected)
                    else:
                        precise = np.asarray(function(local.astype("f8"))).astype(expected.dtype)
                        np.testing.assert_allclose(found, precise, rtol=2e-7 if dtype == "f4" else 1e-11)

    def test_reductions_that_the_client_computes(self):
        local = random_values(self.rng, np.dtype("f8"), (3000, 7), special=False)
        array = self.place(local)
        calls = [
            lambda a: a.prod(0),
            np.nansum,
            lambda a: a.max(initial=1e9),
            lambda a: a.sum(dtype="f4"),
        ]
        with self.sends("reduce", False):
            for call in calls:
                np.testing.assert_allclose(call(array), call(local), rtol=1e-3)
            with mock.patch.object(reductions, "AT_ONCE_BYTES", 32 << 20):
                self.assertEqual(array.sum(), local.sum())
        self.assertEqual(array.sum(keepdims=True).shape, (1, 1))
        array[:2, 0] = np.finfo("f8").max
        with self.assertWarnsRegex(RuntimeWarning, "overflow"):
            self.assertEqual(array.sum(), np.inf)

    def test_asyncio(self):
        async def use():
            async with mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                array, ones = grid.array(SEGMENT_BYTES - 80_004, (10_000, 4), "i4"), np.ones((10_000, 4), "i4")
                await array.fill(0)
                adds = [asyncio.ensure_future(array.add_at(np.arange(10_000), ones)) for _ in range(5)]
                await asyncio.sleep(0)
                ones[...] = 0  # another task may reuse the buffer
                await asyncio.gather(*adds)
                self.assertEqual((await array.min(), await array.sum()), (5, 200_000))

        with self.sends("update"), self.sends("reduce"):
            asyncio.run(use())

    def test_a_failed_call_reports_the_updated_rows(self):
        row = SEGMENT_BYTES // 64
        array = self.grid.array(0, (2 * row, 8), "i8")
        array[[0, row]] = 0
        with mcomp.Grid(self.real.config, timeout=PATIENCE_S) as grid:
            table = grid.array(0, array.shape, array.dtype)
            table.add_at([0, row], 1)
            with support.stopped(self.real.servers[1]), self.assertRaises(mcomp.Error) as caught:
                with mock.patch.object(grid._options, "timeout", 0.3):
                    table.add_at([0, row], 1)
        error = caught.exception
        self.assertIn((SEGMENT_BYTES, 64), error.unknown + error.not_done)
        self.assertCountEqual(error.done + error.unknown + error.not_done, [(0, 64), (SEGMENT_BYTES, 64)])
        for address, _ in error.done:
            self.assertEqual(array[address // 64, 0], 2)


class Refusal(unittest.TestCase):
    def test_a_refused_update_is_an_error(self):
        def forward(body):
            request = wire.decode("Request", body)
            return wire.encode("Request", {"id": request["id"], "update": {}}) if "update" in request else body

        with real.Grid() as servers, Relay(servers, forward), mcomp.Grid(servers.config, timeout=PATIENCE_S) as grid:
            array = grid.array(0, 4, "i8")
            for change in lambda: array.add_at([1], 1), lambda: np.add(array, 1, out=array):
                self.assertRaises(mcomp.InvalidArgument, change)
            self.assertFalse(array.read().any())


class LostResponse(unittest.TestCase):
    def test_an_assignment_takes_effect_once(self):
        """The node executes the request, another client overwrites an element, and the connection breaks."""
        armed = []

        def forward(body):
            request = wire.decode("Request", body)
            if armed and request.keys() & {"write", "multi", "rows", "execute", "update"}:
                with wire.Connection(relay.server) as node:
                    node.socket.sendall(wire.frame(body))
                    node.receive()
                    node.call("write", address=0, data=armed.pop())
                raise OSError(relay.cut())
            return body

        with (
            real.Grid(segment_size="8MiB", server='max_message = "64KiB"') as servers,
            Relay(servers, forward) as relay,
            mcomp.Grid(servers.config, timeout=PATIENCE_S) as grid,
        ):
            array = grid.array(0, (4000, 8), "i8")
            keys = (0, 0), np.s_[:5], np.s_[:], [0, 9, 4], np.arange(0, 4000, 2), np.s_[:30, 0]
            for number, key in enumerate(keys, 1):
                with self.subTest(key=key):
                    expected = array.read()
                    armed.append(b"\xff" * 8)
                    array[key] = expected[key] = np.full_like(expected[key], number)
                    expected[0, 0] = -1
                    np.testing.assert_array_equal(array.read(), expected)


class Regions(unittest.TestCase):
    def test_other_regions_change_and_the_region_is_dropped(self):
        with (
            real.Grid(nodes=2, segment_size="1MiB") as servers,
            mcomp.Grid(servers.config, timeout=PATIENCE_S) as grid,
            mcomp.Grid(servers.config, timeout=PATIENCE_S) as other,
        ):
            array = grid.create_region("table", shape=(150_000,), dtype="i8").array()
            for number in range(1, 4):
                with wire.Connection(servers.port(number % 2)) as node:
                    node.call("new_region_epoch")
                array.add_at(np.arange(len(array)), 1)
                self.assertEqual(set(array.read()), {number})
            other.drop_region("table")
            for change in lambda: array.add_at([1], 1), lambda: np.add(array, 1, out=array):
                self.assertRaises(mcomp.NotFound, change)
            self.assertFalse(any(grid.read(array.address, array.nbytes)))
