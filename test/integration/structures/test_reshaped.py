#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Dictionaries and queues in a grid that is resized to more or fewer nodes. Each region ends up on a single node again,
with all its data.

MCOMP_ENTRIES=1000000 runs the tests with more entries."""

from __future__ import annotations

import json
import os
import unittest

from lib import case
from lib.grid import Grid
from lib.python_client import mcomp
from lib.snapshots import take
from lib.waiting import PATIENCE_S

MIB = 1 << 20
ENTRIES = int(os.environ.get("MCOMP_ENTRIES", "10000"))
SCALE = max(1, ENTRIES // 10000)  # multiplies all sizes
JOBS = case.scale(100, least=10)  # each takes a process to put, and one in each shape to take
SHAPES = [(4, 8), (3, 12), (1, 32), (8, 5)]  # (nodes, MiB per node)


class Resizing(unittest.TestCase):
    def setUp(self) -> None:
        self.grid = self.enterContext(Grid(nodes=2, segment_size=f"{16 * SCALE}MiB", snapd=True))
        for name, at, size in (
            ("dict/first", 6, 4),
            ("dict/second", 10, 4),
            ("jobs/mails", 14, 2),
            ("dict/third", 23, 2),
        ):
            self.grid.mcomp("region", "create", name, size * SCALE * MIB, "--at", at * SCALE * MIB)
        self.grid.mcomp("write", 16 * SCALE * MIB, "--text", "data without a name")
        self.grid.mcomp("dict", "create", "spread", 2 * SCALE * MIB, "--nodes", "all")
        self.entries = [
            f'{{"key": "user {number}", "value": {{"id": {number}, "cart": [{number % 7}]}}}}'
            for number in range(ENTRIES)
        ]
        for name, part in (
            ("first", self.entries),
            ("second", self.entries[:100]),
            ("third", self.entries[:1000]),
            ("spread", self.entries),
        ):
            self.grid.mcomp("dict", "load", name, "-", stdin="\n".join(part).encode())
        for number in range(JOBS):
            self.grid.mcomp("jobs", "put", "mails", number)

    def assert_intact(self, grid: Grid, moved: bool) -> None:
        """Asserts that no data is lost, and that every structure is usable."""
        regions = {
            region["name"]: region for region in json.loads(grid.mcomp("--json", "region", "list").stdout)["regions"]
        }
        self.assertEqual([region["nodes"] for region in regions.values() if len(region["nodes"]) != 1], [])
        self.assertEqual(regions["dict/first"]["address"] != 6 * SCALE * MIB, moved)
        for name, part in (
            ("first", self.entries),
            ("second", self.entries[:100]),
            ("third", self.entries[:1000]),
            ("spread", self.entries),
        ):
            self.assertEqual(sorted(grid.mcomp("dict", "save", name, "-").stdout.decode().splitlines()), sorted(part))
        self.assertEqual(
            [grid.mcomp("jobs", "take", "mails").stdout.decode().strip() for _ in range(JOBS)],
            [str(number) for number in range(JOBS)],
        )
        grid.mcomp("dict", "load", "first", "-", stdin=b'{"key": "new", "value": 1}')
        self.assertEqual(grid.mcomp("dict", "get", "first", "new").stdout, b"1\n")
        self.assertEqual(grid.mcomp("read", 16 * SCALE * MIB, 19, "--raw").stdout, b"data without a name")
        self.assertNotIn("extends", grid.mcomp("doctor", check=False).stdout.decode())

    @case.only_in_full_runs
    def test_snapshot(self) -> None:
        file = os.path.join(self.grid.path("snapshots"), take(self.grid)["take_snapshot"]["file"])
        for nodes, size in SHAPES:
            with self.subTest(nodes=nodes, size=size), Grid(nodes=nodes, segment_size=f"{size * SCALE}MiB") as grid:
                grid.mcomp("snapshot", "restore", "--yes", file)
                self.assert_intact(grid, moved=size == 8)
        with Grid(nodes=4, segment_size=f"{8 * SCALE}MiB", start=False) as grid:
            grid.arguments = [f"--restore={file}"]
            grid.start()
            self.assert_intact(grid, moved=True)

    def test_file(self) -> None:
        file = self.grid.path("grid.bin")
        self.grid.mcomp("save", 0, "all", file)
        for nodes, size in SHAPES:
            with self.subTest(nodes=nodes, size=size), Grid(nodes=nodes, segment_size=f"{size * SCALE}MiB") as grid:
                grid.mcomp("load", file, 0)
                self.assert_intact(grid, moved=size == 8)

    def test_dictionary_that_fits_on_no_node_is_refused(self) -> None:
        file = os.path.join(self.grid.path("snapshots"), take(self.grid)["take_snapshot"]["file"])
        with Grid(nodes=16, segment_size=f"{2 * SCALE}MiB") as grid:
            grid.mcomp("dict", "put", "before", "key", "kept")
            done = grid.mcomp("snapshot", "restore", "--yes", file, check=False)
            self.assertEqual(done.returncode, 1)
            self.assertRegex(
                done.stderr.decode(),
                "needs larger nodes.*dict/(first|second) cannot be used.*fits on none of them; nothing was changed",
            )
            with mcomp.Grid(grid.config, timeout=PATIENCE_S) as client:
                self.assertRaisesRegex(mcomp.FailedPrecondition, "would extend from", client.restore_snapshot, file)
            self.assertIn(b"kept", grid.mcomp("dict", "get", "before", "key").stdout)


if __name__ == "__main__":
    case.main()
