#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""`mcomp clients`: listing connected clients with their traffic, and disconnecting them."""

from __future__ import annotations

import contextlib
import json
import os
import re
import signal
import subprocess
import unittest
import urllib.request
from collections.abc import Iterator
from typing import Any

from lib import case
from lib.grid import Grid, Port, program
from lib.pairs import Pairs
from lib.stalls import assert_answered, with_timeout_option
from lib.waiting import PATIENCE, PATIENCE_S, wait_until
from lib.wire import Closed, Connection, tls_context

MIB = 1 << 20
OWNER = bytes(range(16))


def mcomp(grid: Grid, *arguments: str, environment: dict[str, str] | None = None) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [program("mcomp"), "--config", grid.config, "--timeout", PATIENCE, *arguments],
        capture_output=True,
        text=True,
        check=False,
        timeout=2 * PATIENCE_S,
        env=environment,
    )


def clients(grid: Grid, *arguments: str, environment: dict[str, str] | None = None) -> list[dict[str, Any]]:
    """Returns all connections, the busiest first."""
    done = mcomp(grid, "--json", "clients", *arguments, environment=environment)
    assert done.returncode == 0, done.stderr
    found: list[dict[str, Any]] = json.loads(done.stdout)
    return found


def is_open(connection: Connection) -> bool:
    try:
        connection.call("status")
    except (Closed, OSError):
        return False
    return True


