#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Dictionaries that are split until they fill the grid, and that spread onto added nodes. MCOMP_TEST_LARGE=1 selects
the tests with nodes of 1 GiB."""

import json
import os
import re
import signal
import struct
import subprocess
import unittest
import zlib
from unittest import mock

from lib import case, snapshots
from lib.grid import neighbours, program
from lib.memory_loss import lose_memory
from lib.python_client import mcomp
from lib.splitting import (
    GIB,
    IN_USE,
    MIB,
    SplittingGrid,
    grow,
    growing,
    is_migrating,
    parts_of,
    read_bytes,
    read_directory,
    slot_address,
    stop_migrations,
)
from lib.waiting import PATIENCE_S, wait_until

LARGE = os.environ.get("MCOMP_TEST_LARGE") == "1"
FOREIGN_KEYS = 2  # a bit of the options, at offset 32 of a dictionary's header


def status(grid, name):
    return json.loads(grid.mcomp("dict", "status", name, "--json").stdout)


def keys_of(grid, name):
    return sorted(json.loads(line)["key"] for line in grid.mcomp("dict", "save", name, "-").stdout.splitlines())


def regions_of(grid, name):
    return [
        region
        for region in json.loads(grid.mcomp("region", "list", "--json").stdout)["regions"]
        if region["name"].endswith(f"/{name}")
    ]


def add_tenants(grid, count):
    for number in range(count):
        grid.mcomp("dict", "put", f"tenant{number}", "key", "value")
        grid.mcomp("jobs", "put", f"tenant{number}", "job")


def node_of(grid, entry):
    return entry.address // grid.segment_size


def loads(grid):
    """Returns the bytes in structures on each node."""
    entries = [
        entry
        for entry in read_directory(grid)
        if entry.state == IN_USE and entry.name.startswith(("dict", "jobs/", "log/"))
    ]
    return [sum(entry.length for entry in entries if node_of(grid, entry) == node) for node in range(grid.nodes)]


def wait_until_balanced(grid):
    def is_balanced():
        found = loads(grid)
        return min(found[grid.initial_nodes :]) >= sum(found) // len(found) // 4 * 3 and not is_migrating(grid)

    wait_until(is_balanced, what="the added nodes to get their share")


def wait_until_compacted(grid, name):
    def is_compacted():
        status(grid, name)  # Nodes compact the parts that clients use.
        return not is_migrating(grid) and not any(
            read_bytes(grid, part.address + 32, 1)[0] & FOREIGN_KEYS for part in parts_of(grid, name)
        )

    wait_until(is_compacted, what="the compaction")


class SplitTestCase(unittest.TestCase):
    def open(self, segment_size, **options):
        return self.enterContext(SplittingGrid(nodes=3, segment_size=segment_size, **options))

    def assert_fills_two_thirds(self, grid, result):
        share = result["payload"] / (grid.nodes * grid.segment_size)
        print(f"{share:.1%} of the grid in {result['parts']} parts", flush=True)
        self.assertTrue(result["is_full"])
        self.assertGreaterEqual(share, 2 / 3)


@unittest.skipIf(LARGE, "MCOMP_TEST_LARGE is set")
class Splitting(SplitTestCase):
    @case.only_in_full_runs
    def test_one_dictionary_fills_the_grid_and_then_a_new_node(self):
        grid = self.open(64 * MIB)
        result = grow(grid, "all")
        self.assert_fills_two_thirds(grid, result)
        self.assertIn("add a node", result["refusal"])
        grid.mcomp("dict", "remove", "all", "k0")
        self.assertEqual(status(grid, "all")["entries"], result["entries"] - 1)

        grid.add_node()
        wait_until_balanced(grid)
        # One node has too little space to split all parts, so they must get longer.
        more = grow(grid, "all", keys=result["entries"] * 11 // 10)
        self.assertFalse(more["is_full"], more)

    def test_growth_to_three_nodes_under_counters_and_scans(self):
        grid = self.open(16 * MIB)
        across_splits, used_all_nodes = 0, False
        # On a loaded machine, few scans may meet a split, and a node that responds late is skipped.
        while across_splits < 3 or not used_all_nodes:
            result = grow(grid, "busy", keys=5000, long=20, rate=4000, check=1)
            self.assertEqual((result["entries"], result["is_full"]), (5000 + 64, False))
            used_all_nodes |= {node_of(grid, part) for part in parts_of(grid, "busy")} == {0, 1, 2}
            across_splits += result["scans_across_splits"]
            grid.mcomp("region", "drop", "dict/busy")
            self.assertEqual(parts_of(grid, "busy"), [])

    def test_a_split_does_not_trigger_the_next(self):
        grid = self.open(16 * MIB)
        keys = [f"k{number}" for number in range(2000)]
        halves = [[key for key in keys if zlib.crc32(key.encode()) >> 31 == half][:430] for half in (0, 1)]
        # One part cannot hold these keys. They fill each of two to 59 %, at which some blocks are full and few are
        # unused.
        for start in range(0, 430, 10):
            lines = [
                json.dumps({"key": key, "value": "x" * 3000}) + "\n"
                for half in halves
                for key in half[start : start + 10]
            ]
            grid.mcomp("dict", "load", "steady", "-", stdin="".join(lines).encode())
        wait_until_compacted(grid, "steady")
        self.assertEqual(
            [part.hashes for part in parts_of(grid, "steady")], [(0, 0x7FFFFFFF), (0x80000000, 0xFFFFFFFF)]
        )

    def test_compaction_frees_the_long_values_of_the_other_half(self):
        grid = self.open(16 * MIB)
        result = grow(grid, "long", keys=400, long=1)
        wait_until_compacted(grid, "long")
        state = status(grid, "long")
        self.assertGreater(state["parts"], 3)
        self.assertLess(state["used_bytes"], result["payload"] * 1.2)

    def test_a_part_that_one_key_fills_gets_longer_instead_of_being_split(self):
        # Parts are split at about 2 MiB, which is too little for an old and a new value of 1 MiB.
        grid = self.open(32 * MIB)
        with mcomp.Grid(grid.config, timeout=PATIENCE_S) as client:
            values = client.dict("big")
            values.put("small", b"1")
            for letter in b"abc":
                values.put("big", bytes([letter]) * MIB)
            self.assertEqual((values.get("small"), values.get("big")), (b"1", b"c" * MIB))
        parts = parts_of(grid, "big")
        self.assertEqual(len(parts), 1)
        self.assertLess(parts[0].length, 5 * MIB)

    def test_a_dictionary_that_began_on_several_nodes(self):
        grid = self.open(16 * MIB)
        grid.mcomp("dict", "create", "spread", "--nodes", "all")
        self.assertEqual([part.hashes for part in parts_of(grid, "spread")], [(0, 0)] * 3)
        result = grow(grid, "spread", keys=4000, check=1)
        self.assertGreater(result["parts"], 3)
        starts = {part.hashes[0] for part in parts_of(grid, "spread")}
        self.assertLessEqual({0, 0x55555556, 0xAAAAAAAB}, starts)

    def test_a_name_too_long_for_parts_grows_on_one_node(self):
        grid = self.open(16 * MIB)
        result = grow(grid, "n" * 59)
        self.assertEqual(result["parts"], 1)
        self.assertGreater(result["payload"], 8 * MIB)
        self.assertIn("name is too long for more parts", result["refusal"])

    def test_added_nodes_take_their_share_under_load(self):
        # If an added node responds late between the two moves of a tenant, the second structure stays behind.
        for _ in range(5):
            with SplittingGrid(nodes=3, segment_size=32 * MIB) as grid:
                nodes = self.add_nodes_under_load(grid)
            if all(nodes[f"dict/tenant{number}"] == nodes[f"jobs/tenant{number}"] for number in range(9)):
                return
        self.fail(f"a tenant's structures do not share a node: {nodes}")

    def add_nodes_under_load(self, grid):
        """Returns the node of each region after the rebalancing."""
        add_tenants(grid, 9)
        for number in range(9):  # the smallest structures are not worth moving
            for kind in "dict", "jobs":
                grid.mcomp("region", "grow", f"{kind}/tenant{number}", MIB + (64 << 10))
        grid.mcomp("dict", "create", "cache", "3MiB", "--cache", "--nodes", "all")
        grid.mcomp("dict", "put", "cache", "key", "value")
        with growing(grid, "large", keys=4000, check=1) as grower:
            grower.wait_for_puts()
            grid.add_node()
            grid.add_node()
            wait_until_balanced(grid)
        for number in range(9):
            self.assertEqual(grid.mcomp("dict", "get", f"tenant{number}", "key").stdout.strip(), b"value")
        self.assertEqual(grid.mcomp("dict", "get", "cache", "key").stdout.strip(), b"value")
        nodes = {entry.name: node_of(grid, entry) for entry in read_directory(grid)}
        self.assertTrue(any(nodes[f"dict/tenant{number}"] >= 3 for number in range(9)), nodes)
        return nodes

    def test_with_security_a_dictionary_is_split_and_moves_to_an_added_node(self):
        users = {'user "app"': 'read = "all"  write = "all"'}
        grid = self.open(16 * MIB, tls=True, start=False)
        grid.write_config(**users)
        grid.start()
        with (
            mock.patch.dict(os.environ, grid.authorities[grid.name].user("app").environment()),
            growing(grid, "secret", keys=3000, check=1) as grower,
        ):
            grower.wait_for_puts()
            grid.add_node(**users)
            wait_until(
                lambda: any(part["address"] >= 3 * grid.segment_size for part in regions_of(grid, "secret")),
                what="a part on the added node",
            )
        self.assertEqual((grower.result["entries"], grower.result["is_full"]), (3000 + 64, False))  # with the counters
        self.assertGreater(grower.result["parts"], 3)
        self.assertGreater(grower.result["additions"], 0)

    def test_a_part_whose_node_lost_its_memory_starts_empty(self):
        grid = self.open(16 * MIB)
        grow(grid, "lossy", keys=4000)
        stop_migrations(grid)
        wait_until_compacted(grid, "lossy")
        # A node that responded late may have no part.
        node = min(node_of(grid, part) for part in parts_of(grid, "lossy"))
        self.assertLess(node, 2)
        lost = [part.hashes for part in parts_of(grid, "lossy") if node_of(grid, part) == node]
        lose_memory(grid, node)
        grid.start(node)
        grid.mcomp("recover", "empty", "--yes")
        survivors = sorted(
            key
            for key in (f"k{number}" for number in range(4000))
            if not any(a <= zlib.crc32(key.encode()) <= b for a, b in lost)
        )
        self.assertEqual(keys_of(grid, "lossy"), survivors)
        key = next(key for key in (f"k{number}" for number in range(4000)) if key not in survivors)
        grid.mcomp("dict", "put", "lossy", key, "again")
        self.assertEqual(status(grid, "lossy")["entries"], len(survivors) + 1)

    def test_a_dictionary_grows_while_an_empty_node_is_down_or_hangs(self):
        for number in (signal.SIGKILL, signal.SIGSTOP):
            with self.subTest(number), SplittingGrid(nodes=3, segment_size=16 * MIB) as grid:
                grid.add_node()
                if number == signal.SIGKILL:
                    grid.kill(3)
                else:
                    grid.servers[3].kill(number)
                    wait_until(grid.servers[3].stands_still)
                self.assertEqual(grow(grid, "busy", keys=4000)["refusal"], "")
                self.assertGreater(len(parts_of(grid, "busy")), 4)
                if number == signal.SIGSTOP:
                    grid.servers[3].kill(signal.SIGCONT)
                else:
                    grid.start_added(3)
                wait_until_balanced(grid)

    def test_doctor_reports_a_hole_in_the_ranges_with_a_remedy(self):
        grid = self.open(16 * MIB, snapd=True)
        grow(grid, "holed", keys=1500)
        stop_migrations(grid)
        wait_until_compacted(grid, "holed")
        self.assertEqual(snapshots.take(grid)["status"], "OK")
        last = parts_of(grid, "holed")[-1]
        first = struct.pack("<I", last.hashes[0] + 1)
        grid.mcomp("write", "--force", slot_address(grid, last.slot) + 248, "--hex", first.hex())
        doctor = grid.mcomp("doctor", check=False)
        self.assertEqual(doctor.returncode, 1)
        self.assertRegex(
            doctor.stdout.decode(),
            "all calls on dict/holed fail: .* each key once: drop it, and then restore it by name",
        )
        grid.mcomp("region", "drop", "dict/holed")
        grid.mcomp("snapshot", "restore", "--yes", "newest", "dict/holed")
        self.assertEqual(len(keys_of(grid, "holed")), 1500)

    def test_split_parts_keep_their_names_when_the_directory_starts_empty_by_itself(self):
        grid = self.open(16 * MIB)
        grow(grid, "lossy", keys=4000)
        stop_migrations(grid)
        wait_until_compacted(grid, "lossy")
        lost = [part.hashes for part in parts_of(grid, "lossy") if node_of(grid, part) == 2]
        lose_memory(grid, 2)
        with open(grid.config, "a", encoding="utf-8") as config:
            config.write('on_loss = "empty"\n')
        grid.start(2)
        wait_until(lambda: grid.mcomp("region", "list", check=False).returncode == 0)
        survivors = sorted(
            key
            for key in (f"k{number}" for number in range(4000))
            if not any(a <= zlib.crc32(key.encode()) <= b for a, b in lost)
        )
        self.assertEqual(keys_of(grid, "lossy"), survivors)

    def test_structures_that_lost_their_names_can_be_erased(self):
        grid = self.open(16 * MIB)
        for node in (0, 1):
            grid.mcomp("region", "create", f"dict/old{node}", "2MiB", "--node", node)
            grow(grid, f"old{node}", keys=100)
            # Without a stored length, as from version 0.4, a structure gets no new name.
            grid.mcomp("write", "--force", f"dict/old{node}+4032", "--hex", "00" * 16)
        lose_memory(grid, 2)
        with open(grid.path(f"state/{grid.name}.2.names"), "wb") as saved_names:
            saved_names.write(b"damaged" * 1000)
        grid.start(2)
        self.assertIn(b"keep their names only if", grid.mcomp("recover", "--yes", "empty").stdout)
        self.assertIn("data outside regions", grow(grid, "new")["refusal"])
        commands = re.findall(
            r"lost its name: name it with 'mcomp (.*?)', .* with 'mcomp (.*?)'",
            grid.mcomp("doctor", check=False).stdout.decode(),
        )
        self.assertEqual(len(commands), 2)
        for create, drop in commands:
            grid.mcomp(*create.split())
            grid.mcomp(*drop.split())
        grid.mcomp("region", "drop", "dict/new")
        self.assertEqual(grow(grid, "newer", keys=8500)["refusal"], "")

    def test_snapshots_of_a_split_dictionary(self):
        grid = self.open(16 * MIB, snapd=True)
        grow(grid, "saved", keys=3000, long=20)
        stop_migrations(grid)
        keys = keys_of(grid, "saved")
        self.assertEqual(snapshots.take(grid)["status"], "OK")
        file = os.path.join(snapshots.directory(grid), snapshots.files(snapshots.directory(grid))[0][-1])

        ports = neighbours(3)
        served = grid.path("served.cfg")
        arguments = [
            program("mcomp"),
            "serve",
            file,
            "--listen",
            f"127.0.0.1:{ports[0].number}",
            "--write-config",
            served,
        ]
        for port in ports:
            self.addCleanup(port.close)
        with subprocess.Popen(arguments, stdout=subprocess.PIPE) as process:
            try:
                process.stdout.readline()
                lines = grid.mcomp_with(served, "dict", "save", "saved", "-").stdout.splitlines()
                self.assertEqual(sorted(json.loads(line)["key"] for line in lines), keys)
                self.assertEqual(
                    json.loads(grid.mcomp_with(served, "dict", "status", "saved", "--json").stdout)["entries"], 3000
                )
            finally:
                process.kill()

        grid.mcomp("dict", "remove", "saved", "k7")
        grid.mcomp("dict", "put", "saved", "newer", "value")
        restored = json.loads(grid.mcomp("snapshot", "restore", file, "dict/saved", "--yes", "--json").stdout)
        self.assertEqual((restored["entries"], restored["stored"], restored["removed"]), (3000, 1, 1))
        grid.mcomp("region", "drop", "dict/saved")
        grid.mcomp("snapshot", "restore", file, "dict/saved", "--yes")
        self.assertEqual(keys_of(grid, "saved"), keys)

    def test_a_restore_without_space_counts_the_missing_entries(self):
        grid = self.enterContext(SplittingGrid(nodes=2, segment_size=8 * MIB, snapd=True))
        self.assertEqual(grow(grid, "saved", keys=1800)["refusal"], "")
        keys = keys_of(grid, "saved")
        grid.mcomp("snapshot", "now")
        grid.mcomp("region", "drop", "dict/saved")
        for node, length in (0, 5 * MIB), (1, 7 * MIB):
            wait_until(
                lambda node=node, length=length: (
                    grid.mcomp("region", "create", f"filler{node}", length, "--node", node, check=False).returncode == 0
                ),
                what="space for a filler",
            )
        failed = grid.mcomp("snapshot", "restore", "--yes", "newest", "dict/saved", check=False)
        restored = keys_of(grid, "saved")
        self.assertEqual(failed.returncode, 1)
        self.assertRegex(
            failed.stderr.decode(), f"{len(keys) - len(restored)} of {len(keys)} entries .* restore the whole grid"
        )
        # The entries arrive evenly from all ranges of hashes. Otherwise the splits would waste space.
        quarters = [zlib.crc32(key.encode()) >> 30 for key in restored]
        self.assertGreater(min(quarters.count(quarter) for quarter in range(4)), len(restored) // 12)
        for node in range(2):
            grid.mcomp("region", "drop", f"filler{node}")
        grid.mcomp("snapshot", "restore", "--yes", "newest", "dict/saved")
        self.assertEqual(keys_of(grid, "saved"), keys)


@unittest.skipUnless(LARGE, "needs 3 GiB of shared memory: set MCOMP_TEST_LARGE=1")
class Large(SplitTestCase):
    def test_one_dictionary_fills_the_grid(self):
        grid = self.open(GIB)
        self.assert_fills_two_thirds(grid, grow(grid, "all"))

    def test_one_of_50_tenants_takes_1_gib(self):
        grid = self.open(GIB)
        add_tenants(grid, 50)
        grid.mcomp("dict", "remove", "tenant17", "key")
        result = grow(grid, "tenant17", keys=GIB // 3000 + 1)
        self.assertGreaterEqual(result["payload"], GIB)


if __name__ == "__main__":
    case.main()
