# SPDX-License-Identifier: Apache-2.0
"""A pickle or copy of an array, table or dictionary has the data or is refused, unless a reference was requested."""

import asyncio
import copy
import importlib.util
import io
import pickle
import unittest
from multiprocessing.reduction import ForkingPickler

import numpy as np
import support
from lib import case
from lib import grid as real
from lib.waiting import PATIENCE_S

import mcomp
import mcomp.aio

GOLDEN = support.ROOT / "test" / "compat" / "golden" / "snapshot-v1.mcsnap"


class Pickles(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.real = cls.enterClassContext(real.Grid(nodes=1, segment_size="16MiB"))
        cls.grid = grid = cls.enterClassContext(mcomp.Grid(cls.real.config, timeout=PATIENCE_S))
        cls.array = grid.create_region("array", shape=(2, 1), dtype="f4").array()
        entries = grid.dict("entries")
        # each with a key
        cls.others = (entries, "key"), (entries.cached(0), "key"), (grid.table("table", 1), 7)
        cls.all = (cls.array, 1), *cls.others

    def assert_same_data(self, handle, other, key):
        for value in 3, 4:
            handle[key] = value
            self.assertEqual(other[key], value)

    def test_pickles_and_copies_without_data_are_refused(self):
        for handle, _ in self.all:
            self.assertRaisesRegex(TypeError, r"would have no .*shared\(\)", pickle.dumps, [handle])
        for handle, _ in self.others:
            self.assertRaisesRegex(TypeError, "would have no", copy.copy, handle)
            self.assertRaisesRegex(TypeError, "would have no", copy.deepcopy, {"best": handle})
        self.assertIs(type(copy.deepcopy(self.array)), np.ndarray)

    def test_a_shared_handle_is_a_reference(self):
        for handle, key in self.all:
            shared = handle.shared()
            self.assert_same_data(handle, pickle.loads(pickle.dumps(pickle.loads(pickle.dumps(shared)))), key)
            self.assertNotEqual(pickle.dumps(shared), pickle.dumps(shared))
            self.assertRaises(TypeError, pickle.dumps, handle)
        for handle, key in self.others:
            self.assert_same_data(handle, copy.deepcopy(handle.shared()), key)

    def test_no_two_pickles_of_a_reference_are_equal(self):
        """Caches such as joblib.Memory hash the pickle of an argument, whose data may have changed."""
        grid = self.grid
        with mcomp.Snapshot(GOLDEN) as snapshot:
            for handle in grid, grid.region("array"), grid.log("log"), grid.jobs("jobs"), snapshot:
                self.assertNotEqual(pickle.dumps(handle), pickle.dumps(handle), handle)

    def test_numpy_does_not_save_only_the_keys_of_a_dictionary(self):
        self.assertRaisesRegex(TypeError, r"d\.copy\(\)", np.savez, io.BytesIO(), entries=self.grid.dict("entries"))

    def test_multiprocessing_passes_a_reference(self):
        for handle, key in self.all:
            received = pickle.loads(ForkingPickler.dumps(handle))
            self.assert_same_data(handle, received, key)
            self.assertRaises(TypeError, pickle.dumps, received)

    def test_asyncio(self):
        async def main():
            async with mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                entries = grid.dict("entries")
                for handle in (
                    entries,
                    entries.cached(1),
                    await grid.table("table"),
                    (await grid.region("array")).array(),
                ):
                    for save in pickle.dumps, copy.copy, copy.deepcopy:
                        self.assertRaises(TypeError, save, handle)
                    for data in pickle.dumps(handle.shared()), ForkingPickler.dumps(handle):
                        self.assertIs(type(pickle.loads(data)), type(handle))

        asyncio.run(main())

    @unittest.skipUnless(importlib.util.find_spec("joblib"), "needs joblib")
    def test_joblib_computes_no_cache_key_without_the_data(self):
        import joblib

        for handle, _ in self.all:
            self.assertRaisesRegex(pickle.PicklingError, "would have no", joblib.hash, {"argument": [handle]})
            shared = {"argument": [handle.shared()]}
            self.assertNotEqual(joblib.hash(shared), joblib.hash(shared))


if __name__ == "__main__":
    case.main()
