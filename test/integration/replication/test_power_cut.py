#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Three machines with two copies, each with its own disk, lose power at random times and restart in random order. The
grid recovers the newest snapshot that is intact on any disk. The machines' clocks step forward and back meanwhile.

MCOMP_TEST_SEED repeats a run. MCOMP_TEST_SCALE sets the fraction of the rounds that run."""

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
from lib.replicated import HOME, SECOND, ReplicatedGrid
from lib.snapshots import File
from lib.waiting import PATIENCE, idle, wait_until

SEED = int(os.environ.get("MCOMP_TEST_SEED") or random.SystemRandom().randrange(1, 1 << 40))
ROUNDS = 20
K = 1 << 20
MACHINES = range(3)
LOST = 4  # StatusResult.restore_state


def round_of(path: str) -> int:
    return int(path.split("-")[-2], 16)


class Machines(ReplicatedGrid):
    """A grid in which each machine has its own disk and its own clock."""

    def __init__(self, clocks: SteppingClocks, **options: object) -> None:
        super().__init__(snapd=True, own_disks=True, segment_size=K, **options)
        self.clocks = clocks.clocks

    def daemon_environment(self, node: int, side: int) -> dict[str, str]:
        return self.clocks[self.machine_of(node, side)].environment


class Disks:
    """The snapshot directories of all machines."""

    def __init__(self, grid: ReplicatedGrid) -> None:
        self.grid = grid
        self.damaged: set[str] = set()
        self.truncated: set[str] = set()  # also in `damaged`; servers do not trust the round numbers of these
        self.abandoned: set[str] = set()

    def files(self, machine: int | str = "?") -> list[str]:
        return glob.glob(self.grid.disk(machine, "snapshots/*.mcsnap"))  # type: ignore[arg-type]

    def damage(self, path: str) -> None:
        """Truncates the file, or flips a bit of page data, which is only noticed when it is read."""
        with open(path, "r+b") as file:
            if len(self.damaged) % 2:
                file.truncate(os.path.getsize(path) // 2)
                self.truncated.add(path)
            else:
                file.seek(4096 + 200)
                byte = file.read(1)[0]
                file.seek(4096 + 200)
                file.write(bytes([byte ^ 1]))
        self.damaged.add(path)

    def abandon_after(self, restored: str) -> None:
        """Records that the grid has gone back to this file. A recovery must not undo that."""
        self.abandoned = {path for path in self.files() if round_of(path) > round_of(restored)}

    def newest(self) -> str:
        """Returns the file with the highest round number, on any disk, that is neither damaged nor abandoned."""
        return max(set(self.files()) - self.damaged - self.abandoned, key=os.path.basename)


class PowerCuts(unittest.TestCase):
    def setUp(self) -> None:
        self.rng = random.Random(SEED)

    def read_image(self, grid: ReplicatedGrid) -> bytes:
        """Reads the whole grid, retrying for as long as nodes refuse."""
        return grid.mcomp("read", 0, "all", "--raw").stdout

    def start(self, grid: ReplicatedGrid, *machines: int) -> None:
        grid.start_processes(*[process for machine in machines for process in grid.processes_of(machine)])

    def wait_for_missing_machine(self, grid: ReplicatedGrid) -> None:
        """Waits until the recovery reports that a machine is missing."""
        wait_until(
            lambda: (
                b"which does not answer: start it, or replace its machine"
                in grid.mcomp("recover", "--timeout", "1s", check=False).stdout
            )
        )

    def snapshot(self, grid: ReplicatedGrid, disks: Disks) -> str:
        """Changes some bytes on each node, takes a snapshot, and returns its file name."""
        before = max(map(round_of, set(disks.files()) - disks.truncated), default=0)
        for node in range(grid.nodes):
            grid.mcomp("write", node * K + self.rng.randrange(K - 8), stdin=self.rng.randbytes(8))
        name = json.loads(grid.mcomp("snapshot", "now", "--json").stdout)["file"]
        self.assertGreater(round_of(name), before, "an older snapshot, perhaps on another disk, ranks as high")
        return name

    def scatter(self, disks: Disks, name: str) -> None:
        """Leaves the file on a random subset of the disks, as retention or missed copies would, and damages some of the
        copies."""
        holder = disks.files()[[os.path.basename(path) for path in disks.files()].index(name)]
        content = disks.grid.path(name)
        shutil.copy(holder, content)
        having = self.rng.sample(MACHINES, self.rng.randrange(1, 4))
        for machine in MACHINES:
            path = disks.grid.disk(machine, f"snapshots/{name}")
            if machine in having:
                os.makedirs(os.path.dirname(path), exist_ok=True)
                shutil.copy(content, path)
                if self.rng.random() < 0.2:
                    disks.damage(path)
            elif os.path.exists(path):
                os.unlink(path)
        os.unlink(content)

    def start_in_random_order(self, grid: ReplicatedGrid) -> list[int]:
        order = self.rng.sample(MACHINES, len(MACHINES))
        for machine in order:
            self.start(grid, machine)
            idle(self.rng.choice((0, 0.05, 0.5, 3)) * self.rng.random())
        return order

    def cut_power_during_a_command(self, grid: ReplicatedGrid, disks: Disks) -> list[str]:
        """Cuts the power during a status request, a snapshot or a restore. Returns the files from which the grid may
        recover."""
        older = self.rng.choice(sorted(set(disks.files()) - disks.damaged))
        command = self.rng.choice((["status"], ["snapshot", "now"], ["snapshot", "restore", "--yes", older]))
        with subprocess.Popen(
            [program("mcomp"), "-c", grid.config, "--timeout", PATIENCE, *command],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        ) as process:
            idle(self.rng.random() * 0.3)
            done = process.poll() == 0
            grid.cut_power(*MACHINES)
            process.kill()
        if "restore" not in command:
            return [disks.newest()]
        return [older] if done else [disks.newest(), older]  # some nodes may already have served the restored data

    def test_newest_snapshot_on_any_disk_is_restored(self) -> None:
        rounds = case.scale(ROUNDS, 3)
        with (
            SteppingClocks(len(MACHINES), SEED) as clocks,
            Machines(clocks, snapshot="interval = 0  keep = 1000  copies = 1") as grid,
        ):
            disks = Disks(grid)
            for number in range(rounds):
                for _ in range(self.rng.randrange(1, 4)):
                    self.scatter(disks, self.snapshot(grid, disks))
                while not set(disks.files()) - disks.damaged:  # at least one file must be intact
                    self.scatter(disks, self.snapshot(grid, disks))
                grid.mcomp("write", 0, "--text", "behind it")
                expected = self.cut_power_during_a_command(grid, disks)
                orders = [self.start_in_random_order(grid)]
                while self.rng.random() < 0.4:  # another cut, at any stage of the recovery
                    idle(self.rng.random() * 2)
                    grid.cut_power(*MACHINES)
                    orders.append(self.start_in_random_order(grid))
                print(
                    f"MCOMP_TEST_SEED={SEED}, round {number}: {orders}, {[os.path.relpath(path, grid.directory) for path in expected]}",
                    flush=True,
                )
                image = self.read_image(grid)
                matches = [path for path in expected if File(path).image() == image]
                self.assertTrue(matches, f"the grid equals none of {expected}")
                disks.abandon_after(matches[0])
                grid.wait_for_two_copies()
                grid.assert_copies_are_equal()
                grid.start_snapshot_processes(*grid.all_processes())

    def test_restore_is_remembered_when_all_roles_change(self) -> None:
        with ReplicatedGrid(snapd=True, own_disks=True, segment_size=K) as grid:
            disks = Disks(grid)
            older = self.snapshot(grid, disks)
            expected = self.read_image(grid)
            self.snapshot(grid, disks)
            grid.mcomp("snapshot", "restore", "--yes", older)
            grid.wait_for_two_copies()
            grid.cut_power(*MACHINES)

            # A primary that returns first, without its memory, hands the node over to its backup.
            homes = [(node, HOME) for node in range(grid.nodes)]
            grid.start_processes(*homes)
            wait_until(lambda: all(os.path.exists(grid.memory(*process)) for process in homes))
            grid.start_processes(*[(node, SECOND) for node in range(grid.nodes)])
            self.assertTrue(self.read_image(grid) == expected, "the abandoned snapshot came back")

            grid.start_snapshot_processes(*grid.all_processes())
            self.snapshot(grid, disks)
            expected = self.read_image(grid)
            grid.cut_power(*MACHINES)
            self.start(grid, *MACHINES)
            self.assertTrue(self.read_image(grid) == expected, "a later snapshot counts as abandoned")

    def test_round_of_a_damaged_snapshot_is_not_reused(self) -> None:
        with ReplicatedGrid(snapd=True, own_disks=True, segment_size=K, snapshot="interval = 0  copies = 1") as grid:
            disks = Disks(grid)
            self.snapshot(grid, disks)
            expected = self.read_image(grid)
            grid.cut_power(*MACHINES)
            self.start(grid, *MACHINES)
            grid.wait_for_two_copies()
            grid.start_snapshot_processes(*grid.all_processes())
            name = self.snapshot(grid, disks)
            grid.cut_power(*MACHINES)

            # No primary sees the file when it starts, as if it were on a machine that has only backups.
            os.rename(disks.newest(), grid.path(name))
            disks.damage(grid.path(name))
            self.start(grid, 1, 2)
            self.wait_for_missing_machine(grid)
            os.renames(grid.path(name), grid.disk(2, f"snapshots/{name}"))
            self.start(grid, 0)
            self.assertTrue(self.read_image(grid) == expected, "the older snapshot did not come back")
            grid.start_snapshot_processes(*grid.all_processes())
            self.assertGreater(round_of(self.snapshot(grid, disks)), round_of(name))

    def test_a_machine_that_never_returns_is_replaced(self) -> None:
        with SteppingClocks(len(MACHINES), SEED) as clocks, Machines(clocks) as grid:
            for lost_machine in MACHINES:
                expected = [
                    grid.mcomp("write", node * K, "--text", f"saved {lost_machine}")
                    and f"saved {lost_machine}".encode()
                    for node in range(grid.nodes)
                ]
                grid.mcomp("snapshot", "now")
                newest = max(Disks(grid).files(), key=os.path.basename)
                for machine in MACHINES:  # any machine may have taken the snapshot
                    os.makedirs(grid.disk(machine, "snapshots"), exist_ok=True)
                    if not newest.startswith(grid.disk(machine, "")):
                        shutil.copy(newest, grid.disk(machine, "snapshots"))
                grid.cut_power(*MACHINES)
                self.start(grid, *[machine for machine in MACHINES if machine != lost_machine])
                self.wait_for_missing_machine(grid)
                for node in range(grid.nodes):
                    self.assertNotEqual(
                        grid.mcomp("read", node * K, 8, "--timeout", "100ms", check=False).returncode, 0
                    )
                for directory in ("snapshots", "state"):
                    shutil.rmtree(grid.disk(lost_machine, directory))
                self.start(grid, lost_machine)
                content = self.read_image(grid)
                self.assertEqual([content[node * K : node * K + 7] for node in range(grid.nodes)], expected)
                grid.wait_for_two_copies()
                grid.start_snapshot_processes(*grid.all_processes())


if __name__ == "__main__":
    case.main()
