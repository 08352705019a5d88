#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Job queues at the protocol level: every step, refusals, the order of waiting workers, and server kills."""

from __future__ import annotations

import random
import time
from typing import Any

from lib import case, txn, wire
from lib.job_queues import (
    COMMITTED,
    FAILED,
    FULL,
    HOUR_MS,
    JOB_LOST,
    KIB,
    LONG_MS,
    MIB,
    NO_JOB,
    TAKEN,
    WAITING,
    JobQueueTestCase,
)
from lib.waiting import wait_until


class Steps(JobQueueTestCase):
    def test_each_step(self) -> None:
        self.open()
        self.assertEqual(self.refusal("job_take"), NO_JOB)
        self.assertEqual([self.put(text) for text in ("a", "b", "c")], [1, 2, 3])
        self.assertEqual(self.put("later", delay_ms=HOUR_MS), 4)
        first = self.take()
        self.assertEqual(
            (first["number"], first["attempts"], first["value"], first["phase"], first["due_ms"]),
            (1, 1, {"text": b"a"}, TAKEN, 30000),
        )
        self.assertEqual(self.counts(), (2, 1, 1, 0))
        self.commit("job_keep", **self.job_ref(first), lease_ms=HOUR_MS)
        self.assertGreater(self.scan()[0]["due_ms"], 60000)
        self.commit("job_done", **self.job_ref(first))
        for kind in ("job_done", "job_keep", "job_retry"):
            self.assertEqual(self.refusal(kind, **self.job_ref(first)), JOB_LOST, kind)
        second = self.take()
        self.commit("job_retry", **self.job_ref(second))
        self.assertEqual(self.refusal("job_done", **self.job_ref(second)), JOB_LOST)  # the retry invalidated the token
        self.assertEqual([self.take()["number"] for _ in range(2)], [3, 2])
        self.assertEqual(self.refusal("job_take"), NO_JOB)
        self.assertEqual(
            [(job["number"], job["phase"], job["attempts"]) for job in self.scan()],
            [(2, TAKEN, 2), (3, TAKEN, 1), (4, WAITING, 0)],
        )
        for value in ({"data": b""}, {"integer": -5}, {"real": 1.5}, {"json": b"[1]"}, {"data": b"x" * 4000}):
            self.commit("job_put", value=value)
            self.assertEqual(self.take()["value"], value)

    def test_job_fails_after_its_last_attempt(self) -> None:
        self.open(attempts=2)
        self.put("x")
        for attempts in (1, 2):
            job = self.take()
            self.assertEqual(job["attempts"], attempts)
            self.commit("job_retry", **self.job_ref(job))
        self.assertEqual((self.refusal("job_take"), self.counts()), (NO_JOB, (0, 0, 0, 1)))
        self.commit("job_retry", **self.job_ref(self.scan()[0]))  # retry the failed job, as an operator would
        unused = self.take()
        self.commit("job_retry", **self.job_ref(unused), unused=True)
        self.assertEqual([self.take(lease_ms=1000)["attempts"]], [1])
        # the first lease expired
        self.assertEqual(self.step("job_take", wait_ms=LONG_MS, lease_ms=1000)["steps"][0]["jobs"][0]["attempts"], 2)
        wait_until(lambda: self.refusal("job_take") == NO_JOB and self.counts() == (0, 0, 0, 1))
        self.commit("job_done", **self.job_ref(self.scan()[0]))
        self.assertEqual(self.scan(), [])

    def test_many_jobs_fail_at_the_same_time(self) -> None:
        """The leases of their last attempts all expire."""
        self.open(attempts=1)
        for number in range(300):
            self.put(str(number))
            self.take(lease_ms=1000)
        wait_until(lambda: self.counts()[2] == 0)
        self.assertEqual((self.refusal("job_take"), self.counts()), (NO_JOB, (0, 0, 0, 300)))

    def test_job_fails_when_its_last_lease_expires_even_without_a_take(self) -> None:
        self.open(attempts=1)
        for text in "retry", "remove", "finish late", "retry later":
            self.put(text)
        taken = [self.take(lease_ms=HOUR_MS) for _ in range(4)]
        for job in taken:  # shortened only now, because a take would record the failure of an earlier job
            self.commit("job_keep", **self.job_ref(job), lease_ms=1000)
        wait_until(lambda: self.counts()[2] == 0)
        failed = self.scan()
        self.assertEqual((self.counts(), [job["phase"] for job in failed]), ((0, 0, 0, 4), [FAILED] * 4))
        self.commit("job_retry", **self.job_ref(failed[0]))
        self.commit("job_done", **self.job_ref(failed[1]))
        self.commit("job_done", **self.job_ref(taken[2]))
        self.assertEqual(self.refusal("job_keep", **self.job_ref(failed[3])), JOB_LOST)
        self.assertEqual(self.counts(), (1, 0, 0, 1))
        # This take records the last job's failure, which leaves its listed token valid.
        self.assertEqual(self.take(lease_ms=HOUR_MS)["number"], 1)
        self.assertEqual(self.refusal("job_done", **self.job_ref(taken[3])), JOB_LOST)
        self.commit("job_retry", **self.job_ref(failed[3]))
        self.assertEqual(self.counts(), (1, 0, 1, 0))

    def test_late_retry_by_the_worker_does_not_restart_a_failed_job(self) -> None:
        self.open(attempts=1)
        self.put("slow")
        job = self.take(lease_ms=1000)
        wait_until(lambda: self.counts()[2] == 0)
        self.commit("job_retry", **self.job_ref(job))
        self.assertEqual(self.counts(), (0, 0, 0, 1))

    def test_many_jobs_keep_their_order(self) -> None:
        self.open()
        count = 2500
        for number in range(count):  # one at a time, since requests in flight have no order
            self.commit("job_put", value={"data": b"%d" % number + bytes(number % 400)})
        self.assertEqual([job["number"] for job in self.scan()], list(range(1, count + 1)))
        for number in range(1, count + 1):
            job = self.take()
            self.assertEqual((job["number"], job["value"]["data"].rstrip(b"\0")), (number, b"%d" % (number - 1)))
            self.commit("job_done", **self.job_ref(job))
        self.assertEqual(self.counts(), (0, 0, 0, 0))

    def test_take_sees_jobs_that_a_transaction_has_put(self) -> None:
        """The server's index of a block must not outlive a change that bypasses it."""
        self.open()
        self.put("later", delay_ms=HOUR_MS)
        for _ in range(3):
            numbers = [self.put("first")]
            numbers += [result["number"] for result in self.commit_all(*2 * [("job_put", {"value": {"data": b""}})])]
            self.assertEqual([self.take(lease_ms=HOUR_MS)["number"] for _ in numbers], numbers)
            self.assertEqual(self.refusal("job_take"), NO_JOB)

    def test_repeated_take_gets_its_job_whatever_the_size(self) -> None:
        self.open(segment_size=16 * MIB)
        session = txn.Session(self.connection)
        for sequence, size in enumerate((0, 152, 153, 1000, 4000, 4001, 20000), 1):
            self.put("x" * size)
            job = self.take(session.id(sequence))
            self.assertEqual(job["value"].get("text", b""), b"x" * size)
            self.assertEqual(self.take(session.id(sequence)), job)
            self.commit("job_done", **self.job_ref(job))

    def test_repeated_clear_spares_later_jobs(self) -> None:
        self.open()
        session = txn.Session(self.connection)
        self.put("x" * 500000)
        self.assertEqual(self.commit("job_clear", session.id(1))["number"], 0)
        self.put("y" * 500000)
        self.commit("job_clear", session.id(1))
        response = self.connection.call("execute_steps", items={"steps": [{"part": self.part, "job_clear": {}}] * 2})
        self.assertEqual((response["status"], self.counts()), ("INVALID_ARGUMENT", (1, 0, 0, 0)))
        self.commit("job_clear", cursor=2**64 - 1)
        self.assertEqual(self.counts(), (0, 0, 0, 0))

    def test_full_queue_refuses_puts_and_keeps_its_jobs(self) -> None:
        self.open()
        while True:
            result = self.step("job_put", value={"data": bytes(1000)})
            if result["outcome"] != COMMITTED:
                break
            count = result["steps"][0]["number"]
        self.assertEqual((result["refusal"], len(self.scan())), (FULL, count))
        for _ in range(count):
            self.commit("job_done", **self.job_ref(self.take()))
        self.put("there is room again")


