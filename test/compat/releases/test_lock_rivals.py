#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Clients of this version and the last compete for the same lock names, through the events that affect the lock table."""

from __future__ import annotations

import json
import os
import random
import subprocess
import sys
import unittest
from collections.abc import Callable
from dataclasses import dataclass

from lib import case, releases
from lib.grid import Grid
from lib.memory_loss import lose_memory
from lib.pairs import Pairs
from lib.python_client import mcomp
from lib.releases import COMMITS
from lib.snapshots import directory, take
from lib.waiting import PATIENCE_S, wait_until

SEED = int(os.environ.get("MCOMP_TEST_SEED") or random.randrange(1 << 32))
CELLS = 512  # in the lock table of a 1 MiB node


class Rival:
    """A process of lock_program.py."""

    def __init__(self, tree: str, grid: Grid) -> None:
        self.tree = tree
        self.process = subprocess.Popen(
            [
                sys.executable,
                "-B",
                os.path.join(os.path.dirname(__file__), "lock_program.py"),
                grid.config,
                str(PATIENCE_S),
            ],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            env={**os.environ, "PYTHONPATH": os.path.join(tree, "clients", "python")},
        )

    def send(self, verb: str, name: str) -> None:
        print(verb, name, file=self.process.stdin, flush=True)

    def receive(self) -> list[int] | None:
        assert self.process.stdout
        return json.loads(self.process.stdout.readline())

    def kill(self) -> None:
        if self.process.poll() is None:
            self.process.kill()
            self.process.communicate()


@dataclass
class Grant:
    rival: Rival
    address: int
    number: int


class Rivals(unittest.TestCase):
    def setUp(self) -> None:
        print(f"MCOMP_TEST_SEED={SEED}")
        self.random = random.Random(SEED)
        self.grants: dict[str, list[Grant]] = {}  # all that each name has had

    def connect(self, grid: Grid) -> None:
        self.client = self.enterContext(mcomp.Grid(grid.config, timeout=PATIENCE_S))
        self.rivals = [
            Rival(tree, grid) for tree in (releases.TOP, releases.TOP, releases.sources(COMMITS[releases.LAST]))
        ]
        for rival in self.rivals:
            self.addCleanup(rival.kill)

    def fence_passes(self, grant: Grant) -> bool:
        word = (grant.number << 16 | 0xFFFF).to_bytes(8, "little")
        return grant.address < self.client.config.size and self.client.read(grant.address, 8) == word

    def compete(self, name: str, rivals: list[Rival]) -> bool:
        """Lets the rivals request a lock at once, and returns true if one gets it. Only the newest fence may pass."""
        for rival in self.random.sample(rivals, len(rivals)):
            rival.send("take", name)
        won = [Grant(rival, *result) for rival in rivals if (result := rival.receive())]
        self.assertLessEqual(len(won), 1, name)
        grants = self.grants.setdefault(name, [])
        grants += won
        self.assertEqual([grant for grant in grants[:-1] if self.fence_passes(grant)], [], name)
        self.assertTrue(all(map(self.fence_passes, won)), name)
        return bool(won)

    def release(self, name: str) -> None:
        holder = self.grants[name][-1].rival
        holder.send("release", name)
        holder.receive()

    def take_new_names(self) -> None:
        """Takes locks that are in a cell, in an alias, in a region, and wherever a race puts them."""
        new, old = self.rivals[:2], self.rivals[2:]
        for first, later in [(new, []), (new, []), (new, old), (old, new), *[(self.rivals, [])] * 4]:
            name = f"lock-{len(self.grants)}"
            self.assertTrue(self.compete(name, first))
            self.assertFalse(self.compete(name, later))

    def reuse_all_cells(self) -> None:
        for number in range(2 * CELLS):
            self.client.lock(f"other-{number}").release()

    def check_locks_survive(self, event: Callable[[], object]) -> None:
        self.take_new_names()
        event()
        self.reuse_all_cells()
        for name, grants in self.grants.items():
            self.assertFalse(self.compete(name, self.rivals), name)
            self.assertTrue(self.fence_passes(grants[-1]), name)
            self.release(name)
        self.take_all_again()

    def take_all_again(self) -> None:
        for name in self.grants:
            first = self.random.choice([self.rivals[:2], self.rivals])
            wait_until(lambda name=name, first=first: self.compete(name, first), what=f"a new holder of {name}")
            self.assertFalse(self.compete(name, self.rivals), name)

    def take_snapshot(self, grid: Grid) -> str:
        """Takes locks before and after a snapshot, and returns its file."""
        self.take_new_names()
        file = os.path.join(directory(grid), take(grid)["take_snapshot"]["file"])
        self.take_new_names()
        return file

    def test_kills_and_drops(self) -> None:
        grid = self.enterContext(Grid(nodes=2))
        self.connect(grid)
        self.check_locks_survive(lambda: (grid.kill(1), grid.start(1)))
        self.take_new_names()
        for name in self.grants:
            self.client.drop_region(name)
        self.take_all_again()
        for rival in self.rivals:
            rival.kill()
        self.connect(grid)
        self.take_all_again()

    def test_takeovers(self) -> None:
        grid = self.enterContext(Pairs(nodes=3))
        self.connect(grid)
        self.check_locks_survive(lambda: grid.lose(2))
        grid.start(2)
        grid.wait_for_copies()
        self.check_locks_survive(lambda: grid.kill_second(2))

    def test_restore_and_recoveries(self) -> None:
        grid = self.enterContext(Grid(nodes=2, snapd=True))
        self.connect(grid)
        grid.mcomp("snapshot", "restore", "--yes", self.take_snapshot(grid))
        self.take_all_again()
        for choice in ("snapshot", "empty"):
            self.take_snapshot(grid)
            self.client.write(1 << 19, b"changed")  # or the node would recover by itself
            lose_memory(grid, 1)
            grid.start(1)
            grid.start_snapd(1)
            grid.mcomp("recover", "--yes", choice)
            self.take_all_again()

    def test_restores_into_other_shapes(self) -> None:
        grid = self.enterContext(Grid(nodes=2, snapd=True))
        self.connect(grid)
        for nodes, size in ((3, "1MiB"), (2, "2MiB"), (1, "1MiB")):
            file = self.take_snapshot(grid)
            for rival in self.rivals:
                rival.kill()
            grid = self.enterContext(Grid(nodes=nodes, segment_size=size, snapd=True))
            grid.mcomp("snapshot", "restore", "--yes", file)
            self.connect(grid)
            # as take_new_names() left them in the snapshot
            alias, cell = list(self.grants)[-14], list(self.grants)[-16]
            for name in (alias, cell):
                self.assertTrue(self.compete(name, self.rivals[2:]))
            self.reuse_all_cells()
            for name in (alias, cell):
                self.assertTrue(self.fence_passes(self.grants[name][-1]))
                self.release(name)
            self.take_all_again()


if __name__ == "__main__":
    case.main()
