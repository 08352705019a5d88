#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Job queues in the C library: every call, waiting, regions that grow, move or fill up, and workers during server
kills."""

from __future__ import annotations

import subprocess

from lib import case
from lib.grid import program
from lib.waiting import PROGRAM_S
from library_case import LibraryCase


class Library(LibraryCase):
    def test_calls(self) -> None:
        self.run_groups("jobs_user", "grows", "queue", "closes", nodes=1)
        self.run_groups("jobs_user", "calls", "next", "types", "scan", "waits", "keeps", "moves", nodes=2)

    def test_worker_survives_an_outage(self) -> None:
        self.open(1)
        with subprocess.Popen(
            [program("jobs_user"), self.grid.config, "outage"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        ) as user:
            assert user.stdin is not None and user.stdout is not None
            self.assertEqual(user.stdout.readline(), "at work\n")
            self.grid.kill(0)
            print(file=user.stdin, flush=True)
            self.assertNotEqual(self.grid.mcomp("--timeout", "1s", "jobs", "status", "one", check=False).returncode, 0)
            self.grid.start(0)
            self.grid.mcomp("jobs", "put", "one", "next")
            self.assertEqual(user.wait(PROGRAM_S), 0)

    def test_transactions(self) -> None:
        self.run_groups("together_user", "calls", "grows", "gone", "long", nodes=1)
        self.run_groups("together_user", "nodes", nodes=2)

    def test_each_job_counts_once_across_server_kills(self) -> None:
        self.open(1)
        self.run_during_kills("together_user", "work", "3000")

    def test_each_job_is_completed_once_across_server_kills(self) -> None:
        self.open(1)
        for _ in range(5):
            self.run_during_kills("jobs_user", "work", "3000")


if __name__ == "__main__":
    case.main()
