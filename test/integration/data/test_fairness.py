#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""No user can lock others out of a node: when a resource runs out, the user with the largest share is evicted first."""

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
from lib.waiting import PATIENCE, PROGRAM_S, wait_until
from lib.wire import Closed, Connection

HERE, ELSEWHERE = "127.0.0.1", "127.0.0.2"  # client source addresses
FULL = 6
MIB = 1 << 20
LONG = 256 << 10  # size of a long read in bytes
PAGE = 4096
SEEN = [1] * 1024  # page versions for unwritten pages; 1024 is also the maximum that one request can watch
RANGES = 8  # maximum watch requests per connection
WATCHED = 65536  # maximum watched pages per I/O thread
SECONDS = float(os.environ.get("MCOMP_FAIRNESS_S") or 3)
RESERVED = 8  # connections reserved for administrators beyond max_connections


class UserGrid(contextlib.ExitStack):
    """A secured grid with users who may read and write everything. Closes their connections on exit."""

    def __init__(self, *names: str, **options: Any) -> None:
        super().__init__()
        self.grid = Grid(tls=True, start=False, **options)
        self.names = names

    def __enter__(self) -> UserGrid:
        super().__enter__()
        self.enter_context(self.grid)
        authority = self.grid.authorities[self.grid.name]
        self.certificates = {name: authority.user(name).environment() for name in self.names} | {
            "admin": self.grid.become
        }
        with open(self.grid.config, "a", encoding="utf-8") as config:
            config.writelines(f'user "{name}" {{ read = "all"  write = "all" }}\n' for name in self.names)
        self.grid.start()
        return self

    def connect(self, name: str, hello: bool = True) -> Connection:
        return self.enter_context(
            Connection(self.grid.port(), hello=hello, tls=True, environment=self.certificates[name])
        )


def is_served(client: Connection) -> bool:
    return bool(client.call("read", address=0, length=1)["status"] == "OK")


def is_closed(client: Connection) -> bool:
    client.socket.settimeout(0.01)
    try:
        while True:
            client.receive()
    except TimeoutError:
        return False
    except Closed:
        return True


class Connections(unittest.TestCase):
    def assert_first_is_evicted(self, clients: list[Connection], newcomer: Connection) -> None:
        """Asserts that the newcomer is served, and that only clients[0], which has been idle longest, was evicted."""
        self.assertTrue(is_served(newcomer))
        *_, last = clients[0].until_closed()
        self.assertEqual((last["id"], last["status"]), (0, "RESOURCE_EXHAUSTED"))
        self.assertIn("another user needs this connection", last["message"])
        for client in clients[1:]:
            self.assertTrue(is_served(client))

    def test_user_with_most_connections_is_evicted(self) -> None:
        with UserGrid("greedy", "poor", server=f"max_connections = {FULL}") as users:
            clients = [users.connect("greedy") for _ in range(FULL)]
            for client in clients:
                self.assertTrue(is_served(client))
            self.assertIn("max_connections", users.connect("greedy", hello=False).receive()["message"])
            self.assert_first_is_evicted(clients, users.connect("poor"))
            self.assert_first_is_evicted(clients[1:], users.connect("poor"))
            self.assert_first_is_evicted(clients[2:], users.connect("poor"))
            # both users now have the same number of connections
            self.assertIn("max_connections", users.connect("poor", hello=False).receive()["message"])

    def test_without_security_a_full_node_still_changes_regions(self) -> None:
        with (
            Grid(nodes=2, segment_size="8MiB", tls=False, server=f"max_connections = {FULL}") as grid,
            contextlib.ExitStack() as stack,
        ):
            clients = [stack.enter_context(Connection(grid.port(node), tls=False)) for node in (0, 1) * FULL]
            with Connection(grid.port(1), tls=False, hello=False) as excess:
                excess.send("hello", protocol_version=1)
                refusal = excess.receive()
                self.assertEqual((refusal["id"], refusal["status"]), (0, "RESOURCE_EXHAUSTED"))
            response = clients[1].call("create_region", name="r", length=4096, node_plus_one=1, created_ns=1)
            self.assertEqual(response["status"], "OK", response)

    def test_without_security_address_with_most_connections_is_evicted(self) -> None:
        with Grid(tls=False, server=f"max_connections = {FULL}") as grid, contextlib.ExitStack() as stack:
            clients = [stack.enter_context(Connection(grid.port(), tls=False, source=HERE)) for _ in range(FULL)]
            for client in clients:
                self.assertTrue(is_served(client))
            self.assert_first_is_evicted(
                clients, stack.enter_context(Connection(grid.port(), tls=False, source=ELSEWHERE))
            )

    def test_administrators_have_a_reserve(self) -> None:
        with UserGrid("greedy", server=f"max_connections = {FULL}") as users:
            clients = [users.connect("greedy") for _ in range(FULL)]
            self.assertTrue(all(is_served(users.connect("admin")) for _ in range(RESERVED)))
            self.assertTrue(all(is_served(client) for client in clients))

    def test_waiting_connection_is_evicted_too(self) -> None:
        """All connections have a blocked request when another user connects."""
        with UserGrid("greedy", "poor", server=f"max_connections = {FULL}") as users:
            clients = [users.connect("greedy") for _ in range(FULL)]
            for client in clients:
                client.send("take", address=64, owner=os.urandom(16), ticket=1, wait_ms=3600000)
            wait_until(
                lambda: users.connect("admin").call("status")["node_status"]["connections"] >= FULL,
                what="all to be there",
            )
            self.assertTrue(is_served(users.connect("poor")))
            wait_until(lambda: any(is_closed(client) for client in clients), what="one to close")
            self.assertEqual(sum(is_closed(client) for client in clients), 1)


