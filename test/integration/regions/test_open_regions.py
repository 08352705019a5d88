#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""A C client keeps a region open, and a watch runs, through restarts, memory loss, restores, failovers and
configuration changes. Both keep working while the region exists. Once it is dropped, calls report that and change
nothing. See "Epochs" in docs/internals/regions.md."""

from __future__ import annotations

import json
import signal
import subprocess
import unittest
from typing import Any

from lib import case
from lib.grid import Grid, program
from lib.memory_loss import lose_memory
from lib.pairs import Pairs
from lib.waiting import PATIENCE, wait_until

K = 1 << 20
LENGTH = K + 8192  # the region spans both nodes


class OpenRegions(unittest.TestCase):
    def region(self, *arguments: Any) -> None:
        self.grid.mcomp("region", *arguments)

    def start(self, *command: str, **options: Any) -> subprocess.Popen[str]:
        process = self.enterContext(subprocess.Popen(command, stdout=subprocess.PIPE, text=True, **options))
        self.addCleanup(process.kill)
        return process

    def open_and_watch(self, grid: Grid, name: str) -> None:
        """Opens the region in a region_user process, and watches its first bytes."""
        self.grid = grid
        self.user = self.start(program("region_user"), grid.config, name, stdin=subprocess.PIPE)
        self.assertEqual(self.user.stdout.readline(), "OK\n")
        self.watch = self.start(
            program("mcomp"), "-c", grid.config, "--timeout", PATIENCE, "--json", "watch", name, "8"
        )
        self.assertIn("begin", self.watch.stdout.readline())
        self.writes = 0

    def call(self, command: str) -> str:
        self.user.stdin.write(command + "\n")
        self.user.stdin.flush()
        return self.user.stdout.readline().strip()

    def wait_for_watch(self, text: bytes) -> None:
        """Waits until the watch reports these bytes."""
        while True:
            line = self.watch.stdout.readline()
            self.assertTrue(line, "the watch has ended")
            if text.hex() in json.dumps(json.loads(line)):
                return

    def assert_usable(self) -> None:
        """Asserts that every kind of call and the watch still work."""
        for command in "write", "queue", "fence", "change":
            self.writes += 1
            text = 5 * chr(ord("A") + self.writes % 26)  # differs from the previous text in every byte
            self.assertEqual((self.call(f"{command} {text}"), self.call("read")), ("OK", f"OK {text}"))
            self.assertEqual(self.call(f"expect {text}"), "OK")
        before = int(self.call("count").removeprefix("OK "))
        self.assertEqual(self.call("count"), f"OK {before + 2}")
        self.wait_for_watch(text.encode())

    def assert_dropped(self, expected: bytes) -> None:
        """Asserts that every call fails, and that the region's former range still holds `expected`."""
        for command in "write wrong", "queue wrong", "read", "change wrong", "count", "expect wrong":
            self.assertRegex(self.call(command), "^NOT_FOUND .*was dropped, or an older snapshot was restored")
        self.assertRegex(self.call("fence wrong"), "^ABORTED")
        found = self.grid.mcomp("read", 0, LENGTH, "--raw").stdout
        # skips the counter, which may be left over from the region
        self.assertEqual((found[:64] + found[72:]).rstrip(b"\0"), expected)

    def test_with_one_copy(self) -> None:
        with Grid(nodes=2, segment_size=K, snapd=True) as grid:
            self.grid = grid
            self.region("create", "prices", LENGTH)
            grid.mcomp("write", "prices", "--text", "prices")
            grid.mcomp("snapshot", "now")
            self.open_and_watch(grid, "prices")
            self.assert_usable()
            grid.mcomp("snapshot", "restore", "newest", "--yes")
            self.assertEqual(self.call("read"), "OK price")
            self.wait_for_watch(b"price")
            self.assert_usable()
            for node in range(2):
                grid.kill(node)
                grid.restart(node)
                self.assert_usable()
            grid.write_config(server="max_connections = 500")
            for node in range(2):
                grid.servers[node].kill(signal.SIGHUP)
            self.assert_usable()
            lose_memory(grid, 0, 1)  # all machines lose their memory, and recover from the snapshot
            grid.start()
            grid.start_snapd()
            self.assertEqual(self.call("read"), "OK price")
            self.assert_usable()

            self.region("drop", "prices")
            self.region("create", "users", LENGTH)
            grid.mcomp("write", "users", "--text", "users")
            self.assert_dropped(b"users")
            self.open_and_watch(grid, "users")
            self.assert_usable()
            lose_memory(grid, 1)  # only the node that stores the directory loses its memory
            grid.start(1)
            wait_until(lambda: b"node 1 lost its memory" in grid.mcomp("recover", check=False).stdout)
            grid.mcomp("recover", "--yes", "snapshot")
            # node 0 keeps its bytes, which the restored directory assigns to "prices"
            self.assert_dropped(5 * bytes([ord("A") + self.writes % 26]))

    def test_offsets(self) -> None:
        with Grid(nodes=2, segment_size=K) as grid:
            grid.mcomp("region", "create", "prices", LENGTH)
            self.open_and_watch(grid, "prices")
            calls = "write price", "queue price", "read", "change price", "count", "expect price"
            for offset in LENGTH - 4, LENGTH + 1, 2**64 - 100:
                self.call(f"at {offset}")
                for command in calls:
                    self.assertRegex(self.call(command), "^OUT_OF_RANGE .* region prices, which has [0-9]+ bytes$")
            self.call(f"at {K - 68}")
            self.assertRegex(self.call("count"), "^INVALID_ARGUMENT .*nodes 0 and 1")
            self.call(f"at {K - 4}")
            self.assertEqual(self.call("change price"), "OK")
            self.assertRegex(self.call("expect price"), "^INVALID_ARGUMENT .*on one node")
            self.call(f"at {K + 1}")
            self.assertEqual(
                (self.call("write price"), self.call("expect price"), self.call("count")), ("OK", "OK", "OK 0")
            )
            self.assertRegex(self.call("poll other"), "^DEADLINE_EXCEEDED")
            self.assertEqual(grid.mcomp("read", f"prices+{K + 1}", 5, "--raw").stdout, b"price")
            self.user.stdin.write("expect other\n")
            self.user.stdin.flush()
            self.region("drop", "prices")
            self.assertRegex(self.user.stdout.readline(), "^NOT_FOUND .*was dropped")

    def test_a_region_that_is_shorter_in_the_snapshot(self) -> None:
        with Grid(nodes=2, segment_size=K, snapd=True) as grid:
            self.grid = grid
            self.region("create", "prices", 4096)
            grid.mcomp("snapshot", "now")
            self.region("grow", "prices", 8192)
            self.open_and_watch(grid, "prices")
            self.call("at 4096")
            self.assertEqual(self.call("write price"), "OK")
            grid.mcomp("snapshot", "restore", "newest", "--yes")
            self.region("create", "users", 4096)
            for command in "write wrong", "queue wrong", "read", "change wrong", "count", "expect wrong":
                self.assertRegex(self.call(command), "^OUT_OF_RANGE .* region prices, which has 4096 bytes$")
            self.assertEqual(grid.mcomp("read", 4096, 4096, "--raw").stdout, bytes(4096))
            self.call("at 0")
            self.assert_usable()

    def test_with_two_copies(self) -> None:
        with Pairs(nodes=3, segment_size=K, snapd=True) as grid:
            self.grid = grid
            self.region("create", "prices", LENGTH)
            self.open_and_watch(grid, "prices")
            self.assert_usable()
            for node in range(2):
                grid.wait_for_copies(node)
                grid.kill(node)
                wait_until(lambda node=node: grid.serves(node, second=True), what="the second process to take over")
                self.assert_usable()
                super(Pairs, grid).start(node)
            grid.wait_for_copies()
            self.assert_usable()
            grid.mcomp("copies", "1")
            self.assert_usable()
            grid.write_config(copies=1)
            for node in range(3):
                grid.kill(node, signal.SIGTERM)
                super(Pairs, grid).start(node)
            self.assert_usable()
            self.region("drop", "prices")
            self.region("create", "users", LENGTH)
            self.assert_dropped(b"")

    def test_two_copies_are_switched_on(self) -> None:
        """The client still has the old mcomp.cfg, without the second processes."""
        with Pairs(nodes=3, segment_size=K, start=False) as grid:
            grid.write_config(copies=1)
            super(Pairs, grid).start()
            self.grid = grid
            self.region("create", "prices", LENGTH)
            self.open_and_watch(grid, "prices")
            self.assert_usable()
            grid.write_config(copies=2)
            for node in range(3):
                grid.kill(node, signal.SIGTERM)
                super(Pairs, grid).start(node)
                self.assert_usable()
            grid.start_second()
            grid.wait_for_copies()
            self.assert_usable()
            for node in range(2):
                grid.wait_for_copies(node)
                grid.kill(node)
                wait_until(lambda node=node: grid.serves(node, second=True), what="the second process to take over")
                super(Pairs, grid).start(node)
                self.assert_usable()


if __name__ == "__main__":
    case.main()
