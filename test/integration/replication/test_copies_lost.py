#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Nodes with two copies lose one or both. One lost copy is resynced silently. Losing both is handled as in
test_lost.py: the grid recovers automatically if all nodes lost their memory or the others are unchanged, and otherwise
an operator decides."""

import glob
import itertools
import json
import os
import random
import signal
import unittest

from lib import case
from lib.replicated import HOME, PRIMARY, SECOND, ReplicatedGrid
from lib.waiting import wait_until

K = 1 << 20
LOST = 4  # StatusResult.restore_state


def lose_memory(grid: ReplicatedGrid, *which: tuple[int, int]) -> None:
    """Kills these processes at once, and deletes their memory."""
    for process in which:
        grid.processes[process].kill(signal.SIGKILL)
    for node, side in which:
        grid.processes[node, side].wait()
        for path in glob.glob(f"{grid.memory(node, side)}*"):
            if side == SECOND or ".second" not in path:
                os.unlink(path)


def read_image(grid: ReplicatedGrid) -> bytes:
    """Reads the whole grid, retrying for as long as nodes refuse."""
    return grid.mcomp("read", 0, "all", "--raw").stdout


class LostCopies(unittest.TestCase):
    def fill(self, grid: ReplicatedGrid, text: bytes) -> bytes:
        """Writes the text to every node, and returns the expected contents of the grid."""
        for node in range(grid.nodes):
            grid.mcomp("write", node * K + 100, stdin=text)
        return (bytes(100) + text + bytes(K - 100 - len(text))) * grid.nodes

    def test_power_cut_restores_the_newest_snapshot(self) -> None:
        with ReplicatedGrid(snapd=True, segment_size=K) as grid:
            self.fill(grid, b"old")
            grid.mcomp("snapshot", "now")
            expected = self.fill(grid, b"new")
            grid.mcomp("snapshot", "now")
            self.fill(grid, b"behind it")
            order = grid.all_processes()
            for _ in range(case.scale(2)):
                lose_memory(grid, *order)
                random.shuffle(order)
                print(order, flush=True)
                grid.start_processes(*order)
                self.assertTrue(read_image(grid) == expected)
                grid.wait_for_two_copies()
                grid.assert_copies_are_equal()

    def test_both_processes_know_which_snapshot_a_restore_superseded(self) -> None:
        with ReplicatedGrid(snapd=True, segment_size=K) as grid:
            expected = self.fill(grid, b"wanted")
            name = json.loads(grid.mcomp("snapshot", "now", "--json").stdout)["file"]
            self.fill(grid, b"by mistake")
            grid.mcomp("snapshot", "now")
            grid.mcomp("snapshot", "restore", "--yes", name)
            grid.wait_for_two_copies()
            for node in range(grid.nodes):
                grid.kill_process(node, HOME)
                wait_until(lambda: grid.status(node, SECOND).get("copy_role") == PRIMARY, what="the second process")  # pylint: disable=cell-var-from-loop
                grid.start_processes((node, HOME))
                grid.wait_for_two_copies()
            lose_memory(grid, *grid.all_processes())
            grid.start_processes(*grid.all_processes())
            self.assertTrue(read_image(grid) == expected)

    def test_one_lost_copy_is_resynced(self) -> None:
        with ReplicatedGrid(segment_size=K) as grid:
            expected = self.fill(grid, b"kept")
            grid.wait_for_two_copies()
            for node, side in itertools.product((0, 1), (HOME, SECOND)):
                start = len(grid.past)
                lose_memory(grid, (node, side))
                grid.start_processes((node, side))
                self.assertTrue(read_image(grid) == expected)
                grid.wait_for_two_copies()
                grid.assert_copies_are_equal()
                self.assertNotIn("lost its memory", grid.past[start].log())

    def test_recovery_is_automatic_if_the_others_have_not_changed(self) -> None:
        with ReplicatedGrid(snapd=True, segment_size=K) as grid:
            expected = self.fill(grid, b"saved")
            grid.mcomp("snapshot", "now")
            lose_memory(grid, (1, HOME), (1, SECOND))
            grid.start_processes((1, SECOND), (1, HOME))
            self.assertTrue(read_image(grid) == expected)
            grid.wait_for_two_copies()
            grid.assert_copies_are_equal()

    def test_operator_decides_if_some_nodes_have_changed(self) -> None:
        with ReplicatedGrid(snapd=True, segment_size=K) as grid:
            expected = self.fill(grid, b"saved")
            grid.mcomp("snapshot", "now")
            grid.mcomp("write", 0, "--text", "later")
            lose_memory(grid, (1, HOME), (1, SECOND))
            grid.start_processes((1, SECOND), (1, HOME))
            refused = wait_until(
                lambda: [
                    done
                    for done in [grid.mcomp("read", K, 8, "--timeout", "1s", check=False)]
                    if b"mcomp recover" in done.stderr
                ],
                what="the node to say that a person decides",
            )[0]
            self.assertEqual(refused.returncode, 4)
            self.assertEqual(grid.mcomp("read", 100, 5).stdout, b"saved")
            self.assertIn(LOST, [grid.status(1, side).get("restore_state") for side in (HOME, SECOND)])
            self.assertEqual(json.loads(grid.mcomp("status", "--json", check=False).stdout)[1]["state"], "lost")
            grid.mcomp("snapshot", "restore", "--yes", "newest")
            self.assertTrue(read_image(grid) == expected)
            grid.wait_for_two_copies()
            grid.assert_copies_are_equal()


if __name__ == "__main__":
    case.main()
