#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""With max_regions, the region directory has up to 16,368 entries, in new grids and in existing ones."""

import json
import os
import signal
import struct
import subprocess
import sys
import threading
import unittest
from collections.abc import Callable
from pathlib import Path

from lib import case, releases
from lib.grid import Grid, sanitized
from lib.memory_loss import lose_memory
from lib.names import NamesGrid, NamesPairs
from lib.python_client import mcomp
from lib.waiting import PATIENCE_S, wait_until
from lib.wire import Connection

KIB, MIB = 1 << 10, 1 << 20
K, PAGE, ENTRY_BYTES = 64 * MIB, 4096, 256
SMALL, LARGE = 1008, 16368
HEADER = struct.Struct("<8sIIQQI4x")
ENTRY = struct.Struct("<QIIQQQQ32x64s112x")
USERS = {name: f'names = "{name}*"  quota = "all"  max_names = 20000' for name in ("shop", "blog")}
RELEASED_PROGRAM = """
import sys, mcomp
with mcomp.Grid(sys.argv[1], timeout=240) as grid:
    assert grid.dict("shared")["new"] == 1
    grid.dict("shared")[sys.argv[2]] = 2
    grid.dict("own" + sys.argv[2])["key"] = 3
    grid.lock("lock" + sys.argv[2], timeout=240).release()
    grid.create_region("brief", 64)
    grid.drop_region("brief")
    assert len(grid.regions()) > 1100
"""


def encode_filler(region_id: int, slot: int) -> bytes:
    return ENTRY.pack(region_id, 1, 0, 4 * MIB + 64 * slot, 8, 64, 1, b"filler%d" % slot)


class DirectoryTestCase(unittest.TestCase):
    def start(self, kind: type[Grid] = Grid, **options) -> None:
        defaults = {"nodes": 2, "segment_size": K, "migration": "full", "max_regions": LARGE}
        self.grid = self.enterContext(kind(**{**defaults, **options}))
        self.client = self.connect()
        self.end = self.client.size

    def connect(self, **options) -> mcomp.Grid:
        return self.enterContext(mcomp.Grid(self.grid.config, timeout=PATIENCE_S, **options))

    def connect_as(self, user: str) -> mcomp.Grid:
        with self.grid.acting_as(user):
            return self.connect()

    def slots(self) -> int:
        return HEADER.unpack(self.client.read(self.end - PAGE, HEADER.size))[2]

    def slot_address(self, slot: int) -> int:
        return self.end - PAGE - (slot + 1) * ENTRY_BYTES

    def fill_slots(self, end: int, encode: Callable[[int, int], bytes] = encode_filler) -> None:
        """Gives the unused slots below `end` to regions, much faster than requests would."""
        before = self.client.read(self.end - PAGE, HEADER.size)
        magic, version, slots, generation, next_id, used = HEADER.unpack(before)
        entries = b"".join(encode(next_id + slot, slot) for slot in reversed(range(used, end)))
        writer = self.connect(protect_structures=False)
        writer.write(self.slot_address(end - 1), entries)
        writer.write(self.end - PAGE, HEADER.pack(magic, version, slots, generation + 1, next_id + end, end))

    def doctor(self) -> str:
        findings = json.loads(self.grid.mcomp("--json", "doctor", check=False).stdout)
        return "\n".join(finding["text"] for finding in findings)

    def set_max_regions(self, value: int | None, *nodes: int) -> None:
        self.grid.max_regions = value
        self.grid.write_config()
        for node in nodes or range(self.grid.nodes):
            self.grid.kill(node, signal.SIGTERM)
            self.grid.start(node)

    def wait_for_obstacle(self, text: str) -> None:
        wait_until(lambda: any(text in daemon.log() for daemon in self.grid.past), what=text)
        self.assertEqual(self.slots(), SMALL)

    def wait_until_enlarged(self) -> None:
        wait_until(lambda: self.slots() == LARGE, what="the enlargement")

    def recover(self, node: int, choice: str) -> None:
        lose_memory(self.grid, node)
        self.grid.start(node)
        self.grid.start_snapd(node)
        self.grid.mcomp("recover", choice, "--yes")
        self.client = self.connect()


