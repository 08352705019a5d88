# SPDX-License-Identifier: Apache-2.0
"""The two interfaces through which PyTorch reads arrays. test/clients/pytorch.py tests with PyTorch itself."""

import sys
import types
import unittest
from unittest import mock

import support  # noqa: F401
from lib import grid as real
from lib.waiting import PATIENCE_S

import numpy as np

import mcomp


class Interfaces(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.grid = cls.enterClassContext(mcomp.Grid(cls.enterClassContext(real.Grid()).config, timeout=PATIENCE_S))
        cls.array = cls.grid.create_region("a", shape=(3, 2), dtype="f4").array()
        cls.array[:] = [[1, 2], [3, 4], [5, 6]]

    def test_dlpack_exports_a_copy(self):
        exported = np.from_dlpack(self.array[::-1, 1])
        self.assertEqual((exported.tolist(), exported.dtype), ([6, 4, 2], "f4"))
        self.assertEqual(self.array.__dlpack_device__(), exported.__dlpack_device__())
        self.assertRaisesRegex(BufferError, "without a copy", self.array.__dlpack__, copy=False)

    def test_other_types_do_not_offer_dlpack(self):
        """PyTorch would fail with them, instead of converting their elements."""
        for dtype in (">f4", "M8[s]", "i4,i4"):
            self.assertFalse(hasattr(self.grid.array(0, 2, dtype), "__dlpack__"), dtype)

    def test_views_are_collated_as_local_arrays(self):
        table = {}
        module = types.SimpleNamespace(default_collate_fn_map=table, collate=lambda batch, collate_fn_map: batch)
        with mock.patch.dict(sys.modules, {"torch.utils.data._utils.collate": module}):
            samples = [self.array[2], np.zeros(2)]
            batch = table[type(samples[0])](samples, collate_fn_map=table)
        self.assertEqual([(type(row), row.tolist()) for row in batch], [(np.ndarray, [5, 6]), (np.ndarray, [0, 0])])

    def test_a_batch_is_read_at_once(self):
        table = {}
        module = types.SimpleNamespace(default_collate_fn_map=table, collate=lambda batch, collate_fn_map: batch)
        with mock.patch.dict(sys.modules, {"torch.utils.data._utils.collate": module}):
            array = self.grid.region("a").array()
            collate = table[type(array)]
            with mock.patch.object(self.grid, "_steps_within", wraps=self.grid._steps_within) as transfer:
                batch = collate(array.__getitems__([2, 0]), collate_fn_map=table)
        self.assertEqual(([row.tolist() for row in batch], transfer.call_count), ([[5, 6], [1, 2]], 1))


if __name__ == "__main__":
    unittest.main()
