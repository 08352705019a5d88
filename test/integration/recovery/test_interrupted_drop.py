#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""A drop that has freed the name, but not yet zeroed the memory."""

import signal
import time
import unittest
import zlib

from lib import case
from lib.grid import Grid
from lib.python_client import mcomp
from lib.waiting import PATIENCE_S, wait_until

SEGMENT_BYTES = 8 << 20
FIRST_ENTRY_STATE = 2 * SEGMENT_BYTES - 4096 - 256 + 8  # see docs/internals/regions.md
DROPPED = b"\2"
OVERDUE_S, OUTAGE_S = 2, 0.4  # see src/server/names/name_fetcher.c


class InterruptedDrop(unittest.TestCase):
    def setUp(self) -> None:
        self.grid = self.enterContext(Grid(nodes=2, segment_size=SEGMENT_BYTES, snapd=True, migration="full"))
        self.client = self.enterContext(mcomp.Grid(self.grid.config, timeout=PATIENCE_S, protect_structures=False))
        self.old_handle = self.client.dict("carts")
        self.old_handle["ana"] = 1
        self.address = self.client.region("dict/carts").address()
        self.client.write(FIRST_ENTRY_STATE, DROPPED)

    def check_old_handle(self) -> None:
        wait_until(lambda: self.client.read(FIRST_ENTRY_STATE, 1) != DROPPED, what="the end of the drop")
        self.old_handle["bo"] = 2
        with mcomp.Grid(self.grid.config, timeout=PATIENCE_S) as other:
            self.assertEqual(other.dict("carts").copy(), {"bo": 2})

    def test_is_finished_after_a_restore(self) -> None:
        self.grid.mcomp("snapshot", "now")
        self.grid.mcomp("snapshot", "restore", "--yes", "newest")
        self.check_old_handle()

    def test_is_finished_after_a_restart(self) -> None:
        self.grid.kill(self.address // SEGMENT_BYTES)
        self.grid.restart(self.address // SEGMENT_BYTES)
        self.check_old_handle()


class DropWithoutOneNode(unittest.TestCase):
    def test_other_parts_lose_no_later_write(self) -> None:
        grid = self.enterContext(Grid(nodes=3, segment_size=SEGMENT_BYTES, migration="off"))
        client = self.enterContext(mcomp.Grid(grid.config, timeout=PATIENCE_S))
        grid.mcomp("dict", "create", "carts", "3MiB", "--nodes", "all")
        old_handle = client.dict("carts")
        nodes = [client.region(name).address() // SEGMENT_BYTES for name in ("dict/carts", "dict-1/carts")]
        key = next(key for key in map(str, range(100)) if zlib.crc32(key.encode()) * 3 >> 32 == 2)  # in the last part
        old_handle[key] = "old"
        grid.kill(min(nodes))  # The directory is on the last node.

        def has_lost_its_name() -> bool:
            grid.mcomp("region", "drop", "--timeout", "8s", "dict/carts", check=False)
            return "dict/carts" not in [region.name for region in client.regions()]

        wait_until(has_lost_its_name)
        grid.restart(min(nodes))
        old_handle[key] = "new"
        with mcomp.Grid(grid.config, timeout=PATIENCE_S) as other:
            self.assertEqual(other.dict("carts").copy(), {key: "new"})


class MissedDrop(unittest.TestCase):
    """Node 1 has the dictionary, and is away while its entry on node 2 is marked as dropped."""

    STATE = SEGMENT_BYTES + FIRST_ENTRY_STATE

    def start(self, migration: str) -> None:
        self.grid = self.enterContext(Grid(nodes=3, segment_size=SEGMENT_BYTES, migration=migration))
        self.client = self.enterContext(mcomp.Grid(self.grid.config, timeout=PATIENCE_S, protect_structures=False))
        self.name = next(name for name in map(str, range(100)) if zlib.crc32(name.encode()) % 3 == 1)
        self.old_handle = self.client.dict(self.name)
        self.old_handle["old"] = 1
        self.assertEqual(self.client.region(f"dict/{self.name}").address() // SEGMENT_BYTES, 1)

    def freeze(self, node: int) -> float:
        """Returns the time from which a fetch of the name table is overdue."""
        self.grid.servers[node].kill(signal.SIGSTOP)
        self.addCleanup(lambda: self.grid.servers[node].kill(signal.SIGCONT))
        return time.monotonic() + OVERDUE_S

    def check_old_handle(self) -> None:
        started = time.monotonic()
        self.old_handle["first"] = 1
        has_given_up = time.monotonic() - started >= OUTAGE_S  # On a busy machine, the directory may seem to be down.
        with mcomp.Grid(self.grid.config, timeout=PATIENCE_S) as other:
            new_handle = other.dict(self.name)
            self.assertTrue("first" in new_handle or has_given_up, "an acknowledged write is lost")
            wait_until(lambda: self.old_handle.add("count") == new_handle.get("count"), what="the tombstone")
            self.assertNotIn("old", self.old_handle)
        wait_until(lambda: self.client.read(self.STATE, 1) != DROPPED, what="the end of the drop")

    def test_after_a_freeze(self) -> None:
        self.start("full")
        overdue = self.freeze(1)
        self.client.write(self.STATE, DROPPED)
        wait_until(lambda: time.monotonic() > overdue)
        self.grid.servers[1].kill(signal.SIGCONT)
        self.check_old_handle()

    def test_after_a_restart_without_migration(self) -> None:
        self.start("off")
        self.grid.kill(1)
        self.client.write(self.STATE, DROPPED)
        self.grid.restart(1)
        self.check_old_handle()

    def test_writes_go_on_while_the_directory_node_hangs(self) -> None:
        self.start("off")
        overdue = self.freeze(2)
        wait_until(lambda: time.monotonic() > overdue)
        self.assertEqual([self.old_handle.add("count") for _ in range(3)], [1, 2, 3])


if __name__ == "__main__":
    case.main()
