#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""`mcomp copies`: switching a grid with data to two copies and back, and reporting the progress of a resync. See
docs/run/two-copies.md."""

import contextlib
import json
import os
import re
import signal
import subprocess
import unittest
import urllib.request

from lib import case
from lib.c_client import Client
from lib.grid import Port, program, sanitized
from lib.pairs import Pairs
from lib.stalls import assert_answered, with_timeout_option
from lib.waiting import PATIENCE, PATIENCE_S, wait_until
from lib.wire import Connection

K = 1 << 20


class Switching(unittest.TestCase):
    def try_mcomp(self, grid: Pairs, *arguments: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [program("mcomp"), "--config", grid.config, *arguments], capture_output=True, text=True, check=False
        )

    def read(self, grid: Pairs, address: int, length: int) -> bytes:
        return grid.mcomp("read", address, length, "--raw").stdout

    def segment_id(self, grid: Pairs, *, second: bool = False) -> int:
        """Returns the segment id that node 1 reports to clients."""
        with Connection(grid.second_port(1) if second else grid.port(1)) as connection:
            return connection.hello["segment_id"]

    def roles(self, grid: Pairs) -> dict[str, str]:
        """Returns the role of each process of node 1."""
        return {
            process["process"]: process["role"]
            for process in json.loads(self.try_mcomp(grid, "--json", "copies").stdout)
            if process["node"] == 1
        }

    def restart_with(self, grid: Pairs, copies: int) -> None:
        """Restarts the home processes one after another with this number of copies."""
        grid.write_config(copies=copies)
        for node in range(grid.nodes):
            grid.kill(node, signal.SIGTERM)
            super(Pairs, grid).start(node)

    def test_on_and_off_in_a_grid_with_data(self) -> None:
        with Pairs(nodes=2, start=False, snapd=True) as grid:
            grid.write_config(copies=1)
            super(Pairs, grid).start()
            grid.mcomp("write", K, "--text", "before")
            self.assertIn("one copy of each byte", grid.mcomp("copies").stdout.decode())

            self.restart_with(grid, 2)
            self.assertEqual(self.read(grid, K, 6), b"before")
            grid.start_snapd()
            alone = self.try_mcomp(grid, "copies", "--wait", "1ms")
            self.assertEqual((alone.returncode, "some nodes still do not have two copies" in alone.stderr), (1, True))
            grid.start_second()
            self.assertEqual(self.try_mcomp(grid, "copies", "--wait", PATIENCE).returncode, 0)
            self.assertEqual(self.roles(grid), {"home": "primary", "second": "backup"})

            memory = self.segment_id(grid)
            grid.lose(1)
            wait_until(lambda: grid.serves(1, second=True), what="the second process to take over")
            self.assertEqual(self.segment_id(grid, second=True), memory)
            grid.mcomp("write", K + 6, "--text", "meanwhile")

            def check_refusal(time_out: str) -> None:
                refused = self.try_mcomp(grid, "--timeout", time_out, "copies", "1")
                if "check that 'mcompd --node 1' runs" not in refused.stderr:
                    assert_answered(refused.stderr)
                self.assertEqual(refused.returncode, 1)
                self.assertIn("check that 'mcompd --node 1' runs", refused.stderr)

            with_timeout_option(self, check_refusal)
            super(Pairs, grid).start(1)
            self.assertEqual(self.try_mcomp(grid, "copies", "1").returncode, 0)
            self.assertEqual(self.roles(grid), {"home": "primary", "second": "waiting"})
            grid.kill_second(1)
            grid.start_second(1)
            self.assertEqual(
                self.roles(grid),
                {"home": "primary", "second": "waiting"},
                "it is filled again, though nobody has asked for that",
            )
            grid.mcomp("write", K + 15, "--text", "after")

            self.restart_with(grid, 1)
            grid.mcomp("snapshot", "now")  # the snapshot processes still have the old mcomp.cfg
            self.assertEqual(self.read(grid, K, 20), b"beforemeanwhileafter")
            if not sanitized():
                with Client(grid) as client:
                    self.assertEqual(client.read(K, 6), b"before")
                    self.assertTrue(
                        client.is_local(1), "without a second copy, clients on this machine read the memory itself"
                    )
            self.assertEqual(self.segment_id(grid), memory, "clients that ask for the same memory are refused")
            self.assertEqual(
                self.try_mcomp(grid, "copies", "1").returncode, 0, "there is nothing left to do, and that is no failure"
            )

    def test_other_numbers_are_refused(self) -> None:
        with Pairs(start=False) as grid:
            for number, text in (("2", "set copies = 2"), ("3", "a node has one or two copies")):
                done = self.try_mcomp(grid, "copies", number)
                self.assertEqual(done.returncode, 2)
                self.assertIn(text, done.stderr)

    def test_server_with_one_copy_refuses_replicated_memory(self) -> None:
        with Pairs() as grid:
            grid.mcomp("write", 0, "--text", "bytes")
            grid.kill(0, signal.SIGTERM)
            grid.write_config(copies=1)
            done = grid.run(node=0)
            self.assertEqual(done.returncode, 1)
            self.assertIn("mcomp copies 1", done.stderr)

    def test_memory_unknown_to_the_council_is_refused(self) -> None:
        """While the second process serves the node, the home process is reset and gets new data with copies = 1."""
        with Pairs(nodes=2) as grid:
            grid.mcomp("write", K, "--text", "second")
            grid.kill(1)
            wait_until(lambda: grid.serves(1, second=True), what="the second process to take over")
            grid.run("--reset", node=1)
            grid.write_config(copies=1)
            super(Pairs, grid).start(1)
            grid.mcomp("write", K, "--text", "home  ")
            grid.kill(1, signal.SIGTERM)
            grid.write_config(copies=2)
            done = grid.run(node=1)
            self.assertEqual(done.returncode, 1)
            self.assertIn("mcompd --node 1 --reset", done.stderr)
            self.assertEqual(grid.run("--reset", node=1).returncode, 0)
            super(Pairs, grid).start(1)
            grid.wait_for_copies()
            self.assertEqual(self.read(grid, K, 6), b"second")


class Progress(unittest.TestCase):
    SIZE = 32 * K  # more than the buffers of a slow link can hold

    def test_resync_progress_is_reported(self) -> None:
        with (
            contextlib.closing(Port()) as port,
            Pairs(nodes=1, segment_size=str(self.SIZE), arguments=(f"--metrics-port={port.number}",)) as grid,
        ):

            def output(*arguments: str) -> str:
                return grid.mcomp(*arguments).stdout.decode()

            def metric(name: str) -> int:
                with urllib.request.urlopen(f"http://127.0.0.1:{port.number}/metrics", timeout=PATIENCE_S) as response:
                    return int(re.search(rf"^{name} (\d+)$", response.read().decode(), re.M)[1])

            grid.mcomp("load", "-", 0, stdin=os.urandom(self.SIZE))
            self.assertIn(" 2/2\n", output("status"))
            self.assertEqual((metric("mcomp_copies"), metric("mcomp_copy_filled_bytes")), (2, 0))

            grid.lose(second=True)
            grid.cables[0].each_s = 0.05  # a full resync would take 25 s
            grid.start_second()
            # On a slow machine, the resync may restart
            wait_until(
                lambda: re.search(r" 1/2, [1-9]\d?% filled", output("status")), what="the first stripes to be sent"
            )
            status = json.loads(output("status", "--json"))[0]
            self.assertEqual((status["copies"], status["copy_role"]), (1, "primary"))
            self.assertTrue(0 < status["copy_filled"] < self.SIZE)
            self.assertRegex(output("copies"), r"\n +0  second   filling, [1-9]\d?%  127.0.0.1:")
            home, second = json.loads(output("copies", "--json"))
            self.assertEqual((home["role"], second["role"]), ("primary", "filling"))
            self.assertNotIn("filled", home)
            self.assertTrue(status["copy_filled"] <= second["filled"] < self.SIZE)
            self.assertEqual(metric("mcomp_copies"), 1)
            self.assertTrue(second["filled"] <= metric("mcomp_copy_filled_bytes") < self.SIZE)

            grid.cables[0].each_s = 0
            grid.wait_for_copies()
            self.assertEqual((metric("mcomp_copies"), metric("mcomp_copy_filled_bytes")), (2, 0))
            self.assertNotIn("filling", output("copies"))


if __name__ == "__main__":
    case.main()
