#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Event logs at the protocol level: appending, reading, waiting readers, overwriting, and server kills."""

from __future__ import annotations

import threading
import time
import unittest
from typing import Any

from lib import case, txn, wire
from lib.grid import Grid
from lib.journaled import Journaled

KIB, MIB = 1 << 10, 1 << 20
COMMITTED = 1
LONG_MS = 60000


class EventLogTestCase(unittest.TestCase):
    def open(self, length: int = MIB, **options: Any) -> None:
        self.grid = self.enterContext(Grid(nodes=1, segment_size=4 * MIB, **options))
        self.part: dict[str, int] = {"address": 64 * KIB, "length": length}
        self.connection = self.connect()
        self.part["id"] = self.call_ok("open_part", part=self.part, log={})["id"]

    def connect(self) -> wire.Connection:
        connection: wire.Connection = self.enterContext(wire.Connection(self.grid.port(0)))
        return connection

    def result(self, response: dict[str, Any]) -> dict[str, Any]:
        self.assertEqual(response["status"], "OK", response)
        return next(value for value in response.values() if isinstance(value, dict))

    def call_ok(self, operation: str, **fields: Any) -> dict[str, Any]:
        return self.result(self.connection.call(operation, **fields))

    def request(self, value: dict[str, Any], txn_id: Any = None) -> dict[str, Any]:
        return {
            **({"id": txn_id} if txn_id else {}),
            "items": {"steps": [{"part": self.part, "log_append": {"value": value}}]},
        }

    def append(self, value: dict[str, Any], txn_id: Any = None) -> int:
        result = self.call_ok("execute_steps", **self.request(value, txn_id))
        self.assertEqual(result["outcome"], COMMITTED, result)
        number: int = result["steps"][0]["number"]
        return number

    def append_many(self, values: list[dict[str, Any]]) -> dict[int, dict[str, Any]]:
        """Appends the values concurrently, and so in any order. Returns them by their numbers, in ascending order."""
        sent = {self.connection.send("execute_steps", **self.request(value)): value for value in values}
        responses = [self.connection.receive() for _ in values]
        appended = {self.result(response)["steps"][0]["number"]: sent[response["id"]] for response in responses}
        self.assertEqual(len(appended), len(values))
        return dict(sorted(appended.items()))

    def read(self, after: int = 0, **fields: Any) -> list[tuple[int, dict[str, Any]]]:
        return [
            (entry["number"], entry["value"])
            for entry in self.call_ok("log_read", part=self.part, after=after, **fields)["entries"]
        ]

    def read_all(self, after: int = 0) -> list[tuple[int, dict[str, Any]]]:
        found: list[tuple[int, dict[str, Any]]] = []
        while some := self.read(found[-1][0] if found else after):
            found += some
        return found

    def state(self) -> dict[str, int]:
        state: dict[str, int] = self.call_ok("open_part", part=self.part)["log"]
        return state


