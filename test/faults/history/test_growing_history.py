#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""While a grid grows from 3 to 6 nodes, and a dictionary migrates and splits, all operations stay linearizable,
whichever server is killed."""

import os
import shutil
import unittest

from faults.history import growing_history, history
from lib import case

SEED = int(os.environ.get("MCOMP_TEST_SEED") or "1")
ROUNDS = case.scale(history.ROUNDS, 4)


@unittest.skipUnless(
    shutil.which("go"), "the checker is written in Go, which is not installed: scripts/install-deps clients"
)
class GrowingHistory(unittest.TestCase):
    def test_one_memory_with_a_journal(self):
        growing_history.run(journal=True, rounds=ROUNDS, seed=SEED)


if __name__ == "__main__":
    case.main()