class FastPath(JobQueueTestCase):
    """Only steps with a transaction id take the fast path."""

    def setUp(self) -> None:
        self.open(attempts=100, length=4 * MIB, segment_size=16 * MIB)
        self.session, self.sequence = txn.Session(self.connection), 0

    def pipeline(self, steps: list[tuple[str, dict[str, Any]]], with_ids: bool = True) -> list[dict[str, Any]]:
        """Sends up to 16 steps at once, and returns their responses in order."""
        self.sequence += 1
        requests = [
            self.request(kind, self.session.id(self.sequence, lane=lane) if with_ids else None, **fields)
            for lane, (kind, fields) in enumerate(steps)
        ]
        self.connection.raw(
            b"".join(wire.request("execute_steps", 1000 + i, **fields) for i, fields in enumerate(requests))
        )
        return sorted((self.connection.receive() for _ in steps), key=lambda response: response["id"])

    def test_both_paths_keep_one_order(self) -> None:
        rng = random.Random(1)
        waiting: list[tuple[int, bytes]] = []
        taken: list[dict[str, Any]] = []
        for round_number in range(300):
            with_ids, count = rng.random() < 0.8, rng.randint(1, 16)
            action = rng.choice(
                ["put", "put", "take", "done"]
                if round_number < 150
                else ["put", "take", "take", "done", "done", "retry"]
            )
            if action == "put":
                values = [rng.randbytes(rng.choice([1, 100, 200, 1000])) for _ in range(count)]
                results = [
                    self.result(response)
                    for response in self.pipeline([("job_put", {"value": {"data": data}}) for data in values], with_ids)
                ]
                waiting += sorted((result["steps"][0]["number"], data) for result, data in zip(results, values))
            elif action == "take":
                results = [
                    self.result(response)
                    for response in self.pipeline(count * [("job_take", {"lease_ms": HOUR_MS})], with_ids)
                ]
                jobs = [result["steps"][0]["jobs"][0] for result in results if result["outcome"] == COMMITTED]
                self.assertCountEqual([(job["number"], job["value"]["data"]) for job in jobs], waiting[:count])
                waiting, taken = waiting[count:], taken + jobs
            elif action == "retry" and taken:
                job = taken.pop()
                self.assertEqual(
                    self.result(self.pipeline([("job_retry", self.job_ref(job))], with_ids)[0])["outcome"], COMMITTED
                )
                waiting.append((job["number"], job["value"]["data"]))
            else:
                jobs, taken = taken[:count], taken[count:]
                for kind, refusal in (("job_keep", 0), ("job_done", 0), ("job_done", JOB_LOST)):
                    lease = {"lease_ms": HOUR_MS} if kind == "job_keep" else {}
                    for response in self.pipeline([(kind, {**self.job_ref(job), **lease}) for job in jobs], with_ids):
                        self.assertEqual(self.result(response)["refusal"], refusal)
        self.assertEqual(self.counts(), (len(waiting), 0, len(taken), 0))

    def test_bad_step_fails_alone(self) -> None:
        put = ("job_put", {"value": {"data": b"x"}})
        for bad in (
            ("job_take", {"lease_ms": 1}),
            ("job_put", {}),
            ("job_put", {**put[1], "wait_ms": 1}),
            ("job_take", {"wait_ms": 60001}),
        ):
            self.assertEqual(
                [response["status"] for response in self.pipeline([put, put, bad, put])],
                ["OK", "OK", "INVALID_ARGUMENT", "OK"],
            )
        self.assertEqual(self.counts(), (12, 0, 0, 0))
        self.part = {**self.part, "id": self.part["id"] ^ 1}
        self.assertEqual(self.pipeline([put])[0]["status"], "NOT_FOUND")


