#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Locks that are held, and requests that wait for them, beside all that happens to a node and its memory. docs/locks.md

| what happens | tests, each with a held lock and waiting requests |
| --- | --- |
| restart | Restarts.test_rolling_restart_with_one_copy |
| takeover | Restarts.test_rolling_restart_with_two_copies, Restarts.test_killed_primary |
| copies switched on and off | Restarts.test_two_copies_are_switched_on_and_off |
| configuration read again | Restarts.test_configuration_is_read_again |
| idle connection | Restarts.test_idle_connection |
| restore | OtherBytes.test_restore |
| power cut | OtherBytes.test_power_cut |
| server started with --restore | OtherBytes.test_start_with_a_snapshot |
| recover | OtherBytes.test_names_are_lost |
| region dropped | OtherBytes.test_region_is_dropped |
"""
from __future__ import annotations

import json
import os
import select
import signal
import subprocess
import unittest
from collections.abc import Callable
from typing import Self

from lib import case
from lib.grid import Grid, program
from lib.memory_loss import lose_memory
from lib.pairs import Pairs
from lib.snapshots import directory, take
from lib.waiting import PATIENCE, PATIENCE_S, wait_for_end, wait_until
from lib.wire import Connection

K = 1 << 20
MONEY = b"1000EURO"


class Command:
    """`mcomp lock`. When it has the lock, it prints the lock's number, and keeps the lock until leave(). Its lease is long, since the machine may be slow."""

    def __init__(self, grid: Grid, place: str | int, *options: str) -> None:
        script = "echo $MCOMP_FENCE; exec cat"
        self.grid = grid
        self.process = subprocess.Popen([program("mcomp"), "--config", grid.config, "--timeout", PATIENCE, "lock", "--lease", "30s", *options, str(place), "--",
                                         "sh", "-c", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        self.fence = ""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.communicate()

    def take(self) -> int:
        """Wait until it has the lock. Returns the lock's number."""
        assert self.process.stdout
        self.fence = self.process.stdout.readline().strip()
        if not self.fence:
            raise AssertionError(f"no lock: {self.process.communicate()[1]}")
        return int.from_bytes(bytes.fromhex(self.fence[-12:]), "little")

    def may_write(self) -> bool:
        """Whether a transaction with the lock's fence succeeds."""
        return self.grid.mcomp("txn", f"{self.fence}, add {K // 2} 1", check=False).returncode == 0

    def leave(self) -> tuple[int, str]:
        """End it. Returns its exit status, and its messages: (0, "") if it had the lock all the time."""
        text = self.process.communicate(timeout=PATIENCE_S)[1]
        return self.process.returncode, text

    def lost(self) -> str:
        """Wait until it has noticed that the lock is lost. Returns its message."""
        code = wait_for_end(self.process)
        assert code == 1, code
        return self.process.communicate()[1]


class Commands(unittest.TestCase):
    def lock(self, grid: Grid, place: str | int, *options: str) -> Command:
        return self.enterContext(Command(grid, place, *options))

    def wait_for(self, grid: Grid, place: str | int, waiting: int) -> None:
        wait_until(lambda: json.loads(grid.mcomp("--json", "lock", "list", place).stdout)["waiting"] == waiting, what=f"{waiting} requests for {place}")

    def line_up(self, grid: Grid, place: str | int, count: int) -> list[Command]:
        """The first has the lock, and the others wait in this order."""
        commands = [self.lock(grid, place)]
        commands[0].take()
        for waiting in range(1, count):
            commands.append(self.lock(grid, place))
            self.wait_for(grid, place, waiting)
        return commands

    def assert_order(self, commands: list[Command]) -> None:
        """The first still has the lock, and each of the others gets it when the one before is done."""
        self.assertTrue(commands[0].may_write())
        number = 0
        for command in commands:
            if command is not commands[0]:
                before, number = number, command.take()
                self.assertGreater(number, before)
            self.assertEqual(command.leave(), (0, ""))


class Restarts(Commands):
    """Holders keep their locks, and waiting requests their places."""

    LOCKS, WAITING = 8, 3  # of each lock

    def roll(self, grid: Grid, restart: Callable[[int], None]) -> None:
        """Restart each node while 8 commands have locks on all nodes, and 24 wait for them."""
        places = [i % grid.nodes * K + 64 * i for i in range(self.LOCKS)]
        holders = [self.lock(grid, place) for place in places]
        lines = [[holder] for holder in holders]
        for holder in holders:
            holder.take()
        for waiting in range(1, self.WAITING + 1):
            for line, place in zip(lines, places):
                line.append(self.lock(grid, place))
            for place in places:
                self.wait_for(grid, place, waiting)
        for _ in range(case.scale(2)):
            for node in range(grid.nodes):
                restart(node)
        for line in lines:
            self.assert_order(line)

    def test_rolling_restart_with_one_copy(self) -> None:
        with Grid(nodes=3) as grid:
            def restart(node: int) -> None:
                self.assertEqual(grid.kill(node, signal.SIGTERM), 0)
                grid.start(node)

            self.roll(grid, restart)

    def test_rolling_restart_with_two_copies(self) -> None:
        with Pairs(nodes=3) as grid:
            def restart(node: int) -> None:
                self.assertEqual(grid.kill(node, signal.SIGTERM), 0)
                grid.start(node)
                grid.wait_for_copies(node)
                self.assertEqual(grid.kill_second(node, signal.SIGTERM), 0)
                grid.start_second(node)
                grid.wait_for_copies(node)

            self.roll(grid, restart)

    def test_killed_primary(self) -> None:
        with Pairs(nodes=3) as grid:
            line = self.line_up(grid, "leader", 4)
            node = grid.nodes - 1  # that has the names
            grid.kill(node)
            wait_until(lambda: grid.serves(node, second=True), what="the second process to take over")
            self.assert_order(line)

    def test_lock_that_a_server_of_0_2_granted(self) -> None:
        """Those servers put the id of their own segment into TakeResult.memory, and the node's other process does not know it."""
        with Pairs(nodes=3) as grid:
            ticket = {"address": 8, "owner": os.urandom(16), "ticket": 1, "lease_ms": 30000}
            with Connection(grid.port()) as home:
                taken = home.call("take", **ticket)["take"]
                grid.kill(0, signal.SIGTERM)
            wait_until(lambda: grid.serves(0, second=True), what="the second process to take over")
            with Connection(grid.second_port()) as second:
                self.assertFalse(second.call("take", **ticket, value=taken["value"] + (1 << 16), memory=12345)["take"].get("taken"))
                self.assertTrue(second.call("take", **ticket, value=taken["value"], memory=12345)["take"].get("taken"))

    def test_two_copies_are_switched_on_and_off(self) -> None:
        with Pairs(nodes=2, start=False) as grid:
            def restart_with(copies: int) -> None:
                grid.write_config(copies=copies)
                for node in range(grid.nodes):
                    grid.kill(node, signal.SIGTERM)
                    super(Pairs, grid).start(node)

            grid.write_config(copies=1)
            super(Pairs, grid).start()
            line = self.line_up(grid, "leader", 4)
            restart_with(2)
            grid.start_second()
            grid.wait_for_copies()
            grid.mcomp("copies", "1")
            restart_with(1)
            self.assert_order(line)

    def test_configuration_is_read_again(self) -> None:
        with Grid(tls=True) as grid:
            line = self.line_up(grid, "leader", 4)
            grid.write_config(**{'user "ana"': "monitor = true"})
            grid.servers[0].kill(signal.SIGHUP)
            wait_until(lambda: "users have rights" in grid.servers[0].log())
            self.wait_for(grid, "leader", 3)
            self.assert_order(line)

    def test_idle_connection(self) -> None:
        """The server ends idle connections, but not those of owners."""
        with Grid(server='idle_timeout = "1s"') as grid, Connection(grid.port()) as holder, Connection(grid.port()) as waiting:
            owners = [os.urandom(16), os.urandom(16)]
            self.assertTrue(holder.call("take", address=8, owner=owners[0], ticket=1, lease_ms=30000)["take"]["taken"])
            waiting.send("take", address=8, owner=owners[1], ticket=1, lease_ms=30000, wait_ms=0xffffffff)
            for _ in range(2):
                with Connection(grid.port()) as idle:
                    list(idle.until_closed())
            self.assertTrue(holder.call("release", address=8, owner=owners[0], ticket=1)["release"]["held"])
            self.assertTrue(waiting.receive()["take"]["taken"])


class OtherBytes(Commands):
    """Something else is where the lock was. It stays as it is; the holder learns that it has lost the lock, and waiting commands look for its name again."""

    def prepare(self, grid: Grid) -> tuple[str, list[Command]]:
        """A snapshot with the region "money", and a lock in its place."""
        grid.mcomp("region", "create", "money", 8)
        grid.mcomp("write", "money", stdin=MONEY)
        file = take(grid)["take_snapshot"]["file"]
        grid.mcomp("region", "drop", "money")
        line = self.line_up(grid, "leader", 3)
        self.assertIn(" 0x00000000 ", grid.mcomp("region", "list").stdout.decode())
        return os.path.join(directory(grid), file), line

    def check(self, grid: Grid, line: list[Command]) -> None:
        self.assertIn("the lock is lost", line[0].lost())
        self.assert_all_get_it(line[1:])
        self.assertEqual(grid.mcomp("read", "money", 8, "--raw").stdout, MONEY)

    def assert_all_get_it(self, commands: list[Command]) -> None:
        """They look up the name again, so that any of them may be the first."""
        left = {command.process.stdout: command for command in commands}
        while left:
            ready = select.select(list(left), [], [], PATIENCE_S)[0]
            self.assertEqual(len(ready), 1)
            command = left.pop(ready[0])
            command.take()
            self.assertEqual(command.leave(), (0, ""))

    def test_restore(self) -> None:
        with Grid(snapd=True) as grid:
            file, line = self.prepare(grid)
            grid.mcomp("snapshot", "restore", "--yes", file)
            self.check(grid, line)

    def test_power_cut(self) -> None:
        with Grid(snapd=True) as grid:
            _, line = self.prepare(grid)
            lose_memory(grid, 0)
            grid.start()
            grid.start_snapd()
            self.check(grid, line)

    def test_start_with_a_snapshot(self) -> None:
        with Grid(snapd=True) as grid:
            file, line = self.prepare(grid)
            grid.kill()
            grid.arguments = [f"--restore={file}"]
            grid.start()
            self.check(grid, line)

    def test_restored_bytes_are_exact(self) -> None:
        """Also those of a lock that was held then, and is held now."""
        with Grid(snapd=True) as grid:
            holder = self.lock(grid, "leader")
            first = holder.take()
            file = os.path.join(directory(grid), take(grid)["take_snapshot"]["file"])
            saved = grid.mcomp("read", 0, "all", "--raw").stdout
            grid.mcomp("write", K // 2, "--text", "later")
            grid.mcomp("snapshot", "restore", "--yes", file)
            holder.lost()
            self.assertEqual(grid.mcomp("read", 0, "all", "--raw").stdout, saved)
            self.assertGreater(self.lock(grid, "leader").take(), first)
            self.assertFalse(holder.may_write())

    def test_names_are_lost(self) -> None:
        """The last node has the names. A second holder of the lock "leader" must not come up with the new ones."""
        with Grid(nodes=2) as grid:
            line = self.line_up(grid, "leader", 2)
            lose_memory(grid, 1)
            grid.start(1)
            self.assertIn("names of all regions and locks", grid.servers[1].log())
            wait_until(lambda: b"lost its memory" in grid.mcomp("recover", check=False).stdout)
            self.assertIn(b"The names of all regions and locks were on node 1", grid.mcomp("recover", check=False).stdout)
            grid.mcomp("recover", "--yes", "empty")
            self.assertIn("the lock is lost", line[0].lost())
            line[1].take()
            self.assertEqual(line[1].leave(), (0, ""))

    def test_region_is_dropped(self) -> None:
        with Grid() as grid:
            line = self.line_up(grid, "leader", 3)
            grid.mcomp("region", "drop", "leader")
            grid.mcomp("region", "create", "data", 64)
            self.assertRegex(grid.mcomp("region", "list").stdout.decode(), r"(?m)^data +0x00000000 ")
            line[0].leave()
            self.assert_all_get_it(line[1:])
            self.assertEqual(grid.mcomp("read", "data", 64, "--raw").stdout, bytes(64))


if __name__ == "__main__":
    case.main()
