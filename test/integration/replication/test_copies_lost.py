#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Nodes with two copies lose one of them, or both. One is filled again without a word. Both are what one copy is in test_lost.py: the grid comes back by
itself if all nodes lost theirs or the others have not changed, and otherwise a person decides."""
import glob
import itertools
import json
import os
import random
import signal
import unittest

from lib import case
from lib.twofold import HOME, PRIMARY, SECOND, Twofold
from lib.waiting import wait_until

K = 1 << 20
LOST = 4  # StatusResult.restore_state


def lose(grid: Twofold, *which: tuple[int, int]) -> None:
    """The machines of these processes lose power, all at once."""
    for process in which:
        grid.processes[process].kill(signal.SIGKILL)
    for node, side in which:
        grid.processes[node, side].wait()
        for path in glob.glob(f"{grid.memory(node, side)}*"):
            if side == SECOND or ".second" not in path:
                os.unlink(path)


def image(grid: Twofold) -> bytes:
    """All bytes; waits for as long as nodes refuse."""
    return grid.mcomp("read", 0, "all", "--raw").stdout


class Lost(unittest.TestCase):
    def fill(self, grid: Twofold, text: bytes) -> bytes:
        """Write to all nodes; returns the whole image."""
        for node in range(grid.nodes):
            grid.mcomp("write", node * K + 100, stdin=text)
        return (bytes(100) + text + bytes(K - 100 - len(text))) * grid.nodes

    def test_a_power_cut_brings_the_newest_snapshot_back(self) -> None:
        with Twofold(snapd=True, segment_size=K) as grid:
            self.fill(grid, b"old")
            grid.mcomp("snapshot", "now")
            expected = self.fill(grid, b"new")
            grid.mcomp("snapshot", "now")
            self.fill(grid, b"behind it")
            order = grid.everyone()
            for _ in range(case.scale(2)):
                lose(grid, *order)
                random.shuffle(order)
                print(order, flush=True)
                grid.start_processes(*order)
                self.assertTrue(image(grid) == expected)
                grid.wait_for_two_copies()
                grid.assert_copies_are_equal()

    def test_both_processes_know_what_somebody_went_back_from(self) -> None:
        with Twofold(snapd=True, segment_size=K) as grid:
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
            lose(grid, *grid.everyone())
            grid.start_processes(*grid.everyone())
            self.assertTrue(image(grid) == expected)

    def test_one_lost_copy_is_filled_again(self) -> None:
        with Twofold(segment_size=K) as grid:
            expected = self.fill(grid, b"kept")
            for node, side in itertools.product((0, 1), (HOME, SECOND)):
                start = len(grid.past)
                lose(grid, (node, side))
                grid.start_processes((node, side))
                self.assertTrue(image(grid) == expected)
                grid.wait_for_two_copies()
                grid.assert_copies_are_equal()
                self.assertNotIn("lost its memory", grid.past[start].log())

    def test_nobody_decides_if_the_others_have_not_changed(self) -> None:
        with Twofold(snapd=True, segment_size=K) as grid:
            expected = self.fill(grid, b"saved")
            grid.mcomp("snapshot", "now")
            lose(grid, (1, HOME), (1, SECOND))
            grid.start_processes((1, SECOND), (1, HOME))
            self.assertTrue(image(grid) == expected)
            grid.wait_for_two_copies()
            grid.assert_copies_are_equal()

    def test_a_person_decides_if_some_nodes_have_changed(self) -> None:
        with Twofold(snapd=True, segment_size=K) as grid:
            expected = self.fill(grid, b"saved")
            grid.mcomp("snapshot", "now")
            grid.mcomp("write", 0, "--text", "later")
            lose(grid, (1, HOME), (1, SECOND))
            grid.start_processes((1, SECOND), (1, HOME))
            refused = wait_until(lambda: [done for done in [grid.mcomp("read", K, 8, "--timeout", "1s", check=False)] if b"mcomp recover" in done.stderr],
                                 what="the node to say that a person decides")[0]
            self.assertEqual(refused.returncode, 4)
            self.assertEqual(grid.mcomp("read", 100, 5).stdout, b"saved")
            self.assertIn(LOST, [grid.status(1, side).get("restore_state") for side in (HOME, SECOND)])
            self.assertEqual(json.loads(grid.mcomp("status", "--json", check=False).stdout)[1]["state"], "lost")
            grid.mcomp("snapshot", "restore", "--yes", "newest")
            self.assertTrue(image(grid) == expected)
            grid.wait_for_two_copies()
            grid.assert_copies_are_equal()


if __name__ == "__main__":
    case.main()
