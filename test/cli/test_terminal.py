#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Stored data and names chosen by users never send control sequences to a terminal."""

from __future__ import annotations

import json
import os
import re
import unittest

from cli import Terminal, run
from lib import case
from lib.grid import Grid
from lib.wire import Connection
from screen import Screen

HOSTILE = "a\x1b]0;title\x07\x1b[2J\x7f\x9b2J\u202e\u2066\u2028\bz"
UNSAFE = re.compile("[\0-\x08\x0b-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ufffd]")


class Terminals(unittest.TestCase):
    def setUp(self) -> None:
        self.grid = self.enterContext(Grid(nodes=1, segment_size="16MiB"))

    def terminal_output(self, *arguments: str) -> str:
        """Returns a command's output on a terminal, and asserts that it has no control characters."""
        text: str = Terminal(
            *arguments, config=self.grid.config, stderr=True, columns=400, env={"NO_COLOR": "1"}
        ).finish()
        self.assertNotRegex(text, UNSAFE, arguments)
        return text

    def test_keys_and_values(self) -> None:
        self.grid.mcomp("dict", "put", "d", HOSTILE, HOSTILE)
        self.grid.mcomp("dict", "put", "d", "json", '["\x9b\u202e"]', "--type", "json")
        self.grid.mcomp("log", "append", "l", HOSTILE)
        for form in ((), ("--json",)):
            self.grid.mcomp("jobs", "put", "q", HOSTILE)
            for command in (
                ("dict", "list", "d"),
                ("dict", "get", "d", HOSTILE),
                ("jobs", "list", "q"),
                ("jobs", "take", "q"),
                ("log", "list", "l"),
                ("log", "read", "l"),
            ):
                self.assertIn("]0;title", self.terminal_output(*form, *command))
        for table in ("json", "csv", "tsv"):
            self.assertIn("]0;title", self.terminal_output("dict", "save", "d", "-", "--format", table, "--no-types"))
        self.assertEqual(json.loads(self.terminal_output("--json", "dict", "get", "d", HOSTILE))["value"], HOSTILE)
        self.assertEqual(self.grid.mcomp("dict", "get", "d", HOSTILE).stdout.decode(), HOSTILE + "\n")

    def test_keys_and_errors_of_jobs(self) -> None:
        self.grid.mcomp("dict", "put", "d", HOSTILE, HOSTILE)
        self.grid.mcomp("jobs", "put", "q", HOSTILE, "--key", HOSTILE, "--attempts", 1)
        self.assertIn("]0;title", self.terminal_output("jobs", "put", "q", "x", "--key", HOSTILE))
        self.grid.mcomp("jobs", "work", "q", "--count", 1, "--", "sh", "-c", "cat >&2; exit 1")
        for form in ((), ("--json",)):
            for command, count in (
                (("jobs", "get", "q", "1"), 3),
                (("jobs", "failed", "q"), 3 if form else 2),
                (("dict", "entry", "d", HOSTILE), 1),
                (("dict", "get", "d", HOSTILE, HOSTILE + "x"), 3),
                (("dict", "list", "d", "--keys-only"), 1),
            ):
                self.assertEqual(self.terminal_output(*form, *command).count("]0;title"), count, command)

    def test_text_stays_readable(self) -> None:
        text = "C:\\é\t日本語\nשלום 👩\u200d💻"
        self.grid.mcomp("dict", "put", "d", "k", text)
        self.assertEqual(self.terminal_output("dict", "get", "d", "k"), text + "\n")

    def test_bytes_that_are_not_text(self) -> None:
        self.grid.mcomp("dict", "load", "d", "-", stdin=b'{"key": "k", "base64": "mzJK"}')
        self.assertEqual(
            (self.terminal_output("dict", "get", "d", "k"), self.terminal_output("dict", "list", "d")),
            ("\\x9b2J\n", "k\t\\x9b2J\n"),
        )
        self.assertIn("standard output is a terminal", self.terminal_output("save", "0", "8", "-"))

    def test_names_of_clients_and_holders(self) -> None:
        with Connection(self.grid.port(), hello=False) as connection:
            connection.call("hello", protocol_version=1, client=HOSTILE, program=HOSTILE)
            connection.call("take", address=8, owner=os.urandom(16), ticket=1, lease_ms=30000, name=HOSTILE)
            for form in ((), ("--json",)):
                self.assertIn("]0;title", self.terminal_output(*form, "clients"))
                self.assertIn("]0;title", self.terminal_output(*form, "lock", "list", "8"))
            connection.call("hello", protocol_version=1, grid=HOSTILE)
        self.assertNotRegex(self.grid.servers[0].log(), UNSAFE)

    def test_messages(self) -> None:
        for command in (
            ("dict", "get", HOSTILE, "k"),
            ("load", "0", HOSTILE),
            ("snapshot", "verify", HOSTILE),
            ("lock", "--at=8", "--", HOSTILE),
        ):
            self.assertIn("]0;title", self.terminal_output(*command))

    def test_messages_show_invisible_characters(self) -> None:
        self.assertIn('"1\\u00a0KiB"', run("read", "0", "1\u00a0KiB", config=self.grid.config).stderr)
        with (
            open(self.grid.config, encoding="utf-8") as file,
            open(self.grid.path("other.cfg"), "w", encoding="utf-8") as other,
        ):
            other.write(file.read() + 'oplog { file = "ops.log\u200b" }\n')
        self.assertIn("invisible character U+200B", run("config", "check", config=other.name).stderr)

    def test_screens_show_how_to_quit(self) -> None:
        for command in (("top",), ("dump",), ("map", "--live")):
            for columns in (80, 40):
                with Screen(*command, config=self.grid.config, columns=columns) as screen:
                    screen.wait_for("q quit")


if __name__ == "__main__":
    case.main()
