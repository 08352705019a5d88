#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Several processes update arrays, on a grid with two copies and a journal. Each update counts exactly once, whatever
happens to the servers. MCOMP_TEST_SEED repeats the choice of faults."""

import contextlib
import multiprocessing
import os
import random
import signal
import sys
import tempfile
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), ".."))

import numpy as np

from lib import case, releases
from lib.durable import DurableGrid
from lib.grid import Grid, program
from lib.python_client import mcomp
from lib.snapshots import take_after_fault
from lib.waiting import PATIENCE, PATIENCE_S, wait_until
from lib.wire import Connection

from mcomp.testing import LocalGrid

SEED = int(os.environ.get("MCOMP_TEST_SEED") or random.SystemRandom().randrange(1 << 32))
RELEASE = releases.COMMITS[releases.LAST]
MACHINES = 0, 1, 2
COLUMNS = 120  # so that rows span nodes
FIELD_SHAPE = 5000, 6
SPAWN = multiprocessing.get_context("spawn")


def update_field(field, number):
    """Applies one of the updates that need axes, masks or further kernels. Their order does not matter."""
    if number % 4 == 0:
        field += 1
    elif number % 4 == 1:
        field[:, 2] -= 3
    elif number % 4 == 2:
        np.add(field, 5, out=field, where=np.arange(field.shape[1]) != 1)
    else:
        field[::2, 1:] += np.arange(len(field) // 2, dtype=field.dtype)[:, None]


def write(source, seed, batch, calls, stop, results):
    """Adds 1 to random rows until it is stopped, and then sends how often it has added to each, and what it has added
    to the field."""
    with mcomp.Grid(source, timeout=PATIENCE_S) as grid:
        table, rng = grid.region("table").array(), np.random.default_rng(seed)
        counts, ones = np.zeros(len(table), "i8"), np.ones((batch, COLUMNS), "f4")
        field, added = grid.region("field").array(), np.zeros(FIELD_SHAPE, "i2")
        border = (grid.config.segment_size - table.address) // (4 * COLUMNS)
        while not stop.is_set():
            rows = rng.integers(len(table), size=batch)
            rows[:4] = 7, 7, len(table) - 1, border  # all writers use these
            table.add_at(rows, ones)
            np.add.at(counts, rows, 1)
            for array in field, added:
                update_field(array, calls.value)
            seen = table[rows]
            assert (seen == seen[:, :1]).all(), "a read has shown a part of an add"
            calls.value += 1
    results.send((counts, added))


class Training(contextlib.ExitStack):
    """A table over all nodes, and its writers."""

    def __init__(self, source, writers=3, batch=256):
        super().__init__()
        self.grid = mcomp.Grid(source, timeout=PATIENCE_S)
        rows = self.grid.config.segment_size * 5 // 2 // (4 * COLUMNS)
        self.table = self.grid.create_region("table", shape=(rows, COLUMNS), dtype="f4").array()
        self.field = self.grid.create_region("field", shape=FIELD_SHAPE, dtype="i2").array()
        self.stop, self.writers = SPAWN.Event(), []
        for number in range(writers):
            calls, (receiver, sender) = SPAWN.RawValue("q"), SPAWN.Pipe(False)
            process = SPAWN.Process(target=write, args=(source, (SEED, number), batch, calls, self.stop, sender))
            process.start()
            sender.close()
            self.callback(process.join)
            self.callback(process.kill)
            self.writers.append((process, calls, receiver))
        self.callback(self.grid.close)

    def wait_for_calls(self):
        for process, calls, _ in self.writers:
            target = calls.value + 3
            wait_until(lambda p=process, c=calls, t=target: c.value >= t or not p.is_alive(), what="a writer's calls")
            assert process.is_alive(), f"a writer has failed; the seed is {SEED}"

    def finish(self):
        """Stops the writers, and checks the sums."""
        self.wait_for_calls()
        self.stop.set()
        counts, added = map(sum, zip(*(receiver.recv() for _, _, receiver in self.writers)))
        assert np.array_equal(self.field.read(), added), f"the field is wrong; the seed is {SEED}"
        found = self.table.read()
        wrong = np.flatnonzero((found != counts[:, None]).any(axis=1))
        assert not wrong.size, f"rows {wrong} have {found[wrong, 0]} instead of {counts[wrong]}; the seed is {SEED}"

    def check_restore(self, checkpoint):
        """Restores a snapshot that was taken while the writers ran."""
        with tempfile.TemporaryDirectory() as directory:
            path = self.grid.fetch_snapshot(checkpoint, directory)
            with mcomp.Snapshot(path) as snapshot:
                saved = snapshot.array("table").read()
            assert (saved == saved[:, :1]).all(), "the snapshot has a part of an add"
            assert 0 < saved.sum() < self.table.sum()
            self.grid.restore_snapshot(path)
        assert np.array_equal(self.table.read(), saved)


class MixedGrid(DurableGrid):
    """The machines in `old` run the last release."""

    def __init__(self, old=()):
        self.old = set(old)
        super().__init__(segment_size="4MiB", snapd=True, seed=SEED)

    def launcher_of(self, node, side):
        if self.machine_of(node, side) not in self.old:
            return []
        script = 'case $2 in *snapd) old=$1 ;; *) old=$0 ;; esac; shift 2; exec "$old" "$@"'
        return ["sh", "-c", script, releases.server(RELEASE), releases.snapshot_process(RELEASE)]

    def count_updates(self, node):
        with Connection(self.address(node, self.primary(node))) as connection:
            operations = connection.call("stats")["stats"]["operations"]
        return sum(one["count"]["count"] for one in operations if one["operation"] == "update")

    def kill_primary(self, node):
        """Kills a server, and starts it again at once."""
        process = node, self.primary(node)
        self.kill_process(*process)
        self.start_processes(process)

    def switch_version(self, machine):
        for process in self.processes_of(machine):
            for daemon in self.snapshot_processes[process], self.processes[process]:
                daemon.kill(signal.SIGTERM)
                assert daemon.wait() == 0, daemon.log()
        self.old ^= {machine}
        self.start_machines(machine)
        self.mcomp("copies", "--wait", PATIENCE)


def fail_over(grid, training, machine):
    """Cuts a machine's power until the others have taken over."""
    grid.cut_power(machine)
    training.wait_for_calls()
    grid.start_machines(machine)


