#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Steps in multi-node transactions. Each node withholds its changes until the decision, and conflicting requests wait
or abort as busy."""

from __future__ import annotations

import os
import select
import unittest
from typing import Any

from lib import case, txn, wire
from lib.grid import Grid
from lib.pairs import Pairs
from lib.waiting import wait_until

KIB, MIB = 1 << 10, 1 << 20
SIZE = 8 * MIB
COMMITTED, PREPARED, ABORTED = 1, 2, 3
BUSY, COMPARE = 1, 2
ABSENT, JOB_LOST = 2, 6
# offsets of the structures within each node
DICT, JOBS, LOG, WORDS = 64 * KIB, 64 * KIB + 2 * MIB, 64 * KIB + 4 * MIB, 7 * MIB
NODES, SILENT_NODE = (0, 2), 1  # The last node must be up, because it has the region directory.
KINDS = {DICT: "dict", JOBS: "jobs", LOG: "log"}


class PreparedStepsTestCase(unittest.TestCase):
    """A client with a session on each of two nodes.

    Participants that can reach each other resolve a transaction by themselves after 100 ms. So that only the test
    decides, however slow it is, each node is told that the other participant is SILENT_NODE, which is down."""

    def open(self, grid: Any = None) -> None:
        self.grid = grid or self.enterContext(Grid(nodes=3, segment_size=SIZE))
        if not grid:
            self.grid.kill(SILENT_NODE)
        self.connect()
        self.parts = {}
        for node in NODES:
            for location, kind in KINDS.items():
                part = {"address": node * SIZE + location, "length": MIB}
                self.parts[node, location] = {
                    **part,
                    "id": self.call_ok(node, "open_part", part=part, **{kind: {}})["id"],
                }
        self.sessions = {node: txn.Session(self.connections[node]) for node in NODES}

    def connect(self) -> None:
        self.connections = {node: self.enterContext(wire.Connection(self.grid.port(node))) for node in NODES}

    def call_ok(self, node: int, operation: str, **fields: Any) -> dict[str, Any]:
        response = self.connections[node].call(operation, **fields)
        self.assertEqual(response["status"], "OK", response)
        result: dict[str, Any] = response[operation if operation in response else "transaction"]
        return result

    def step(self, node: int, location: int, kind: str, **fields: Any) -> dict[str, Any]:
        return {"part": self.parts[node, location], kind: fields}

    def prepare_fields(
        self, node: int, sequence: int, *steps: dict[str, Any], lane: int = 0, **items: Any
    ) -> dict[str, Any]:
        txn_id = self.sessions[node].id(sequence, lane)
        participants = [{"node": there, "id": txn_id} for there in sorted((node, SILENT_NODE))]
        return {"id": txn_id, "participants": participants, "items": {"steps": list(steps), **items}}

    def prepare(self, node: int, sequence: int, *steps: dict[str, Any], lane: int = 0, **items: Any) -> dict[str, Any]:
        return self.call_ok(node, "prepare_steps", **self.prepare_fields(node, sequence, *steps, lane=lane, **items))

    def prepare_ok(
        self, node: int, sequence: int, *steps: dict[str, Any], lane: int = 0, **items: Any
    ) -> list[dict[str, Any]]:
        result = self.prepare(node, sequence, *steps, lane=lane, **items)
        self.assertEqual((result["outcome"], len(result["steps"])), (PREPARED, len(steps)), result)
        found: list[dict[str, Any]] = result["steps"]
        return found

    def decide(self, sequence: int, commit: bool, lane: int = 0) -> None:
        for node in NODES:
            result = self.call_ok(node, "decide", id=self.sessions[node].id(sequence, lane), commit=commit)
            self.assertEqual(result["outcome"], COMMITTED if commit else ABORTED)

    def execute(self, node: int, *steps: dict[str, Any]) -> list[dict[str, Any]]:
        result = self.call_ok(node, "execute_steps", items={"steps": list(steps)})
        self.assertEqual(result["outcome"], COMMITTED, result)
        found: list[dict[str, Any]] = result["steps"]
        return found

    def get(self, node: int, key: bytes) -> Any:
        entry = self.call_ok(node, "dict_get", part=self.parts[node, DICT], key=key).get("entry")
        return entry and entry["value"]

    def put(self, node: int, key: bytes, value: int, **fields: Any) -> dict[str, Any]:
        return self.step(node, DICT, "dict_put", key=key, value={"integer": value}, **fields)

    def take(self, node: int) -> dict[str, int]:
        job = self.execute(node, self.step(node, JOBS, "job_take"))[0]["jobs"][0]
        return {"number": job["number"], "token": job["token"]}


class Decisions(PreparedStepsTestCase):
    def test_a_job_moves_to_a_dictionary_on_another_node(self) -> None:
        self.open()
        self.execute(0, self.step(0, JOBS, "job_put", value={"text": b"mail"}))
        job = self.take(0)
        steps = (
            [self.step(0, JOBS, "job_done", **job)],
            [self.put(2, b"mail", 7), self.step(2, LOG, "log_append", value={"text": b"sent"})],
        )
        for sequence, commit in ((1, False), (2, True)):
            self.prepare_ok(0, sequence, *steps[0])
            first = self.prepare_ok(
                2, sequence, *steps[1], adds=[txn.add(2 * SIZE + WORDS, 5)], reads=[txn.read(2 * SIZE + WORDS)]
            )
            # A repeated Prepare gets the recorded result.
            self.assertEqual(
                self.prepare_ok(
                    2, sequence, *steps[1], adds=[txn.add(2 * SIZE + WORDS, 5)], reads=[txn.read(2 * SIZE + WORDS)]
                ),
                first,
            )
            self.assertEqual(first[1]["number"], 1)
            with wire.Connection(self.grid.port(2)) as other:  # blocks until the decision, then sees all or nothing
                other.send("dict_get", part=self.parts[2, DICT], key=b"mail")
                self.assertEqual(other.call("read", address=2 * SIZE + WORDS + 64, length=8)["status"], "OK")
                self.decide(sequence, commit)
                self.assertEqual(bool(other.receive()["dict_get"].get("entry")), commit)
        again = self.prepare(2, 2, *steps[1], adds=[txn.add(2 * SIZE + WORDS, 5)], reads=[txn.read(2 * SIZE + WORDS)])
        self.assertEqual((again["outcome"], again["steps"], again["answer"]), (COMMITTED, first, bytes(16)))
        self.assertEqual(self.get(2, b"mail"), {"integer": 7})
        self.assertEqual(
            [entry["value"] for entry in self.call_ok(2, "log_read", part=self.parts[2, LOG])["entries"]],
            [{"text": b"sent"}],
        )
        self.assertEqual(
            self.connections[2].call("read", address=2 * SIZE + WORDS, length=8)["read"]["data"], txn.word(5)
        )
        result = self.prepare(0, 3, *steps[0])
        self.assertEqual((result["outcome"], result["reason"], result["refusal"]), (ABORTED, COMPARE, JOB_LOST))

    def test_refused_step_is_reported_with_its_index(self) -> None:
        self.open()
        fields = [
            self.put(0, b"a", 1),
            self.step(0, DICT, "dict_renew", key=b"a"),
            self.put(0, b"b", 1, if_present=True),
        ]
        for _ in range(2):  # the second response is the recorded one
            result = self.prepare(0, 1, *fields)
            self.assertEqual(
                (result["outcome"], result["reason"], result["refused_step"], result["refusal"]),
                (ABORTED, COMPARE, 2, ABSENT),
            )
        result = self.prepare(
            0, 2, self.put(0, b"a", 1), compares=[txn.compare(WORDS, bytes(8)), txn.compare(WORDS, b"x")]
        )
        self.assertEqual(
            (result["outcome"], result["reason"], result["failed_compares"], result["found"]),
            (ABORTED, COMPARE, [1], [b"\0"]),
        )
        self.assertIsNone(self.get(0, b"a"))

    def test_clear_waits_for_the_decision(self) -> None:
        self.open()
        clear = self.step(0, DICT, "dict_clear")
        for sequence, step in enumerate([self.put(0, b"a", 1), self.step(0, DICT, "dict_check", key=b"a")], 1):
            self.execute(0, self.put(0, b"old", 1))
            self.prepare_ok(0, sequence, step)
            self.assertEqual(
                self.connections[0].call("execute_steps", timeout_ms=50, items={"steps": [clear]})["status"],
                "DEADLINE_EXCEEDED",
            )
            with wire.Connection(self.grid.port(0)) as other:
                other.send("execute_steps", items={"steps": [clear]})
                self.call_ok(0, "decide", id=self.sessions[0].id(sequence), commit=True)
                self.assertEqual(other.receive()["transaction"]["outcome"], COMMITTED)
            self.assertEqual((self.get(0, b"a"), self.get(0, b"old")), (None, None))
        self.assertEqual(
            self.connections[0].call("prepare_steps", **self.prepare_fields(0, 3, clear))["status"], "INVALID_ARGUMENT"
        )

    def test_a_batch_stops_at_a_locked_key(self) -> None:
        self.open()
        part, keys = self.parts[0, DICT], [b"%d" % number for number in range(20)] + [b"locked"]
        items = [{"key": key, "value": {"integer": 2}} for key in keys]
        self.prepare_ok(0, 1, self.put(0, b"locked", 1))
        done = 0
        while (response := self.connections[0].call("dict_put_many", timeout_ms=50, part=part, items=items[done:]))[
            "status"
        ] == "OK":
            done += response["dict_put_many"]["done"]
        self.assertEqual(response["status"], "DEADLINE_EXCEEDED")
        with wire.Connection(self.grid.port(0)) as other:
            other.send("dict_get_many", part=part, keys=[b"locked", *keys[:-1]])
            self.call_ok(0, "decide", id=self.sessions[0].id(1), commit=True)
            found = [entry.get("value") for entry in other.receive()["dict_get_many"]["entries"]]
        self.assertEqual(found, [{"integer": 1}] + [{"integer": 2}] * done + [None] * (20 - done))

    def test_others_are_busy_until_the_decision(self) -> None:
        self.open()
        self.execute(0, self.put(0, b"a", 1), self.step(0, JOBS, "job_put", value={"integer": 1}))
        job = self.take(0)
        steps = {
            "put": self.put(0, b"a", 2),
            "check": self.step(0, DICT, "dict_check", key=b"none"),
            "append": self.step(0, LOG, "log_append", value={}),
            "job": self.step(0, JOBS, "job_put", value={"integer": 2}),
            "done": self.step(0, JOBS, "job_done", **job),
        }
        steps["append"]["log_append"]["value"] = {"integer": 1}
        sequence = 0
        for name, step in steps.items():
            with self.subTest(name=name):
                sequence += 1
                self.prepare_ok(0, sequence, step)
                other = self.step(0, DICT, "dict_put", key=b"none", value={"integer": 1}) if name == "check" else step
                result = self.prepare(0, sequence, other, lane=1)
                self.assertEqual((result["outcome"], result["reason"]), (ABORTED, BUSY))
                self.assertEqual(
                    self.call_ok(0, "decide", id=self.sessions[0].id(sequence), commit=False)["outcome"], ABORTED
                )
                self.prepare_ok(0, sequence + 100, other, lane=1)
                self.assertEqual(
                    self.call_ok(0, "decide", id=self.sessions[0].id(sequence + 100, 1), commit=False)["outcome"],
                    ABORTED,
                )
                sequence += 100

    def test_job_numbers_stay_unique(self) -> None:
        """A prepared retry stores the queue's header, which also holds the newest job number."""
        self.open()
        put = self.step(0, JOBS, "job_put", value={"data": bytes(4000)})
        self.execute(0, *[put] * 60)  # in several blocks
        self.prepare_ok(0, 1, self.step(0, JOBS, "job_retry", **self.take(0), delay_ms=10**6))
        with wire.Connection(self.grid.port(0)) as other:
            for _ in range(5):
                other.send("execute_steps", items={"steps": [put]})
            self.assertEqual(other.call("read", address=WORDS, length=8)["status"], "OK")
            self.assertEqual(self.call_ok(0, "decide", id=self.sessions[0].id(1), commit=True)["outcome"], COMMITTED)
            numbers = sorted(other.receive()["transaction"]["steps"][0]["number"] for _ in range(5))
        self.assertEqual([*numbers, self.execute(0, put)[0]["number"]], list(range(61, 67)))

    def test_a_job_key_is_held_until_the_decision(self) -> None:
        self.open()
        for sequence, commit in ((1, False), (2, True)):
            put = self.step(0, JOBS, "job_put_unique", key=b"%d" % sequence, value={"data": bytes(5000)})
            first, second = self.prepare_ok(0, sequence, put, put)
            self.assertEqual((first["found"], second["found"], second["number"]), (False, True, first["number"]))
            self.prepare_ok(2, sequence, self.put(2, b"a", 1))
            self.assertEqual(self.prepare(0, sequence, put, lane=1)["reason"], BUSY)
            with wire.Connection(self.grid.port(0)) as other:
                other.send(
                    "execute_steps",
                    items={"steps": [self.step(0, JOBS, "job_put_unique", key=b"%d" % sequence, value={"integer": 1})]},
                )
                self.assertEqual(other.call("read", address=WORDS, length=8)["status"], "OK")
                self.decide(sequence, commit)
                self.assertEqual(other.receive()["transaction"]["steps"][0]["found"], commit)
            job = self.call_ok(0, "job_get", part=self.parts[0, JOBS], key=b"%d" % sequence)["job"]
            self.assertEqual(job["value"], {"data": bytes(5000)} if commit else {"integer": 1})

    def test_waiting_workers_get_jobs_of_decided_transactions(self) -> None:
        self.open()
        with wire.Connection(self.grid.port(0)) as worker:
            worker.send("execute_steps", wait_ms=60000, items={"steps": [self.step(0, JOBS, "job_take")]})
            self.prepare_ok(0, 1, self.step(0, JOBS, "job_put", value={"integer": 5}))
            self.prepare_ok(2, 1, self.put(2, b"a", 1))
            self.decide(1, True)
            self.assertEqual(worker.receive()["transaction"]["steps"][0]["jobs"][0]["value"], {"integer": 5})


