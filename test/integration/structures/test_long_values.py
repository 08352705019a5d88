#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Values of more than 4,000 bytes: checked against a model, with server kills, in full dictionaries and caches, and
after stray writes."""

from __future__ import annotations

import concurrent.futures
import itertools
import os
import random
import struct
import threading
from typing import Any

from lib import case, txn, wire
from lib.dictionaries import ABORTED, ABSENT, COMMITTED, FULL, KIB, MIB, PRESENT, TYPE, VERSION, DictionaryTestCase
from lib.grid import Grid
from lib.pairs import Pairs
from lib.snapshots import directory, take
from lib.waiting import PATIENCE_S, wait_until

KEYS = [b"ana", b"bo", b"carl", b"dora", b"emil"]
LONGEST = MIB
STORED_LENGTH_AT = 4032


def random_value(rng: random.Random, max_bytes: int = 200 * KIB) -> dict[str, bytes]:
    length = rng.choice([rng.randrange(100), rng.randrange(3990, 4010), rng.randrange(max_bytes)])
    return {rng.choice(["data", "text", "json"]): rng.randbytes(16).hex().encode() * (length // 32 + 1)}


class LongValueTestCase(DictionaryTestCase):
    def usage(self, cache: bool = False) -> tuple[int, int]:
        state = self.open_part(cache, count=True)["dict"]
        return state["entries"], state["used_bytes"]


class Model(LongValueTestCase):
    def random_step(self, rng: random.Random, session: Any, sequence: int, model: dict[bytes, Any]) -> None:
        """Runs a random step and updates the model. The step may be resent, also after a kill of the server while it is
        in flight."""
        key, value = rng.choice(KEYS), random_value(rng)
        kind, fields = rng.choice(
            [
                ("dict_put", {"value": value}),
                ("dict_put", {"value": value, "want_before": True}),
                ("dict_put", {"value": value, "if_absent": True}),
                ("dict_put", {"value": value, "if_present": True}),
                ("dict_remove", {}),
                ("dict_remove", {"want_before": True}),
                ("dict_renew", {"expire_ms": 10**9}),
            ]
        )
        before = model.get(key)
        request = {"id": session.id(sequence), "items": {"steps": [{"part": self.part, kind: {"key": key, **fields}}]}}
        if rng.randrange(25) == 0:  # kill the server before the response
            self.connection.send("execute_steps", **request)
            if rng.randrange(2):
                self.connection.send("dict_get", part=self.part, key=key)
                self.connection.receive()
            self.grid.kill(0)
            self.grid.start(0)
            self.connect()
            self.assertIn(
                self.get(key), (before, None if kind == "dict_remove" else before if kind == "dict_renew" else value)
            )
            request = txn.resend_after_kill(self.connection, request)
        for _ in range(rng.choice([1, 1, 2])):
            result = self.step(kind, key, request["id"], **fields)
            refused = (
                PRESENT
                if fields.get("if_absent") and before
                else ABSENT
                if fields.get("if_present") and not before
                else 0
            )
            self.assertEqual((result["outcome"], result["refusal"]), (ABORTED if refused else COMMITTED, refused))
            if refused:
                continue
            found = result["steps"][0]
            self.assertEqual(found["found"], before is not None)
            if before and (fields.get("want_before") or kind == "dict_renew"):
                self.assertEqual(found["entry"]["value"], before)
        if kind == "dict_put" and not refused:
            model[key] = value
        elif kind == "dict_remove":
            model.pop(key, None)

    def test_random_steps_and_kills(self) -> None:
        self.open(length=2 * MIB)
        session = txn.Session(self.connection)
        for seed in range(int(os.environ.get("MCOMP_TEST_ROUNDS", "1"))):
            rng, model = random.Random(seed), {key: value for key, value in self.scan().items()}
            for sequence in range(seed * 400 + 1, seed * 400 + 401):
                with self.subTest(seed=seed, sequence=sequence):
                    self.random_step(rng, session, sequence, model)
                    key = rng.choice(KEYS)
                    self.assertEqual(self.get(key), model.get(key))
            self.assertEqual(self.scan(), model)
            self.assertEqual(self.usage()[0], len(model))
        for key in KEYS:
            self.commit("dict_remove", key)
        for number in range(3):  # this fits only if the pieces orphaned by the kills are reclaimed
            self.commit("dict_put", b"longest", value={"data": b"%d" % number * LONGEST}, if_absent=True)
            self.assertEqual(self.get(b"longest"), {"data": b"%d" % number * LONGEST})
            self.commit("dict_remove", b"longest")

    def test_conditions_and_numbers(self) -> None:
        self.open(length=2 * MIB)
        version = self.commit("dict_put", b"ana", value={"text": b"x" * 5000})["version"]
        self.assertEqual(self.refusal("dict_put", b"ana", value={"text": b"y" * 5000}, if_version=version + 1), VERSION)
        self.assertEqual(self.refusal("dict_add", b"ana", integer=1), TYPE)
        self.assertGreater(
            self.commit("dict_put", b"ana", value={"text": b"y" * 5000}, if_version=version)["version"], version
        )
        self.assertEqual(self.get(b"ana"), {"text": b"y" * 5000})
        self.assertEqual(self.refusal("dict_remove", b"ana", if_version=version), VERSION)
        self.commit("dict_put", b"ana", value={"integer": 5})
        self.assertEqual(self.commit("dict_add", b"ana", integer=1)["sum"], {"integer": 6})
        self.assertEqual(self.usage(), (1, 48))

    def test_several_steps_in_one_transaction(self) -> None:
        self.open(length=2 * MIB)
        session = txn.Session(self.connection)
        values = [{"data": b"%d" % number * 50000} for number in range(4)]
        self.commit("dict_put", b"ana", value=values[0])

        def put(key: bytes, number: int, **fields: Any) -> dict[str, Any]:
            return {"part": self.part, "dict_put": {"key": key, "value": values[number], **fields}}

        steps = [
            put(b"ana", 1, want_before=True),
            put(b"ana", 2, want_before=True),
            put(b"bo", 3),
            {"part": self.part, "dict_renew": {"key": b"bo"}},
        ]
        for _ in range(2):
            result = self.call_ok("execute_steps", id=session.id(1), items={"steps": steps})
            self.assertEqual(
                [one["entry"]["value"] for one in result["steps"] if "entry" in one], [values[0], values[1], values[3]]
            )
            self.assertEqual(self.scan(), {b"ana": values[2], b"bo": values[3]})
        used = self.usage()
        refused = self.call_ok(
            "execute_steps", id=session.id(2), items={"steps": [put(b"ana", 3), put(b"bo", 0, if_absent=True)]}
        )
        self.assertEqual((refused["refused_step"], refused["refusal"]), (1, PRESENT))
        self.assertEqual((self.scan(), self.usage()), ({b"ana": values[2], b"bo": values[3]}, used))

    def test_reader_never_sees_a_torn_value(self) -> None:
        self.open(length=2 * MIB)
        self.commit("dict_put", b"ana", value={"data": b"a" * 100000})
        finished = threading.Event()

        def write() -> None:
            with wire.Connection(self.grid.port(0)) as connection:
                for number in range(600):
                    value = {"data": b"%c" % (97 + number % 26) * (5000 + number * 997 % 150000)}
                    step = {"part": self.part, "dict_put": {"key": b"ana", "value": value}}
                    connection.call("execute_steps", items={"steps": [step]})
            finished.set()

        thread = threading.Thread(target=write)
        thread.start()
        while not finished.is_set():
            for data in (self.get(b"ana")["data"], self.scan()[b"ana"]["data"]):
                self.assertEqual(len(set(data)), 1)
        thread.join()


class Capacity(LongValueTestCase):
    def test_full_dictionary_keeps_its_entries(self) -> None:
        self.open(length=2 * MIB)
        model = {}
        for number in range(60):
            value = {"data": b"%c" % (48 + number) * 50000}
            result = self.step("dict_put", b"%d" % number, value=value)
            if result["outcome"] == COMMITTED:
                model[b"%d" % number] = value
            else:
                self.assertEqual(result["refusal"], FULL)
        self.assertLess(len(model), 60)
        self.assertEqual(self.refusal("dict_put", b"0", value={"data": b"y" * LONGEST}), FULL)
        self.assertEqual(self.refusal("dict_put", b"0", value={"data": b"y" * LONGEST}, if_absent=True), PRESENT)
        self.assertEqual(self.scan(), model)
        self.assertGreater(self.usage()[1], 3 * MIB // 2)
        for key in model:
            self.commit("dict_remove", key)
        self.assertEqual(self.usage(), (0, 0))

    def test_many_values_in_one_transaction(self) -> None:
        self.open(length=2 * MIB)
        values = {b"%d" % key: {"data": b"%03d" % key * 3000} for key in range(100)}
        steps = [{"part": self.part, "dict_put": {"key": key, "value": value}} for key, value in values.items()]
        self.assertEqual(self.call_ok("execute_steps", items={"steps": steps})["outcome"], COMMITTED)
        self.assertEqual(self.scan(), values)

    def test_transaction_whose_values_do_not_fit_changes_nothing(self) -> None:
        self.open(length=MIB)
        number = 0
        while self.step("dict_put", b"%d" % number, value={"data": bytes(5000)})["outcome"] == COMMITTED:
            number += 1
        found = self.scan()
        steps = [
            {"part": self.part, "dict_put": {"key": b"new %d" % key, "value": {"data": bytes(5000)}}}
            for key in range(100)
        ]
        for _ in range(2):
            result = self.call_ok("execute_steps", items={"steps": steps})
            self.assertEqual((result["outcome"], result["refusal"]), (ABORTED, FULL))
        self.assertEqual(self.scan(), found)

    def test_transaction_result_is_limited_to_max_message(self) -> None:
        self.open(server='max_message = "256KiB"')
        values = {b"%d" % key: {"data": b"%d" % key * 100000} for key in range(3)}
        for key, value in values.items():
            self.commit("dict_put", key, value=value)
        steps = [{"part": self.part, "dict_remove": {"key": key, "want_before": True}} for key in values]
        response = self.connection.call("execute_steps", items={"steps": steps})
        self.assertEqual(response["status"], "INVALID_ARGUMENT")
        self.assertIn("would return more than max_message", response["message"])
        self.assertEqual(self.scan(), values)
        result = self.call_ok("execute_steps", items={"steps": steps[:2]})
        self.assertEqual([one["entry"]["value"] for one in result["steps"]], [values[b"0"], values[b"1"]])

    def test_space_of_expired_values_is_reused(self) -> None:
        self.open(length=2 * MIB)
        for number in range(12):
            self.commit("dict_put", b"%d" % number, value={"data": b"%d" % number * 300000}, expire_ms=1)
            while self.get(b"%d" % number):  # expiry follows the node's clock
                pass
        self.assertEqual(self.scan(), {})

    def test_cache_evicts_values_completely(self) -> None:
        self.open(length=3 * MIB, cache=True)
        rng = random.Random(1)
        for number in range(400):
            value = {"data": b"%c" % (number % 256) * rng.choice([100, 3000, 20000, 60000, 200000])}
            self.commit("dict_put", b"%d" % number, value=value)
            self.assertEqual(self.get(b"%d" % number), value)
        found = self.scan()
        state = self.open_part(True, count=True)["dict"]
        self.assertEqual((state["entries"], state["entries"] + state["dropped"]), (len(found), 400))
        self.assertGreater(sum(len(value["data"]) for value in found.values()), 3 * MIB // 2)
        for key, value in found.items():
            self.assertEqual(set(value["data"]), {int(key) % 256})

    def test_long_values_fill_a_cache_evenly(self) -> None:
        self.open(length=3 * MIB, cache=True)
        for lengths, batch in ((8000,), 1), ((8000,), 20), ((20000, 50000), 1), ((100000,), 2):
            with self.subTest(lengths=lengths, batch=batch):
                self.recreate_cache(3 * MIB)
                count = 3 * MIB * 3 // 4 * len(lengths) // sum(lengths)
                values = {b"%d" % key: {"data": bytes(lengths[key % len(lengths)])} for key in range(count)}
                steps = [{"part": self.part, "dict_put": {"key": key, "value": value}} for key, value in values.items()]
                for first in range(0, count, batch):
                    self.call_ok("execute_steps", items={"steps": steps[first : first + batch]})
                self.assertEqual(values.keys() - self.scan().keys(), set())

    def recreate_cache(self, length: int) -> None:
        for offset in range(0, length, MIB):
            self.connection.call("write", address=self.part["address"] + offset, data=bytes(MIB))
        del self.part["id"]
        self.part["id"] = self.open_part(True)["id"]

    def count_hits(self, prefix: bytes, keys: int, length: int, gets: int = 1) -> int:
        """Gets each key `gets` times, and puts it when it is missing."""
        hits = 0
        for number in range(keys * gets):
            key = b"%s:%d" % (prefix, number // gets)
            if self.get(key):
                hits += 1
            else:
                self.commit("dict_put", key, value={"data": bytes(length)})
        return hits

    def check_cache_follows_new_keys(self, length: int) -> None:
        self.open(length=MIB, cache=True)
        capacity = MIB // length
        self.count_hits(b"old", capacity * 3 // 4, length, gets=2)
        self.count_hits(b"once", capacity, length)
        hits = [self.count_hits(b"new", capacity // 2, length) for _ in range(24)]
        self.assertGreater(hits[-1], capacity // 2 * 0.7, hits)

    def test_cache_replaces_short_values_that_are_no_longer_read(self) -> None:
        self.check_cache_follows_new_keys(3000)

    def test_cache_replaces_long_values_that_are_no_longer_read(self) -> None:
        self.check_cache_follows_new_keys(20000)

    def test_unread_long_values_do_not_displace_popular_ones(self) -> None:
        self.open(length=3 * MIB, cache=True)
        hits = []
        for number in range(30):
            hits.append(self.count_hits(b"popular", 6, 100000))
            self.count_hits(b"once%d" % number, 10, 100000)
        self.assertGreater(sum(hits[10:]), 20 * 6 * 0.8, hits)

    def test_only_a_new_cache_forgets_reads(self) -> None:
        self.open(length=MIB, cache=True)
        self.count_hits(b"dropped", 210, 3900, gets=2)
        self.recreate_cache(MIB)
        self.count_hits(b"popular", 30, 3900, gets=2)
        self.open_part(True)
        self.count_hits(b"once", MIB // 3900, 3900)
        self.assertEqual(self.count_hits(b"popular", 30, 3900), 30)

    def test_a_value_that_is_too_long_for_the_cache(self) -> None:
        self.open(length=MIB, cache=True)
        for key in b"a", b"b", b"c":
            self.commit("dict_put", key, value={"data": key * (MIB // 2)})
            self.assertEqual(self.get(key), {"data": key * (MIB // 2)})
        step = {"part": self.part, "dict_put": {"key": b"x", "value": {"data": bytes(MIB // 2 + 1)}}}
        response = self.connection.call("execute_steps", items={"steps": [step]})
        self.assertEqual(response["status"], "FAILED_PRECONDITION")
        self.assertIn("region grow", response["message"])

    def test_error_names_the_key_of_a_value_that_is_too_long(self) -> None:
        self.open(length=MIB, cache=True, server='max_message = "768KiB"')
        for length, status in (MIB // 2 + 1, "FAILED_PRECONDITION"), (765 * KIB, "INVALID_ARGUMENT"):
            for key, shown in (b"page:7", "page:7"), (b"\x1b\0\xff", r"\\x1b\\x00\\xff"), (b"k" * 1024, r"k+\.\.\."):
                steps = [
                    {"part": self.part, "dict_put": {"key": name, "value": {"data": bytes(size)}}}
                    for name, size in ((b"short", 1), (key, length))
                ]
                response = self.connection.call("execute_steps", items={"steps": steps})
                self.assertEqual(response["status"], status)
                self.assertRegex(response["message"], f'key "{shown}": .* {length} bytes')
        self.assertEqual(self.scan(), {})

    def test_value_must_fit_into_max_message(self) -> None:
        self.open(server='max_message = "256KiB"')
        step = {"part": self.part, "dict_put": {"key": b"x", "value": {"data": bytes(253 * KIB)}}}
        response = self.connection.call("execute_steps", items={"steps": [step]})
        self.assertEqual(response["status"], "INVALID_ARGUMENT")
        self.assertIn("max_message", response["message"])
        longest = {"data": b"x" * 252 * KIB}
        self.commit("dict_put", b"x", value=longest)
        self.commit("dict_put", b"y", value=longest)
        self.assertEqual(self.commit("dict_remove", b"x", want_before=True)["entry"]["value"], longest)
        self.assertEqual(self.scan(), {b"y": longest})


class QuickEvictions(LongValueTestCase):
    """A full cache evicts most long values without searching their block. That must not change which ones it loses."""

    LENGTH, CAPACITY = 8000, 120

    def setUp(self) -> None:
        self.open(cache=True, server="io_threads = 2")
        self.numbers = itertools.count()
        self.put(3 * self.CAPACITY)

    def put(self, count: int, **fields: Any) -> list[bytes]:
        keys = [b"%d" % number for number in itertools.islice(self.numbers, count)]
        for key in keys:
            self.commit("dict_put", key, value={"data": bytes(self.LENGTH)}, **fields)
        return keys

    def count_evictions(self) -> int:
        evictions: int = self.open_part(True, count=True)["dict"]["dropped"]
        return evictions

    def wait_until_expired(self, key: bytes) -> None:
        wait_until(lambda: not self.scan(key), PATIENCE_S, "the expiry")

    def test_expired_values_go_first(self) -> None:
        for _ in range(self.CAPACITY):
            self.wait_until_expired(*self.put(1, expire_ms=1))
        self.assertGreater(len(self.scan()), self.CAPACITY * 0.6)

    def test_values_that_expire_by_renewal_are_found_by_the_next_search(self) -> None:
        for _ in range(4 * self.CAPACITY):
            (key,) = self.put(1)
            self.commit("dict_renew", key, expire_ms=1)
        self.wait_until_expired(key)
        evictions = self.count_evictions()
        self.put(self.CAPACITY // 2)
        self.assertLess(self.count_evictions() - evictions, self.CAPACITY // 4)

    def test_a_cleared_cache_evicts_nothing(self) -> None:
        evictions = self.count_evictions()
        self.clear()
        keys = self.put(self.CAPACITY // 2)
        self.assertEqual((set(self.scan()), self.count_evictions()), (set(keys), evictions))

    def test_a_cache_that_has_grown_evicts_nothing(self) -> None:
        address, evictions = self.part["address"], self.count_evictions()
        self.connection.call("write", address=address + STORED_LENGTH_AT, data=struct.pack("<QQ", address, 2 * MIB))
        steps = [
            {"part": self.part, "dict_put": {"key": b"new%d" % number, "value": {"data": bytes(self.LENGTH)}}}
            for number in range(self.CAPACITY // 2)
        ]
        statuses = {self.connection.call("execute_steps", items={"steps": [step]})["status"] for step in steps}
        self.assertIn("NOT_FOUND", statuses)
        self.assertEqual(self.count_evictions(), evictions)

    def test_concurrent_evictions_leave_every_value_complete(self) -> None:
        def value_of(key: bytes) -> dict[str, bytes]:
            rng = random.Random(key)
            return {"data": rng.randbytes(rng.choice([50, 4001, 8000, 8000, 11000, 70000]))}

        def write_and_read(seed: int) -> None:
            rng = random.Random(seed)
            with wire.Connection(self.grid.port(0)) as connection:
                for _ in range(case.scale(1000)):
                    *keys, read_key = (b"key%d" % rng.randrange(200) for _ in range(4))
                    steps = [{"part": self.part, "dict_put": {"key": key, "value": value_of(key)}} for key in keys]
                    self.assertEqual(connection.call("execute_steps", items={"steps": steps})["status"], "OK")
                    entry = connection.call("dict_get", part=self.part, key=read_key)["dict_get"].get("entry")
                    self.assertTrue(not entry or entry["value"] == value_of(read_key), read_key)

        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            list(pool.map(write_and_read, range(4)))
        found = self.scan(b"key")
        self.assertGreater(len(found), 10)
        self.assertEqual([key for key, value in found.items() if value != value_of(key)], [])


class Jobs(LongValueTestCase):
    def job_step(self, kind: str, txn_id: Any = None, wait_ms: int = 0, **fields: Any) -> dict[str, Any]:
        """Runs a step that must commit, and returns its result."""
        result = self.call_ok(
            "execute_steps",
            **({"id": txn_id} if txn_id else {}),
            wait_ms=wait_ms,
            items={"steps": [{"part": self.part, kind: fields}]},
        )
        self.assertEqual(result["outcome"], COMMITTED, result)
        found: dict[str, Any] = result["steps"][0]
        return found

    def test_long_jobs(self) -> None:
        self.open(length=2 * MIB)
        self.connection.call("write", address=self.part["address"], data=bytes(64))
        self.part["id"] = self.call_ok("open_part", part=self.part, jobs={"attempts": 3})["id"]
        session = txn.Session(self.connection)
        for number in range(1, 21):  # in total, ten times the queue's capacity
            value = {"data": b"%c" % (96 + number) * (LONGEST - number)}
            put = self.job_step("job_put", session.id(2 * number), value=value)
            self.assertEqual(self.job_step("job_put", session.id(2 * number), value=value), put)
            taken = [self.job_step("job_take", session.id(2 * number + 1)) for _ in range(2)]
            self.assertEqual(taken[0], taken[1])
            job = taken[0]["jobs"][0]
            self.assertEqual((job["number"], job["value"]), (put["number"], value))
            if number % 5 == 0:
                self.grid.kill(0)
                self.grid.start(0)
                self.connect()
            self.job_step("job_retry", number=job["number"], token=job["token"])
            job = self.job_step("job_take")["jobs"][0]
            self.assertEqual((job["attempts"], job["value"]), (2, value))
            self.assertEqual(self.call_ok("job_scan", part=self.part)["jobs"][0]["value"], value)
            self.job_step("job_done", number=job["number"], token=job["token"])
        self.assertEqual(self.call_ok("job_scan", part=self.part)["jobs"], [])

    def test_a_worker_waits_for_a_long_job(self) -> None:
        self.open(length=2 * MIB)
        self.connection.call("write", address=self.part["address"], data=bytes(64))
        self.part["id"] = self.call_ok("open_part", part=self.part, jobs={})["id"]
        value = {"text": b"x" * 200000}
        with wire.Connection(self.grid.port(0)) as worker:
            worker.send("execute_steps", wait_ms=60000, items={"steps": [{"part": self.part, "job_take": {}}]})
            self.job_step("job_put", value=value)
            self.assertEqual(worker.receive()["transaction"]["steps"][0]["jobs"][0]["value"], value)


class SnapshotsAndCopies(LongValueTestCase):
    def open_in(self, grid: Grid) -> None:
        self.grid, self.part = grid, {"address": 64 * KIB, "length": 2 * MIB}
        self.connect()
        self.part["id"] = self.open_part()["id"]

    def test_snapshot_during_a_long_put(self) -> None:
        """The snapshot has the old or the new value. Orphaned pieces are reclaimed after the restore."""
        with Grid(nodes=1, segment_size=4 * MIB, snapd=True) as grid:
            self.open_in(grid)
            ended = threading.Event()

            def write() -> None:
                with wire.Connection(grid.port(0)) as connection:
                    number = 0
                    while not ended.is_set():
                        number += 1
                        put = {"key": b"ana", "value": {"data": b"%c" % (97 + number % 26) * (300000 + number % 7)}}
                        connection.call("execute_steps", items={"steps": [{"part": self.part, "dict_put": put}]})

            thread = threading.Thread(target=write)
            thread.start()
            files = []
            for _ in range(4):
                response = take(grid)
                self.assertEqual(response["status"], "OK", response["message"])
                files.append(response["take_snapshot"]["file"])
            ended.set()
            thread.join()
            for name in files:
                grid.mcomp("snapshot", "restore", "--yes", os.path.join(directory(grid), name))
                value = (self.get(b"ana") or {"data": b"a"})["data"]
                self.assertEqual(len(set(value)), 1)
                self.commit("dict_remove", b"ana")
                self.commit("dict_put", b"longest", value={"data": b"y" * LONGEST})
                self.commit("dict_remove", b"longest")

    def test_long_values_survive_a_takeover(self) -> None:
        with Pairs(nodes=3, segment_size="4MiB") as grid:
            self.open_in(grid)
            session, rng, model = txn.Session(self.connection), random.Random(3), {}
            for sequence in range(1, 101):
                key, value = rng.choice(KEYS), random_value(rng)
                last = {
                    "id": session.id(sequence),
                    "items": {
                        "steps": [{"part": self.part, "dict_put": {"key": key, "value": value, "want_before": True}}]
                    },
                }
                response = self.call_ok("execute_steps", **last)
                model[key] = value
            grid.wait_for_copies(0)
            grid.lose()
            wait_until(lambda: grid.serves(second=True))
            with wire.Connection(grid.second_port()) as self.connection:
                # a repeated request gets the recorded result
                self.assertEqual(self.call_ok("execute_steps", **last), response)
                self.assertEqual(self.scan(), model)
                self.commit("dict_put", b"ana", value={"data": b"x" * 100000})
                self.assertEqual(self.get(b"ana"), {"data": b"x" * 100000})


class Damage(LongValueTestCase):
    def test_stray_writes(self) -> None:
        """Stray writes cause errors at worst, and nothing outside the region changes."""
        self.open(length=MIB)
        rng = random.Random(7)
        beyond = self.connection.call("read", address=64 * KIB + MIB, length=MIB)["read"]["data"]
        statuses = set()
        for number in range(400):
            key = rng.choice(KEYS)
            location = rng.randrange(64 * KIB, MIB - 64)
            self.connection.call(
                "write", address=self.part["address"] + location, data=rng.randbytes(rng.randrange(1, 64))
            )
            put = {"key": key, "value": random_value(rng, 100 * KIB), "want_before": rng.randrange(2) == 1}
            for request in (
                ("dict_get", {"part": self.part, "key": key}),
                ("dict_scan", {"part": self.part}),
                ("execute_steps", {"items": {"steps": [{"part": self.part, "dict_put": put}]}}),
            ):
                statuses.add(self.connection.call(request[0], **request[1])["status"])
        self.assertIn("DATA_LOSS", statuses)
        self.assertLessEqual(statuses, {"OK", "DATA_LOSS"})
        self.assertEqual(self.connection.call("read", address=64 * KIB + MIB, length=MIB)["read"]["data"], beyond)

    def test_missing_piece_is_reported_as_data_loss(self) -> None:
        self.open(length=MIB)
        self.commit("dict_put", b"ana", value={"data": b"x" * 10000})
        data = self.connection.call("read", address=self.part["address"], length=MIB)["read"]["data"]
        piece = data.index(b"x" * 3904)  # a piece's data follows its key, which starts with the value's id
        self.connection.call("write", address=self.part["address"] + piece - 24, data=b"other id")
        response = self.connection.call("dict_get", part=self.part, key=b"ana")
        self.assertEqual(response["status"], "DATA_LOSS")
        self.commit("dict_put", b"ana", value={"data": b"y" * 10000})
        self.assertEqual(self.get(b"ana"), {"data": b"y" * 10000})


if __name__ == "__main__":
    case.main()
