#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""A transaction returns before its nodes acknowledge the decision. If they restart while the client is idle, the
unread acknowledgements must not hide that the connections are closed, or the next write has an unknown outcome."""

import ctypes
import os
import unittest

from lib import c_client, case
from lib.grid import Grid
from lib.python_client import mcomp
from lib.waiting import PATIENCE_S

SEGMENT_BYTES = 1 << 20
ON_BOTH_NODES = SEGMENT_BYTES - 8


class IdleRestart(unittest.TestCase):
    def setUp(self):
        self.grid = self.enterContext(Grid(nodes=2, segment_size=SEGMENT_BYTES))

    def restart(self):
        self.grid.mcomp("read", ON_BOTH_NODES, 16)  # waits for the decision
        self.grid.kill(0)
        self.grid.start(0)

    def test_python(self):
        with mcomp.Grid(self.grid.config, timeout=PATIENCE_S) as client:
            for count in 1, 3:  # later transactions take a faster path
                for _ in range(count):
                    client.transaction().write(ON_BOTH_NODES, bytes(16)).commit()
                self.restart()
                client.write(0, bytes([count]))
                self.assertEqual(client.read(0, 1), bytes([count]))

    def test_c(self):
        with c_client.Client(self.grid) as client:
            arguments = ctypes.c_uint64(ON_BOTH_NODES), bytes(16), ctypes.c_size_t(16), c_client.LONG_TIMEOUT_MS, None
            self.assertEqual(client.library.mcomp_write_atomic(client.handle, *arguments), c_client.OK)
            self.restart()
            self.assertEqual(client.write(0, b"x"), c_client.OK)


if __name__ == "__main__":
    os.environ["MCOMP_UNIX"] = "no"  # sending to a closed Unix socket fails at once
    case.main()