class Capacity(PreparedStepsTestCase):
    def test_dictionary_grows_around_prepared_steps(self) -> None:
        """Other puts add entries and rewrite blocks while a prepared transaction holds one block."""
        self.open()
        values = {b"%d" % number: bytes([number % 251]) * 700 for number in range(700)}
        self.execute(0, self.put(0, b"mine", 1), self.put(0, b"gone", 1))
        for sequence in range(1, 30, 2):
            self.prepare_ok(0, sequence, self.put(0, b"mine", sequence), self.put(0, b"new %d" % sequence, sequence))
            with wire.Connection(self.grid.port(0)) as other:
                some = list(values.items())[sequence * 23 : (sequence + 2) * 23]
                for key, value in some:
                    other.send(
                        "execute_steps",
                        items={"steps": [self.step(0, DICT, "dict_put", key=key, value={"data": value})]},
                    )
                commit = sequence % 4 == 1
                self.assertEqual(
                    self.call_ok(0, "decide", id=self.sessions[0].id(sequence), commit=commit)["outcome"],
                    COMMITTED if commit else ABORTED,
                )
                self.assertEqual({other.receive()["transaction"]["outcome"] for _ in some}, {COMMITTED})
        for key, value in list(values.items())[23 : 31 * 23]:
            self.assertEqual(self.get(0, key), {"data": value}, key)
        self.assertEqual(self.get(0, b"mine"), {"integer": 29})
        self.assertEqual(
            [number for number in range(1, 30, 2) if self.get(0, b"new %d" % number)], list(range(1, 30, 4))
        )

    def test_a_put_that_needs_space_in_a_locked_block_gets_a_reply(self) -> None:
        def large_put(number: int) -> dict[str, Any]:
            return {"steps": [self.step(0, DICT, "dict_put", key=b"%d" % number, value={"data": bytes(3000)})]}

        def is_answered_or_waiting() -> bool:
            return bool(
                select.select([other.socket], [], [], 0)[0]
                or self.connections[0].call("status")["node_status"]["jobs_waiting"]
            )

        self.open()
        stored = 0
        while self.call_ok(0, "execute_steps", items=large_put(stored))["outcome"] == COMMITTED:
            stored += 1
        other = self.enterContext(wire.Connection(self.grid.port(0)))
        for sequence in range(1, 41):  # Some of these keys are in the blocks in which the put looks for space.
            self.prepare_ok(0, sequence, self.step(0, DICT, "dict_remove", key=b"%d" % sequence))
            self.prepare_ok(2, sequence, self.put(2, b"key", 1))
            other.send("execute_steps", items=large_put(stored))
            wait_until(is_answered_or_waiting, what="a reply, or a wait for the lock")
            self.decide(sequence, False)
            self.assertEqual(other.receive()["status"], "OK")

    def test_prepared_steps_grow_the_dictionary(self) -> None:
        self.open()
        for sequence in range(1, 61):
            self.prepare_ok(
                0,
                sequence,
                *[
                    self.step(
                        0, DICT, "dict_put", key=b"%d %d" % (sequence, number), value={"data": bytes([number]) * 1000}
                    )
                    for number in range(10)
                ],
            )
            self.assertEqual(
                self.call_ok(0, "decide", id=self.sessions[0].id(sequence), commit=True)["outcome"], COMMITTED
            )
        for sequence in range(1, 61):
            self.assertEqual(self.get(0, b"%d 7" % sequence), {"data": bytes([7]) * 1000})

    def test_long_values(self) -> None:
        self.open()
        long, other = os.urandom(300000), os.urandom(200000)
        for sequence, value, commit in ((1, long, True), (2, other, False), (3, other, True)):
            before = self.prepare_ok(
                0,
                sequence,
                self.step(0, DICT, "dict_put", key=b"a", value={"data": value}, want_before=True),
                self.step(0, JOBS, "job_put", value={"data": value}),
            )[0].get("entry")
            self.assertEqual(before and before["value"], {"data": long} if sequence > 1 else None)
            self.assertEqual(
                self.call_ok(0, "decide", id=self.sessions[0].id(sequence), commit=commit)["outcome"],
                COMMITTED if commit else ABORTED,
            )
            self.assertEqual(self.get(0, b"a"), {"data": other if sequence == 3 else long})
        jobs = [self.execute(0, self.step(0, JOBS, "job_take"))[0]["jobs"][0]["value"] for _ in range(2)]
        self.assertEqual(jobs, [{"data": long}, {"data": other}])


