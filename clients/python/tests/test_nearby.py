# SPDX-License-Identifier: Apache-2.0
"""Servers on this machine are asked through their Unix sockets, but not past a proxy, nor where the environment says no."""
import os
import socket
import threading
import unittest
from unittest import mock

import support  # noqa: F401
from lib import grid as real

import mcomp
from lib.waiting import PATIENCE_S


def pass_on(source, to):
    """All that comes, to its end."""
    while True:
        data = source.recv(1 << 16)
        if not data:
            to.shutdown(socket.SHUT_WR)
            return
        to.sendall(data)


class Proxy:
    """Of TCP, to a port of this machine."""

    def __init__(self, port):
        self.to = port
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        threading.Thread(target=self.run, daemon=True).start()

    def run(self):
        """Serve a client."""
        client, _ = self.listener.accept()
        with client, socket.create_connection(("127.0.0.1", self.to)) as server:
            other = threading.Thread(target=pass_on, args=(server, client), daemon=True)
            other.start()
            pass_on(client, server)
            other.join()


def is_near(grid):
    """It has written through a Unix socket."""
    grid.write(0, b"x")
    [session] = grid._sessions
    return session.engine.connection(0).sock.family == socket.AF_UNIX


class Nearby(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.real = cls.enterClassContext(real.Grid(environment={"MCOMP_UNIX": ""}))

    def setUp(self):
        if self.real.tls:
            self.skipTest("a client that speaks TLS uses none")
        self.enterContext(mock.patch.dict(os.environ, {"MCOMP_UNIX": "", "MCOMP_LOCAL": ""}))

    def test_usual(self):
        with mcomp.Grid(self.real.config, timeout=PATIENCE_S) as grid:
            self.assertTrue(is_near(grid))
            self.real.kill()
            self.real.restart()
            self.assertTrue(is_near(grid))

    def test_switched_off(self):
        for name in ("MCOMP_UNIX", "MCOMP_LOCAL"):
            with mock.patch.dict(os.environ, {name: "no"}), mcomp.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                self.assertFalse(is_near(grid))

    def test_behind_a_proxy(self):
        known = mcomp.Config.load(self.real.config)
        proxy = Proxy(known.addresses[0].port)
        with proxy.listener, mcomp.Grid(mcomp.Config(known.grid, known.segment_size, [f"127.0.0.1:{proxy.port}"]), timeout=PATIENCE_S) as grid:
            self.assertFalse(is_near(grid))
