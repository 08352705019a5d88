# SPDX-License-Identifier: Apache-2.0
"""The client on systems without Linux-only features. A subprocess simulates one by removing modules and functions
before it imports the client."""

import os
import subprocess
import sys
import unittest

from support import PACKAGE, VECTORS
from lib import grid as real

# Removes what CPython lacks on Windows. macOS lacks a subset of that.
SIMULATE_WINDOWS = """
import asyncio, errno, multiprocessing, os, select, socket, ssl, subprocess, sys, tempfile, threading, time

class Hides(type):
    def __getattribute__(cls, name):
        if name in ("sendmsg", "recvmsg_into"):
            raise AttributeError(name)
        return super().__getattribute__(name)

class Socket(socket.socket, metaclass=Hides):
    __slots__ = ()

pair, family = socket.socketpair, socket.AF_UNIX
socket.socketpair = lambda: pair(family)
for module, names in (os, ("fork", "geteuid", "pread", "register_at_fork")), (select, ("epoll", "poll", "POLLIN", "POLLOUT")), \\
        (socket, ("AF_UNIX", "TCP_USER_TIMEOUT")), (time, ("clock_gettime", "CLOCK_BOOTTIME", "CLOCK_MONOTONIC")):
    for name in names:
        delattr(module, name)
socket.socket = Socket
sys.modules["fcntl"] = sys.modules["resource"] = None
asyncio.new_event_loop().close()  # since Python 3.14, asyncio chooses its platform at first use
sys.platform = "win32"
import mcomp
"""
USE_CLIENT = (
    SIMULATE_WINDOWS
    + """
path, snapshot = sys.argv[1:]
with mcomp.Grid(path, timeout=240) as grid:
    half = grid.config.segment_size
    data = bytes(range(256)) * 200
    grid.write(half - 100, data)                                     # several buffers, on both nodes
    into = bytearray(len(data))
    grid.readinto(half - 100, into)
    assert into == data
    assert grid.transaction().add(0, 1).add(half + (64 << 10), 2).commit().adds == [0, 0]
    grid.dict("people")["ana"] = {"age": 41}
    with grid.lock("billing") as lock:
        assert lock.is_held
    watch = grid.watch(0, 8)
    threading.Timer(0.1, watch.close).start()
    for _ in watch:
        pass
    try:
        grid.array(0, 8, "u1").memory()
    except mcomp.FailedPrecondition as error:
        assert "nodes run on Linux" in str(error), error

async def main():
    async with mcomp.aio.Grid(path, timeout=240) as grid:
        return await grid.dict("people").get("ana")

assert asyncio.run(main()) == {"age": 41}
mcomp.Snapshot(snapshot).verify()
print("done")
"""
)
UNSUPPORTED_LOOP = """
import asyncio, sys
import mcomp

class Loop(asyncio.SelectorEventLoop):
    add_reader = asyncio.AbstractEventLoop.add_reader                # like the default loop on Windows

async def main():
    async with mcomp.aio.Grid(sys.argv[1]) as grid:
        await grid.read(0, 1)

try:
    Loop().run_until_complete(main())
except mcomp.FailedPrecondition as error:
    print(error)
"""


class Portable(unittest.TestCase):
    def run_program(self, program, *arguments):
        done = subprocess.run(
            [sys.executable, "-c", program, *map(str, arguments)],
            capture_output=True,
            text=True,
            check=False,
            env={**os.environ, "PYTHONPATH": str(PACKAGE)},
        )
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stdout

    def test_simulated_windows(self):
        with real.Grid(nodes=2, segment_size="8MiB") as servers:
            self.assertEqual(
                self.run_program(USE_CLIENT, servers.config, VECTORS / "snapshot" / "one_page.mcsnap"), "done\n"
            )

    def test_macos_keepalive_option(self):
        program = "import socket; del socket.TCP_KEEPIDLE; socket.TCP_KEEPALIVE = 16\n"
        program += "import mcomp._conn.connection as c; print((6, 16, 30) in c.SOCKET_OPTIONS)"
        self.assertEqual(self.run_program(program), "True\n")

    def test_event_loop_without_add_reader_is_rejected(self):
        with real.Grid(nodes=1, segment_size="64KiB") as servers:
            self.assertIn("SelectorEventLoop", self.run_program(UNSUPPORTED_LOOP, servers.config))


if __name__ == "__main__":
    unittest.main()
