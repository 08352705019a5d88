#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Threads that wait in the C library do not block the other calls of their handle."""

import ctypes
import unittest
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from lib import c_client, case
from lib.grid import Grid
from lib.job_queues import HOUR_MS, LONG_MS
from lib.stalls import Late, repeat_if_stalled
from lib.waiting import wait_until
from lib.wire import Connection

HANDLE_SESSIONS = 64
WRITE_MS = 15_000  # less than one request of a wait lasts, after which its session would be free


class Value(ctypes.Structure):
    """struct mcomp_value"""

    _fields_ = (("type", ctypes.c_int), ("rest", ctypes.c_uint64 * 5))


class WaitingThreads(unittest.TestCase):
    def check(self, kind: str, wait: Callable[..., int], write: Callable[..., int]) -> None:
        repeat_if_stalled(self, WRITE_MS / 2000, lambda _: self.run_threads(kind, wait, write))

    def run_threads(self, kind: str, wait: Callable[..., int], write: Callable[..., int]) -> None:
        """More threads than a handle has sessions wait for writes through the same handle."""
        count = HANDLE_SESSIONS + 2
        with Grid(nodes=1, segment_size="8MiB") as grid, c_client.Client(grid) as client:
            library, handle = client.library, ctypes.c_void_p()
            open_args = (client.handle, b"s", None, ctypes.byref(handle), c_client.LONG_TIMEOUT_MS, None)
            self.assertEqual(getattr(library, f"mcomp_{kind}_open")(*open_args), c_client.OK)
            with Connection(grid.port(0)) as watcher, ThreadPoolExecutor(count) as pool:

                def count_connections() -> int:
                    return int(watcher.call("status")["node_status"]["connections"])

                others = count_connections() - 1
                waits = [pool.submit(wait, library, handle) for _ in range(count)]
                wait_until(lambda: count_connections() >= others + HANDLE_SESSIONS, what="the threads to wait")
                for _ in range(count):
                    status = write(library, handle, Value(type=1))
                    if status == c_client.DEADLINE_EXCEEDED:
                        raise Late("a write has timed out")
                    self.assertEqual(status, c_client.OK)
                self.assertEqual([call.result() for call in waits], [c_client.OK] * count)
            getattr(library, f"mcomp_{kind}_close")(handle)

    def test_workers_do_not_block_puts(self) -> None:
        self.check(
            "jobs",
            lambda c, jobs: c.mcomp_jobs_take(jobs, LONG_MS, HOUR_MS, (ctypes.c_uint64 * 16)(), LONG_MS, None),
            lambda c, jobs, value: c.mcomp_jobs_put(jobs, value, ctypes.c_uint64(0), None, WRITE_MS, None),
        )

    def test_readers_do_not_block_appends(self) -> None:
        stop = ctypes.CFUNCTYPE(ctypes.c_int, ctypes.c_void_p, ctypes.c_void_p)(lambda *_: 1)
        self.check(
            "log",
            lambda c, log: c.mcomp_log_read(log, ctypes.c_uint64(0), LONG_MS, stop, None, LONG_MS, None),
            lambda c, log, value: c.mcomp_log_append(log, value, None, WRITE_MS, None),
        )


if __name__ == "__main__":
    case.main()
