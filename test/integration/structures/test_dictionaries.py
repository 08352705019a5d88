#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Dictionaries at the protocol level: every step, refusals, exactly-once execution, and server kills."""

from __future__ import annotations

import json
import os
import unittest
from typing import Any
from unittest import mock

from lib import case, txn, wire
from lib.dictionaries import ABSENT, FULL, KIB, MIB, PRESENT, RANGE, STALE, TYPE, VERSION, DictionaryTestCase
from lib.grid import Grid
from lib.waiting import wait_until


class Steps(DictionaryTestCase):
    def test_client_statistics_count_dictionary_traffic(self) -> None:
        self.open()
        self.commit("dict_put", b"key", value={"text": b"x" * 1000})
        self.commit("dict_add", b"number", integer=1)
        self.get(b"key")
        self.scan()
        address = f"127.0.0.1:{self.connection.socket.getsockname()[1]}"
        (found,) = [
            client["total"]
            for client in json.loads(self.grid.mcomp("--json", "clients").stdout)
            if client["address"] == address
        ]
        self.assertEqual((found["writes"], found["written_bytes"], found["reads"]), (2, 1011, 2))
        self.assertGreater(found["read_bytes"], 2000)

    def test_each_step(self) -> None:
        self.open()
        self.assertIsNone(self.get(b"ana"))
        for value in (
            {"data": b"\0\1"},
            {"text": b"hi"},
            {"integer": -5},
            {"real": 1.5},
            {"json": b"[1]"},
            {"data": b""},
            {"data": b"x" * 4000},
        ):
            self.commit("dict_put", b"ana", value=value)
            self.assertEqual(self.get(b"ana"), value)
        version = self.commit("dict_put", b"ana", value={"integer": 7})["version"]
        self.assertEqual(self.refusal("dict_put", b"ana", value={"integer": 8}, if_absent=True), PRESENT)
        self.assertEqual(self.refusal("dict_put", b"bo", value={"integer": 8}, if_present=True), ABSENT)
        self.assertEqual(self.refusal("dict_put", b"ana", value={"integer": 8}, if_version=version - 1), VERSION)
        self.commit("dict_check", b"ana", if_version=version)
        self.assertEqual(self.refusal("dict_check", b"ana"), PRESENT)
        self.assertEqual(self.commit("dict_add", b"ana", integer=-10)["sum"], {"integer": -3})
        for delta, total in (
            ({"integer": 10}, {"integer": 10}),
            ({"real": 0.5}, {"real": 10.5}),
            ({"integer": 1}, {"real": 11.5}),
        ):
            self.assertEqual(self.commit("dict_add", b"most", **delta)["sum"], total)
        self.assertEqual(self.refusal("dict_add", b"most", integer=2**53 + 1), TYPE)
        self.commit("dict_put", b"most", value={"integer": 2**63 - 1})
        self.assertEqual(self.refusal("dict_add", b"most", integer=1), RANGE)
        renewed = self.commit("dict_renew", b"ana", expire_ms=10**9)["entry"]
        self.assertEqual((renewed["value"], renewed["left_ms"]), ({"integer": -3}, 10**9))
        removed = self.commit("dict_remove", b"ana", want_before=True)
        self.assertEqual((removed["found"], removed["entry"]["value"]), (True, {"integer": -3}))
        self.assertFalse(self.commit("dict_remove", b"ana")["found"])
        allowed = [self.commit("dict_allow", b"addr", count=1, limit=3, period_ms=10**9)["allowance"] for _ in range(4)]
        self.assertEqual(
            [(one["allowed"], one["left"]) for one in allowed], [(True, 2), (True, 1), (True, 0), (False, 0)]
        )
        self.assertEqual(set(self.scan()), {b"most", b"addr"})

    def test_put_that_keeps_the_expiry(self) -> None:
        def left_hours() -> int:
            return round(int(self.call_ok("dict_get", part=self.part, key=b"ana")["entry"]["left_ms"]) / 3600000)

        self.open()
        self.commit("dict_put_keep_expiry", b"ana", value={"integer": 1}, expire_ms=100 * 3600000)
        for value in {"integer": 2}, {"data": bytes(300)}, {"data": bytes(9000)}:
            self.commit("dict_put_keep_expiry", b"ana", value=value, expire_ms=1)
            self.assertEqual((self.get(b"ana"), left_hours()), (value, 100))
        self.assertEqual(self.refusal("dict_put_keep_expiry", b"ana", value={"integer": 3}, if_version=1), VERSION)
        self.commit("dict_renew", b"ana")
        self.assertEqual(
            self.commit("dict_put_keep_expiry", b"ana", value={"integer": 3}, expire_ms=1, want_before=True)["entry"][
                "value"
            ],
            value,
        )
        self.assertEqual(self.call_ok("dict_get", part=self.part, key=b"ana")["entry"]["left_ms"], 0)

    def test_add_if_present(self) -> None:
        self.open()
        self.assertEqual(self.refusal("dict_add_if_present", b"n", integer=1), ABSENT)
        self.commit("dict_put", b"n", value={"integer": 5})
        self.assertEqual(self.commit("dict_add_if_present", b"n", integer=2)["sum"], {"integer": 7})
        self.commit("dict_renew", b"n", expire_ms=1)
        wait_until(lambda: self.get(b"n") is None)
        self.assertEqual(self.refusal("dict_add_if_present", b"n", integer=1), ABSENT)

    def test_peek_counts_nothing(self) -> None:
        def peek(key: bytes, count: int) -> tuple[bool, int, bool]:
            found = self.call_ok(
                "dict_peek",
                part=self.part,
                allow={"key": key, "count": count, **limit},
                strict=key == b"dict_allow_strict",
            )
            return found["allowed"], found["left"], found["retry_after_ms"] > 0

        self.open()
        limit = {"limit": 3, "period_ms": 10**9}
        for kind in "dict_allow", "dict_allow_strict":
            key = kind.encode()
            self.assertEqual((peek(key, 1), peek(key, 3), self.get(key)), ((True, 3, False), (True, 3, False), None))
            self.commit(kind, key, count=2, **limit)
            self.assertEqual(
                [peek(key, count) for count in (1, 1, 2)], [(True, 1, False), (True, 1, False), (False, 1, True)]
            )
        self.commit("dict_put", b"text", value={"text": b"x"})
        for allow, status in (
            ({"key": b"text", "count": 1, **limit}, "FAILED_PRECONDITION"),
            ({"key": b"x", "count": 4, **limit}, "INVALID_ARGUMENT"),
        ):
            self.assertEqual(self.connection.call("dict_peek", part=self.part, allow=allow)["status"], status)
        self.assertEqual(self.connection.call("dict_peek", part=self.part)["status"], "INVALID_ARGUMENT")

    def test_prefix_scan_reads_many_blocks_in_each_request(self) -> None:
        self.open(12 * MIB, segment_size=16 * MIB)
        self.put_many({b"other:%d" % number: {"data": bytes(2000)} for number in range(3000)})
        wanted: dict[bytes, Any] = {b"user:%d" % number: {"integer": number} for number in range(50)} | {
            b"user:": {"integer": 0}
        }
        self.put_many(wanted | {b"user": {"integer": 0}})
        for has_long_values in False, True:
            if has_long_values:
                wanted[b"user:long"] = {"data": bytes(9000)}
                self.commit("dict_put", b"user:long", value=wanted[b"user:long"])
            self.assertEqual(self.scan(b"user:"), wanted)
            cursors = [self.call_ok("dict_scan", part=self.part, prefix=b"none")["next"]]
            while cursors[-1]:
                cursors.append(
                    self.call_ok("dict_scan", part=self.part, prefix=b"none", **{"from": cursors[-1]})["next"]
                )
            self.assertIn(len(cursors), range(2, 6), "over 90 blocks, and each request is bounded")

    def test_entry_expires(self) -> None:
        self.open()
        self.commit("dict_put", b"ana", value={"integer": 7}, expire_ms=1)
        while self.get(b"ana"):  # expiry follows the node's clock
            pass
        self.assertEqual(self.scan(), {})
        self.assertEqual(self.commit("dict_add", b"ana", integer=1)["sum"], {"integer": 1})

    def test_counts_leave_out_expired_entries(self) -> None:
        def counts() -> tuple[int, int]:
            state = self.open_part(count=True)["dict"]
            return state["entries"], state["used_bytes"]

        self.open()
        self.commit("dict_put", b"stays", value={"integer": 7})
        self.commit("dict_put", b"ends later", value={"data": bytes(9000)}, expire_ms=10**9)
        before = counts()
        for number, length in enumerate((0, 100, 4001, 7808, 100000)):
            self.commit("dict_put", b"%d" % number, value={"data": bytes(length)}, expire_ms=1)
        self.commit("dict_allow_strict", b"address", count=1, limit=3, period_ms=1)
        wait_until(lambda: len(self.scan()) == 2)
        self.assertEqual(counts(), before)

    def test_a_strict_limiter_survives_a_kill_and_locks_out_older_servers(self) -> None:
        def allow() -> Any:
            return self.commit("dict_allow_strict", b"address", count=1, limit=300, period_ms=10**9)["allowance"]

        self.open()
        self.assertEqual([allow()["left"] for _ in range(300)], list(range(299, -1, -1)))
        self.grid.kill()
        self.grid.restart()
        self.connect()
        self.assertGreater(allow()["retry_after_ms"], 0.9e9)
        self.assertEqual(list(self.scan()[b"address"]), ["limited_until"])
        self.commit("dict_put", b"long", value={"data": bytes(9000)})
        self.assertEqual(
            self.call_ok("read", address=self.part["address"] + 12, length=4)["data"],
            b"\3\0\0\0",
            "the features that a server must know",
        )

    def test_each_strict_step_of_a_transaction_sees_those_before_it(self) -> None:
        self.open()
        step = {
            "part": self.part,
            "dict_allow_strict": {"key": b"address", "count": 1, "limit": 60, "period_ms": 10**9},
        }
        results = self.call_ok("execute_steps", items={"steps": [step] * 100})["steps"]
        self.assertEqual([bool(result["allowance"]["allowed"]) for result in results], [True] * 60 + [False] * 40)

    def test_repeated_step_gets_its_first_result(self) -> None:
        self.open()
        session = txn.Session(self.connection)
        self.assertEqual(
            [self.commit("dict_add", b"n", session.id(1), integer=5)["sum"] for _ in range(2)], [{"integer": 5}] * 2
        )
        self.commit("dict_put", b"ana", session.id(1, lane=1), value={"text": b"x" * 4000})
        first = self.commit("dict_remove", b"ana", session.id(2, lane=1), want_before=True)
        self.assertEqual(first["entry"]["value"], {"text": b"x" * 4000})
        self.assertEqual(self.commit("dict_remove", b"ana", session.id(2, lane=1), want_before=True), first)
        refused = self.step("dict_check", b"n", session.id(2))
        self.commit("dict_remove", b"n")
        self.assertEqual(self.step("dict_check", b"n", session.id(2)), refused)
        self.assertEqual(refused["refusal"], PRESENT)
        self.assertEqual(self.step("dict_add", b"n", session.id(1), integer=5)["outcome"], STALE)
        resolved = self.connection.call("resolve", id=session.id(2, lane=1), want_answer=True)["transaction"]["answer"]
        length, at = wire.take_varint(resolved, 0)
        self.assertEqual(wire.decode("StepResult", resolved[at : at + length]), first)

    def test_step_counts_once_across_server_kills(self) -> None:
        self.open()
        session = txn.Session(self.connection)
        for sequence in range(1, 1001):
            add = {
                "id": session.id(sequence),
                "items": {"steps": [{"part": self.part, "dict_add": {"key": b"n", "integer": 1}}]},
            }
            if sequence % 100 == 0:  # kill the server before the response, then resend the step
                self.connection.send("execute_steps", **add)
                self.grid.kill(0)
                self.grid.start(0)
                self.connect()
                add = txn.resend_after_kill(self.connection, add)
            self.assertEqual(self.commit("dict_add", b"n", add["id"], integer=1)["sum"], {"integer": sequence})
            self.commit("dict_put", b"%d" % sequence, value={"data": bytes(500)})
        self.assertEqual(len(self.scan()), 1001)