class Unsecured(unittest.TestCase):
    """Tests on a grid without a security section."""

    def setUp(self) -> None:
        self.grid = self.enterContext(Grid(nodes=2))

    def connect(self, node: int = 0, **hello: Any) -> Connection:
        connection = self.enterContext(Connection(self.grid.port(node), hello=False))
        self.assertEqual(connection.call("hello", protocol_version=1, **hello)["status"], "OK")
        return connection

    def find(self, name: str) -> dict[str, Any]:
        (found,) = [client for client in clients(self.grid) if client["program"] == name]
        return found

    def test_reports_the_traffic_of_each_client(self) -> None:
        one = self.connect(program="one", library="lib/7", process_id=1 << 40)
        one.call("read", address=0, length=100)
        one.call("write", address=0, data=b"12345")
        one.call("fetch_add", address=64, delta=1)
        one.call("multi", reads=[{"address": 0, "length": 7}], writes=[{"address": 8, "data": b"123"}])
        one.call("execute", items={"reads": [{"address": 0, "length": 11}]})
        one.call("read", address=MIB, length=100)  # wrong node: counts as a read, but with no bytes
        one.call("read", address=0, length=MIB // 2)  # a long read, which may run on a worker
        found = self.find("one")
        self.assertEqual(
            found["total"],
            found["total"] | {"reads": 4, "read_bytes": 118 + MIB // 2, "writes": 3, "written_bytes": 16, "others": 1},
        )
        self.assertEqual(
            (found["node"], found["library"], found["process_id"], found["user"]), (0, "lib/7", 1 << 40, None)
        )
        self.assertEqual(found["address"], f"127.0.0.1:{one.socket.getsockname()[1]}")

    def test_missing_or_malformed_client_names(self) -> None:
        self.connect(client="old/0.1")
        self.connect(program="\x1b[2J\n" + "x" * 5000, process_id=5)
        table = mcomp(self.grid, "clients").stdout
        self.assertRegex(table, r"(?m)^ *- +unknown +- +127\.0\.0\.1 .* old/0\.1$")
        self.assertRegex(table, r"(?m)^ *- +\\x1b\[2J\\nx+\.\.\. +5 ")

    def test_more_connections_than_fit_one_response(self) -> None:
        raw = [self.connect(program=f"p{i}") for i in range(300)]
        found = [client["program"] for client in clients(self.grid, "--node", "0")]
        # The command and node 1 may each have several connections.
        ours = [name for name in found if re.fullmatch(r"p\d+", name or "")]
        self.assertCountEqual(ours, [f"p{i}" for i in range(len(raw))])

    def test_the_busiest_program_is_first(self) -> None:
        # at first, this client has transferred more bytes than the benchmark
        self.connect(program="idle").call("write", address=0, data=bytes(MIB // 2))
        bench = [
            program("mcomp"),
            "--config",
            self.grid.config,
            "--timeout",
            PATIENCE,
            "bench",
            "--op",
            "write",
            "--seconds",
            "3600",
        ]
        with subprocess.Popen(bench, stdout=subprocess.DEVNULL) as busy:
            try:
                wait_until(
                    lambda: (
                        clients(self.grid)[0]["process_id"] == busy.pid
                        and clients(self.grid)[0]["rate"]["written_bytes"] > 0
                    )
                )
                first = re.compile(rf" *- +mcomp/\S+ +{busy.pid} .*127\.0\.0\.1")
                wait_until(lambda: first.match(mcomp(self.grid, "clients").stdout.split("\n")[1]))
            finally:
                busy.kill()

    def test_end_closes_connections_by_address(self) -> None:
        stays, goes, other = self.connect(), self.connect(), self.connect(node=1)
        port = goes.socket.getsockname()[1]
        self.assertEqual(mcomp(self.grid, "clients", "end", f"127.0.0.1:{port}").stdout, "1 connection ended\n")
        self.assertEqual([is_open(connection) for connection in (stays, goes, other)], [True, False, True])
        self.assertEqual(mcomp(self.grid, "clients", "end", "--node", "1", "127.0.0.1").returncode, 0)
        self.assertEqual([is_open(connection) for connection in (stays, other)], [True, False])
        for nobody in ("127.0.0.1:1", "10.0.0.1", "ana", "admin/bo"):
            done = mcomp(self.grid, "clients", "end", nobody)
            self.assertEqual(
                (done.returncode, done.stderr),
                (1, f"mcomp: clients end: {nobody} has no connection: see 'mcomp clients'\n"),
            )
        self.assertEqual([mcomp(self.grid, "clients", "end", wrong).returncode for wrong in ("", "x" * 100)], [2, 2])

    def test_unresponsive_node(self) -> None:
        self.connect(program="here")
        self.grid.kill(1)

        def check(time_out: str, *arguments: str) -> str:
            done = self.grid.mcomp("--timeout", time_out, *arguments, check=False)
            assert_answered(done.stderr)
            self.assertEqual(done.returncode, 4)
            self.assertIn(b"node 1", done.stderr)
            return done.stdout.decode()

        with_timeout_option(self, lambda time_out: self.assertIn(" here ", check(time_out, "clients")))
        with_timeout_option(self, lambda time_out: check(time_out, "clients", "end", "127.0.0.1"))


class Secured(unittest.TestCase):
    """An administrator finds and disconnects an abusive user."""

    def setUp(self) -> None:
        self.grid = self.enterContext(Grid(nodes=1, tls=True, start=False))
        authority = self.grid.authorities[self.grid.name]
        self.certificates = {name: dict(os.environ, **authority.user(name).environment()) for name in ("ana", "bo")}
        self.certificates["root"] = dict(os.environ, **authority.admin("root").environment())
        self.write_users("ana", "bo")
        self.grid.start()

    def write_users(self, *users: str) -> None:
        self.grid.write_config(**{f'user "{name}"': 'read = "all"  write = "all"' for name in users})

    @contextlib.contextmanager
    def acting_as(self, user: str) -> Iterator[None]:
        before = dict(os.environ)
        os.environ.update(self.certificates[user])
        try:
            yield
        finally:
            os.environ.clear()
            os.environ.update(before)

    def connect(self, user: str) -> Connection:
        with self.acting_as(user):
            return self.enterContext(Connection(self.grid.port(), tls=True))

    def start_heavy_load(self, user: str) -> list[Connection]:
        """Uses all that ordinary calls allow: many connections, sessions, locks, watches and waiting requests."""
        connections = [self.connect(user) for _ in range(20)]
        for i, connection in enumerate(connections):
            connection.call("open_session", client=OWNER[:-1] + bytes([i]))
            connection.call("take", address=8 * i, owner=OWNER[:-1] + bytes([i]), ticket=1)
            for request in range(100):
                connection.send("watch", 1000 + request, address=4096, length=4096, seen=[1], wait_ms=60000)
                connection.send(
                    "execute",
                    2000 + request,
                    items={"compares": [{"address": 8192, "expected": b"never"}]},
                    wait_ms=60000,
                )
        return connections

    def test_administrator_finds_and_disconnects_the_busiest_user(self) -> None:
        connections = self.start_heavy_load("ana")
        bench = [
            program("mcomp"),
            "--config",
            self.grid.config,
            "--timeout",
            PATIENCE,
            "bench",
            "--op",
            "write",
            "--size",
            "256KiB",
            "--address",
            "512KiB",
            "--span",
            "512KiB",
            "--seconds",
            "3600",
        ]  # outside the watched range
        with subprocess.Popen(
            bench, env=self.certificates["ana"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        ) as busy:
            try:
                bo, root = self.connect("bo"), self.certificates["root"]
                listed = wait_until(
                    lambda: (found := clients(self.grid, environment=root))[0]["rate"]["written_bytes"] > 0 and found
                )
                self.assertEqual((listed[0]["user"], listed[0]["process_id"]), ("user ana", busy.pid))
                self.assertGreaterEqual(sum(client["user"] == "user ana" for client in listed), 21)
                wait_until(lambda: any(client["requests"] >= 200 for client in clients(self.grid, environment=root)))

                self.assertIn(
                    "use the certificate of an administrator",
                    mcomp(self.grid, "clients", "end", "bo", environment=self.certificates["ana"]).stderr,
                )
                done = mcomp(self.grid, "clients", "end", "ana", environment=root)
                self.assertGreaterEqual(int(done.stdout.split()[0]), 21, done)
                for connection in connections:
                    connection.until_closed()
                self.assertTrue(is_open(bo))
                self.assertIn("an administrator closed the connection", self.grid.servers[0].log())
                wait_until(
                    lambda: busy.pid in {client["process_id"] for client in clients(self.grid, environment=root)},
                    what="the program to be back",
                )

                self.write_users("bo")  # revoking the rights keeps ana out
                self.grid.servers[0].kill(signal.SIGHUP)
                wait_until(
                    lambda: "user ana" not in {client["user"] for client in clients(self.grid, environment=root)}
                )
                self.assertTrue(is_open(bo))
            finally:
                busy.kill()


class Metrics(unittest.TestCase):
    def test_metrics_by_user(self) -> None:
        with (
            contextlib.closing(Port()) as port,
            Grid(nodes=1, tls=True, start=False, arguments=(f"--metrics-port={port.number}",)) as grid,
        ):
            authority = grid.authorities[grid.name]
            grid.write_config(**{'user "ana"': 'read = "all"  write = "all"'})
            grid.start()
            mcomp(
                grid,
                "write",
                "0",
                "--text",
                "12345",
                environment=dict(os.environ, **authority.user("ana").environment()),
            )
            context = tls_context(dict(os.environ, **authority.admin("root").environment()))

            def scrape() -> str:
                with urllib.request.urlopen(
                    f"https://127.0.0.1:{port.number}/metrics", timeout=PATIENCE_S, context=context
                ) as response:
                    return str(response.read().decode())

            wait_until(
                lambda: '\nmcomp_user_connections{user="user ana"} 0\n' in scrape(),
                what="the server to notice that the command has exited",
            )
            text = scrape()
            self.assertIn('\nmcomp_user_bytes_total{user="user ana",direction="write"} 5\n', text)
            self.assertIn('\nmcomp_user_operations_total{user="user ana",direction="write"} 1\n', text)


class TwoCopies(unittest.TestCase):
    def test_clients_are_listed_by_the_current_primary(self) -> None:
        with Pairs(nodes=2) as grid:
            self.assertEqual({client["node"] for client in clients(grid)}, {0, 1})
            grid.lose(1)
            wait_until(lambda: grid.serves(1, second=True), what="the second process to take over")
            with Connection(grid.second_port(1)) as connection:
                self.assertEqual({client["node"] for client in clients(grid)}, {0, 1})
                self.assertEqual(
                    mcomp(grid, "clients", "end", f"127.0.0.1:{connection.socket.getsockname()[1]}").returncode, 0
                )
                self.assertFalse(is_open(connection))


if __name__ == "__main__":
    case.main()