class Failures(PreparedStepsTestCase):
    def changes(self) -> list[dict[str, Any]]:
        return [
            self.step(0, DICT, "dict_add", key=b"a", integer=10),
            self.step(0, JOBS, "job_put", value={"integer": 7}),
            self.step(0, LOG, "log_append", value={"integer": 8}),
        ]

    def repeat_prepare(self, client: wire.Connection) -> tuple[int, Any]:
        result = client.call("prepare_steps", **self.prepare_fields(0, 1, *self.changes()))["transaction"]
        self.assertEqual([step["number"] for step in result["steps"]], [0, 1, 1])
        return result["outcome"], result["steps"][0]["sum"]

    def assert_committed(self) -> None:
        self.assertEqual((self.get(0, b"a"), self.get(2, b"b")), ({"integer": 11}, {"integer": 1}))
        self.assertEqual(self.execute(0, self.step(0, JOBS, "job_take"))[0]["jobs"][0]["value"], {"integer": 7})
        self.assertEqual(
            [entry["value"] for entry in self.call_ok(0, "log_read", part=self.parts[0, LOG])["entries"]],
            [{"integer": 8}],
        )

    def prepare_both(self) -> None:
        """Prepares a transaction that the two nodes can resolve."""
        self.execute(0, self.put(0, b"a", 1))
        items = {0: {"steps": self.changes()}, 2: {"steps": [self.put(2, b"b", 1)]}}
        self.assertEqual(txn.prepare_on_all(self.sessions, items, "prepare_steps"), ["PREPARED"] * 2)

    def test_steps_stay_prepared_across_a_server_kill(self) -> None:
        self.open()
        self.execute(0, self.put(0, b"a", 1))
        self.prepare_ok(0, 1, *self.changes())
        self.grid.kill(0)
        self.grid.start(0)
        with wire.Connection(self.grid.port(0)) as client, wire.Connection(self.grid.port(0)) as other:
            other.send("execute_steps", items={"steps": [self.step(0, DICT, "dict_add", key=b"a", integer=1)]})
            self.assertEqual(self.repeat_prepare(client), (PREPARED, {"integer": 11}))
            busy = client.call(
                "prepare_steps",
                **self.prepare_fields(0, 1, self.step(0, DICT, "dict_add", key=b"a", integer=1), lane=2),
            )["transaction"]
            self.assertEqual((busy["outcome"], busy["reason"]), (ABORTED, BUSY))
            self.assertEqual(
                client.call("decide", id=self.sessions[0].id(1), commit=True)["transaction"]["outcome"], COMMITTED
            )
            self.assertEqual(other.receive()["transaction"]["steps"][0]["sum"], {"integer": 12})

    def test_nodes_commit_a_transaction_that_all_have_prepared(self) -> None:
        self.open()
        self.prepare_both()
        self.grid.kill(0)
        self.grid.start(0)
        self.connect()
        wait_until(lambda: self.repeat_prepare(self.connections[0]) == (COMMITTED, {"integer": 11}))
        self.assert_committed()

    def test_prepared_steps_survive_a_takeover(self) -> None:
        with Pairs(nodes=3, segment_size="8MiB") as grid:
            self.open(grid)
            self.prepare_both()
            grid.wait_for_copies(0)
            grid.lose()
            wait_until(lambda: grid.serves(second=True))
            self.connections[0] = self.enterContext(wire.Connection(grid.second_port()))
            wait_until(lambda: self.repeat_prepare(self.connections[0]) == (COMMITTED, {"integer": 11}))
            self.assert_committed()


