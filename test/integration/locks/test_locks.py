#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Take, Release, KeepOwner and Holders at the protocol level. See "Locks" in docs/reference/protocol.md."""

from __future__ import annotations

import json
import os
import signal
import socket
import unittest
from typing import Any

from lib import case
from lib.grid import Grid
from lib.lock_holder import LockHolder
from lib.snapshots import crc32c
from lib.txn import Session, said, write
from lib.waiting import wait_until
from lib.wire import Connection

K = 1 << 20
FOR_EVER = (1 << 32) - 1
EXCLUSIVE = 0xFFFF


class Owner:
    """A lock owner with its own connection to node 0."""

    def __init__(self, grid: Grid, name: str) -> None:
        self.grid, self.name, self.id, self.tickets = grid, name, os.urandom(16), 0
        self.connection = Connection(grid.port())

    def reconnect(self) -> None:
        self.connection.close()
        self.connection = Connection(self.grid.port())

    def send(self, address: int, **more: Any) -> int:
        self.tickets += 1
        return self.connection.send(
            "take", address=address, owner=self.id, **{"ticket": self.tickets, "name": self.name, **more}
        )

    def take(self, address: int, **more: Any) -> dict[str, Any]:
        self.send(address, **more)
        response = self.connection.receive()
        return response["take"] if response["status"] == "OK" else response

    def release(self, address: int, ticket: int, **more: Any) -> bool:
        return self.connection.call("release", address=address, owner=self.id, ticket=ticket, **more)["release"]["held"]

    def read_word(self, address: int) -> int:
        return self.connection.call("fetch_add", address=address)["fetch_add"]["before"]


