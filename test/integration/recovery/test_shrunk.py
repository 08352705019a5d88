#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""A lost node gets the snapshot's data of structures that have given their memory away since."""

from __future__ import annotations

import glob
import itertools
import os
import re
import unittest
from typing import Any

from lib import case
from lib.grid import Grid
from lib.journaled import Journaled
from lib.memory_loss import lose_memory
from lib.names import NamesGrid
from lib.python_client import mcomp
from lib.waiting import PATIENCE_S, wait_until

KIB, MIB = 1 << 10, 1 << 20


class Automatic(Grid):
    def config_text(self, name: str | None, segment_size: str | None, **options: str) -> str:
        return super().config_text(name, segment_size, **options) + 'on_loss = "snapshot"\n'


class AutomaticWithNames(Automatic, NamesGrid):
    pass


class AutomaticWithJournal(Automatic, Journaled):
    pass


def fill(values: Any, mib: float) -> dict[str, bytes]:
    entries = {f"key:{i}": b"%06d" % i * 500 for i in range(int(mib * MIB / 3000))}
    items = iter(entries.items())
    while batch := dict(itertools.islice(items, 50)):
        values.put_many(batch)
    return entries


class Shrunk(unittest.TestCase):
    """The nodes have 16 MiB, and the last one has the directory."""

    def start(self, nodes: int = 2, kind: type[Grid] = Automatic, **options: Any) -> None:
        options.setdefault("server", "shrink_after = 0")
        self.grid = self.enterContext(kind(nodes=nodes, segment_size=16 * MIB, migration="full", snapd=True, **options))
        self.client = self.enterContext(mcomp.Grid(self.grid.config, timeout=PATIENCE_S, strict_names=False))

    def create(self, name: str, mib: int, node: int = 0) -> Any:
        return self.client.create_region(name, mib * MIB, node=node, alignment=64 * KIB)

    def node_of(self, name: str) -> int:
        return self.client.region(name).address() // (16 * MIB)

    def shrink_after_snapshot(self, node: int = 0) -> None:
        """Leaves a dictionary of about 1 MiB that needs about 5 MiB for the snapshot's data."""
        self.create("dict/values", 12, node)
        self.values = self.client.dict("values")
        self.saved = fill(self.values, 3.5)
        self.grid.mcomp("snapshot", "now")
        self.values.clear()
        self.grid.mcomp("region", "shrink", "dict/values")

    def reboot(self, *nodes: int) -> None:
        lose_memory(self.grid, *nodes)
        self.grid.start(*nodes)
        self.grid.start_snapd(*nodes)

    def wait_for_recovery(self) -> None:
        wait_until(lambda: self.grid.mcomp("status", check=False).returncode == 0, what="the recovery")
        spans = sorted((info.address, info.address + info.length) for info in self.client.regions())
        self.assertTrue(all(left[1] <= right[0] for left, right in itertools.pairwise(spans)), spans)
        self.assertNotIn(b"outside regions", self.grid.mcomp("doctor", check=False).stdout)

    def assert_recovered(self) -> None:
        self.wait_for_recovery()
        self.assertTrue(self.values.copy() == self.saved, "the dictionary differs from the snapshot")

    def test_queue_and_log_move_within_their_node(self) -> None:
        self.start()
        self.create("jobs/work", 8)
        self.create("log/events", 3)
        queue, log = self.client.jobs("work"), self.client.log("events")
        payloads = [b"%05d" % i * 12000 for i in range(70)]
        for payload in payloads:
            queue.put(payload)
        log.append("saved")
        self.grid.mcomp("snapshot", "now")
        for _ in payloads:
            queue.take().done()
        self.grid.mcomp("region", "shrink", "jobs/work")
        self.create("full", 15, node=1).write(0, b"newer")
        self.create("dict/newer", 6)
        self.client.dict("newer")["lost"] = 1
        self.create("dict/newest", 4)
        self.reboot(0)
        self.wait_for_recovery()
        self.assertTrue([queue.take().data for _ in payloads] == payloads, "the queue differs from the snapshot")
        self.assertIn(b"saved", self.grid.mcomp("log", "read", "events").stdout)
        self.assertEqual({info.name: info.length for info in self.client.regions()}["log/events"], 3 * MIB)
        self.assertEqual(self.client.region("full").read(0, 5), b"newer")
        self.client.dict("newer")["later"] = 2
        self.assertEqual(self.client.dict("newer").copy(), {"later": 2})

    def test_split_dictionary_takes_its_memory_back_on_two_nodes_twice(self) -> None:
        self.start(nodes=3)
        users = self.client.dict("users", nodes="all")
        saved_users = fill(users, 0.2)
        values, newer = self.client.dict("values"), self.client.dict("newer")
        saved = fill(values, 18)
        self.grid.mcomp("snapshot", "now")
        values.clear()
        self.grid.mcomp("region", "shrink", "dict/values")
        written = fill(newer, 18)
        results = []
        for _ in range(2):
            self.reboot(0, 1)
            self.wait_for_recovery()
            results.append(values.copy())
            self.assertTrue(users.copy() == saved_users)
            self.assertTrue(newer.copy().items() <= written.items())
        self.assertTrue(results[0] == results[1] and results[0].items() <= saved.items())
        self.assertGreater(len(results[0]), len(saved) / 3)
        self.assertNotIn("starts empty", "".join(daemon.log() for daemon in self.grid.past))

    def test_displaced_part_moves_to_a_survivor_and_keeps_its_owner(self) -> None:
        self.start(nodes=3, kind=AutomaticWithNames, users={"shop": 'names = "values" quota = "all"'})
        self.shrink_after_snapshot()
        array = self.create("array", 13)
        for node in (0, 2):
            self.reboot(node)
            self.assert_recovered()
            self.assertEqual(self.node_of("dict/values"), 1)
            self.assertIn(self.saved["key:7"], self.grid.mcomp_as("shop", "dict", "get", "values", "key:7").stdout)
            self.assertFalse(any(array.read(0, 4 * MIB)))

    def move_to_directory_node(self) -> dict[str, bytes]:
        """Leaves dict/moved on node 1, which has no space for the snapshot's data. Returns its entries."""
        self.create("dict/moved", 6)
        self.create("array", 9)
        saved = fill(self.client.dict("moved"), 3)
        self.shrink_after_snapshot(node=1)
        self.grid.mcomp("region", "grow", "dict/moved", "10MiB")
        self.assertEqual(self.node_of("dict/moved"), 1)
        wait_until(lambda: not any(self.client.read(0, 6 * MIB)), what="the old region to be zeroed")
        return saved

    def test_part_that_had_moved_to_the_directory_node_returns_to_a_survivor(self) -> None:
        self.start()
        saved = self.move_to_directory_node()
        self.reboot(1)
        self.assert_recovered()
        self.assertTrue(self.client.dict("moved").copy() == saved)
        self.assertEqual(self.node_of("dict/moved"), 0)

    def start_with_journal(self) -> None:
        """Short messages and slow syncs make a move last long enough to interrupt it."""
        self.start(kind=AutomaticWithJournal, longer_ms=10, server="shrink_after = 0 max_message = 256KiB")

    def recover_with_power_cuts(self, lost: int) -> None:
        """Deletes a node's journal and state. Cuts all power while a part moves to the other node, and afterwards."""
        grid = self.grid
        grid.cut_power(lost)
        for path in grid.journal(lost), *glob.glob(grid.path(f"state/{grid.name}.{lost}*")):
            os.unlink(path)
        grid.servers[lost] = grid.launch(lost)
        wait_until(lambda: any("op=move" in server.log() for server in grid.servers.values()), what="the move")
        wait_until(lambda: b"key:" in self.client.read((1 - lost) * 16 * MIB, MIB), what="the first entries")
        for _ in range(2):
            grid.cut_power(0, 1)
            grid.start()
            self.assert_recovered()

    def test_move_to_a_survivor_outlasts_power_cuts(self) -> None:
        self.start_with_journal()
        self.shrink_after_snapshot()
        self.create("array", 13)
        self.recover_with_power_cuts(0)
        self.assertEqual(self.node_of("dict/values"), 1)
        self.assertEqual({info.name for info in self.client.regions()}, {"dict/values", "array"})

    def test_move_without_the_directory_outlasts_power_cuts(self) -> None:
        self.start_with_journal()
        saved = self.move_to_directory_node()
        self.recover_with_power_cuts(1)
        self.assertTrue(self.client.dict("moved").copy() == saved)

    def test_unnamed_data_on_the_survivor_is_reported(self) -> None:
        self.start()
        self.shrink_after_snapshot()
        self.create("array", 13)
        self.client.write(16 * MIB, b"raw")
        self.reboot(0)
        reason = "node 1 is down or has data without a name"
        wait_until(lambda: reason in self.grid.servers[0].log(), what="the reason")
        self.grid.mcomp("region", "create", "--at", "16MiB", "raw", "4KiB")
        self.assert_recovered()
        self.assertEqual(self.client.region("raw").read(0, 3), b"raw")

    def test_full_grid_says_why_and_recovers_after_a_drop(self) -> None:
        self.start()
        self.shrink_after_snapshot()
        self.create("first", 13)
        self.create("second", 13, node=1)
        self.reboot(0)

        def explains(*command: object) -> bool:
            done = self.grid.mcomp(*command, "--timeout", "500ms", check=False)
            return done.returncode != 0 and bool(
                re.search(rb"(?s)dict/values\sneeds.*rewind", done.stdout + done.stderr)
            )

        wait_until(lambda: explains("status"), what="the reason in the status")
        wait_until(lambda: explains("doctor"), what="the reason from the doctor")
        wait_until(lambda: explains("read", 0, 8), what="the reason in a client's error")
        self.grid.mcomp("region", "drop", "first")
        self.assert_recovered()


if __name__ == "__main__":
    case.main()
