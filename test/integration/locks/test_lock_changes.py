#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Held locks and waiting requests during every event that affects a node or its memory. See docs/use/locks.md."""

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


class LockCommand:
    """An `mcomp lock` process. It prints its fence once it has the lock, and holds the lock until finish(). Its lease
    is long, for slow machines."""

    def __init__(self, grid: Grid, location: str | int, *options: str) -> None:
        script = "echo $MCOMP_FENCE; exec cat"
        self.grid = grid
        self.process = subprocess.Popen(
            [
                program("mcomp"),
                "--config",
                grid.config,
                "--timeout",
                PATIENCE,
                "lock",
                "--lease",
                "30s",
                *options,
                location if isinstance(location, str) else f"--at={location}",
                "--",
                "sh",
                "-c",
                script,
            ],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        self.fence = ""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.communicate()

    def wait_until_held(self) -> int:
        """Waits until the command holds the lock, and returns the lock's number."""
        assert self.process.stdout
        self.fence = self.process.stdout.readline().strip()
        if not self.fence:
            raise AssertionError(f"no lock: {self.process.communicate()[1]}")
        return int.from_bytes(bytes.fromhex(self.fence[-12:]), "little")

    def may_write(self) -> bool:
        """Returns true if a transaction with the lock's fence succeeds."""
        return self.grid.mcomp("txn", f"{self.fence}, add {K // 2} 1", check=False).returncode == 0

    def finish(self) -> tuple[int, str]:
        """Lets the command exit, and returns its exit status and stderr: (0, "") if it held the lock throughout."""
        text = self.process.communicate(timeout=PATIENCE_S)[1]
        return self.process.returncode, text

    def wait_until_lost(self) -> str:
        """Waits until the command notices that it has lost the lock, and returns its error message."""
        code = wait_for_end(self.process)
        assert code == 1, code
        return self.process.communicate()[1]


class LockTestCase(unittest.TestCase):
    def lock(self, grid: Grid, location: str | int, *options: str) -> LockCommand:
        return self.enterContext(LockCommand(grid, location, *options))

    def wait_for_waiters(self, grid: Grid, location: str | int, waiting: int) -> None:
        wait_until(
            lambda: json.loads(grid.mcomp("--json", "lock", "list", location).stdout)["waiting"] == waiting,
            what=f"{waiting} requests for {location}",
        )

    def queue_up(self, grid: Grid, location: str | int, count: int) -> list[LockCommand]:
        """Starts `count` commands. The first holds the lock, and the others wait in order."""
        commands = [self.lock(grid, location)]
        commands[0].wait_until_held()
        for waiting in range(1, count):
            commands.append(self.lock(grid, location))
            self.wait_for_waiters(grid, location, waiting)
        return commands

    def assert_order(self, commands: list[LockCommand]) -> None:
        """Asserts that the first command still holds the lock, and that the others get it in order."""
        self.assertTrue(commands[0].may_write())
        number = 0
        for command in commands:
            if command is not commands[0]:
                before, number = number, command.wait_until_held()
                self.assertGreater(number, before)
            self.assertEqual(command.finish(), (0, ""))


class Restarts(LockTestCase):
    """Holders keep their locks, and waiting requests keep their order."""

    LOCKS, WAITING = 8, 3  # WAITING is per lock

    def check_rolling_restart(self, grid: Grid, restart: Callable[[int], None]) -> None:
        """Restarts each node while 8 commands hold locks on all nodes and 24 wait for them."""
        locations = [i % grid.nodes * K + 64 * i for i in range(self.LOCKS)]
        holders = [self.lock(grid, location) for location in locations]
        lines = [[holder] for holder in holders]
        for holder in holders:
            holder.wait_until_held()
        for waiting in range(1, self.WAITING + 1):
            for line, location in zip(lines, locations):
                line.append(self.lock(grid, location))
            for location in locations:
                self.wait_for_waiters(grid, location, waiting)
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

            self.check_rolling_restart(grid, restart)

    def test_rolling_restart_with_two_copies(self) -> None:
        with Pairs(nodes=3) as grid:

            def restart(node: int) -> None:
                self.assertEqual(grid.kill(node, signal.SIGTERM), 0)
                grid.start(node)
                grid.wait_for_copies(node)
                self.assertEqual(grid.kill_second(node, signal.SIGTERM), 0)
                grid.start_second(node)
                grid.wait_for_copies(node)

            self.check_rolling_restart(grid, restart)

    def test_killed_primary(self) -> None:
        with Pairs(nodes=3) as grid:
            line = self.queue_up(grid, "leader", 4)
            node = grid.nodes - 1  # this node stores the lock names
            grid.kill(node)
            wait_until(lambda: grid.serves(node, second=True), what="the second process to take over")
            self.assert_order(line)

    def test_two_copies_are_switched_on_and_off(self) -> None:
        with Pairs(nodes=2, start=False) as grid:

            def restart_with(copies: int) -> None:
                grid.write_config(copies=copies)
                for node in range(grid.nodes):
                    grid.kill(node, signal.SIGTERM)
                    super(Pairs, grid).start(node)

            grid.write_config(copies=1)
            super(Pairs, grid).start()
            line = self.queue_up(grid, "leader", 4)
            restart_with(2)
            grid.start_second()
            grid.wait_for_copies()
            grid.mcomp("copies", "1")
            restart_with(1)
            self.assert_order(line)

    def test_configuration_reload(self) -> None:
        with Grid(tls=True) as grid:
            line = self.queue_up(grid, "leader", 4)
            grid.write_config(**{'user "ana"': "monitor = true"})
            grid.servers[0].kill(signal.SIGHUP)
            wait_until(lambda: "users have rights" in grid.servers[0].log())
            self.wait_for_waiters(grid, "leader", 3)
            self.assert_order(line)

    def test_idle_connection(self) -> None:
        """The server closes idle connections, except those of lock owners."""
        with (
            Grid(server='idle_timeout = "1s"') as grid,
            Connection(grid.port()) as holder,
            Connection(grid.port()) as waiting,
        ):
            owners = [os.urandom(16), os.urandom(16)]
            self.assertTrue(holder.call("take", address=8, owner=owners[0], ticket=1, lease_ms=30000)["take"]["taken"])
            waiting.send("take", address=8, owner=owners[1], ticket=1, lease_ms=30000, wait_ms=0xFFFFFFFF)
            for _ in range(2):
                with Connection(grid.port()) as idle:
                    list(idle.until_closed())
            self.assertTrue(holder.call("release", address=8, owner=owners[0], ticket=1)["release"]["held"])
            self.assertTrue(waiting.receive()["take"]["taken"])


class ReplacedMemory(LockTestCase):
    """Other data replaces the lock's word and must stay unchanged. The holder learns that it has lost the lock, and
    waiting commands look up its name again."""

    def set_up_snapshot_and_lock(self, grid: Grid) -> tuple[str, list[LockCommand]]:
        """Takes a snapshot with the region "money", then puts a lock at that region's address. Returns the file and the
        commands."""
        grid.mcomp("region", "create", "money", 8)
        grid.mcomp("write", "money", stdin=MONEY)
        file = take(grid)["take_snapshot"]["file"]
        grid.mcomp("region", "drop", "money")
        grid.mcomp("region", "create", "leader", 64, "--node", 0)
        line = self.queue_up(grid, "leader", 3)
        self.assertIn(" 0x00000000 ", grid.mcomp("region", "list").stdout.decode())
        return os.path.join(directory(grid), file), line

    def assert_lock_was_replaced(self, grid: Grid, line: list[LockCommand]) -> None:
        self.assertIn("the lock is lost", line[0].wait_until_lost())
        self.assert_all_acquire(line[1:])
        self.assertEqual(grid.mcomp("read", "money", 8, "--raw").stdout, MONEY)

    def assert_all_acquire(self, commands: list[LockCommand]) -> None:
        """Asserts that every command gets the lock. They look up its name again, so the order is arbitrary."""
        left = {command.process.stdout: command for command in commands}
        while left:
            ready = select.select(list(left), [], [], PATIENCE_S)[0]
            self.assertEqual(len(ready), 1)
            command = left.pop(ready[0])
            command.wait_until_held()
            self.assertEqual(command.finish(), (0, ""))

    def test_restore(self) -> None:
        with Grid(snapd=True) as grid:
            file, line = self.set_up_snapshot_and_lock(grid)
            grid.mcomp("snapshot", "restore", "--yes", file)
            self.assert_lock_was_replaced(grid, line)

    def test_power_cut(self) -> None:
        with Grid(snapd=True) as grid:
            _, line = self.set_up_snapshot_and_lock(grid)
            lose_memory(grid, 0)
            grid.start()
            grid.start_snapd()
            self.assert_lock_was_replaced(grid, line)

    def test_start_with_a_snapshot(self) -> None:
        with Grid(snapd=True) as grid:
            file, line = self.set_up_snapshot_and_lock(grid)
            grid.kill()
            grid.arguments = [f"--restore={file}"]
            grid.start()
            self.assert_lock_was_replaced(grid, line)

    def test_restored_bytes_are_exact(self) -> None:
        """A restore reproduces even the word of a lock that was held during the snapshot and is still held."""
        with Grid(snapd=True) as grid:
            holder = self.lock(grid, "leader")
            first = holder.wait_until_held()
            file = os.path.join(directory(grid), take(grid)["take_snapshot"]["file"])
            saved = grid.mcomp("read", 0, "all", "--raw").stdout
            grid.mcomp("write", K // 2, "--text", "later")
            grid.mcomp("snapshot", "restore", "--yes", file)
            holder.wait_until_lost()
            self.assertEqual(grid.mcomp("read", 0, "all", "--raw").stdout, saved)
            self.assertGreater(self.lock(grid, "leader").wait_until_held(), first)
            self.assertFalse(holder.may_write())

    def test_names_are_lost(self) -> None:
        """The last node stores the names. After they are lost, the lock "leader" must not get a second holder."""
        with Grid(nodes=2) as grid:
            line = self.queue_up(grid, "leader", 2)
            lose_memory(grid, 1)
            grid.start(1)
            self.assertIn("names of all regions and locks", grid.servers[1].log())
            wait_until(lambda: b"lost its memory" in grid.mcomp("recover", check=False).stdout)
            self.assertIn(
                b"The names of all regions and locks were on node 1", grid.mcomp("recover", check=False).stdout
            )
            grid.mcomp("recover", "--yes", "empty")
            self.assertIn("the lock is lost", line[0].wait_until_lost())
            line[1].wait_until_held()
            self.assertEqual(line[1].finish(), (0, ""))

    def test_region_is_dropped(self) -> None:
        with Grid() as grid:
            line = self.queue_up(grid, "leader", 3)
            grid.mcomp("region", "drop", "leader")
            grid.mcomp("region", "create", "data", 64)
            self.assertRegex(grid.mcomp("region", "list").stdout.decode(), r"(?m)^data +0x00000000 ")
            line[0].finish()
            self.assert_all_acquire(line[1:])
            self.assertEqual(grid.mcomp("read", "data", 64, "--raw").stdout, bytes(64))


if __name__ == "__main__":
    case.main()
