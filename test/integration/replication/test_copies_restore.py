#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Restoring a snapshot into a grid with two copies. Both copies get the data, even if a failover happens meanwhile."""

import os
import subprocess
import unittest

from lib import case
from lib.grid import program
from lib.replicated import HOME, SECOND, ReplicatedGrid
from lib.waiting import PATIENCE, wait_until

K = 1 << 20
BIG = 16 << 20
PART = 2  # StatusResult.restore_state


class Restore(unittest.TestCase):
    def test_both_copies_get_the_bytes(self) -> None:
        with ReplicatedGrid(snapd=True, segment_size=K) as grid:
            saved = os.urandom(3 * K)
            grid.mcomp("write", 0, stdin=saved)
            grid.mcomp("snapshot", "now")
            for _ in range(2):  # first with all home processes as primaries, then with a second process
                grid.mcomp("write", 0, stdin=os.urandom(3 * K))
                grid.mcomp("snapshot", "restore", "--yes", "newest")
                self.assertTrue(grid.mcomp("read", 0, "all", "--raw").stdout == saved)
                grid.wait_for_two_copies()
                grid.assert_copies_are_equal()
                side = grid.primary(1)
                grid.kill_process(1, side)
                self.assertTrue(grid.mcomp("read", 0, "all", "--raw").stdout == saved, "the backup had other bytes")
                grid.start_processes((1, side))
                grid.wait_for_two_copies()

    def test_failover_during_a_restore(self) -> None:
        with ReplicatedGrid(snapd=True, segment_size=BIG) as grid:
            saved = os.urandom(BIG)
            for node in range(grid.nodes):
                grid.mcomp("write", node * BIG, stdin=saved)
            grid.mcomp("snapshot", "now")
            began_again = False
            while not began_again:  # repeat if the kill came after the node was fully restored
                grid.mcomp("write", 0, stdin=os.urandom(K))
                side = grid.primary(1)
                with subprocess.Popen(
                    [
                        program("mcomp"),
                        "-c",
                        grid.config,
                        "--timeout",
                        PATIENCE,
                        "snapshot",
                        "restore",
                        "--yes",
                        "newest",
                    ],
                    stdout=subprocess.PIPE,
                    stderr=subprocess.PIPE,
                ) as restore:
                    wait_until(
                        lambda: restore.poll() is not None or grid.status(1, side).get("restore_state") == PART,  # pylint: disable=cell-var-from-loop
                        what="the restore",
                    )
                    before = grid.processes[1, SECOND if side == HOME else HOME].log().count("mod=restore op=begin")
                    grid.kill_process(1, side)
                    error = restore.communicate()[1].decode()
                self.assertEqual(restore.returncode, 0, error)
                began_again = (
                    grid.processes[1, SECOND if side == HOME else HOME].log().count("mod=restore op=begin") > before
                )
                grid.start_processes((1, side))
                for node in range(grid.nodes):
                    self.assertTrue(
                        grid.mcomp("read", node * BIG, BIG, "--raw").stdout == saved, f"node {node} has other bytes"
                    )
                grid.wait_for_two_copies()
                grid.assert_copies_are_equal()


if __name__ == "__main__":
    case.main()
