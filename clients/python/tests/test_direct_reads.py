# SPDX-License-Identifier: Apache-2.0
"""On a node's own machine, reads need no request, and still give what the server would."""

from __future__ import annotations

import asyncio
import contextlib
import glob
import multiprocessing
import os
import pathlib
import signal
import subprocess
import sys
import threading
import unittest
import unittest.mock
from collections.abc import Callable
from typing import Any, ClassVar

import support
from lib import case, txn, wire
from lib import grid as real
from lib.direct_reads import suspended
from lib.journaled import Journaled
from lib.memory_loss import lose_memory
from lib.pairs import segment_data
from lib.snapshots import take
from lib.waiting import PATIENCE_S, wait_until

import numpy as np

import mcomp
import mcomp.aio
from mcomp._conn.local_memory import KEEPS_LOAD_ORDER

ROWS = np.arange(0, 3000, 7)
READS = {
    "bytes": lambda a: np.frombuffer(a.region.read(0, 4000), "i8"),
    "element": lambda a: a[5, 7],
    "all": lambda a: a.read(),
    "column": lambda a: a[:, 3].read(),
    "rows": lambda a: a[ROWS],
    "parts of rows": lambda a: a[ROWS, 5:9],
}


def keep_writing(config, stop):
    """Gives all elements of some rows a new value, again and again."""
    with mcomp.Grid(config, timeout=PATIENCE_S) as grid:
        table = grid.region("table").array()
        while not stop.is_set():
            table.add_at(ROWS, 1)


