#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests transactions on dictionaries, queues and logs of different nodes while servers and clients are killed. Clients
move money between banks, and jobs to a dictionary and a log. The total must not change, each transfer must count once
at both banks, and each job must be done exactly once.

Each program in the directory `across_nodes` is called with a task, a name and a number.

usage: across_nodes.py, or by hand: MCOMP_ROUNDS=20 MCOMP_FAULTS=100 MCOMP_SEED=7 across_nodes.py -k two_copies"""

from __future__ import annotations

import json
import os
import random
import subprocess
import unittest
from collections.abc import Callable
from typing import Any

from grid_host import bring_back, lose
from languages import environment, programs

from lib import case
from lib.grid import Grid, program
from lib.journaled import Journaled
from lib.replicated import ReplicatedGrid
from lib.waiting import wait_until

ROUNDS = int(os.environ.get("MCOMP_ROUNDS", "1"))
FAULTS = int(os.environ.get("MCOMP_FAULTS", case.scale(4, 2)))  # faults per round
SEED = int(os.environ.get("MCOMP_SEED", "1"))
COUNTS = {"transfer": case.scale(200, 80), "put": case.scale(80, 30)}
ENDLESS = 10**9
# the node that holds each region
REGION_NODES = {"dict/north": 0, "dict/south": 1, "jobs/mails": 0, "dict/noted": 1, "dict/sent": 1, "log/history": 1}


class AcrossNodes(unittest.TestCase):
    def start(self, language: str, task: str, name: str, count: int) -> subprocess.Popen[bytes]:
        process = subprocess.Popen(
            [*self.commands[language], task, name, str(count)], env=environment(self.grid.config)
        )
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process

    def entries(self, name: str) -> dict[str, int]:
        lines = self.grid.mcomp("dict", "list", name).stdout.decode().splitlines()
        return {key: int(value) for key, value in (line.split("\t") for line in lines)}

    def run_all(self, grid: Grid, fail: Callable[[int], None]) -> None:
        """Run the clients of all languages under faults. `fail` injects a fault into a node and lets it recover."""
        self.grid, rng, killed = grid, random.Random(SEED), 0
        self.commands = {**programs("across_nodes"), "c": [program("across_nodes")]}
        for region, node in REGION_NODES.items():
            grid.mcomp("region", "create", region, "2MiB", "--node", str(node))

        def start_victim(language: str, task: str) -> Any:
            return self.start(language, task, f"killed-{language}", ENDLESS)

        def stop_victims(task: str) -> None:
            for language in self.commands:
                process = victims.pop((language, task))
                self.assertIsNone(process.poll())
                process.kill()
                process.wait()

        victims = {
            (language, task): start_victim(language, task)
            for language in self.commands
            for task in ("work", "transfer")
        }
        for number in range(ROUNDS):
            running = [
                self.start(language, task, f"{language}-{number}", count)
                for language in self.commands
                for task, count in COUNTS.items()
            ]
            for _ in range(FAULTS):
                fail(rng.randrange(2))
                victim = rng.choice(list(victims))
                victims[victim].kill()
                victims[victim].wait()
                victims[victim] = start_victim(*victim)
                killed += 1
            if number == ROUNDS - 1:  # after the last fault, endless transfers would only hold up the others
                stop_victims("transfer")
            self.assertEqual([process.wait() for process in running], [0] * len(running))
        self.assertGreater(killed, 0)
        wait_until(
            lambda: grid.mcomp("jobs", "status", "mails").stdout.startswith(b"0 waiting, 0 delayed, 0 taken"),
            what="all jobs to be done",
        )
        stop_victims("work")
        wait_until(
            lambda: not any(node["prepared"] for node in json.loads(grid.mcomp("status", "--json").stdout)),
            what="the transactions of killed clients to end",
        )
        self.check([f"{language}-{number}" for language in self.commands for number in range(ROUNDS)])

    def check(self, names: list[str]) -> None:
        """Check the final state."""
        banks = self.entries("north"), self.entries("south")
        accounts = [{key: value for key, value in bank.items() if key.isdecimal()} for bank in banks]
        self.assertEqual(sum(accounts[0].values()) + sum(accounts[1].values()), 0)
        self.assertTrue(any(accounts[0].values()))
        counters = [{key: value for key, value in bank.items() if not key.isdecimal()} for bank in banks]
        self.assertEqual(counters[0], counters[1])
        self.assertEqual({name: counters[0][name] for name in names}, {name: COUNTS["transfer"] for name in names})
        jobs = {f"{name} {number}": 1 for name in names for number in range(COUNTS["put"])}
        self.assertEqual(self.entries("sent"), jobs)
        history, noted = self.grid.mcomp("log", "read", "history").stdout.decode().splitlines(), self.entries("noted")
        self.assertLessEqual(set(history), set(jobs))
        self.assertEqual((len(set(history)), len(history) + noted.pop("unlogged", 0)), (len(history), len(jobs)))
        self.assertEqual(noted, {name: COUNTS["put"] for name in names})

    @case.only_in_full_runs
    def test_one_copy(self) -> None:
        def kill(node: int) -> None:
            grid.kill(node)
            grid.start(node)

        with Grid(nodes=2, segment_size="32MiB") as grid:
            self.run_all(grid, kill)

    def test_two_copies(self) -> None:
        def take_over(node: int) -> None:
            lose(grid, node, random.choice(["SIGKILL", "SIGSTOP"]))
            bring_back(grid, node)

        with ReplicatedGrid(segment_size="32MiB") as grid:
            self.run_all(grid, take_over)

    @case.only_in_full_runs
    def test_journals(self) -> None:
        def cut_power(node: int) -> None:
            grid.cut_power(node)
            grid.restart_with_power_cuts(node)

        with Journaled(nodes=2, segment_size="32MiB", seed=SEED) as grid:
            self.run_all(grid, cut_power)


if __name__ == "__main__":
    case.main()