class Locks(unittest.TestCase):
    grid: Grid

    @classmethod
    def setUpClass(cls) -> None:
        cls.grid = cls.enterClassContext(Grid(nodes=2))

    def owner(self, name: str = "") -> Owner:
        owner = Owner(self.grid, name)
        self.addCleanup(lambda: owner.connection.close())  # the owner may have reconnected by then
        return owner

    def test_waiting_requests_do_not_block_other_requests(self) -> None:
        holder, other = self.owner(), self.owner()
        value = holder.take(8)["value"]
        self.assertEqual((value & EXCLUSIVE, holder.read_word(8)), (EXCLUSIVE, value))
        self.assertFalse(other.take(8)["taken"])
        waiting = [other.send(8, wait_ms=FOR_EVER) for _ in range(300)]
        self.assertEqual(other.connection.call("read", address=0, length=1)["status"], "OK")
        status = other.connection.call("status")["node_status"]
        self.assertGreater(status["locks_held"], 0)
        self.assertEqual(status["locks_waited_for"], 300)
        self.assertTrue(holder.release(8, 1))
        for i, number in enumerate(waiting):
            response = other.connection.receive()
            self.assertEqual((response["id"], response["take"]["taken"]), (number, True))
            self.assertGreater(response["take"]["value"], value)
            value = response["take"]["value"]
            self.assertTrue(other.release(8, 2 + i))
        self.assertEqual(other.read_word(8) & EXCLUSIVE, 0)

    def test_disconnect_releases_the_lock_and_invalidates_its_fence(self) -> None:
        ways = {
            16: lambda o: o.connection.reset(),
            24: lambda o: o.connection.close(),
            32: lambda o: o.connection.socket.shutdown(socket.SHUT_WR),
        }
        holders, others, values = {at: self.owner() for at in ways}, {at: self.owner() for at in ways}, {}
        for address, leave in ways.items():
            values[address] = holders[address].take(address)["value"]
            others[address].send(address, wait_ms=FOR_EVER)
            leave(holders[address])
        for address, other in others.items():
            self.assertTrue(other.connection.receive()["take"]["taken"])
            fenced = {
                "compares": [{"address": address, "expected": values[address].to_bytes(8, "little")}],
                "writes": [write(4096, b"late")],
            }
            self.assertEqual(said(other.connection.call("execute", items=fenced)), "ABORTED COMPARE")

    def test_holder_that_reconnects_in_time_keeps_its_lock(self) -> None:
        holder, other = self.owner(), self.owner()
        first = holder.take(40)
        other.send(40, wait_ms=FOR_EVER)
        old = holder.connection
        holder.connection = Connection(self.grid.port())
        again = holder.take(40, ticket=1, value=first["value"], memory=first["memory"])
        self.assertEqual((again["taken"], again["value"], again["holder"]), (True, first["value"], first["holder"]))
        self.assertEqual(old.call("keep_owner", owner=holder.id)["status"], "FAILED_PRECONDITION")
        old.close()
        self.assertTrue(holder.connection.call("keep_owner", owner=holder.id, end=True)["keep_owner"]["known"])
        self.assertTrue(other.connection.receive()["take"]["taken"])

    def test_prepared_transaction_blocks_only_its_own_lock_word(self) -> None:
        self.grid.servers[1].kill(signal.SIGSTOP)  # Without the other participant, node 0 cannot decide by itself.
        self.addCleanup(self.grid.servers[1].kill, signal.SIGCONT)
        owner = self.owner()
        with Connection(self.grid.port()) as client:
            session = Session(client)
            self.assertEqual(
                said(session.prepare(1, [(0, session.id(1)), (1, session.id(1))], writes=[write(48, b"12345678")])),
                "PREPARED",
            )
            number = owner.send(48)
            self.assertTrue(owner.take(4096)["taken"])
            self.assertEqual(said(session.decide(1, False)), "ABORTED TOLD")
            response = owner.connection.receive()
            self.assertEqual((response["id"], response["take"]["taken"]), (number, True))

    def test_watching_the_current_holder(self) -> None:
        first, second, observer = self.owner("first"), self.owner("second"), self.owner()

        def watch_holders(seen: int) -> dict[str, Any]:
            return observer.connection.call("holders", address=56, seen=seen, wait_ms=60000)["holders"]

        free = watch_holders(0)
        self.assertEqual((free["value"], free["total"]), (0, 0))
        first.take(56)
        leader = watch_holders(free["version"])
        self.assertEqual([one["name"] for one in leader["holders"]], ["first"])
        second.send(56, wait_ms=FOR_EVER)
        observer.connection.send("holders", address=56, seen=leader["version"], wait_ms=60000)
        first.connection.close()
        self.assertEqual([one["name"] for one in observer.connection.receive()["holders"]["holders"]], ["second"])

    def test_bad_requests_are_refused(self) -> None:
        owner = self.owner()
        for status, fields in (
            ("INVALID_ARGUMENT", {"address": 12}),
            ("INVALID_ARGUMENT", {"ticket": 0}),
            ("INVALID_ARGUMENT", {"owner": b"short"}),
            ("INVALID_ARGUMENT", {"lease_ms": 999}),
            ("INVALID_ARGUMENT", {"lease_ms": 30001}),
            ("INVALID_ARGUMENT", {"name": "x" * 257}),
            ("WRONG_NODE", {"address": K}),
            ("OUT_OF_RANGE", {"address": 2 * K}),
        ):
            response = owner.connection.call("take", **{"address": 64, "owner": owner.id, "ticket": 1, **fields})
            self.assertEqual((response["status"], bool(response["message"])), (status, True), fields)
        self.assertTrue(owner.take(64)["taken"])
        self.assertEqual(owner.take(72, ticket=1)["status"], "FAILED_PRECONDITION")


