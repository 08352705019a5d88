#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""While a grid grows from 3 to 6 nodes, and dictionaries migrate and split, transactions make no money and lose none, whichever server is killed."""
import os
import unittest

from faults.bank import growing_bank
from lib import case

SEED = int(os.environ.get("MCOMP_TEST_SEED") or "1")
ROUNDS = case.scale(growing_bank.ROUNDS, 4)


class GrowingBank(unittest.TestCase):
    def test_sum_is_exact_in_each_snapshot(self):
        growing_bank.run(rounds=ROUNDS, seed=SEED)

    def test_sum_is_exact_with_two_copies(self):
        growing_bank.run(copies=2, rounds=ROUNDS, seed=SEED)

    @unittest.skipIf(ROUNDS < growing_bank.ROUNDS, "the history checker covers journals in short runs")
    def test_sum_is_exact_with_a_journal(self):
        growing_bank.run(journal=True, rounds=ROUNDS, seed=SEED)
        growing_bank.run(copies=2, journal=True, rounds=ROUNDS, seed=SEED)


if __name__ == "__main__":
    case.main()
