#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The step dict_clear at the protocol level; clears and batches during power cuts, failovers and splits."""

from __future__ import annotations

import subprocess
import unittest
from typing import Any

from lib import case, txn, wire
from lib.dictionaries import ABSENT, MIB, DictionaryTestCase
from lib.grid import PROGRAMS, program
from lib.journaled import Journaled
from lib.pairs import Pairs
from lib.splitting import SplittingGrid, parts_of
from lib.waiting import wait_until

PROGRAMS["clearer"] = "test/integration/clearer"
VALUE = {"data": b"x" * 1000}
KEYS = [b"key:%d" % number for number in range(600)]


class Clear(DictionaryTestCase):
    def counts(self, cache: bool = False) -> tuple[int, int]:
        state = self.open_part(cache, count=True)["dict"]
        return state["entries"], state["used_bytes"]

    def test_no_request_sees_a_cleared_entry(self) -> None:
        self.open()
        session = txn.Session(self.connection)
        self.put_many(dict.fromkeys(KEYS, VALUE))
        self.commit("dict_put", b"long", value={"data": bytes(9000)})
        self.commit("dict_allow", b"limiter", count=3, limit=3, period_ms=10**9)
        version = self.commit("dict_add", b"number", integer=7)["version"]
        self.clear()
        self.assertEqual((self.scan(), self.counts(), self.get(KEYS[0]), self.get(b"long")), ({}, (0, 0), None, None))
        self.assertEqual((self.get_many(KEYS), self.remove_many(KEYS)), ([None] * len(KEYS), 0))
        self.assertEqual(
            self.call_ok(
                "dict_peek", part=self.part, allow={"key": b"limiter", "count": 1, "limit": 3, "period_ms": 10**9}
            )["left"],
            3,
        )
        self.assertEqual(self.refusal("dict_put", b"number", value=VALUE, if_version=version), ABSENT)
        self.assertNotIn("entry", self.commit("dict_renew", KEYS[0], expire_ms=10**9))
        self.assertEqual(self.commit("dict_add", b"number", session.id(1), integer=1)["sum"], {"integer": 1})
        steps = [
            {"part": self.part, "dict_put": {"key": key, "value": {"integer": 1}, "if_absent": True}}
            for key in KEYS[:100]
        ]
        self.assertEqual(len(self.call_ok("execute_steps", items={"steps": steps})["steps"]), 100)
        self.assertEqual(self.scan(), {key: {"integer": 1} for key in [b"number", *KEYS[:100]]})
        self.assertEqual(self.counts()[0], 101)

    def test_the_space_is_reused(self) -> None:
        for cache in False, True:
            self.open(cache=cache)
            for turn in range(6):
                entries: dict[bytes, Any] = {b"%d:%s" % (turn, key): VALUE for key in KEYS[:200]}
                self.put_many(entries)
                entries[b"long:%d" % turn] = {"data": b"%d" % turn * 250000}
                self.commit("dict_put", b"long:%d" % turn, value=entries[b"long:%d" % turn])
                self.assertEqual(self.scan(), entries)
                self.assertLess(self.counts(cache)[1], MIB // 2)
                self.clear()
            self.assertEqual(self.open_part(cache, count=True)["dict"]["dropped"], 0)

    def test_a_repeated_clear_does_nothing_even_after_a_kill(self) -> None:
        self.open()
        session = txn.Session(self.connection)
        self.put_many({b"before": VALUE})
        self.clear(session.id(1))
        self.put_many({b"after": VALUE})
        self.grid.kill()
        self.grid.restart()
        self.connect()
        self.clear(session.id(1))
        self.assertEqual(self.scan(), {b"after": VALUE})

    def test_clear_must_be_alone(self) -> None:
        self.open()
        self.put_many({b"key": VALUE})
        step = {"part": self.part, "dict_clear": {}}
        for items in {"steps": [step, step]}, {"steps": [step], "reads": [{"address": 0, "length": 8}]}:
            self.assertEqual(self.connection.call("execute_steps", items=items)["status"], "INVALID_ARGUMENT")
        queue = {"address": 2 * MIB, "length": MIB}
        self.call_ok("open_part", part=queue, jobs={})
        self.assertEqual(
            self.connection.call("execute_steps", items={"steps": [{**step, "part": queue}]})["status"],
            "FAILED_PRECONDITION",
        )
        self.assertEqual(self.scan(), {b"key": VALUE})

    def test_the_generation_locks_out_older_programs_and_never_wraps_around(self) -> None:
        self.open()
        self.clear()
        self.assertEqual(
            self.call_ok("read", address=self.part["address"] + 32, length=4)["data"],
            b"\4\0\0\0",
            "an option that older programs refuse",
        )
        self.call_ok("write", address=self.part["address"] + 32, data=(2**32 - 8).to_bytes(4, "little"))
        self.clear()
        self.put_many({b"key": VALUE})
        self.assertEqual(
            self.connection.call("execute_steps", items={"steps": [{"part": self.part, "dict_clear": {}}]})["status"],
            "OUT_OF_RANGE",
        )
        self.assertEqual(self.scan(), {b"key": VALUE})


class Durability(DictionaryTestCase):
    """Clears and batches are on disk, or in the other copy, when they are acknowledged."""

    def change(self, turn: int) -> dict[bytes, Any]:
        """Makes one of three kinds of change the last one, and returns the resulting entries."""
        entries = {key: {"integer": turn} for key in KEYS[turn : turn + 100]}
        self.clear()
        self.put_many(entries)
        if turn % 3 == 1:
            self.assertEqual(self.remove_many([key for key in KEYS[:50] if entries.pop(key, None)]), 50 - turn)
        if turn % 3 == 2:
            self.clear()
            entries.clear()
        return entries

    def syncs(self) -> int:
        return int(self.connection.call("status")["node_status"]["journal_syncs"])

    def test_power_cuts(self) -> None:
        # Slow syncs expose a response that does not wait for the disk.
        grid = Journaled(segment_size=4 * MIB, longer_ms=20)
        self.open_on(grid)
        for turn in range(3):
            entries = self.change(turn)
            grid.cut_power(0)
            grid.start(0)
            self.connect()
            self.assertEqual(self.scan(), entries)
        syncs = self.syncs()
        self.put_many(dict.fromkeys(KEYS, {"integer": 0}))
        self.assertLess(self.syncs() - syncs, len(KEYS) // 10, "the keys of a batch share a sync")

    def test_a_batch_reads_only_durable_entries(self) -> None:
        grid = Journaled(segment_size=4 * MIB, longer_ms=200)
        self.open_on(grid)
        with wire.Connection(grid.port(0)) as writer:
            writer.send("dict_put_many", part=self.part, items=[{"key": key, "value": VALUE} for key in KEYS[:20]])
            while self.get_many([KEYS[19], b"missing"])[0] is None:
                pass
            grid.cut_power(0)
        grid.start(0)
        self.connect()
        self.assertEqual(self.get(KEYS[19]), VALUE)

    def test_loss_of_a_copy(self) -> None:
        grid = Pairs(nodes=3, segment_size=4 * MIB)
        self.open_on(grid)
        self.change(0)
        entries = self.change(1)
        grid.wait_for_copies(0)  # a slow backup may have been left behind
        grid.lose(0)
        wait_until(lambda: grid.serves(second=True), what="the second process to take over")
        self.connection = self.enterContext(wire.Connection(grid.second_port()))
        self.assertEqual(self.scan(), entries)


class Growth(unittest.TestCase):
    def test_clears_and_batches_during_splits_and_a_kill(self) -> None:
        with SplittingGrid(nodes=2, segment_size=32 * MIB) as grid:
            with subprocess.Popen(
                [program("clearer"), grid.config, "shared", "40"],
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
            ) as process:
                try:
                    assert process.stdout
                    self.assertEqual(process.stdout.readline(), "halfway\n")
                    grid.kill(0)
                    grid.start(0)
                    self.assertEqual((process.stdout.read(), process.wait()), ("", 0))
                finally:
                    process.kill()
            self.assertGreater(len(parts_of(grid, "shared")), 1)


if __name__ == "__main__":
    case.main()
