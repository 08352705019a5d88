#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Three machines with two copies of each byte lose power, at any moment, and come back in any order. Each has its own disk. Afterwards, the grid has the newest
snapshot that is whole on any of the disks. Meanwhile, the clocks of the machines step forward and back.

MCOMP_TEST_SEED repeats a run; MCOMP_TEST_SCALE says how many of the rounds are made."""
from __future__ import annotations

import glob
import json
import os
import random
import shutil
import subprocess
import unittest

from lib import case
from lib.clock import SteppingClocks
from lib.grid import program
from lib.snapshots import File
from lib.twofold import Twofold
from lib.waiting import PATIENCE, idle, wait_until

SEED = int(os.environ.get("MCOMP_TEST_SEED") or random.SystemRandom().randrange(1, 1 << 40))
ROUNDS = 20
K = 1 << 20
MACHINES = range(3)
LOST = 4  # StatusResult.restore_state


class Machines(Twofold):
    """Each has its own disk, and its own clock."""

    def __init__(self, clocks: SteppingClocks, **options: object) -> None:
        super().__init__(snapd=True, own_disks=True, segment_size=K, **options)
        self.clocks = clocks.clocks

    def environment_of(self, node: int, side: int) -> dict[str, str]:
        return self.clocks[self.machine_of(node, side)].environment


class Disks:
    """What is in the snapshot folders of all machines."""

    def __init__(self, grid: Twofold) -> None:
        self.grid = grid
        self.damaged: set[str] = set()

    def files(self, machine: int | str = "?") -> list[str]:
        return glob.glob(self.grid.disk(machine, "snapshots/*.mcsnap"))  # type: ignore[arg-type]

    def damage(self, path: str) -> None:
        """A byte of a page, which only reading finds, or the end."""
        with open(path, "r+b") as file:
            if len(self.damaged) % 2:
                file.truncate(os.path.getsize(path) // 2)
            else:
                file.seek(4096 + 200)
                byte = file.read(1)[0]
                file.seek(4096 + 200)
                file.write(bytes([byte ^ 1]))
        self.damaged.add(path)

    def newest(self) -> str:
        """The newest that is whole somewhere, by its number, which is in the name."""
        return max((path for path in self.files() if path not in self.damaged), key=os.path.basename)


class Cuts(unittest.TestCase):
    def setUp(self) -> None:
        self.chance = random.Random(SEED)

    def image(self, grid: Twofold) -> bytes:
        """All bytes; waits for as long as nodes refuse."""
        return grid.mcomp("read", 0, "all", "--raw").stdout

    def start(self, grid: Twofold, *machines: int) -> None:
        grid.start_processes(*[process for machine in machines for process in grid.processes_of(machine)])

    def snapshot(self, grid: Twofold, disks: Disks) -> str:
        """Change some bytes on each node, and take one. Returns the name of the file."""
        before = max((os.path.basename(path) for path in disks.files()), default="")
        for node in range(grid.nodes):
            grid.mcomp("write", node * K + self.chance.randrange(K - 8), stdin=self.chance.randbytes(8))
        name = json.loads(grid.mcomp("snapshot", "now", "--json").stdout)["file"]
        self.assertGreater(name, before, "a snapshot has a lower number than an older one, perhaps on another disk")
        return name

    def scatter(self, disks: Disks, name: str) -> None:
        """The file is left on some disks only, as if retention had removed the others, or they had never had it; and some are damaged."""
        holder = disks.files()[[os.path.basename(path) for path in disks.files()].index(name)]
        content = disks.grid.path(name)
        shutil.copy(holder, content)
        having = self.chance.sample(MACHINES, self.chance.randrange(1, 4))
        for machine in MACHINES:
            path = disks.grid.disk(machine, f"snapshots/{name}")
            if machine in having:
                os.makedirs(os.path.dirname(path), exist_ok=True)
                shutil.copy(content, path)
                if self.chance.random() < .2:
                    disks.damage(path)
            elif os.path.exists(path):
                os.unlink(path)
        os.unlink(content)

    def come_back(self, grid: Twofold) -> list[int]:
        order = self.chance.sample(MACHINES, len(MACHINES))
        for machine in order:
            self.start(grid, machine)
            idle(self.chance.choice((0, .05, .5, 3)) * self.chance.random())
        return order

    def cut_power_in_the_middle(self, grid: Twofold, disks: Disks) -> list[str]:
        """Of nothing, of a snapshot, or of a restore of any file. Returns which files the grid may come back with."""
        older = self.chance.choice([path for path in disks.files() if path not in disks.damaged])
        command = self.chance.choice((["status"], ["snapshot", "now"], ["snapshot", "restore", "--yes", older]))
        with subprocess.Popen([program("mcomp"), "-c", grid.config, "--timeout", PATIENCE, *command], stdout=subprocess.DEVNULL,
                              stderr=subprocess.DEVNULL) as process:
            idle(self.chance.random() * .3)
            done = process.poll() == 0
            grid.cut_power(*MACHINES)
            process.kill()
        if "restore" not in command:
            return [disks.newest()]
        return [older] if done else [disks.newest(), older]  # some nodes may have served it already

    def test_the_newest_snapshot_on_any_disk_comes_back(self) -> None:
        rounds = case.scale(ROUNDS, 3)
        with SteppingClocks(len(MACHINES), SEED) as clocks, Machines(clocks, snapshot="interval = 0  keep = 1000  copies = 1") as grid:
            disks = Disks(grid)
            for number in range(rounds):
                for _ in range(self.chance.randrange(1, 4)):
                    self.scatter(disks, self.snapshot(grid, disks))
                while not set(disks.files()) - disks.damaged:  # one has to be whole
                    self.scatter(disks, self.snapshot(grid, disks))
                grid.mcomp("write", 0, "--text", "behind it")
                expected = self.cut_power_in_the_middle(grid, disks)
                orders = [self.come_back(grid)]
                while self.chance.random() < .4:  # and again, wherever the grid is by then
                    idle(self.chance.random() * 2)
                    grid.cut_power(*MACHINES)
                    orders.append(self.come_back(grid))
                print(f"MCOMP_TEST_SEED={SEED}, round {number}: {orders}, {[os.path.relpath(path, grid.directory) for path in expected]}", flush=True)
                self.assertIn(self.image(grid), [File(path).image() for path in expected], "these are other bytes")
                grid.wait_for_two_copies()
                grid.assert_copies_are_equal()
                grid.start_snapshot_processes(*grid.everyone())

    def test_a_machine_that_never_returns_is_replaced(self) -> None:
        with SteppingClocks(len(MACHINES), SEED) as clocks, Machines(clocks) as grid:
            for gone in MACHINES:
                expected = [grid.mcomp("write", node * K, "--text", f"saved {gone}") and f"saved {gone}".encode() for node in range(grid.nodes)]
                grid.mcomp("snapshot", "now")
                newest = max(Disks(grid).files(), key=os.path.basename)
                for machine in MACHINES:  # whichever took it
                    os.makedirs(grid.disk(machine, "snapshots"), exist_ok=True)
                    if not newest.startswith(grid.disk(machine, "")):
                        shutil.copy(newest, grid.disk(machine, "snapshots"))
                grid.cut_power(*MACHINES)
                self.start(grid, *[machine for machine in MACHINES if machine != gone])
                wait_until(lambda: b"which does not answer: start it, or replace its machine" in grid.mcomp("recover", "--timeout", "1s", check=False).stdout)
                for node in range(grid.nodes):
                    self.assertNotEqual(grid.mcomp("read", node * K, 8, "--timeout", "100ms", check=False).returncode, 0)
                for folder in ("snapshots", "state"):
                    shutil.rmtree(grid.disk(gone, folder))
                self.start(grid, gone)
                content = self.image(grid)
                self.assertEqual([content[node * K:node * K + 7] for node in range(grid.nodes)], expected)
                grid.wait_for_two_copies()
                grid.start_snapshot_processes(*grid.everyone())


if __name__ == "__main__":
    case.main()
