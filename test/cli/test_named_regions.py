#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""A command that was given a region's name stays tied to that region, also when another region gets its memory."""

import json
import subprocess
import unittest

from cli import run, start
from lib import case
from lib.grid import Grid
from lib.waiting import PATIENCE_S, wait_until

MIB = 1 << 20
LENGTH = 20 * MIB  # more than a transfer reads ahead
SECRET = b"SECRET"


class NamedRegions(unittest.TestCase):
    def setUp(self) -> None:
        self.grid = self.enterContext(Grid(nodes=2, segment_size=16 * MIB))
        self.grid.mcomp("region", "create", "mine", LENGTH)

    def start(self, *arguments: object) -> "subprocess.Popen[bytes]":
        process = self.enterContext(start(*arguments, config=self.grid.config, stdin=subprocess.PIPE))
        self.addCleanup(process.kill)
        return process

    def start_writers(self) -> "list[subprocess.Popen[bytes]]":
        """Returns commands that have looked up the region, and wait for more input."""
        writers = [self.start("write", "mine+1MiB"), self.start("load", "-", f"mine+{15 * MIB - 2}")]
        for writer in writers:
            writer.stdin.write(bytes(MIB))
            writer.stdin.flush()
        return writers

    def start_readers(self, *commands: tuple[object, ...]) -> "list[subprocess.Popen[bytes]]":
        readers = [self.start(*command) for command in commands]
        for reader in readers:
            self.assertTrue(reader.stdout.peek(1))
        return readers

    def test_commands_fail_after_a_drop(self) -> None:
        self.grid.mcomp("write", "mine", stdin=bytes(range(256)) * 1024)  # its dump fills a pipe
        commands = self.start_writers() + self.start_readers(
            ("read", "mine"), ("save", "mine", "-"), ("dump", "mine"), ("--json", "watch", "mine+19MiB", 8)
        )
        for place, operation, depth in ("mine+4MiB", "write", 1), ("mine+5MiB", "add", 2):
            options = "--address", place, "--span", 8, "--size", 8, "--op", operation, "--depth", depth
            commands.append(self.start("bench", "--seconds", 3600, *options))
            wait_until(lambda place=place: any(self.grid.mcomp("read", place, 8).stdout), what="the benchmark")
        self.grid.mcomp("region", "drop", "mine")
        self.grid.mcomp("region", "create", "other", LENGTH)
        self.grid.mcomp("write", "other+19MiB", stdin=SECRET)
        for command in commands:
            output, messages = command.communicate(b"late", timeout=PATIENCE_S)
            self.assertIn(b"region mine was dropped", messages, command.args)
            self.assertEqual(command.returncode, 1, command.args)
            self.assertFalse(SECRET in output or SECRET.hex().encode() in output, command.args)
        self.assertEqual(self.grid.mcomp("read", "other").stdout.strip(b"\0")[:100], SECRET)

    def test_commands_outlive_changes_of_other_regions(self) -> None:
        commands = self.start_writers() + self.start_readers(("save", "mine", "-"))
        (watch,) = self.start_readers(("--json", "watch", "mine+19MiB", 8, "--count", 1))
        self.grid.mcomp("region", "create", "other", 4096, "--node", 1)
        self.grid.mcomp("txn", "add mine+19MiB 7, add mine 1, add other 1")
        self.assertEqual(json.loads(watch.communicate(timeout=PATIENCE_S)[0])["after"], "07")
        for command in commands:
            messages = command.communicate(b"late", timeout=PATIENCE_S)[1]
            self.assertEqual((command.returncode, messages), (0, b""), command.args)
        for offset in 2 * MIB, 16 * MIB - 2:
            self.assertEqual(self.grid.mcomp("read", f"mine+{offset}", 4).stdout, b"late")
        self.assertEqual(self.grid.mcomp("cas", "mine+19MiB", 7, 9).stdout, b"7\n")
        self.assertEqual(self.grid.mcomp("add", "mine+19MiB", 1).stdout, b"9\n")
        refused = run("bench", "--op", "txn2", "--address", "mine+8MiB", config=self.grid.config)
        self.assertIn("beyond the region", refused.stderr)


if __name__ == "__main__":
    case.main()
