#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Direct reads from the memory of nodes on this machine. They return what the server would, and everything else goes to
the server."""

from __future__ import annotations

import json
import os
import random
import shutil
import signal
import unittest
from typing import Any

from lib import case
from lib.c_client import DEADLINE_EXCEEDED, INVALID_ARGUMENT, OK, OUT_OF_RANGE, UNAVAILABLE, WORD, Client
from lib.direct_reads import suspended
from lib.grid import SHARED_MEMORY, Grid, sanitized
from lib.memory_loss import lose_memory, start_on_new_machine
from lib.snapshots import directory, take
from lib.waiting import wait_until
from lib.wire import Connection

SHORT_MS = 50  # timeout for calls that are expected to fail
K = 1 << 20


def read_count(grid: Grid) -> int:
    """Returns the number of reads that node 0 has served."""
    return int(json.loads(grid.mcomp("status", "--json").stdout)[0]["read"]["count"])


@unittest.skipIf(sanitized(), "Python cannot load a library with sanitizers")
class DirectReads(unittest.TestCase):
    """A library client reads directly, while the mcomp command writes."""

    def grid(self, **options: Any) -> Grid:
        """Starts a grid that is stopped at the end of the test."""
        return self.enterContext(Grid(**options))

    def test_reads_see_every_write_without_a_request(self) -> None:
        """Covers various lengths, within a stripe and across stripes."""
        grid = self.grid(nodes=2)
        with Client(grid) as client:
            self.assertFalse(client.is_local())
            client.read(0)
            self.assertTrue(client.is_local())
            self.assertFalse(client.is_local(1))  # not connected yet
            before = read_count(grid)
            for length in (1, 8, 64, 100, 9000, 300000):
                for address in (0, 65500, (1 << 20) - length):
                    data = os.urandom(length)
                    grid.mcomp("write", address, stdin=data)
                    self.assertEqual(client.read(address, length), data)
            self.assertEqual(read_count(grid), before)
            self.assertEqual(client.read((1 << 20) - 4), data[-4:] + bytes(4))  # spans two nodes
            self.assertEqual(client.read(2 << 20), OUT_OF_RANGE)

    def test_reads_go_to_the_right_node(self) -> None:
        """Covers each node being mapped first and alone, and then both being mapped."""
        grid, size = self.grid(nodes=2), 1 << 20
        data = os.urandom(2 * size)
        grid.mcomp("write", 0, stdin=data)
        for first in (0, 1):
            with Client(grid) as client:
                client.read(first * size)
                self.assertFalse(client.is_local(1 - first))
                for _ in range(2):
                    for address in (0, 4096, size - 64, size - 63, size - 1, size, size + 4096, 2 * size - 64):
                        self.assertEqual(client.read(address, 64), data[address : address + 64])
                self.assertTrue(client.is_local(0) and client.is_local(1))
                before = read_count(grid)
                self.assertEqual(client.read(0, 64) + client.read(size - 64, 64), data[:64] + data[size - 64 : size])
                self.assertEqual(read_count(grid), before)

    def test_multi_range_read_is_direct(self) -> None:
        """Only unusual ranges go to the servers: those that span both nodes, and long ones."""
        grid, size = self.grid(nodes=2), 1 << 20
        data = bytearray(os.urandom(2 * size))
        grid.mcomp("write", 0, stdin=bytes(data))
        extents = [(random.randrange(2 * size), random.choice((1, 8, 64, 100, 5000))) for _ in range(5000)]
        extents = [(at, length) for at, length in extents if at // size == (at + length - 1) // size]
        usual = [*extents, (size - 1, 1), (size, 8), (65535, 2), (100, 65536), (2 * size - 64, 64)]
        with Client(grid) as client:
            for first in (0, size):  # first one node is mapped, then both
                client.read(first)
                for requested in (usual, [*usual, (size - 4, 8)], [(0, 70000)]):
                    self.assertEqual(client.read_many(requested), [data[at : at + length] for at, length in requested])
            self.assertEqual(client.read_many([(0, 8), (2 * size - 7, 8)]), OUT_OF_RANGE)
            self.assertEqual(client.read_many([(0, 8), (100, 8)], write=b"replaced"), [data[:8], data[100:108]])
            data[:8] = b"replaced"
            with suspended(grid):  # a request to the servers would time out now
                self.assertEqual(client.read_many(usual, SHORT_MS), [data[at : at + length] for at, length in usual])
                self.assertEqual(client.read_many([(0, 8), (0, 70000)], SHORT_MS), DEADLINE_EXCEEDED)

    def test_multi_range_read_is_direct_after_a_restart(self) -> None:
        """The client must map the memory again even if it makes no other kind of read."""
        grid = self.grid()
        with Client(grid) as client:
            self.assertEqual(client.read_many([(0, 8)]), [bytes(8)])
            for number, data in (signal.SIGKILL, b"12345678"), (signal.SIGTERM, b"abcdefgh"):
                grid.mcomp("write", 0, stdin=data)
                grid.kill(number=number)
                self.assertEqual(client.read_many([(0, 8)], SHORT_MS), UNAVAILABLE)
                grid.restart()
                self.assertEqual(client.read_many([(0, 8), (4, 4)]), [data, data[4:]])
                with suspended(grid):
                    self.assertEqual(client.read_many([(0, 8), (4, 4)], SHORT_MS), [data, data[4:]])

    def test_the_memory_of_a_hung_server_is_not_read(self) -> None:
        grid = self.grid()
        with Client(grid) as client:
            client.read(0)
            self.assertTrue(client.is_local())
            with suspended(grid, hangs=True):
                self.assertIn(client.read(0, timeout_ms=SHORT_MS), (DEADLINE_EXCEEDED, UNAVAILABLE))
                self.assertIn(client.read_many([(0, 8), (4, 4)], SHORT_MS), (DEADLINE_EXCEEDED, UNAVAILABLE))

            def reads_directly() -> bool:
                before = read_count(grid)
                return client.read(0) == bytes(8) and read_count(grid) == before

            wait_until(reads_directly, what="direct reads")

    def test_environment_and_option_disable_direct_reads(self) -> None:
        grid = self.grid()
        with Client(grid, remote_only=1) as client:
            client.read(0)
            self.assertFalse(client.is_local())
        self.addCleanup(os.environ.pop, "MCOMP_LOCAL", None)
        for value, status in (("no", OK), ("yes", OK), ("", OK), ("off", INVALID_ARGUMENT)):
            os.environ["MCOMP_LOCAL"] = value
            with Client(grid) as client:
                self.assertEqual(client.status, status, value)
                if status == OK:
                    client.read(0)
                    self.assertEqual(client.is_local(), value != "no", value)

    def test_requests_use_a_unix_socket(self) -> None:
        """The Unix socket can be disabled, and is used again after a server restart."""
        grid = self.grid(oplog='file = "ops.log"', server="max_connections = 1")
        for name in ("MCOMP_LOCAL", "MCOMP_UNIX"):
            self.addCleanup(os.environ.pop, name, None)
        for local, unix, remote_only, uses in (
            ("", "", 0, True),
            ("", "", 1, False),
            ("no", "", 0, False),
            ("", "no", 0, False),
            ("no", "yes", 0, True),
            ("", "yes", 1, True),
        ):
            with self.subTest(local=local, unix=unix, remote_only=remote_only):
                os.environ.update(MCOMP_LOCAL=local, MCOMP_UNIX=unix)
                with Client(grid, remote_only=remote_only) as client:
                    self.assertFalse(client.uses_unix())
                    self.assertEqual(client.write(0, b"12345678"), OK)
                    self.assertEqual(client.uses_unix(), uses)
        os.environ.update(MCOMP_LOCAL="", MCOMP_UNIX="off")
        with Client(grid) as client:
            self.assertEqual(client.status, INVALID_ARGUMENT)
        os.environ["MCOMP_UNIX"] = ""
        with Client(grid) as client:
            self.assertEqual(client.write(0, b"12345678"), OK)
            grid.servers[0].kill(signal.SIGTERM)
            grid.servers[0].wait()
            with open(os.path.join(os.path.dirname(grid.config), "ops.log"), encoding="utf-8") as log:
                self.assertIn(f"client=unix:{os.getpid()} op=write", log.read())
            grid.write_config(server="")  # `mcomp status` needs more than one connection
            grid.restart()
            self.assertEqual(client.write(0, b"12345678"), OK)
            self.assertTrue(client.uses_unix())
        self.assertTrue(json.loads(grid.mcomp("status", "--json").stdout)[0]["unix_socket"])

    def test_unix_socket_requires_the_key_from_the_tcp_port(self) -> None:
        """The socket's name is visible to every local user, but its key is not."""
        grid = self.grid()
        with Connection(grid.port(0)) as tcp:
            name, key = [tcp.hello["unix_socket"]], tcp.hello["unix_key"]
        for first in (
            {"op": "hello", "protocol_version": 1},
            {"op": "hello", "protocol_version": 1, "unix_key": key ^ 2},
            {"op": "status"},
        ):
            with Connection(name, hello=False) as stranger:
                self.assertEqual(stranger.call(**first)["status"], "UNAUTHENTICATED")
                self.assertEqual(stranger.until_closed(), [])
        with Connection(name, hello=False) as client:
            self.assertEqual(client.call("hello", protocol_version=1, unix_key=key)["status"], "OK")
            self.assertEqual(client.call("read", address=0, length=WORD)["read"]["data"], bytes(WORD))

    def test_unix_socket_has_a_padded_name_too(self) -> None:
        """An even number announces that name, which requires the key like the other."""
        grid = self.grid()
        with Connection(grid.port(0)) as tcp:
            number, key = tcp.hello["unix_socket"], tcp.hello["unix_key"]
        self.assertEqual(number % 2, 0)
        for offered, status in ((key ^ 2, "UNAUTHENTICATED"), (key, "OK")):
            with Connection([number, "padded"], hello=False) as client:
                self.assertEqual(client.call("hello", protocol_version=1, unix_key=offered)["status"], status)

    def test_reads_fail_while_the_server_is_down_and_resume_after_restart(self) -> None:
        """Covers SIGKILL and SIGTERM, with the memory kept or deleted."""
        grid = self.grid()
        with Client(grid) as client:
            for number in (signal.SIGKILL, signal.SIGTERM):
                grid.mcomp("write", 0, stdin=b"12345678")
                self.assertEqual(client.read(0), b"12345678")
                self.assertTrue(client.is_local())
                grid.kill(number=number)
                self.assertFalse(client.is_local())
                self.assertEqual(client.read(0, timeout_ms=SHORT_MS), UNAVAILABLE)
                grid.restart()
                self.assertEqual(client.read(0), b"12345678")
                self.assertTrue(client.is_local())
            grid.kill()
            grid.run("--reset")
            grid.restart()
            self.assertEqual(client.read(0), bytes(WORD))
            self.assertTrue(client.is_local())

    def test_deleted_segment_is_unmapped(self) -> None:
        """The client unmaps a deleted segment, or the next server might run out of shared memory."""
        grid = self.grid()
        path = f"{SHARED_MEMORY}/mcomp.{grid.name}.0"
        with Client(grid) as client:
            client.read(0)
            self.assertTrue(client.is_local())
            grid.kill()
            self.assertEqual(client.read(0, timeout_ms=SHORT_MS), UNAVAILABLE)
            with open("/proc/self/maps", encoding="utf-8") as maps:
                self.assertIn(path, maps.read())  # still mapped, since the next server may attach to it
            os.unlink(path)
            self.assertEqual(client.read(0, timeout_ms=SHORT_MS), UNAVAILABLE)
            with open("/proc/self/maps", encoding="utf-8") as maps:
                self.assertNotIn(path, maps.read())
            grid.run("--reset")
            grid.restart()
            self.assertEqual(client.read(0), bytes(WORD))
            self.assertTrue(client.is_local())

    def test_restored_data_is_visible_immediately(self) -> None:
        """Covers a manual restore, and the automatic one after a power cut."""
        grid = self.grid(nodes=2, snapd=True)
        grid.mcomp("write", K, stdin=b"saved up")
        file = os.path.join(directory(grid), take(grid)["take_snapshot"]["file"])
        grid.mcomp("write", K, stdin=b"later on")
        with Client(grid) as client:
            self.assertEqual(client.read(K), b"later on")
            self.assertTrue(client.is_local(1))
            grid.mcomp("snapshot", "restore", "--yes", file)
            self.assertEqual(client.read(K), b"saved up")
            self.assertTrue(client.is_local(1))
            lose_memory(grid, 0, 1)
            self.assertEqual(client.read(K, timeout_ms=SHORT_MS), UNAVAILABLE)
            grid.start()
            self.assertEqual(client.read(K), b"saved up")
            self.assertTrue(client.is_local(1))

    def test_zeros_on_a_replacement_machine_are_served_only_briefly(self) -> None:
        """A new machine serves zeros only until a peer reports that the node had data."""
        grid = self.grid(nodes=2, snapd=True)
        grid.mcomp("write", K, stdin=b"saved up")
        self.assertEqual(take(grid)["status"], "OK")
        grid.mcomp("write", 0, stdin=b"later on")  # prevents an automatic restore
        lose_memory(grid, 1)
        grid.kill(0)
        start_on_new_machine(grid, 1)
        with Client(grid) as client:
            self.assertEqual(client.read(K), bytes(WORD))
            self.assertTrue(client.is_local(1))
            grid.start(0)
            wait_until(lambda: client.read(K, timeout_ms=SHORT_MS) == UNAVAILABLE)
            grid.mcomp("recover", "--yes", "snapshot")
            self.assertEqual(client.read(K), b"saved up")

    def test_copy_of_the_segment_is_not_mistaken_for_it(self) -> None:
        """Another machine may have a shared memory object with the same name and content."""
        grid = self.grid()
        path = f"{SHARED_MEMORY}/mcomp.{grid.name}.0"
        grid.mcomp("write", 0, stdin=b"12345678")
        shutil.copyfile(path, path + ".copy")
        os.rename(path + ".copy", path)
        with Client(grid) as client:
            grid.mcomp("write", 0, stdin=b"abcdefgh")
            for _ in range(2):
                self.assertEqual(client.read(0), b"abcdefgh")
            self.assertFalse(client.is_local())

    def test_logging_reads_disables_direct_reads(self) -> None:
        """Direct reads are disabled while reads are logged, or the operation log would miss them."""
        grid = self.grid(oplog='file = "ops.log"  reads = true')
        with Client(grid) as client:
            client.read(0)
            self.assertFalse(client.is_local())

    def test_direct_reads_need_the_right_to_read_everything(self) -> None:
        grid = self.grid(tls=True)
        with open(grid.config, encoding="utf-8") as file:
            text = file.read()
        with open(grid.config, "w", encoding="utf-8") as file:
            file.write(text + 'user "ana" { read = "all" }\nuser "bo" { read = "0..64KiB" }\n')
        grid.servers[0].kill(signal.SIGTERM)
        grid.servers[0].wait()
        grid.restart()
        authority = grid.authorities[grid.name]
        for certificate, local in ((authority.user("ana"), True), (authority.user("bo"), False)):
            os.environ.update(certificate.environment())
            with Client(grid) as client:
                self.assertEqual(client.read(0), bytes(WORD))
                self.assertEqual(client.is_local(), local)
                self.assertFalse(client.uses_unix())  # all users must go through TLS
        os.environ.update(grid.become)


if __name__ == "__main__":
    case.main()
