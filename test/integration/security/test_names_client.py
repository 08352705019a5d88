#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""libmcomp as a user with names, through the command line: the requests that it sends to the directory's node, and
names with colons."""

from __future__ import annotations

import contextlib
import json
import select
import socket
import subprocess
import threading
import unittest

from lib import case
from lib.grid import program
from lib.names import NamesGrid
from lib.waiting import PATIENCE_S, wait_until

USERS = {
    "shop": 'names = "shop:*"  quota = "24MiB"',
    "small": 'names = "small:*"  quota = "64KiB"',
    "reader": 'read_names = "shop:*"',
}


class LossyProxy(threading.Thread):
    """Forwards TCP connections to a port. It closes one of them instead of forwarding a response, after
    `responses_left` others."""

    def __init__(self, port: int) -> None:
        super().__init__()
        self.target = port
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.stop_reader, self.stop_writer = socket.socketpair()
        self.responses_left = -1
        self.peers: dict[socket.socket, socket.socket] = {}
        self.servers: set[socket.socket] = set()

    def __enter__(self) -> LossyProxy:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop_writer.close()
        self.join()
        for one in (self.listener, self.stop_reader, *self.peers):
            one.close()

    def run(self) -> None:
        while (
            ready := select.select([self.stop_reader, self.listener, *self.peers], [], [])[0][0]
        ) is not self.stop_reader:
            if ready is self.listener:
                client, server = self.listener.accept()[0], socket.create_connection(("127.0.0.1", self.target))
                self.peers |= {client: server, server: client}
                self.servers.add(server)
            elif not self.forward(ready):
                other = self.peers.pop(ready)
                self.peers.pop(other).close()
                other.close()

    def forward(self, source: socket.socket) -> bool:
        with contextlib.suppress(OSError):
            data = source.recv(1 << 16)
            if data and source in self.servers and self.responses_left >= 0:
                self.responses_left -= 1
                if self.responses_left < 0:
                    return False
            self.peers[source].sendall(data)
            return bool(data)
        return False


class ClientCase(unittest.TestCase):
    grid: NamesGrid

    def run_as(self, user: str, *arguments: object) -> str:
        return self.grid.mcomp_as(user, *arguments).stdout.decode().strip()

    def error_of(self, user: str, *arguments: object) -> str:
        done = self.grid.mcomp_as(user, *arguments, check=False)
        self.assertEqual(done.returncode, 1, done)
        return done.stderr.decode()

    def regions(self, user: str = "root") -> dict[str, dict]:
        return {
            region["name"]: region for region in json.loads(self.run_as(user, "region", "list", "--json"))["regions"]
        }

    def use_each_kind_of_data(self, user: str) -> None:
        self.run_as(user, "dict", "create", "shop:wide", "--nodes", "all")
        for name in ("shop:cart", "shop:wide"):
            self.run_as(user, "dict", "put", name, "apples", "3")
            self.assertEqual(self.run_as(user, "dict", "get", name, "apples"), "3")
        self.run_as(user, "jobs", "put", "shop:mail", "hello")
        self.run_as(user, "log", "append", "shop:events", "hello")
        self.run_as(user, "lock", "shop:lock", "--", "true")
        self.run_as(
            user, "region", "create", "shop:grid", "--type", "f8", "--shape", "4x2", "--node", 0, "--align", "64KiB"
        )
        self.run_as(user, "region", "grow", "shop:grid", 128)
        self.run_as(user, "write", "shop:grid+120", "--raw", "--text", "end")
        regions = self.regions(user)
        self.assertLessEqual(
            {"dict/shop:cart", "dict/shop:wide", "jobs/shop:mail", "log/shop:events", "shop:lock", "shop:grid"},
            set(regions),
        )
        self.assertEqual((regions["shop:grid"]["shape"], regions["shop:grid"]["address"] % (64 << 10)), ([8, 2], 0))
        for name in regions:
            if not name.startswith("dict-"):
                self.run_as(user, "region", "drop", name)
        self.assertEqual(self.regions(), {})


class Names(ClientCase):
    def setUp(self) -> None:
        self.grid = self.enterContext(NamesGrid(USERS, nodes=2))

    def test_a_user_manages_its_own_data(self) -> None:
        self.assertEqual(self.regions("shop"), {})  # the grid has no directory yet
        self.use_each_kind_of_data("shop")

    def test_a_hidden_name_is_not_reported_as_missing(self) -> None:
        commands = (
            ("read", "{}", 1),
            ("region", "grow", "{}", "1MiB"),
            ("region", "drop", "{}"),
            ("region", "create", "{}", 64),
            ("dict", "get", "{}", "k"),
            ("dict", "put", "{}", "k", "v"),
            ("lock", "{}", "--", "true"),
            ("lock", "{}+64", "--", "true"),
        )

        def errors() -> list[str]:
            return [self.error_of("shop", *(str(word).format("payroll") for word in command)) for command in commands]

        without_directory = errors()
        for error in without_directory:
            self.assertRegex(error, r"user shop may not .*payroll.*names")
        self.grid.mcomp("region", "create", "payroll", 4096)
        self.grid.mcomp("dict", "put", "payroll", "k", "v")
        self.grid.mcomp("region", "create", "shop.payroll", 4096)
        self.assertEqual(errors(), without_directory)
        missing = self.error_of("shop", "read", "shop:payroll", 1)
        self.assertIn("there is no region", missing)
        self.assertNotIn("shop.payroll", missing)

    def test_read_names_allow_opening_but_no_change(self) -> None:
        self.run_as("shop", "dict", "put", "shop:cart", "apples", "3")
        self.run_as("shop", "log", "append", "shop:events", "hello")
        self.run_as("shop", "region", "create", "shop:notes", 4096)
        self.run_as("shop", "write", "shop:notes", "--text", "x")
        self.assertEqual(self.run_as("reader", "dict", "get", "shop:cart", "apples"), "3")
        self.assertIn("apples", self.run_as("reader", "dict", "list", "shop:cart"))
        self.assertIn("hello", self.run_as("reader", "log", "read", "shop:events"))
        self.assertEqual(self.run_as("reader", "read", "shop:notes", 1, "--raw"), "x")
        self.assertIn("there is no dictionary shop:none", self.error_of("reader", "dict", "get", "shop:none", "k"))
        self.assertIn("must create it first", self.error_of("reader", "dict", "put", "shop:none", "k", "v"))
        self.assertIn("in names (or in read_names", self.error_of("reader", "dict", "put", "prices", "k", "v"))
        before = self.regions()
        for command in (
            ("dict", "put", "shop:cart", "k", "v"),
            ("dict", "put", "shop:new", "k", "v"),
            ("region", "grow", "shop:notes", 8192),
            ("region", "drop", "shop:notes"),
            ("lock", "shop:lock", "--", "true"),
        ):
            self.assertIn("user reader may not", self.error_of("reader", *command))
        self.assertEqual(self.regions(), before)

    def test_a_quota_error_is_final(self) -> None:
        """If the client repeated the request, as it does for a busy node, these commands would never end."""
        self.run_as("small", "region", "create", "small:a", "32KiB")
        for command in (
            ("region", "create", "small:b", "48KiB"),
            ("region", "grow", "small:a", "128KiB"),
            ("dict", "put", "small:d", "k", "v"),
        ):
            self.assertRegex(self.error_of("small", "--timeout", 0, *command), "quota")

    def test_a_node_without_a_table_gives_the_cause_at_once(self) -> None:
        self.grid.kill(1)
        self.grid.kill(0)
        self.grid.restart(0)
        shop = self.enterContext(self.grid.connect_as("shop"))

        def refusal_without_waiting() -> str:
            read = shop.send("read", address=0, length=8)
            shop.send("status")  # overtakes a read that waits for a fetch
            first, _ = shop.receive(), shop.receive()
            return first["message"] if first["id"] == read else ""

        self.assertIn(
            "node 1, which holds the region directory",
            wait_until(refusal_without_waiting, what="the first fetch to fail"),
        )
        self.grid.restart(1)
        self.run_as("shop", "region", "create", "shop:new", 64, "--node", 0)
        self.run_as("shop", "write", "shop:new", "--text", "back")

    def test_a_dictionary_beyond_a_quota_leaves_no_part(self) -> None:
        self.grid.set_users({**USERS, "one": 'names = "one:*"  quota = "all"  max_names = 1'})
        self.assertIn(
            "needs 32 MiB more", self.error_of("shop", "dict", "create", "shop:wide", "32MiB", "--nodes", "all")
        )
        self.assertIn("`max_names`", self.error_of("one", "dict", "create", "one:wide", "--nodes", "all"))
        self.assertEqual(self.regions(), {})
        self.run_as("shop", "dict", "create", "shop:wide", "24MiB", "--nodes", "all")

    def test_an_incomplete_dictionary_can_be_completed(self) -> None:
        self.run_as("root", "region", "create", "filler", "16MiB", "--node", 0)
        self.assertRegex(
            self.error_of("root", "dict", "create", "wide", "40MiB", "--nodes", "all"), "is incomplete.*dict/wide"
        )
        self.run_as("root", "region", "drop", "filler")
        self.run_as("root", "dict", "put", "wide", "k", "v")

    def test_both_spellings_of_a_colon_name_the_same_data(self) -> None:
        self.run_as("shop", "dict", "put", "shop.-a:b", "k", "v")
        self.assertEqual(self.run_as("shop", "dict", "get", "shop:a.-b", "k"), "v")
        longest = "shop:" + "x" * 58
        self.run_as("shop", "region", "create", longest, 64)
        self.assertEqual(set(self.regions()), {"dict/shop:a:b", longest})
        self.run_as("shop", "region", "drop", "dict/shop.-a.-b")
        self.assertEqual(set(self.regions()), {longest})

    def test_a_region_is_not_put_where_another_user_can_read_it(self) -> None:
        self.grid.set_users({"ana": 'read = "0..63MiB"'})
        done = self.grid.mcomp("region", "create", "large", "2MiB", check=False)
        self.assertEqual(done.returncode, 1)
        self.assertIn("no memory in another user's `read` or `write`", done.stderr.decode())

    def test_requests_are_repeated_after_a_lost_response(self) -> None:
        proxy = self.enterContext(LossyProxy(self.grid.port(1)))
        config = self.grid.path("proxied.cfg")
        with open(self.grid.config, encoding="utf-8") as direct, open(config, "w", encoding="utf-8") as proxied:
            proxied.write(direct.read().replace(f':{self.grid.port(1)}"', f':{proxy.listener.getsockname()[1]}"'))
        steps = ((("create", "shop:r", 4096), 4096), (("grow", "shop:r", 8192), 8192), (("drop", "shop:r"), None))
        for responses in range(100):
            lost = 0
            for arguments, length in steps:
                proxy.responses_left = responses
                done = subprocess.run(
                    [program("mcomp"), "-c", config, "--timeout", "0", "region", *map(str, arguments)],
                    capture_output=True,
                    check=False,
                    env=self.grid.environment_of("shop"),
                    timeout=2 * PATIENCE_S,
                )
                self.assertEqual(done.returncode, 0, (responses, done))
                lost += proxy.responses_left < 0
                self.assertEqual(self.regions().get("shop:r", {}).get("length"), length)
            if not lost:
                return
        self.fail("the commands need too many responses")


if __name__ == "__main__":
    case.main()
