#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Event logs in the C library: every call, regions that grow or move, and a waiting reader during server kills."""
from __future__ import annotations

import subprocess
import unittest

from lib import case
from lib.grid import Grid, program
from lib.waiting import PROGRAM_S

MIB = 1 << 20


class Library(unittest.TestCase):
    def open(self, nodes: int) -> None:
        self.grid = self.enterContext(Grid(nodes=nodes, segment_size=8 * MIB))

    def test_calls(self) -> None:
        for name in ("calls", "moves", "queue", "replaced"):
            with self.subTest(name):
                self.open(2)
                done = subprocess.run([program("log_user"), self.grid.config, name], timeout=PROGRAM_S, check=False, stderr=subprocess.PIPE, text=True)
                self.assertEqual((done.returncode, done.stderr), (0, ""))

    def test_each_entry_is_appended_and_read_once_across_server_kills(self) -> None:
        self.open(1)
        with subprocess.Popen([program("log_user"), self.grid.config, "append", "3000"], stdout=subprocess.PIPE, text=True) as user:
            assert user.stdout is not None
            self.assertEqual(user.stdout.readline(), "at work\n")
            for _ in range(3):
                self.grid.kill(0)
                self.grid.start(0)
            self.assertEqual(user.wait(PROGRAM_S), 0)


if __name__ == "__main__":
    case.main()
