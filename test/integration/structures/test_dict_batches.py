#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""DictGetMany, DictPutMany and DictRemoveMany at the protocol level."""

from __future__ import annotations

import random
from typing import Any

from lib import case
from lib.dictionaries import FULL, KIB, MIB, DictionaryTestCase
from lib.waiting import wait_until

VALUES: list[dict[str, Any]] = [
    {"data": b"\0\1"},
    {"text": b"hi"},
    {"integer": -(2**63)},
    {"integer": 0},
    {"real": 1.5},
    {"json": b"[1]"},
    {"data": b""},
    {"data": b"x" * 4000},
]


def items(keys: list[bytes], value: Any) -> list[dict[str, Any]]:
    return [{"key": key, "value": value} for key in keys]


def numbered(count: int) -> list[bytes]:
    return [b"key:%d" % number for number in range(count)]


class Batches(DictionaryTestCase):
    def test_random_batches_match_a_model(self) -> None:
        self.open(3 * MIB)
        generator, model, keys = random.Random(1), {}, numbered(2500)
        for _ in range(30):
            some = generator.choices(keys, k=generator.choice([1, 31, 32, 33, 100, 1024]))
            found = 0
            if generator.random() < 0.7:
                elements = [{"key": key, "value": generator.choice(VALUES)} for key in some]
                for element in elements:
                    found += element["key"] in model
                    model[element["key"]] = element["value"]
                self.assertEqual(self.change_many("dict_put_many", "items", elements), found)
            else:
                self.assertEqual(self.remove_many(some), sum(model.pop(key, None) is not None for key in some))
            some = generator.choices(keys, k=len(some))
            self.assertEqual(self.get_many(some), [model.get(key) for key in some])
        self.assertEqual(self.scan(), model)

    def test_entries_equal_those_of_single_gets(self) -> None:
        self.open()
        keys = numbered(len(VALUES))
        self.put_many(dict(zip(keys, VALUES)), expire_ms=10**9)
        self.commit("dict_put", b"long", value={"text": b"y" * 9000})
        self.commit("dict_allow", b"limiter", count=1, limit=2, period_ms=10**9)
        keys += [b"long", b"missing", b"limiter"]
        entries = self.call_ok("dict_get_many", part=self.part, keys=keys)["entries"]
        self.assertEqual(len(entries), len(keys))
        for key, entry in zip(keys, entries):
            single = self.call_ok("dict_get", part=self.part, key=key).get(
                "entry", {"key": b"", "version": 0, "left_ms": 0}
            )
            self.assertAlmostEqual(entry.pop("left_ms"), single.pop("left_ms"), delta=10**6)
            self.assertEqual(entry, single)

    def test_entries_expire(self) -> None:
        self.open()
        keys = numbered(50)
        self.put_many(dict.fromkeys(keys, VALUES[0]), expire_ms=1)
        wait_until(lambda: self.get_many(keys) == [None] * 50)
        self.assertEqual((self.open_part(count=True)["dict"]["entries"], self.remove_many(keys)), (0, 0))

    def test_a_response_is_limited_only_by_max_message(self) -> None:
        self.open(3 * MIB, server=f"max_message = {MIB}")
        self.commit("dict_put", b"long", value={"data": b"y" * 400000})
        self.put_many({b"short": {"data": b"x" * 4000}})
        for keys, count in ([b"short"] * 200, 200), ([b"short", b"long"] * 3, 5), ([b"short"] * 1024, 260):
            entries = self.call_ok("dict_get_many", part=self.part, keys=keys)["entries"]
            self.assertAlmostEqual(len(entries), count, delta=count // 250)
            self.assertEqual(
                [entry["value"] for entry in entries[-2:]], [self.get(key) for key in keys[: len(entries)][-2:]]
            )

    def test_long_values_match_a_model(self) -> None:
        self.open(3 * MIB)
        generator, model, keys = random.Random(2), {}, numbered(20)
        for _ in range(40):
            lengths = [0, 4001, 2 * 3904, generator.randrange(16350, 16400), generator.randrange(90000)]
            some = {key: {"data": generator.randbytes(generator.choice(lengths))} for key in generator.sample(keys, 9)}
            self.assertEqual(self.put_many(some), len(some.keys() & model.keys()))
            model.update(some)
            self.assertEqual(self.get_many(keys * 5), [model.get(key) for key in keys * 5])
            self.assertEqual({key: self.get(key) for key in some}, some)
        self.assertEqual(self.remove_many(keys), len(model))
        self.assertEqual(self.open_part(count=True)["dict"]["used_bytes"], 0)

    def test_a_long_value_that_does_not_fit_leaves_no_pieces(self) -> None:
        self.open()
        result = self.call_ok("dict_put_many", part=self.part, items=items(numbered(2), {"data": bytes(600000)}))
        self.assertEqual((result["done"], result["needs_step"]), (1, True))
        self.assertLess(self.open_part(count=True)["dict"]["used_bytes"], 610000)

    def test_the_pieces_of_replaced_long_values_are_freed(self) -> None:
        self.open()
        for key in b"replaced", b"removed":
            self.commit("dict_put", key, value={"data": bytes(100000)})
        self.assertEqual(self.put_many({b"first": VALUES[0], b"replaced": VALUES[0], b"last": VALUES[0]}), 1)
        self.assertEqual(self.remove_many([b"first", b"removed"]), 2)
        self.assertEqual(self.scan(), {b"replaced": VALUES[0], b"last": VALUES[0]})
        self.assertLess(self.open_part(count=True)["dict"]["used_bytes"], KIB)

    def test_a_full_part_asks_for_a_step(self) -> None:
        self.open()
        keys = numbered(400)
        result = self.call_ok("dict_put_many", part=self.part, items=items(keys[:250], VALUES[-1]))
        self.assertTrue(result["needs_step"])
        self.assertEqual(set(self.scan()), set(keys[: result["done"]]))
        self.assertGreater(result["done"], 100)
        self.assertEqual(self.refusal("dict_put", keys[result["done"]], value=VALUES[-1]), FULL)

    def test_a_cache_keeps_the_entries_that_batches_read(self) -> None:
        self.open(cache=True)
        hot, value = numbered(50), {"data": bytes(1000)}
        self.put_many(dict.fromkeys(hot, value))
        for batch in range(60):
            self.assertEqual(self.get_many(hot), [value] * 50)
            self.put_many({b"%d:%d" % (batch, number): value for number in range(40)})
        self.assertGreater(self.open_part(True, count=True)["dict"]["dropped"], 1000)

    def test_a_sealed_part_is_read_but_not_changed(self) -> None:
        self.open()
        self.put_many({b"key": VALUES[0]})
        self.call_ok("write", address=self.part["address"] + 56, data=b"a seal..")
        for operation, fields in (
            ("dict_put_many", {"items": items([b"key"], VALUES[1])}),
            ("dict_remove_many", {"keys": [b"key"]}),
        ):
            self.assertEqual(
                self.call_ok(operation, part=self.part, **fields), {"done": 0, "found": 0, "needs_step": True}
            )
        self.assertEqual(self.get_many([b"key"]), [VALUES[0]])

    def test_an_invalid_batch_changes_nothing(self) -> None:
        def status(operation: str, **fields: Any) -> str:
            found: str = self.connection.call(operation, **{"part": self.part, **fields})["status"]
            return found

        self.open()
        self.put_many({b"old": VALUES[0]})
        good = {"key": b"new", "value": VALUES[0]}
        for bad in (
            {"value": VALUES[0]},
            {"key": b"k"},
            {"key": b"k", "value": {"data": bytes(4 * MIB - 4095)}},
            {"key": b"k", "value": {"limited_until": 1}},
        ):
            self.assertEqual(status("dict_put_many", items=[good, bad]), "INVALID_ARGUMENT", bad)
        for fields in {"items": []}, {"items": [good] * 1025}, {"items": [good], "expire_ms": 1 << 43}:
            self.assertEqual(status("dict_put_many", **fields), "INVALID_ARGUMENT")
        for operation in "dict_get_many", "dict_remove_many":
            for keys in [], [b"old"] * 1025, [b"old", b""], [b"old", b"k" * 1025]:
                self.assertEqual(status(operation, keys=keys), "INVALID_ARGUMENT")
            self.assertEqual(status(operation, keys=[b"old"], part={**self.part, "id": 1}), "NOT_FOUND")
        self.assertEqual(self.scan(), {b"old": VALUES[0]})

    def test_overwritten_bytes_are_reported_as_data_loss(self) -> None:
        self.open()
        keys = numbered(100)
        for location, data in (
            (48, (64 * KIB - 8).to_bytes(8, "little")),
            (64 * KIB - 8, b"\xff" * MIB),
            (4096, b"\xff" * 32768),
        ):
            self.call_ok("write", address=self.part["address"] + location, data=data)
            responses = [
                self.connection.call("dict_put_many", part=self.part, items=items(keys, VALUES[-1])),
                self.connection.call("dict_get_many", part=self.part, keys=keys),
                self.connection.call("dict_remove_many", part=self.part, keys=keys),
            ]
            self.assertEqual(
                [response["status"] for response in responses], ["OK" if location == 48 else "DATA_LOSS"] * 3
            )


if __name__ == "__main__":
    case.main()
