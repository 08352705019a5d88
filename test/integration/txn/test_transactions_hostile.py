#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Clients that break the rules of transactions in order to do harm: nothing stays locked for ever, and no more memory is used than is allowed."""
import os
import subprocess
import unittest

from lib import case
from lib.grid import Grid, program, sanitized
from lib.txn import Session, add, read, said, word, write
from lib.waiting import PATIENCE, own_memory_bytes, wait_until
from lib.wire import Connection, request

K = MIB = 1 << 20


class Circle(unittest.TestCase):
    """Two transactions, each of which names, as its other half, the next one of the lane that the other is prepared in."""

    def setUp(self):
        self.grid = self.enterContext(Grid(nodes=2, segment_size="1MiB"))
        self.nodes = [self.enterContext(Connection(self.grid.port(node))) for node in range(2)]

    def prepare(self, sessions):
        ids = [session.id(1) for session in sessions]
        nexts = [session.id(2) for session in sessions]
        votes = [said(sessions[node].prepare(1, [(node, ids[node]), (1 - node, nexts[1 - node])], node=node, writes=[write(node * K, word(7))]))
                 for node in range(2)]
        self.assertLessEqual(set(votes), {"PREPARED", "ABORTED FORCED"}, votes)
        return set(votes) == {"PREPARED"}

    def test_neither_waits_for_the_other(self):
        formed = False
        while not formed:  # who is asked last may be asked for its outcome first, if the machine is slow
            client = os.urandom(16)
            formed = self.prepare([Session(connection, client) for connection in self.nodes])
        for node, connection in enumerate(self.nodes):
            wait_until(lambda: connection.call("status")["node_status"]["prepared"] == 0, what="the end of what was prepared")
            self.assertEqual(connection.call("read", address=node * K, length=8)["read"]["data"], word(0))
            self.assertEqual(connection.call("write", address=node * K, data=word(1))["status"], "OK")


class Abandoned(unittest.TestCase):
    """Ten thousand transactions on two nodes, prepared at one or at both, whose clients go away without a word."""

    K = 64 * MIB
    LANES = 16

    def prepares(self, sessions, client, node):
        """All transactions of a client, as this node is asked to prepare them."""
        for lane in range(self.LANES):
            ids = [session.id(1, lane) for session in sessions]
            yield request("prepare", lane + 1, id=ids[node], items={"adds": [add(self.address(client, lane, node), 1)]},
                          participants=[{"node": i, "id": there} for i, there in enumerate(ids)])

    def address(self, client, lane, node):
        return node * self.K + 64 * (client * self.LANES + lane)

    def test_each_comes_to_its_one_end(self):
        clients = case.scale(10000, 320) // self.LANES
        with Grid(nodes=2, segment_size="64MiB") as grid:
            watch = [self.enterContext(Connection(grid.port(node))) for node in range(2)]
            for client in range(clients):
                crowd = [Connection(grid.port(node)) for node in range(2)]
                sessions = [Session(connection) for connection in crowd]
                for node in range(1 + client % 2):
                    crowd[node].raw(b"".join(self.prepares(sessions, client, node)))
                for node in range(1 + client % 2):
                    self.assertLessEqual({said(crowd[node].receive()) for _ in range(self.LANES)}, {"PREPARED", "COMMITTED", "ABORTED FORCED"})
                if client == clients // 2:
                    grid.kill(1)
                    grid.restart(1)
                    watch[1] = self.enterContext(Connection(grid.port(1)))
                for connection in crowd:
                    connection.close()
            for node in watch:
                wait_until(lambda: node.call("status")["node_status"]["prepared"] == 0, what="the end of what was prepared")
            length = 64 * self.LANES * clients
            left, right = [watch[node].call("read", address=node * self.K, length=length)["read"]["data"] for node in range(2)]
            self.assertEqual(left, right)  # all or nothing
            for client in range(0, clients, 2):  # and nothing, where one node was never asked
                self.assertEqual(left[64 * self.LANES * client:64 * self.LANES * (client + 1)], bytes(64 * self.LANES))
            self.assertIn(1, left)
            for node, connection in enumerate(watch):  # no line stays locked
                self.assertEqual(connection.call("write", address=node * self.K, data=bytes(length))["status"], "OK")


class LockedLine(unittest.TestCase):
    """A line stays locked because a participant of its transaction is down, and requests without a time-out pile up on it."""

    SERVER = ""

    def setUp(self):
        self.grid = self.enterContext(Grid(nodes=2, segment_size="1MiB", server=self.SERVER, start=False))
        self.grid.start(0)
        self.node = self.connect()
        self.session = Session(self.node)
        nobody = {"session": 0, "lane": 0, "generation": 1, "sequence": 1}
        self.assertEqual(said(self.session.prepare(1, [(0, self.session.id(1)), (1, nobody)], writes=[write(64, word(5))])), "PREPARED")

    def connect(self):
        return self.enterContext(Connection(self.grid.port()))

    def wait_for_waiting(self, count):
        wait_until(lambda: self.node.call("status")["node_status"]["jobs_waiting"] == count, what="requests that wait")

    def others_go_on(self, connection):
        """Short requests, long ones, which need a worker, and transactions."""
        session, long = Session(connection), os.urandom(200000)
        for sequence in range(1, 20):
            self.assertEqual(connection.call("write", address=500000, data=long)["status"], "OK")
            self.assertEqual(connection.call("read", address=500000, length=len(long))["read"]["data"], long)
            self.assertEqual(connection.call("read", address=0, length=64)["status"], "OK")
            self.assertEqual(said(session.prepare(sequence, writes=[write(4096, word(sequence))])), "PREPARED")
            self.assertEqual(said(session.decide(sequence, True)), "COMMITTED")


