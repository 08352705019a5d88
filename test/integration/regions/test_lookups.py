#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Nodes find regions by name, also while the directory's node is down, and limit new epochs to the affected pages."""

from __future__ import annotations

import unittest
from typing import Any

from lib import case, wire
from lib.grid import Grid
from lib.names import NamesGrid
from lib.waiting import wait_until
from lib.wire import Connection

PAGE = 4096


def send_in_epoch(node: Connection, epoch: int, op: str, **fields: Any) -> None:
    node.raw(wire.frame(wire.encode("Request", {"id": 1000, "region_epoch": epoch, op: fields})))


def look_up(node: Connection, name: str) -> list[str] | str:
    """Returns the stored names that were found, or the status of an error."""
    response = node.call("look_up", name=name)
    if response["status"] != "OK":
        return response["status"]
    return sorted(one["entry"][80:144].rstrip(b"\0").decode() for one in response["look_up"]["regions"])


class Epochs(unittest.TestCase):
    def setUp(self) -> None:
        self.grid = self.enterContext(Grid())
        self.node = self.enterContext(Connection(self.grid.port()))
        for name in "kept", "dropped":
            self.grid.mcomp("region", "create", name, PAGE)
        self.epoch = self.node.call("new_region_epoch")["new_region_epoch"]["region_epoch"]
        self.grid.mcomp("region", "drop", "dropped")

    def access(self, address: int) -> set[str]:
        """Returns the statuses of several kinds of request for two bytes."""
        read, write = {"address": address, "length": 2}, {"address": address, "data": b"\0\0"}
        requests = {"read": read, "write": write, "watch": read, "execute": {"items": {"writes": [write]}}}
        statuses = set()
        for op, fields in requests.items():
            send_in_epoch(self.node, self.epoch, op, **fields)
            statuses.add(self.node.receive()["status"])
        return statuses

    def test_a_drop_affects_only_its_pages(self) -> None:
        for address, status in (PAGE - 2, "OK"), (PAGE - 1, "ABORTED"), (2 * PAGE - 1, "ABORTED"), (2 * PAGE, "OK"):
            self.assertEqual(self.access(address), {status}, address)

    def test_a_renewal_without_a_range_affects_all_pages(self) -> None:
        for fields in {}, {"address": PAGE, "length": 2**64 - 1}:
            self.node.call("new_region_epoch", **fields)
            self.assertEqual(self.access(0), {"ABORTED"})

    def test_a_wait_outlasts_other_drops_but_not_its_own(self) -> None:
        for expected, command, status in (
            (b"x", ("write", 0, "--text", "x"), "OK"),
            (b"y", ("region", "drop", "kept"), "ABORTED"),
        ):
            send_in_epoch(self.node, self.epoch, "execute", items={"compares": [{"expected": expected}]}, wait_ms=60000)
            self.grid.mcomp("region", "create", "other", PAGE)
            self.grid.mcomp("region", "drop", "other")
            self.grid.mcomp(*command)
            self.assertEqual(self.node.receive()["status"], status)


class Lookups(unittest.TestCase):
    def test_a_survivor_vouches_only_for_unchanged_memory(self) -> None:
        with Grid(nodes=2) as grid, Connection(grid.port(0)) as survivor:
            grid.mcomp("region", "create", "elsewhere", PAGE, "--node", 1)
            for name in "reused", "kept":
                grid.mcomp("region", "create", name, PAGE, "--node", 0)
            survivor.call("list_regions", refresh=True)
            grid.kill(1)
            grid.mcomp("write", "kept", "--text", "hello")
            self.assertEqual(grid.mcomp("read", "kept", 5, "--raw").stdout, b"hello")
            self.assertEqual(look_up(survivor, "reused"), ["reused"])
            survivor.call("new_region_epoch", address=0, length=PAGE)
            self.assertEqual(look_up(survivor, "kept"), ["kept"])
            for name in "reused", "elsewhere", "missing", "":
                self.assertEqual(look_up(survivor, name), "FAILED_PRECONDITION", name)
            grid.restart(1)
            wait_until(lambda: look_up(survivor, "kept") == "FAILED_PRECONDITION", what="the end of the fallback")

    def test_users_find_only_their_own_names(self) -> None:
        users = {user: f'names = "{user}-*"  quota = "8MiB"' for user in ("shop", "bank")}
        with NamesGrid(users, nodes=2, segment_size="16MiB") as grid:
            for user in users:
                grid.mcomp_as(user, "dict", "create", f"{user}-d", "--nodes", 2)
            parts = ["dict-1/shop-d", "dict/shop-d"]
            with grid.connect_as("shop", 1) as node:
                for name, found in ("", parts), (parts[1], parts), ("dict/bank-d", []), ("?", "INVALID_ARGUMENT"):
                    self.assertEqual(look_up(node, name), found, name)
            with grid.connect_as("node", 0) as node:
                node.call("list_regions", refresh=True)
            grid.kill(1)
            with grid.connect_as("shop", 0) as node:
                wait_until(lambda: look_up(node, "dict/shop-d") == parts, what="the fallback")
                self.assertEqual(look_up(node, "dict/bank-d"), "FAILED_PRECONDITION")


if __name__ == "__main__":
    case.main()
