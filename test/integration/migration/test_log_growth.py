#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""A log without a given size starts small, and grows to its capacity before it overwrites entries."""

import unittest

from lib import case
from lib.grid import Grid
from lib.python_client import mcomp
from lib.waiting import PATIENCE_S

KIB, MIB = 1 << 10, 1 << 20
BLOCK, SMALL = 64 * KIB, 252 * KIB


def value_of(number: int) -> bytes:
    """Returns a value that needs a block of its own."""
    return b"%08d" % number * 5000


class LogGrowth(unittest.TestCase):
    def start(self, migration: str = "full") -> None:
        self.grid = self.enterContext(Grid(segment_size="32MiB", migration=migration))
        self.client = self.enterContext(mcomp.Grid(self.grid.config, timeout=PATIENCE_S))

    def append(self, name: str, count: int) -> None:
        """Appends alone and in transactions, with two handles whose lengths become outdated."""
        logs = self.client.log(name), self.client.log(name)
        first = logs[0].state().last + 1
        for number in range(first, first + count):
            if number % 3:
                self.assertEqual(logs[0].append(value_of(number)), number)
            else:
                self.client.transaction().append(logs[1], value_of(number)).commit()

    def assert_entries(self, name: str, first: int, last: int) -> None:
        entries = list(self.client.log(name).read(wait=0))
        self.assertEqual([entry.number for entry in entries], list(range(first, last + 1)))
        self.assertTrue(all(entry.data == value_of(entry.number) for entry in entries))

    def assert_capacity(self, name: str, length: int) -> None:
        """Fills an empty log, and checks that only the entry after that overwrites one."""
        blocks = length // BLOCK - 1
        self.assertEqual(self.client.log(name).state().room, blocks * BLOCK)
        self.append(name, blocks)
        self.assert_entries(name, 1, blocks)
        self.append(name, 1)
        self.assert_entries(name, 2, blocks + 1)
        self.assertEqual(len(self.client.region(f"log/{name}")), length)

    def test_it_moves_and_grows_to_a_sixteenth_of_the_free_memory(self) -> None:
        self.start()
        self.client.log("first").state()
        self.grid.mcomp("log", "append", "neighbour", "x")
        self.assertEqual([region.length for region in self.client.regions()], [SMALL, SMALL])
        self.assert_capacity("first", 2 * MIB - BLOCK)

    def test_it_grows_beside_data_outside_regions(self) -> None:
        self.start("compatible")
        self.client.log("first").state()
        self.client.write(20 * MIB, b"raw")
        self.assert_capacity("first", 2 * MIB - BLOCK)

    def test_it_grows_if_another_client_than_its_creator_initializes_it(self) -> None:
        self.start()
        self.client.create_region("log/raced", SMALL, alignment=BLOCK)
        self.assert_capacity("raced", 2 * MIB)

    def test_a_given_size_stays(self) -> None:
        self.start()
        self.client.log("sized", MIB).state()
        self.assert_capacity("sized", MIB)

    def test_without_migration_it_gets_its_capacity_at_once(self) -> None:
        self.start("off")
        self.assert_capacity("first", 2 * MIB - BLOCK)

    def test_in_a_full_grid_it_overwrites_entries_and_grows_later(self) -> None:
        self.start()
        self.append("first", 1)
        self.client.create_region("ballast", 31 * MIB + 256 * KIB)
        self.append("first", 4)
        self.assert_entries("first", 4, 5)
        self.assertIn(b"overwrites its oldest entries", self.grid.mcomp("status", "--json", check=False).stdout)
        self.assertIn(b"log/first could not grow", self.grid.mcomp("doctor", "--json", check=False).stdout)
        self.client.drop_region("ballast")
        self.grid.kill()  # discards the cached refusal
        self.grid.restart()
        self.append("first", 10)
        self.assert_entries("first", 5, 15)


if __name__ == "__main__":
    case.main()