class Queue(LockedLine):
    def test_ten_thousand_requests(self):
        wanted, of_one = case.scale(10000, 640), 64
        kinds = (("fetch_add", {"address": 64, "delta": 1}), ("execute", {"items": {"adds": [add(64, 1)]}}), ("read", {"address": 64, "length": 8}),
                 ("fetch_add", {"address": 64, "delta": 1}))
        long = 100  # they come to the line through a worker
        crowd = [self.connect() for _ in range(wanted // 2 // of_one)]
        for connection in crowd:
            connection.raw(self.requests(kinds, of_one))
        alone = self.connect()
        alone.raw(self.requests(kinds, wanted // 2))
        for i in range(long):
            alone.send("read", number=1000000 + i, address=0, length=70000)
        waiting = len(crowd) * of_one + wanted // 2 + long
        self.wait_for_waiting(waiting)
        self.others_go_on(self.connect())
        self.assertEqual(self.node.call("read", address=64 * 4, length=8)["status"], "OK")
        number = alone.send("read", number=2000000, address=4096, length=8)
        self.assertEqual(alone.receive()["id"], number)  # nor are those of the same connection kept
        self.wait_for_waiting(waiting)
        self.assertEqual(said(self.session.decide(1, True)), "COMMITTED")
        for connection in crowd:
            self.assertEqual({connection.receive()["status"] for _ in range(of_one)}, {"OK"})
        self.assertEqual({alone.receive()["status"] for _ in range(wanted // 2 + long)}, {"OK"})
        adds = 3 * (len(crowd) * of_one + wanted // 2) // 4
        self.assertEqual(self.node.call("read", address=64, length=8)["read"]["data"], word(5 + adds))

    @staticmethod
    def requests(kinds, count):
        """So many, with ids from 1 on."""
        return b"".join(request(op, i + 1, **fields) for i in range(count) for op, fields in (kinds[i % len(kinds)],))


class Overflow(LockedLine):
    """More than the node has memory for: the oldest requests of the same user make room, and may be sent again. Those of others stay."""

    SERVER = 'max_message = "1MiB" max_buffers = "16MiB"'

    def test_the_oldest_make_room(self):
        patient = subprocess.Popen([program("mcomp"), "-c", self.grid.config, "--timeout", PATIENCE, "add", "64", "1"], stdout=subprocess.PIPE)
        modest, changes = self.connect(), self.connect()
        modest.send("fetch_add", address=64, delta=1)
        changes.send("execute", items={"compares": [{"address": 8192, "expected": b"x"}]}, wait_ms=60000)
        self.wait_for_waiting(2)
        crowd = self.enterContext(Connection(self.grid.port(), source="127.0.0.2"))  # another user
        short = long = 60
        for _ in range(short):  # they wait where they were received
            oldest = crowd.send("write", address=65, data=bytes(60000))
        for _ in range(long):  # and these come from a worker
            crowd.send("write", address=65, data=bytes(100000))
        answers = []
        while len([answer for answer in answers if answer["id"] <= oldest]) < short:
            answers.append(crowd.receive())
            self.assertEqual(answers[-1]["status"], "RESOURCE_EXHAUSTED")
            self.assertIn("waiting for undecided transactions", answers[-1]["message"])
        self.others_go_on(self.connect())
        self.assertEqual(self.node.call("write", address=8192, data=b"x")["status"], "OK")
        self.assertEqual(said(changes.receive()), "COMMITTED")
        self.assertEqual(said(self.session.decide(1, True)), "COMMITTED")
        self.assertEqual(modest.receive()["status"], "OK")
        last = [crowd.receive()["status"] for _ in range(short + long - len(answers))]
        self.assertGreater(last.count("OK"), 30)
        self.assertLessEqual(set(last), {"OK", "RESOURCE_EXHAUSTED"})
        self.assertIn(patient.communicate()[0], (b"5\n", b"6\n"))
        self.assertEqual(patient.returncode, 0)


class Memory(unittest.TestCase):
    def test_long_answers_are_kept_for_a_copy(self):
        with Grid() as grid, Connection(grid.port()) as node:
            session = Session(node)
            node.call("write", address=0, data=word(7))
            for sequence in (1, 1, 2):
                answer = session.execute(sequence, reads=[read(0, K)])
                self.assertEqual(said(answer), "COMMITTED")
                self.assertEqual(answer["transaction"]["answer"], word(7) + bytes(K - 8))
            self.assertEqual(said(session.resolve(2)), "COMMITTED")
            compares = [{"address": 0, "expected": word(8)}]
            self.assertEqual(said(session.execute(3, compares=compares, reads=[read(8, K - 8)])), "ABORTED COMPARE")

    def test_recorded_answers_that_nobody_reads(self):
        with Grid(segment_size="64MiB", server='stall_timeout = "1h" max_buffers = "16MiB"') as grid, Connection(grid.port()) as other:
            session = Session(other)
            self.assertEqual(said(session.execute(1, reads=[read(0, 3000000)])), "COMMITTED")
            before = own_memory_bytes(grid.servers[0].pid)
            wanted = b"".join(request("resolve", i + 1, id=session.id(1), want_answer=True) for i in range(50))
            for _ in range(20):
                self.enterContext(Connection(grid.port(), receive_buffer=4096)).raw(wanted)
            wait_until(lambda: other.call("status")["node_status"]["buffered_out"] > 0, what="answers that nobody reads")
            largest = 0
            for i in range(200):
                self.assertEqual(other.call("write", address=0, data=word(i))["status"], "OK")
                largest = max(largest, own_memory_bytes(grid.servers[0].pid) - before)
            if not sanitized():
                self.assertLess(largest, 64 * MIB)


if __name__ == "__main__":
    case.main()
