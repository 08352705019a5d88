#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""journal = "1s" on three nodes: after a power cut of all machines, the grid is as it was at one instant, with no half transaction. All the while, the
clocks of the machines step forward and back.

MCOMP_TEST_SEED repeats a run. MCOMP_TEST_ROUNDS=20 makes so many power cuts under load, and also fails if one costs more than two seconds."""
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
MOST_S = 2


class Powered(Journaled):
    """Three machines, each with a server and a snapshot process."""

    def __init__(self, on_loss: str = "ask", **options: object) -> None:
        super().__init__(nodes=NODES, root=f'journal = "1s"\non_loss = "{on_loss}"', seed=SEED, segment_size="1MiB", snapd=True, step_clocks=True,
                         **options)

    def cut_power(self, *nodes: int) -> None:
        for node in nodes:
            if self.snapds[node].process.poll() is None:
                self.kill_snapd(node)
        super().cut_power(*nodes)

    def come_back(self, *nodes: int) -> int:
        """Power may go again while they do, or a server be killed. Returns how often that happened."""
        again = 0
        while self.chance.random() < .4:
            self.start(*nodes)
            idle(self.chance.random() * 2)
            if self.chance.random() < .5:
                self.cut_power(*nodes)
            else:
                self.kill(nodes[0])
                self.start(nodes[0])
                idle(self.chance.random())
                self.cut_power(*nodes)
            again += 1
        self.start(*nodes)
        self.start_snapd(*nodes)
        return again

    def marked(self) -> None:
        """Wait for a mark that comes after this moment."""
        begin = time.monotonic()

        def is_there() -> bool:
            now = time.monotonic()
            return all(node.get("journal_unmarked_ms", 1 << 60) / 1000 < now - begin for node in json.loads(self.mcomp("--json", "status").stdout))
        wait_until(is_there)

    def standing(self) -> list[dict[str, Any]]:
        """What each node says of its memory."""
        nodes: list[dict[str, Any]] = json.loads(self.mcomp("--json", "recover", "--timeout", "5s", check=False).stdout)["nodes"]
        return nodes


class Load:
    """Clients that make transfers between all nodes and use a chain of numbers, until power goes. There was a mark since they began."""

    def __init__(self, grid: Powered) -> None:
        self.grid = grid
        self.chain = Chain(grid, K)
        self.transfers = subprocess.Popen([program("transfers"), grid.config, "4", "100000000", str(SEED)], stdout=subprocess.DEVNULL,
                                          stderr=subprocess.DEVNULL)
        self.chain.start()
        wait_until(lambda: len(self.chain.began) > 50)
        grid.marked()

    def end(self) -> None:
        self.transfers.kill()
        self.transfers.wait()
        self.chain.close()


class OneInstant(unittest.TestCase):
    def setUp(self) -> None:
        print(f"MCOMP_TEST_SEED={SEED}", flush=True)
        self.chance = random.Random(SEED)

    def check(self, grid: Powered) -> list[int]:
        """The numbers of the chain, once all nodes serve."""
        for node in range(NODES):
            grid.mcomp("read", node * K, 1)
        wait_until(lambda: prepared_transactions(grid) == [])
        accounts = [balances(grid, node) for node in range(NODES)]
        self.assertEqual(sum(sum(node[1:]) for node in accounts) % (1 << 64), 0, "half a transaction is there")
        chain = Chain(grid, K)
        numbers = chain.read()
        chain.close()
        self.assertTrue(numbers[0] >= numbers[1] >= numbers[2] >= numbers[0] - 1, f"the nodes are of several instants: {numbers}")
        return numbers

    def test_power_cuts_of_all_machines(self) -> None:
        with Powered() as grid:
            for number in range(ROUNDS or 3):
                load = Load(grid)
                grid.marked()
                idle(self.chance.random() * 2)
                cut_ns = time.time_ns()
                grid.cut_power(*range(NODES))
                load.end()
                again = grid.come_back(*range(NODES))
                numbers = self.check(grid)
                self.assertGreaterEqual(numbers[2], load.chain.first, "changes from before a mark are lost")
                lost_s = load.chain.lost_s(numbers[0], cut_ns)
                print(f"power cut {number + 1}, {again} more while the nodes came back: {numbers} of {load.chain.first + len(load.chain.began) - 1}, "
                      f"{lost_s:.2f} s are lost", flush=True)
                if ROUNDS:
                    self.assertLessEqual(lost_s, MOST_S)
            self.assertRegex(grid.mcomp("doctor", check=False).stdout.decode(), r"(?m)^hint +memory +node 0 lost its own, and went back to .* with all nodes")

    def test_power_goes_during_a_snapshot_or_a_restore(self) -> None:
        with Powered() as grid:
            for number, command in enumerate((("now",), ("restore", "--yes", "newest"), ("now",), ("restore", "--yes", "newest"))):
                load = Load(grid)
                if number == 0:
                    self.assertEqual(take(grid)["status"], "OK")
                with subprocess.Popen([program("mcomp"), "-c", grid.config, "snapshot", *command], stdout=subprocess.DEVNULL,
                                      stderr=subprocess.DEVNULL) as doing:
                    idle(self.chance.random() / 2)
                    grid.cut_power(*range(NODES))
                    doing.kill()
                load.end()
                again = grid.come_back(*range(NODES))
                print(f"power cut during 'snapshot {command[0]}', {again} more: {self.check(grid)}", flush=True)

    def test_snapshot_counts_only_if_it_came_after_the_mark(self) -> None:
        with Powered(on_loss="empty") as grid:  # which does not apply if all nodes lose their memory
            for text in ("first", "other"):
                grid.marked()
                grid.mcomp("write", K, "--text", text)
                self.assertEqual(take(grid)["status"], "OK")
                grid.cut_power(*range(NODES))
                grid.come_back(*range(NODES))
                self.assertEqual(grid.mcomp("read", K, 5, "--raw").stdout, text.encode())
            self.assertEqual(take(grid)["status"], "OK")
            grid.mcomp("write", K, "--text", "later")
            grid.marked()
            grid.marked()
            grid.cut_power(*range(NODES))
            grid.come_back(*range(NODES))
            self.assertEqual(grid.mcomp("read", K, 5, "--raw").stdout, b"later")

    def test_all_wait_for_a_missing_node(self) -> None:
        with Powered() as grid:
            load = Load(grid)
            grid.cut_power(*range(NODES))
            load.end()
            grid.start(0, 2)
            wait_until(lambda: "waits for node 1" in grid.standing()[0].get("recovery", ""))
            self.assertEqual([node["state"] for node in grid.standing()], ["lost", "silent", "lost"])
            grid.start(1)
            self.check(grid)

    def test_journal_that_is_needed_cannot_be_switched_off(self) -> None:
        with Powered() as grid:
            grid.marked()
            grid.mcomp("write", K, "--text", "needed")
            grid.marked()
            grid.cut_power(*range(NODES))
            grid.start(1)  # it waits for the others
            grid.kill(1, signal.SIGTERM)
            grid.root = 'journal = "off"'
            grid.write_config()
            self.assertIn("its data is in the journal", grid.run(node=1).stderr)
            grid.root = 'journal = "1s" on_loss = "ask"'
            grid.write_config()
            grid.start()
            self.assertEqual(grid.mcomp("read", K, 6, "--raw").stdout, b"needed")

    def lose_one(self, grid: Powered) -> None:
        """Node 1, while clients go on with the others."""
        load = Load(grid)
        grid.cut_power(1)
        load.chain.close()
        grid.start(1)
        grid.start_snapd(1)
        self.load = load

    def test_one_node_comes_back_with_its_journal(self) -> None:
        with Powered(on_loss="journal") as grid:
            self.lose_one(grid)
            grid.mcomp("read", K, 1)
            self.load.end()
            wait_until(lambda: prepared_transactions(grid) == [])
            self.assertEqual(sum(sum(balances(grid, node)[1:]) for node in range(NODES)) % (1 << 64), 0, "half a transaction is there")

    def test_journal_is_one_of_the_choices(self) -> None:
        with Powered() as grid:
            self.lose_one(grid)
            self.load.end()
            wait_until(lambda: "you must decide" in grid.standing()[1].get("recovery", ""))
            self.assertTrue(grid.standing()[1]["has_journal"])
            self.assertIn(b"node 1 gets all that its journal has", grid.mcomp("recover", check=False).stdout)
            self.assertIn(b"3 of 3 nodes serve", grid.mcomp("recover", "--yes", "journal").stdout)
            wait_until(lambda: prepared_transactions(grid) == [])
            self.assertEqual(sum(sum(balances(grid, node)[1:]) for node in range(NODES)) % (1 << 64), 0, "half a transaction is there")

    def test_lost_journal_leaves_the_choice_to_people(self) -> None:
        with Powered() as grid:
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
            wait_until(lambda: "You must decide" in grid.standing()[0].get("recovery", ""))
            grid.mcomp("recover", "--yes", "snapshot")
            self.assertEqual(grid.mcomp("read", K, 5, "--raw").stdout, b"saved")
            grid.kill(1, signal.SIGTERM)
            grid.start(1)
            grid.start_snapd()
            wait_until(lambda: all(node.get("journal") == "whole" for node in json.loads(grid.mcomp("--json", "status").stdout)))
            load = Load(grid)
            grid.cut_power(*range(NODES))
            load.end()
            grid.come_back(*range(NODES))
            self.check(grid)


if __name__ == "__main__":
    case.main()
