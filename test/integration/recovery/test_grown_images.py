#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Snapshots, saved files and past states of a grid with added nodes. They restore into the same grid, into one that has
grown since, and into one that has another number of initial nodes."""

import json
import os
import shutil
import signal
import time
import unittest

from lib import case, growth
from lib.grid import Grid
from lib.journaled import Journaled
from lib.memory_loss import lose_memory
from lib.python_client import mcomp
from lib.snapshots import directory, take
from lib.waiting import PATIENCE_S, wait_until

MIB = 1 << 20
K = 8 * MIB
KEYS = 900


class ImageTestCase(unittest.TestCase):
    def open_grid(self, nodes, added=0, kind=Grid, **options):
        grid = self.enterContext(
            kind(
                migration="full", nodes=nodes, segment_size=K, snapd=True, snapshot="interval = 0 keep = 10", **options
            )
        )
        for _ in range(added):
            grid.add_node()
        return grid

    def connect(self, grid):
        return self.enterContext(mcomp.Grid(grid.config, timeout=PATIENCE_S, strict_names=False))

    def snapshot(self, grid):
        return os.path.join(directory(grid), take(grid)["take_snapshot"]["file"])

    def populate(self, grid):
        """Stores an array on the first node and one on the last, a queue on the last, and a dictionary of several
        parts."""
        client, last = self.connect(grid), grid.nodes - 1
        client.create_region("near", dtype="<u8", shape=(4,), node=0).write(0, b"near")
        client.create_region("far", dtype="<u8", shape=(2, 2), node=last).write(0, b"far")
        client.create_region("jobs/mail", MIB, node=last, alignment=1 << 16)
        client.jobs("mail").put("letter")
        values = client.dict("values")
        values.update({f"key-{number}": growth.ballast(str(number)) for number in range(KEYS)})
        self.assertGreater(len(growth.parts_of(client, "values")), 1)
        return client

    def assert_populated(self, grid):
        client = self.connect(grid)
        self.assertEqual(
            (client.region("near").read(0, 4), client.region("far").read(0, 3), client.region("far").info.shape),
            (b"near", b"far", (2, 2)),
        )
        self.assertIn(b"letter", grid.mcomp("jobs", "list", "mail").stdout)
        self.assertTrue(
            client.dict("values").copy() == {f"key-{number}": growth.ballast(str(number)) for number in range(KEYS)}
        )
        self.assertEqual("mcomp/placeholder" in [region.name for region in client.regions()], grid.added > 0)


class Snapshots(ImageTestCase):
    def test_earlier_snapshot_gives_added_nodes_zeros(self):
        grid = self.open_grid(2)
        client = self.connect(grid)
        client.create_region("near", 8).write(0, b"old")
        before = self.snapshot(grid)
        grid.add_node()
        for restore in (("snapshot", "restore", "--yes", before), ("recover", "--yes", "rewind")):
            client.region("near").write(0, b"new")
            client.create_region("far", 8, node=2).write(0, b"far")
            if "rewind" in restore:
                lose_memory(grid, 0)
                grid.start(0)
            grid.mcomp(*restore)
            self.assertEqual([region.name for region in client.regions()], ["near"])
            self.assertEqual((client.region("near").read(0, 3), client.read(2 * K, K)), (b"old", bytes(K)))

    def test_snapshot_restores_into_grids_with_other_initial_nodes(self):
        grid = self.open_grid(2, added=1)
        self.populate(grid)
        path = self.snapshot(grid)
        shown = json.loads(grid.mcomp("snapshot", "show", "--json", path).stdout)
        self.assertEqual((shown["nodes"], shown["initial_nodes"]), (3, 2))
        self.assertEqual(grid.mcomp("snapshot", "read", os.path.basename(path), "far", 3, "--raw").stdout, b"far")
        for nodes, added in ((3, 0), (1, 2), (2, 0)):
            with self.subTest(nodes=nodes):
                other = self.open_grid(nodes, added)
                other.mcomp("snapshot", "restore", "--yes", path)
                self.assert_populated(other)

    def test_snapshot_that_does_not_fit_changes_nothing(self):
        grid = self.open_grid(2)
        self.connect(grid).create_region("obstacle", 4096, at=K - 4096)
        path = self.snapshot(grid)
        other = self.open_grid(1)
        other.mcomp("write", 0, "--text", "kept")
        self.assertIn(b"or add nodes", other.mcomp("snapshot", "restore", "--yes", path, check=False).stderr)
        other.add_node()
        message = other.mcomp("snapshot", "restore", "--yes", path, check=False).stderr.decode()
        self.assertRegex(message, "needs a grid with nodes = 2 .*obstacle is at the end of node 0.*nothing was changed")
        self.assertEqual(other.mcomp("read", 0, 4, "--raw").stdout, b"kept")

    def test_new_servers_start_from_a_snapshot_with_added_nodes(self):
        grid = self.open_grid(2, added=1)
        self.populate(grid)
        path = shutil.copy(self.snapshot(grid), grid.path("backup.mcsnap"))
        other = self.open_grid(2, start=False, arguments=("--restore", path))
        other.list_node()
        other.start()
        self.assert_populated(other)

    def test_structures_are_restored_by_name_wherever_they_are(self):
        grid = self.open_grid(2, added=1)
        client = self.populate(grid)
        name = os.path.basename(self.snapshot(grid))
        values = client.dict("values")
        values.update({f"key-{number}": growth.ballast("new") for number in range(KEYS - 100, KEYS + 600)})
        client.drop_region("jobs/mail")
        for region in ("dict/values", "jobs/mail"):
            grid.mcomp("snapshot", "restore", "--yes", name, region)
        self.assert_populated(grid)
        client.drop_region("dict/values")
        grid.mcomp("snapshot", "restore", "--yes", name, "dict/values")
        self.assert_populated(grid)


class SavedNames(ImageTestCase):
    def test_surviving_regions_keep_their_names_when_the_directory_starts_empty(self):
        grid = self.open_grid(3, added=1)
        client = self.connect(grid)
        for node in range(4):
            client.create_region(f"on-{node}", 8, node=node).write(0, b"kept")
        client.create_region("dict/whole", MIB, node=1, alignment=1 << 16)
        client.dict("whole")["key"] = "kept"
        grid.kill(2, signal.SIGTERM)
        grid.start(2)
        lose_memory(grid, 0, 2)
        grid.start(0, 2)
        grid.mcomp("recover", "--yes", "empty")
        client = self.connect(grid)
        names = {region.name for region in client.regions()}
        self.assertEqual(names, {"on-1", "on-3", "dict/whole", "mcomp/placeholder"})
        self.assertEqual((client.region("on-3").read(0, 4), client.dict("whole")["key"]), (b"kept", "kept"))


class SavedFiles(ImageTestCase):
    def test_saved_grid_loads_into_grids_with_any_initial_nodes(self):
        grid = self.open_grid(2, added=1)
        self.populate(grid)
        path = grid.path("grid.bin")
        wait_until(
            lambda: b"meanwhile" not in grid.mcomp("save", 0, "all", path, check=False).stderr,
            what="a save without a migration",
        )
        with open(path, "rb") as file:
            image = file.read()
        self.assertEqual(
            (len(image), image[-4096:][:8], image[2 * K - 4096 : 2 * K]), (3 * K, b"mcompdir", bytes(4096))
        )
        for nodes, added in ((2, 1), (3, 0), (4, 0), (2, 0)):
            with self.subTest(nodes=nodes):
                other = self.open_grid(nodes, added)
                other.mcomp("load", path, 0)
                self.assert_populated(other)


class Journals(ImageTestCase):
    def read_at(self, grid, time_ns, *place):
        return grid.mcomp("snapshot", "read", f"@{time_ns}", *place, "--raw", check=False).stdout

    def wait_for_moment(self, grid, expected, *place):
        """Returns a time at which the journals show these bytes."""

        def probe():
            now_ns = time.time_ns()
            done = grid.mcomp("snapshot", "read", f"@{now_ns}", *place, "--raw", check=False)
            return done.stdout == expected and b"older than" not in done.stderr and now_ns

        return wait_until(probe, what=f"a moment with {expected}")

    def test_added_node_has_zeros_before_it_joined(self):
        for nodes in (2, 1):
            with self.subTest(nodes=nodes):
                grid = self.open_grid(nodes, kind=Journaled)
                client = self.connect(grid)
                client.create_region("near", 8).write(0, b"old")
                before_ns = self.wait_for_moment(grid, b"old", "near", 3)
                grid.add_node()
                client.region("near").write(0, b"new")
                far = client.create_region("far", 8, node=nodes)
                far.write(0, b"far")
                after_ns = self.wait_for_moment(grid, b"far", "far", 3)
                self.assertEqual(self.read_at(grid, before_ns, far.address(), 3), bytes(3))
                grid.mcomp("snapshot", "restore", "--yes", f"@{before_ns}")
                self.assertEqual((client.region("near").read(0, 3), client.read(nodes * K, 3)), (b"old", bytes(3)))
                grid.mcomp("snapshot", "restore", "--yes", f"@{after_ns}")
                self.assertEqual((client.region("near").read(0, 3), client.region("far").read(0, 3)), (b"new", b"far"))

    def test_power_cut_before_the_added_node_has_a_mark(self):
        grid = self.open_grid(2, kind=Journaled, root='journal = "1s"\non_loss = "ask"')
        client = self.connect(grid)
        client.create_region("near", 8).write(0, b"old")
        self.wait_for_moment(grid, b"old", "near", 3)
        node = grid.list_node()
        for old in range(node):
            grid.kill_snapd(old)  # No mark is written from now on.
        grid.snapd = False
        grid.write_config()
        grid.start_added(node)
        grid.wait_until_joined(node)
        grid.mcomp("write", node * K, "--text", "far")
        grid.cut_power(0, 1, 2)
        grid.start()
        self.assertEqual((client.region("near").read(0, 3), self.connect(grid).read(node * K, 3)), (b"old", bytes(3)))
        grid.cut_power(0, 1, 2)  # The rollback is in the journal, too.
        grid.start()
        self.assertEqual(self.connect(grid).read(node * K, 3), bytes(3))


if __name__ == "__main__":
    case.main()
