#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Dictionaries in the C library: every call, regions that grow, move or fill up, and counters during server kills."""

from __future__ import annotations

import subprocess
import unittest

from lib import case, wire
from lib.direct_reads import suspended
from lib.grid import program, sanitized
from lib.relay import Relay
from lib.waiting import PROGRAM_S
from library_case import LibraryCase


class Library(LibraryCase):
    def test_calls(self) -> None:
        self.run_groups("dict_user", "grows", "queue", nodes=1)
        self.run_groups("dict_user", "calls", "types", "scan", "moves", nodes=2)
        self.run_groups("dict_user", "spread", nodes=3)

    def test_calls_without_direct_reads(self) -> None:
        self.run_groups("dict_user", "types", nodes=1, MCOMP_LOCAL="no")

    @unittest.skipIf(sanitized(), "then the server is always asked")
    def test_gets_on_the_same_machine_need_no_server(self) -> None:
        self.open(1)
        with subprocess.Popen(
            [program("dict_reader"), self.grid.config, "alone"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        ) as user:
            assert user.stdout is not None
            self.assertEqual(user.stdout.readline(), "ready\n")
            with suspended(self.grid):
                user.communicate("go\n", timeout=PROGRAM_S)
            self.assertEqual(user.returncode, 0)

    def test_gets_concurrent_with_changes(self) -> None:
        """Gets never see a torn value, and never miss a key that is being moved."""
        self.open(1)
        self.assertEqual(
            subprocess.run(
                [program("dict_reader"), self.grid.config, "beside"], timeout=PROGRAM_S, check=False
            ).returncode,
            0,
        )

    def test_each_add_counts_once_across_server_kills(self) -> None:
        self.open(1)

        def counted() -> int:
            found = self.grid.mcomp("dict", "get", "visits", "n", check=False).stdout.strip()
            return int(found) if found else 0

        for expected in range(3200, 19200, 3200):
            with subprocess.Popen([program("dict_user"), self.grid.config, "count", "3200"]) as user:
                while counted() < expected - 3000 and user.poll() is None:
                    pass
                for _ in range(3):
                    self.grid.kill(0)
                    self.grid.start(0)
                self.assertEqual(user.wait(PROGRAM_S), 0)
            self.assertEqual(counted(), expected)

    def put_while_replaced(self, at: int, *commands: tuple[str, ...]) -> None:
        """Puts a key into the dictionary "one". Just before the node receives OpenPart number `at`, drops the region
        and runs the commands."""
        self.open(1)
        self.grid.mcomp("region", "create", "dict/one", "1MiB", "--node", "0")
        opens = 0

        def replace(body: bytes) -> bytes:
            nonlocal opens
            if "open_part" in wire.decode("Request", body):
                opens += 1
                if opens == at:
                    for command in (("region", "drop", "dict/one"), *commands):
                        self.grid.mcomp(*command)
            return body

        with Relay(self.grid, replace):
            self.grid.mcomp("dict", "put", "one", "x", "1")
            self.assertGreater(opens, at)
            self.assertEqual(self.grid.mcomp("dict", "get", "one", "x").stdout.strip(), b"1")
        self.grid.write_config()

    def test_dictionary_is_not_created_in_a_region_that_replaced_its_own(self) -> None:
        self.put_while_replaced(2, ("region", "create", "data", "1MiB", "--node", "0"))
        self.assertEqual(self.grid.mcomp("read", "--raw", "data", "4096").stdout, bytes(4096))

    def test_dictionary_is_not_confused_with_one_that_replaced_it(self) -> None:
        self.put_while_replaced(
            1, ("region", "create", "dict/two", "1MiB", "--node", "0"), ("dict", "put", "two", "y", "2")
        )
        self.assertNotEqual(self.grid.mcomp("dict", "get", "two", "x", check=False).returncode, 0)

    def test_an_add_of_unknown_outcome_is_not_repeated(self) -> None:
        """The response is lost. Before the client resends the add, its session is closed and the dictionary is
        dropped."""
        self.open(1)
        self.grid.mcomp("dict", "add", "visits", "n")
        lost = []

        def drop_response(body: bytes) -> bytes:
            add = wire.decode("Request", body).get("execute_steps")
            if add and not lost:
                lost.append(node.call("execute_steps", **add))
                node.call("close_session", session=add["id"]["session"], generation=add["id"]["generation"])
                self.grid.mcomp("region", "drop", "dict/visits")
                relay.cut()
            return body

        with wire.Connection(self.grid.port(0)) as node, Relay(self.grid, drop_response) as relay:
            done = self.grid.mcomp("dict", "add", "visits", "n", check=False)
            self.assertIn(b"it may have been done", done.stderr)
            self.assertNotEqual(self.grid.mcomp("dict", "get", "visits", "n", check=False).returncode, 0)
        self.grid.write_config()


if __name__ == "__main__":
    case.main()
