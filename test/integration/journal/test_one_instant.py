#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""With journal = "1s" on three nodes, a power cut of all machines leaves the grid as it was at one instant, with no
partial transaction. The machines' clocks step forward and back meanwhile.

MCOMP_TEST_SEED repeats a run. MCOMP_TEST_ROUNDS=20 runs 20 power cuts under load, and also fails if one loses more than
two seconds."""

from __future__ import annotations

import json
import os
import random
import signal
import subprocess
import time
import unittest
from typing import Any

from lib import case
from lib.accounts import balances, prepared_transactions
from lib.chain import Chain
from lib.grid import program
from lib.journaled import Journaled
from lib.snapshots import take
from lib.waiting import idle, wait_until

SEED = int(os.environ.get("MCOMP_TEST_SEED") or random.SystemRandom().randrange(1, 1 << 40))
ROUNDS = int(os.environ.get("MCOMP_TEST_ROUNDS") or 0)
NODES, K = 3, 1 << 20
MAX_LOSS_S = 2


class PowerCutGrid(Journaled):
    """Three machines, each with a server and a snapshot process."""

    def __init__(self, on_loss: str = "ask", **options: object) -> None:
        super().__init__(
            nodes=NODES,
            root=f'journal = "1s"\non_loss = "{on_loss}"',
            seed=SEED,
            segment_size="1MiB",
            snapd=True,
            step_clocks=True,
            **options,
        )

    def cut_power(self, *nodes: int) -> None:
        for node in nodes:
            if self.snapds[node].process.poll() is None:
                self.kill_snapd(node)
        super().cut_power(*nodes)

    def restart_with_power_cuts(self, *nodes: int) -> int:
        """Starts the nodes, with random further power cuts and kills during recovery. Returns the number of those
        interruptions."""
        again = 0
        while self.rng.random() < 0.4:
            self.start(*nodes)
            idle(self.rng.random() * 2)
            if self.rng.random() < 0.5:
                self.cut_power(*nodes)
            else:
                self.kill(nodes[0])
                self.start(nodes[0])
                idle(self.rng.random())
                self.cut_power(*nodes)
            again += 1
        self.start(*nodes)
        self.start_snapd(*nodes)
        return again

    def wait_for_mark(self) -> None:
        """Waits until every node has started to write another mark."""
        begin = time.monotonic()

        def is_marked() -> bool:
            now = time.monotonic()
            return all(
                node.get("journal_unmarked_ms", 1 << 60) / 1000 < now - begin
                for node in json.loads(self.mcomp("--json", "status").stdout)
            )

        wait_until(is_marked)

    def wait_until_durable(self) -> None:
        """Waits until a power cut would keep all earlier changes. The next mark may have been taken before them, and
        the second is known to be synced only when the third is written."""
        for _ in range(3):
            self.wait_for_mark()

    def recovery_states(self) -> list[dict[str, Any]]:
        """Returns each node's entry in the output of `mcomp recover`."""
        nodes: list[dict[str, Any]] = json.loads(
            self.mcomp("--json", "recover", "--timeout", "5s", check=False).stdout
        )["nodes"]
        return nodes