class Capacity(DictionaryTestCase):
    def test_full_dictionary_refuses_and_full_cache_evicts(self) -> None:
        for cache in (False, True):
            with self.subTest(cache=cache):
                self.open(cache=cache)
                refused = 0
                for number in range(2000):
                    result = self.step("dict_put", b"%d" % number, value={"data": bytes(1000)})
                    refused += result["refusal"] == FULL
                state = self.open_part(cache, count=True)["dict"]
                self.assertEqual(state["entries"], len(self.scan()))
                self.assertGreater(state["used_bytes"], state["room_bytes"] * 3 // 4)
                self.assertEqual((refused > 0, state["dropped"] > 0), (not cache, cache))
                self.assertEqual(state["entries"] + state["dropped"] + refused, 2000)
                self.assertEqual(self.get(b"1999") is None, not cache)


class Rights(unittest.TestCase):
    def test_the_rights_that_the_manual_names_are_enough(self) -> None:
        grid = self.enterContext(Grid(nodes=1, segment_size=16 * MIB, tls=True, start=False))
        readable = f'read = "0..4MiB, {16 * MIB - 256 * KIB}..16MiB"'
        grid.write_config(**{'user "reader"': readable, 'user "writer"': f'{readable}  write = "0..4MiB"'})
        users = {name: grid.authorities[grid.name].user(name).environment() for name in ("reader", "writer")}
        grid.start()
        changes = [("dict", "put", "one", "a", "1"), ("jobs", "put", "one", "1"), ("log", "append", "one", "1")]
        for index, change in enumerate(changes):
            grid.mcomp("region", "create", f"{change[0]}/one", "1MiB", "--at", index * MIB)
            grid.mcomp(*change)
        with mock.patch.dict(os.environ, users["writer"]):
            for change in changes:
                grid.mcomp(*change)
        with mock.patch.dict(os.environ, users["reader"]), wire.Connection(grid.port(0), tls=True) as connection:
            for index, change in enumerate(changes):
                kind = change[0]
                grid.mcomp(kind, "list", "one")
                self.assertIn(b"may not write", grid.mcomp(*change, check=False).stderr)
                # clients always request creation if it is missing
                for address, status in (index * MIB, "OK"), (3 * MIB, "PERMISSION_DENIED"):
                    self.assertEqual(
                        connection.call("open_part", part={"address": address, "length": MIB}, **{kind: {}})["status"],
                        status,
                        kind,
                    )


class InvalidRequests(DictionaryTestCase):
    def status(self, operation: str, **fields: Any) -> str:
        response = self.connection.call(operation, **fields)
        found: str = response["status"]
        if found != "OK":
            self.assertGreater(len(response["message"]), 20)
        return found

    def test_bad_requests(self) -> None:
        self.open()
        part = self.part
        put = {"part": part, "dict_put": {"key": b"x", "value": {"integer": 1}}}

        def steps(*some: dict[str, Any], **more: Any) -> str:
            return self.status("execute_steps", items={"steps": list(some), **more})

        self.assertEqual(steps(), "INVALID_ARGUMENT")
        self.assertEqual(steps({"part": part}), "UNIMPLEMENTED")
        self.assertEqual(self.status("execute", items={"steps": [put]}), "INVALID_ARGUMENT")
        for bad in (
            {"key": b"", "value": {"integer": 1}},
            {"key": b"k" * 1025, "value": {"integer": 1}},
            {"key": b"x"},
            {"key": b"x", "value": {}},
            {"key": b"x", "value": {"data": bytes(4 * MIB - 4095)}},
            {"key": b"x", "value": {"limited_until": 1}},
            {"key": b"x", "value": {"integer": 1}, "expire_ms": 1 << 43},
        ):
            self.assertEqual(steps({"part": part, "dict_put": bad}), "INVALID_ARGUMENT", bad)
        for allow in (
            {"count": 0, "limit": 1, "period_ms": 1},
            {"count": 2, "limit": 1, "period_ms": 1},
            {"count": 1, "limit": 1},
        ):
            for kind in "dict_allow", "dict_allow_strict":
                self.assertEqual(steps({"part": part, kind: {"key": b"x", **allow}}), "INVALID_ARGUMENT", allow)
        for length in 1, 64:
            self.assertEqual(
                self.status("dict_get", part={"address": 4 * MIB - length, "length": length}, key=b"x"),
                "INVALID_ARGUMENT",
            )
        self.assertEqual(self.status("dict_get", part={**part, "id": 1}, key=b"x"), "NOT_FOUND")
        self.assertEqual(self.status("dict_get", part={**part, "address": 2 * MIB}, key=b"x"), "NOT_FOUND")
        self.assertEqual(self.status("dict_get", key=b"x"), "INVALID_ARGUMENT")
        self.assertEqual(self.status("dict_get", part={"address": 5 * MIB, "length": MIB}, key=b"x"), "OUT_OF_RANGE")
        self.assertEqual(self.status("dict_scan", part=part, **{"from": 1 << 30}), "INVALID_ARGUMENT")
        self.assertEqual(self.status("open_part", part=part, dict={"cache": True}), "FAILED_PRECONDITION")
        self.assertEqual(
            self.status("open_part", part={"address": 2 * MIB, "length": 4096}, dict={}), "INVALID_ARGUMENT"
        )
        self.assertEqual(self.status("open_part", part={"address": 2 * MIB, "length": MIB}), "NOT_FOUND")
        self.connection.call("write", address=2 * MIB, data=b"something else")
        self.assertEqual(
            self.status("open_part", part={"address": 2 * MIB, "length": MIB}, dict={}), "FAILED_PRECONDITION"
        )

    def test_parts_of_one_dictionary(self) -> None:
        self.open()
        first, later = {"address": 2 * MIB, "length": MIB}, {"address": 3 * MIB, "length": 64 * KIB * 15}
        created = self.call_ok("open_part", part=first, dict={"parts": 3})
        self.assertEqual(created["dict"]["options"].get("parts"), 3)
        self.assertEqual(self.call_ok("open_part", part=first, dict={"parts": 5}), created, "the first one decides")
        self.assertEqual(self.status("open_part", part={**later, "id": created["id"]}), "NOT_FOUND")
        for _ in range(2):
            self.assertEqual(
                self.call_ok("open_part", part={**later, "id": created["id"]}, dict={})["id"], created["id"]
            )
        self.assertEqual(self.status("open_part", part={**later, "id": created["id"] ^ 1}, dict={}), "NOT_FOUND")
        self.assertEqual(self.call_ok("open_part", part=later)["id"], created["id"])
        self.assertEqual(self.status("open_part", part=later, dict={"parts": 257}), "INVALID_ARGUMENT")

    def test_overwritten_bytes_are_reported_as_data_loss(self) -> None:
        self.open()
        for number in range(500):
            self.commit("dict_put", b"%d" % number, value={"integer": number})
        beyond = self.connection.call("read", address=64 * KIB + MIB, length=MIB)["read"]["data"]
        for location, data in (
            (4096, b"\xff" * 32768),
            (64 * KIB, b"\xff" * 64),
            (128 * KIB + 64, b"\x84\0" * 1024),
            (36, b"\xff" * 28),
        ):
            self.connection.call("write", address=self.part["address"] + location, data=data)
            seen = {self.status("dict_get", part=self.part, key=b"%d" % number) for number in range(100)}
            seen |= {
                self.status(
                    "execute_steps",
                    items={
                        "steps": [{"part": self.part, "dict_put": {"key": b"%d" % number, "value": {"integer": 1}}}]
                    },
                )
                for number in range(100)
            }
            self.assertIn("DATA_LOSS", seen)
            self.assertLessEqual(seen, {"OK", "DATA_LOSS"})
        self.assertEqual(self.status("dict_scan", part=self.part), "DATA_LOSS")
        self.assertEqual(self.connection.call("read", address=64 * KIB + MIB, length=MIB)["read"]["data"], beyond)


if __name__ == "__main__":
    case.main()
