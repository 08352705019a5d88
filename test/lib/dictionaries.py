# SPDX-License-Identifier: Apache-2.0
"""Base class for tests of dictionaries at the protocol level."""

from __future__ import annotations

import unittest
from typing import Any

from lib import wire
from lib.grid import Grid

KIB, MIB = 1 << 10, 1 << 20
COMMITTED, ABORTED, STALE = 1, 3, 5
PRESENT, ABSENT, VERSION, FULL, TYPE, RANGE = 1, 2, 3, 4, 7, 8


class DictionaryTestCase(unittest.TestCase):
    def open(self, length: int = MIB, cache: bool = False, segment_size: int = 4 * MIB, **options: Any) -> None:
        self.open_on(Grid(nodes=1, segment_size=segment_size, **options), length, cache)

    def open_on(self, grid: Grid, length: int = MIB, cache: bool = False) -> None:
        """Starts a grid that has not been entered yet, and creates the dictionary on its first node."""
        self.grid = self.enterContext(grid)
        self.part: dict[str, int] = {"address": 64 * KIB, "length": length}
        self.connect()
        self.part["id"] = self.open_part(cache)["id"]

    def connect(self) -> None:
        self.connection = self.enterContext(wire.Connection(self.grid.port(0)))

    def open_part(self, cache: bool = False, **more: Any) -> dict[str, Any]:
        return self.call_ok("open_part", part=self.part, dict={"cache": cache}, **more)

    def call_ok(self, operation: str, **fields: Any) -> dict[str, Any]:
        response = self.connection.call(operation, **fields)
        self.assertEqual(response["status"], "OK", response)
        result: dict[str, Any] = response[operation if operation in response else "transaction"]
        return result

    def step(self, kind: str, key: bytes, txn_id: Any = None, **fields: Any) -> dict[str, Any]:
        """Runs a transaction with one step and returns its result."""
        return self.call_ok(
            "execute_steps",
            **({"id": txn_id} if txn_id else {}),
            items={"steps": [{"part": self.part, kind: {"key": key, **fields}}]},
        )

    def commit(self, kind: str, key: bytes, txn_id: Any = None, **fields: Any) -> dict[str, Any]:
        result = self.step(kind, key, txn_id, **fields)
        self.assertEqual(result["outcome"], COMMITTED, result)
        found: dict[str, Any] = result["steps"][0]
        return found

    def refusal(self, kind: str, key: bytes, **fields: Any) -> int:
        result = self.step(kind, key, **fields)
        self.assertEqual((result["outcome"], result["reason"], result["steps"]), (ABORTED, 2, []))
        found: int = result["refusal"]
        return found

    def get(self, key: bytes) -> Any:
        entry = self.call_ok("dict_get", part=self.part, key=key).get("entry")
        return entry and entry["value"]

    def get_many(self, keys: list[bytes]) -> list[Any]:
        """Returns the value of each key, or None. Sends the remaining keys again if the node stops early."""
        values: list[Any] = []
        while len(values) < len(keys):
            entries = self.call_ok("dict_get_many", part=self.part, keys=keys[len(values) :][:1024])["entries"]
            self.assertTrue(entries)
            values += [entry.get("value") for entry in entries]
        return values

    def put_many(self, items: dict[bytes, Any], **fields: Any) -> int:
        """Stores all items, and returns how many keys existed."""
        return self.change_many(
            "dict_put_many", "items", [{"key": key, "value": value} for key, value in items.items()], **fields
        )

    def remove_many(self, keys: list[bytes]) -> int:
        return self.change_many("dict_remove_many", "keys", keys)

    def change_many(self, operation: str, name: str, elements: list[Any], **fields: Any) -> int:
        done = found = 0
        while done < len(elements):
            result = self.call_ok(operation, part=self.part, **{name: elements[done : done + 1024]}, **fields)
            self.assertFalse(result["needs_step"])
            done, found = done + result["done"], found + result["found"]
        return found

    def clear(self, txn_id: Any = None) -> None:
        result = self.call_ok(
            "execute_steps",
            **({"id": txn_id} if txn_id else {}),
            items={"steps": [{"part": self.part, "dict_clear": {}}]},
        )
        self.assertEqual(result["outcome"], COMMITTED, result)

    def scan(self, prefix: bytes = b"") -> dict[bytes, Any]:
        found: list[Any] = []
        result = self.call_ok("dict_scan", part=self.part, prefix=prefix)
        found += result["entries"]
        while result["next"]:
            result = self.call_ok("dict_scan", part=self.part, prefix=prefix, **{"from": result["next"]})
            found += result["entries"]
        keys = [entry["key"] for entry in found]
        self.assertEqual(len(keys), len(set(keys)))
        return {entry["key"]: entry["value"] for entry in found}
