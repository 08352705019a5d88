#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Snapshots of a grid whose nodes have two processes each: whichever serves a node, there are snapshots, and all of them are whole. docs/replication.md"""
import json
import os
import random
import signal
import time
import unittest

from faults.bank.bank import Clients
from lib import case
from lib.snapshots import directory
from lib.twofold import HOME, SECOND, Twofold
from lib.waiting import wait_until

K = 1 << 20
SEED = int(os.environ.get("MCOMP_TEST_SEED") or random.SystemRandom().randrange(1, 1 << 40))
TURNS = case.scale(4)
SNAPSHOTS = 3
CLIENTS = 8


def now(grid: Twofold) -> str:
    """Take a snapshot. Returns its path."""
    taken = json.loads(grid.mcomp("snapshot", "now", "--json").stdout)
    return os.path.join(directory(grid), taken["file"])


class Served(unittest.TestCase):
    def test_whichever_process_serves_a_node(self) -> None:
        with Twofold(snapd=True, segment_size=K) as grid:
            for node in range(grid.nodes):
                grid.mcomp("write", node * K, stdin=b"first")
            names = [os.path.basename(now(grid))]
            for node in range(grid.nodes):  # the second processes get them all, the leader's node first
                grid.kill_process(node, HOME)
                wait_until(lambda: grid.status(node, SECOND).get("copy_role") == 2, what="the second process")  # pylint: disable=cell-var-from-loop
                grid.mcomp("write", node * K, stdin=b"later")
                path = now(grid)
                self.assertEqual(grid.mcomp("snapshot", "read", path, node * K, 5).stdout, b"later")
                grid.start_processes((node, HOME))
                grid.wait_for_two_copies()
                names.append(os.path.basename(path))
            self.assertEqual([file["file"] for file in json.loads(grid.mcomp("snapshot", "list", "--json").stdout)], names[::-1])
            self.assertEqual(json.loads(grid.mcomp("snapshot", "status", "--json").stdout)["leader"], 0)
            grid.mcomp("snapshot", "fetch", names[0], grid.path("fetched.mcsnap"))
            self.assertEqual(grid.mcomp("snapshot", "read", grid.path("fetched.mcsnap"), 0, 5).stdout, b"first")

    def test_a_frozen_server_is_passed_over(self) -> None:
        """The snapshot process beside it is well, and cannot know that the node is served elsewhere."""
        with Twofold(snapd=True, segment_size=K) as grid:
            for node in (0, 1):
                side = grid.primary(node)
                grid.processes[node, side].kill(signal.SIGSTOP)
                grid.mcomp("write", node * K, stdin=b"other")
                self.assertEqual(grid.mcomp("snapshot", "read", now(grid), node * K, 5).stdout, b"other")
                grid.processes[node, side].kill(signal.SIGCONT)
                grid.wait_for_two_copies()

    def test_sums_are_exact_while_processes_are_killed(self) -> None:
        """The transfers of test/faults/bank/bank.h: each snapshot shows one instant of them."""
        chance = random.Random(SEED)
        taken = killed = 0
        with Twofold(snapd=True, segment_size=K, snapshot="interval = 0 keep = 1000") as grid, Clients(grid, "accounts", SEED, CLIENTS) as load:
            for _ in range(TURNS):
                node, snapshots_too = chance.randrange(grid.nodes), chance.random() < .5
                side = grid.primary(node)
                before = load.operations()
                wait_until(lambda: load.operations() >= before + 4 * CLIENTS, what="some operations")  # pylint: disable=cell-var-from-loop
                grid.kill_process(node, side)
                if snapshots_too:
                    grid.kill_snapshot_process(node, side)
                killed += 1
                for _ in range(SNAPSHOTS):
                    asked_ns = time.monotonic_ns()
                    verdict = load.check(now(grid), asked_ns)
                    self.assertTrue(verdict.startswith("sound "), verdict)
                    taken += 1
                grid.start_processes((node, side))
                if snapshots_too:
                    grid.start_snapshot_processes((node, side))
            grid.wait_for_two_copies()
            print(f"MCOMP_TEST_SEED={SEED}: {load.stop()} operations, {killed} kills, {taken} snapshots", flush=True)


if __name__ == "__main__":
    case.main()