class NewGrid(DirectoryTestCase):
    def test_the_last_entry_works_and_the_next_is_refused(self) -> None:
        self.start()
        self.client.lock("first").release()
        self.assertEqual(self.slots(), LARGE)
        self.fill_slots(LARGE - 17)
        self.client.dict("last")["key"] = 1
        with self.assertRaisesRegex(mcomp.ResourceExhausted, "directory is full: it has 16368 entries"):
            self.client.create_region("more", 8)
        self.client.lock("second").release()
        self.client.drop_region("filler5000")
        self.assertRaises(mcomp.NotFound, self.client.region, "filler5000")
        self.client.create_region("more", 8)
        self.assertEqual(self.connect().dict("last")["key"], 1)
        self.assertIn(b"filler16000", self.grid.mcomp("region", "list").stdout)

    def test_a_creation_does_not_copy_the_directory(self) -> None:
        """Each copy of 15,000 entries would fault in hundreds of pages."""
        self.start(nodes=1)
        self.client.create_region("first", 64)
        self.fill_slots(15000)

        def count_faults(prefix: str) -> int:
            stat = Path(f"/proc/{self.grid.servers[0].pid}/stat")
            before = int(stat.read_bytes().rpartition(b")")[2].split()[7])
            for i in range(40):
                self.client.create_region(f"{prefix}{i}", 64)
            return int(stat.read_bytes().rpartition(b")")[2].split()[7]) - before

        count_faults("warm")
        faults = count_faults("next")
        if not sanitized():  # A sanitizer maps new memory for each thread.
            self.assertLess(faults, 40 * 250)
        for i in range(0, 40, 3):
            self.client.drop_region(f"warm{i}")
            self.client.create_region(f"again{i}", 64)
            self.client.region(f"again{i}").write(0, b"found")
        self.assertEqual(len({region.address for region in self.client.regions()}), 15080)

    def test_a_burst_of_creations_does_not_list_the_directory_each_time(self) -> None:
        self.start()
        self.client.create_region("first", 64)
        self.fill_slots(15000)
        with Connection(self.grid.port(0)) as node:

            def count_refreshes() -> int:
                operations = node.call("stats")["stats"]["operations"]
                return sum(one["count"]["count"] for one in operations if one["operation"] == "list-regions")

            before = count_refreshes()
            for i in range(40):
                self.client.create_region(f"new{i}", 64, node=0)
            self.assertIn(count_refreshes() - before, range(1, 40))

    def test_lookups_see_writes_that_bypass_the_generation(self) -> None:
        self.start(nodes=1)
        self.client.create_region("first", 8)
        self.fill_slots(2000)
        self.client.region("filler1500")
        writer, name_at = self.connect(protect_structures=False), self.slot_address(1500) + 80
        writer.write(name_at, b"!")
        self.assertRaisesRegex(mcomp.DataLoss, "entry 1500", self.connect().region, "filler1500")
        writer.write(name_at, b"m")
        self.assertEqual(self.client.region("miller1500").info.address, 4 * MIB + 64 * 1500)

    def test_added_slots_are_guarded_even_without_the_setting(self) -> None:
        self.start(NamesGrid, users=USERS)
        self.client.create_region("first", 8)
        self.fill_slots(2000)
        self.connect_as("shop").dict("shop-cart")["key"] = 1
        for setting in LARGE, None:
            self.set_max_regions(setting)
            shop, blog, at = self.connect_as("shop"), self.connect_as("blog"), self.slot_address(2000)
            self.assertEqual(shop.dict("shop-cart")["key"], 1)
            self.assertIn(b"shop-cart", shop.read(at, ENTRY_BYTES))
            self.assertEqual(blog.read(at, ENTRY_BYTES), bytes(ENTRY_BYTES))
            self.assertRaises(mcomp.PermissionDenied, shop.write, at, bytes(8))
            self.assertRaisesRegex(mcomp.FailedPrecondition, "region directory", self.connect().write, at, bytes(8))

    def test_released_libraries(self) -> None:
        self.start()
        self.client.create_region("first", 8)
        self.fill_slots(1200)
        self.client.dict("shared")["new"] = 1
        for version in [releases.LAST]:
            environment = {**os.environ, "PYTHONPATH": f"{releases.sources(releases.COMMITS[version])}/clients/python"}
            subprocess.run(
                [sys.executable, "-c", RELEASED_PROGRAM, self.grid.config, version], env=environment, check=True
            )
            self.assertEqual((self.client.dict("shared")[version], self.client.dict(f"own{version}")["key"]), (2, 3))
        with Connection(self.grid.port(1)) as disk:
            start = self.end - 4 * MIB
            refused = disk.call("write", address=start, data=b"x")
            self.assertEqual(refused["status"], "FAILED_PRECONDITION")
            self.assertEqual(disk.call("write", address=start - 1, data=b"\0")["status"], "OK")

    @case.only_in_full_runs
    def test_creations_starve_neither_migrations_nor_locks(self) -> None:
        self.start()
        self.client.create_region("first", 8)
        self.fill_slots(12000)
        values, creator, stop = self.client.dict("values"), self.connect(), threading.Event()

        def create() -> None:
            while not stop.is_set():
                creator.create_region("brief", 8)
                creator.drop_region("brief")

        thread = threading.Thread(target=create)
        thread.start()
        self.addCleanup(thread.join)
        self.addCleanup(stop.set)
        for first in range(0, 4000, 100):
            with self.client.lock(f"batch{first}", timeout=PATIENCE_S):
                values.put_many({f"key{first + i}": bytes(3000) for i in range(100)})
        self.assertEqual(len(values), 4000)
        self.assertTrue(thread.is_alive())


