#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""A grid between a restore, a reset or a resize and its next snapshot."""

from __future__ import annotations

import functools
import json
import os
import subprocess
import unittest
from pathlib import Path

from lib import case
from lib.grid import Grid
from lib.memory_loss import lose_memory, start_on_new_machine
from lib.python_client import mcomp
from lib.replicated import ReplicatedGrid
from lib.snapshots import directory, repeat_if_late, take
from lib.stalls import Late
from lib.waiting import PATIENCE_S, wait_until

K = 1 << 20


def read_image(grid: Grid) -> bytes:
    return grid.mcomp("read", 0, "all", "--raw").stdout


def snapshot(grid: Grid) -> str:
    response = take(grid)
    assert response["status"] == "OK", response
    return os.path.join(directory(grid), response["take_snapshot"]["file"])


def restore(grid: Grid, *command: str) -> subprocess.CompletedProcess[bytes]:
    """Raises Late if the snapshot that follows the restore has failed."""
    done = grid.mcomp(*command)
    if b"has not completed" in done.stderr:
        raise Late(done.stderr.decode())
    return done


def fill(grid: Grid, text: bytes) -> bytes:
    """Writes the text to every node, and returns the expected contents of the grid."""
    for node in range(grid.nodes):
        grid.mcomp("write", node * K, stdin=text)
    return text.ljust(K, b"\0") * grid.nodes


