# SPDX-License-Identifier: Apache-2.0
"""Arrays that are read from the snapshot files on the nodes, without fetching these."""

import asyncio
import datetime
import os
import pathlib
import pickle
import shutil
import unittest
from unittest import mock

import support  # noqa: F401
from lib import grid as real
from lib.differentials import SETTINGS, flip_byte, next_snapshot
from lib.snapshots import repeat_if_late
from lib.waiting import PATIENCE_S, wait_until

import numpy as np

import mcomp
import mcomp.aio
from mcomp._snapshots import files
from mcomp._snapshots.exchange import DaemonConnection, Response
from mcomp.errors import Status

WINDOW = 256 << 10
K = 40 * WINDOW + 3 * 4096  # more windows than one request names, and a short last one


def create_table(grid):
    """Returns the contents of a new array that spans both nodes, and has pages and windows of zeros."""
    expected = np.zeros((14_000, 129))
    for rows in (slice(2000), slice(3000, 3001), slice(9000, 11_000), slice(-1, None)):
        expected[rows] = np.random.default_rng(1).random(expected[rows].shape)
    grid.create_region("first", 1000).write(0, b"bytes")
    grid.create_region("table", shape=expected.shape, dtype="f8").array()[:] = expected
    return expected


class SecureGrid(unittest.TestCase):
    """Both nodes have the file, which is compressed."""

    @classmethod
    def setUpClass(cls):
        cls.enterClassContext(mock.patch.dict(os.environ))  # the grid puts its administrator's certificate there
        snapshot = 'interval = 0 copies = 2 compression = "zstd"'
        cls.real = cls.enterClassContext(
            real.Grid(nodes=2, segment_size=K, snapd=True, snapshot=snapshot, tls=True, start=False)
        )
        users = {"reader": 'snapshots = true read = "all"', "taker": "snapshots = true", "other": 'read = "all"'}
        cls.real.write_config(**{f'user "{name}"': rights for name, rights in users.items()})
        cls.real.start()
        for node in range(2):
            cls.start_snapd(node)
        cls.grid = cls.enterClassContext(mcomp.Grid(cls.real.config, timeout=PATIENCE_S))
        cls.expected = create_table(cls.grid)
        cls.grid.create_region("people", shape=2, dtype=[("name", "U3"), ("age", "u1")]).array()[1] = "Ana", 40
        cls.taken = repeat_if_late(cls.grid.take_snapshot)
        cls.grid.drop_region("table")
        wait_until(lambda: len(cls.grid.snapshots()[0].nodes) == 2, what="the second copy")
        # A node that is slow to respond would count as one without the file.
        cls.enterClassContext(mock.patch.object(files, "STRAGGLER_TIMEOUT_S", PATIENCE_S))

    @classmethod
    def start_snapd(cls, node):
        """Each gets its own directory, next to its copy of mcomp.cfg."""
        directory = cls.real.path(str(node))
        os.makedirs(directory, exist_ok=True)
        with mock.patch.object(cls.real, "config", shutil.copy(cls.real.config, directory)):
            cls.real.start_snapd(node)

    def test_reads_equal_the_array_of_that_time(self):
        saved = self.grid.snapshot_array(self.taken, "table")
        self.assertIsInstance(saved, mcomp.SnapshotArray)
        for key in (..., 3000, np.s_[::-7, 5], np.s_[[13_999, 2, 10_160, 2]], np.s_[4000:8000], np.s_[:0]):
            np.testing.assert_array_equal(saved[key], self.expected[key])
        self.assertEqual(pickle.loads(pickle.dumps(saved[9000:].shared())).sum(), self.expected[9000:].sum())
        self.assertEqual(self.grid.snapshot_array(self.taken.name, "people").tolist(), [("", 0), ("Ana", 40)])
        self.assertEqual(bytes(self.grid.snapshot_array(self.taken, "first")[:5]), b"bytes")
        self.assertRaisesRegex(ValueError, "read-only", saved.add_at, [0], 1)

    def test_blocking_calls_keep_the_threads_event_loop(self):
        loop = asyncio.new_event_loop()
        self.addCleanup(loop.close)
        self.addCleanup(asyncio.set_event_loop, None)
        asyncio.set_event_loop(loop)
        self.grid.snapshot_array(self.taken, "table")[0].read()
        self.assertIs(asyncio.get_event_loop(), loop)

    def test_asyncio(self):
        async def use():
            async with mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                saved = await grid.snapshot_array(self.taken, "table")
                np.testing.assert_array_equal(await saved[9000:][::3], self.expected[9000:][::3])
                np.testing.assert_array_equal(await saved[[3000, 1]], self.expected[[3000, 1]])
                self.assertEqual(await saved.max(), self.expected.max())
                with self.assertRaisesRegex(ValueError, "read-only"):
                    await saved[0].write(1)

        asyncio.run(use())

    def test_a_burst_uses_few_connections(self):
        connections, counts, send = set(), [], DaemonConnection.send

        async def count(conn, *args, **fields):
            connections.add(conn)
            await send(conn, *args, **fields)
            counts.append(sum(one.writer is not None for one in connections))

        async def use():
            async with mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                opened = await asyncio.gather(*(grid.snapshot_array(self.taken, "table") for _ in range(10)))
                return await asyncio.gather(*(opened[0][row] for row in range(40)))

        with mock.patch.object(DaemonConnection, "send", count):
            np.testing.assert_array_equal(asyncio.run(use()), self.expected[:40])
        self.assertLessEqual(max(counts), 8)

    def test_a_busy_node_is_asked_again(self):
        saved, receive = self.grid.snapshot_array(self.taken, "table"), DaemonConnection.receive
        refused_ids = [1, 0, 1]  # 0 refuses the connection

        async def refuse(conn, seconds):
            response = await receive(conn, seconds)
            return Response(id=refused_ids.pop(), status=Status.RESOURCE_EXHAUSTED) if refused_ids else response

        with mock.patch.object(DaemonConnection, "receive", refuse):
            np.testing.assert_array_equal(saved[3000], self.expected[3000])

    def test_only_the_selected_windows_are_transferred(self):
        saved, chunks, unwrap = self.grid.snapshot_array(self.taken, "table"), [], DaemonConnection.unwrap_result

        def record(conn, response, result):
            chunks.extend(response.pull.chunk)
            return unwrap(conn, response, result)

        with mock.patch.object(DaemonConnection, "unwrap_result", record):
            self.grid.snapshot_array(self.taken, "table")
            self.assertLessEqual(len(chunks), 2)  # the region directory
            chunks.clear()
            saved[[1, 10_000], 0]
        self.assertEqual(len(chunks), 2)

    def test_a_loop_over_rows_transfers_each_window_once(self):
        saved, send = self.grid.snapshot_array(self.taken, "table"), DaemonConnection.send
        with mock.patch.object(DaemonConnection, "send", autospec=True, side_effect=send) as sent:
            np.testing.assert_array_equal([row.read() for row in saved[:300]], self.expected[:300])
        self.assertLessEqual(sent.call_count, 3)
        self.assertLess(len(pickle.dumps(saved.shared())), WINDOW)

    def test_another_copy_is_used(self):
        saved = self.grid.snapshot_array(self.taken, "table")
        for node in range(2):
            self.real.kill_snapd(node)
            np.testing.assert_array_equal(saved, self.expected)
            self.start_snapd(node)

    def test_rights(self):
        def read_as(name):
            user = self.real.authorities[self.real.name].user(name)
            with mcomp.Grid(self.real.config, ca=user.ca, cert=user.cert, key=user.key, timeout=PATIENCE_S) as grid:
                return grid.snapshot_array(self.taken, "table")[3000, 0]

        self.assertEqual(read_as("reader"), self.expected[3000, 0])
        for name in ("taker", "other"):
            self.assertRaisesRegex(mcomp.PermissionDenied, "fetch snapshots", read_as, name)

    def test_errors(self):
        for error, text, file, name in (
            (mcomp.NotFound, "in this snapshot.*tabel", self.taken, "tabel"),
            (TypeError, "a.region.info.name", self.taken, 7),
            (mcomp.InvalidArgument, "only commands", "newest", "table"),
            (mcomp.NotFound, "snapshots\\(\\) lists", self.taken.name.replace("-0000", "-1111"), "table"),
            (mcomp.InvalidArgument, "not the name of a snapshot.*mcomp.Snapshot", "/a/file.mcsnap", "table"),
            (mcomp.InvalidArgument, "fetch_snapshot", datetime.datetime.now(), "table"),
        ):
            self.assertRaisesRegex(error, text, self.grid.snapshot_array, file, name)


