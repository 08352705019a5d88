#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""While a grid grows from 3 to 6 nodes, and dictionaries migrate and split, transactions make no money and lose none,
whichever server is killed."""

import os
import unittest
from unittest import mock

from faults.bank import growing_bank
from lib import case
from lib.grid import sanitized

SEED = int(os.environ.get("MCOMP_TEST_SEED") or "1")
ROUNDS = case.scale(growing_bank.ROUNDS, 2)


class GrowingBank(unittest.TestCase):
    def test_sum_is_exact_in_each_snapshot(self):
        growing_bank.run(rounds=ROUNDS, seed=SEED)

    def test_sum_is_exact_in_the_production_setup(self):
        """Two copies, journals, TLS and two I/O threads."""
        with mock.patch.dict(os.environ, MCOMP_TEST_TLS="1", MCOMP_TEST_IO_THREADS="2"):
            growing_bank.run(copies=2, journal=True, clients=1 if sanitized() else 3, rounds=ROUNDS, seed=SEED)


if __name__ == "__main__":
    case.main()
