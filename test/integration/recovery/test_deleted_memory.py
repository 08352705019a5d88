#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Files in /dev/shm are deleted under running servers, as systemd-logind does at a logout."""

from __future__ import annotations

import glob
import json
import os
import signal
import unittest

from lib import case
from lib.grid import SHARED_MEMORY, Grid
from lib.journaled import Journaled
from lib.replicated import HOME, ReplicatedGrid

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


class DeletedMemory(unittest.TestCase):
    def assert_cause_is_named(self, grid):
        self.assertIn("memory_deleted", causes(grid))
        self.assertIn(DELETED, grid.mcomp("status", check=False).stdout.decode())
        report = grid.mcomp("doctor", check=False).stdout.decode()
        self.assertIn("RemoveIPC", report)
        self.assertNotIn("start mcomp-snapd", report)

    def check_one_copy(self, grid):
        grid.mcomp("snapshot", "now")
        delete(grid)
        data = os.urandom(3 << 20)
        grid.mcomp("write", 4096, stdin=data)
        self.assert_cause_is_named(grid)
        self.assertIn("was deleted", grid.mcomp("snapshot", "now", check=False).stderr.decode())
        self.assertEqual(grid.kill(0, signal.SIGTERM), 0)
        grid.start()
        self.assertIn("as the last server left them", grid.servers[0].log())
        self.assertTrue(grid.mcomp("read", "--raw", 4096, len(data)).stdout == data)
        grid.mcomp("snapshot", "now")
        self.assertNotIn("memory_deleted", causes(grid))

    def test_clean_restart_keeps_all_writes(self):
        with Grid(segment_size="8MiB", snapd=True) as grid:
            self.check_one_copy(grid)
            delete(grid, "0.lock")
            self.assertNotIn("memory_deleted", causes(grid))
            self.assertIn("in use by process", grid.run("--reset").stderr)
            delete(grid, "0.preserved")
            self.assert_cause_is_named(grid)

    def test_with_a_journal(self):
        with Journaled(root='journal = "always"\njournal_reserve = false', segment_size="8MiB", snapd=True) as grid:
            self.check_one_copy(grid)

    def test_backup_takes_over_with_its_deleted_copy(self):
        with ReplicatedGrid(snapd=True) as grid:
            delete(grid, "0.second*")
            self.assertIn("memory_deleted", causes(grid))
            delete(grid)
            grid.mcomp("write", 0, stdin=b"kept")
            self.assert_cause_is_named(grid)
            self.assertIn("was deleted", grid.mcomp("--timeout", "3s", "snapshot", "now", check=False).stderr.decode())
            grid.kill_process(0, HOME)
            self.assertEqual(grid.mcomp("read", "--raw", 0, 4).stdout, b"kept")


if __name__ == "__main__":
    case.main()
