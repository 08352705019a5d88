#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Which requests wait for a snapshot, and for how long. The test is the leader, and pulls when it likes."""

import contextlib
import itertools
import json
import os
import signal
import urllib.request

from lib import case, txn
from lib.grid import Port
from lib.job_queues import COMMITTED, LONG_MS, JobQueueTestCase
from lib.snapshots import FROZEN, PAGE, Exchange, begin_collection, status
from lib.stalls import repeat_if_stalled, timing
from lib.waiting import wait_until

MIB = 1 << 20
K = 16 * MIB
SLOTS = 256
DATA = 8 * MIB  # From here on, no page is zero.
BUDGET = SLOTS // 4  # before the capture has advanced
PREPARED, ADD, INT64 = 2, 1, 4


class Pacing(JobQueueTestCase):
    def start(self, setting="", nodes=1, server=""):
        self.metrics = self.enterContext(contextlib.closing(Port()))
        settings = f"interval = 0 preserve_limit = {SLOTS * PAGE} {setting}"
        arguments = [f"--metrics-port={self.metrics.number}"] if nodes == 1 else []
        self.open(segment_size=K, nodes=nodes, snapd=True, snapshot=settings, arguments=arguments, server=server)
        self.nodes = nodes
        self.leader = self.enterContext(Exchange(self.grid))
        self.rounds = itertools.count(1 << 8, 1 << 8)
        for address in range(DATA, K, BUDGET * PAGE):
            self.call_ok("write", address=address, data=os.urandom(BUDGET * PAGE))

    def cut(self):
        def attempt():
            self.round = next(self.rounds)
            frozen = self.leader.call("freeze", round=self.round, lease_ms=10000, segment_size=K, nodes=self.nodes)
            is_frozen = frozen.get("freeze", {}).get("outcome") == FROZEN
            return is_frozen and self.leader.call("cut", round=self.round).get("cut", {}).get("done")

        wait_until(attempt, what="a cut")

    def use_up_budget(self):
        """Returns the id of a write that has to wait."""
        self.cut()
        self.call_ok("write", address=DATA, data=os.urandom(BUDGET * PAGE))
        return self.connection.send("write", address=K - MIB, data=b"late")

    def pull_all(self):
        offset = 0
        while True:
            answer = self.leader.call("pull", round=self.round, offset=offset, max_bytes=MIB)
            if answer["status"] != "OK" or answer["pull"]["complete"]:
                return answer
            offset = answer["pull"]["next_offset"]

    def assert_passes(self, operation, timeout_ms=0, **fields):
        """Checks that a request is answered while the earlier write still waits, and returns its result."""
        number = self.connection.send(operation, timeout_ms=timeout_ms, **fields)
        answer = self.connection.receive()
        with timing():  # The wait ends after a second.
            self.assertEqual((answer["id"], answer["status"]), (number, "OK"), operation)
        return self.result(answer)

    def repeat(self, check):
        def attempt(_):
            self.connection = self.connect()
            check()

        repeat_if_stalled(self, 0.25, attempt)

    def test_write_waits_until_the_capture_advances(self):
        self.start()

        def check():
            late = self.use_up_budget()
            self.assert_passes("read", address=K - MIB, length=4)
            answer = self.pull_all()
            self.assertEqual(answer["status"], "OK", answer["message"])
            self.assertEqual(self.connection.receive()["id"], late)
            with timing():
                self.assertGreater(status(self.grid)["part"]["paced_ns"], 0)

        self.repeat(check)

    def test_reply_waits_for_a_write_that_the_buffers_cannot_hold(self):
        """Otherwise its client would send the next one at once, until preserve_limit is exhausted."""
        self.start(server=f"max_message = {BUDGET * PAGE} max_buffers = {(BUDGET + 16) * PAGE}")

        def check():
            data = os.urandom(41 * PAGE)
            self.cut()
            self.call_ok("write", address=DATA, data=os.urandom(BUDGET * PAGE))
            late = self.connection.send("write", address=K - MIB, data=data)
            wait_until(lambda: self.assert_passes("read", address=K - MIB, length=16)["data"] == data[:16])
            self.assert_passes("status")
            answer = self.pull_all()
            self.assertEqual(answer["status"], "OK", answer["message"])
            answer = self.connection.receive()
            self.assertEqual((answer["id"], answer["status"]), (late, "OK"))

        self.repeat(check)

    def test_reads_renewals_decisions_and_preserved_pages_do_not_wait(self):
        self.start()
        addresses = itertools.count(K - 2 * MIB, 2 * PAGE)

        def check():
            session, owner, address = txn.Session(self.connection), os.urandom(16), next(addresses)
            self.call_ok("write", address=address, data=bytes(8))
            self.put("job")
            job = self.job_ref(self.take(lease_ms=LONG_MS))
            self.cut()
            self.call_ok("write", address=DATA, data=os.urandom((BUDGET - 1) * PAGE))
            vote = self.result(session.prepare(1, writes=[txn.write(address + PAGE, b"vote")]))
            self.assertEqual(vote["outcome"], PREPARED)
            self.call_ok("write", address=DATA + MIB, data=b"the last slot")
            self.connection.send("write", address=K - MIB, data=b"late")

            self.assert_passes("read", address=K - MIB, length=4)
            self.assert_passes("write", address=DATA, data=b"preserved already")
            self.assert_passes("write", address=4 * MIB, data=os.urandom(2 * SLOTS * PAGE))  # pages of zeros
            self.assertEqual(self.assert_passes("decide", id=session.id(1), commit=True)["outcome"], COMMITTED)
            self.assertTrue(self.assert_passes("take", address=address, owner=owner, ticket=1)["taken"])
            self.assertTrue(self.assert_passes("keep_owner", owner=owner)["known"])
            for kind in ("job_keep", "job_done"):
                self.assertEqual(self.assert_passes("execute_steps", **self.request(kind, **job))["outcome"], COMMITTED)

        self.repeat(check)

    def test_votes_and_calls_with_short_timeouts_stop_waiting_in_time(self):
        self.start()

        def check():
            session = txn.Session(self.connection)
            self.use_up_budget()
            self.assert_passes("write", timeout_ms=600, address=K - 2 * MIB, data=b"urgent")
            fields = session.prepare_fields(1, [(0, session.id(1))], writes=[txn.write(K - 3 * MIB, b"vote")])
            self.assertEqual(self.assert_passes("prepare", **fields)["outcome"], PREPARED)

        self.repeat(check)

    def test_steps_and_updates_wait(self):
        self.start()
        self.put("first")

        def check():
            late = self.use_up_budget()
            put = self.connection.send("execute_steps", **self.request("job_put", value={"text": b"second"}))
            rows = {"operation": ADD, "type": INT64, "operand_type": INT64, "length": 8, "operands": txn.word(1)}
            update = self.connection.send("update", rows=rows | {"addresses": txn.word(K - 2 * MIB)})
            self.assert_passes("read", address=0, length=1)
            self.pull_all()
            self.assertEqual({self.connection.receive()["id"] for _ in range(3)}, {late, put, update})

        self.repeat(check)

    def test_call_that_waited_long_for_a_migration_leaves_writers_paced(self):
        self.start(nodes=2)
        growth = {"part": self.part | {"id": 0}, "min_bytes": 2 * MIB}

        def check():
            slow = self.connect()
            self.grid.servers[1].kill(signal.SIGSTOP)  # The migration needs the directory's node.
            try:
                slow.send("open_part", timeout_ms=2400, **growth)
                answer = self.connection.call("open_part", timeout_ms=850, **growth)
                self.assertEqual(answer["status"], "DEADLINE_EXCEEDED")
                self.use_up_budget()
            finally:
                self.grid.servers[1].kill(signal.SIGCONT)
            slow.receive()
            self.assert_passes("read", address=K - MIB, length=4)

        self.repeat(check)

    def test_restarted_server_goes_on_pacing(self):
        self.start()

        def check():
            self.cut()
            self.call_ok("write", address=DATA, data=os.urandom(BUDGET * PAGE))
            self.restart()
            late = self.connection.send("write", address=K - 2 * MIB, data=os.urandom(SLOTS * PAGE))
            self.assert_passes("read", address=0, length=1)
            answer = self.pull_all()
            with timing():
                self.assertEqual(answer["status"], "OK", answer["message"])
            self.assertEqual(self.connection.receive()["id"], late)

        self.repeat(check)

    def test_workers_count_the_slots_of_scattered_writes(self):
        """Counting reads all of each page of zeros, which would hold up the I/O thread."""
        self.start()

        def check():
            session = txn.Session(self.connection)
            self.cut()
            before = self.call_ok("status")["jobs_handed_to_workers"]
            self.result(session.execute(1, writes=[txn.write(4 * MIB + i * PAGE, b"\0") for i in range(64)]))
            with timing():
                self.assertGreater(self.call_ok("status")["jobs_handed_to_workers"], before)

        self.repeat(check)

    def test_stuck_capture_fails_instead_of_holding_writers(self):
        self.start()
        self.cut()
        for address in range(DATA, K, PAGE):
            self.call_ok("write", address=address, data=b"x")
        self.assertIn("preserve_limit", self.pull_all()["message"])

    def test_stopping_server_runs_the_waiting_requests(self):
        self.start()
        late = self.use_up_budget()
        self.connection.send("read", address=0, length=1)
        answers = [self.connection.receive()]
        self.grid.servers[0].kill(signal.SIGTERM)
        answers.append(self.connection.receive())
        self.assertEqual([answer["status"] for answer in answers if answer["id"] == late], ["OK"])
        self.connection.close()
        self.assertEqual(self.grid.servers[0].wait(), 0)

    def test_status_doctor_and_metrics_show_the_slowing(self):
        self.start("pace_writers = true rate_limit = 1MiB")

        def check():
            with Exchange(self.grid) as exchange:
                self.assertTrue(begin_collection(self.grid, exchange))
                self.call_ok("write", address=K - 2 * MIB, data=os.urandom(2 * SLOTS * PAGE))
                answer = exchange.receive()
            with timing():
                self.assertEqual(answer["status"], "OK", answer["message"])

        self.repeat(check)
        self.assertGreater(json.loads(self.grid.mcomp("--json", "snapshot", "status").stdout)["paced_ns"], 0)
        self.assertRegex(self.grid.mcomp("snapshot", "status").stdout, b"slowed a node's writers.*preserve_limit")
        self.assertRegex(self.grid.mcomp("doctor", check=False).stdout, rb"slowed\s+a\s+node's\s+writers")
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://127.0.0.1:{self.metrics.number}/metrics") as response:
            self.assertRegex(response.read(), rb"\nmcomp_paced_requests_total [1-9]")

    def test_without_pacing_nothing_waits(self):
        self.start("pace_writers = false")
        self.cut()
        for address in range(DATA, DATA + 2 * SLOTS * PAGE, PAGE):
            self.call_ok("write", address=address, data=b"x")
        self.assertRegex(self.pull_all()["message"], "than preserve_limit has room for$")


if __name__ == "__main__":
    case.main()
