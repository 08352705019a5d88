#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Snapshots of a grid with two copies are consistent, whichever process serves each node. See
docs/internals/replication.md."""

import json
import os
import random
import signal
import time
import unittest

from faults.bank.bank import Clients
from lib import case
from lib.replicated import HOME, SECOND, ReplicatedGrid
from lib.snapshots import Exchange, directory
from lib.waiting import wait_until

K = 1 << 20
SEED = int(os.environ.get("MCOMP_TEST_SEED") or random.SystemRandom().randrange(1, 1 << 40))
TURNS = case.scale(4)
SNAPSHOTS = 3
CLIENTS = 8


def take_snapshot(grid: ReplicatedGrid) -> str:
    """Takes a snapshot and returns its path."""
    taken = json.loads(grid.mcomp("snapshot", "now", "--json").stdout)
    return os.path.join(directory(grid), taken["file"])


class Snapshots(unittest.TestCase):
    def test_snapshots_work_with_either_process_as_primary(self) -> None:
        with ReplicatedGrid(snapd=True, segment_size=K) as grid:
            for node in range(grid.nodes):
                grid.mcomp("write", node * K, stdin=b"first")
            names = [os.path.basename(take_snapshot(grid))]
            for node in range(grid.nodes):  # fail over every node, the leader's first
                grid.wait_for_two_copies()
                grid.kill_process(node, HOME)
                wait_until(lambda: grid.status(node, SECOND).get("copy_role") == 2, what="the second process")  # pylint: disable=cell-var-from-loop
                grid.mcomp("write", node * K, stdin=b"later")
                path = take_snapshot(grid)
                self.assertEqual(grid.mcomp("snapshot", "read", path, node * K, 5).stdout, b"later")
                grid.start_processes((node, HOME))
                names.append(os.path.basename(path))
            grid.wait_for_two_copies()
            self.assertEqual(
                [file["file"] for file in json.loads(grid.mcomp("snapshot", "list", "--json").stdout)], names[::-1]
            )
            self.assertEqual(json.loads(grid.mcomp("snapshot", "status", "--json").stdout)["leader"], 0)
            grid.mcomp("snapshot", "fetch", names[0], grid.path("fetched.mcsnap"))
            self.assertEqual(grid.mcomp("snapshot", "read", grid.path("fetched.mcsnap"), 0, 5).stdout, b"first")

    def test_frozen_server_is_bypassed(self) -> None:
        """The frozen server's snapshot process keeps running, and cannot know about the failover."""
        with ReplicatedGrid(snapd=True, segment_size=K) as grid:
            for node in (0, 1):
                side = grid.primary(node)
                grid.processes[node, side].kill(signal.SIGSTOP)
                grid.mcomp("write", node * K, stdin=b"other")
                self.assertEqual(grid.mcomp("snapshot", "read", take_snapshot(grid), node * K, 5).stdout, b"other")
                grid.processes[node, side].kill(signal.SIGCONT)
                grid.wait_for_two_copies()

    def test_a_freeze_that_waits_for_the_backup_blocks_nothing(self) -> None:
        """The refusal of an old round waits for the backup. Status requests and the start of a server need the lock
        that a freeze takes, so the refusal must not hold it."""
        with ReplicatedGrid(snapd=True, segment_size=K) as grid:
            take_snapshot(grid)
            wait_until(lambda: grid.primary(0) == HOME, what="the home process to serve")
            others = [grid.processes[which] for which in grid.all_processes() if which != (0, HOME)]
            try:
                for process in others:  # without a majority, nobody can drop the backup
                    process.kill(signal.SIGSTOP)
                grid.mcomp("--timeout", "1s", "write", 0, "--text", "unconfirmed", check=False)
                with Exchange(grid) as leader:
                    leader.call("freeze", round=1, lease_ms=1000, segment_size=K, nodes=grid.nodes)
                wait_until(lambda: grid.status(0, HOME), what="a status")
            finally:
                for process in others:
                    process.kill(signal.SIGCONT)

    def check_snapshots_until_failback(self, grid: ReplicatedGrid, node: int, address: int) -> None:
        grid.wait_for_two_copies()
        grid.kill_process(node, HOME)
        grid.mcomp("write", address, stdin=b"kept")
        grid.start_processes((node, HOME))

        def has_failed_back() -> bool:
            self.assertEqual(grid.mcomp("snapshot", "read", take_snapshot(grid), address, 4).stdout, b"kept")
            return grid.primary(node) == HOME

        wait_until(has_failed_back, what="the failback")

    def test_snapshot_is_retried_after_a_failback(self) -> None:
        """Each round takes two seconds, so one is usually collecting pages when the node fails back."""
        size = 8 * K
        with ReplicatedGrid(snapd=True, segment_size=size, snapshot='rate_limit = "4MiB"') as grid:
            for node in (1, 0):  # node 0 also hands over the leadership
                with self.subTest(node=node):
                    self.check_snapshots_until_failback(grid, node, node * size)

    def test_sums_are_exact_while_processes_are_killed(self) -> None:
        """Runs the transfers of test/faults/bank/bank.h, and checks that each snapshot shows a single instant."""
        rng = random.Random(SEED)
        taken = killed = 0
        with (
            ReplicatedGrid(snapd=True, segment_size=K, snapshot="interval = 0 keep = 1000") as grid,
            Clients(grid, "accounts", SEED, CLIENTS) as load,
        ):
            for _ in range(TURNS):
                node, snapshots_too = rng.randrange(grid.nodes), rng.random() < 0.5
                before = load.operations()
                wait_until(lambda: load.operations() >= before + 4 * CLIENTS, what="some operations")  # pylint: disable=cell-var-from-loop
                side = grid.primary(node)
                grid.kill_process(node, side)
                if snapshots_too:
                    grid.kill_snapshot_process(node, side)
                killed += 1
                for _ in range(SNAPSHOTS):
                    asked_ns = time.monotonic_ns()
                    verdict = load.check(take_snapshot(grid), asked_ns)
                    self.assertTrue(verdict.startswith("sound "), verdict)
                    taken += 1
                grid.start_processes((node, side))
                if snapshots_too:
                    grid.start_snapshot_processes((node, side))
            grid.wait_for_two_copies()
            print(f"MCOMP_TEST_SEED={SEED}: {load.stop()} operations, {killed} kills, {taken} snapshots", flush=True)


if __name__ == "__main__":
    case.main()
