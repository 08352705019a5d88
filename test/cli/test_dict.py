#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""mcomp dict: its output, its effects and its errors."""
from __future__ import annotations

import json
import subprocess
import unittest

from cli import run
from lib import case
from lib.grid import Grid


class Dict(unittest.TestCase):
    def setUp(self) -> None:
        self.grid = self.enterContext(Grid(nodes=2, segment_size="4MiB"))

    def dict(self, *arguments: str | int) -> subprocess.CompletedProcess[str]:
        return run("dict", *arguments, config=self.grid.config)

    def output(self, *arguments: str | int) -> str:
        done = self.dict(*arguments)
        self.assertEqual((done.returncode, done.stderr), (0, ""))
        return done.stdout

    def assert_fails(self, code: int, text: str, *arguments: str | int) -> None:
        done = self.dict(*arguments)
        self.assertEqual((done.returncode, done.stdout), (code, ""), arguments)
        self.assertIn(text, done.stderr)

    def test_entries(self) -> None:
        self.assert_fails(1, "mcomp dict put", "get", "one", "ana")
        self.assertEqual(self.output("add", "two", "n"), "1\n")
        self.grid.mcomp("region", "create", "dict/one", "1MiB")
        self.assert_fails(1, "mcomp dict put", "get", "one", "ana")
        self.output("put", "one", "ana", "a\tb\\")
        self.assertEqual((self.output("get", "one", "ana"), self.output("list", "one")), ("a\tb\\\n", "ana\ta\\x09b\\x5c\n"))
        self.assert_fails(1, "there already", "put", "one", "ana", "y", "--if-absent")
        self.assertEqual([self.output("add", "one", "n"), self.output("add", "one", "n", "--", -5), self.output("add", "one", "r", 0.5)],
                         ["1\n", "-4\n", "0.5\n"])
        self.assert_fails(1, "not a number", "add", "one", "ana")
        self.assert_fails(2, "is not a number", "add", "one", "n", "many")
        self.assert_fails(2, "64 bits", "add", "one", "large", 1 << 63)
        self.assert_fails(2, "--type", "put", "one", "n", "many", "--type", "integer")
        self.assert_fails(2, "--type", "put", "one", "n", "{", "--type", "json")
        self.output("put", "one", "j", "[1]", "--type", "json", "--expire", "1h")
        lines = [json.loads(line) for line in self.grid.mcomp("--json", "dict", "list", "one").stdout.splitlines()]
        self.assertEqual({line["key"]: (line["type"], line["value"], line["left_ms"] > 0) for line in lines},
                         {"ana": ("text", "a\tb\\", False), "n": ("integer", "-4", False), "r": ("real", "0.5", False), "j": ("json", "[1]", True)})
        self.assertIn("dictionary: 4 entries", self.output("status", "one"))
        self.assertEqual(self.output("check", "one"), "4 entries, no damage\n")
        self.output("remove", "one", "ana")
        self.assert_fails(1, "no key ana", "remove", "one", "ana")
        self.assert_fails(1, "no key ana", "get", "one", "ana")

    def test_check_reports_a_damaged_dictionary(self) -> None:
        self.grid.mcomp("region", "create", "dict/one", "1MiB")
        self.output("put", "one", "ana", "x")
        self.grid.mcomp("write", "dict/one+4096", "--hex", "ff" * 32768)
        self.assert_fails(1, "damaged", "check", "one")


if __name__ == "__main__":
    case.main()
