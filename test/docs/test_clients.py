#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The programs in docs/reference/writing-a-client.md work as they stand there, as do its commands, and the cases that it names exist."""
import fnmatch
import importlib.util
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import unittest

from lib import case
from lib.grid import Grid, program
from lib.snapshots import assert_in_time, repeat_if_late
from lib.waiting import PATIENCE_S

TOP = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..")
with open(os.path.join(TOP, "docs", "reference", "writing-a-client.md"), encoding="utf-8") as _file:
    PAGE = _file.read()
PORTS = (7100, 7101, 7102)  # of the guide's grid, which the page uses
K = 1 << 20  # the size of the test grid's nodes
NAMED = ("frames", "split", "config", "exchanges", "transactions", "snapshot")


def lacks_protobuf():
    return not shutil.which("protoc") or not importlib.util.find_spec("google") or not importlib.util.find_spec("google.protobuf")


@unittest.skipIf(lacks_protobuf(), "needs protoc and the Python library of protobuf")
class Clients(unittest.TestCase):
    def run_commands(self, block, folder, replacements=()):
        """Runs the commands of a block of the page in the folder. Returns the page's output and the real one."""
        commands = "\n".join(re.split(r"  +", line[2:])[0] for line in block.splitlines() if line.startswith("$ "))
        for shown, real in (*replacements, ("python3", sys.executable), ("mcomp snapshot", f"{program('mcomp')} snapshot")):
            commands = commands.replace(shown, real)
        done = subprocess.run(["sh", "-ec", commands], cwd=folder, capture_output=True, text=True, timeout=PATIENCE_S, check=False)
        assert_in_time(done.stderr)
        self.assertEqual(done.returncode, 0, done.stderr)
        return "".join(line + "\n" for line in block.splitlines() if not line.startswith("$ ")), done.stdout

    def test_the_tiny_client(self):
        folder = self.enterContext(tempfile.TemporaryDirectory())
        grid = self.enterContext(Grid(nodes=3, snapd=True, snapshot='interval = 0 compression = "zstd"'))
        os.symlink(os.path.join(TOP, "proto"), os.path.join(folder, "proto"))
        for name, text in zip(("tiny.py", "fetch.py"), re.findall(r"^```python\n(.*?)^```$", PAGE, re.S | re.M), strict=True):
            with open(os.path.join(folder, name), "w", encoding="utf-8") as file:
                file.write(text)
        replacements = [(f":{port}", f":{grid.port(node)}") for node, port in enumerate(PORTS)]
        replacements += [(":7200 demo", f":{grid.snapshot_port()} {grid.name}"), ("0x3fffffe", str(K - 2))]
        write, fetch = re.findall(r"^```console\n(\$ (?:protoc|python3 fetch).*?)^```$", PAGE, re.S | re.M)
        grid.mcomp("write", K // 2, stdin=os.urandom(2 * K))  # more than one response, with chunks that do not compress
        self.assertEqual(*self.run_commands(write, folder, replacements))
        self.assertEqual(grid.mcomp("read", K - 2, 5).stdout, b"hello")
        repeat_if_late(lambda: self.assertEqual(*self.run_commands(fetch, folder, replacements)))
        saved = grid.mcomp("snapshot", "read", "--raw", os.path.join(folder, "tiny.mcsnap"), 0, "all").stdout
        self.assertTrue(saved == grid.mcomp("read", 0, "all").stdout)

    def test_the_player_lists_cases(self):
        _, printed = self.run_commands(re.search(r"^```console\n(\$ python3 test/compat/vectors/player.*?)^```$", PAGE, re.S | re.M).group(1), TOP)
        self.assertIn("\nwrite_end\n", printed)
        self.assertNotIn("\nread_again_after_end\n", printed)

    def test_cases_that_are_named_exist(self):
        known = set()
        for name in NAMED:
            with open(os.path.join(TOP, "test", "compat", "vectors", name + ".json"), encoding="utf-8") as file:
                known |= {one["name"] for one in json.load(file)["cases"]}
        text = PAGE[PAGE.index("## Frames"):]
        cells = re.findall(r"\| ([^|]*) \|$|\(((?:`[a-z0-9_*]+`(?:, )?)+)\)", text, re.M)  # the last of each row, and lists in parentheses
        named = {name for cell in cells for name in re.findall(r"`([a-z0-9_*]+)`", "".join(cell))}
        self.assertGreater(len(named), 40)
        self.assertEqual([name for name in sorted(named) if not fnmatch.filter(known, name)], [])


if __name__ == "__main__":
    case.main()
