#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""What 0.8 had, and the changelog lists as removed, fails as the changelog says."""

import pathlib
import subprocess
import unittest

from lib import case
from lib.grid import program
from lib.python_client import mcomp

TOP = pathlib.Path(__file__).resolve().parents[3]


class Removed(unittest.TestCase):
    def test_options_are_usage_errors(self):
        for command, word in (
            ("mcomp region unpin dict/x", "unpin"),
            ("mcomp config check --for 0.7", "--for"),
            ("mcompd --downgrade", "--downgrade"),
        ):
            name, *arguments = command.split()
            done = subprocess.run([program(name), *arguments], capture_output=True, text=True, check=False)
            self.assertEqual(done.returncode, 2, command)
            self.assertIn(word, done.stderr)

    def test_old_name_in_python(self):
        self.assertRaises(AttributeError, getattr, mcomp, "ReadOnly")

    def test_old_go_packages_and_container_files(self):
        for pattern in "clients/go/mcomppb", "clients/go/snapshotpb", "docker/compose*", "docker/try", "docker/k8s*":
            self.assertEqual(list(TOP.glob(pattern)), [])


if __name__ == "__main__":
    case.main()
