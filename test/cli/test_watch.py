#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""mcomp watch: changes as lines and as JSON, on several nodes, over the death of a server, and its ways to end."""
import json
import os
import signal
import unittest

from cli import run, start
from lib import case
from lib.grid import Grid

K = 1 << 20


class Watch(unittest.TestCase):
    def watch(self, *arguments):
        """Start, and wait until all parts of the range are known: [process, function that gives the next event]."""
        process = start("--json", "watch", *arguments, config=self.grid.config, stderr=None)
        self.addCleanup(process.stdout.close)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process, lambda: json.loads(process.stdout.readline())

    def setUp(self):
        self.grid = self.enterContext(Grid(nodes=2))

    def test_changes_are_told_on_all_nodes(self):
        process, event = self.watch(K - 16, 32)
        self.assertEqual([(told["event"], told["node"]) for told in sorted((event(), event()), key=lambda told: told["node"])], [("begin", 0), ("begin", 1)])
        self.grid.mcomp("write", K - 2, stdin=b"ab")
        told = event()
        self.assertEqual((told["event"], told["node"], told["address"], told["length"]), ("change", 0, K - 2, 2))
        self.assertEqual((told["before"], told["after"], told["writes"]), ("0000", "6162", 1))
        self.grid.mcomp("write", K + 100, stdin=b"outside")
        self.grid.mcomp("add", K, 5)
        told = event()
        self.assertEqual((told["address"], told["before"], told["after"]), (K, "00", "05"))
        process.send_signal(signal.SIGINT)
        self.assertEqual(process.wait(), 130)

    def test_it_goes_on_over_the_death_of_a_server(self):
        process, event = self.watch(0, 8)
        self.assertEqual(event()["event"], "begin")
        self.grid.kill(0)
        self.assertEqual(event()["event"], "lost")
        self.grid.start(0)
        self.grid.mcomp("add", 0, 7)
        told = [event()]
        while told[-1]["event"] != "change":
            told.append(event())
        self.assertEqual([one["event"] for one in told[:-1]], ["back"])
        self.assertEqual(told[-1]["after"], "07")
        self.assertIsNone(process.poll())

    def test_memory_made_anew_is_seen(self):
        self.grid.mcomp("write", 0, stdin=b"x")
        _, event = self.watch(0, 8)
        self.assertEqual(event()["event"], "begin")
        self.grid.kill(0)
        self.grid.run("--reset")
        self.grid.start(0)
        told = event()
        while told["event"] != "change":
            told = event()
        self.assertEqual((told["before"], told["after"]), ("78", "00"))

    def test_until_and_count(self):
        self.grid.mcomp("write", 0, stdin=b"\1\2\3")
        self.assertEqual(run("watch", 0, 3, "--until", "01 02", config=self.grid.config).returncode, 0)
        process, event = self.watch(0, 8, "--count", 2)
        self.assertEqual(event()["event"], "begin")
        for i in range(2):
            self.grid.mcomp("write", 0, stdin=bytes([i + 7]))
            self.assertEqual(event()["after"], f"0{i + 7}")
        self.assertEqual(process.wait(), 0)

    def test_lines_for_people(self):
        process = start("watch", 0, K // 2, "--until", "ff", config=self.grid.config)
        changes = b""
        while process.poll() is None: # the first write may come before the first look
            self.grid.mcomp("write", 0x1000, stdin=os.urandom(20))
            changes = self.grid.mcomp("read", 0x1000, 20).stdout
            self.grid.mcomp("add", 0, 1)
            if self.grid.mcomp("read", 0, 1).stdout == b"\5":
                self.grid.mcomp("write", 0, stdin=b"\xff")
        lines, errors = process.communicate()
        self.assertEqual((process.returncode, errors, len(changes)), (0, b"", 20))
        for line in lines.decode().splitlines():
            self.assertRegex(line, r"^\d\d:\d\d:\d\d\.\d{3}  0x0000[01]0[01][0-9a-f]  +\d+ B  ([0-9a-f]{2} ?){1,8}( \.\.)?  ->  ([0-9a-f]{2} ?){1,8}")

    def test_a_closed_pipe_ends_it(self):
        process, event = self.watch(0, 8)
        self.assertEqual(event()["event"], "begin")
        process.stdout.close()
        self.assertEqual(process.wait(), -signal.SIGPIPE)

    def test_what_cannot_be_watched_is_refused(self):
        for code, text, arguments in ((1, "fit", (0, 3 * K)), (1, "at least 1", (0, 0)), (2, "--until", (0, 8, "--until", "0x")),
                                      (2, "only 1", (0, 1, "--until", "0102")), (2, "--count", (0, 1, "--count", "0"))):
            done = run("watch", *arguments, config=self.grid.config)
            self.assertEqual((done.returncode, done.stdout), (code, ""), arguments)
            self.assertIn(text, done.stderr)


if __name__ == "__main__":
    case.main()
