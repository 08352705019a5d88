#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""No user keeps the others from a node: whoever has the most gives way."""
from __future__ import annotations

import collections
import contextlib
import os
import select
import signal
import statistics
import subprocess
import time
import unittest
from typing import Any, ClassVar

from lib import case
from lib.grid import Grid, program
from lib.waiting import PATIENCE, PATIENCE_S, wait_until
from lib.wire import Closed, Connection

HERE, ELSEWHERE = "127.0.0.1", "127.0.0.2"  # where clients come from
FULL = 6
MIB = 1 << 20
LONG = 256 << 10  # bytes of a long read
PAGE = 4096
SEEN = [1] * 1024  # versions of pages that were never written; a request can watch so many
RANGES = 8         # of them, a connection
CROWD = 316        # connections of all programs in Starving.LOADS
WATCHED = 65536    # and so many pages all connections of an I/O thread
SECONDS = float(os.environ.get("MCOMP_FAIRNESS_S") or 3)
RESERVED = 8  # connections above max_connections


class Users(contextlib.ExitStack):
    """A grid with users who may do everything to the bytes, and their connections."""

    def __init__(self, *names: str, **options: Any) -> None:
        super().__init__()
        self.grid = Grid(tls=True, start=False, **options)
        self.names = names

    def __enter__(self) -> Users:
        super().__enter__()
        self.enter_context(self.grid)
        authority = self.grid.authorities[self.grid.name]
        self.certificates = {name: authority.user(name).environment() for name in self.names} | {"admin": self.grid.become}
        with open(self.grid.config, "a", encoding="utf-8") as config:
            config.writelines(f'user "{name}" {{ read = "all"  write = "all" }}\n' for name in self.names)
        self.grid.start()
        return self

    def connect(self, name: str, hello: bool = True) -> Connection:
        return self.enter_context(Connection(self.grid.port(), hello=hello, tls=True, environment=self.certificates[name]))


def serves(client: Connection) -> bool:
    return bool(client.call("read", address=0, length=1)["status"] == "OK")


def has_ended(client: Connection) -> bool:
    client.socket.settimeout(0.01)
    try:
        while True:
            client.receive()
    except TimeoutError:
        return False
    except Closed:
        return True


class Connections(unittest.TestCase):
    def check(self, clients: list[Connection], newcomer: Connection) -> None:
        """The first of the clients has been silent for longest."""
        self.assertTrue(serves(newcomer))
        *_, last = clients[0].until_closed()
        self.assertEqual((last["id"], last["status"]), (0, "RESOURCE_EXHAUSTED"))
        self.assertIn("another user needs this connection", last["message"])
        for client in clients[1:]:
            self.assertTrue(serves(client))

    def test_user_with_most_gives_way(self) -> None:
        with Users("greedy", "poor", server=f"max_connections = {FULL}") as users:
            clients = [users.connect("greedy") for _ in range(FULL)]
            for client in clients:
                self.assertTrue(serves(client))
            self.assertIn("max_connections", users.connect("greedy", hello=False).receive()["message"])
            self.check(clients, users.connect("poor"))
            self.check(clients[1:], users.connect("poor"))
            self.check(clients[2:], users.connect("poor"))
            self.assertIn("max_connections", users.connect("poor", hello=False).receive()["message"])  # both have the same

    def test_without_security_address_with_most_gives_way(self) -> None:
        with Grid(tls=False, server=f"max_connections = {FULL}") as grid, contextlib.ExitStack() as stack:
            clients = [stack.enter_context(Connection(grid.port(), tls=False, source=HERE)) for _ in range(FULL)]
            for client in clients:
                self.assertTrue(serves(client))
            self.check(clients, stack.enter_context(Connection(grid.port(), tls=False, source=ELSEWHERE)))

    def test_administrators_have_a_reserve(self) -> None:
        with Users("greedy", server=f"max_connections = {FULL}") as users:
            clients = [users.connect("greedy") for _ in range(FULL)]
            self.assertTrue(all(serves(users.connect("admin")) for _ in range(RESERVED)))
            self.assertTrue(all(serves(client) for client in clients))

    def test_one_that_waits_gives_way_as_well(self) -> None:
        """All connections wait for something when another user comes."""
        with Users("greedy", "poor", server=f"max_connections = {FULL}") as users:
            clients = [users.connect("greedy") for _ in range(FULL)]
            for client in clients:
                client.send("take", address=64, owner=os.urandom(16), ticket=1, wait_ms=3600000)
            wait_until(lambda: users.connect("admin").call("status")["node_status"]["connections"] >= FULL, what="all to be there")
            self.assertTrue(serves(users.connect("poor")))
            wait_until(lambda: any(has_ended(client) for client in clients), what="one to close")
            self.assertEqual(sum(has_ended(client) for client in clients), 1)


