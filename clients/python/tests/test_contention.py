# SPDX-License-Identifier: Apache-2.0
"""Hundreds of concurrent transactions on a few words make progress. Within one grid object, line locks serialize them,
so few are aborted. Other processes may still conflict."""

import asyncio
import random
import subprocess
import sys
import threading
import types
import unittest
from unittest import mock

from support import PACKAGE, stopped
from lib import case, txn, wire
from lib import grid as real
from lib.snapshots import take
from lib.waiting import PATIENCE_S, wait_until

import mcomp
from mcomp._conn.line_locks import LineLockRequest, LineLocks
from mcomp._data import fast_commit
from mcomp._txn import transact

K = 1 << 20
ACCOUNTS = [i % 3 * K + 64 * i for i in range(20)]
TASKS, ROUNDS = 200, case.scale(5)
PROGRAM = f"""
import sys; sys.path.insert(0, {str(PACKAGE / "tests")!r}); import support, test_contention
test_contention.ROUNDS = {{2}}
test_contention.{{0}}({{1!r}})
"""


def transfer(grid):
    """Moves one unit between two random accounts, which are usually on different nodes."""
    source, to = random.sample(ACCOUNTS, 2)
    return grid.transaction().add(source, -1).add(to, 1).commit()


def run_in_tasks(config):
    """Runs transfers in 200 asyncio tasks."""

    async def task(grid):
        for _ in range(ROUNDS):
            await transfer(grid)

    async def main():
        async with mcomp.aio.Grid(config, timeout=PATIENCE_S) as grid:
            await asyncio.gather(*(task(grid) for _ in range(TASKS)))

    asyncio.run(main())


