#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""A structure ends with its region. One that an earlier version has let grow beyond it is found and repaired."""

import json
import struct
import unittest

from lib import case
from lib.grid import Grid
from lib.python_client import mcomp
from lib.waiting import PATIENCE_S

BLOCK = 1 << 16
K = 8 << 20
SHORT, LONG = 4 * BLOCK, 32 * BLOCK
FIRST_ENTRY_LENGTH_AT = K - 4096 - 256 + 24
STORED_LENGTH_AT = 4032
VALUES = [f"{number:010}" * 390 for number in range(100)]


class Bounds(unittest.TestCase):
    def open_grid(self, migration):
        self.grid = self.enterContext(Grid(segment_size=K, migration=migration))
        self.client = self.enterContext(
            mcomp.Grid(self.grid.config, timeout=PATIENCE_S, strict_names=False, protect_structures=False)
        )

    def create_overrun(self, kind):
        """Fills a structure, and then shortens its region."""
        self.open_grid("off")
        self.client.create_region(f"{kind}/a", SHORT, alignment=BLOCK)
        structure = getattr(self.client, kind)("a")
        for value in VALUES:
            if kind == "dict":
                structure[value[:10]] = value
            else:
                (structure.put if kind == "jobs" else structure.append)(value)
            if value is VALUES[0]:
                self.client.grow_region(f"{kind}/a", LONG)
        self.client.write(FIRST_ENTRY_LENGTH_AT, struct.pack("<Q", SHORT))
        return structure

    def read_values(self, kind, structure):
        if kind == "dict":
            return sorted(structure.values())
        if kind == "log":
            return [entry.data for entry in structure.read(wait=0)]
        values = []
        while job := structure.take(wait=0):
            values.append(job.data)
            job.done()
        return sorted(values)

    def doctor(self):
        return " ".join(self.grid.mcomp("doctor", check=False).stdout.decode().split())

    def repair(self, kind):
        self.assertIn(f"run 'mcomp region repair {kind}/a'", self.doctor())
        self.assertIn(b"region repair", self.grid.mcomp(kind, "status", "a", check=False).stderr)
        self.assertIn(b"damaged", self.grid.mcomp("region", "list").stdout)
        self.repair_run = self.grid.mcomp("region", "repair", "--json", f"{kind}/a")
        self.assertNotIn("repair", self.doctor())
        return json.loads(self.repair_run.stdout)["lost_blocks"]

    def test_repair_keeps_all_entries_and_frees_the_old_memory(self):
        for kind in ("dict", "jobs", "log"):
            with self.subTest(kind):
                structure = self.create_overrun(kind)
                self.assertEqual(self.repair(kind), 0)
                self.assertTrue(self.read_values(kind, structure) == VALUES)
                (info,) = self.client.regions()
                self.assertFalse(any(self.client.read(0, info.address)))

    def test_repair_loses_only_the_block_that_the_neighbour_has_overwritten(self):
        for kind in ("dict", "jobs", "log"):
            with self.subTest(kind):
                structure = self.create_overrun(kind)
                neighbour = self.client.create_region("neighbour", 2 * BLOCK, at=SHORT)
                neighbour.write(0, b"n" * BLOCK)
                before = neighbour.read()
                self.assertIn(f"neighbour may have been overwritten by {kind}/a", self.doctor())
                self.assertEqual(self.repair(kind), 1)
                self.assertIn(b"shared memory with neighbour", self.repair_run.stderr)
                values = self.read_values(kind, structure)
                self.assertTrue(values == [value for value in VALUES if value in values])
                self.assertIn(len(VALUES) - len(values), range(1, BLOCK // len(VALUES[0]) + 1))
                self.assertTrue(neighbour.read() == before)

    def test_repair_takes_no_entries_from_a_neighbour_of_the_same_kind(self):
        for kind in ("dict", "log"):
            with self.subTest(kind):
                structure = self.create_overrun(kind)
                self.client.write(SHORT, bytes(LONG))
                self.assertEqual(self.client.create_region(f"{kind}/b", LONG, alignment=BLOCK).info.address, SHORT)
                neighbour = getattr(self.client, kind)("b")
                for number in range(60):
                    if kind == "dict":
                        neighbour[str(number)] = "n" * 3900
                    else:
                        neighbour.append("n" * 3900)
                self.repair(kind)
                self.assertTrue(set() < set(self.read_values(kind, structure)) < set(VALUES))

    def test_older_structure_reuses_its_blocks_while_the_directory_is_down(self):
        grid = self.enterContext(Grid(nodes=2, segment_size=K))
        client = self.enterContext(mcomp.Grid(grid.config, timeout=PATIENCE_S, strict_names=False))
        region = client.create_region("dict/a", LONG, node=0, alignment=BLOCK)
        values = client.dict("a")
        values["key"] = ""
        region.write(STORED_LENGTH_AT, bytes(16))
        grid.kill(1)
        for length in range(3000, 3900, 32):  # each value needs new space
            values["key"] = "v" * length
        self.assertEqual(len(values["key"]), length)
        grid.start(1)

    def test_dictionary_that_raw_data_keeps_from_growing_says_so(self):
        self.open_grid("full")
        self.client.create_region("dict/a", SHORT, alignment=BLOCK)
        for address in range(5 * BLOCK, K - 8 * BLOCK, 2 * BLOCK):
            self.client.write(address, b"x")
        with self.assertRaisesRegex(mcomp.ResourceExhausted, "data outside regions"):
            self.client.dict("a").put_many({value[:10]: value for value in VALUES})


if __name__ == "__main__":
    case.main()