class Waiting(unittest.TestCase):
    """Transactions that wait for their compares to match (Execute with wait_ms)."""

    grid: Grid

    @classmethod
    def setUpClass(cls) -> None:
        cls.grid = cls.enterClassContext(Grid())

    def setUp(self) -> None:
        self.waiter, self.other = (self.enterContext(Connection(self.grid.port())) for _ in range(2))

    def wait_for(self, address: int, expected: bytes, **more: Any) -> int:
        """Sends a transaction that waits for the expected bytes and then clears them."""
        items = {
            "compares": [{"address": address, "expected": expected}],
            "writes": [write(address, bytes(len(expected)))],
        }
        return self.waiter.send("execute", items=items, **{"wait_ms": 60000, **more})

    def test_transaction_runs_once_its_compares_succeed(self) -> None:
        session = Session(self.waiter)
        self.wait_for(8, b"job 1", id=session.id(1))
        self.other.call("write", address=8, data=b"job 0")
        self.assertEqual(self.waiter.call("read", address=8, length=5)["read"]["data"], b"job 0")
        self.other.call("write", address=8, data=b"job 1")
        self.assertEqual(said(self.waiter.receive()), "COMMITTED")
        self.assertEqual(self.other.call("read", address=8, length=5)["read"]["data"], bytes(5))
        again = self.wait_for(8, b"job 1", id=session.id(1))  # a retry after a lost response gets the recorded outcome
        response = self.waiter.receive()
        self.assertEqual((response["id"], said(response)), (again, "COMMITTED"))

    def test_each_write_wakes_one_of_many_waiters(self) -> None:
        for _ in range(100):
            self.wait_for(16, b"x")
        for _ in range(100):
            self.other.call("write", address=16, data=b"x")
            while said(self.waiter.receive()) != "COMMITTED":
                self.wait_for(16, b"x")  # another waiter won

    def test_wait_time_is_limited(self) -> None:
        self.wait_for(24, b"x", wait_ms=1)
        self.assertEqual(said(self.waiter.receive()), "ABORTED COMPARE")
        self.wait_for(24, b"x", timeout_ms=1)
        self.assertEqual(said(self.waiter.receive()), "DEADLINE_EXCEEDED")
        self.wait_for(24, b"x", wait_ms=60001)
        self.assertEqual(said(self.waiter.receive()), "INVALID_ARGUMENT")

    def test_transaction_of_a_disconnected_client_does_not_run(self) -> None:
        self.wait_for(32, b"x")
        self.assertEqual(self.waiter.call("read", address=0, length=0)["status"], "OK")
        self.waiter.close()
        wait_until(lambda: self.other.call("status")["node_status"]["connections"] == 1)
        self.other.call("write", address=32, data=b"x")
        items = {"compares": [{"address": 32, "expected": b"x"}]}
        self.assertEqual(said(self.other.call("execute", items=items, wait_ms=60000)), "COMMITTED")


class Restart(unittest.TestCase):
    def test_locks_survive_a_server_kill_and_a_clean_shutdown(self) -> None:
        with Grid() as grid:
            for stop in (grid.kill, grid.stop):
                holder, waiting = Owner(grid, ""), Owner(grid, "")
                mine, shared = holder.take(8), holder.take(16, shared=True)
                waiting.send(8, wait_ms=FOR_EVER)
                stop()
                grid.start()
                holder.reconnect()
                waiting.reconnect()
                unknown = waiting.connection.call("holders", address=8)["holders"]
                self.assertEqual((unknown["total"], unknown["unclaimed"]), (0, 1))
                for address, ticket, had in ((8, 1, mine), (16, 2, shared)):
                    claimed = holder.take(
                        address, ticket=ticket, shared=had is shared, value=had["value"], memory=had["memory"]
                    )
                    self.assertEqual((claimed["taken"], claimed["value"]), (True, had["value"]))
                waiting.send(8, wait_ms=FOR_EVER, ticket=1)
                self.assertTrue(holder.release(8, 1))
                self.assertTrue(waiting.connection.receive()["take"]["taken"])
                for owner in (holder, waiting):
                    owner.connection.call("keep_owner", owner=owner.id, end=True)
                    owner.connection.close()


