#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The step dict_clear at the protocol level."""
from __future__ import annotations

from typing import Any

from lib import case, txn
from lib.dictionaries import ABSENT, MIB, DictionaryTestCase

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
        self.commit("dict_allow", b"limiter", count=3, limit=3, period_ms=10 ** 9)
        version = self.commit("dict_add", b"number", integer=7)["version"]
        self.clear()
        self.assertEqual((self.scan(), self.counts(), self.get(KEYS[0]), self.get(b"long")), ({}, (0, 0), None, None))
        self.assertEqual((self.get_many(KEYS), self.remove_many(KEYS)), ([None] * len(KEYS), 0))
        self.assertEqual(self.call_ok("dict_peek", part=self.part, allow={"key": b"limiter", "count": 1, "limit": 3, "period_ms": 10 ** 9})["left"], 3)
        self.assertEqual(self.refusal("dict_put", b"number", value=VALUE, if_version=version), ABSENT)
        self.assertNotIn("entry", self.commit("dict_renew", KEYS[0], expire_ms=10 ** 9))
        self.assertEqual(self.commit("dict_add", b"number", session.id(1), integer=1)["sum"], {"integer": 1})
        steps = [{"part": self.part, "dict_put": {"key": key, "value": {"integer": 1}, "if_absent": True}} for key in KEYS[:100]]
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
        self.assertEqual(self.connection.call("execute_steps", items={"steps": [{**step, "part": queue}]})["status"], "FAILED_PRECONDITION")
        self.assertEqual(self.scan(), {b"key": VALUE})

    def test_the_generation_never_wraps_around(self) -> None:
        self.open()
        self.call_ok("write", address=self.part["address"] + 32, data=(2 ** 32 - 8).to_bytes(4, "little"))
        self.clear()
        self.put_many({b"key": VALUE})
        self.assertEqual(self.connection.call("execute_steps", items={"steps": [{"part": self.part, "dict_clear": {}}]})["status"], "OUT_OF_RANGE")
        self.assertEqual(self.scan(), {b"key": VALUE})


if __name__ == "__main__":
    case.main()
