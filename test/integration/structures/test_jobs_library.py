#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Job queues in the C library: every call, waiting, regions that grow, move or fill up, and workers during server kills."""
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
        for nodes, name in ((2, "calls"), (2, "next"), (2, "types"), (2, "scan"), (2, "waits"), (2, "keeps"), (2, "moves"), (1, "grows"), (1, "queue"),
                            (1, "closes")):
            with self.subTest(name):
                self.open(nodes)
                done = subprocess.run([program("jobs_user"), self.grid.config, name], timeout=PROGRAM_S, check=False, stderr=subprocess.PIPE, text=True)
                self.assertEqual((done.returncode, done.stderr), (0, ""))

    def test_worker_survives_an_outage(self) -> None:
        self.open(1)
        with subprocess.Popen([program("jobs_user"), self.grid.config, "outage"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as user:
            assert user.stdin is not None and user.stdout is not None
            self.assertEqual(user.stdout.readline(), "at work\n")
            self.grid.kill(0)
            print(file=user.stdin, flush=True)
            self.assertNotEqual(self.grid.mcomp("--timeout", "1s", "jobs", "status", "one", check=False).returncode, 0)
            self.grid.start(0)
            self.grid.mcomp("jobs", "put", "one", "next")
            self.assertEqual(user.wait(PROGRAM_S), 0)

    def test_transactions(self) -> None:
        for name, nodes in (("calls", 1), ("grows", 1), ("gone", 1), ("long", 1), ("nodes", 2)):
            with self.subTest(name):
                self.open(nodes)
                done = subprocess.run([program("together_user"), self.grid.config, name], timeout=PROGRAM_S, check=False, stderr=subprocess.PIPE, text=True)
                self.assertEqual((done.returncode, done.stderr), (0, ""))

    def test_each_job_counts_once_across_server_kills(self) -> None:
        self.open(1)
        with subprocess.Popen([program("together_user"), self.grid.config, "work", "3000"], stdout=subprocess.PIPE, text=True) as user:
            assert user.stdout is not None
            self.assertEqual(user.stdout.readline(), "at work\n")
            for _ in range(3):
                self.grid.kill(0)
                self.grid.start(0)
            self.assertEqual(user.wait(PROGRAM_S), 0)

    def test_each_job_is_completed_once_across_server_kills(self) -> None:
        self.open(1)
        for _ in range(5):
            with subprocess.Popen([program("jobs_user"), self.grid.config, "work", "3000"], stdout=subprocess.PIPE, text=True) as user:
                assert user.stdout is not None
                self.assertEqual(user.stdout.readline(), "at work\n")
                for _ in range(3):
                    self.grid.kill(0)
                    self.grid.start(0)
                self.assertEqual(user.wait(PROGRAM_S), 0)


if __name__ == "__main__":
    case.main()
