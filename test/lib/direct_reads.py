# SPDX-License-Identifier: Apache-2.0
"""Suspends servers, to show which reads need them."""

import contextlib
import os
import signal
import struct
from collections.abc import Iterator

from .grid import SHARED_MEMORY, Grid

VALID_UNTIL_AT = 1440  # the offset of layout_reading.valid_until_ns in a segment


@contextlib.contextmanager
def suspended(grid: Grid, hangs: bool = False) -> Iterator[None]:
    """Suspends all servers for the duration of the block. Direct reads go on however long that takes, or with `hangs`
    end at once."""
    for server in grid.servers.values():
        server.kill(signal.SIGSTOP)
    try:
        for node, server in grid.servers.items():
            os.waitid(os.P_PID, server.pid, os.WSTOPPED)
            with open(f"{SHARED_MEMORY}/mcomp.{grid.name}.{node}", "r+b", 0) as file:
                if hangs:
                    assert os.pread(file.fileno(), 8, VALID_UNTIL_AT) != bytes(8)
                os.pwrite(file.fileno(), struct.pack("<Q", 1 if hangs else 1 << 63), VALID_UNTIL_AT)
        yield
    finally:
        for server in grid.servers.values():
            server.kill(signal.SIGCONT)
