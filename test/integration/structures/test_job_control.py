#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Job queues at the protocol level: keys, periods, cancellation, error texts, lookups, waits and paged scans."""

import random
import time

from lib import case, txn
from lib.clock import WallClock
from lib.job_queues import (
    ABSENT,
    COMMITTED,
    FAILED,
    FULL,
    HOUR_MS,
    JOB_LOST,
    JOB_TAKEN,
    KIB,
    LONG_MS,
    MIB,
    NO_JOB,
    TAKEN,
    WAITING,
    JobQueueTestCase,
)
from lib.waiting import wait_until

CENTURY_MS = 100 * 365 * 24 * HOUR_MS  # a period that does not end during a test


def unique(key, data=b"", **fields):
    return "job_put_unique", {"key": key, "value": {"data": data}, **fields}


def added(results):
    return [(result["number"], not result["found"]) for result in results]


class JobControlTestCase(JobQueueTestCase):
    def take(self, txn_id=None, **fields):
        return super().take(txn_id, **{"lease_ms": HOUR_MS, **fields})

    def fail_next(self, error=b""):
        """Fails the next job of a queue with one attempt, and returns its number."""
        job = self.take()
        self.commit("job_retry", **self.job_ref(job), error=error)
        return job["number"]

    def used_bytes(self):
        """Returns the space that entries and pieces take, according to the blocks' headers."""
        header = self.call_ok("read", address=self.part["address"], length=64)["data"]
        blocks, first = int.from_bytes(header[44:48], "little"), int.from_bytes(header[48:56], "little")
        headers = [
            self.call_ok("read", address=self.part["address"] + first + block * 64 * KIB + 8, length=4)["data"]
            for block in range(blocks)
        ]
        return sum(
            16 * max(0, int.from_bytes(one[:2], "little") - 132 - int.from_bytes(one[2:], "little")) for one in headers
        )


