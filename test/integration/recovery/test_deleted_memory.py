#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Files in /dev/shm are deleted under running servers, as systemd-logind does at a logout."""

from __future__ import annotations

import glob
import json
import os
import signal
import unittest
from pathlib import Path

from lib import case
from lib.grid import SHARED_MEMORY, Grid
from lib.journaled import Journaled
from lib.replicated import HOME, SECOND, ReplicatedGrid
from lib.waiting import wait_until

DELETED = "files in /dev/shm were deleted"


def delete(grid, pattern="*"):
    paths = glob.glob(f"{SHARED_MEMORY}/mcomp.{grid.name}.{pattern}")
    assert paths
    for path in paths:
        os.unlink(path)


def causes(grid):
    return [
        cause["kind"]
        for cause in json.loads(grid.mcomp("--json", "machine", "list", check=False).stdout)["health"]["causes"]
    ]


def wait_for_files(grid, *names):
    wait_until(lambda: all(os.path.exists(f"{SHARED_MEMORY}/mcomp.{grid.name}.{name}") for name in names))


class DeletedMemory(unittest.TestCase):
    def check_one_copy(self, grid):
        grid.mcomp("snapshot", "now")
        data = os.urandom(3 << 20)
        grid.mcomp("write", 4096, stdin=data)
        delete(grid)
        wait_for_files(grid, "0", "0.preserved", "0.lock")
        grid.mcomp("write", 0, stdin=b"later")
        grid.kill(0)
        grid.start()
        self.assertIn("as the last server left them", grid.servers[0].log())
        self.assertTrue(grid.mcomp("read", "--raw", 4096, len(data)).stdout == data)
        self.assertEqual(grid.mcomp("read", "--raw", 0, 5).stdout, b"later")
        wait_until(lambda: grid.mcomp("snapshot", "now", check=False).returncode == 0)
        self.assertNotIn("memory_deleted", causes(grid))

    def test_server_creates_its_files_again(self):
        with Grid(segment_size="8MiB", snapd=True) as grid:
            self.check_one_copy(grid)
            delete(grid, "0.lock")
            self.assertIn("in use by process", grid.run("--reset").stderr)
            delete(grid, "0.preserved")
            wait_for_files(grid, "0.preserved")

    def test_with_a_journal(self):
        with Journaled(root='journal = "always"\njournal_reserve = false', segment_size="8MiB", snapd=True) as grid:
            self.check_one_copy(grid)

    def test_memory_is_kept_while_its_file_cannot_be_created(self):
        with Grid() as grid:
            grid.mcomp("write", 0, stdin=b"kept")
            obstacle = Path(f"{SHARED_MEMORY}/mcomp.{grid.name}.obstacle")
            obstacle.touch()
            obstacle = obstacle.replace(f"{SHARED_MEMORY}/mcomp.{grid.name}.0")
            self.assertIn("memory_deleted", causes(grid))
            self.assertIn(DELETED, grid.mcomp("status", check=False).stdout.decode())
            self.assertIn("RemoveIPC", grid.mcomp("doctor", check=False).stdout.decode())
            obstacle.unlink()
            self.assertEqual(grid.kill(0, signal.SIGTERM), 0)
            grid.start()
            self.assertEqual(grid.mcomp("read", "--raw", 0, 4).stdout, b"kept")

    def test_both_processes_create_their_files_again(self):
        with ReplicatedGrid() as grid:
            grid.mcomp("write", 0, stdin=b"kept")
            delete(grid, "0.second*")
            wait_for_files(grid, "0.second")
            grid.wait_for_two_copies()
            delete(grid)
            wait_for_files(grid, *(f"{node}{side}" for node in range(3) for side in ("", ".second")))
            grid.mcomp("write", 4, stdin=b" too")
            for side in HOME, SECOND:
                grid.kill_process(0, side)
            grid.start_processes((0, HOME), (0, SECOND))
            self.assertEqual(grid.mcomp("read", "--raw", 0, 8).stdout, b"kept too")


if __name__ == "__main__":
    case.main()