class Watches(unittest.TestCase):
    def test_user_with_most_gives_way(self) -> None:
        """One user watches as many pages as an I/O thread takes."""
        with Users("greedy", "poor", segment_size="4MiB") as users:
            clients = [users.connect("greedy") for _ in range(WATCHED // (RANGES * len(SEEN)))]
            for client in clients:
                for _ in range(RANGES):
                    client.send("watch", address=0, length=len(SEEN) * PAGE, seen=SEEN, wait_ms=60000)
            more, poor = users.connect("greedy"), users.connect("poor")
            wait_until(lambda: more.call("watch", address=0, length=PAGE, seen=SEEN[:1], wait_ms=1)["status"] == "RESOURCE_EXHAUSTED",
                       what="all pages to be watched")
            poor.send("watch", address=0, length=PAGE, seen=SEEN[:1], wait_ms=60000)
            wait_until(lambda: any(select.select([client.socket], [], [], 0)[0] for client in clients), what="a request to give way")
            more.call("write", address=0, data=b"x")
            self.assertEqual([page["index"] for page in poor.receive()["watch"]["pages"]], [0])


class Buffers(unittest.TestCase):
    def test_some_are_left_to_others(self) -> None:
        """Clients from one address ask for much, and read none of it."""
        with Grid(tls=False, segment_size="4MiB", server='max_buffers = "16MiB"') as grid, contextlib.ExitStack() as stack:
            for _ in range(40):
                client = stack.enter_context(Connection(grid.port(), tls=False, source=HERE, receive_buffer=4096))
                client.send("read", address=0, length=4 * MIB)
            more = stack.enter_context(Connection(grid.port(), tls=False, source=HERE))
            other = stack.enter_context(Connection(grid.port(), tls=False, source=ELSEWHERE))
            wait_until(lambda: more.call("read", address=0, length=LONG)["status"] == "RESOURCE_EXHAUSTED", what="the buffers to be full")
            self.assertEqual(other.call("read", address=0, length=LONG)["status"], "OK")
            self.assertEqual(other.call("write", address=0, data=bytes(LONG))["status"], "OK")


class Time(unittest.TestCase):
    def test_short_requests_pass_between_long_ones(self) -> None:
        """All of them are there before the server looks. What it has sent by the time of the short one's answer tells how many went before that."""
        with Grid(segment_size="4MiB") as grid, contextlib.ExitStack() as stack:
            long = [stack.enter_context(Connection(grid.port(), receive_buffer=LONG)) for _ in range(64)]
            short = stack.enter_context(Connection(grid.port(), source="" if grid.tls else ELSEWHERE))
            grid.servers[0].kill(signal.SIGSTOP)
            for client in long:
                for _ in range(16):
                    client.send("read", address=0, length=LONG)
            short.send("status")
            grid.servers[0].kill(signal.SIGCONT)
            sent = short.receive()["node_status"]["bytes_out"]
            self.assertLess(sent, 4 * MIB)
            self.assertTrue(all(client.receive()["status"] == "OK" for client in long for _ in range(16)))


@unittest.skipIf("TSAN_OPTIONS" in os.environ, "with ThreadSanitizer, it takes minutes to make 300 connections beside these loads")
class Starving(unittest.TestCase):
    """One user asks for all that ordinary calls allow, for $MCOMP_FAIRNESS_S seconds. That others wait for some milliseconds only is printed."""

    LOADS: ClassVar = [("--size", "256KiB", "--connections", "16", "--depth", "16"),
                       ("--size", "64", "--connections", "100", "--depth", "16"),
                       ("--size", "4MiB", "--connections", "4", "--depth", "4"),
                       ("--op", "write", "--size", "2MiB", "--connections", "16", "--depth", "16"),
                       ("--op", "txn", "--connections", "130"),
                       ("--op", "txn2", "--connections", "50")]

    def load(self, users: Users) -> None:
        """Programs that never pause, and connections that wait for what does not come. The programs give way to the server a little."""
        environment = {**os.environ, **users.certificates["greedy"]}
        for arguments in self.LOADS:
            command = ["nice", "-n", "5", program("mcomp"), "-c", users.grid.config, "--timeout", PATIENCE, "bench", "--span", "4MiB",
                       "--seconds", str(int(SECONDS) + PATIENCE_S), *arguments]
            process = subprocess.Popen(command, env=environment, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            users.callback(process.wait)
            users.callback(process.kill)
        for number in range(WATCHED // (RANGES * len(SEEN)) + 2):
            client = users.connect("greedy")
            for _ in range(RANGES):
                client.send("watch", address=4 * MIB, length=len(SEEN) * PAGE, seen=SEEN, wait_ms=60000)
            for ticket in range(1, 1000):
                client.send("take", address=4 * MIB, owner=number.to_bytes(16, "little"), ticket=ticket, wait_ms=3600000)

    def test_others_are_served(self) -> None:
        with Users("greedy", "poor", nodes=2, segment_size="16MiB", server="max_connections = 1000") as users:
            poor = users.connect("poor")
            self.load(users)
            status = users.connect("admin")

            def has_come() -> bool:
                now = status.call("status")["node_status"]
                return bool(now["connections"] > CROWD and now["bytes_in"] > 16 * MIB and now["bytes_out"] > 16 * MIB)
            wait_until(has_come, what="all that the greedy user wants")
            place, seen, times = 8 * MIB, [0], collections.defaultdict(list)

            def ask(op: str, connection: Connection = poor, **fields: Any) -> dict[str, Any]:
                begin = time.monotonic()
                answer = connection.call(op, **fields)
                times[op, connection is poor].append(time.monotonic() - begin)
                self.assertEqual(answer["status"], "OK", (op, answer))
                return answer

            end, before = time.monotonic() + SECONDS, status.call("status")["node_status"]
            rounds = 0
            while time.monotonic() < end or rounds < 3:
                rounds += 1
                for _ in range(20):
                    ask("read", address=place, length=64)
                ask("write", address=place, data=rounds.to_bytes(8, "little"))
                for page in ask("watch", address=place, length=8, seen=seen, wait_ms=60000)["watch"]["pages"]:
                    seen = [page["version"]]
                    self.assertEqual(page["data"], rounds.to_bytes(8, "little"))
                ask("take", address=place + PAGE, owner=b"poor" * 4, ticket=rounds, wait_ms=1000)
                ask("release", address=place + PAGE, owner=b"poor" * 4, ticket=rounds)
                for who in ("poor", "admin"):
                    begin = time.monotonic()
                    with users.connect(who) as new:
                        times[f"connect as {who}", False].append(time.monotonic() - begin)
                        ask("open_session", new, client=os.urandom(16))
            after = status.call("status")["node_status"]
            received, sent = (after[name] - before[name] for name in ("bytes_in", "bytes_out"))
            print(f"\nthe node received {received / 1e6:.0f} MB, and sent {sent / 1e6:.0f} MB")
            for (op, _), taken in times.items():
                print(f"{op:20} {len(taken):6} times, median {statistics.median(taken) * 1e3:8.2f} ms, longest {max(taken) * 1e3:8.2f} ms")


if __name__ == "__main__":
    case.main()
