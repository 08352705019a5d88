#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""mcomp log: its output, its effects and its errors."""

from __future__ import annotations

import json
import re
import signal
import subprocess
import unittest

from cli import run, start
from lib import case
from lib.grid import Grid


class Log(unittest.TestCase):
    def setUp(self) -> None:
        self.grid = self.enterContext(Grid(nodes=1, segment_size="4MiB"))

    def log(self, *arguments: str | int) -> subprocess.CompletedProcess[str]:
        return run("log", *arguments, config=self.grid.config)

    def output(self, *arguments: str | int) -> str:
        done = self.log(*arguments)
        self.assertEqual((done.returncode, done.stderr), (0, ""))
        return done.stdout

    def assert_fails(self, code: int, text: str, *arguments: str | int) -> None:
        done = self.log(*arguments)
        self.assertEqual((done.returncode, done.stdout), (code, ""), arguments)
        self.assertIn(text, done.stderr)

    def test_entries(self) -> None:
        self.assert_fails(1, "mcomp log append", "read", "orders")
        for number, arguments in enumerate((("a\tb",), (5, "--type", "integer"), ('{"n": 1}', "--type", "json")), 1):
            self.assertEqual(self.output("append", "orders", *arguments), f"{number}\n")
        self.assert_fails(2, "--type", "append", "orders", "many", "--type", "integer")
        self.assertEqual(self.output("read", "orders"), 'a\tb\n5\n{"n": 1}\n')
        self.assertEqual(self.output("read", "orders", "--after", 2), '{"n": 1}\n')
        self.assertEqual(self.output("read", "orders", "--after", 3), "")
        self.assert_fails(1, "no entry 4", "read", "orders", "--after", 4)
        self.assertRegex(
            self.output("list", "orders"),
            r'\A1\t20\d\d-\d\d-\d\dT[0-9:.]{12}Z\ta\\x09b\n2\t\S+\t5\n3\t\S+\t{"n": 1}\n\Z',
        )
        for command in ("read", "list"):
            lines = [
                json.loads(line) for line in self.grid.mcomp("--json", "log", command, "orders").stdout.splitlines()
            ]
            self.assertEqual(
                [(line["number"], line["type"], line["value"]) for line in lines],
                [(1, "text", "a\tb"), (2, "integer", "5"), (3, "json", '{"n": 1}')],
            )
        self.assertRegex(self.output("status", "orders"), r"^entries 1 to 3, the oldest of 20\S+Z, 0 % full\n$")
        state = json.loads(self.grid.mcomp("--json", "log", "status", "orders").stdout)
        self.assertEqual((state["first"], state["last"], state["first_time"]), (1, 3, lines[0]["time"]))

    def test_a_gap_is_an_error(self) -> None:
        self.grid.mcomp("region", "create", "log/orders", "256KiB")
        for _ in range(8):
            self.output("append", "orders", "x" * 60000)
        first = json.loads(self.output("status", "orders", "--json"))["first"]
        for command in "read", "list":
            self.assert_fails(1, "--skip-gaps", command, "orders", "--after", 1)
        everything = self.output("list", "orders")
        self.assertEqual(everything.split("\t")[0], str(first))
        self.assertEqual(self.output("list", "orders", "--after", 1, "--skip-gaps"), everything)

    def test_following(self) -> None:
        self.output("append", "orders", "old")
        reader = start("log", "read", "orders", "--follow", config=self.grid.config)
        self.addCleanup(reader.communicate)
        self.addCleanup(reader.kill)
        assert reader.stdout is not None
        lines = [reader.stdout.readline()]
        for text in ("new", "newer"):
            self.output("append", "orders", text)
            lines.append(reader.stdout.readline())
        self.assertEqual(
            [re.sub(r"\s", "", line if isinstance(line, str) else line.decode()) for line in lines],
            ["old", "new", "newer"],
        )
        reader.send_signal(signal.SIGINT)
        self.assertNotEqual(reader.wait(), 0)

    def test_a_follower_waits_for_its_log_and_its_node_and_notices_a_new_log(self) -> None:
        reader = start("--timeout", "200ms", "log", "read", "orders", "--follow", config=self.grid.config)
        self.addCleanup(reader.communicate)
        self.addCleanup(reader.kill)
        assert reader.stdout is not None and reader.stderr is not None
        self.assertIn("waiting", str(reader.stderr.readline()))
        self.output("append", "orders", "first")
        self.assertIn("first", str(reader.stdout.readline()))
        self.grid.kill()
        self.assertNotEqual(self.grid.mcomp("--timeout", "1s", "log", "status", "orders", check=False).returncode, 0)
        self.grid.start()
        self.output("append", "orders", "second")
        self.assertIn("second", str(reader.stdout.readline()))
        reader.send_signal(signal.SIGSTOP)
        self.grid.mcomp("region", "drop", "log/orders")
        for _ in range(3):
            self.output("append", "orders", "new")
        reader.send_signal(signal.SIGCONT)
        self.assertEqual((reader.wait(), len(reader.stdout.read())), (1, 0))
        self.assertIn("restored", str(reader.stderr.read()))

    def test_region_that_holds_another_structure(self) -> None:
        self.grid.mcomp("dict", "add", "one", "n")
        length = json.loads(self.grid.mcomp("--json", "region", "show", "dict/one").stdout)["length"]
        self.grid.mcomp("save", "dict/one", self.grid.path("saved"))
        self.grid.mcomp("region", "drop", "dict/one")
        self.grid.mcomp("region", "create", "log/one", length)
        self.grid.mcomp("load", self.grid.path("saved"), "log/one")
        self.assert_fails(1, "the region log/one holds a dictionary, not a log", "read", "one")


if __name__ == "__main__":
    case.main()
