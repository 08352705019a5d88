#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""An idle grid finds and replaces damaged and missing copies of labeled snapshots, and reports labels that have none."""

import json
import shutil
import unittest
from pathlib import Path

from integration.snapshot.test_copies import machines
from integration.snapshot.test_labels import call, take
from lib import case
from lib.differentials import flip_byte
from lib.python_client import mcomp
from lib.snapshots import HEADER_BYTES, File
from lib.waiting import PATIENCE_S, wait_until

IN_FIRST_CHUNK = HEADER_BYTES + 1000
IN_SECOND_CHUNK = HEADER_BYTES + 150_000


class LabelRepair(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.grid = cls.enterClassContext(machines(3, 'interval = 0 full_interval = "200ms" keep = 1'))
        cls.grid.fill(b"data")

    def setUp(self):
        self.name = take(self.grid, "best")
        take(self.grid)  # the labeled file is not the newest one
        self.paths = [Path(self.grid.snapshot_directory(node), self.name) for node in range(3)]
        self.image = File(self.paths[0]).image()

    def wait_for_replacement(self, path, inode):
        wait_until(lambda: path.stat().st_ino != inode, what="an intact copy")  # stat() fails if it was deleted
        self.assertTrue(File(path).image() == self.image)

    def stop(self):
        for node in range(3):
            self.grid.kill_snapd(node)

    def start(self):
        for node in range(3):
            self.grid.start_machine(node)

    def remove_spare_copy(self):
        """On a slow machine, node 2 may have stepped in for one that did not respond."""
        self.paths[2].unlink(missing_ok=True)

    def wait_for_finding(self, text):
        def has_finding():
            doctor = self.grid.mcomp("doctor", check=False)
            return text in doctor.stdout.decode() and doctor.returncode == 1

        wait_until(has_finding, what=f"the doctor to report: {text}")

    def test_damaged_copies_are_replaced(self):
        for node, offset in ((0, IN_FIRST_CHUNK), (1, IN_FIRST_CHUNK), (1, 0)):
            with self.paths[node].open("rb"):  # keeps the inode from being reused
                call(self.grid, "pull_file", node, name=self.name, header=True)  # the process keeps the file open
                inode = self.paths[node].stat().st_ino
                flip_byte(self.paths[node], offset)
                self.wait_for_replacement(self.paths[node], inode)
            self.assertEqual(call(self.grid, "pull_file", node, name=self.name)["status"], "OK")

    def test_missing_copies_are_replaced(self):
        def find_copies():
            return [path for path in self.paths if path.exists()]

        for _ in range(2):
            wait_until(lambda: len(find_copies()) >= 2, what="two copies")
            for path in find_copies()[:-1]:
                path.unlink()
        wait_until(lambda: len(find_copies()) >= 2, what="two copies")
        self.assertTrue(all(File(path).image() == self.image for path in find_copies()))

    def test_two_damaged_copies_are_combined(self):
        self.stop()
        self.remove_spare_copy()
        shutil.copy(self.paths[1], self.paths[0])  # with the same order of chunks
        inodes = [path.stat().st_ino for path in self.paths[:2]]
        flip_byte(self.paths[0], IN_FIRST_CHUNK)
        flip_byte(self.paths[1], IN_SECOND_CHUNK)
        self.start()
        for path, inode in zip(self.paths, inodes):
            self.wait_for_replacement(path, inode)

    def test_a_label_without_an_intact_file_is_reported_until_it_is_deleted(self):
        self.stop()
        self.remove_spare_copy()
        flip_byte(self.paths[1], IN_FIRST_CHUNK)
        damaged = self.paths[1].read_bytes()
        self.paths[0].write_bytes(damaged)
        self.start()
        self.wait_for_finding(f"the label best has no intact file: all copies of {self.name} are damaged")
        self.assertEqual([path.read_bytes() == damaged for path in self.paths[:2]], [True, True])

        for path in self.paths[:2]:
            path.unlink()
        self.wait_for_finding(f"the label best has lost its file: no node has {self.name}")
        self.assertIn(f"label best is {self.name}\n", self.grid.mcomp("snapshot", "list").stdout.decode())
        entry = json.loads(self.grid.mcomp("--json", "snapshot", "list").stdout)[-1]
        self.assertEqual(
            [entry[key] for key in ("file", "labels", "missing", "sound", "nodes")],
            [self.name, ["best"], True, False, []],
        )
        with mcomp.Grid(self.grid.config, timeout=PATIENCE_S) as grid:
            file = grid.snapshots()[-1]
            self.assertEqual((file.name, file.labels, file.nodes, file.header), (self.name, ("best",), (), None))
        self.grid.mcomp("snapshot", "unlabel", "best")
        self.assertNotIn(b"label best", self.grid.mcomp("doctor", check=False).stdout)
        self.assertNotIn(b"label best", self.grid.mcomp("snapshot", "list").stdout)


if __name__ == "__main__":
    case.main()