def run_in_threads(config):
    """Runs transfers in 200 threads."""
    errors = []

    def task(grid):
        try:
            for _ in range(ROUNDS):
                transfer(grid)
        except mcomp.Error as error:
            errors.append(error)

    with mcomp.Grid(config, timeout=PATIENCE_S) as grid:
        threads = [threading.Thread(target=task, args=(grid,)) for _ in range(TASKS)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
    if errors:
        raise errors[0]


class Contention(unittest.TestCase):
    def setUp(self):
        self.real = self.enterContext(real.Grid(nodes=3, segment_size="1MiB"))

    def check(self, transfers, aborts_max):
        with mcomp.Grid(self.real.config, timeout=PATIENCE_S) as grid:
            balances = [int.from_bytes(grid.read(at, 8), "little", signed=True) for at in ACCOUNTS]
            status = [grid.status(node) for node in range(3)]
        self.assertEqual(sum(balances), 0)
        self.assertGreater(sum(one.transactions_committed for one in status), transfers)
        self.assertLessEqual(sum(one.transactions_aborted_busy for one in status), aborts_max)

    def test_tasks_rarely_abort(self):
        run_in_tasks(self.real.config)
        self.check(TASKS * ROUNDS, TASKS * ROUNDS // 10)

    def test_threads_rarely_abort(self):
        run_in_threads(self.real.config)
        self.check(TASKS * ROUNDS, TASKS * ROUNDS // 4)

    def test_processes(self):
        rounds = (ROUNDS + 2) // 3  # enough to cause conflicts
        programs = [
            subprocess.Popen([sys.executable, "-c", PROGRAM.format(name, self.real.config, rounds)])
            for name in ("run_in_tasks", "run_in_threads")
        ]
        self.assertEqual([program.wait() for program in programs], [0, 0])
        self.check(2 * TASKS * rounds, 1 << 30)


class FastCommit(unittest.TestCase):
    """Two-phase commit on idle connections, which bypasses the engine."""

    def setUp(self):
        self.real = self.enterContext(real.Grid(nodes=3, segment_size="1MiB"))
        self.grid = self.enterContext(mcomp.Grid(self.real.config, timeout=PATIENCE_S))
        self.enterContext(mock.patch.object(fast_commit, "REPEAT_S", PATIENCE_S))
        for node in range(3):
            self.grid.fetch_add(node * K, 0)  # opens the sessions

    def add(self, **options):
        return self.grid.transaction().add(0, 1).add(K, 1).commit(**options).adds

    def test_lanes_are_reused_without_operations(self):
        with mock.patch.object(transact.Run, "begin", side_effect=AssertionError):
            self.assertEqual(self.add(), [0, 0])
        for count in range(1, 60):
            self.assertEqual(self.add(), [count, count])
            if count % 3 == 0:
                self.assertEqual(self.grid.fetch_add(K, 0), count + 1)
            if count % 25 == 0:
                self.assertEqual(self.grid.read(0, 1), bytes([count + 1]))
        self.assertEqual(self.grid.status(0).sessions, 1)

    def test_conflicts_are_retried_up_to_the_limit(self):
        with wire.Connection(self.real.port(1)) as connection, stopped(self.real.servers[2]):
            holder = txn.Session(connection)  # stays prepared, because its other participant does not respond
            holder.prepare(1, [(1, holder.id(1)), (2, holder.id(1))], adds=[txn.add(K, 5)])
            with mock.patch.object(fast_commit, "pause", side_effect=lambda *_: holder.decide(1, True) and 0):
                self.assertEqual(self.add(), [0, 5])
            self.assertEqual(self.grid.fetch_add(K, 0), 6)  # waits until the decision has unlocked the line
            vote = holder.prepare(2, [(1, holder.id(2)), (2, holder.id(2))], adds=[txn.add(K, 5)])
            self.assertEqual(txn.said(vote), "PREPARED")
            with self.assertRaisesRegex(mcomp.Conflict, "attempts: 2"):
                self.add(attempts=2)
            holder.decide(2, False)
        self.assertEqual(self.add(), [1, 6])

    def test_interrupted_backoff_changes_nothing(self):
        back_off = fast_commit.FastCommit._back_off

        def interrupt(commit, until):
            commit.wait = mock.Mock(side_effect=KeyboardInterrupt)
            back_off(commit, until)

        with wire.Connection(self.real.port(1)) as connection, stopped(self.real.servers[2]):
            holder = txn.Session(connection)
            holder.prepare(1, [(1, holder.id(1)), (2, holder.id(1))], adds=[txn.add(K, 5)])
            with mock.patch.object(fast_commit.FastCommit, "_back_off", interrupt):
                self.assertRaises(KeyboardInterrupt, self.add)
            holder.decide(1, False)
        self.assertEqual(self.add(), [0, 0])

    def test_decision_is_repeated_after_a_restart(self):
        send = fast_commit.Decision.send

        def kill_and_send(decision, conn, txn_id):
            if conn.node == 1:
                self.real.kill(1)
            return send(decision, conn, txn_id)

        with mock.patch.object(fast_commit.Decision, "send", kill_and_send):
            self.assertEqual(self.add(), [0, 0])
        self.assertEqual(self.grid.fetch_add(0, 0), 1)
        self.real.start(1)
        self.assertEqual(self.add(), [1, 1])


class GrantOrder(unittest.TestCase):
    """The order in which line locks are granted."""

    def setUp(self):
        self.locks, self.granted = LineLocks(), []

    def request(self, *ranges):
        """Creates a lock request for (address, length, is_write) ranges."""
        plan = types.SimpleNamespace(ranges=lambda: ranges)
        request = LineLockRequest(plan, lambda: self.granted.append(request))
        return request

    def test_first_come_first_served(self):
        first, other = self.request((0, 8, True), (640, 8, True)), self.request((64, 8, True))
        second, third = self.request((8, 8, True)), self.request((60, 8, False))
        self.assertEqual([self.locks.enter(one) for one in (first, other, second, third)], [True, True, False, False])
        self.locks.leave(first)
        self.assertEqual(self.granted, [second])
        self.locks.leave(other)
        self.assertEqual(self.granted, [second])  # the third request also waits for the second
        self.locks.leave(second)
        self.assertEqual(self.granted, [second, third])
        self.locks.leave(third)
        self.assertEqual(self.locks._lines, {})

    def test_readers_share(self):
        readers, writer, late = (
            [self.request((0, 8, False)) for _ in range(3)],
            self.request((0, 8, True)),
            self.request((0, 8, False)),
        )
        self.assertEqual([self.locks.enter(one) for one in (*readers, writer, late)], [True, True, True, False, False])
        for reader in readers:
            self.assertEqual(self.granted, [])
            self.locks.leave(reader)
        self.locks.leave(writer)
        self.assertEqual(self.granted, [writer, late])

    def test_long_holder_is_ignored(self):
        first, second = self.request((0, 8, True)), self.request((0, 8, True))
        self.locks.enter(first)
        self.assertFalse(self.locks.enter(second))
        self.assertFalse(self.locks.is_granted(second))
        first.since -= 1000
        self.assertTrue(self.locks.is_granted(second))

    def test_long_ranges(self):
        first, second = self.request((0, 1 << 22, True)), self.request((0, 1 << 22, False))
        self.assertEqual((self.locks.enter(first), self.locks.enter(second)), (True, False))
        self.assertLess(len(first.lines), 100)


class WaitingTransaction(unittest.TestCase):
    def test_keeps_waiting_through_kill_and_restore(self):
        with (
            real.Grid(snapd=True) as server,
            mcomp.Grid(server.config, timeout=PATIENCE_S) as grid,
            mcomp.Grid(server.config, timeout=PATIENCE_S) as other,
        ):
            other.write(0, bytes(8))
            take(server)
            taken = []
            thread = threading.Thread(
                target=lambda: taken.append(grid.transaction().compare(0, 1).add(0, 1).commit(wait=60)), daemon=True
            )
            thread.start()
            wait_until(lambda: other.status(0).sessions > 0, what="the session of the transaction")
            for _ in range(10):
                grid.read(0, 1)  # gives the transaction time to be sent
            server.kill(0)
            server.start(0)
            server.mcomp("snapshot", "restore", "newest", "--yes")
            other.write(0, (1).to_bytes(8, "little"))
            thread.join()
            self.assertEqual(taken, [([], [1])])
            self.assertEqual(other.fetch_add(0, 0), 2)


if __name__ == "__main__":
    unittest.main()