class Watches(unittest.TestCase):
    def test_user_with_most_watches_is_evicted(self) -> None:
        """One user watches as many pages as an I/O thread allows."""
        with UserGrid("greedy", "poor", segment_size="4MiB") as users:
            clients = [users.connect("greedy") for _ in range(WATCHED // (RANGES * len(SEEN)))]
            for client in clients:
                for _ in range(RANGES):
                    client.send("watch", address=0, length=len(SEEN) * PAGE, seen=SEEN, wait_ms=60000)
            more, poor = users.connect("greedy"), users.connect("poor")
            wait_until(
                lambda: (
                    more.call("watch", address=0, length=PAGE, seen=SEEN[:1], wait_ms=1)["status"]
                    == "RESOURCE_EXHAUSTED"
                ),
                what="all pages to be watched",
            )
            poor.send("watch", address=0, length=PAGE, seen=SEEN[:1], wait_ms=60000)
            wait_until(
                lambda: any(select.select([client.socket], [], [], 0)[0] for client in clients),
                what="a request to give way",
            )
            more.call("write", address=0, data=b"x")
            self.assertEqual([page["index"] for page in poor.receive()["watch"]["pages"]], [0])


class Buffers(unittest.TestCase):
    def test_one_address_cannot_use_all_buffers(self) -> None:
        """Clients from one address request large reads and never read the responses."""
        with (
            Grid(tls=False, segment_size="4MiB", server='max_buffers = "16MiB"') as grid,
            contextlib.ExitStack() as stack,
        ):
            for _ in range(40):
                client = stack.enter_context(Connection(grid.port(), tls=False, source=HERE, receive_buffer=4096))
                client.send("read", address=0, length=4 * MIB)
            more = stack.enter_context(Connection(grid.port(), tls=False, source=HERE))
            other = stack.enter_context(Connection(grid.port(), tls=False, source=ELSEWHERE))
            wait_until(
                lambda: more.call("read", address=0, length=LONG)["status"] == "RESOURCE_EXHAUSTED",
                what="the buffers to be full",
            )
            self.assertEqual(other.call("read", address=0, length=LONG)["status"], "OK")
            self.assertEqual(other.call("write", address=0, data=bytes(LONG))["status"], "OK")


class Scheduling(unittest.TestCase):
    def test_short_requests_overtake_long_ones(self) -> None:
        """All requests arrive while the server is suspended. bytes_out in the status response shows how many long ones
        were served first."""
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


@unittest.skipIf(
    "TSAN_OPTIONS" in os.environ, "with ThreadSanitizer, it takes minutes to make 300 connections beside these loads"
)
class Starvation(unittest.TestCase):
    """One user generates the heaviest load that ordinary calls allow, for $MCOMP_FAIRNESS_S seconds. The latencies of
    other users are printed, not checked."""

    # The connections and options of each benchmark. Each slows the handshakes of the next, so the largest starts first.
    LOADS: ClassVar = [
        (130, "--op txn"),
        (100, "--size 64 --depth 16"),
        (50, "--op txn2"),
        (16, "--size 256KiB --depth 16"),
        (16, "--op write --size 2MiB --depth 16"),
        (4, "--size 4MiB --depth 4"),
    ]

    def start_load(self, users: UserGrid, admin: Connection) -> list[subprocess.Popen]:
        """Starts benchmarks, which it returns, and opens connections with requests that block for ever."""
        benchmarks, total = [], 0
        environment = {**os.environ, **users.certificates["greedy"]}
        for connections, options in self.LOADS:
            command = [
                program("mcomp"),
                "-c",
                users.grid.config,
                "--timeout",
                PATIENCE,
                "bench",
                "--span",
                "4MiB",
                "--seconds",
                str(int(SECONDS) + PROGRAM_S),
                "--connections",
                str(connections),
                *options.split(),
            ]
            process = subprocess.Popen(command, env=environment, stdout=subprocess.DEVNULL)
            users.callback(process.wait)
            users.callback(process.kill)
            benchmarks.append(process)
            total += connections
            wait_until(
                lambda total=total: admin.call("status")["node_status"]["connections"] > total,
                what=f"the connections of bench {options}",
            )
        for number in range(WATCHED // (RANGES * len(SEEN)) + 2):
            client = users.connect("greedy")
            for _ in range(RANGES):
                client.send("watch", address=4 * MIB, length=len(SEEN) * PAGE, seen=SEEN, wait_ms=60000)
            for ticket in range(1, 1000):
                client.send(
                    "take", address=4 * MIB, owner=number.to_bytes(16, "little"), ticket=ticket, wait_ms=3600000
                )
        return benchmarks

    @case.only_in_full_runs
    def test_others_are_served(self) -> None:
        with UserGrid("greedy", "poor", nodes=2, segment_size="16MiB", server="max_connections = 1000") as users:
            poor = users.connect("poor")
            status = users.connect("admin")
            benchmarks = self.start_load(users, status)

            def is_fully_loaded() -> bool:
                now = status.call("status")["node_status"]
                return bool(now["bytes_in"] > 16 * MIB and now["bytes_out"] > 16 * MIB)

            wait_until(is_fully_loaded, what="all that the greedy user wants")
            # lower the priority only now: on a busy machine, low-priority processes would never connect
            for benchmark in benchmarks:
                with contextlib.suppress(OSError):
                    for thread in os.listdir(f"/proc/{benchmark.pid}/task"):
                        os.setpriority(os.PRIO_PROCESS, int(thread), os.getpriority(os.PRIO_PROCESS, 0) + 5)
            location, seen, times = 8 * MIB, [0], collections.defaultdict(list)

            def timed_call(op: str, connection: Connection = poor, **fields: Any) -> dict[str, Any]:
                begin = time.monotonic()
                response = connection.call(op, **fields)
                times[op, connection is poor].append(time.monotonic() - begin)
                self.assertEqual(response["status"], "OK", (op, response))
                return response

            end, before = time.monotonic() + SECONDS, status.call("status")["node_status"]
            rounds = 0
            while time.monotonic() < end or rounds < 3:
                rounds += 1
                for _ in range(20):
                    timed_call("read", address=location, length=64)
                timed_call("write", address=location, data=rounds.to_bytes(8, "little"))
                for page in timed_call("watch", address=location, length=8, seen=seen, wait_ms=60000)["watch"]["pages"]:
                    seen = [page["version"]]
                    self.assertEqual(page["data"], rounds.to_bytes(8, "little"))
                timed_call("take", address=location + PAGE, owner=b"poor" * 4, ticket=rounds, wait_ms=1000)
                timed_call("release", address=location + PAGE, owner=b"poor" * 4, ticket=rounds)
                for user in ("poor", "admin"):
                    begin = time.monotonic()
                    with users.connect(user) as new:
                        times[f"connect as {user}", False].append(time.monotonic() - begin)
                        timed_call("open_session", new, client=os.urandom(16))
            after = status.call("status")["node_status"]
            received, sent = (after[name] - before[name] for name in ("bytes_in", "bytes_out"))
            print(f"\nthe node received {received / 1e6:.0f} MB, and sent {sent / 1e6:.0f} MB")
            for (op, _), taken in times.items():
                print(
                    f"{op:20} {len(taken):6} times, median {statistics.median(taken) * 1e3:8.2f} ms, longest {max(taken) * 1e3:8.2f} ms"
                )


if __name__ == "__main__":
    case.main()
