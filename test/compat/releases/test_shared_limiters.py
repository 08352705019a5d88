#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Limiters of 0.8 are token buckets by default, and today's are strict. Callers of both share the limit of a key."""

import contextlib
import unittest

from python_program import PythonProgram

from lib import case, releases
from lib.grid import Grid

LIMIT, PERIOD_S = 6, 86400


class SharedLimiters(unittest.TestCase):
    def test_exactly_the_limit_is_allowed_in_any_order(self) -> None:
        grid = self.enterContext(Grid(segment_size="8MiB", tls=False))
        programs = {
            letter: self.enterContext(contextlib.closing(PythonProgram(commit, grid.config)))
            for letter, commit in {"o": releases.COMMITS["0.8"], "n": None}.items()
        }
        for order in "onononon", "nononono", "ooooonno", "nnnnnoon", "oooooono", "nnnnnnon":
            allowed = [programs[letter].allow("logins", order, LIMIT, PERIOD_S) for letter in order]
            self.assertEqual(allowed, [True] * LIMIT + [False] * 2, order)


if __name__ == "__main__":
    case.main()
