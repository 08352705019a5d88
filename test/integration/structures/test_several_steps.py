#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Transactions with several steps and other items: they are atomic and run exactly once, and each step sees the earlier
ones."""

from __future__ import annotations

import random
import unittest
from typing import Any

from lib import case, txn, wire
from lib.grid import Grid
from lib.pairs import Pairs
from lib.waiting import wait_until

KIB, MIB = 1 << 10, 1 << 20
COMMITTED, ABORTED = 1, 3
PRESENT, ABSENT, FULL, JOB_LOST = 1, 2, 4, 6
# WORDS is outside all structures
DICT, OTHER, JOBS, WORDS = 64 * KIB, 64 * KIB + MIB, 64 * KIB + 2 * MIB, 4 * MIB - 64 * KIB
LONG_MS = 60000


class MultiStepTestCase(unittest.TestCase):
    def open(self, grid: Grid | None = None, cache: bool = False) -> None:
        self.grid = grid or self.enterContext(Grid(nodes=1, segment_size=4 * MIB))
        self.connect()
        self.parts = {address: {"address": address, "length": MIB} for address in (DICT, OTHER, JOBS)}
        for address, part in self.parts.items():
            part["id"] = self.call_ok(
                "open_part", part=part, **({"jobs": {}} if address == JOBS else {"dict": {"cache": cache}})
            )["id"]

    def connect(self) -> None:
        self.connection = self.enterContext(wire.Connection(self.grid.port(0)))

    def call_ok(self, operation: str, **fields: Any) -> dict[str, Any]:
        response = self.connection.call(operation, **fields)
        self.assertEqual(response["status"], "OK", response)
        result: dict[str, Any] = response[operation if operation in response else "transaction"]
        return result

    def step(self, address: int, kind: str, **fields: Any) -> dict[str, Any]:
        return {"part": self.parts[address], kind: fields}

    def execute(self, *steps: dict[str, Any], txn_id: Any = None, **items: Any) -> dict[str, Any]:
        return self.call_ok(
            "execute_steps", **({"id": txn_id} if txn_id else {}), items={"steps": list(steps), **items}
        )

    def commit(self, *steps: dict[str, Any], **more: Any) -> list[dict[str, Any]]:
        result = self.execute(*steps, **more)
        self.assertEqual(result["outcome"], COMMITTED, result)
        self.assertEqual(len(result["steps"]), len(steps))
        found: list[dict[str, Any]] = result["steps"]
        return found

    def refusal(self, *steps: dict[str, Any], **more: Any) -> tuple[int, int]:
        """Runs a transaction that must be refused. Returns the index of the refused step and the reason."""
        result = self.execute(*steps, **more)
        self.assertEqual(
            (result["outcome"], result["reason"], result["steps"], result["failed_compares"]), (ABORTED, 2, [], [])
        )
        return result["refused_step"], result["refusal"]

    def get(self, address: int, key: bytes) -> Any:
        entry = self.call_ok("dict_get", part=self.parts[address], key=key).get("entry")
        return entry and entry["value"]

    def scan(self, address: int) -> dict[bytes, Any]:
        found: dict[bytes, Any] = {}
        position = -1
        while position:
            result = self.call_ok("dict_scan", part=self.parts[address], **{"from": max(position, 0)})
            found |= {entry["key"]: entry["value"] for entry in result["entries"]}
            position = result["next"]
        return found

    def read_word(self, address: int = WORDS) -> int:
        return int.from_bytes(self.connection.call("read", address=address, length=8)["read"]["data"], "little")

    def take(self) -> dict[str, int]:
        job = self.commit(self.step(JOBS, "job_take"))[0]["jobs"][0]
        return {"number": job["number"], "token": job["token"]}


class Atomicity(MultiStepTestCase):
    def test_job_completes_atomically_with_other_changes(self) -> None:
        self.open()
        self.commit(self.step(JOBS, "job_put", value={"text": b"mail"}))
        job = self.take()
        session = txn.Session(self.connection)
        steps = [
            self.step(JOBS, "job_done", **job),
            self.step(DICT, "dict_put", key=b"ana", value={"text": b"sent"}),
            self.step(OTHER, "dict_add", key=b"mails", integer=3),
        ]
        items = {
            "compares": [txn.compare(WORDS, bytes(8))],
            "reads": [txn.read(WORDS + 8)],
            "writes": [txn.write(WORDS + 8, b"12345678")],
            "adds": [txn.add(WORDS, 5)],
        }
        first = self.execute(*steps, txn_id=session.id(1), **items)
        self.assertEqual(
            (first["outcome"], first["answer"], first["steps"][2]["sum"]), (COMMITTED, bytes(16), {"integer": 3})
        )
        # a repeated request gets the recorded result
        self.assertEqual(self.execute(*steps, txn_id=session.id(1), **items), first)
        self.assertEqual(
            (self.get(DICT, b"ana"), self.get(OTHER, b"mails"), self.read_word()),
            ({"text": b"sent"}, {"integer": 3}, 5),
        )
        # The job is already completed, so the whole transaction aborts.
        steps[1] = self.step(DICT, "dict_put", key=b"ana", value={"text": b"again"})
        refused = self.execute(*steps, txn_id=session.id(2), adds=[txn.add(WORDS, 5)])
        self.assertEqual((refused["outcome"], refused["refused_step"], refused["refusal"]), (ABORTED, 0, JOB_LOST))
        self.assertEqual(self.execute(*steps, txn_id=session.id(2), adds=[txn.add(WORDS, 5)]), refused)
        resolved = self.connection.call("resolve", id=session.id(2), want_answer=True)["transaction"]
        self.assertEqual(
            (resolved["outcome"], resolved["refused_step"], resolved["refusal"], resolved["failed_compares"]),
            (ABORTED, 0, JOB_LOST, []),
        )
        self.assertEqual(self.refusal(*reversed(steps)), (2, JOB_LOST))
        failed = self.execute(
            *steps[1:], txn_id=session.id(3), compares=[txn.compare(WORDS + 8, b"1234"), txn.compare(WORDS, bytes(8))]
        )
        self.assertEqual((failed["failed_compares"], failed["found"], failed["refusal"]), ([1], [txn.word(5)], 0))
        again = self.execute(
            *steps[1:], txn_id=session.id(3), compares=[txn.compare(WORDS + 8, b"1234"), txn.compare(WORDS, bytes(8))]
        )
        self.assertEqual((again["failed_compares"], again["found"], again["refusal"]), ([1], [b""], 0))
        self.assertEqual(
            (self.get(DICT, b"ana"), self.get(OTHER, b"mails"), self.read_word()),
            ({"text": b"sent"}, {"integer": 3}, 5),
        )
        resolved = self.connection.call("resolve", id=session.id(1), want_answer=True)["transaction"]
        self.assertEqual(resolved["outcome"], 5)  # the lane has moved on to a later sequence

    def test_each_step_sees_those_before_it(self) -> None:
        self.open()
        add = self.step(DICT, "dict_add", key=b"n", integer=1)
        self.assertEqual([one["sum"]["integer"] for one in self.commit(*[add] * 100)], list(range(1, 101)))
        self.assertEqual(
            self.refusal(
                self.step(DICT, "dict_remove", key=b"n"),
                self.step(DICT, "dict_check", key=b"n"),
                self.step(DICT, "dict_renew", key=b"n"),
                self.step(DICT, "dict_put", key=b"n", value={"integer": 1}, if_present=True),
            ),
            (3, ABSENT),
        )
        self.assertEqual(self.get(DICT, b"n"), {"integer": 100})
        numbers = [
            one["number"]
            for one in self.commit(*[self.step(JOBS, "job_put", value={"integer": number}) for number in range(50)])
        ]
        self.assertEqual(numbers, list(range(1, 51)))
        jobs = [self.take() for _ in range(50)]
        self.assertEqual([job["number"] for job in jobs], numbers)
        self.commit(
            *[self.step(JOBS, "job_done", **job) for job in jobs[:40]],
            *[self.step(JOBS, "job_retry", **job) for job in jobs[40:]],
        )
        self.assertEqual([self.take()["number"] for _ in range(10)], numbers[40:])
        self.assertEqual(self.execute(self.step(JOBS, "job_take"))["refusal"], 5)

    def test_random_transactions_match_a_model(self) -> None:
        """The transactions use few keys, and some are refused."""
        self.open()
        rng = random.Random(7)
        model: dict[tuple[int, bytes], int] = {}
        refusals = 0
        for _ in range(1500):
            steps, after, expected = [], dict(model), None
            for index in range(rng.randrange(2, 12)):
                address, key, number = rng.choice((DICT, OTHER)), b"%d" % rng.randrange(40), rng.randrange(1000)
                kind = rng.choice(("dict_put", "dict_put", "dict_put", "dict_remove", "dict_add", "dict_check"))
                location = (address, key)
                fields: dict[str, Any] = {}
                if kind == "dict_put":
                    fields = {"value": {"integer": number}, "expire_ms": rng.choice((0, 10**9))}
                    after[location] = number
                elif kind == "dict_remove":
                    after.pop(location, None)
                elif kind == "dict_add":
                    fields = {"integer": number}
                    after[location] = after.get(location, 0) + number
                elif location in after and expected is None:
                    if rng.randrange(4):
                        continue
                    expected = (len(steps), PRESENT)
                steps.append(self.step(address, kind, key=key, **fields))
            if not steps:
                continue
            result = self.execute(*steps)
            if expected and len(steps) > 1:
                self.assertEqual((result["refused_step"], result["refusal"]), expected)
                refusals += 1
            if expected:
                continue
            self.assertEqual(result["outcome"], COMMITTED, result)
            model = after
        self.assertGreater(refusals, 50)
        for address in (DICT, OTHER):
            self.assertEqual(
                self.scan(address),
                {key: {"integer": value} for (where, key), value in model.items() if where == address},
            )

    def test_waiting_workers_get_jobs_from_a_multi_step_transaction(self) -> None:
        self.open()
        workers = [self.enterContext(wire.Connection(self.grid.port(0))) for _ in range(3)]
        for worker in workers:
            worker.send("execute_steps", wait_ms=LONG_MS, items={"steps": [self.step(JOBS, "job_take")]})
        self.commit(
            self.step(DICT, "dict_add", key=b"n", integer=1),
            *[self.step(JOBS, "job_put", value={"integer": number}) for number in range(3)],
        )
        taken = [worker.receive()["transaction"]["steps"][0]["jobs"][0]["value"]["integer"] for worker in workers]
        self.assertEqual(sorted(taken), [0, 1, 2])


class Capacity(MultiStepTestCase):
    def test_space_is_found_for_all_steps(self) -> None:
        for cache in (False, True):
            with self.subTest(cache=cache):
                self.open(cache=cache)
                for turn in range(5):
                    self.commit(
                        *[
                            self.step(
                                DICT, "dict_put", key=b"%d %d" % (turn, number), value={"data": bytes([number]) * 1500}
                            )
                            for number in range(100)
                        ]
                    )
                found = self.scan(DICT)
                self.assertEqual(
                    {key: value["data"][:1] for key, value in found.items()},
                    {key: bytes([int(key.split()[1])]) for key in found},
                )
                self.assertEqual({number for number in range(100) if b"4 %d" % number in found}, set(range(100)))
                if not cache:
                    self.assertEqual(len(found), 500)

    def test_full_dictionary_stores_all_steps_or_none(self) -> None:
        self.open()
        stored, refused = 0, 0
        for turn in range(30):
            result = self.execute(
                *[
                    self.step(DICT, "dict_put", key=b"%d %d" % (turn, number), value={"data": bytes(4000)})
                    for number in range(20)
                ],
                adds=[txn.add(WORDS, 1)],
            )
            stored += result["outcome"] == COMMITTED
            refused += result["refusal"] == FULL
        self.assertEqual((stored + refused, self.read_word(), len(self.scan(DICT))), (30, stored, 20 * stored))
        self.assertGreater(stored, 7)
        self.assertGreater(refused, 0)


class Failures(MultiStepTestCase):
    def transaction(self, session: txn.Session, sequence: int) -> dict[str, Any]:
        return {
            "id": session.id(sequence),
            "items": {
                "steps": [
                    self.step(DICT, "dict_add", key=b"n", integer=1),
                    self.step(OTHER, "dict_add", key=b"n", integer=1),
                    self.step(DICT, "dict_put", key=b"%d" % sequence, value={"data": bytes(500)}),
                    self.step(JOBS, "job_put", value={"integer": sequence}),
                ],
                "adds": [txn.add(WORDS, 1)],
            },
        }

    def assert_applied(self, count: int) -> None:
        self.assertEqual(
            (self.get(DICT, b"n"), self.get(OTHER, b"n"), self.read_word()),
            ({"integer": count}, {"integer": count}, count),
        )
        self.assertEqual(len(self.scan(DICT)), count + 1)
        self.assertEqual(self.call_ok("open_part", part=self.parts[JOBS], count=True)["jobs"]["waiting"], count)

    def test_transaction_counts_once_across_server_kills(self) -> None:
        self.open()
        session = txn.Session(self.connection)
        for sequence in range(1, 601):
            change = self.transaction(session, sequence)
            if sequence % 60 == 0:  # kill the server before the response, then resend the transaction
                self.connection.send("execute_steps", **change)
                self.grid.kill(0)
                self.grid.start(0)
                self.connect()
                change = txn.resend_after_kill(self.connection, change)
            result = self.call_ok("execute_steps", **change)
            self.assertEqual([one["sum"]["integer"] for one in result["steps"][:2]], [sequence] * 2)
            self.assertEqual((result["steps"][3]["number"], result["answer"]), (sequence, txn.word(sequence - 1)))
        self.assert_applied(600)

    def test_transactions_survive_a_takeover(self) -> None:
        with Pairs(nodes=3, segment_size="4MiB") as grid:
            self.open(grid)
            session = txn.Session(self.connection)
            for sequence in range(1, 201):
                self.call_ok("execute_steps", **self.transaction(session, sequence))
            grid.wait_for_copies(0)
            grid.lose()
            wait_until(lambda: grid.serves(second=True))
            last = self.transaction(session, 200)
            with wire.Connection(grid.second_port()) as self.connection:
                # a repeated request gets the recorded result
                self.assertEqual(self.call_ok("execute_steps", **last)["steps"][0]["sum"], {"integer": 200})
                self.assert_applied(200)

    def test_eviction_does_not_lock_the_table(self) -> None:
        """A prepared transaction has read the table of slots, so whatever locks that for writing waits for ever."""
        grid = self.enterContext(Grid(nodes=2, segment_size=4 * MIB, start=False))
        grid.start(0)
        self.open(grid, cache=True)

        def fill(prefix: bytes, length: int) -> None:
            for number in range(3 * MIB // length):
                self.commit(self.step(DICT, "dict_put", key=b"%s %d" % (prefix, number), value={"data": bytes(length)}))

        fill(b"first", 3000)
        session = txn.Session(self.connection)
        vote = session.prepare(1, [(0, session.id(1)), (1, session.id(1))], reads=[txn.read(DICT + 8 * KIB)])
        self.assertEqual(txn.said(vote), "PREPARED")
        for prefix, length in (b"short", 3000), (b"long", 20000):
            fill(prefix, length)
            self.assertEqual({key.split()[0] for key in self.scan(DICT)} & {b"first", prefix}, {prefix})
        self.assertEqual(txn.said(session.resolve(1)), "PREPARED")

    def test_steps_wait_for_a_prepared_transaction(self) -> None:
        """The prepared transaction has locked lines in the structure of a later step."""
        grid = self.enterContext(Grid(nodes=2, segment_size=4 * MIB, start=False))
        grid.start(0)  # Without the other participant, node 0 cannot commit by itself.
        self.open(grid)
        session = txn.Session(self.connection)
        self.assertEqual(
            txn.said(
                session.prepare(1, [(0, session.id(1)), (1, session.id(1))], writes=[txn.write(OTHER + 56, bytes(8))])
            ),
            "PREPARED",
        )
        with wire.Connection(self.grid.port(0)) as client:
            client.send(
                "execute_steps",
                items={
                    "steps": [
                        self.step(DICT, "dict_add", key=b"n", integer=1),
                        self.step(OTHER, "dict_add", key=b"n", integer=1),
                    ]
                },
            )
            self.assertIsNone(self.get(DICT, b"n"))
            self.assertEqual(txn.said(self.connection.call("decide", id=session.id(1), commit=True)), "COMMITTED")
            self.assertEqual(client.receive()["transaction"]["outcome"], COMMITTED)
        self.assertEqual(self.get(DICT, b"n"), {"integer": 1})

    def test_damaged_structure_leaves_the_others_unchanged(self) -> None:
        self.open()
        self.connection.call("write", address=OTHER + 4096, data=b"\xff" * 32768)
        response = self.connection.call(
            "execute_steps",
            items={
                "steps": [
                    self.step(DICT, "dict_add", key=b"n", integer=1),
                    self.step(OTHER, "dict_add", key=b"n", integer=1),
                ]
            },
        )
        self.assertEqual(response["status"], "DATA_LOSS")
        self.assertEqual(self.scan(DICT), {})


class InvalidRequests(MultiStepTestCase):
    def test_bad_requests(self) -> None:
        self.open()
        put, job = (
            self.step(DICT, "dict_put", key=b"x", value={"integer": 1}),
            self.step(JOBS, "job_put", value={"integer": 1}),
        )

        def refused(
            words: str, *steps: dict[str, Any], status: str = "INVALID_ARGUMENT", wait_ms: int = 0, **items: Any
        ) -> None:
            response = self.connection.call("execute_steps", wait_ms=wait_ms, items={"steps": list(steps), **items})
            self.assertEqual(response["status"], status, response)
            self.assertIn(words, response["message"])

        refused("takes 1 to 100", adds=[txn.add(WORDS, 1)])
        refused("takes 1 to 100", *[put] * 101)
        refused("only a transaction that consists of job_take can wait", put, job, wait_ms=1)
        refused("take a job in a transaction of its own", put, self.step(JOBS, "job_take"))
        refused("step 1", put, self.step(DICT, "dict_put", key=b"", value={"integer": 1}))
        refused("step 1", put, {"part": self.parts[DICT]}, status="UNIMPLEMENTED")
        refused("is inside the structure of step 1", put, job, writes=[txn.write(JOBS + 5000, b"x")])
        refused("overlap", put, {**job, "part": {"address": DICT + 4096, "length": MIB}})
        for stale in {"id": 1}, {"length": MIB + 65536}:
            moved = {**job, "part": {**job["part"], **stale}}
            refused("is inside the structure", put, moved, writes=[txn.write(JOBS + 5000, b"x")], status="NOT_FOUND")
        refused("the maximum is 400", put, reads=[txn.read(WORDS)] * 401)
        refused("max_message", *[put] * 2, reads=[txn.read(0, 4 * MIB)])
        refused("no job queue", put, {**job, "part": self.parts[OTHER]}, status="FAILED_PRECONDITION")
        refused("look its name up", put, {**job, "part": {**self.parts[JOBS], "id": 1}}, status="NOT_FOUND")
        self.assertEqual(self.scan(DICT), {})

    def test_steps_on_different_nodes(self) -> None:
        self.open(self.enterContext(Grid(nodes=2, segment_size=4 * MIB)))
        put = self.step(DICT, "dict_put", key=b"x", value={"integer": 1})
        far = {**put, "part": {"address": 4 * MIB + DICT, "length": MIB}}
        for steps, status, words in (
            ([put, far], "INVALID_ARGUMENT", "on nodes 0 and 1"),
            ([far, put], "WRONG_NODE", ""),
            ([far, far], "WRONG_NODE", ""),
        ):
            response = self.connection.call("execute_steps", items={"steps": steps})
            self.assertEqual(response["status"], status, response)
            self.assertIn(words, response["message"])
        response = self.connection.call("execute_steps", items={"steps": [put], "adds": [txn.add(4 * MIB, 1)]})
        self.assertEqual(response["status"], "INVALID_ARGUMENT")
        self.assertIn("a range is on another node", response["message"])


if __name__ == "__main__":
    case.main()