@unittest.skipUnless(KEEPS_LOAD_ORDER, "direct reads need x86-64")
class DirectReads(unittest.TestCase):
    def setUp(self):
        # The size of a segment is no multiple of a stripe's.
        self.real = self.enterContext(real.Grid(nodes=2, segment_size="1500KiB", server='max_message = "256KiB"'))
        self.grid, self.other = (self.enterContext(mcomp.Grid(self.real.config, timeout=PATIENCE_S)) for _ in range(2))
        self.table = self.grid.create_region("table", shape=(3000, 100), dtype="i8").array()
        self.table[...] = 1

    def count_reads(self):
        states = [self.other.status(node) for node in range(2)]
        return sum(state.read.count + state.multi.count + state.transaction.count for state in states)

    def assert_direct(self, value):
        for name, read in READS.items():
            read(self.table)  # may look the region up
            before = self.count_reads()
            self.assertEqual(set(np.ravel(read(self.table))), {value}, name)
            self.assertEqual(self.count_reads(), before, name)

    def is_mapped(self):
        return f"mcomp.{self.real.name}." in pathlib.Path("/proc/self/maps").read_text(encoding="utf-8")

    def test_reads_follow_restarts_and_new_memory(self):
        self.assert_direct(1)
        self.real.kill(0)
        with mcomp.Grid(self.real.config, timeout=0.2) as hasty:
            self.assertRaises(mcomp.Error, hasty.read, 0, 8)
        self.assertRaises(mcomp.Error, self.grid.read, 0, 8, timeout=0.2)  # never from a dead server's memory
        self.real.start(0)
        self.table += 1
        self.assert_direct(2)

    def test_a_dropped_region_is_not_read(self):
        self.assert_direct(1)
        self.other.create_region("small", 4096)
        self.other.drop_region("small")
        for node in range(2):
            with wire.Connection(self.real.port(node)) as connection:
                connection.call("new_region_epoch")
        self.table.read()
        self.assert_direct(1)
        self.other.drop_region("table")
        self.other.create_region("secret", shape=(3000, 100), dtype="i8").array()[...] = 5
        for read in READS.values():
            self.assertRaises(mcomp.NotFound, read, self.table)

    def test_a_prepared_transaction_is_waited_for(self):
        self.assert_direct(1)
        with wire.Connection(self.real.port(0)) as connection:
            session = txn.Session(connection)
            for number, name in enumerate(("bytes", "all", "column", "rows"), 2):
                session.prepare(number, writes=[txn.write(self.table.address + 3 * 8, txn.word(number))])
                commit = threading.Timer(0.05, session.decide, (number, True))
                commit.start()
                found = READS[name](self.table)
                commit.join()
                self.assertEqual(found.max(), number, name)

    def test_rows_are_whole_beside_another_process(self):
        context = multiprocessing.get_context("spawn")
        stop = context.Event()
        writer = context.Process(target=keep_writing, args=(self.real.config, stop))
        writer.start()
        self.addCleanup(writer.join)
        self.addCleanup(stop.set)
        while writer.is_alive() and self.table[0, 0] < case.scale(3000):
            for found in self.table[ROWS], self.table[ROWS[:20]], self.table[:300].read(), self.table[::7, ::9].read():
                self.assertFalse(np.ptp(found, axis=1).any())
            self.assertFalse(np.ptp(self.table[ROWS[:20]]))  # they are in one request, and so from one instant
        self.assertTrue(writer.is_alive())

    def test_closing_unmaps_the_memory(self):
        self.assertTrue(self.is_mapped())
        self.grid.close()
        self.other.close()
        self.assertFalse(self.is_mapped())
        for read in READS.values():
            self.assertRaises(mcomp.Closed, read, self.table)

    def test_asyncio_keeps_the_order_of_calls_and_lets_other_tasks_run(self):
        async def use():
            async with mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                table = (await grid.region("table")).array()
                await table.read()
                before = self.count_reads()
                await table[ROWS], await table.read(), await grid.read(table.address, 8)
                self.assertEqual(self.count_reads(), before)
                _, found = await asyncio.gather(grid.write(table.address, txn.word(4)), grid.read(table.address, 8))
                self.assertEqual(found, txn.word(4))
                writing = asyncio.ensure_future(table[0, 0].write(6))
                while await table[0, 0] != 6:
                    pass
                await writing

        asyncio.run(use())

    def test_the_memory_of_a_hung_server_is_not_read(self):
        self.table.read()
        with suspended(self.real, hangs=True), unittest.mock.patch.object(self.grid._options, "timeout", 0.01):
            for name, read in READS.items():
                with self.subTest(name), self.assertRaises((mcomp.TimedOut, mcomp.Unavailable)):
                    read(self.table)

    def test_a_view_never_shows_another_region(self):
        view = self.table[:100].memory()[5:]
        self.other.drop_region("table")
        self.assertRaises(mcomp.NotFound, self.table.read)
        self.other.create_region("small", shape=100, dtype="i8").array()[...] = 7
        self.assertRaises(mcomp.ResourceExhausted, self.other.create_region, "table", self.table.nbytes)
        self.assertEqual(view.sum(), view.size)
        del view
        self.assertFalse(any(self.other.create_region("table", self.table.nbytes).read()))

    def test_a_view_keeps_its_contents_while_its_node_has_lost_them(self):
        with (
            real.Grid(nodes=2, snapd=True) as servers,
            mcomp.Grid(servers.config, timeout=PATIENCE_S) as grid,
        ):
            array = grid.create_region("array", shape=8, dtype="i8", node=0).array()
            array[...] = 1
            view = array.memory()
            take(servers)
            array[...] = 2
            lose_memory(servers, 0, 1)
            servers.start(0)  # it restores the snapshot once the other runs
            grid.status(0)
            self.assertEqual(view[0], 2)
            servers.start(1)
            self.assertEqual(array[0], 1)
            wait_until(lambda: view[0] == 1, what="the restored contents")

    def test_without_ctypes_the_server_is_asked(self):
        program = "import sys; sys.modules['_ctypes'] = None; import mcomp; print(mcomp.Grid(sys.argv[1], timeout=240).region('table').read(0, 1))"
        done = subprocess.run(
            [sys.executable, "-c", program, self.real.config],
            cwd=support.PACKAGE,
            capture_output=True,
            text=True,
            check=False,
        )
        self.assertEqual((done.stdout, done.stderr), ("b'\\x01'\n", ""))

    def test_a_view_survives_deleted_files(self):
        view = self.table[:100].memory()
        for path in glob.glob(f"/dev/shm/mcomp.{self.real.name}.0*"):
            os.unlink(path)
        self.real.kill(0, signal.SIGTERM)
        self.real.start(0)
        self.assertEqual(view.sum(), view.size)
        self.table += 1
        self.assertEqual(view.sum(), 2 * view.size)