class Keys(JobControlTestCase):
    def test_key_is_in_use_until_its_job_is_done_cancelled_or_failed(self):
        self.open(attempts=1)
        self.assertEqual(
            [self.put_unique(b"k", b"first"), self.put_unique(b"k", b"second"), self.put("plain")],
            [(1, True), (1, False), 2],
        )
        job = self.take()
        self.assertEqual((job["value"], self.put_unique(b"k")), ({"data": b"first"}, (1, False)))
        self.assertEqual(
            (self.get(key=b"k")["number"], self.get(number=1)["key"], self.get(number=2)["key"]), (1, b"k", b"")
        )
        self.assertEqual(
            [self.refusal("job_cancel", key=b"k"), self.refusal("job_cancel", number=1)], [JOB_TAKEN, JOB_TAKEN]
        )
        self.assertEqual(
            [self.refusal(step, **self.job_ref(self.get(number=1))) for step in ("job_done", "job_retry")],
            [JOB_LOST, JOB_LOST],
        )
        self.commit("job_done", **self.job_ref(job))
        self.commit("job_cancel", number=2)
        self.assertEqual(
            (self.get(key=b"k"), self.get(number=1), self.get(key=b"never"), self.get(number=0)), (None,) * 4
        )
        for fields in {"key": b"k"}, {"key": b"never"}, {"number": 2}, {"number": 0}:
            self.assertEqual(self.refusal("job_cancel", **fields), ABSENT)
        self.assertEqual(self.put_unique(b"k", delay_ms=HOUR_MS), (3, True))
        self.commit("job_cancel", key=b"k")
        self.assertEqual((self.put_unique(b"k"), self.fail_next(), self.get(key=b"k")["phase"]), ((4, True), 4, FAILED))
        self.assertEqual((self.put_unique(b"k"), self.counts()), ((5, True), (1, 0, 0, 1)))

    def test_retried_job_leaves_its_key_to_a_newer_job(self):
        self.open(attempts=1)
        self.put_unique(b"k")
        self.fail_next()
        self.commit("job_retry", **self.job_ref(self.get(number=1)))
        self.assertEqual(self.put_unique(b"k"), (1, False))  # without a newer job, it has the key again
        self.fail_next()
        self.assertEqual(self.put_unique(b"k", delay_ms=HOUR_MS), (2, True))
        self.commit("job_retry", **self.job_ref(self.get(number=1)))
        self.assertEqual([job["key"] for job in self.scan()], [b"k", b"k"])
        self.commit("job_done", **self.job_ref(self.take()))
        self.assertEqual((self.put_unique(b"k"), self.get(key=b"k")["number"]), ((2, False), 2))

    def test_job_whose_lease_has_expired_is_waiting(self):
        self.open()
        self.put("x")
        self.take(lease_ms=1000)
        wait_until(lambda: self.counts() == (1, 0, 0, 0))
        job = self.get(number=1)
        self.assertEqual((job["phase"], job["token"], job["due_ms"]), (WAITING, 0, 0))

    def test_job_whose_lease_has_expired_can_be_cancelled(self):
        self.open()
        self.put("x")
        job = self.take(lease_ms=1000)
        wait_until(lambda: self.step("job_cancel", number=1)["outcome"] == COMMITTED)
        self.assertEqual((self.refusal("job_done", **self.job_ref(job)), self.refusal("job_take")), (JOB_LOST, NO_JOB))

    def test_steps_of_a_transaction_see_each_other(self):
        self.open()
        self.assertEqual(
            added(self.commit_all(unique(b"a"), unique(b"a"), unique(b"b"))), [(1, True), (1, False), (3, True)]
        )
        job = self.take()
        self.assertEqual(added(self.commit_all(("job_done", self.job_ref(job)), unique(b"a"))[1:]), [(4, True)])
        self.commit_all(
            unique(b"c"), ("job_cancel", {"key": b"c"}), ("job_cancel", {"key": b"b"}), unique(b"b", b"replaced")
        )
        result = self.transaction(unique(b"d"), ("job_cancel", {"key": b"c"}))
        self.assertEqual((result["refusal"], result["refused_step"]), (ABSENT, 1))
        self.assertEqual(
            [(job["key"], job["value"]["data"]) for job in self.scan()], [(b"a", b""), (b"b", b"replaced")]
        )
        self.assertEqual((self.get(key=b"d"), self.put_unique(b"d")[1]), (None, True))

    def test_steps_see_each_other_in_a_queue_with_many_blocks(self):
        self.open(length=3 * MIB)
        for _ in range(5):
            self.commit_all(*[("job_put", {"value": {"data": bytes(4000)}})] * 50)
        for key in b"a", b"b", b"c", b"d", b"e":
            self.assertEqual([is_new for _, is_new in added(self.commit_all(unique(key), unique(key)))], [True, False])
            self.commit_all(unique(2 * key), ("job_cancel", {"key": 2 * key}))
        self.assertEqual(self.counts(), (255, 0, 0, 0))

    def test_largest_transactions(self):
        self.open(length=3 * MIB)
        keys = [b"%256d" % i for i in range(100)]
        for is_new in True, False:
            self.assertEqual(
                [not result["found"] for result in self.commit_all(*(unique(key, bytes(2000)) for key in keys))],
                [is_new] * 100,
            )
        writes = [{"address": 3 * MIB + 512 * KIB + 64 * i, "data": b"x"} for i in range(201)]
        steps = [{"part": self.part, "job_cancel": {"key": key}} for key in keys[:50]]
        self.assertEqual(
            self.connection.call("execute_steps", items={"steps": steps, "writes": writes})["status"],
            "INVALID_ARGUMENT",
        )
        self.assertEqual(
            self.call_ok("execute_steps", items={"steps": steps, "writes": writes[:200]})["outcome"], COMMITTED
        )
        self.assertEqual([job["key"] for job in self.scan()], keys[50:])

    def test_long_values(self):
        self.open(attempts=1)
        value = random.Random(1).randbytes(300 * KIB)
        self.assertEqual(self.put_unique(b"k", value), (1, True))
        used = self.used_bytes()
        self.assertEqual(
            (self.put_unique(b"k", value), self.put_unique(b"k", bytes(MIB)), self.used_bytes()),
            ((1, False), (1, False), used),
        )
        self.fail_next(b"too long")
        for job in self.get(key=b"k"), *self.scan(only_failed=True):
            self.assertEqual((job["value"], job["key"], job["error"]), ({"data": value}, b"k", b"too long"))
        self.commit("job_cancel", key=b"k")
        self.assertLess(self.used_bytes(), 100)

    def test_concurrent_puts_add_one_job_for_each_key(self):
        self.open()
        connections, keys = [self.connect() for _ in range(4)], [b"%d" % i for i in range(200)]
        for key in keys:
            for connection in connections:
                connection.send("execute_steps", **self.request("job_put_unique", key=key, value={"data": bytes(500)}))
        results = added(self.result(connection.receive())["steps"][0] for connection in connections for _ in keys)
        self.assertEqual(
            sorted(results), [(number, is_new) for number in range(1, 201) for is_new in (False, False, False, True)]
        )
        self.assertEqual(sorted(job["key"] for job in self.scan()), sorted(keys))

    def test_keys_of_removed_jobs_take_no_space_for_long(self):
        """Without garbage collection, these keys would fill the queue several times. The long value makes sure that its
        own collector spares live keys."""
        self.open(length=320 * KIB)
        self.put_unique(b"stays", bytes(5000), delay_ms=HOUR_MS)
        self.put_unique(b"periodic", period_ms=CENTURY_MS)
        self.commit("job_cancel", key=b"periodic")
        for batch in range(case.scale(1000, 160)):
            steps = [unique(b"%d.%d" % (batch, i), period_ms=i % 2) for i in range(50)]
            self.commit_all(*(("job_cancel", {"number": result["number"]}) for result in self.commit_all(*steps)))
        self.assertEqual(
            [self.put_unique(b"stays"), self.put_unique(b"periodic", period_ms=CENTURY_MS)], [(1, False), (2, False)]
        )
        self.assertEqual([job["key"] for job in self.scan()], [b"stays"])

    def test_full_queue_refuses_only_new_keys(self):
        self.open(length=320 * KIB, attempts=1)
        count = 0
        while (result := self.step("job_put_unique", key=b"%d" % count, value={"data": bytes(400)}))[
            "outcome"
        ] == COMMITTED:
            count += 1
        self.assertEqual(
            (result["refusal"], self.get(key=b"%d" % count), self.put_unique(b"0")), (FULL, None, (1, False))
        )
        error = "ä".encode() * 500
        for _ in range(count):
            self.fail_next(error)
        jobs = self.scan(only_failed=True)
        self.assertEqual([job["key"] for job in jobs], [b"%d" % i for i in range(count)])
        self.assertTrue(all(error.decode().startswith(job["error"].decode()) and job["failed_at_ms"] for job in jobs))
        self.assertLess(min(len(job["error"]) for job in jobs), len(error))
        for job in jobs:
            self.commit("job_cancel", key=job["key"])
        self.assertEqual(self.scan(), [])

    def test_put_is_applied_once_across_kills(self):
        self.open()
        session = txn.Session(self.connection)
        for sequence in range(1, case.scale(20, 4) + 1):
            request = self.request(
                "job_put_unique", session.id(sequence), key=b"%d" % sequence, value={"integer": sequence}
            )
            self.connection.send("execute_steps", **request)
            self.restart()
            self.assertEqual(
                added(self.call_ok("execute_steps", **txn.resend_after_kill(self.connection, request))["steps"]),
                [(sequence, True)],
            )
            self.assertEqual(self.put_unique(b"%d" % sequence), (sequence, False))

    def test_bad_requests(self):
        self.open()
        value = {"integer": 1}
        for kind, fields in (
            ("job_put_unique", {"value": value}),
            ("job_put_unique", {"value": value, "key": bytes(257)}),
            ("job_put_unique", {"key": b"k"}),
            ("job_put_unique", {"value": value, "key": b"k", "period_ms": 1 << 43}),
            ("job_cancel", {}),
            ("job_cancel", {"key": b""}),
        ):
            self.assertEqual(
                self.connection.call("execute_steps", **self.request(kind, **fields))["status"],
                "INVALID_ARGUMENT",
                fields,
            )
        for operation, fields in (
            ("job_get", {}),
            ("job_get", {"key": bytes(257)}),
            ("job_wait", {"wait_ms": 60001}),
            ("job_scan", {"from": 1 << 30}),
        ):
            self.assertEqual(
                self.connection.call(operation, part=self.part, **fields)["status"], "INVALID_ARGUMENT", fields
            )
        other = {"address": 2 * MIB, "length": MIB}
        self.call_ok("open_part", part=other, dict={})
        for operation, fields in ("job_get", {"number": 1}), ("job_get", {"key": b"k"}), ("job_wait", {}):
            self.assertEqual(self.connection.call(operation, part=other, **fields)["status"], "FAILED_PRECONDITION")