class Waiting(JobQueueTestCase):
    def test_waiting_workers_are_served_in_order_one_per_job(self) -> None:
        self.open()
        workers = [self.connect() for _ in range(4)]
        waits = [self.connection.send("execute_steps", **self.request("job_take", wait_ms=LONG_MS)) for _ in range(4)]
        self.connection.call("status")  # ensures that the node has received the takes
        for worker in workers:  # these queue up after the first four
            worker.send("execute_steps", **self.request("job_take", wait_ms=LONG_MS))
        for number, wait in enumerate(waits, 1):
            put = self.connection.send("execute_steps", **self.request("job_put", value={"integer": number}))
            both = {
                response["id"]: self.result(response)
                for response in (self.connection.receive(), self.connection.receive())
            }
            self.assertEqual([result["outcome"] for result in both.values()], [COMMITTED] * 2, both)
            responses = {name: result["steps"][0] for name, result in both.items()}
            self.assertEqual(set(responses), {put, wait})
            self.assertEqual(responses[wait]["jobs"][0]["number"], number)
        for number in range(5, 9):
            self.put("x")
        self.assertEqual(
            {self.result(worker.receive())["steps"][0]["jobs"][0]["number"] for worker in workers}, set(range(5, 9))
        )

    def test_take_racing_with_the_end_of_a_delay(self) -> None:
        self.open()
        for number in range(1, 301):
            self.put("soon", delay_ms=1)
            taken: list[Any] = []
            while not taken:
                for _ in range(50):  # one of these arrives just as the delay ends
                    self.connection.send("execute_steps", **self.request("job_take"))
                responses = [self.result(self.connection.receive()) for _ in range(50)]
                taken = [response["steps"][0]["jobs"][0] for response in responses if response["outcome"] == COMMITTED]
            self.assertEqual([job["number"] for job in taken], [number])
            self.commit("job_done", **self.job_ref(taken[0]))

    def test_waiting_take_works_after_any_other_request_on_the_connection(self) -> None:
        self.open()
        self.connect().send("execute_steps", **self.request("job_take", wait_ms=LONG_MS))
        others: tuple[tuple[str, dict[str, Any]], ...] = (
            ("status", {}),
            ("stats", {}),
            ("clients", {}),
            ("holders", {"address": 3 * MIB}),
            ("read", {"address": 3 * MIB, "length": 70000}),
            ("execute_steps", self.request("job_take")),
            ("multi", {"reads": [{"address": 3 * MIB, "length": 8}]}),
        )
        for operation, fields in 5 * others:
            self.connection.send(operation, **fields)
            self.connection.send("execute_steps", **self.request("job_take", wait_ms=1))
            responses = [self.connection.receive() for _ in range(2)]
            self.assertEqual([response["status"] for response in responses], ["OK", "OK"])

    def test_waiting_worker_wakes_when_a_delay_or_a_lease_expires(self) -> None:
        self.open()
        before_put = time.monotonic()
        self.put("x", delay_ms=300)
        taken = self.step("job_take", wait_ms=LONG_MS, lease_ms=1000)["steps"][0]["jobs"][0]
        self.assertGreater(time.monotonic() - before_put, 0.25, "the job was taken during its delay")
        again = self.step("job_take", wait_ms=LONG_MS)["steps"][0]["jobs"][0]
        self.assertEqual((taken["attempts"], again["number"], again["attempts"]), (1, taken["number"], 2))
        self.assertEqual(self.refusal("job_done", **self.job_ref(taken)), JOB_LOST)
        self.assertEqual(self.step("job_take", wait_ms=50)["refusal"], NO_JOB)

    def test_worker_that_disconnects_while_waiting_takes_no_job(self) -> None:
        self.open()
        disconnected = self.connect()
        disconnected.send("execute_steps", **self.request("job_take", wait_ms=LONG_MS))
        self.connection.send("execute_steps", **self.request("job_take", wait_ms=LONG_MS))
        disconnected.close()
        watcher = self.connect()
        wait_until(lambda: watcher.call("status")["node_status"]["connections"] == 2)
        self.connection.send("execute_steps", **self.request("job_put", value={"integer": 1}))
        responses = [self.result(self.connection.receive())["steps"][0] for _ in range(2)]
        self.assertEqual(sum(len(response["jobs"]) for response in responses), 1)

    def test_repeated_take_gets_its_first_result_while_others_wait(self) -> None:
        self.open()
        session = txn.Session(self.connection)
        self.put("a")
        first = self.take(session.id(1))
        other = self.connect()
        other.send("execute_steps", **self.request("job_take", wait_ms=LONG_MS))
        other.call("status")  # ensures that the node has received the take
        take = self.connection.send("execute_steps", **self.request("job_take", session.id(1), wait_ms=LONG_MS))
        self.connection.send("status")
        response = self.connection.receive()
        self.assertEqual(response["id"], take)  # the take did not wait
        self.assertEqual(self.result(response)["steps"][0]["jobs"], [first])


