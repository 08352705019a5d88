# SPDX-License-Identifier: Apache-2.0
"""Writes to arrays arrive or raise an error, touch only their elements, and are seen by the program that made them."""

from __future__ import annotations

import collections
import importlib
import itertools
import pickle
import unittest
import warnings
from typing import Any
from unittest import mock

import support  # noqa: F401
from lib import grid as real
from lib.waiting import PATIENCE_S

import numpy as np
from numpy.lib import recfunctions

import mcomp
from mcomp._arrays.base import ArrayBase

BODY = np.dtype([("at", "f8", 3), ("mass", "f8"), ("tag", [("id", "i4"), ("kind", "u1")])], align=True)


class Writes(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        servers = cls.enterClassContext(real.Grid(nodes=1, segment_size="16MiB"))
        cls.grid = cls.enterClassContext(mcomp.Grid(servers.config, timeout=PATIENCE_S))
        cls.numbers = itertools.count()

    def share(self, local: Any, views: bool = True) -> Any:
        region = self.grid.create_region(f"a{next(self.numbers)}", shape=local.shape, dtype=local.dtype)
        region.write(0, local)
        return region.array(views=views)

    def assert_like_numpy(self, local: Any, *programs: str, **names: Any) -> None:
        """Compares the array `a` and the result `x` of each program, which must give no warning."""
        for program in programs:
            with self.subTest(program), warnings.catch_warnings(record=True, action="default") as caught:
                found, expected = ({"np": np, "x": 0, "a": a, **names} for a in (self.share(local), local.copy()))
                for scope in found, expected:
                    exec(program, scope)
                np.testing.assert_array_equal(found["a"].read(), expected["a"])
                np.testing.assert_array_equal(found.pop("x"), expected["x"])
                self.assertEqual([str(one.message) for one in caught], [])

    def test_other_elements_keep_concurrent_writes(self) -> None:
        even, fetch, added = np.arange(3000) % 2 == 0, ArrayBase._fetch, []

        async def fetch_and_interfere(array: Any, out: Any = None) -> Any:
            found = await fetch(array, out)
            added.append(array.region.fetch_add(8, 1))
            return found

        programs = (
            "np.add(a, 1, out=a, where=even)",
            "np.divmod(3, 2, out=(a, np.empty_like(a)), where=even)",
            "np.clip(a, 1, 1, out=a, where=even)",
            "np.putmask(a, even, 1)",
            "np.place(a, even, 1)",
            "np.copyto(a, 1, where=even)",
            "np.put(a, even.nonzero(), 1)",
            "np.put_along_axis(a, even.nonzero()[0], 1, 0)",
            "with a.edit() as local: local[even] = 1",
        )
        for program, views, block_size in itertools.product(programs, (True, False), (1000, 10000)):
            with self.subTest(program, views=views, block_size=block_size):
                array, expected = self.share(np.zeros(3000, "i8"), views), even.astype("i8")
                added.clear()
                with mock.patch.multiple(ArrayBase, _fetch=fetch_and_interfere, _block_size=block_size):
                    exec(program, {"np": np, "a": array, "even": even})
                expected[1] = len(added)
                np.testing.assert_array_equal(array.read(), expected)

    def test_loops_see_own_writes(self) -> None:
        self.assert_like_numpy(
            np.ones((3, 20), "i8"),
            "for i, v in enumerate(a[0, :-1]): a[0, i + 1] += v",
            "for i, v in enumerate(a[0, ::-1]): a[0, :19 - i] += v",
            "for i, v in enumerate(a.T.flat): a.T.flat[(i + 1) % 60] += v",
            "for v in a[:, 0]: np.add.at(a, 2, v)",
            "for v in a[:2, 0]:\n a[1] += v\n for i in range(70): a[2, 5] = i",
            "f = a.flat; x = [(*f.coords, f.index) for _ in f]",
        )
        array = self.share(np.ones(4, "i8"))
        self.assertEqual([(value, array.region.fetch_add(24, 1))[0] for value in array], [1, 1, 1, 4])

    def test_records_see_own_writes(self) -> None:
        self.assert_like_numpy(
            np.zeros(3, BODY),
            "r = a[1]; r['at'][0] = 7; r['tag']['id'] = 3; a[1] = a[2] = r",
            "r = a[1]; a['mass'] = 2; r['mass'] += 1; x = r['mass']",
            "r = a[1]; a['at'] = 2; x = r['mass'], r['at'][0], r[['mass']].item()[0]",
            "r = a[1]; a['mass'] = 2; r['mass'] = 3; a[0] = r",
            "fields.assign_fields_by_name(a, np.ones(3, a.dtype))",
            "fields.recursive_fill_fields(np.ones(2, a.dtype), a)",
            "a['mass'][0] = 1; x = a[1:] == a[:-1], a[1:] != a[0]",
            "r = a[1]; a['mass'] = 2; r['mass'] = r['mass'] + 1",
            "r = a[1]; a[1]['mass'] = 2; x = r.item()[1], r[1], len(r), list(r)[1]",
            "r = a[1]; a['mass'] = 2; a[0] = r.copy()",
            "for r in a:\n for s in a: s['mass'] = s['mass'] + r['mass'] + 1",
            "a[np.array(1)]['mass'] = 2",
            fields=recfunctions,
        )

    def test_records_are_swapped(self) -> None:
        for program in "a[0], a[1] = a[1], a[0]", "first = a[0]; a[0] = a[1]; a[1] = first":
            array = self.share(np.array([(1, 1), (2, 2)], "i4,i4"))
            exec(program, {"a": array})
            self.assertEqual(array.tolist(), [(2, 2), (1, 1)])

    def test_records_are_reordered(self) -> None:
        for program, expected in (
            ("a[0], a[1], a[2] = a[1], a[2], a[0]", [1, 4, 3, 2]),
            ("a[0], a[1], a[2], a[3] = a[1], a[0], a[3], a[2]", [1, 3, 2, 4]),
            ("x = a[0]; a[:-1] = a[1:]; a[-1] = x", [1, 4, 2, 3]),
            ("x = a[0]; a[:2] = a.read()[2:]; a[[3]] = x", [4, 2, 4, 3]),
            ("x = a[0]; a[[0, 1]] = a[[2, 3]]; a[0] = x", [3, 2, 4, 2]),
            ("for i, x in enumerate(sorted(a, key=lambda x: x['f0'])): a[i] = x", [1, 2, 3, 4]),
            ("a[:] = sorted(a, key=lambda x: x['f0'])", [1, 2, 3, 4]),
            ("a[:2] = [a[2], a[3]]", [4, 2, 4, 2]),
            # A view whose record nothing else has overwritten has the present values.
            ("x = a[0]; x[...] = (7, 7); a[2] = x", [7, 1, 7, 2]),
            ("x = a[1]; a[::2] = (0, 0); a['f0'][1] = a['f1'][1] = 7; a[3] = x", [0, 7, 0, 7]),
        ):
            array = self.share(np.array([(3, 3), (1, 1), (4, 4), (2, 2)], "i4,i4"))
            exec(program, {"a": array})
            self.assertEqual(array.tolist(), [(n, n) for n in expected], program)
        with self.assertRaisesRegex(ValueError, "since it was overwritten"):
            exec("x = a[0]; a[0] = a[1]; x['f0']; a[2] = x", {"a": array})

    def test_a_record_is_not_taken_for_a_scalar(self) -> None:
        for dtype in "?,?", "U30,U30", "i4,f4":
            local = np.zeros(2, dtype)
            self.assertRaises((TypeError, ValueError), local.__setitem__, 0, self.share(local)[0])

    def test_tensors_without_dimensions_are_integers(self) -> None:
        class Tensor:
            ndim = 0
            __len__ = None

            def __index__(self) -> int:
                return 1

            def __array__(self, *_: Any, **__: Any) -> Any:
                return np.array(1)

        programs = "a[i][1] = 5", "row = a[i]; row += 1", "row = a[np.array(1)]; row += 1"
        self.assert_like_numpy(np.zeros((3, 2)), *programs, i=Tensor())

    def test_integers_are_added_to_uint64_exactly(self) -> None:
        array = self.share(np.full(2, 2**60, "u8"))
        for value in 1, [1, 1], np.array([-1, -1]):
            array.add_at([0, 1], value)
        self.assertEqual(array.tolist(), [2**60 + 1] * 2)

    def test_in_place_calls_that_could_lose_updates_are_refused(self) -> None:
        array = self.share(np.ones((2, 2)))
        self.assertRaisesRegex(TypeError, "in place", np.matmul, array, np.ones((2, 2)), out=array)
        for flat in array.reshape(-1), array.ravel()[1:]:
            self.assertRaisesRegex(ValueError, "read-only", np.add.at, flat, [1, 1], 1)
            self.assertIs(type(flat + 1), np.ndarray)

    def test_operands_of_other_libraries(self) -> None:
        import pandas

        self.assert_like_numpy(
            np.arange(4).astype("M8[ns]"),
            "x = a > time",
            "x = time <= a",
            "x = np.stack(deque([a, a]))",
            "x = np.concatenate(deque([a[:2], a[:2]]), out=a)",
            time=pandas.Timestamp(2),
            deque=collections.deque,
        )

    def test_asarray_is_read_only(self) -> None:
        array = self.share(np.arange(4))
        for local in np.asarray(array), np.asarray(array, array.dtype), np.asarray(array.flat):
            self.assertRaisesRegex(ValueError, "read-only", local.fill, 0)
            self.assertRaisesRegex(ValueError, "read-only", np.add.at, local, [1], 1)
        self.assert_like_numpy(np.ones(4), "x = np.array(a); x += 1", "x = np.asarray(a, 'f4'); x += 1")

    def test_one_element_overflows_like_a_scalar(self) -> None:
        def apply(array, operation, value, over):
            with warnings.catch_warnings(record=True) as caught, np.errstate(over=over):
                warnings.simplefilter("always")
                try:
                    exec(f"array[1] {operation} value", {"array": array, "value": value})  # pylint: disable=exec-used
                except (OverflowError, FloatingPointError) as error:
                    return type(error), array[1]
            return [str(one.message) for one in caught], array[1]

        for dtype in "u1", "i4", "i8", "u8", ">i8":
            shared, limits = self.share(np.zeros(2, dtype)), np.iinfo(dtype)
            for old, operation in (limits.max, "+="), (limits.min, "-="), (limits.max, "*="), (7, "-="):
                for value, over in itertools.product((2, np.int64(2), np.uint8(2), True), ("warn", "raise")):
                    local = np.array([0, old], dtype)
                    shared[...] = local
                    with self.subTest(dtype=dtype, old=old, operation=operation, value=value, over=over):
                        self.assertEqual(apply(shared, operation, value, over), apply(local, operation, value, over))

    def test_xarray_loses_no_update(self) -> None:
        array = self.share(np.zeros((2, 2)))
        labelled = array.to_xarray(dims=("x", "y"))
        for key in [0], np.array([True, False]), ([0], 1), {"x": [0, 1], "y": [1]}:
            with self.assertRaisesRegex(ValueError, "read-only"):
                labelled[key] += 1
        labelled[[1]] = 5
        labelled[0] += 1
        labelled[0, 0] += 1
        self.assertEqual(array.read().tolist(), [[2, 1], [5, 5]])

    def test_strides_describe_the_copy(self) -> None:
        program = "c = a[:, 0]; x = np.lib.stride_tricks.as_strided(c, (3, 2), c.strides * 2)"
        self.assert_like_numpy(np.arange(40).reshape(20, 2), program)

    def test_a_mask_gives_no_positions(self) -> None:
        import pandas

        mask = self.share(np.array([False, True]))
        self.assertRaisesRegex(TypeError, "mask", np.asarray, mask, np.intp)
        self.assertRaises((TypeError, IndexError), pandas.Series([1, 2]).iloc.__getitem__, mask)

    def test_serializer_refuses_a_reference(self) -> None:
        stored = self.grid.dict("stored", serializer=pickle)
        self.assertRaisesRegex(TypeError, "no data", stored.put, "key", [self.share(np.arange(4))])
        self.assertFalse(stored)

    def test_only_a_shared_array_is_pickled(self) -> None:
        array = self.share(np.ones(4))
        shared = array.shared()
        pickle.loads(pickle.dumps(shared[1:]))[0] = 5
        self.assertEqual(array[1], 5)
        self.assertNotEqual(pickle.dumps(shared), pickle.dumps(shared))  # so it is no cache key
        for refused in array, array.live(), array.to_xarray():
            self.assertRaisesRegex(TypeError, r"a\.read\(\).*a\.shared\(\)", pickle.dumps, refused)

    def test_a_new_array_has_the_regions_current_shape(self) -> None:
        region = self.grid.create_region("growing", shape=(2, 3), dtype="u1")
        before = region.array()
        self.grid.grow_region("growing", 12)
        self.assertEqual((before.shape, region.array().shape), ((2, 3), (4, 3)))

    def test_failed_edit_writes_nothing(self) -> None:
        array = self.share(np.ones(4))
        with self.assertRaises(KeyError), array.edit() as local:
            local[:] = 0
            raise KeyError
        self.assertTrue(array.all())

    def test_shuffle(self) -> None:
        local = np.arange(20).reshape(10, 2)
        explicit, implicit = self.share(local), self.share(local)
        explicit.shuffle(1)
        with warnings.catch_warnings(action="ignore"):  # shuffle() distrusts all that is not a Sequence
            np.random.default_rng(1).shuffle(implicit)
        np.random.default_rng(1).shuffle(local)
        self.assertEqual((explicit.tolist(), implicit.tolist()), (local.tolist(),) * 2)

    def test_permutation_is_no_lost_write(self) -> None:
        programs = (f"x = np.random.{kind}(1).permutation(a)" for kind in ("default_rng", "RandomState"))
        self.assert_like_numpy(np.arange(9), *programs)

    def test_dask_stores_into_its_source(self) -> None:
        local = np.arange(24).reshape(6, 4)
        array = self.share(local)
        lazy = array.to_dask(2)
        for _ in range(2):
            (lazy + 1).store(array)
        np.testing.assert_array_equal(pickle.loads(pickle.dumps(lazy))[1:, [3, 0]], local[1:, [3, 0]] + 2)
        try:
            lazy[::-1].store(array, scheduler="sync")
        except RuntimeError as error:
            self.assertIn("overwritten", str(error))
        else:
            np.testing.assert_array_equal(array, local[::-1] + 2)

    def test_dask_and_xarray(self) -> None:
        array = self.share(np.zeros((2, 2)))
        lazy, chunked, labelled = array.to_dask(), array.to_xarray(chunks=1), array.to_xarray(dims=("x", "y"))
        labelled.T[0] = 5
        for local in lazy.compute(), chunked.compute().data, labelled.as_numpy().data:
            self.assertEqual((type(local), local.tolist()), (np.ndarray, [[5, 0], [5, 0]]))
        eager = importlib.import_module("dask.array").from_array(array)
        array[...] = 1
        self.assertEqual((eager.sum().compute(), labelled.load().data.tolist()), (10, [[1, 1], [1, 1]]))


if __name__ == "__main__":
    unittest.main()
