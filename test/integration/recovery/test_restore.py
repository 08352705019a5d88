#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Servers that start from a snapshot file."""
import os
import random
import shutil
import tempfile
import unittest

from lib import case
from lib.grid import Grid
from lib.snapshots import File, directory, take
from lib.wire import Connection

MIB = 1 << 20
K = MIB + 5 * 4096
CHUNK = 256 << 10


def write(grid, address, data):
    """Through whichever nodes own the bytes."""
    grid.mcomp("write", address, stdin=data)


def image(grid):
    return grid.mcomp("read", 0, "all", "--raw").stdout


class Restore(unittest.TestCase):
    def setUp(self):
        self.folder = tempfile.mkdtemp(prefix="mcomp-test-")
        self.addCleanup(shutil.rmtree, self.folder)

    def snapshot(self, grid, name):
        """Take one and put it where it outlives the grid."""
        answer = take(grid)
        self.assertEqual(answer["status"], "OK", answer["message"])
        return shutil.copy(os.path.join(directory(grid), answer["take_snapshot"]["file"]), os.path.join(self.folder, name))

    def filled(self, grid):
        data = random.Random(7).randbytes(2 * K + 100)
        write(grid, 50, data)
        return bytes(50) + data + bytes(3 * K - len(data) - 50)

    def test_a_lost_grid_comes_back(self):
        with Grid(nodes=3, segment_size=K, snapd=True) as grid:
            expected = self.filled(grid)
            file = self.snapshot(grid, "lost")
            write(grid, 0, b"after the snapshot")
            for node in range(3):
                grid.kill_snapd(node)
                grid.kill(node)
                self.assertEqual(grid.run("--reset", node=node).returncode, 0)
            grid.arguments = [f"--restore={file}"]
            grid.start()
            self.assertEqual(image(grid), expected)
            # the same command line again, as from a service file, keeps what was written since, and so does a plain restart
            write(grid, 3 * K - 4, b"kept")
            for arguments in (grid.arguments, [f"--restore={shutil.copy(file, file + '.copy')}"], []):
                grid.arguments = arguments
                for node in range(3):
                    grid.kill(node)
                grid.start()
                self.assertEqual(image(grid), expected[:-4] + b"kept")
            os.unlink(file)
            grid.stop()
            grid.arguments = [f"--restore={file}"]
            grid.start()  # by now the file was rotated away
            self.assertEqual(image(grid), expected[:-4] + b"kept")

    def test_what_is_written_afterwards_has_changed(self):
        """Since the snapshot, in whatever way the memory got its bytes, and though the folder with the snapshot is elsewhere."""
        with Grid(nodes=3, segment_size=K, snapd=True) as grid:
            self.filled(grid)
            file = self.snapshot(grid, "old")
            shutil.rmtree(directory(grid))
            for node in range(3):
                grid.kill_snapd(node)
                grid.kill(node)
                self.assertEqual(grid.run("--reset", node=node).returncode, 0)
            grid.arguments = [f"--restore={file}"]
            grid.start()
            for way in ("start", "command"):
                if way == "command":
                    grid.mcomp("snapshot", "restore", "--yes", file)
                with Connection(grid.port(1)) as node:
                    self.assertEqual(node.call("write", address=K + 4096, data=b"new")["status"], "OK")
                    found = node.call("map", address=K, length=K, cell_bytes=4096, since_round=File(file).header["round"])["map"]["pages_changed"]
                self.assertEqual(found[1], 1, way)

    def test_another_snapshot_replaces_what_is_there(self):
        with Grid(nodes=1, segment_size=K, snapd=True) as grid:
            files = []
            for text in (b"one", b"two"):
                write(grid, 0, text)
                files.append(self.snapshot(grid, text.decode()))
            write(grid, 0, b"new")
            for expected, file in ((b"one", files[0]), (b"two", files[1]), (b"two", files[0]), (b"two", files[1])):  # each of them once
                grid.stop()
                grid.arguments = [f"--restore={file}"]
                grid.start()
                self.assertEqual(image(grid)[:3], expected)
            self.assertIn("is ignored: the node was already started", grid.servers[0].log())

    def test_another_shape(self):
        with Grid(nodes=3, segment_size=K, snapd=True) as grid:
            write(grid, 0, b"~" * (3 * K))  # to its last byte: whatever is left of it in a buffer shows behind its end
            expected = image(grid)
            self.assertEqual(expected, b"~" * (3 * K))
            file = self.snapshot(grid, "shape")
        with Grid(nodes=5, segment_size=K - 4096) as other:
            write(other, 0, b"former" * (5 * (K - 4096) // 6))
            other.stop()
            other.arguments = [f"--restore={file}"]
            other.start()
            self.assertEqual(image(other), expected + bytes(5 * (K - 4096) - 3 * K))
        with Grid(nodes=2, segment_size=K, start=False) as small:
            done = small.run(f"--restore={file}")
            self.assertEqual(done.returncode, 1)
            self.assertIn(f"its array of {3 * K} bytes does not fit into this grid of {2 * K}", done.stderr)
            self.assertNotIn("op=create", done.stderr, "nothing is touched")

    def test_a_damaged_file_changes_no_data_and_half_a_restore_is_not_served(self):
        with Grid(nodes=3, segment_size=K, snapd=True) as grid:
            expected = self.filled(grid)
            file = self.snapshot(grid, "half")
            write(grid, K, b"newer")
            damaged = file + ".damaged"
            with open(file, "rb") as source:
                content = bytearray(source.read())
            for at in range(CHUNK, len(content) - CHUNK // 2, CHUNK // 2):  # every chunk
                content[at] ^= 1
            with open(damaged, "wb") as target:
                target.write(content)
            grid.stop()
            done = grid.run(f"--restore={damaged}", node=1)
            self.assertEqual(done.returncode, 1)
            self.assertIn("DATA_LOSS", done.stderr)
            grid.start()
            self.assertEqual(image(grid), expected[:K] + b"newer" + expected[K + 5:])
            grid.stop()
            grid.run("--reset", node=1)
            self.assertIn("DATA_LOSS", grid.run(f"--restore={damaged}", node=1).stderr)
            grid.start(1)
            self.assertIn("the restore of a snapshot was not completed", grid.servers[1].log())
            with Connection(grid.port(1)) as node:
                refused = node.call("read", address=K, length=1)
                self.assertEqual((refused["status"], "was not completed" in refused["message"]), ("UNAVAILABLE", True), refused)
            grid.stop()
            grid.arguments = [f"--restore={file}"]
            grid.start()
            self.assertEqual(image(grid), expected)

    def test_wrong_use(self):
        with Grid(start=False) as grid:
            both = grid.run("--reset", "--restore=x")
            self.assertEqual((both.returncode, "cannot be combined" in both.stderr), (2, True), both.stderr)
            missing = grid.run("--restore=/nowhere/x.mcsnap")
            self.assertEqual((missing.returncode, "/nowhere/x.mcsnap" in missing.stderr), (1, True), missing.stderr)
            os.makedirs(grid.path("folder"))
            folder = grid.run(f"--restore={grid.path('folder')}")
            self.assertEqual(folder.returncode, 1, folder.stderr)


if __name__ == "__main__":
    case.main()