class InvalidRequests(PreparedStepsTestCase):
    def test_bad_requests(self) -> None:
        self.open()
        put = self.put(0, b"a", 1)

        def refused(
            words: str, fields: dict[str, Any], status: str = "INVALID_ARGUMENT", operation: str = "prepare_steps"
        ) -> None:
            response = self.connections[0].call(operation, **fields)
            self.assertEqual(response["status"], status, response)
            self.assertIn(words, response["message"])

        refused("takes 1 to 100", self.prepare_fields(0, 1))
        refused("take a job in a transaction of its own", self.prepare_fields(0, 1, self.step(0, JOBS, "job_take")))
        refused("send each node its own part", self.prepare_fields(0, 1, put, self.put(2, b"a", 1)))
        refused("", self.prepare_fields(0, 1, self.put(2, b"a", 1)), status="WRONG_NODE")
        refused("send it as execute_steps or prepare_steps", self.prepare_fields(0, 1, put), operation="prepare")
        refused(
            "not among the participants",
            {**self.prepare_fields(0, 1, put), "participants": self.prepare_fields(0, 1)["participants"][1:]},
        )
        refused(
            "no transaction id", {name: value for name, value in self.prepare_fields(0, 1, put).items() if name != "id"}
        )
        refused(
            "look its name up", self.prepare_fields(0, 1, {**put, "part": {**put["part"], "id": 1}}), status="NOT_FOUND"
        )
        self.prepare_ok(0, 1, put)  # none of the refusals was recorded
        self.call_ok(0, "decide", id=self.sessions[0].id(1), commit=False)


if __name__ == "__main__":
    case.main()