class OneCopy(unittest.TestCase):
    def test_damage_affects_only_its_rows(self):
        with (
            real.Grid(nodes=2, segment_size=K, snapd=True) as servers,
            mcomp.Grid(servers.config, timeout=PATIENCE_S) as grid,
        ):
            expected, taken = create_table(grid), repeat_if_late(grid.take_snapshot)
            saved, path = grid.snapshot_array(taken, "table"), pathlib.Path(servers.path("snapshots"), taken.name)
            flip_byte(path, path.read_bytes().index(expected[1000, :2].tobytes()))
            self.assertRaises(mcomp.DataLoss, saved.read)
            np.testing.assert_array_equal(saved[2000:], expected[2000:])

    def test_a_deleted_file_is_read_until_the_node_closes_it(self):
        with (
            real.Grid(nodes=1, segment_size=K, snapd=True) as servers,
            mcomp.Grid(servers.config, timeout=PATIENCE_S) as grid,
        ):
            grid.create_region("table", shape=WINDOW, dtype="i2").array()[:] = 7  # more than the array caches
            first, second = repeat_if_late(grid.take_snapshot), repeat_if_late(grid.take_snapshot)
            saved = grid.snapshot_array(first, "table")
            pathlib.Path(servers.path("snapshots"), first.name).unlink()
            self.assertEqual(saved.tolist(), [7] * WINDOW)
            grid.snapshot_array(second, "table")  # the node closes the files that it is not transferring
            self.assertRaises(mcomp.NotFound, saved.read)

    def test_a_differential_with_changed_zeroed_and_unchanged_rows(self):
        with (
            real.Grid(nodes=2, segment_size=K, snapd=True, snapshot=SETTINGS) as servers,
            mcomp.Grid(servers.config, timeout=PATIENCE_S) as grid,
        ):
            expected = create_table(grid)
            repeat_if_late(grid.take_snapshot)
            for array in (expected, grid.region("table").array()):
                array[500:1200], array[6000] = 0, 1
            saved = grid.snapshot_array(next_snapshot(servers, differential=True)["file"], "table")
            np.testing.assert_array_equal(saved, expected)


if __name__ == "__main__":
    unittest.main()
