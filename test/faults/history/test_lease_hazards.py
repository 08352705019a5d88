#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks the histories of takeovers in which a read lease could return stale data.

The test holds the clock of leases, so a lease lasts as long as a hazard needs. At several times, it writes through the
successor if that serves, and then reads from the old primary."""

import contextlib
import os
import select
import socket
import tempfile
import threading
import time
import unittest
from pathlib import Path

from faults.history import history
from lib import case
from lib.clock import BootClock
from lib.durable import DurableGrid
from lib.pairs import Cable
from lib.replicated import HOME, PRIMARY, SECOND
from lib.waiting import wait_until
from lib.wire import Closed, Connection

NODE = 3  # not a member of the council
ADDRESS = NODE << 20
LEASE_MS, WAIT_MS = 400, 500


class Link(Cable):
    """A proxy that can hold back requests (`passes`), answers and the closing of connections separately."""

    def __init__(self, target: int) -> None:
        self.answers, self.closes, self.has_held_answer = threading.Event(), threading.Event(), threading.Event()
        super().__init__(target)
        self.heal()

    def partition(self) -> None:
        for gate in (self.passes, self.answers, self.closes):
            gate.clear()

    def heal(self) -> None:
        for gate in (self.passes, self.answers, self.closes):
            gate.set()

    def _forward(self, source: socket.socket, sink: socket.socket) -> None:
        with contextlib.suppress(OSError):
            gate = self.passes if source.getsockname()[1] == self.number else self.answers
            while data := source.recv(1 << 16):
                if gate is self.answers and not gate.is_set():
                    self.has_held_answer.set()
                gate.wait()
                sink.sendall(data)
        self.closes.wait()
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)
        source.close()


class LinkedGrid(DurableGrid):
    """The home process of NODE and the other servers reach each other only through links."""

    def __init__(self, clock: BootClock) -> None:
        super().__init__(nodes=NODE + 1, read_lease=True, server="io_threads = 1")
        self.clock = clock
        self.links: dict[tuple[int, int], Link] = {}  # by the process that they lead to

    def config_of(self, node: int, side: int) -> str:
        path = Path(super().config_of(node, side))
        text = path.read_text(encoding="utf-8")
        for peer in self.all_processes():
            if (peer == (NODE, HOME)) != ((node, side) == (NODE, HOME)):
                port = self.address(*peer)[1]
                self.links[peer] = self.links.get(peer) or Link(port)
                text = text.replace(f':{port}"', f':{self.links[peer].number}"')
        path = path.with_name(f"{node}-{side}.cfg")
        path.write_text(text, encoding="utf-8")
        return str(path)

    def daemon_environment(self, node: int, side: int) -> dict[str, str]:
        environment = super().daemon_environment(node, side)
        return self.clock.add_to(environment) if node == NODE else environment

    def _clean(self, failed: bool) -> list[str]:
        for link in self.links.values():
            link.heal()
            link.close()
        return super()._clean(failed)


class Hazards(unittest.TestCase):
    def start(self) -> None:
        self.clock = self.enterContext(contextlib.closing(BootClock()))
        self.grid = LinkedGrid(self.clock)
        self.enterContext(self.grid)
        self.backup_link = self.grid.links[NODE, SECOND]
        self.events: list[str] = []
        wait_until(lambda: self.grid.primary(NODE) == HOME, what="the home process to serve")
        self.acquire_lease(HOME)
        self.assertGreater(self.status(HOME)["leased_reads"], 0)

    def status(self, side: int) -> dict:
        return self.grid.status(NODE, side)

    def serves(self, side: int) -> bool:
        return self.status(side).get("copy_role") == PRIMARY

    def connect(self, side: int) -> Connection:
        return self.enterContext(Connection(self.grid.address(NODE, side)))

    def record(self, kind: str, detail: object = "") -> None:
        self.events.append(f"client {kind} {time.monotonic_ns()} {detail}\n")

    def write(self, side: int) -> None:
        value = len(self.events) + 1
        self.record("call", f"write 0x0 {value}")
        reply = self.connect(side).call("write", address=ADDRESS, data=value.to_bytes(8, "little"))
        self.assertEqual(reply["status"], "OK")
        self.record("ok")

    def acquire_lease(self, side: int) -> None:
        """Holds the clock, and opens connections to the primary while it still answers Hello."""
        self.clock.hold()
        self.holder, self.readers = side, [self.connect(side) for _ in range(8)]
        self.write(side)
        self.read()

    def send_to_holder(self, op: str, **fields: object) -> Connection:
        """Returns the request's connection, once the lease's holder has executed the request or disconnected. Its only
        I/O thread has then also sent the reply, unless that has to wait."""

        def count() -> int | None:
            return self.status(self.holder).get(op, {}).get("count")

        connection, before = self.readers.pop(), count()
        with contextlib.suppress(ConnectionError):
            connection.send(op, address=ADDRESS, **fields)
        wait_until(lambda: is_readable(connection) or count() != before, what=f"the {op} to be executed")
        return connection

    def read(self) -> bool:
        """Reads from the lease's holder. Returns true if it has answered."""
        self.record("call", "read 0x0")
        connection = self.send_to_holder("read", length=8)
        with contextlib.suppress(Closed):
            if is_readable(connection) and (reply := connection.receive())["status"] == "OK":
                self.record("ok", int.from_bytes(reply["read"]["data"], "little"))
                return True
        self.events.pop()
        return False

    def check_history(self) -> None:
        with tempfile.TemporaryDirectory() as logs:
            Path(logs, "client").write_text("".join(self.events), encoding="utf-8")
            code, output = history.check(history.build_checker(), logs, os.path.join(logs, "pictures"))
        self.assertEqual(code, 0, f"the history is not linearizable: {output}")

    def check_takeover(self) -> None:
        wait_until(
            lambda: self.serves(SECOND) or "takes over the node" in self.status(SECOND).get("copy_text", ""),
            what="the second process to get the node",
        )
        for elapsed_ms in (0, LEASE_MS - 1, WAIT_MS):
            self.clock.allow(elapsed_ms)
            if elapsed_ms == WAIT_MS:
                wait_until(lambda: self.serves(SECOND), what="the takeover")
            if self.serves(SECOND):
                self.write(SECOND)
            self.read()
        self.check_history()

    def cut_off_council(self) -> None:
        for member in range(NODE):
            self.grid.links[member, HOME].partition()

    def isolate_primary(self) -> None:
        self.cut_off_council()
        self.backup_link.partition()

    def test_primary_cut_off_from_the_council(self) -> None:
        self.start()
        self.cut_off_council()
        self.check_takeover()

    def test_isolated_primary(self) -> None:
        self.start()
        self.isolate_primary()
        self.assertTrue(self.read())
        self.check_takeover()

    def test_write_that_the_backup_lacks(self) -> None:
        self.start()
        self.isolate_primary()
        self.assertFalse(is_readable(self.send_to_holder("write", data=b"unstored")))
        self.check_takeover()

    def test_delayed_answer(self) -> None:
        self.start()
        self.cut_off_council()
        self.backup_link.answers.clear()
        self.backup_link.closes.clear()
        waiting = self.readers.pop()
        waiting.send("status")
        wait_until(self.backup_link.has_held_answer.is_set, what="the backup's answer")
        self.backup_link.passes.clear()
        self.check_takeover()
        self.backup_link.answers.set()
        waiting.receive()
        self.read()
        self.check_history()

    def test_restarted_backup(self) -> None:
        self.start()
        self.isolate_primary()
        self.grid.kill_process(NODE, SECOND)
        self.grid.start_processes((NODE, SECOND))
        self.check_takeover()

    def test_closed_port(self) -> None:
        self.start()
        self.backup_link.closes.clear()
        self.grid.links[NODE, HOME].listener.shutdown(socket.SHUT_RDWR)
        self.check_takeover()

    def test_hung_disk(self) -> None:
        self.start()
        with self.grid.disk_fault(NODE, "stuck"):
            self.connect(HOME).send("write", address=ADDRESS + (1 << 19), data=b"another stripe")
            self.check_takeover()

    def test_failback_does_not_wait(self) -> None:
        self.start()
        self.isolate_primary()
        self.check_takeover()
        for link in self.grid.links.values():
            link.heal()
        wait_until(lambda: self.status(SECOND).get("read_lease"), what="the home process to grant leases")
        self.acquire_lease(SECOND)
        wait_until(lambda: self.serves(HOME), what="the failback")
        self.write(HOME)
        self.read()
        self.check_history()

    def test_recovered_council(self) -> None:
        self.start()
        self.grid.cut_power(1, 2)
        for machine in (1, 2):
            self.grid.lose_disk(machine)
        self.grid.start_machines(1, 2)
        self.assertTrue(self.read())
        # Until node 0 notices that it no longer leads, the command spends its whole timeout on nodes 1 and 2.
        wait_until(
            lambda: b"--yes council" in self.grid.mcomp("recover", "--timeout", "1s", check=False).stderr,
            what="the offer to recover the council",
        )
        self.assertIn(b"the council works again", self.grid.mcomp("recover", "--yes", "council").stdout)
        self.isolate_primary()
        self.check_takeover()


def is_readable(connection: Connection) -> bool:
    return bool(select.select([connection.socket], [], [], 0)[0])


if __name__ == "__main__":
    case.main()
