#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""At the protocol level: a job wakes one waiting worker, and idle clients do not use up a node's sessions."""

from typing import Any

from lib import case
from lib.grid import Grid
from lib.job_queues import COMMITTED, HOUR_MS, LONG_MS, MIB, NO_JOB, JobQueueTestCase
from lib.txn import Session, add
from lib.waiting import idle
from lib.wire import Connection

SESSIONS = 126
NO_SESSION = 4


class Wakeups(JobQueueTestCase):
    def setUp(self) -> None:
        self.open()
        self.workers = self.connect()
        # a request that nothing wakes would get the same result at the end of its wait
        self.workers.socket.settimeout(LONG_MS / 1000 - 5)

    def drain(self, connection: Connection) -> int:
        """Returns the number of responses that arrive before that to a new request."""
        connection.send("status")
        count = 0
        while "node_status" not in connection.receive():
            count += 1
        return count

    def send_wait(self) -> None:
        self.workers.send("job_wait", part=self.part, wait_ms=LONG_MS)

    def start_waits(self, count: int) -> None:
        for _ in range(count):
            self.send_wait()
        self.drain(self.workers)

    def start_take(self, txn_id: dict[str, int]) -> None:
        self.workers.send("execute_steps", **self.request("job_take", txn_id, LONG_MS))
        self.assertEqual(self.drain(self.workers), 0)

    def next_result(self) -> dict[str, Any]:
        return self.result(self.workers.receive())

    def test_job_wakes_one_of_many(self) -> None:
        woken = [50]
        for _ in range(20):
            self.start_waits(woken[-1])
            self.put("x")
            self.assertTrue(self.next_result()["ready"])
            self.take(lease_ms=HOUR_MS)
            woken.append(1 + self.drain(self.workers))
        self.assertGreaterEqual(woken.count(1), 3, woken)  # others are woken whenever this test is slow to take the job

    def test_job_that_is_not_taken_wakes_all(self) -> None:
        self.start_waits(100)
        self.put("x")
        self.assertEqual([self.next_result()["ready"] for _ in range(100)], [True] * 100)

    def test_each_job_of_a_burst_wakes_a_worker(self) -> None:
        self.start_waits(20)
        self.commit_all(*[("job_put", {"value": {"text": b"x"}})] * 20)
        for number in range(1, 21):
            self.assertTrue(self.next_result()["ready"])
            self.assertEqual(self.take(lease_ms=HOUR_MS)["number"], number)


class IdleClients(Wakeups):
    """Also repeats the tests of wakeups with JobSelect."""

    def send_wait(self) -> None:
        self.workers.send("job_select", parts=[self.part] * 2, wait_ms=LONG_MS)

    def test_waiting_takes_give_up_their_sessions(self) -> None:
        for _ in range(SESSIONS + 20):
            self.start_take(Session(self.connection).id(1))
        self.put("x", Session(self.connection).id(1))
        while (result := self.next_result())["outcome"] != COMMITTED:  # the woken workers never come back
            self.assertEqual(result["refusal"], NO_JOB)

    def test_take_needs_a_session_only_for_a_job(self) -> None:
        session = Session(self.connection)
        session.close()
        self.assertEqual(self.refusal("job_take", txn_id=session.id(1)), NO_JOB)
        for lane in range(10):
            self.start_take(session.id(2, lane))
        self.put("x")
        self.assertEqual(self.next_result()["refusal"], NO_JOB)
        self.assertEqual(self.step("job_take", session.id(3), LONG_MS)["outcome"], NO_SESSION)
        self.assertEqual(self.take(Session(self.connection).id(1), wait_ms=LONG_MS)["attempts"], 1)

    def test_idle_writer_gives_up_its_session(self) -> None:
        sessions = [Session(self.connection) for _ in range(SESSIONS)]
        self.put("x", sessions[7].id(1))
        idle(0.2)  # a session is kept for 0.1 s after a commit
        self.assertEqual(Session(self.connection).number, sessions[7].number)
        self.assertEqual(self.step("job_put", sessions[7].id(1), value={"text": b"x"})["outcome"], NO_SESSION)
        self.assertEqual(self.counts()[0], 1)

    def test_idle_session_with_a_commit_on_two_nodes_is_revoked(self) -> None:
        grid = self.enterContext(Grid(nodes=2))
        nodes = [self.enterContext(Connection(grid.port(node))) for node in range(2)]
        pair = [Session(node) for node in nodes]
        for node, session in enumerate(pair):
            session.prepare(1, list(enumerate(one.id(1) for one in pair)), adds=[add(node * MIB, 1)])
        for session in pair:
            session.decide(1, True)
        idle(0.6)  # such a session is kept for 0.5 s
        for client in range(SESSIONS):
            nodes[0].call("open_session", client=b"%16d" % client)
        self.assertEqual(self.result(pair[0].execute(2, adds=[add(0, 1)]))["outcome"], NO_SESSION)


if __name__ == "__main__":
    case.main()
