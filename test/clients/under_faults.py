#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Runs caches, limiters, sessions, logs and jobs in four languages while servers and workers are killed. Each job must
be done exactly once, all counters must be right, no session may be stale, and each log must have all entries once and
in order.

Each program in the directory `under_faults` is called with a task, a name and a number, and fails if it reads a wrong
value.

usage: under_faults.py, or by hand: MCOMP_ROUNDS=20 MCOMP_FAULTS=100 MCOMP_SEED=7 under_faults.py -k two_copies"""

from __future__ import annotations

import os
import random
import subprocess
import unittest
from collections import Counter
from collections.abc import Callable

from grid_host import bring_back, lose
from languages import environment, programs

from lib import case
from lib.grid import Grid, program
from lib.replicated import ReplicatedGrid
from lib.waiting import wait_until

ROUNDS = int(os.environ.get("MCOMP_ROUNDS", "1"))
FAULTS = int(os.environ.get("MCOMP_FAULTS", "3"))  # faults per round
SEED = int(os.environ.get("MCOMP_SEED", "1"))
COUNTS = {"cache": 600, "limiter": 100, "sessions": 200, "log": 200, "put": 100}


class UnderFaults(unittest.TestCase):
    def setUp(self) -> None:
        self.commands = {**programs("under_faults"), "c": [program("under_faults")]}
        self.random = random.Random(SEED)
        self.outputs: list[str] = []
        self.faults = 0

    def start(self, language: str, task: str, name: str = "-") -> subprocess.Popen[bytes]:
        self.outputs.append(self.grid.path(f"{task}-{len(self.outputs)}.out"))
        with open(self.outputs[-1], "wb") as output:
            process = subprocess.Popen(
                [*self.commands[language], task, name, str(COUNTS.get(task, 0))],
                env=environment(self.grid.config),
                stdout=output,
            )
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process

    def lines(self, begin: str) -> Counter[str]:
        """Count the programs' output lines that have the given prefix."""
        found: Counter[str] = Counter()
        for path in self.outputs:
            with open(path, encoding="utf-8") as file:
                found.update(line.strip() for line in file if line.startswith(begin))
        return found

    def run_all(self, grid: Grid, fail: Callable[[int], None]) -> None:
        """Run the clients of all languages under faults. `fail` injects a fault into a node and lets it recover."""
        self.grid = grid
        workers = {language: self.start(language, "work") for language in self.commands}
        for number in range(ROUNDS):
            programs_now = [
                self.start(language, task, f"{language}-{number}") for language in self.commands for task in COUNTS
            ]
            for _ in range(FAULTS):
                if all(process.poll() is not None for process in programs_now):
                    break
                fail(self.random.randrange(grid.nodes))
                language = self.random.choice(list(workers))
                workers[language].kill()
                workers[language].wait()
                workers[language] = self.start(language, "work")
                self.faults += 1
            self.assertEqual([process.wait() for process in programs_now], [0] * len(programs_now))
        self.assertGreater(self.faults, 0)
        wait_until(
            lambda: grid.mcomp("jobs", "status", "mails").stdout.startswith(b"0 waiting, 0 delayed, 0 taken"),
            what="all jobs to be done",
        )
        for worker in workers.values():
            self.assertIsNone(worker.poll())
            worker.kill()
            worker.wait()
        self.check()

    def check(self) -> None:
        """Check the final state."""
        languages = len(self.commands)
        self.assertEqual(
            self.grid.mcomp("dict", "get", "sessions", "visits").stdout,
            b"%d\n" % (languages * ROUNDS * COUNTS["sessions"]),
        )
        self.assertEqual(self.lines("allowed"), {"allowed": 100})
        orders = self.grid.mcomp("log", "read", "orders").stdout.decode().splitlines()
        for writer in (f"{language}-{number}" for language in self.commands for number in range(ROUNDS)):
            self.assertEqual(
                [line for line in orders if line.startswith(f"{writer} ")],
                [f"{writer} {number}" for number in range(COUNTS["log"])],
            )
        jobs = {
            f"{language}-{number} {mail}"
            for language in self.commands
            for number in range(ROUNDS)
            for mail in range(COUNTS["put"])
        }
        sent = dict(line.split("\t") for line in self.grid.mcomp("dict", "list", "sent").stdout.decode().splitlines())
        self.assertEqual(set(sent), jobs)
        done = self.lines("done ")
        self.assertEqual([line for line, times in done.items() if times > 1 or line[5:] not in jobs], [])
        # a worker may be killed after finishing a job but before printing its line
        self.assertGreaterEqual(len(done), len(jobs) - self.faults)

    @case.only_in_full_runs
    def test_one_copy(self) -> None:
        def kill(node: int) -> None:
            grid.kill(node)
            grid.start(node)

        with Grid(nodes=2, segment_size="32MiB") as grid:
            self.run_all(grid, kill)

    def test_two_copies(self) -> None:
        def take_over(node: int) -> None:
            lose(grid, node, self.random.choice(["SIGKILL", "SIGSTOP"]))
            bring_back(grid, node)

        with ReplicatedGrid(segment_size="32MiB") as grid:
            self.run_all(grid, take_over)


if __name__ == "__main__":
    case.main()