class Load:
    """Runs transfers between all nodes, and a Chain, until the power is cut. The constructor returns after the first
    mark under load."""

    def __init__(self, grid: PowerCutGrid) -> None:
        self.grid = grid
        self.chain = Chain(grid, K)
        self.transfers = subprocess.Popen(
            [program("transfers"), grid.config, "4", "100000000", str(SEED)],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        self.chain.start()
        wait_until(lambda: len(self.chain.began) > 50)
        grid.wait_for_mark()

    def stop(self) -> None:
        self.transfers.kill()
        self.transfers.wait()
        self.chain.close()


class OneInstant(unittest.TestCase):
    def setUp(self) -> None:
        print(f"MCOMP_TEST_SEED={SEED}", flush=True)
        self.rng = random.Random(SEED)

    def assert_consistent(self, grid: PowerCutGrid) -> list[int]:
        """Waits until all nodes serve, asserts that they are at the same instant, and returns the chain's numbers."""
        for node in range(NODES):
            grid.mcomp("read", node * K, 1)
        wait_until(lambda: prepared_transactions(grid) == [])
        accounts = [balances(grid, node) for node in range(NODES)]
        self.assertEqual(sum(sum(node[1:]) for node in accounts) % (1 << 64), 0, "half a transaction is there")
        chain = Chain(grid, K)
        numbers = chain.read()
        chain.close()
        self.assertTrue(
            numbers[0] >= numbers[1] >= numbers[2] >= numbers[0] - 1, f"the nodes are of several instants: {numbers}"
        )
        return numbers

    def test_power_cuts_of_all_machines(self) -> None:
        with PowerCutGrid() as grid:
            for number in range(ROUNDS or case.scale(3, 2)):
                load = Load(grid)
                grid.wait_until_durable()
                idle(self.rng.random() * 2)
                cut_ns = time.time_ns()
                grid.cut_power(*range(NODES))
                load.stop()
                again = grid.restart_with_power_cuts(*range(NODES))
                numbers = self.assert_consistent(grid)
                self.assertGreaterEqual(numbers[2], load.chain.first, "changes from before a mark are lost")
                lost_s = load.chain.lost_s(numbers[0], cut_ns)
                print(
                    f"power cut {number + 1}, {again} more while the nodes came back: {numbers} of {load.chain.first + len(load.chain.began) - 1}, "
                    f"{lost_s:.2f} s are lost",
                    flush=True,
                )
                if ROUNDS:
                    self.assertLessEqual(lost_s, MAX_LOSS_S)
            self.assertRegex(
                grid.mcomp("doctor", check=False).stdout.decode(),
                r"(?m)^hint +memory +node 0 lost its own, and went back to .* with all nodes",
            )

    @case.only_in_full_runs
    def test_power_cut_during_a_snapshot_or_a_restore(self) -> None:
        with PowerCutGrid() as grid:
            for number, command in enumerate(
                (("now",), ("restore", "--yes", "newest"), ("now",), ("restore", "--yes", "newest"))
            ):
                load = Load(grid)
                if number == 0:
                    self.assertEqual(take(grid)["status"], "OK")
                with subprocess.Popen(
                    [program("mcomp"), "-c", grid.config, "snapshot", *command],
                    stdout=subprocess.DEVNULL,
                    stderr=subprocess.DEVNULL,
                ) as command_process:
                    idle(self.rng.random() / 2)
                    grid.cut_power(*range(NODES))
                    command_process.kill()
                load.stop()
                again = grid.restart_with_power_cuts(*range(NODES))
                print(
                    f"power cut during 'snapshot {command[0]}', {again} more: {self.assert_consistent(grid)}",
                    flush=True,
                )

    def test_snapshot_is_used_only_if_newer_than_the_mark(self) -> None:
        with PowerCutGrid(on_loss="empty") as grid:  # on_loss does not apply when all nodes lose their memory
            for text in ("first", "other"):
                grid.wait_for_mark()
                grid.mcomp("write", K, "--text", text)
                self.assertEqual(take(grid)["status"], "OK")
                grid.cut_power(*range(NODES))
                grid.restart_with_power_cuts(*range(NODES))
                self.assertEqual(grid.mcomp("read", K, 5, "--raw").stdout, text.encode())
            self.assertEqual(take(grid)["status"], "OK")
            grid.mcomp("write", K, "--text", "later")
            grid.wait_until_durable()
            grid.cut_power(*range(NODES))
            grid.restart_with_power_cuts(*range(NODES))
            self.assertEqual(grid.mcomp("read", K, 5, "--raw").stdout, b"later")

    def test_all_wait_for_a_missing_node(self) -> None:
        with PowerCutGrid() as grid:
            load = Load(grid)
            grid.cut_power(*range(NODES))
            load.stop()
            grid.start(0, 2)
            wait_until(lambda: "waits for node 1" in grid.recovery_states()[0].get("recovery", ""))
            self.assertEqual([node["state"] for node in grid.recovery_states()], ["lost", "silent", "lost"])
            grid.start(1)
            self.assert_consistent(grid)

    def test_journal_that_is_needed_cannot_be_switched_off(self) -> None:
        with PowerCutGrid() as grid:
            grid.wait_for_mark()
            grid.mcomp("write", K, "--text", "needed")
            grid.wait_until_durable()
            grid.cut_power(*range(NODES))
            grid.start(1)  # node 1 waits for the others
            grid.kill(1, signal.SIGTERM)
            grid.root = 'journal = "off"'
            grid.write_config()
            self.assertIn("its data is in the journal", grid.run(node=1).stderr)
            grid.root = 'journal = "1s" on_loss = "ask"'
            grid.write_config()
            grid.start()
            self.assertEqual(grid.mcomp("read", K, 6, "--raw").stdout, b"needed")

    def power_cycle_one_node(self, grid: PowerCutGrid) -> None:
        """Cuts the power of node 1 and restarts it, while clients keep using the other nodes."""
        load = Load(grid)
        grid.cut_power(1)
        load.chain.close()
        grid.start(1)
        grid.start_snapd(1)
        self.load = load

    def test_one_node_recovers_from_its_journal(self) -> None:
        with PowerCutGrid(on_loss="journal") as grid:
            self.power_cycle_one_node(grid)
            grid.mcomp("read", K, 1)
            self.load.stop()
            wait_until(lambda: prepared_transactions(grid) == [])
            self.assertEqual(
                sum(sum(balances(grid, node)[1:]) for node in range(NODES)) % (1 << 64),
                0,
                "half a transaction is there",
            )

    def test_names_survive_a_power_cut_of_the_directory_node(self) -> None:
        with PowerCutGrid(on_loss="journal") as grid:
            grid.wait_until_durable()
            names = [f"r{number}" for number in range(4)]
            for name in names:
                grid.mcomp("region", "create", name, 4096, "--node", 0)
            grid.cut_power(NODES - 1)
            grid.start(NODES - 1)
            grid.start_snapd(NODES - 1)
            listed = json.loads(grid.mcomp("--json", "region", "list").stdout)["regions"]
            self.assertEqual([region["name"] for region in listed], names)

    def test_recover_offers_the_journal(self) -> None:
        with PowerCutGrid() as grid:
            self.power_cycle_one_node(grid)
            self.load.stop()
            wait_until(lambda: "you must decide" in grid.recovery_states()[1].get("recovery", ""))
            self.assertTrue(grid.recovery_states()[1]["has_journal"])
            self.assertIn(b"node 1 gets all that its journal has", grid.mcomp("recover", check=False).stdout)
            self.assertIn(b"3 of 3 nodes serve", grid.mcomp("recover", "--yes", "journal").stdout)
            wait_until(lambda: prepared_transactions(grid) == [])
            self.assertEqual(
                sum(sum(balances(grid, node)[1:]) for node in range(NODES)) % (1 << 64),
                0,
                "half a transaction is there",
            )

    def test_lost_journal_needs_an_operator_decision(self) -> None:
        with PowerCutGrid() as grid:
            grid.mcomp("write", K, "--text", "saved")
            self.assertEqual(take(grid)["status"], "OK")
            grid.mcomp("write", K, "--text", "later")
            grid.cut_power(*range(NODES))
            os.unlink(grid.journal(1))
            self.assertIn("its journal is not in", grid.run(node=1).stderr)
            grid.root = 'journal = "off"'
            grid.write_config()
            grid.start(1)
            grid.root = 'journal = "1s" on_loss = "ask"'
            grid.write_config()
            grid.start(0, 2)
            wait_until(lambda: "You must decide" in grid.recovery_states()[0].get("recovery", ""))
            grid.mcomp("recover", "--yes", "snapshot")
            self.assertEqual(grid.mcomp("read", K, 5, "--raw").stdout, b"saved")
            grid.kill(1, signal.SIGTERM)
            grid.start(1)
            grid.start_snapd()
            wait_until(
                lambda: all(
                    node.get("journal") == "whole" for node in json.loads(grid.mcomp("--json", "status").stdout)
                )
            )
            grid.mcomp("snapshot", "restore", "--yes", "newest")  # the recovery has left no decision pending
            load = Load(grid)
            grid.cut_power(*range(NODES))
            load.stop()
            grid.restart_with_power_cuts(*range(NODES))
            self.assert_consistent(grid)


if __name__ == "__main__":
    case.main()
