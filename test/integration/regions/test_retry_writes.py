#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""With retry_writes, the clients in C and Python repeat an unanswered write to a region, unless that was dropped. The
server is restarted, which starts a new region epoch like a failover."""

import asyncio
import os
import signal
import subprocess
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import mock

from lib import case
from lib.grid import Grid, program
from lib.python_client import mcomp
from lib.waiting import PATIENCE_S, wait_until

LENGTH = 3000


class AfterFailedWrite(mcomp.Hook):
    def __init__(self, action):
        self.action = action

    def call_ended(self, call):
        if call.operation == "write" and call.error:
            self.action()


class RetryWrites(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.enterClassContext(mock.patch.dict(os.environ, MCOMP_UNIX="no"))  # for unread_bytes()
        cls.real = cls.enterClassContext(Grid())
        cls.other = cls.enterClassContext(mcomp.Grid(cls.real.config, timeout=PATIENCE_S))
        cls.pool = cls.enterClassContext(ThreadPoolExecutor(1))

    def setUp(self):
        self.info = self.other.create_region(self._testMethodName, LENGTH).info

    def unread_bytes(self):
        """Returns the most bytes that wait in one of the server's sockets."""
        rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
        return max(int(row[4].split(":")[1], 16) for row in rows if row[1].endswith(f":{self.real.port():04X}"))

    def interrupt(self, write, before_kill=lambda: None):
        """Starts the write, and replaces the server before that has read the request. Returns the write's future."""
        self.real.servers[0].kill(signal.SIGSTOP)
        wait_until(self.real.servers[0].stands_still, what="the server to stop")
        future = self.pool.submit(write)
        wait_until(lambda: self.unread_bytes() >= LENGTH, what="the request to arrive")
        before_kill()
        self.real.kill()
        self.real.restart()
        return future

    def recreate(self):
        self.other.drop_region(self.info.name)
        self.assertEqual(self.other.create_region(self.info.name, LENGTH).info.address, self.info.address)

    def assert_contents(self, byte):
        self.assertEqual(self.other.read(self.info.address, LENGTH), byte * LENGTH)

    def open_region(self, **options):
        region = self.enterContext(mcomp.Grid(self.real.config, timeout=PATIENCE_S, **options)).region(self.info.name)
        region.write(0, b"a" * LENGTH)
        return region

    def test_python(self):
        region = self.open_region(retry_writes=True)
        self.interrupt(lambda: region.write(0, b"b" * LENGTH)).result()
        self.assert_contents(b"b")

    def test_python_with_a_dropped_region(self):
        region = self.open_region(retry_writes=True, hooks=[AfterFailedWrite(self.recreate)])
        error = self.interrupt(lambda: region.write(0, b"b" * LENGTH)).exception()
        self.assertIsInstance(error, mcomp.NotFound)
        self.assertEqual(error.unknown, [(self.info.address, LENGTH)])
        self.assert_contents(b"\0")

    def test_asyncio(self):
        async def write():
            async with mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S, retry_writes=True) as grid:
                region, loop = await grid.region(self.info.name), asyncio.get_running_loop()
                await region.write(0, b"a" * LENGTH)
                future = await asyncio.to_thread(
                    self.interrupt,
                    lambda: asyncio.run_coroutine_threadsafe(region.write(0, b"b" * LENGTH), loop).result(),
                )
                await asyncio.wrap_future(future)

        asyncio.run(write())
        self.assert_contents(b"b")

    def test_c(self):
        command = [program("region_user"), self.real.config, self.info.name, "retry"]
        user = self.enterContext(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
        self.addCleanup(user.kill)

        def write(letter):
            print("write", letter * LENGTH, file=user.stdin, flush=True)
            return user.stdout.readline().split()[0]

        def suspend():
            user.send_signal(signal.SIGSTOP)
            os.waitid(os.P_PID, user.pid, os.WSTOPPED)

        self.assertEqual((user.stdout.readline(), write("a")), ("OK\n", "OK"))
        self.assertEqual(self.interrupt(lambda: write("b")).result(), "OK")
        self.assert_contents(b"b")
        future = self.interrupt(lambda: write("c"), suspend)
        self.recreate()
        user.send_signal(signal.SIGCONT)
        self.assertEqual(future.result(), "NOT_FOUND")
        self.assert_contents(b"\0")


if __name__ == "__main__":
    case.main()