class Enlarging(DirectoryTestCase):
    def test_each_obstacle_is_named_and_structures_make_way(self) -> None:
        self.start(nodes=1, max_regions=None)
        self.client.lock("first").release()
        self.client.create_region("spacer", K - 3 * MIB)
        values = self.client.dict("values")
        values["key"] = 1
        self.client.create_region("plain", 8)
        self.client.drop_region("spacer")
        self.fill_slots(900)
        self.assertIn("set max_regions = 16368", self.doctor())
        self.set_max_regions(LARGE)
        self.wait_for_obstacle("region plain is in the way")
        self.client.drop_region("plain")
        self.wait_for_obstacle("the lock table is in the way")
        self.assertIn("mcomp region drop mcomp/locks", self.doctor())
        wait_until(lambda: self.grid.mcomp("region", "drop", "mcomp/locks", check=False).returncode == 0)
        with self.client.lock("first", timeout=PATIENCE_S):
            self.wait_until_enlarged()
        self.assertEqual(values["key"], 1)
        self.assertNotIn("max_regions", self.doctor())

    def test_ranges_and_raw_data_are_left_alone(self) -> None:
        self.start(NamesGrid, nodes=1, users={"raw": 'write = "1MiB..62MiB"'})
        self.client.write(61 * MIB, b"x")
        self.client.create_region("first", 8)
        self.wait_for_obstacle("a range of user raw is in the way")
        self.grid.set_users({"raw": 'write = "1MiB..60MiB"'})
        self.wait_for_obstacle("data outside regions is in the way, at 0x3d00000")
        self.client.write(61 * MIB, b"\0")
        self.wait_until_enlarged()

    @case.only_in_full_runs
    def test_all_processes_need_the_setting(self) -> None:
        self.start(NamesPairs, nodes=3, users=USERS, max_regions=None)
        self.client.dict("shop")["key"] = 1
        for node in range(3):
            self.set_max_regions(LARGE, node)
            self.grid.wait_for_copies()
        for node in 2, 1, 0:
            if node == 0:
                self.wait_for_obstacle("second process of node 0 lacks that setting")
            self.grid.kill_second(node, signal.SIGTERM)
            if node == 0:
                self.wait_for_obstacle("second process of node 0 does not respond")
            self.grid.start_second(node)
            self.grid.wait_for_copies()
        self.wait_until_enlarged()
        self.fill_slots(2000)
        self.client.dict("shop-late")["key"] = 2
        self.grid.wait_for_copies()
        self.grid.lose(2, second=self.grid.serves(2, second=True))
        self.assertEqual(self.connect_as("shop").dict("shop-late")["key"], 2)

    def test_structures_on_added_nodes_stay_open(self) -> None:
        self.start(nodes=1, max_regions=None)
        self.client.create_region("spacer", K - 300 * KIB)
        self.grid.add_node()
        values = self.client.dict("values")
        values["key"] = 1
        self.client.create_region("far", 8, node=1)
        self.client.drop_region("spacer")
        self.set_max_regions(LARGE)
        self.wait_for_obstacle("while region far is on an added node")
        self.assertEqual(values["key"], 1)
        self.client.drop_region("far")
        self.wait_until_enlarged()
        self.grid.kill(1)
        self.grid.restart(1)
        self.assertEqual((values["key"], self.connect().dict("values")["key"]), (1, 1))


