# SPDX-License-Identifier: Apache-2.0
"""Hundreds of transactions at once on a few words go on. Within one grid object they take turns, so that hardly any is aborted; other processes may be in
the way, too."""
import asyncio
import random
import subprocess
import sys
import threading
import types
import unittest

from support import PACKAGE
from lib import case
from lib import grid as real
from lib.snapshots import take
from lib.waiting import PATIENCE_S, wait_until

import mcomp
from mcomp._conn.line_locks import Turn, Turns

K = 1 << 20
ACCOUNTS = [i % 3 * K + 64 * i for i in range(20)]
TASKS, ROUNDS = 200, case.scale(5)
PROGRAM = f"""
import sys; sys.path.insert(0, {str(PACKAGE / "tests")!r}); import support, test_hot
test_hot.ROUNDS = {{2}}
test_hot.{{0}}({{1!r}})
"""


def transfer(grid):
    """From one account to another, mostly on two nodes."""
    source, to = random.sample(ACCOUNTS, 2)
    return grid.transaction().add(source, -1).add(to, 1).commit()


def in_tasks(config):
    """200 tasks of asyncio at once."""
    async def task(grid):
        for _ in range(ROUNDS):
            await transfer(grid)

    async def main():
        async with mcomp.aio.Grid(config, timeout=PATIENCE_S) as grid:
            await asyncio.gather(*(task(grid) for _ in range(TASKS)))
    asyncio.run(main())


def in_threads(config):
    """200 threads at once."""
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


class Hot(unittest.TestCase):
    def setUp(self):
        self.real = self.enterContext(real.Grid(nodes=3, segment_size="1MiB"))

    def check(self, transfers, most_aborted):
        with mcomp.Grid(self.real.config, timeout=PATIENCE_S) as grid:
            balances = [int.from_bytes(grid.read(at, 8), "little", signed=True) for at in ACCOUNTS]
            status = [grid.status(node) for node in range(3)]
        self.assertEqual(sum(balances), 0)
        self.assertGreater(sum(one.transactions_committed for one in status), transfers)
        self.assertLessEqual(sum(one.transactions_aborted_busy for one in status), most_aborted)

    def test_tasks_take_turns(self):
        in_tasks(self.real.config)
        self.check(TASKS * ROUNDS, TASKS * ROUNDS // 10)

    def test_threads_take_turns(self):
        in_threads(self.real.config)
        self.check(TASKS * ROUNDS, TASKS * ROUNDS // 4)

    def test_processes(self):
        rounds = (ROUNDS + 2) // 3  # that is enough to be in each other's way
        programs = [subprocess.Popen([sys.executable, "-c", PROGRAM.format(name, self.real.config, rounds)]) for name in ("in_tasks", "in_threads")]
        self.assertEqual([program.wait() for program in programs], [0, 0])
        self.check(2 * TASKS * rounds, 1 << 30)


class Order(unittest.TestCase):
    """Who has his turn when."""

    def setUp(self):
        self.turns, self.came = Turns(), []

    def turn(self, *ranges):
        """Each is (address, length, whether it is changed)."""
        plan = types.SimpleNamespace(ranges=lambda: ranges)
        made = Turn(plan, lambda: self.came.append(made))
        return made

    def test_first_come_first_served(self):
        first, other, second, third = self.turn((0, 8, True), (640, 8, True)), self.turn((64, 8, True)), self.turn((8, 8, True)), self.turn((60, 8, False))
        self.assertEqual([self.turns.enter(one) for one in (first, other, second, third)], [True, True, False, False])
        self.turns.leave(first)
        self.assertEqual(self.came, [second])
        self.turns.leave(other)
        self.assertEqual(self.came, [second])  # the third also waits for the second
        self.turns.leave(second)
        self.assertEqual(self.came, [second, third])
        self.turns.leave(third)
        self.assertEqual(self.turns._lines, {})

    def test_readers_share(self):
        readers, writer, late = [self.turn((0, 8, False)) for _ in range(3)], self.turn((0, 8, True)), self.turn((0, 8, False))
        self.assertEqual([self.turns.enter(one) for one in (*readers, writer, late)], [True, True, True, False, False])
        for reader in readers:
            self.assertEqual(self.came, [])
            self.turns.leave(reader)
        self.turns.leave(writer)
        self.assertEqual(self.came, [writer, late])

    def test_one_that_lasts_long_is_in_nobodys_way(self):
        first, second = self.turn((0, 8, True)), self.turn((0, 8, True))
        self.turns.enter(first)
        self.assertFalse(self.turns.enter(second))
        self.assertFalse(self.turns.has_come(second))
        first.since -= 1000
        self.assertTrue(self.turns.has_come(second))

    def test_long_ranges(self):
        first, second = self.turn((0, 1 << 22, True)), self.turn((0, 1 << 22, False))
        self.assertEqual((self.turns.enter(first), self.turns.enter(second)), (True, False))
        self.assertLess(len(first.lines), 100)


class Waiting(unittest.TestCase):
    def test_a_transaction_waits_on_after_a_kill_and_a_restore(self):
        with real.Grid(snapd=True) as server, mcomp.Grid(server.config, timeout=PATIENCE_S) as grid, mcomp.Grid(server.config, timeout=PATIENCE_S) as other:
            other.write(0, bytes(8))
            take(server)
            taken = []
            thread = threading.Thread(target=lambda: taken.append(grid.transaction().compare(0, 1).add(0, 1).commit(wait=60)), daemon=True)
            thread.start()
            wait_until(lambda: other.status(0).sessions > 0, what="the session of the transaction")
            for _ in range(10):
                grid.read(0, 1)  # meanwhile the transaction is sent, too
            server.kill(0)
            server.start(0)
            server.mcomp("snapshot", "restore", "newest", "--yes")
            other.write(0, (1).to_bytes(8, "little"))
            thread.join()
            self.assertEqual(taken, [([], [1])])
            self.assertEqual(other.fetch_add(0, 0), 2)


if __name__ == "__main__":
    unittest.main()
