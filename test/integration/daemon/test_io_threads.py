#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""How many I/O threads a server starts, and how it divides the connections among them."""

from __future__ import annotations

import os
import signal
import unittest
from typing import Any

import numpy as np

from lib import case
from lib.grid import Grid
from lib.python_client import mcomp
from lib.role_changes import list_threads, read_cpu_seconds
from lib.waiting import PATIENCE_S, wait_until

WORK_S = 0.1  # of CPU time, which /proc counts in hundredths


class Balance(unittest.TestCase):
    def setUp(self) -> None:
        self.real = self.enterContext(Grid(segment_size="16MiB", server="io_threads = 2", tls=False))
        wait_until(lambda: len(list_threads(self.real.servers[0].pid, "io")) == 2, what="the threads' names")
        self.threads = list_threads(self.real.servers[0].pid, "io")

    def connect(self) -> Any:
        """Returns a local client that has its connection."""
        grid = self.enterContext(mcomp.Grid(self.real.config, timeout=PATIENCE_S))
        grid.status(0)
        return grid

    def find_thread(self, grid: Any) -> int:
        """Works for a while, and returns the number of the thread that has done most of it."""
        before = used = np.array([read_cpu_seconds(thread) for thread in self.threads])
        while (used - before).sum() < WORK_S:
            for _ in range(100):
                grid.write(0, bytes(60000))
            used = np.array([read_cpu_seconds(thread) for thread in self.threads])
        return int((used - before).argmax())

    def test_successive_local_clients_reach_both_threads(self) -> None:
        threads = [self.find_thread(grid) for grid in [self.connect() for _ in range(4)]]
        self.assertIn(threads, ([0, 1, 0, 1], [1, 0, 1, 0]))

    def test_a_client_takes_the_place_of_one_that_has_left(self) -> None:
        staying = self.connect()
        self.connect().close()
        wait_until(lambda: staying.status(0).connections == 1, what="the connection to close")
        self.assertNotEqual(self.find_thread(self.connect()), self.find_thread(staying))


class Auto(unittest.TestCase):
    def test_the_number_follows_the_cpus_and_the_data_stays(self) -> None:
        real = self.enterContext(Grid(server="io_threads = 5"))
        real.mcomp("write", 0, "--text", "kept")
        real.kill(0, signal.SIGKILL)
        real.write_config(server='io_threads = "auto"')
        real.launcher = ["taskset", "-c", str(min(os.sched_getaffinity(0)))]
        real.restart(0)
        self.assertIn("io_threads is 1 (usable CPUs: 1, servers on this machine: 1)", real.servers[0].log())
        self.assertEqual(real.mcomp("read", 0, 4).stdout, b"kept")
        self.assertEqual(len(list_threads(real.servers[0].pid, "io")), 1)


if __name__ == "__main__":
    case.main()
