#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Regions on added nodes."""

import shutil
import struct
import unittest

from lib import case
from lib.splitting import (
    EXTENDED,
    HEADER_BYTES,
    MIB,
    PLACEHOLDER,
    PROTECTED,
    SplittingGrid,
    find_entry,
    grow,
    header_address,
    read_bytes,
    read_directory,
    slot_address,
)

K = 8 * MIB
DIRECTORY_BYTES = 256 << 10
COMMITTED, ABORTED = 1, 3


class AddedRegions(unittest.TestCase):
    def setUp(self):
        self.grid = self.enterContext(SplittingGrid(nodes=2, segment_size=K))

    def fails(self, *arguments):
        done = self.grid.mcomp(*arguments, check=False)
        self.assertNotEqual(done.returncode, 0, arguments)
        return done.stderr.decode()

    def assert_denied(self, response):
        self.assertEqual(response["status"], "FAILED_PRECONDITION", response)
        self.assertIn("needs a newer mcomp", response["message"])

    def store_entry(self, connection, slot, stored, header=None):
        """Changes the directory as every client does."""
        header = header or read_bytes(self.grid, header_address(self.grid), HEADER_BYTES)
        changed = header[:16] + struct.pack("<Q", struct.unpack_from("<Q", header, 16)[0] + 1) + header[24:]
        return connection.call(
            "execute",
            items={
                "compares": [{"address": header_address(self.grid), "expected": header}],
                "writes": [
                    {"address": header_address(self.grid), "data": changed},
                    {"address": slot_address(self.grid, slot), "data": bytes(stored)},
                ],
            },
        )

    def test_create_grow_and_drop(self):
        grid = self.grid
        self.assertIn("there is no node 2", self.fails("region", "create", "far", "1MiB", "--node", "2"))
        grid.add_node()
        grid.mcomp("region", "create", "far", "1MiB", "--node", "2")
        entry, placeholder = find_entry(grid, "far"), find_entry(grid, PLACEHOLDER)
        self.assertEqual(
            (entry.address, entry.length, entry.flags & (PROTECTED | EXTENDED)), (2 * K, MIB, PROTECTED | EXTENDED)
        )
        self.assertEqual(struct.unpack_from("<QQ", entry.stored, 16), (placeholder.address, 1))
        self.assertEqual(
            (placeholder.address // K, placeholder.length, placeholder.flags & PROTECTED), (1, 64, PROTECTED)
        )
        grid.mcomp("write", "far", "--text", "hello")
        self.assertEqual(read_bytes(grid, 2 * K, 5), b"hello")

        self.assertIn("cannot have more than", self.fails("region", "grow", "far", K - DIRECTORY_BYTES + 1))
        grid.mcomp("region", "grow", "far", K - DIRECTORY_BYTES)
        self.assertIn("must stay", self.fails("region", "drop", PLACEHOLDER))
        self.fails("region", "grow", PLACEHOLDER, 128)
        grid.mcomp("region", "drop", "far")
        self.assertEqual(read_bytes(grid, 2 * K, 5), bytes(5))
        grid.mcomp("region", "drop", PLACEHOLDER)
        self.assertEqual(read_directory(grid), [])

    def test_added_nodes_are_used_when_the_first_are_full(self):
        grid = self.grid
        old_file = shutil.copy(grid.config, grid.path("old.cfg"))
        grid.mcomp("region", "create", "first", 2 * K - MIB // 2)
        self.assertIn("in a row", self.fails("region", "create", "second", "1MiB"))
        grid.add_node()
        grid.add_node()
        grid.mcomp_with(old_file, "region", "create", "small", "4KiB")
        self.assertLess(find_entry(grid, "small").address, 2 * K)
        grid.mcomp_with(old_file, "region", "create", "second", K + MIB)
        self.assertEqual(find_entry(grid, "second").address, 2 * K)
        grid.mcomp_with(old_file, "write", f"second+{K - 2}", "--text", "span")
        self.assertEqual(read_bytes(grid, 3 * K, 2), b"an")
        grid.mcomp_with(old_file, "dict", "put", "late", "key", "value")
        self.assertEqual(find_entry(grid, "dict/late").address // K, 3)
        self.assertEqual(grid.mcomp_with(old_file, "dict", "get", "late", "key").stdout.strip(), b"value")

    def test_the_placeholder_divides_no_free_memory(self) -> None:
        self.grid.add_node()
        self.grid.mcomp("region", "create", "far", "1MiB", "--node", 2)
        self.grid.mcomp("region", "create", "wide", 2 * K - DIRECTORY_BYTES - 4096)
        self.assertEqual(find_entry(self.grid, "wide").address, 0)

    def test_no_space_for_the_placeholder_names_a_remedy_that_works(self):
        grid, remedy = self.grid, "until node 1 has 64 free bytes for the region mcomp/placeholder: save one of"
        grid.mcomp("region", "create", "rest", K - MIB, "--node", 0)
        grid.mcomp("region", "create", "last", K - DIRECTORY_BYTES, "--node", 1)
        grid.mcomp("dict", "create", "full", MIB)
        grid.add_node()
        self.assertIn(remedy, self.fails("region", "create", "more", "1MiB"))
        self.assertIn(remedy, self.fails("dict", "put", "new", "key", "value"))
        self.assertIn(remedy, grow(grid, "full")["refusal"])
        self.assertIn(remedy, " ".join(grid.mcomp("doctor", check=False).stdout.decode().split()))
        grid.mcomp("region", "drop", "last")
        grid.mcomp("region", "create", "last", K - DIRECTORY_BYTES, "--node", 2)
        self.assertNotRegex(grid.mcomp("doctor", check=False).stdout, b"capacity .*placeholder")


if __name__ == "__main__":
    case.main()