class Periods(JobControlTestCase):
    def test_one_job_in_each_period(self):
        self.open()
        before_ms = time.time() * 1000
        first = self.commit("job_put_unique", key=b"k", value={"integer": 1}, period_ms=CENTURY_MS)
        self.assertTrue(
            before_ms - 1000 <= CENTURY_MS - first["next_period_ms"] <= time.time() * 1000 + 1000,
            "periods are counted from 1970",
        )
        self.commit("job_done", **self.job_ref(self.take()))
        self.assertEqual([self.put_unique(b"k", period_ms=CENTURY_MS), self.get(key=b"k")], [(1, False), None])
        self.assertEqual([self.put_unique(b"k"), self.put_unique(b"k")], [(2, True), (2, False)])
        self.commit("job_done", **self.job_ref(self.take()))
        self.assertEqual(self.put_unique(b"k", period_ms=CENTURY_MS), (2, False))
        for number in 3, 4:  # a shorter period applies at once, and a job that still waits does not keep the key
            wait_until(lambda: self.put_unique(b"k", period_ms=20)[1])
            self.assertEqual(self.get(key=b"k")["number"], number)

    def test_clock_steps_and_restarts_start_no_period(self):
        clock = self.enterContext(WallClock())
        self.open(environment=clock.environment)
        self.put_unique(b"k", period_ms=CENTURY_MS)
        for offset_s in CENTURY_MS // 1000, -3600:
            clock.set(offset_s)
            self.assertEqual(self.put_unique(b"k", period_ms=CENTURY_MS), (1, False))
            self.restart()
            self.assertEqual(self.put_unique(b"k", period_ms=CENTURY_MS), (1, False))


