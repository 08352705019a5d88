# SPDX-License-Identifier: Apache-2.0
"""Secured grids: the conformance vectors over TLS, and the errors when a peer cannot be trusted."""

from __future__ import annotations

import asyncio
import concurrent.futures
import json
import os
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import unittest
from collections.abc import Callable
from typing import Any
from unittest import mock

from support import VECTORS
from lib import grid as real
import mcomp
import mcomp.aio
import test_vectors
from mcomp._conn.tls import Identity, SecureSocket
from lib.certificates import Authority
from securing import Nodes
from lib.waiting import PATIENCE_S


class SecureExchanges(test_vectors.Exchanges):
    """Runs the cases that need no timeouts, concurrently: single calls on the blocking interface, and transactions on
    asyncio."""

    test_blocking = None

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        authority = Authority(os.path.join(cls.enterClassContext(tempfile.TemporaryDirectory()), "tls"), "vectors")
        cls.nodes = Nodes(authority)
        cls.enterClassContext(mock.patch.dict(os.environ, authority.user("ana").environment()))

    def play_all(
        self, client: Callable[..., None], have: set[str], change: Callable[[Any], Any] = lambda case: case
    ) -> None:
        def play(case: Any) -> str:
            try:
                self.play(case, client, 1)
            except AssertionError as error:
                return f"{case['name']}: {error}"
            return ""

        file = "transactions.json" if "pipelining" in have or "sessions" in self.id() else "exchanges.json"
        chosen = [
            case
            for case in map(change, test_vectors.cases(file))
            if case and set(case.get("needs", ())) <= have - {"timeouts"}
        ]
        self.assertTrue(chosen)
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            self.assertEqual(list(filter(None, pool.map(play, chosen))), [])


class Untrusted(unittest.TestCase):
    def setUp(self) -> None:
        program = subprocess.Popen(
            [sys.executable, VECTORS / "untrusted.py"], stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        self.enterContext(program)
        assert program.stdout is not None
        self.cases = json.loads(program.stdout.readline())

    def check(self, case: dict[str, Any], error: mcomp.Error) -> None:
        self.assertIsInstance(error, mcomp.Unauthenticated, error)
        for word in case["contains"]:
            self.assertIn(word.lower(), str(error).lower())

    def test_blocking(self) -> None:
        for case in self.cases:
            with self.subTest(case["name"]), mock.patch.dict(os.environ, case["environment"]):
                with (
                    self.assertRaises(mcomp.Error) as caught,
                    mcomp.Grid(case["config"], timeout=PATIENCE_S, connect_timeout=PATIENCE_S) as grid,
                ):
                    grid.read(0, 1)
                self.check(case, caught.exception)

    def test_asyncio(self) -> None:
        async def read(path: str) -> None:
            async with mcomp.aio.Grid(path, timeout=PATIENCE_S, connect_timeout=PATIENCE_S) as grid:
                await grid.read(0, 1)

        for case in self.cases:
            with self.subTest(case["name"]), mock.patch.dict(os.environ, case["environment"]):
                with self.assertRaises(mcomp.Error) as caught:
                    asyncio.run(read(case["config"]))
                self.check(case, caught.exception)


class Users(unittest.TestCase):
    def test_missing_and_revoked_rights(self) -> None:
        # the fixture puts its admin certificate into the environment
        with mock.patch.dict(os.environ), real.Grid(nodes=2, start=False, tls=True) as server:
            server.write_config(**{'user "ana"': 'read = "0..8KiB"  write = "0..4KiB"'})
            server.start()
            files = server.authorities[server.name].user("ana")
            address = f"127.0.0.1:{server.port(1)}"
            with mcomp.Grid.connect(address, ca=files.ca, cert=files.cert, key=files.key, timeout=PATIENCE_S) as grid:
                grid.write(0, b"x")
                for name in ("MCOMP_CA", "MCOMP_CERT", "MCOMP_KEY"):
                    os.environ.pop(name)
                self.assertRaises(mcomp.Unauthenticated, mcomp.Grid.connect, address, timeout=PATIENCE_S)
                self.assertRaises(mcomp.Unauthenticated, mcomp.Grid.connect, address, ca=files.ca, timeout=PATIENCE_S)
                with self.assertRaises(mcomp.PermissionDenied) as denied:
                    grid.write(4095, b"xy")
                self.assertEqual(denied.exception.not_done, [(4095, 2)])
                self.assertRaises(mcomp.PermissionDenied, grid.watch(8192, 8).next, timeout=PATIENCE_S)
                server.write_config()
                server.servers[0].kill(signal.SIGHUP)
                with self.assertRaises(mcomp.Unauthenticated):
                    while grid.read(0, 1) == b"x":
                        pass  # retry until the server has reloaded its configuration
                self.assertRaises(mcomp.Unauthenticated, grid.write, 0, b"y")


class FileFormats(unittest.TestCase):
    def test_pem_files_with_bom_and_crlf(self) -> None:
        with mock.patch.dict(os.environ), real.Grid(nodes=1, tls=True) as server:
            for name in ("MCOMP_CA", "MCOMP_CERT", "MCOMP_KEY"):
                with open(os.environ[name], "rb") as file:
                    text = file.read()
                os.environ[name] = server.path(name)
                with open(os.environ[name], "wb") as file:
                    file.write(b"\xef\xbb\xbf" + text.replace(b"\n", b"\r\n"))
            with mcomp.Grid(server.config, timeout=PATIENCE_S, connect_timeout=PATIENCE_S) as grid:
                self.assertEqual(grid.read(0, 1), b"\0")


class Renewal(unittest.TestCase):
    def test_renewed_files_are_loaded_once_valid(self) -> None:
        authority = Authority(os.path.join(self.enterContext(tempfile.TemporaryDirectory()), "tls"), "vectors")
        files = authority.user("ana")
        identity = Identity(mcomp.Config("vectors", 4096, ["node.example:1"], ca=files.ca), None, files.cert, files.key)
        first = identity.context()
        self.assertIs(identity.context(), first)
        with open(files.cert, "w", encoding="ascii") as file:
            file.write("half a certificate")
        self.assertIs(identity.context(), first)
        authority.user("ana")
        second = identity.context()
        self.assertIsNot(second, first)
        self.assertIs(identity.context(), second)


class BrokenConnection(unittest.TestCase):
    def test_sent_bytes_are_reported_as_accepted(self) -> None:
        """The connection breaks during a batch. Bytes not reported as accepted are resent, so the node must not have
        seen any of them."""
        for buffers in ([b"x" * 1000] * 100, [b"x" * 600000]):
            with self.subTest(len(buffers)), SecureSocket() as sock:
                sock._outgoing = ssl.MemoryBIO()
                sock._tls = mock.Mock(write=sock._outgoing.write)
                with mock.patch.object(
                    socket.socket, "send", create=True, side_effect=[50000, ConnectionResetError, BrokenPipeError]
                ) as send:
                    self.assertGreaterEqual(sock.sendmsg(buffers), 50000)
                    self.assertRaises(BrokenPipeError, sock.sendmsg, buffers)
                    self.assertEqual(send.call_count, 3)


if __name__ == "__main__":
    unittest.main()
