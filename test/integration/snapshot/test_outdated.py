#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""An abandoned or stale snapshot does not pass for a backup, and a damaged copy does not hide an intact one."""

from __future__ import annotations

import json
import os
import random
import shutil
import signal
import unittest
from pathlib import Path

from lib import case
from lib.grid import Grid
from lib.memory_loss import lose_memory
from lib.python_client import mcomp
from lib.snapshots import directory, take
from lib.waiting import PATIENCE_S, wait_until


def snapshot(grid: Grid) -> str:
    return take(grid)["take_snapshot"]["file"]


class Newest(unittest.TestCase):
    def assert_refused(self, grid: Grid, max_age: str, reason: bytes) -> None:
        done = grid.mcomp("snapshot", "fetch", "--max-age", max_age, "newest", grid.path("refused"), check=False)
        self.assertEqual((done.returncode, os.path.exists(grid.path("refused"))), (1, False))
        self.assertIn(reason, done.stderr)

    def test_abandoned(self) -> None:
        with Grid(snapd=True, snapshot="interval = 0 keep = 9") as grid:
            _, good, spoilt = (snapshot(grid) for _ in range(3))
            grid.mcomp("snapshot", "restore", "--yes", good)
            for command in (("fetch", "newest", "-"), ("restore", "--yes", "newest", 0, 8)):
                done = grid.mcomp("snapshot", *command, check=False)
                self.assertEqual((done.returncode, done.stdout), (1, b""))
                self.assertIn(f"{spoilt} is abandoned".encode(), done.stderr)
            grid.mcomp("snapshot", "fetch", spoilt, "-")
            self.assert_refused(grid, "1h", b"abandoned")
            with mcomp.Grid(grid.config, timeout=PATIENCE_S) as client, self.assertLogs("mcomp", "WARNING") as logs:
                client.fetch_snapshot(spoilt, grid.path("fetched"))
            self.assertIn("is abandoned", logs.output[0])
            snapshot(grid)
            self.assertEqual(grid.mcomp("snapshot", "fetch", "--max-age", "1h", "newest", "-").stderr, b"")
            listed = json.loads(grid.mcomp("--json", "snapshot", "list").stdout)
            self.assertEqual([file["file"] for file in listed if file.get("abandoned")], [spoilt])
            self.assertRegex(grid.mcomp("snapshot", "list").stdout.decode(), f"{spoilt} +abandoned")

    def test_a_missing_directory_for_backups_is_refused(self) -> None:
        with Grid(snapd=True) as grid:
            snapshot(grid)
            for name, is_refused in ("backup", False), ("backup", True), ("a.mcsnap", False), ("a.mcsnap", False):
                done = grid.mcomp("snapshot", "fetch", "newest", grid.path(name), check=False)
                self.assertEqual((done.returncode, b"an existing directory" in done.stderr), (is_refused, is_refused))

    def test_max_age_of_zero_is_refused(self) -> None:
        with Grid(snapd=True, start=False) as grid:
            self.assertEqual(grid.mcomp("snapshot", "fetch", "--max-age", "0", "newest", check=False).returncode, 2)

    def test_replaced_file_is_not_open_to_all(self) -> None:
        with Grid(snapd=True) as grid:
            name, path = snapshot(grid), grid.path("fetched.mcsnap")
            grid.mcomp("snapshot", "fetch", name, path)
            for before, after in (0o644, 0o600), (0o640, 0o640):
                os.chmod(path, before)
                grid.mcomp("snapshot", "fetch", name, path)
                self.assertEqual(os.stat(path).st_mode & 0o777, after)

    def test_stale(self) -> None:
        with Grid(snapd=True, snapshot='interval = "100ms"') as grid:
            snapshot(grid)
            grid.kill()
            wait_until(
                lambda: (
                    b"although one is due every" in grid.mcomp("snapshot", "fetch", "newest", "-", check=False).stderr
                ),
                what="a warning",
            )
            self.assert_refused(grid, "100ms", b"old, and the limit is")


class OtherGrid(unittest.TestCase):
    def test_restoring_a_part_warns(self) -> None:
        with Grid(snapd=True) as staging, Grid() as production:
            restore = ("snapshot", "restore", "--yes", os.path.join(directory(staging), snapshot(staging)), 0, 8)
            warning = f"from grid {staging.name}, but the target is grid {production.name}"
            self.assertIn(warning, production.mcomp(*restore).stderr.decode())
            self.assertNotIn(b"warning", staging.mcomp(*restore).stderr)


class DamagedBase(unittest.TestCase):
    def test_rewind_uses_the_copy_of_another_node(self) -> None:
        options = 'interval = "200ms" full_interval = "1h" keep = 1000 keep_hourly = 0 keep_daily = 0'
        with Grid(nodes=3, snapd=True, snapshot=options) as grid:
            data = random.Random(1).randbytes(512 << 10)
            grid.mcomp("write", 0, stdin=data)
            base = Path(directory(grid), snapshot(grid))
            wait_until(lambda: any(file > base for file in base.parent.glob("*.mcdiff")), what="a differential")
            for node in range(3):
                grid.kill_snapd(node, signal.SIGTERM)  # A kill could leave a capture open, which delays restores.
            shutil.copytree(base.parent, grid.path("copies"))
            with base.open("r+b") as file:
                file.seek(len(data) // 2)
                file.write(b"damage")
            grid.mcomp("write", 0, stdin=b"newer")
            grid.write_config(snapshot=f'directory = "{grid.path("copies")}"')
            lose_memory(grid, 1)
            grid.start(1)
            self.assertIn(b"trying the copy of node 1", grid.mcomp("recover", "--yes", "rewind").stderr)
            self.assertTrue(grid.mcomp("read", 0, len(data), "--raw").stdout == data)


if __name__ == "__main__":
    case.main()
