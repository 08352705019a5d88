#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The program that docs/reference/writing-a-client.md shows works as it stands there, as do its commands, and the cases that it names exist."""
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
from lib.grid import Grid
from lib.waiting import PATIENCE_S

TOP = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..")
with open(os.path.join(TOP, "docs", "reference", "writing-a-client.md"), encoding="utf-8") as _file:
    PAGE = _file.read()
PORTS = (7100, 7101, 7102)  # of mcomp.cfg, which the page speaks of
NAMED = ("frames", "split", "config", "exchanges", "transactions", "snapshot")


def lacks_protobuf():
    return not shutil.which("protoc") or not importlib.util.find_spec("google") or not importlib.util.find_spec("google.protobuf")


@unittest.skipIf(lacks_protobuf(), "needs protoc and the Python library of protobuf")
class Clients(unittest.TestCase):
    def run_commands(self, block, folder, ports=PORTS):
        """Those of a block of the page, in a folder like the project's; the page's output and the real one."""
        commands = "\n".join(re.split(r"  +", line[2:])[0] for line in block.splitlines() if line.startswith("$ "))
        for shown, port in zip(PORTS, ports):
            commands = commands.replace(f":{shown}", f":{port}")
        done = subprocess.run(["sh", "-ec", commands.replace("python3", sys.executable)], cwd=folder, stdout=subprocess.PIPE, text=True, timeout=PATIENCE_S,
                              check=True)
        return "".join(line + "\n" for line in block.splitlines() if not line.startswith("$ ")), done.stdout

    def test_the_tiny_client(self):
        with tempfile.TemporaryDirectory() as folder, Grid(nodes=3) as grid:
            os.symlink(os.path.join(TOP, "proto"), os.path.join(folder, "proto"))
            with open(os.path.join(folder, "tiny.py"), "w", encoding="utf-8") as file:
                file.write(re.search(r"^```python\n(.*?)^```$", PAGE, re.S | re.M).group(1))
            block = re.search(r"^```console\n(\$ protoc.*?)^```$", PAGE, re.S | re.M).group(1)
            shown, printed = self.run_commands(block, folder, [grid.port(node) for node in range(3)])
            self.assertEqual(printed, shown)
            self.assertEqual(grid.mcomp("read", (1 << 20) - 2, 5).stdout, b"hello")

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