class Faults(unittest.TestCase):
    def test_kills_failovers_power_cuts_and_a_restore(self):
        rng = random.Random(SEED)
        with MixedGrid() as grid, Training(grid.config, writers=case.scale(4, 2)) as training:
            for _ in range(case.scale(8)):
                training.wait_for_calls()
                grid.kill_primary(rng.choice(MACHINES))
                training.wait_for_calls()
                grid.wait_for_two_copies()
                fail_over(grid, training, rng.choice(MACHINES))
                grid.wait_for_two_copies()
                grid.cut_power(*MACHINES)
                grid.start_machines(*MACHINES)
                grid.wait_for_two_copies()
            training.wait_for_calls()
            take_after_fault(grid)
            training.finish()
            self.assertGreater(sum(map(grid.count_updates, MACHINES)), 0)
            grid.assert_copies_are_equal()
            training.check_restore(training.grid.snapshots()[-1])

    def test_kills_during_long_updates_in_place(self):
        with Grid(segment_size="16MiB") as servers, mcomp.Grid(servers.config, timeout=PATIENCE_S) as grid:
            field, is_done = grid.create_region("field", shape=(1 << 19, 6), dtype="i4").array(), threading.Event()
            numbers = []

            def update():
                while not is_done.is_set():
                    update_field(field, len(numbers) % 2)
                    numbers.append(len(numbers) % 2)

            with ThreadPoolExecutor(1) as pool:
                updating = pool.submit(update)
                for _ in range(case.scale(50)):
                    target = len(numbers) + 2
                    wait_until(lambda t=target: len(numbers) >= t or updating.done(), what="some updates")
                    servers.kill(0)
                    servers.restart(0)
                is_done.set()
                updating.result()
            self.assertTrue((field == numbers.count(0) - 3 * numbers.count(1) * (np.arange(6) == 2)).all())


class Upgrade(unittest.TestCase):
    def test_rolling_upgrade_with_failovers_to_older_backups(self):
        with MixedGrid(old=MACHINES) as grid, Training(grid.config) as training:
            for machine in MACHINES:
                training.wait_for_calls()
                grid.switch_version(machine)
                for _ in range(case.scale(3) if grid.old else 0):
                    wait_until(lambda m=machine: grid.count_updates(m), what="an Update on the upgraded machine")
                    fail_over(grid, training, machine)
                    grid.wait_for_two_copies()
            for node in MACHINES:
                wait_until(lambda n=node: grid.count_updates(n), what="an Update on each node")
            training.finish()


class Checkpoints(unittest.TestCase):
    def test_all_succeed_with_the_settings_of_mcomp_dev(self):
        with (
            tempfile.TemporaryDirectory(dir="/var/tmp") as data,  # with it, the grid has a journal
            LocalGrid("--copies", "2", "--data", data, program=program("mcomp")) as local,
            Training(local.config, 4, 4096) as training,
        ):
            training.wait_for_calls()
            for _ in range(20):
                checkpoint = training.grid.take_snapshot()
            training.finish()
            training.check_restore(checkpoint)


if __name__ == "__main__":
    case.main()
