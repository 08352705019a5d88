#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The programs that docs/start/guide.md and docs/use/locks.md show or name work."""
import os
import pathlib
import subprocess
import unittest

from lib import case
from lib.grid import Grid
from lib.waiting import PATIENCE_S

DOCS = pathlib.Path(__file__).resolve().parents[2] / "docs"
HELLO = os.path.join(os.environ.get("MCOMP_BUILD", "build/release"), "test", "docs", "docs_hello")
TRANSFER = os.path.join(os.path.dirname(HELLO), "docs_transfer")
LOCK = os.path.join(os.path.dirname(HELLO), "docs_lock")


class Hello(unittest.TestCase):
    def hello(self, config):
        return subprocess.run([HELLO], env=dict(os.environ, MCOMP_CONFIG=config), capture_output=True, text=True, timeout=PATIENCE_S, check=False)

    def test_it_writes_reads_and_counts(self):
        with Grid(nodes=2) as grid:
            for visitor in (1, 2):
                done = self.hello(grid.config)
                self.assertEqual((done.returncode, done.stdout, done.stderr), (0, f"hello, visitor {visitor}\n", ""))
            self.assertEqual(grid.mcomp("read", "page", 5).stdout, b"hello")

    def test_the_guide_shows_its_program_in_full(self):
        source = (DOCS / "examples/across.c").read_text(encoding="utf-8").split("\n", 1)[1]
        self.assertIn(f"```c\n{source}```", (DOCS / "start/guide.md").read_text(encoding="utf-8"))

    def test_it_transfers(self):
        with Grid(nodes=2, segment_size="8MiB") as grid:
            grid.mcomp("dict", "put", "people", "ana", 41)
            for times in (1, 2):
                done = subprocess.run([TRANSFER], env=dict(os.environ, MCOMP_CONFIG=grid.config), capture_output=True, text=True, timeout=PATIENCE_S,
                                      check=False)
                self.assertEqual((done.returncode, done.stdout, done.stderr), (0, f"{-10 * times} and {10 * times}\n", ""))

    def test_it_counts_together_with_others_over_a_crash_of_the_server(self):
        with Grid() as grid:
            environment = dict(os.environ, MCOMP_CONFIG=grid.config)
            running = [subprocess.Popen([LOCK], env=environment, stdout=subprocess.PIPE, text=True) for _ in range(3)]
            grid.kill()  # at any instant
            grid.start()
            counts = [process.communicate(timeout=PATIENCE_S)[0] for process in running]
            self.assertEqual((max(int(count) for count in counts), [process.returncode for process in running]), (75, [0, 0, 0]))

    def test_without_a_configuration_it_says_so_and_fails(self):
        done = self.hello("/nowhere/mcomp.cfg")
        self.assertEqual((done.returncode, done.stdout), (1, ""))
        self.assertIn("/nowhere/mcomp.cfg: cannot open the configuration", done.stderr)


if __name__ == "__main__":
    case.main()