class Failures(JobControlTestCase):
    def test_failed_job_has_the_error_of_its_last_attempt(self):
        self.open(attempts=2)
        self.put("x")
        self.fail_next(b"first")
        self.assertEqual([self.get(number=1)[name] for name in ("phase", "error", "failed_at_ms")], [WAITING, b"", 0])
        before_ms = time.time() * 1000
        self.fail_next(b"second")
        job = self.get(number=1)
        self.assertEqual((job["phase"], job["error"], job["due_ms"], self.scan()), (FAILED, b"second", 0, [job]))
        self.assertTrue(before_ms - 1000 <= job["failed_at_ms"] <= time.time() * 1000 + 1000)
        for error, kept in (
            (b"", b""),
            ("x€".encode() * 300, "x€".encode() * 250),
            ("€".encode() * 400, "€".encode() * 333),
            (b"ok\xff", b"ok"),
        ):
            self.commit("job_retry", **self.job_ref(self.get(number=1)), error=b"ignored")
            self.assertEqual([self.get(number=1)[name] for name in ("error", "failed_at_ms")], [b"", 0])
            self.fail_next(b"not the last")
            self.fail_next(error)
            self.assertEqual(self.get(number=1)["error"], kept)
        self.commit("job_done", **self.job_ref(self.get(number=1)))
        self.assertEqual(self.used_bytes(), 0)

    def test_expired_lease_is_the_error(self):
        self.open(attempts=1)
        self.put_unique(b"k")
        self.fail_next(b"earlier failure")
        self.commit("job_retry", **self.job_ref(self.get(number=1)))
        before_ms = time.time() * 1000
        self.take(lease_ms=1000)
        wait_until(lambda: self.get(number=1)["phase"] != TAKEN)
        job = self.get(number=1)
        self.assertIn(b"lease expired", job["error"])
        self.assertTrue(before_ms <= job["failed_at_ms"] <= time.time() * 1000 + 1000)
        self.assertEqual(
            (self.call_ok("job_wait", part=self.part)["ready"], self.scan(only_failed=True)), (False, [job])
        )
        self.assertEqual(self.refusal("job_take"), NO_JOB)  # stores the failure
        self.assertEqual((self.get(number=1), self.put_unique(b"k")), (job, (2, True)))

    def test_pages_of_failed_jobs_among_many_others(self):
        self.open(length=15 * MIB, segment_size=16 * MIB, attempts=1)
        for number in range(25):
            self.put(str(number))
            self.fail_next(b"%d" % number)
        for _ in range(case.scale(1000, 100)):
            self.commit_all(*[("job_put", {"value": {"integer": 0}})] * 100)
        for limit, sizes in (0, [25]), (10, [10, 10, 5]), (25, [25]), (1, [1] * 25):
            pages = self.pages(only_failed=True, limit=limit)
            self.assertEqual([len(page) for page in pages], sizes)
            self.assertEqual(sorted(int(job["error"]) for page in pages for job in page), list(range(25)))

    def test_pages_separate_jobs_with_the_same_position(self):
        """With this id as the seed, the hashes of jobs 30 and 32 have the same upper half."""
        self.open()
        self.part = {"address": 2 * MIB, "length": MIB, "id": 5547020}
        self.call_ok("open_part", part=self.part, jobs={})
        self.commit_all(*[("job_put", {"value": {"integer": 0}})] * 40)
        numbers = [job["number"] for (job,) in self.pages(limit=1)]
        self.assertEqual((sorted(numbers), abs(numbers.index(30) - numbers.index(32))), (list(range(1, 41)), 1))


