# SPDX-License-Identifier: Apache-2.0
"""Base class of the tests that run the programs *_user.c."""

import os
import subprocess
import unittest

from lib.grid import Grid, program
from lib.waiting import PROGRAM_S


class LibraryCase(unittest.TestCase):
    def open(self, nodes):
        self.grid = self.enterContext(Grid(nodes=nodes, segment_size="8MiB"))

    def run_group(self, grid, user, group, **environment):
        """Runs one group of checks of the program `user`."""
        command = [program(user), grid.config, group]
        environment = {**os.environ, **environment}
        done = subprocess.run(command, env=environment, stderr=subprocess.PIPE, timeout=PROGRAM_S, check=False)
        self.assertEqual((done.returncode, done.stderr.decode()), (0, ""))

    def run_groups(self, user, *groups, nodes, **environment):
        """Runs each group on a new grid."""
        for group in groups:
            with self.subTest(group), Grid(nodes=nodes, segment_size="8MiB") as grid:
                self.run_group(grid, user, group, **environment)

    def run_during_kills(self, user, *arguments):
        """Runs a program on the open grid. Once it is at work, kills and restarts node 0 three times."""
        with subprocess.Popen([program(user), self.grid.config, *arguments], stdout=subprocess.PIPE) as process:
            self.assertEqual(process.stdout.readline(), b"at work\n")
            for _ in range(3):
                self.grid.kill(0)
                self.grid.start(0)
            self.assertEqual(process.wait(PROGRAM_S), 0)
