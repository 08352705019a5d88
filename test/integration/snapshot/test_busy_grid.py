#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""With preserve_limit at an eighth, snapshots succeed under the heaviest loads, and no call, lock or role suffers."""

import contextlib
import itertools
import os
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor

import numpy as np

from lib import case
from lib.durable import DurableGrid
from lib.grid import Grid
from lib.python_client import mcomp
from lib.replicated import HOME
from lib.snapshots import assert_in_time, status
from lib.stalls import Late, assert_answered, repeat_if_stalled
from lib.waiting import PATIENCE_S, wait_until

MIB = 1 << 20
NODES, K = 3, 64 * MIB
DATA_BYTES = NODES * K - MIB  # The rest is for the lock and the region directory.
ROUNDS = case.scale(20, 4)
OPTIONS = {
    "nodes": NODES,
    "segment_size": K,
    "snapd": True,
    "snapshot": f"interval = 0 keep = 1 copies = 1 preserve_limit = {K // 8} pace_writers = true",
    "migration": "full",
}


class OneCopy(unittest.TestCase):
    def open_grid(self):
        return Grid(**OPTIONS)

    def count_takeovers(self):
        return 0

    def wait_for_roles(self):
        pass

    def setUp(self):
        self.grid = self.enterContext(self.open_grid())
        self.client = self.enterContext(mcomp.Grid(self.grid.config))

    def run_command(self, *arguments):
        """Runs a command with the usual timeout."""
        done = self.grid.mcomp("--timeout", "10s", *arguments, check=False)
        assert_answered(done.stderr)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def fill(self):
        self.client.create_region("data", DATA_BYTES, at=0)
        with open(self.grid.path("data"), "wb") as file:
            file.writelines(itertools.repeat(os.urandom(MIB), DATA_BYTES // MIB))
        self.grid.mcomp("load", self.grid.path("data"), 0)

    def bench(self, operation):
        self.run_command(
            *("bench", "--op", operation, "--connections", 2, "--depth", 256, "--seconds", 1, "--span", DATA_BYTES)
        )

    def take_snapshot(self):
        """Raises Late if a process missed a time limit of the round."""
        try:
            self.client.take_snapshot(timeout=PATIENCE_S)
        except mcomp.Error as error:
            if "could not be slowed" in str(error):  # The capture has stalled for a second.
                raise Late(str(error)) from error
            assert_in_time(str(error))
            raise

    def assert_snapshots_succeed(self, work):
        """Repeats `work` meanwhile."""

        def repeat_work(stop):
            while not stop.is_set():
                work()

        def attempt(_):
            self.wait_for_roles()
            stop, takeovers, paced = threading.Event(), self.count_takeovers(), 0
            with (
                self.client.lock("held", lease=2) as lock,
                ThreadPoolExecutor(1) as pool,
                contextlib.ExitStack() as end,
            ):
                end.callback(stop.set)
                writer = pool.submit(repeat_work, stop)
                for _ in range(ROUNDS):
                    self.take_snapshot()
                    if self.count_takeovers() != takeovers:
                        raise Late("a role was lost")
                    paced += status(self.grid)["paced_ns"] > 0
                stop.set()
                writer.result()
                if not lock.is_held or self.count_takeovers() != takeovers:
                    raise Late("the lock or a role was lost")
            print(f"{self.id()}: {ROUNDS} of {ROUNDS} snapshots, {paced} of them with pacing", flush=True)

        repeat_if_stalled(self, 0.5, attempt)

    @case.only_in_full_runs
    def test_scattered_writes(self):
        self.fill()
        self.assert_snapshots_succeed(lambda: self.bench("write"))

    def test_updates_of_an_array(self):
        self.fill()
        table = self.client.array(0, (DATA_BYTES // 512, 64), "i8")
        rng = np.random.default_rng()

        def update():
            table.add_at(rng.integers(len(table), size=1 << 16), 1)
            np.add(table, 1, out=table)

        self.assert_snapshots_succeed(update)

    @case.only_in_full_runs
    def test_bulk_load(self):
        self.fill()
        self.assert_snapshots_succeed(lambda: self.run_command("load", self.grid.path("data"), 0))

    @case.only_in_full_runs
    def test_transactions_across_nodes(self):
        self.fill()
        self.assert_snapshots_succeed(lambda: self.bench("txn2"))

    @case.only_in_full_runs
    def test_growing_dictionary(self):
        names, value = (f"entries{i}" for i in itertools.count()), os.urandom(1000)

        def grow():
            name = next(names)
            entries = self.client.dict(name)
            for first in range(0, 30000, 1000):
                entries.put_many({f"key{i}": value for i in range(first, first + 1000)})
            self.assertEqual(len(entries), 30000)
            self.run_command("dict", "drop", name)

        self.assert_snapshots_succeed(grow)


@case.only_in_full_runs
class TwoCopiesAndJournal(OneCopy):
    def open_grid(self):
        return DurableGrid(**OPTIONS)

    def count_takeovers(self):
        return self.grid.count_takeovers()

    def wait_for_roles(self):
        wait_until(lambda: all(self.grid.primary(node) == HOME for node in range(NODES)), what="the failback")


if __name__ == "__main__":
    case.main()