class ServerKills(JobQueueTestCase):
    def test_no_job_is_lost_or_duplicated_across_server_kills(self) -> None:
        self.open()
        session, done, sequence = txn.Session(self.connection), [], 0

        def commit_with_kills(kind: str, **fields: Any) -> dict[str, Any]:
            """Commits a step. For every seventh step, kills the server first and resends the step."""
            nonlocal sequence
            sequence += 1
            request = self.request(kind, session.id(sequence), **fields)
            if sequence % 7 == 0:
                self.connection.send("execute_steps", **request)
                self.grid.kill(0)
                self.grid.start(0)
                self.connection = self.connect()
                request = txn.resend_after_kill(self.connection, request)
            result = self.call_ok("execute_steps", **request)
            self.assertEqual(result["outcome"], COMMITTED, result)
            found: dict[str, Any] = result["steps"][0]
            return found

        count = case.scale(60, 10)
        numbers = [commit_with_kills("job_put", value={"integer": number})["number"] for number in range(count)]
        self.assertEqual(numbers, list(range(1, count + 1)))
        for _ in numbers:
            job = commit_with_kills("job_take", lease_ms=HOUR_MS)["jobs"][0]
            commit_with_kills("job_done", **self.job_ref(job))
            done.append(job["number"])
        self.assertEqual((done, self.scan()), (numbers, []))

    def test_workers_keep_their_jobs_over_a_restart(self) -> None:
        self.open()
        self.put("x")
        job = self.take(lease_ms=1000)
        wait_until(lambda: self.counts() == (1, 0, 0, 0))  # the lease has expired, but no worker has taken the job
        self.grid.kill(0)
        self.grid.start(0)
        self.connection = self.connect()
        self.assertEqual(self.refusal("job_take"), NO_JOB)
        self.commit("job_keep", **self.job_ref(job))
        self.commit("job_done", **self.job_ref(job))


