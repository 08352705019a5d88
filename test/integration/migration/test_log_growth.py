#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""A log keeps as much as it reports. The first ones get their capacity at once; later ones start small, and grow."""

import unittest

from lib import case
from lib.grid import Grid
from lib.names import NamesGrid
from lib.python_client import mcomp
from lib.splitting import wait_for_migration_thread
from lib.waiting import PATIENCE_S, wait_until

KIB, MIB = 1 << 10, 1 << 20
BLOCK, SMALL = 64 * KIB, 252 * KIB
SMALL_ROOM = 63 * KIB


def value_of(number: int) -> bytes:
    """Returns a value that needs a block of its own."""
    return b"%08d" % number * 5000


def wait_for_startup_check(grid: Grid) -> None:
    """Makes node 0 check for small logs now. It would otherwise do so after a second, and enlarge those of the test."""
    grid.mcomp("read", 0, 1)  # waits until the node serves
    wait_for_migration_thread(grid)


class LogGrowth(unittest.TestCase):
    def start(self, migration: str = "full", nodes: int = 1) -> None:
        self.grid = self.enterContext(Grid(nodes=nodes, segment_size="32MiB", migration=migration))
        self.client = self.enterContext(mcomp.Grid(self.grid.config, timeout=PATIENCE_S, strict_names=False))
        if migration != "off":
            wait_for_startup_check(self.grid)

    def create_small(self, name: str) -> None:
        """Creates a small log on node 0, as version 0.5 did."""
        self.client.create_region(f"log/{name}", SMALL, alignment=BLOCK, node=0)
        self.assertEqual(self.client.log(name).state().room, SMALL_ROOM)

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
        self.append(name, blocks)
        self.assertEqual(self.client.log(name).state().room, blocks * BLOCK)
        self.assert_entries(name, 1, blocks)
        self.append(name, 1)
        self.assert_entries(name, 2, blocks + 1)
        self.assertEqual(len(self.client.region(f"log/{name}")), length)

    def test_the_first_logs_get_their_capacity_and_later_ones_grow_to_it(self) -> None:
        self.start()
        self.assertEqual(
            [self.client.log(name).state().room for name in "abcd"], [30 * BLOCK, 28 * BLOCK, 27 * BLOCK, SMALL_ROOM]
        )
        self.grid.mcomp("log", "append", "neighbour", "x")
        self.assert_capacity("d", 26 * BLOCK)

    def test_logs_reserve_an_eighth_of_a_quota_if_that_is_free(self) -> None:
        grid = self.enterContext(NamesGrid({"shop": 'names = "*" quota = "16MiB"'}, segment_size=64 * MIB))
        wait_for_startup_check(grid)
        with grid.acting_as("shop"), mcomp.Grid(grid.config, timeout=PATIENCE_S) as shop:
            shop.create_region("ballast", 15 * MIB + 512 * KIB)
            shop.log("a").state()
            shop.drop_region("ballast")
            self.assertEqual(
                [shop.log(name).state().room for name in "abcd"], [SMALL_ROOM, 15 * BLOCK, 15 * BLOCK, SMALL_ROOM]
            )

    def test_in_a_small_quota_they_start_small_and_keep_their_room(self) -> None:
        grid = self.enterContext(NamesGrid({"shop": 'names = "*" quota = "8MiB"'}))
        with grid.acting_as("shop"), mcomp.Grid(grid.config, timeout=PATIENCE_S) as shop:
            rooms = {name: shop.log(name).state().room for name in "abcde"}
            lengths = [len(shop.region(f"log/{name}")) for name in rooms]
            self.assertEqual(lengths, [512 * KIB] * 2 + [SMALL] * 3)
            for name in rooms:
                shop.log(name).append(0)  # unwritten logs would give way
            shop.create_region("ballast", 8 * MIB - sum(lengths))
            for name, length in ("c", 8200), ("d", 22000), ("e", 33000):
                log = shop.log(name)
                for _ in range(20):
                    log.append(bytes(length))
                    state = log.state()
                    self.assertLessEqual(state.used, state.room)
                    if state.first > 1:
                        self.assertGreaterEqual((state.last - state.first + 1) * length, rooms[name])
                self.assertGreater(state.first, 1)

    def test_it_grows_beside_data_outside_regions(self) -> None:
        self.start()
        self.create_small("first")
        self.client.write(20 * MIB, b"raw")
        self.assert_capacity("first", 2 * MIB)

    def test_small_logs_get_their_capacity_when_the_server_starts(self) -> None:
        self.start()
        for name in "ab":
            self.create_small(name)
        self.append("a", 1)
        self.grid.kill()
        self.grid.restart()
        wait_until(lambda: [info.length for info in self.client.regions()] == [2 * MIB] * 2, what="the logs to grow")
        self.assert_entries("a", 1, 1)

    def test_appends_continue_while_the_directory_is_down(self) -> None:
        self.start(nodes=2)
        self.create_small("first")
        log = self.client.log("first")
        log.append(value_of(1))
        self.grid.kill(1)
        for number in range(2, 9):
            self.assertEqual(log.append(value_of(number)), number)
        self.assertEqual([entry.number for entry in log.read(wait=0)], [7, 8])

    def test_a_given_size_stays(self) -> None:
        self.start()
        self.client.log("sized", MIB).state()
        self.assert_capacity("sized", MIB)

    def test_without_migration_it_gets_its_capacity_at_once(self) -> None:
        self.start("off")
        self.assert_capacity("first", 2 * MIB - BLOCK)

    def test_in_a_full_grid_it_overwrites_entries_and_grows_later(self) -> None:
        self.start()
        self.create_small("first")
        self.append("first", 1)
        self.client.create_region("ballast", 31 * MIB + 256 * KIB)
        self.append("first", 4)
        self.assert_entries("first", 4, 5)
        self.assertIn(b"overwrites its oldest entries", self.grid.mcomp("status", "--json", check=False).stdout)
        self.assertIn(b"log/first could not grow", self.grid.mcomp("doctor", "--json", check=False).stdout)
        self.client.drop_region("ballast")
        self.grid.kill()  # discards the cached refusal
        self.grid.restart()
        wait_until(lambda: len(self.client.region("log/first")) > SMALL, what="the log to grow")
        self.assertEqual(self.client.log("first").state().room, SMALL_ROOM)  # The next append still overwrites.
        self.append("first", 10)
        self.assert_entries("first", 5, 15)


if __name__ == "__main__":
    case.main()
