# SPDX-License-Identifier: Apache-2.0
"""Local servers are reached through their Unix sockets, unless there is a proxy or the environment disables it."""

import os
import socket
import threading
import unittest
from unittest import mock

import support  # noqa: F401
from lib import grid as real

import mcomp
from lib.waiting import PATIENCE_S
from mcomp._conn import shared_buffer

OPTIONS = {"timeout": PATIENCE_S, "connect_timeout": PATIENCE_S}  # an attempt that times out is repeated over TCP


def forward(source, to):
    """Copies from one socket to the other until end of file."""
    while True:
        data = source.recv(1 << 16)
        if not data:
            to.shutdown(socket.SHUT_WR)
            return
        to.sendall(data)


class Proxy:
    """A TCP proxy to a local port."""

    def __init__(self, port):
        self.to = port
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        threading.Thread(target=self.run, daemon=True).start()

    def run(self):
        """Serves one client."""
        client, _ = self.listener.accept()
        with client, socket.create_connection(("127.0.0.1", self.to)) as server:
            other = threading.Thread(target=forward, args=(server, client), daemon=True)
            other.start()
            forward(client, server)
            other.join()


def uses_unix_socket(grid):
    """Writes to the grid, and returns true if that used a Unix socket."""
    grid.write(0, b"x")
    [session] = grid._sessions
    return session.engine.connection(0).sock.family == socket.AF_UNIX


class UnixSockets(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.real = cls.enterClassContext(real.Grid(environment={"MCOMP_UNIX": ""}))

    def setUp(self):
        if self.real.tls:
            self.skipTest("TLS clients do not use Unix sockets")
        self.enterContext(mock.patch.dict(os.environ, {"MCOMP_UNIX": "", "MCOMP_LOCAL": ""}))

    def test_used_by_default(self):
        with mcomp.Grid(self.real.config, **OPTIONS) as grid:
            self.assertTrue(uses_unix_socket(grid))
            self.real.kill()
            self.real.restart()
            self.assertTrue(uses_unix_socket(grid))

    def test_disabled_by_environment(self):
        for name in ("MCOMP_UNIX", "MCOMP_LOCAL"):
            with mock.patch.dict(os.environ, {name: "no"}), mcomp.Grid(self.real.config, **OPTIONS) as grid:
                self.assertFalse(uses_unix_socket(grid))

    def test_not_used_behind_a_proxy(self):
        config = mcomp.Config.load(self.real.config)
        proxy = Proxy(config.addresses[0].port)
        with (
            proxy.listener,
            mcomp.Grid(mcomp.Config(config.grid, config.segment_size, [f"127.0.0.1:{proxy.port}"]), **OPTIONS) as grid,
        ):
            self.assertFalse(uses_unix_socket(grid))

    def test_long_writes_pass_through_the_shared_buffer(self):
        data, sent = os.urandom(9 << 20), []
        put = shared_buffer.SharedBuffer.put

        def record(buffer, number, piece, unanswered):
            offset = put(buffer, number, piece, unanswered)
            sent.append(0 if offset is None else len(piece))
            return offset

        with (
            real.Grid(segment_size="16MiB", environment={"MCOMP_UNIX": ""}) as servers,
            mcomp.Grid(servers.config, **OPTIONS) as grid,
            mock.patch.object(shared_buffer.SharedBuffer, "put", record),
        ):
            for address in 0, 12345:  # the second time on a new connection, with a new buffer
                sent.clear()
                grid.write(0, b"x")
                grid.write(address, data)
                self.assertGreaterEqual(sum(sent), shared_buffer.BUFFER_BYTES // 2)
                self.assertEqual(grid.read(address, len(data)), data)
                servers.kill()
                servers.restart()