class InvalidRequests(JobQueueTestCase):
    def status(self, operation: str, **fields: Any) -> str:
        response = self.connection.call(operation, **fields)
        found: str = response["status"]
        if found != "OK":
            self.assertGreater(len(response["message"]), 20)
        return found

    def test_bad_requests(self) -> None:
        self.open()
        for kind, fields in (
            ("job_put", {}),
            ("job_put", {"value": {"data": bytes(4 * MIB - 4095)}}),
            ("job_put", {"value": {"integer": 1}, "delay_ms": 1 << 43}),
            ("job_take", {"lease_ms": 999}),
            ("job_take", {"lease_ms": 86400001}),
            ("job_keep", {"number": 1, "lease_ms": 1}),
            ("job_retry", {"number": 1, "delay_ms": 1 << 43}),
            ("job_take", {"wait_ms": 60001}),
            ("job_done", {"number": 1, "wait_ms": 1}),
        ):
            self.assertEqual(
                self.status("execute_steps", **self.request(kind, **fields)), "INVALID_ARGUMENT", (kind, fields)
            )
        part, other = self.part, {"address": 2 * MIB, "length": MIB}
        self.assertEqual(self.status("open_part", part=other, jobs={}, dict={}), "INVALID_ARGUMENT")
        self.assertEqual(self.status("open_part", part=other, jobs={"attempts": 10001}), "INVALID_ARGUMENT")
        self.assertEqual(self.status("open_part", part=other), "NOT_FOUND")
        self.assertEqual(self.status("open_part", part=part, dict={}), "FAILED_PRECONDITION")
        self.assertEqual(self.status("dict_get", part=part, key=b"x"), "FAILED_PRECONDITION")
        self.assertEqual(self.status("dict_scan", part=part), "FAILED_PRECONDITION")
        self.assertEqual(
            self.status("execute_steps", items={"steps": [{"part": part, "dict_check": {"key": b"x"}}]}),
            "FAILED_PRECONDITION",
        )
        self.call_ok("open_part", part=other, dict={})
        self.assertEqual(self.status("job_scan", part=other), "FAILED_PRECONDITION")
        self.assertEqual(
            self.status("execute_steps", items={"steps": [{"part": other, "job_take": {}}]}), "FAILED_PRECONDITION"
        )
        self.assertEqual(self.status("job_scan", part={**part, "id": 1}), "NOT_FOUND")

    def test_overwritten_bytes_are_reported_as_data_loss(self) -> None:
        self.open()
        beyond = self.connection.call("read", address=64 * KIB + MIB, length=MIB)["read"]["data"]
        for number in range(300):
            self.put(str(number))
        for location, data in (
            (64 * KIB + 2200, b"\xff" * 64),
            (4096 + 32768, b"\1" * 64),
            (64, b"\xff" * 16),
            (64 * KIB + 64, b"\x84\0" * 1024),
            (4096, b"\xff" * 32768),
            (64 * KIB, b"\xff" * 64),
            (36, b"\xff" * 28),
        ):
            self.connection.call("write", address=self.part["address"] + location, data=data)
            seen = set()
            for _ in range(20):
                for kind, fields in (
                    ("job_take", {}),
                    ("job_put", {"value": {"integer": 1}}),
                    ("job_done", {"number": 7, "token": 7}),
                ):
                    seen.add(self.status("execute_steps", **self.request(kind, **fields)))
            self.assertLessEqual(seen, {"OK", "DATA_LOSS", "NOT_FOUND"})
        self.assertIn("DATA_LOSS", seen)
        self.assertEqual(self.connection.call("read", address=64 * KIB + MIB, length=MIB)["read"]["data"], beyond)


if __name__ == "__main__":
    case.main()
