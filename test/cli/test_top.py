#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""mcomp top: on a screen, as lines, as JSON."""
import json
import signal
import unittest

from cli import run, start
from lib import case
from lib.grid import Grid
from screen import Screen

K = 1 << 20


class Top(unittest.TestCase):
    def setUp(self):
        self.grid = self.enterContext(Grid(nodes=2))

    def test_the_screen_shows_nodes_and_follows_keys(self):
        with Screen("--timeout", "2s", "top", "--interval", "200ms", config=self.grid.config, columns=120) as screen:
            screen.wait_for(r"^mcomp top  grid \S+  2 of 2 nodes up  every 200 ms$")
            screen.wait_for(r"^ all  up ")
            self.assertIn("OPS/S", screen.wait_for(r"^NODE "))
            screen.wait_for(r"no snapshot_address is known")
            screen.wait_for(r"^The grid ")
            screen.wait_for(r"^127\.0\.0\.1 +up +0,1 .*iB ")
            screen.press("p")
            screen.wait_for("PAUSED")
            screen.press("p", "+")
            screen.wait_for(r"every 400 ms$")
            self.grid.kill(1)
            screen.wait_for(r"^   1  unreachable node 1 ")
            screen.wait_for(r"1 of 2 nodes up")
            self.grid.start(1)
            screen.wait_for(r"2 of 2 nodes up")
            screen.press("l", "q")
            self.assertEqual(screen.end(), 0)

    def test_operations_are_counted_as_rates(self):
        process = start("--json", "top", "--interval", "100ms", config=self.grid.config)
        self.addCleanup(process.stderr.close)
        self.addCleanup(process.stdout.close)
        self.addCleanup(process.kill)
        total = 0
        while total == 0: # a look may come between any two writes
            self.grid.mcomp("write", K, stdin=b"12345678")
            look = json.loads(process.stdout.readline())
            self.assertEqual([node["state"] for node in look["nodes"]], ["up", "up"])
            self.assertEqual(look["nodes"][0]["operations_per_s"], 0)
            self.assertEqual(look["nodes"][1]["p99_ns"] > 0, look["nodes"][1]["operations_per_s"] > 0)
            total += look["nodes"][1]["operations_per_s"]
        process.send_signal(signal.SIGINT)
        self.assertEqual(process.wait(), 130)

    def test_lines_in_a_pipe(self):
        done = run("top", "-n", 2, "--interval", "100ms", config=self.grid.config)
        lines = done.stdout.splitlines()
        self.assertEqual((done.returncode, len(lines), lines[0].split()[:3]), (0, 3, ["TIME", "NODES", "UP"]))
        for line in lines[1:]:
            self.assertRegex(line, r"^\d\d:\d\d:\d\d    2 of 2 ")

    def test_a_pipe_gets_a_warning(self) -> None:
        self.grid.kill(1)
        done = run("top", "-n", 2, "--interval", "100ms", "--timeout", "500ms", config=self.grid.config)
        self.assertIn("warning: The grid is ", done.stderr)

    def test_the_last_snapshot_is_known_after_a_restart(self):
        grid = self.enterContext(Grid(snapd=True))
        grid.mcomp("snapshot", "now")
        grid.kill_snapd()
        grid.start_snapd(0)
        with Screen("top", "--interval", "200ms", config=grid.config, columns=120) as screen:
            screen.wait_for(r"snapshot: last one ")

    def test_wrong_usage(self):
        done = run("top", "--interval", "1ms", config=self.grid.config)
        self.assertEqual((done.returncode, done.stdout), (2, ""))
        self.assertIn("100ms", done.stderr)


if __name__ == "__main__":
    case.main()