@unittest.skipUnless(KEEPS_LOAD_ORDER, "direct reads need x86-64")
class Journal(unittest.TestCase):
    """A reader that does not check durability fails no other test. So each way to read is tried while the disk is
    blocked and the servers are suspended: it must return unchanged rows, and time out for changed ones."""

    # The array's rows have 800 bytes. Each function reads, among others, the element [row, 7].
    WAYS: ClassVar[dict[str, Callable[[Any, int], Any]]] = {
        "bytes": lambda a, row: a.grid.read(a.address + 800 * row, 800),
        "bytes of the region": lambda a, row: a.region.read(800 * (row - 200), 800 * 400),
        "element": lambda a, row: a[row, 7],
        "slice": lambda a, row: a[row - 100 : row + 100].read(),
        "slice in several parts": lambda a, row: a[row - 250 : row + 250].read(),
        "column": lambda a, row: a[row - 250 : row + 250, 7].read(),
        "rows": lambda a, row: a[[300, row]],
        "many rows": lambda a, row: a[np.r_[np.arange(1500) % 300, row]],
        "parts of rows": lambda a, row: a[[300, row], 5:9],
        "rows of both nodes": lambda a, row: a[[300, row, 2990]],
    }
    UNCHANGED = 400

    def start(self, root):
        options = {"nodes": 2, "segment_size": "1500KiB", "server": 'max_message = "256KiB"', "migration": "off"}
        self.real = self.enterContext(Journaled(root=root, **options))
        self.grid = self.enterContext(mcomp.Grid(self.real.config, timeout=PATIENCE_S))
        self.table = self.grid.create_region("table", shape=(3000, 100), dtype="i8").array()
        self.table[...] = 1

    def find_straddling_row(self, node):
        """Returns a row of this node that starts in the stripe before its element 7, or as near to that as possible."""
        size, rows = self.grid.config.segment_size, range(2300, 2700) if node else range(1000, 1500)
        return min(rows, key=lambda row: (self.table.address + 800 * row + 56) % size % 65536)

    @contextlib.contextmanager
    def suspended(self, client):
        """Suspends the servers, so that every request of this client times out."""
        with suspended(self.real), unittest.mock.patch.object(client._options, "timeout", 0.01):
            yield

    def find_direct_ways(self, row):
        """Returns the ways that can read this row while the servers are suspended."""
        found = set()
        with self.suspended(self.grid):
            for name, read in self.WAYS.items():
                with contextlib.suppress(mcomp.TimedOut, mcomp.Unavailable):
                    read(self.table, row)
                    found.add(name)
        return found

    def wait_for_direct_reads(self, row):
        def is_direct():
            self.table.read()  # connects to both nodes, and verifies the region
            return self.find_direct_ways(row) == set(self.WAYS)

        wait_until(is_direct, what="direct reads")

    @contextlib.contextmanager
    def unsynced_write(self, row):
        """Blocks the disks, and changes the element [row, 7] in memory."""
        address, stuck = self.table.address + 800 * row + 56, pathlib.Path(self.real.disk, "stuck")
        node, data = address // self.grid.config.segment_size, os.urandom(8)
        with wire.Connection(self.real.port(node)) as connection:
            stuck.touch()
            try:
                connection.send("write", 9, address=address, data=data)
                wait_until(lambda: data in segment_data(f"/dev/shm/mcomp.{self.real.name}.{node}"), what="the write")
                yield
            finally:
                stuck.unlink()
        self.assertEqual(self.table[row, 7].tobytes(), data)

    def check_with_blocked_disk(self, node):
        row = self.find_straddling_row(node)
        self.wait_for_direct_reads(row)
        with self.unsynced_write(row):
            self.assertEqual(self.find_direct_ways(self.UNCHANGED), set(self.WAYS))
            self.assertEqual(self.find_direct_ways(row), set())
        self.wait_for_direct_reads(row)

    def test_only_durable_rows_are_read_directly(self):
        self.start('journal = "always"')
        for node in range(2):
            self.check_with_blocked_disk(node)
        self.assertRaisesRegex(mcomp.FailedPrecondition, "has a journal", self.table[:10].memory)

    def test_asyncio_reads_only_durable_rows_directly(self):
        async def use():
            async with mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                table = (await grid.region("table")).array()
                await table.read()
                with self.unsynced_write(1200), self.suspended(grid):
                    for read in self.WAYS.values():
                        await read(table, self.UNCHANGED)
                    for name, read in self.WAYS.items():
                        self.assertTrue(grid._may_read_directly(), "an earlier call is still in flight")
                        with self.subTest(name), self.assertRaises((mcomp.TimedOut, mcomp.Unavailable)):
                            await read(table, 1200)

        self.start('journal = "always"')
        asyncio.run(use())

    def test_a_journal_is_switched_on_for_one_node_after_the_other(self):
        self.start('journal = "off"')
        self.wait_for_direct_reads(self.UNCHANGED)
        self.real.root = 'journal = "always"'
        self.real.write_config()
        for node in 1, 0:
            self.real.kill(node)
            self.real.start(node)
            self.check_with_blocked_disk(node)

    def test_a_view_follows_its_node_into_replayed_memory(self):
        self.start('journal = "off"')
        view = self.table[:10].memory()
        self.real.root = 'journal = "always"'
        self.real.write_config()
        for node in range(2):
            self.real.kill(node)
            self.real.start(node)
        wait_until(lambda: self.real.mcomp("--json", "status").stdout.count(b'"journal": "whole"') == 2)
        self.real.cut_power(0)
        self.real.start(0)
        self.assertEqual(self.table[0, 0], 1)
        self.table[0, 0] = 3
        self.assertEqual(view[0, 0], 3)
        self.check_with_blocked_disk(0)


if __name__ == "__main__":
    case.main()