class BeforeNextSnapshot(unittest.TestCase):
    def test_restore_of_a_backup_takes_a_snapshot_if_the_grid_takes_periodic_ones(self) -> None:
        with (
            Grid(nodes=2, segment_size=K, snapd=True) as source,
            Grid(nodes=2, segment_size=K, snapd=True, snapshot='interval = "24h"') as grid,
        ):
            for text, options in (b"first", ()), (b"second", ("--json",)):
                expected = fill(source, text)
                command = (*options, "snapshot", "restore", "--yes", snapshot(source))
                done = repeat_if_late(functools.partial(restore, grid, *command))
                self.assertEqual(done.stderr, b"")
                if options:
                    self.assertEqual(json.loads(done.stdout)["nodes"], 2)
                else:
                    self.assertIn(b"saved the restored data as the snapshot", done.stdout)
                lose_memory(grid, 0, 1)
                grid.start()
                wait_until(lambda: grid.mcomp("status", check=False).returncode == 0, what="the automatic recovery")
                self.assertEqual(read_image(grid), expected)
                grid.start_snapd()

    def test_leader_saves_what_a_library_has_restored(self) -> None:
        with (
            Grid(nodes=2, segment_size=K, snapd=True) as source,
            Grid(nodes=2, segment_size=K, snapd=True, snapshot='interval = "24h"') as grid,
        ):
            expected = fill(source, b"from elsewhere")
            with mcomp.Grid(grid.config, timeout=PATIENCE_S) as client:
                client.restore_snapshot(Path(snapshot(source)))
            wait_until(lambda: list(Path(directory(grid)).glob("*.mcsnap")), what="a snapshot")
            lose_memory(grid, 0, 1)
            grid.start()
            wait_until(lambda: grid.mcomp("status", check=False).returncode == 0, what="the automatic recovery")
            self.assertEqual(read_image(grid), expected)

    def test_restore_of_a_nodes_own_file_deletes_no_snapshot(self) -> None:
        with Grid(nodes=2, segment_size=K, snapd=True, snapshot='interval = "24h"  keep = 2') as grid:
            expected = fill(grid, b"older")
            older = snapshot(grid)
            fill(grid, b"newer")
            newer = snapshot(grid)
            for path in older, newer, older:
                self.assertEqual(grid.mcomp("snapshot", "restore", "--yes", path).stderr, b"")
            self.assertTrue(os.path.exists(older) and os.path.exists(newer))
            lose_memory(grid, 0, 1)
            grid.start()
            wait_until(lambda: grid.mcomp("status", check=False).returncode == 0, what="the automatic recovery")
            self.assertEqual(read_image(grid), expected)

    def test_grid_restored_from_a_backup_does_not_start_empty(self) -> None:
        with Grid(nodes=2, segment_size=K, snapd=True) as source, Grid(nodes=2, segment_size=K, snapd=True) as grid:
            expected = fill(source, b"backup")
            backup = snapshot(source)
            for _ in range(2):
                self.assertIn(b"run 'mcomp snapshot now'", grid.mcomp("snapshot", "restore", "--yes", backup).stderr)
                self.assertEqual(read_image(grid), expected)
                lose_memory(grid, 0, 1)
                grid.start()
                wait_until(lambda: grid.mcomp("status", check=False).stderr.count(b"the data came from a restore") == 2)
            grid.mcomp("recover", "--yes", "empty")
            self.assertEqual(read_image(grid), bytes(2 * K))
            grid.start_snapd()
            expected = fill(grid, b"later")
            snapshot(grid)
            lose_memory(grid, 0, 1)
            grid.start()
            self.assertEqual(read_image(grid), expected)

    def assert_snapshots_are_abandoned(self, grid: Grid) -> None:
        read = ("--timeout", "1s", "read", 0, 8)
        wait_until(lambda: b"a restore or reset has abandoned" in grid.mcomp(*read, check=False).stderr)

    def test_snapshot_from_before_a_reset_is_restored_only_by_name(self) -> None:
        with Grid(nodes=1, segment_size=K, snapd=True) as grid:
            old = fill(grid, b"old")
            file = snapshot(grid)
            for size in K, 2 * K:  # also after a resize, and after the file was chosen once
                grid.kill_snapd(0)
                grid.kill(0)
                self.assertEqual(grid.run("--reset").returncode, 0)
                grid.write_config(segment_size=size)
                grid.start()
                lose_memory(grid, 0)
                grid.start()
                self.assert_snapshots_are_abandoned(grid)
                grid.mcomp("snapshot", "restore", "--yes", file)
                lose_memory(grid, 0)
                grid.start()
                self.assertEqual(read_image(grid)[:K], old)
                grid.start_snapd()

    def test_doctor_does_not_count_an_abandoned_snapshot(self) -> None:
        with Grid(nodes=1, segment_size=K, snapd=True) as grid:
            fill(grid, b"old")
            snapshot(grid)
            grid.kill_snapd(0)
            grid.kill(0)
            self.assertEqual(grid.run("--reset").returncode, 0)
            grid.start()
            grid.start_snapd()
            wait_until(lambda: b"has abandoned the last one" in grid.mcomp("doctor", check=False).stdout)
            snapshot(grid)
            self.assertNotIn(b"abandoned", grid.mcomp("doctor", check=False).stdout)

    def test_snapshot_after_a_reset_replaces_the_old_ones(self) -> None:
        with Grid(nodes=1, segment_size=K, snapd=True) as grid:
            fill(grid, b"old")
            for _ in range(2):
                snapshot(grid)
            grid.kill_snapd(0)
            grid.kill(0)
            self.assertEqual(grid.run("--reset").returncode, 0)
            grid.start()
            grid.start_snapd()
            expected = fill(grid, b"new")
            snapshot(grid)
            wait_until(lambda: "awaits_snapshot" not in Path(grid.path(f"state/{grid.name}.0.memory")).read_text())
            lose_memory(grid, 0)
            grid.start()
            self.assertEqual(read_image(grid), expected)

    def test_reset_abandons_snapshots_that_the_node_has_not_seen(self) -> None:
        with Grid(nodes=2, segment_size=K, snapd=True) as grid:
            fill(grid, b"old")
            snapshot(grid)
            lose_memory(grid, 1)
            self.assertEqual(grid.run("--reset", node=1).returncode, 0)
            os.rename(directory(grid), grid.path("elsewhere"))
            grid.start(1)
            lose_memory(grid, 0, 1)
            os.rename(grid.path("elsewhere"), directory(grid))
            grid.start()
            self.assert_snapshots_are_abandoned(grid)

    def test_with_two_copies_only_a_reset_of_both_processes_abandons_snapshots(self) -> None:
        with ReplicatedGrid(segment_size=K, snapd=True) as grid:
            expected = fill(grid, b"old")
            grid.mcomp("snapshot", "now")
            grid.cut_power(0, 1, 2)
            self.assertEqual(grid.run("--second", "--reset", node=1).returncode, 0)
            grid.start_processes(*grid.all_processes())
            self.assertEqual(read_image(grid), expected)
            grid.wait_for_two_copies()
            grid.cut_power(0, 1, 2)
            for side in [], ["--second"]:
                self.assertEqual(grid.run(*side, "--reset", node=1).returncode, 0)
            grid.start_processes(*grid.all_processes())
            self.assert_snapshots_are_abandoned(grid)

    def test_doctor_asks_for_a_snapshot_after_a_resize(self) -> None:
        with Grid(nodes=2, segment_size=2 * K, snapd=True) as grid:
            snapshot(grid)
            for node in range(2):
                grid.kill_snapd(node)
                grid.kill(node)
                self.assertEqual(grid.run("--reset", node=node).returncode, 0)
            grid.write_config(segment_size=K)
            grid.start()
            grid.start_snapd()
            expected = fill(grid, b"resized")
            wait_until(lambda: b"before the grid was resized" in grid.mcomp("doctor", check=False).stdout)
            snapshot(grid)
            self.assertNotIn(b"before the grid was resized", grid.mcomp("doctor", check=False).stdout)
            lose_memory(grid, 1)
            start_on_new_machine(grid, 1)
            self.assertEqual(read_image(grid), expected)


if __name__ == "__main__":
    case.main()
