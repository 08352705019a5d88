#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The released tests of the Python client, with today's package in place of theirs."""

from __future__ import annotations

import shutil
import sys
import unittest
from pathlib import Path

from released_tests import TOP, ReleasedTests, checkout, excluded, run, upgrade_source

from lib import case

UPGRADE_STEPS: list[tuple[str, str, str]] = [
    ("test_habits", r'grid\.dict\("aio", serializer=pickle\)', r"\g<0>.shared()"),
    ("test_habits", r"open_all\(5,", "open_all(3,"),
    ("test_habits", r'\["attempts=5", ', "["),
    ("test_first_use", r'(?s)grid\.jobs\("again", attempts=77\)\.put\(1\)(.*?call_count), 2', r"\1, 1"),
    ("test_near_cache", r"pickle\.dumps\(self\.view", r"\g<0>.shared()"),
    # This test patches the library's own restore, which only a local file still uses.
    (
        "test_snapshots",
        r"(refuse requests until.*\s+\):\s+await grid\.restore_snapshot)\(taken\)",
        r"\1(self.path(taken))",
    ),
]


class Python(ReleasedTests, unittest.TestCase):
    sample = "test_dicts test_locks test_regions test_workers"

    def prepare(self) -> Path:
        """Returns a checkout with today's package, and without the excluded tests."""
        tree, names = checkout(self), excluded("python")
        client = tree / "clients" / "python"
        shutil.rmtree(client / "mcomp")
        shutil.copytree(TOP / "clients" / "python" / "mcomp", client / "mcomp")
        for path in client.glob("tests/test_*.py"):
            source = path.read_text(encoding="utf-8")
            source = upgrade_source(path, source, UPGRADE_STEPS)
            source += "".join(
                f"{name.partition('.')[2]} = None\n" for name in names if name.startswith(f"{path.stem}.")
            )
            path.write_text("" if path.stem in names else source, encoding="utf-8")
        return tree

    def check(self, *files: str) -> None:
        run(self.prepare(), "clients/python", sys.executable, "tests", *files)


if __name__ == "__main__":
    case.main()
