#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Clients see a failover as a pause, and nothing else. See docs/internals/replication.md."""

import signal
import unittest

from lib import case
from lib.outage import Clients
from lib.replicated import ReplicatedGrid
from lib.waiting import wait_until

TURNS = case.scale(2)


class Failover(unittest.TestCase):
    def test_clients_continue_after_a_kill_or_a_freeze(self) -> None:
        with ReplicatedGrid() as grid, Clients(grid) as clients:
            for turn in range(TURNS):
                for number in (signal.SIGKILL, signal.SIGSTOP):
                    node = turn % grid.nodes
                    clients.wait_until_all_are_served()
                    side = grid.primary(node)
                    grid.kill_process(node, side, number)
                    print(
                        f"{number.name} of node {node}'s {'second' if side else 'home'} process: {clients.wait_until_all_are_served()} ms",
                        flush=True,
                    )
                    if number == signal.SIGKILL:
                        grid.start_processes((node, side))
                    else:
                        grid.processes[node, side].kill(signal.SIGCONT)
                    grid.wait_for_two_copies()

    def test_clean_shutdown_leaves_no_write_with_an_unknown_outcome(self) -> None:
        with ReplicatedGrid() as grid:
            wait_until(lambda: self.shut_down_in_turn(grid), what="shutdowns without a write whose outcome is unknown")

    def shut_down_in_turn(self, grid: ReplicatedGrid) -> bool:
        """Returns False if outcomes are unknown because a primary has stalled and was replaced."""
        takeovers = grid.count_takeovers()
        with Clients(grid) as clients:
            for turn in range(TURNS):
                node = turn % grid.nodes
                clients.wait_until_all_are_served()
                side = grid.primary(node)
                grid.kill_process(node, side, signal.SIGTERM)
                print(
                    f"orderly end of node {node}'s {'second' if side else 'home'} process: {clients.wait_until_all_are_served()} ms",
                    flush=True,
                )
                self.assertEqual(grid.processes[node, side].wait(), 0)
                grid.start_processes((node, side))
                grid.wait_for_two_copies()
        if grid.count_takeovers() == takeovers:
            self.assertEqual(clients.unknown, 0)
        return clients.unknown == 0


if __name__ == "__main__":
    case.main()
