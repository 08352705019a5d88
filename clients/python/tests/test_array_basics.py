# SPDX-License-Identifier: Apache-2.0
"""The ordinary use of an array by several processes. It needs only NumPy and protobuf."""

from __future__ import annotations

import multiprocessing
import pickle
import unittest
from typing import Any

import support  # noqa: F401
from lib import grid as real
from lib.waiting import PATIENCE_S

import numpy as np

import mcomp


def train(table: Any) -> None:
    for _ in range(10):
        np.add.at(table, [0, -1], 1)
        table[[0, -1]] += 1
        table[1] += 1
        table[2, 0] += 1


class Basics(unittest.TestCase):
    def test_processes_share_an_array_that_spans_nodes(self) -> None:
        with real.Grid(nodes=2, segment_size="1MiB") as servers, mcomp.Grid(servers.config, timeout=PATIENCE_S) as grid:
            table = grid.create_region("table", shape=(3000, 100), dtype="f4").array()
            table[:] = expected = np.arange(table.size, dtype="f4").reshape(table.shape)
            with multiprocessing.get_context("spawn").Pool(2) as pool:
                pool.map(train, [table] * 4)
            for _ in range(4):
                train(expected)
            np.testing.assert_array_equal(table.read(), expected)
            self.assertRaisesRegex(ValueError, "read-only", np.asarray(table).fill, 0)
            self.assertRaisesRegex(TypeError, r"a\.read\(\)", pickle.dumps, table)


if __name__ == "__main__":
    unittest.main()