class Waits(JobControlTestCase):
    def start(self, operation, **fields):
        """Sends a request on a new connection, and checks that it waits."""
        connection = self.connect()
        # a request that nothing wakes would get the same result at the end of its wait
        connection.socket.settimeout(LONG_MS / 1000 - 5)
        connection.send(operation, **fields)
        connection.send("status")
        self.assertIn("node_status", connection.receive())
        return connection

    def start_wait(self):
        return self.start("job_wait", part=self.part, wait_ms=LONG_MS)

    def test_wait_takes_no_job_and_no_wakeup(self):
        self.open()
        self.assertEqual(
            [self.call_ok("job_wait", part=self.part, wait_ms=ms)["ready"] for ms in (0, 20)], [False, False]
        )
        waiters = [self.start_wait() for _ in range(3)]
        worker = self.start("execute_steps", **self.request("job_take", wait_ms=LONG_MS, lease_ms=HOUR_MS))
        self.put("a")
        self.assertEqual(self.result(worker.receive())["steps"][0]["jobs"][0]["number"], 1)
        self.put("b")
        self.assertEqual([self.result(waiter.receive())["ready"] for waiter in waiters], [True] * 3)
        self.assertEqual((self.call_ok("job_wait", part=self.part)["ready"], self.counts()), (True, (1, 0, 1, 0)))

    def test_wait_ends_with_a_delay_or_a_lease(self):
        self.open()
        waiter = self.start_wait()
        self.put("x", delay_ms=200)
        self.assertTrue(self.result(waiter.receive())["ready"])
        self.take(lease_ms=1000)
        self.assertTrue(self.result(waiter.call("job_wait", part=self.part, wait_ms=LONG_MS))["ready"])
        self.assertEqual(self.take()["attempts"], 2)

    def test_cancelled_job_is_not_ready_and_a_drop_ends_the_wait(self):
        self.open()
        self.commit("job_cancel", number=self.put("x"))
        waiter = self.start_wait()
        self.call_ok("write", address=self.part["address"], data=bytes(64))
        self.assertEqual(waiter.receive()["status"], "NOT_FOUND")


if __name__ == "__main__":
    case.main()