class Entries(EventLogTestCase):
    def test_appending_and_reading(self) -> None:
        self.open()
        self.assertEqual(
            (self.read(), self.state()["first"], self.state()["next"], self.state()["used_bytes"]), ([], 1, 1, 0)
        )
        values: list[dict[str, Any]] = [
            {"data": b""},
            {"text": "é".encode()},
            {"integer": -5},
            {"real": 1.5},
            {"json": b"[1]"},
            {"data": b"x" * 60000},
        ]
        begin = time.time()
        self.assertEqual([self.append(value) for value in values], [1, 2, 3, 4, 5, 6])
        found = self.read_all()
        self.assertEqual(found, list(enumerate(values, 1)))
        self.assertEqual((self.read(2, most=2), self.read(6)), (found[2:4], []))
        result = self.call_ok("log_read", part=self.part, after=4, most=1)
        self.assertEqual((len(result["entries"]), result["next"]), (1, 7))
        self.assertLess(abs(result["entries"][0]["time_ms"] / 1000 - begin), 3600)
        state = self.state()
        self.assertEqual((state["first"], state["next"], state["room_bytes"]), (1, 7, 15 * 64 * KIB))
        self.assertLessEqual(state["first_ms"], result["entries"][0]["time_ms"])

    def test_after_time_ms_must_match_the_last_entry_read(self) -> None:
        self.open()
        for _ in range(3):
            self.append({"data": bytes(40000)})  # one entry per block
        for after in (1, 2, 3):
            time_ms = self.call_ok("log_read", part=self.part, after=after - 1)["entries"][0]["time_ms"]
            self.assertEqual(self.read(after, after_time_ms=time_ms), self.read(after))
            for wait_ms in (0, LONG_MS):
                response = self.connection.call(
                    "log_read", part=self.part, after=after, after_time_ms=time_ms - 1, wait_ms=wait_ms
                )
                self.assertEqual(response["status"], "OUT_OF_RANGE", response)
        self.assertEqual(self.call_ok("log_read", part=self.part, after=3)["after_time_ms"], time_ms)
        for _ in range(20):
            self.append({"data": bytes(40000)})
        # entry 3 was overwritten, and the gap in the numbers shows that
        self.assertGreater(self.read(3, after_time_ms=time_ms)[0][0], 4)

    def test_oldest_entries_are_overwritten(self) -> None:
        self.open()
        count, seen, appended = 30000, 0, {}
        for first in range(0, count, 1000):
            appended |= self.append_many(
                [{"data": b"%d" % number + bytes(number % 97)} for number in range(first, first + 1000)]
            )
        self.assertEqual(list(appended), list(range(1, count + 1)))
        found = self.read_all()
        oldest = found[0][0]
        self.assertTrue(1 < oldest < count / 2, oldest)
        self.assertEqual([number for number, _ in found], list(range(oldest, count + 1)))
        for number, value in found:
            self.assertEqual(value, appended[number])
        self.assertEqual((self.state()["first"], self.state()["next"]), (oldest, count + 1))
        for after in (oldest - 1, oldest, count // 2, count - 1):
            self.assertEqual(self.read(after, most=1)[0][0], after + 1)
            seen += 1
        self.assertEqual(seen, 4)

    def test_many_clients_append_at_once(self) -> None:
        """The transactions have ids, as those of the client libraries do."""
        self.open()
        count, numbers = 1500, []

        def append(client: int, connection: wire.Connection) -> None:
            session = txn.Session(connection)
            for sequence in range(1, count // 16 + 1):  # one in each lane of the session
                for lane in range(16):
                    connection.send("execute_steps", **self.request({"integer": client}, session.id(sequence, lane)))
                numbers.extend(self.result(connection.receive())["steps"][0]["number"] for _ in range(16))

        threads = [threading.Thread(target=append, args=(client, self.connect())) for client in range(4)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        self.assertEqual(sorted(numbers), list(range(1, len(numbers) + 1)))
        found = [value["integer"] for _, value in self.read_all()]
        self.assertEqual([found.count(client) for client in range(4)], [len(numbers) // 4] * 4)

    def test_appends_together_with_other_steps(self) -> None:
        self.open()
        other = {"address": 2 * MIB, "length": MIB}
        other["id"] = self.call_ok("open_part", part=other, dict={})["id"]
        first, count = 1, 40
        for number in range(count):  # enough to fill several blocks
            steps: list[dict[str, Any]] = [
                {"part": self.part, "log_append": {"value": {"data": bytes(size) + b"%d" % number}}}
                for size in (20000, 0, 10000)
            ]
            steps.insert(1, {"part": other, "dict_add": {"key": b"n", "integer": 1}})
            result = self.call_ok("execute_steps", items={"steps": steps})
            self.assertEqual(
                (result["outcome"], [step["number"] for step in result["steps"]]),
                (COMMITTED, [first, 0, first + 1, first + 2]),
            )
            self.assertEqual(result["steps"][1]["sum"], {"integer": number + 1})
            first += 3
        found = self.read_all()
        self.assertEqual([number for number, _ in found], list(range(found[0][0], 3 * count + 1)))
        self.assertTrue(all(value["data"].lstrip(b"\0") == b"%d" % ((number - 1) // 3) for number, value in found))
        duplicate = {"part": other, "dict_put": {"key": b"n", "value": {"integer": 1}, "if_absent": True}}
        refused = self.call_ok("execute_steps", items={"steps": [steps[0], duplicate]})
        self.assertEqual((refused["refused_step"], self.state()["next"]), (1, 3 * count + 1))
        long = {"part": self.part, "log_append": {"value": {"data": bytes(40000)}}}
        self.assertEqual(
            self.connection.call("execute_steps", items={"steps": [long, long]})["status"], "INVALID_ARGUMENT"
        )

    def test_job_put_after_an_append(self) -> None:
        """Each step has its own limits: the job's value may be longer than a log entry."""
        self.open()
        jobs = {"address": 2 * MIB, "length": MIB}
        jobs["id"] = self.call_ok("open_part", part=jobs, jobs={})["id"]
        event, *values = {"data": b"x" * 40000}, {"data": b"y" * 100}, {"data": b"z" * 150000}
        steps = [
            {"part": self.part, "log_append": {"value": event}},
            *[{"part": jobs, "job_put": {"value": value}} for value in values],
        ]
        self.assertEqual(self.call_ok("execute_steps", items={"steps": steps})["outcome"], COMMITTED)
        self.assertEqual(self.read(), [(1, event)])
        taken = [
            self.call_ok("execute_steps", items={"steps": [{"part": jobs, "job_take": {}}]})["steps"][0]["jobs"][0][
                "value"
            ]
            for _ in values
        ]
        self.assertCountEqual(taken, values)

    def test_growing_the_region_keeps_all_entries_and_adds_capacity(self) -> None:
        self.open()
        first = self.append_many([{"data": bytes(50000)}] * 15)  # the log is now full
        self.part = {**self.part, "length": 2 * MIB}
        numbers = [*first, *self.append_many([{"data": bytes(50000)}] * 16)]
        self.assertEqual([number for number, _ in self.read_all()], numbers)
        self.append({"data": bytes(50000)})
        self.assertEqual([number for number, _ in self.read_all()], list(range(2, 33)))
        response = self.connection.call("log_read", part={**self.part, "length": MIB})
        self.assertEqual(response["status"], "NOT_FOUND")  # the client must look the name up again
        self.assertIn("longer", response["message"])

    def test_an_outdated_length_is_noticed_after_many_logs_were_dropped(self) -> None:
        """The node's table of structures knows the lengths, and is swept of dropped logs."""
        self.open()
        for number in range(1, 2100):
            self.part["id"] = number
            self.call_ok("write", address=self.part["address"], data=bytes(64))
            self.call_ok("open_part", part=self.part, log={})
        self.call_ok("open_part", part={**self.part, "length": 2 * MIB})
        self.assertEqual(self.connection.call("log_read", part=self.part)["status"], "NOT_FOUND")


class Waiting(EventLogTestCase):
    def test_all_waiting_readers_get_the_next_entry(self) -> None:
        self.open()
        self.append({"integer": 1})
        readers = [self.connect() for _ in range(5)]
        for reader in readers:
            reader.send("log_read", part=self.part, after=1, wait_ms=LONG_MS)
            reader.call("status")  # ensures that the node has received the read
        self.append({"integer": 2})
        for reader in readers:
            result = self.result(reader.receive())
            self.assertEqual([(entry["number"], entry["value"]) for entry in result["entries"]], [(2, {"integer": 2})])
        self.assertEqual(self.read(2, wait_ms=20), [])

    def test_no_entry_is_missed_while_others_append(self) -> None:
        """The log keeps moving to new blocks, and most reads fall between two appends."""
        self.open()
        count, failures = case.scale(3000, 500), []

        def follow(reader: wire.Connection) -> None:
            after = 0
            while after < count:
                response = reader.call("log_read", part=self.part, after=after, wait_ms=LONG_MS)
                numbers = [entry["number"] for entry in response.get("log_read", {}).get("entries", [])]
                if numbers != list(range(after + 1, after + 1 + len(numbers))) or not numbers:
                    failures.append((after, response["status"], numbers))
                    return
                after = numbers[-1]

        threads = [threading.Thread(target=follow, args=(self.connect(),)) for _ in range(3)]
        for thread in threads:
            thread.start()
        for number in range(1, count + 1):  # everything fits, so a slow reader loses nothing
            self.assertEqual(self.append({"data": bytes(2000 if number % 10 == 0 else 10)}), number)
        for thread in threads:
            thread.join()
        self.assertEqual(failures, [])

    def test_slow_readers_see_complete_entries_in_order(self) -> None:
        """Most entries are being overwritten when the readers request them."""
        self.open()
        count, failures, gaps, appended, received = case.scale(3000, 600), [], [], {}, set()

        def append(first: int) -> None:
            values = self.append_many([{"data": b"%d" % (first + i) + bytes(50000)} for i in range(20)])
            appended.update({number: value["data"].strip(b"\0") for number, value in values.items()})

        def follow(reader: wire.Connection) -> None:
            after = 0
            while after < count:
                for entry in self.result(reader.call("log_read", part=self.part, after=after, wait_ms=LONG_MS))[
                    "entries"
                ]:
                    gaps.extend([after] * (entry["number"] != after + 1))
                    received.add((entry["number"], entry["value"]["data"].strip(b"\0")))
                    if entry["number"] <= after:
                        failures.append((after, entry["number"]))
                    after = entry["number"]

        append(1)  # already more than the log holds
        threads = [threading.Thread(target=follow, args=(self.connect(),)) for _ in range(2)]
        for thread in threads:
            thread.start()
        for number in range(21, count + 1, 20):
            append(number)
        for thread in threads:
            thread.join()
        self.assertEqual(failures, [])
        self.assertEqual(received - appended.items(), set())
        self.assertTrue(gaps)

    def test_a_reader_is_told_when_the_region_is_dropped(self) -> None:
        self.open()
        wait = self.connection.send("log_read", part=self.part, wait_ms=LONG_MS)
        other = self.connect()
        other.call("write", address=self.part["address"], data=bytes(128 * KIB))
        response = self.connection.receive()
        self.assertEqual((response["id"], response["status"]), (wait, "NOT_FOUND"))


class ServerKills(EventLogTestCase):
    def test_each_append_is_applied_once_across_server_kills(self) -> None:
        self.open()
        session, count = txn.Session(self.connection), case.scale(60, 10)
        for number in range(1, count + 1):
            request = self.request({"data": b"%d" % number + bytes(20000)}, session.id(number))
            if number % 7 == 0:
                self.connection.send("execute_steps", **request)
                self.grid.kill(0)
                self.grid.start(0)
                self.connection = self.connect()
                # the node must know the region's length before it overwrites entries
                self.call_ok("open_part", part=self.part)
                request = txn.resend_after_kill(self.connection, request)
            for _ in range(2):  # the second request is a duplicate
                self.assertEqual(self.call_ok("execute_steps", **request)["steps"][0]["number"], number)
        found = self.read_all()
        self.assertEqual([number for number, _ in found], list(range(found[0][0], count + 1)))
        self.assertTrue(all(value["data"].rstrip(b"\0") == b"%d" % number for number, value in found))

    def test_the_journal_has_all_entries_that_were_appended(self) -> None:
        self.grid = self.enterContext(Journaled(segment_size=4 * MIB))
        self.part = {"address": 64 * KIB, "length": MIB}
        self.connection = self.connect()
        self.part["id"] = self.call_ok("open_part", part=self.part, log={})["id"]
        numbers = list(self.append_many([{"data": bytes(5000)} for _ in range(60)]))
        self.assertEqual([number for number, _ in self.read_all()], numbers)
        self.grid.cut_power(0)
        self.grid.restart_with_power_cuts(0)
        self.connection = self.connect()
        self.assertEqual([number for number, _ in self.read_all()], numbers)
        self.assertEqual(self.append({"integer": 1}), 61)

    def test_repeated_append_gets_its_result_after_the_region_has_grown(self) -> None:
        self.open()
        request = self.request({"integer": 1}, txn.Session(self.connection).id(1))
        first = self.call_ok("execute_steps", **request)["steps"]
        self.call_ok("open_part", part={**self.part, "length": 2 * MIB})
        self.assertEqual(self.connection.call("log_read", part=self.part)["status"], "NOT_FOUND")
        self.assertEqual(self.call_ok("execute_steps", **request)["steps"], first)
        self.part["length"] = 2 * MIB
        self.assertEqual(self.read(), [(1, {"integer": 1})])


class InvalidRequests(EventLogTestCase):
    def status(self, operation: str, **fields: Any) -> str:
        response = self.connection.call(operation, **fields)
        found: str = response["status"]
        if found != "OK":
            self.assertGreater(len(response["message"]), 20)
        return found

    def test_bad_requests(self) -> None:
        self.open()
        self.append({"integer": 1})
        self.assertEqual(self.status("execute_steps", **self.request({})), "INVALID_ARGUMENT")
        self.assertEqual(self.status("execute_steps", **self.request({"data": bytes(60001)})), "INVALID_ARGUMENT")
        self.assertEqual(self.status("execute_steps", **self.request({"data": b""}), wait_ms=1), "INVALID_ARGUMENT")
        self.assertEqual(self.status("log_read", part=self.part, wait_ms=60001), "INVALID_ARGUMENT")
        self.assertEqual(self.status("log_read"), "INVALID_ARGUMENT")
        # the reader would miss entry 2
        self.assertEqual(self.status("log_read", part=self.part, after=2), "OUT_OF_RANGE")
        self.assertEqual(self.status("log_read", part=self.part, after=(1 << 64) - 1), "OUT_OF_RANGE")
        other = {"address": 2 * MIB, "length": MIB}
        self.assertEqual(self.status("open_part", part=other, log={}, jobs={}), "INVALID_ARGUMENT")
        self.assertEqual(
            self.status("open_part", part={"address": 2 * MIB, "length": 64 * KIB}, log={}), "INVALID_ARGUMENT"
        )
        self.assertEqual(self.status("log_read", part=other), "NOT_FOUND")
        self.assertEqual(self.status("log_read", part={**self.part, "id": 1}), "NOT_FOUND")
        for fields in ({"dict": {}}, {"jobs": {}}):
            self.assertEqual(self.status("open_part", part=self.part, **fields), "FAILED_PRECONDITION")
        for operation, fields in (("dict_get", {"key": b"x"}), ("dict_scan", {}), ("job_scan", {})):
            self.assertEqual(self.status(operation, part=self.part, **fields), "FAILED_PRECONDITION")
        self.call_ok("open_part", part=other, jobs={})
        self.assertEqual(self.status("log_read", part=other), "FAILED_PRECONDITION")
        self.assertEqual(
            self.status("execute_steps", items={"steps": [{"part": other, "log_append": {"value": {"integer": 1}}}]}),
            "FAILED_PRECONDITION",
        )

    def test_overwritten_bytes_are_reported_as_data_loss(self) -> None:
        self.open()
        beyond = self.connection.call("read", address=64 * KIB + MIB, length=MIB)["read"]["data"]
        self.append_many([{"data": bytes(1000)}] * 100)
        seen = set()
        for location, data in (
            (64 * KIB + 30000, b"\xff" * 64),
            (64 * KIB + 24, b"\xff" * 8),
            (64 * KIB, b"\xff" * 8),
            (128 * KIB, b"\xff" * 24),
            (44, b"\1\0\0\0"),
            (40, b"\xff" * 4),
            (48, b"\xff" * 8),
        ):
            self.connection.call("write", address=self.part["address"] + location, data=data)
            for after in (0, 5, 40, 62, 99, 100):
                seen.add(self.status("log_read", part=self.part, after=after))
                seen.add(self.status("execute_steps", **self.request({"data": bytes(3000)})))
            self.assertLessEqual(seen, {"OK", "DATA_LOSS", "NOT_FOUND", "OUT_OF_RANGE"})
        self.assertIn("DATA_LOSS", seen)
        self.assertEqual(self.connection.call("read", address=64 * KIB + MIB, length=MIB)["read"]["data"], beyond)


if __name__ == "__main__":
    case.main()