class Recovery(DirectoryTestCase):
    def test_a_snapshot_from_before_the_enlargement(self) -> None:
        self.start(NamesGrid, users=USERS, snapd=True, max_regions=None)
        self.client.dict("shop")["key"] = 1
        self.grid.mcomp("snapshot", "now")
        self.set_max_regions(LARGE)
        self.wait_until_enlarged()
        self.grid.mcomp("snapshot", "restore", "--yes", "newest")
        self.wait_until_enlarged()
        self.assertEqual(self.connect_as("shop").dict("shop")["key"], 1)

    def test_a_lost_directory_is_rebuilt_larger_than_its_snapshot(self) -> None:
        self.start(NamesGrid, users=USERS, snapd=True)
        self.grid.mcomp("snapshot", "now")
        self.client.create_region("first", 8)
        self.fill_slots(2000)
        self.client.create_region("shop", 8, node=0).write(0, b"survives")
        self.recover(1, "snapshot")
        self.assertEqual((self.slots(), len(self.client.regions())), (LARGE, 2001))
        self.assertEqual(self.connect_as("shop").region("shop").read(0, 8), b"survives")

    def test_saved_names_include_the_added_slots(self) -> None:
        self.start(snapd=True)
        self.client.create_region("first", 8)
        self.fill_slots(2000)
        self.set_max_regions(LARGE, 1)  # A server saves the names when it stops.
        self.recover(1, "empty")
        self.assertEqual((self.slots(), len(self.client.regions())), (LARGE, 2000))

    @case.only_in_full_runs
    def test_a_lost_directory_of_16000_dictionaries(self) -> None:
        def encode(region_id: int, slot: int) -> bytes:
            address = slot % 3 * 1408 * MIB + slot // 3 * 256 * KIB
            return ENTRY.pack(region_id, 1, 2, address, 256 * KIB, 64 * KIB, 1, b"dict/tenant%d" % (slot - 1))

        self.start(nodes=3, segment_size=1408 * MIB, snapd=True)
        self.client.create_region("first", 8)
        self.fill_slots(16001, encode)
        for number in range(16000):
            self.client.dict(f"tenant{number}")["key"] = number
        self.grid.mcomp("snapshot", "now")
        self.recover(2, "snapshot")
        for number in range(16000):
            self.assertEqual(self.client.dict(f"tenant{number}")["key"], number)


class Shortage(DirectoryTestCase):
    def test_a_dictionary_that_cannot_split_names_the_directory(self) -> None:
        self.start(segment_size=8 * MIB, max_regions=None)
        values = self.client.dict("values")
        values["key"] = 1
        self.fill_slots(SMALL - 16)
        with self.assertRaisesRegex(mcomp.ResourceExhausted, "directory is full.*max_regions"):
            for first in range(0, 4000, 50):
                values.put_many({f"key{first + i}": bytes(3000) for i in range(50)})

    def test_a_nearly_full_node_gets_a_small_lock_table(self) -> None:
        self.start(nodes=1, segment_size=8 * MIB, max_regions=None)
        self.client.create_region("array", 8 * MIB - 264 * KIB)
        for number in range(100):
            self.client.lock(f"row{number}", timeout=PATIENCE_S).release()
        self.assertEqual(HEADER.unpack(self.client.read(self.end - PAGE, HEADER.size))[-1], 2)
        held = [self.client.lock(f"held{number}", timeout=PATIENCE_S) for number in range(40)]
        self.assertEqual(len({lock.address for lock in held}), 40)


if __name__ == "__main__":
    case.main()