class Library(unittest.TestCase):
    grid: Grid

    @classmethod
    def setUpClass(cls) -> None:
        cls.grid = cls.enterClassContext(Grid())

    def test_killed_holder_releases_the_lock(self) -> None:
        with LockHolder(self.grid) as holder, LockHolder(self.grid) as other:
            first = holder.call("take killed")
            self.assertEqual((first[:6], other.call("take killed now")), ("taken ", "DEADLINE_EXCEEDED"))
            other.send("take killed")
            holder.process.kill()
            second = other.receive()
            self.assertGreater(int(second.split()[1]), int(first.split()[1]))
            self.assertEqual(other.call("write 0x8000 mine"), "OK")

    def test_suspended_holder_cannot_write_after_its_lease(self) -> None:
        with LockHolder(self.grid) as holder, LockHolder(self.grid) as other:
            self.assertEqual(holder.call("take stopped short")[:6], "taken ")
            holder.process.send_signal(signal.SIGSTOP)
            self.assertEqual(other.call("take stopped")[:6], "taken ")
            holder.process.send_signal(signal.SIGCONT)
            self.assertEqual((holder.call("held"), holder.call("write 0x9000 late")), ("0", "ABORTED"))
            self.assertEqual(holder.call("release"), "released")
            self.assertEqual((other.call("held"), other.call("write 0x9000 other")), ("1", "OK"))

    def list(self, location: int) -> dict[str, Any]:
        return json.loads(self.grid.mcomp("--json", "lock", "list", location).stdout)

    def renewals(self) -> int:
        operations = json.loads(self.grid.mcomp("--json", "stats").stdout)[0]["operations"]
        return sum(one["count"] for one in operations if one["operation"] == "keep-owner")

    def test_shorter_lease_is_renewed_without_affecting_other_locks(self) -> None:
        with LockHolder(self.grid) as holder, LockHolder(self.grid) as other:
            number = holder.call("take 256").split()[1]
            other.send("take 256")
            wait_until(lambda: self.list(256)["waiting"])
            renewals = self.renewals()
            self.assertEqual(holder.call("take 264 5s")[:6], "taken ")
            wait_until(lambda: self.renewals() > renewals)
            self.assertEqual((self.list(256)["waiting"], self.list(256)["number"]), (1, int(number)))

    def test_client_over_the_request_limit_is_told_and_can_release(self) -> None:
        with LockHolder(self.grid) as holder:
            self.assertRegex(
                holder.call("many 512 17000"),
                "^616 refused: .*16384 locks and waiting requests on this node.*release some",
            )
            self.assertEqual(holder.call("take 512")[:6], "taken ")

    def test_a_lock_outlives_the_server(self) -> None:
        with LockHolder(self.grid) as holder, LockHolder(self.grid) as other:
            holder.call("take 64")
            self.grid.kill()
            self.grid.start()
            # the holder has reconnected
            wait_until(lambda: json.loads(self.grid.mcomp("--json", "lock", "list", "64").stdout)["total"] == 1)
            other.send("take 64")
            self.assertEqual(
                (holder.call("write 0xa000 after"), holder.call("held"), holder.call("release")),
                ("OK", "1", "released"),
            )
            self.assertEqual(other.receive()[:6], "taken ")

    def test_a_holder_that_cannot_reach_the_node_gives_up(self) -> None:
        with LockHolder(self.grid) as holder, LockHolder(self.grid) as other:
            self.assertEqual(holder.call("take 192 short")[:6], "taken ")
            self.grid.servers[0].kill(signal.SIGSTOP)
            try:
                wait_until(lambda: holder.call("held") == "0")
            finally:
                self.grid.servers[0].kill(signal.SIGCONT)
            self.assertEqual(other.call("take 192")[:6], "taken ")

    def test_a_transaction_waits_for_its_compares(self) -> None:
        with LockHolder(self.grid) as worker:
            worker.send("next 0xc000 job")
            self.grid.kill()  # the client retries with the restarted server
            self.grid.start()
            self.grid.mcomp("write", 0xC000, stdin=b"job")
            self.assertEqual(worker.receive(), "OK")
            self.assertEqual(self.grid.mcomp("read", 0xC000, 3).stdout, b"xxx")

    def test_restore_revokes_all_locks(self) -> None:
        with LockHolder(self.grid) as holder, LockHolder(self.grid) as other, Connection(self.grid.port()) as node:
            holder.call("take 128")
            held = node.call("read", address=0, length=4096)["read"]["data"]
            zeros = K - len(held)
            crc = crc32c(bytes(8) + zeros.to_bytes(8, "little") + held)
            for step, fields in (
                ("begin", {}),
                ("data", {"data": held, "zeros": zeros, "crc32c": crc}),
                ("end", {"phase": 1}),
                ("end", {"phase": 2}),
            ):
                self.assertEqual(node.call(f"restore_{step}", restore_id=9, **fields)["status"], "OK", step)
            restored = node.call("read", address=0, length=len(held))["read"]["data"]
            self.assertEqual(restored, held)  # the lock's word was restored, but the lock is free
            self.assertEqual((other.call("take 128 now")[:6], holder.call("write 0xb000 late")), ("taken ", "ABORTED"))
            wait_until(lambda: holder.call("held") == "0")
            holder.send("take 136")  # the client can still take other locks
            self.assertEqual(holder.receive()[:6], "taken ")


if __name__ == "__main__":
    case.main()
