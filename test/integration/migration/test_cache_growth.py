#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""A cache that has grown redistributes its entries while it is in use, and then holds as much as a new one."""

import itertools
import json
import struct
import unittest

from lib import case
from lib.grid import Grid, sanitized
from lib.python_client import mcomp
from lib.snapshots import take
from lib.waiting import PATIENCE_S, wait_until

MIB = 1 << 20
BLOCK = 1 << 16
COUNTS_AT = 36  # offset in the header of the slots, the initial and used blocks, and the first block's offset
LONG, SHORT = 48000, 1000


def value_of(key, length):
    return b"%08d" % int(key) * (length // 8)


class CacheGrowth(unittest.TestCase):
    def start(self, mib, **options):
        self.grid = self.enterContext(Grid(segment_size="96MiB", **options))
        self.connect(mib)
        self.keys = map(str, itertools.count())

    def connect(self, mib):
        self.client = self.enterContext(mcomp.Grid(self.grid.config, timeout=PATIENCE_S))
        self.cache = self.client.cache("pages", mib * MIB)

    def put(self, total, length):
        """Puts about `total` bytes under new keys, and returns the entries."""
        entries = {key: value_of(key, length) for key in itertools.islice(self.keys, int(total // length))}
        self.cache.put_many(entries)
        return entries

    def grow(self, mib):
        self.client.grow_region("dict/pages", mib * MIB)

    def read_layout(self):
        """Returns the numbers of slots, of initial and used blocks, and of all blocks. A migrating cache gives zeros."""
        (region,) = (info for info in self.client.regions() if info.name == "dict/pages")
        slots, initial, used, first = struct.unpack("<IIIQ", self.client.read(region.address + COUNTS_AT, 20))
        return slots, initial, used, (region.length - first) // BLOCK

    def is_even(self):
        _, initial, _, blocks = self.read_layout()
        return initial == blocks

    def put_until_a_block_splits(self, length):
        entries, used = {}, self.read_layout()[2]
        while self.read_layout()[2] == used:
            entries |= self.put(LONG, length)
        return entries

    def start_a_pass(self, mib, length):
        """Grows the cache, and returns the entries that it took to start a pass."""
        self.grow(mib)
        entries = self.put_until_a_block_splits(length)

        def uses_all_blocks():
            _, _, used, blocks = self.read_layout()
            return used == blocks

        wait_until(uses_all_blocks, what="a pass to start")
        return entries

    def crash_during_a_pass(self):
        """Returns False, and drops the cache, if it became even before the crash. Reads do not resume the work."""
        self.cache = self.client.cache("pages", 4 * MIB)
        self.put(5 * MIB, LONG)
        entries = dict(self.cache.items()) | self.start_a_pass(12, LONG)
        self.grid.kill()
        self.grid.restart()
        self.assertTrue(dict(self.cache.items()) == entries)
        was_late = self.is_even()
        if was_late:
            self.client.drop_region("dict/pages")
        return not was_late

    def assert_full_capacity(self, mib):
        self.put(mib * MIB, LONG)
        wait_until(lambda: self.put(LONG, LONG) and self.is_even(), what="the cache to become even")
        self.put(1.5 * mib * MIB, LONG)
        self.assertEqual(len(self.client.region("dict/pages")), mib * MIB)
        entries = dict(self.cache.items())
        self.assertTrue(all(value == value_of(key, len(value)) for key, value in entries.items()))
        # The share is 81 to 89 %, depending on the random hash key. With uneven blocks, it can be as low as 57 %.
        self.assertGreater(sum(map(len, entries.values())), 0.75 * mib * MIB)

    @unittest.skipIf(sanitized(), "too large for a sanitizer")
    def test_it_holds_as_much_as_a_new_one_after_each_growth(self):
        self.start(4)
        self.put(6 * MIB, LONG)
        for mib in 6, 7, 20:
            self.grow(mib)
            self.assert_full_capacity(mib)

    @unittest.skipIf(sanitized(), "too large for a sanitizer")
    def test_it_gets_more_slots(self):
        self.start(1)
        self.put(MIB, LONG)
        self.grow(40)
        self.assert_full_capacity(40)
        slots, _, _, blocks = self.read_layout()
        self.assertGreaterEqual(slots, 64 * blocks)

    @unittest.skipIf(sanitized(), "too large for a sanitizer")
    def test_it_keeps_its_table_if_no_gap_is_free(self):
        self.start(1)
        self.put(MIB, LONG)
        self.grow(64)
        self.assert_full_capacity(64)

    def test_readers_miss_no_entry_while_it_moves(self):
        self.start(8)
        self.put(6 * MIB, LONG)
        self.put(3 * MIB, SHORT)
        entries = dict(self.cache.items())
        self.grow(30)
        entries |= self.put_until_a_block_splits(SHORT)

        def check_entries():
            was_even = self.is_even()
            self.assertEqual(len(self.cache), len(entries))
            self.assertTrue(sorted(self.cache.items()) == sorted(entries.items()))
            return was_even

        wait_until(check_entries, what="the cache to become even")

    def test_entries_keep_their_read_marks(self):
        self.start(2)
        popular = self.put(MIB // 4, SHORT)
        self.cache.get_many(list(popular))
        self.grow(6)
        unread = self.put(MIB // 4, SHORT)
        self.put_until_a_block_splits(SHORT)
        wait_until(self.is_even, what="the cache to become even")
        self.put(7 * MIB, SHORT)
        keys = set(self.cache.keys())
        self.assertLess(len(keys & unread.keys()), 0.1 * len(unread))
        self.assertGreater(len(keys & popular.keys()), 0.8 * len(popular))

    def test_it_resumes_after_a_crash(self):
        self.start(4)
        wait_until(self.crash_during_a_pass, what="a crash during a pass")
        self.assert_full_capacity(12)

    @unittest.skipIf(sanitized(), "too large for a sanitizer")
    def test_a_full_cache_that_grew_without_migration_becomes_even(self):
        self.start(4, migration="off")
        self.put(5 * MIB, SHORT)
        self.grow(12)
        self.put(24 * MIB, SHORT)
        self.assertFalse(self.is_even())
        before = len(self.cache)
        self.grid.kill()
        self.grid.migration = "full"
        self.grid.write_config()
        self.grid.restart()
        self.assertEqual(len(self.cache), before)
        self.put(MIB // 4, SHORT)
        wait_until(self.is_even, what="the cache to become even")
        self.assertGreater(len(self.cache), 0.85 * before)  # 76 % remain if the passes start to evict too early.
        self.assert_full_capacity(12)

    def test_slots_that_fill_a_block_do_not_make_it_full(self):
        """A client would respond by growing the cache. Few slots and two initial blocks imitate a pass in progress."""
        self.start(1, migration="off")
        for _ in range(8):
            self.cache["first"] = 1
            del self.cache["first"]
            self.client.region("dict/pages").write(COUNTS_AT, struct.pack("<II", 16, 2))
            self.put(4 * MIB, LONG)
            self.assertEqual(len(self.client.region("dict/pages")), MIB)
            self.client.drop_region("dict/pages")

    def test_a_drop_during_a_pass_leaves_zeros(self):
        def drop_during_a_pass():
            """Returns False if the cache became even before the drop."""
            self.start(8)
            self.put(9 * MIB, SHORT)
            self.start_a_pass(30, SHORT)
            address = self.client.region("dict/pages").info.address
            self.client.drop_region("dict/pages")
            self.client.create_region("next", 30 * MIB, at=address)
            self.cache = self.client.cache("pages", 2 * MIB)
            self.put(MIB, LONG)
            self.grow(6)
            self.assert_full_capacity(6)  # The node works on one cache at a time, so it has left the first.
            self.assertTrue(self.client.read(address, 30 * MIB) == bytes(30 * MIB))
            was_late = self.grid.servers[0].log().count("now uses its added space evenly") > 1
            self.doCleanups()
            return not was_late

        wait_until(drop_during_a_pass, what="a drop during a pass")

    def assert_command_grows(self, arguments, lengths, message="^$", fails=False):
        done = self.grid.mcomp("region", "grow", *arguments.split(), check=False)
        found = sorted(info.length / MIB for info in self.client.regions() if info.name.endswith("/spread"))
        self.assertEqual((done.returncode != 0, found), (fails, lengths))
        self.assertRegex(done.stderr.decode(), message)

    def start_spread(self):
        self.start(1, nodes=3)
        self.cache = self.client.cache("spread", 6 * MIB, nodes="all")
        self.put(MIB, SHORT)

    def test_the_command_grows_one_part_or_all(self):
        self.start_spread()
        self.assert_command_grows("dict/spread 4MiB", [2, 2, 4], "first of 3 parts: add --all-parts")
        self.assert_command_grows("dict/spread 8MiB --all-parts", [2.6875, 2.6875, 4])
        self.assert_command_grows("dict-1/spread 3MiB", [2.6875, 3, 4])
        self.assert_command_grows("dict-1/spread 24MiB --all-parts", [8, 8, 8])
        self.assert_command_grows("dict-7/spread 48MiB --all-parts", [8, 8, 8], "dict-7/spread", fails=True)
        self.assert_command_grows("dict/spread 12MiB --all-parts", [8, 8, 8], "larger total size", fails=True)
        self.assert_command_grows("dict/spread 1GiB --all-parts", [8, 8, 8], "larger than its node", fails=True)

    def test_the_command_lists_all_parts_as_json(self):
        self.start_spread()
        self.client.cache("single", MIB)["key"] = 1
        for name, lengths in ("dict-1/spread", [4 * MIB] * 3), ("dict/single", [12 * MIB]):
            done = self.grid.mcomp("--json", "region", "grow", "--all-parts", name, "12MiB")
            self.assertEqual([region["length"] for region in json.loads(done.stdout)["regions"]], lengths)

    def test_the_command_reports_partial_growth_and_resumes(self):
        self.start_spread()
        node = self.client.region("dict-2/spread").info.address // (96 * MIB)
        self.client.create_region("wall", 80 * MIB, node=node)
        message = r"2 of 3 parts grew to 60 MiB.*\n.*from 2 MiB to 60 MiB: try a smaller size.*drop a region"
        self.assert_command_grows("dict/spread 180MiB --all-parts", [2, 60, 60], message, fails=True)
        self.client.drop_region("wall")
        self.assert_command_grows("dict/spread 180MiB --all-parts", [60, 60, 60])

    def test_a_restore_reports_evicted_short_entries(self):
        self.assert_restore_reports_evictions(SHORT)

    def test_a_restore_reports_evicted_long_entries(self):
        self.assert_restore_reports_evictions(LONG)

    def assert_restore_reports_evictions(self, length):
        def restore():
            done = self.grid.mcomp("--json", "snapshot", "restore", "--yes", snapshot, "dict/pages")
            return json.loads(done.stdout)["evicted"], done.stderr.decode()

        self.start(8, snapd=True)
        entries = self.put(2 * MIB, length)
        snapshot = take(self.grid)["take_snapshot"]["file"]
        self.client.drop_region("dict/pages")
        self.connect(1)
        self.put(SHORT, SHORT)
        self.client.create_region("wall", 90 * MIB)
        evicted, warnings = restore()
        self.assertEqual(evicted, len(entries) - len(self.cache))
        self.assertIn(f"evicted {evicted} of the {len(entries)} entries", warnings)
        self.client.drop_region("wall")
        self.grow(8)
        self.assertEqual(restore(), (0, ""))
        self.assertTrue(dict(self.cache.items()) == entries)

    def test_a_restore_counts_what_redistribution_evicts(self):
        self.start(4, snapd=True)
        self.put(6 * MIB, 3000)
        count = len(self.cache)
        snapshot = take(self.grid)["take_snapshot"]["file"]
        self.client.drop_region("dict/pages")
        done = self.grid.mcomp("snapshot", "restore", "--yes", snapshot, "dict/pages")
        self.assertIn(b"'mcomp region grow --all-parts dict/pages 8MiB'", done.stderr)
        self.assertIn(b"the cache evicted %d\n" % (count - len(self.cache)), done.stdout)
        self.grow(5)
        done = self.grid.mcomp("--json", "snapshot", "restore", "--yes", snapshot, "dict/pages")
        self.assertTrue(self.is_even())
        self.assertEqual(json.loads(done.stdout)["evicted"], count - len(self.cache))

    def test_a_restore_gives_it_the_size_that_it_had(self):
        self.start(1, snapd=True)
        self.put(MIB // 2, SHORT)
        small = take(self.grid)["take_snapshot"]["file"]
        self.grow(12)
        self.put(4 * MIB, SHORT)
        entries = dict(self.cache.items())
        large = take(self.grid)["take_snapshot"]["file"]
        self.grid.mcomp("snapshot", "restore", "--yes", small)
        self.grid.mcomp("snapshot", "restore", "--yes", large, "dict/pages")
        self.assertTrue(dict(self.cache.items()) == entries)


if __name__ == "__main__":
    case.main()
