# SPDX-License-Identifier: Apache-2.0
"""Taking, listing, fetching and restoring snapshots, compared with the command line."""

from __future__ import annotations

import asyncio
import datetime
import json
import os
import pathlib
import time
import unittest
from typing import Any
from unittest import mock

import support  # noqa: F401  finds the others  # pylint: disable=unused-import
from lib import grid as real
from lib.journaled import Journaled
from lib.snapshots import repeat_if_late
from test_pair import Helper
from lib.waiting import PATIENCE_S, wait_until

import mcomp
import mcomp.aio
from mcomp._snapshots import exchange as _exchange, files as _files, restore as _restore, writer as _snapshot_writer
from mcomp._data import regions as _regions
from mcomp._base import wire
from mcomp.errors import Status

K = 1 << 20


class Snapshots(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        cls.real = cls.enterClassContext(real.Grid(nodes=2, snapd=True))

    def setUp(self) -> None:
        self.grid = self.enterContext(mcomp.Grid(self.real.config, timeout=PATIENCE_S, protect_structures=False))

    def path(self, file: mcomp.SnapshotFile) -> str:
        return os.path.join(self.real.directory, "snapshots", file.name)

    def test_taken_listed_and_restored(self) -> None:
        self.grid.write(K - 3, b"before")
        self.grid.write(5 * 4096, b"a" * 4096 + bytes(4096) + b"b" * 4096)
        self.grid.create_region("prices", shape=(4, 3), dtype="f8").array()[2] = 1.5
        taken = repeat_if_late(self.grid.take_snapshot)
        assert taken.header is not None
        self.assertEqual((taken.bytes, taken.header.grid), (os.path.getsize(self.path(taken)), self.real.name))
        found = self.grid.snapshots()
        while found.silent:  # on a stalled machine, a node may respond too late
            found = self.grid.snapshots()
        self.assertEqual(
            [(one.name, list(one.nodes)) for one in found],
            [(one["file"], one["nodes"]) for one in json.loads(self.real.mcomp("--json", "snapshot", "list").stdout)],
        )
        before = self.grid.read(0, 2 * K)
        self.grid.write(0, os.urandom(2 * K))
        copy = os.path.join(self.real.directory, "copy")
        with mock.patch.object(_snapshot_writer, "BLOCK_CHUNKS_MAX", 1):
            self.assertEqual(self.grid.fetch_snapshot(taken.name, copy), copy)
        with mcomp.Snapshot(copy) as snapshot:
            self.assertEqual(snapshot.read(0, snapshot.size), before)
            snapshot.verify()
            self.assertEqual(snapshot.array("prices")[1:, 0].tolist(), [0, 1.5, 0])
        self.assertEqual(self.grid.fetch_snapshot(taken, self.real.directory), self.real.path(taken.name))
        self.real.mcomp("snapshot", "fetch", taken.name, self.real.path("theirs"))
        self.assertEqual(
            pathlib.Path(self.real.path(taken.name)).read_bytes(), pathlib.Path(self.real.path("theirs")).read_bytes()
        )
        self.assertRaises(mcomp.NotFound, self.grid.fetch_snapshot, taken.name.replace("-0000", "-1111"), copy)
        done = self.grid.restore_snapshot(self.path(taken))
        self.assertEqual(done, (taken.header.pages_stored * 4096, 2 * K - taken.header.pages_stored * 4096, False))
        self.assertEqual(self.grid.read(0, 2 * K), before)

    def test_restore_from_another_grid(self) -> None:
        self.grid.write(0, os.urandom(2 * K))
        with mcomp.Snapshot(support.ROOT / "test" / "compat" / "golden" / "snapshot-v1.mcsnap") as snapshot:
            expected = snapshot.read(0, snapshot.size)
            self.assertLess(snapshot.size, 2 * K)
            self.grid.restore_snapshot(snapshot)
            self.assertEqual(self.grid.read(0, 2 * K), expected + bytes(2 * K - len(expected)))
            with mcomp.Grid(mcomp.Config("small", 4096, ["127.0.0.1:1"])) as small:
                self.assertRaises(mcomp.OutOfRange, small.restore_snapshot, snapshot)

    def test_restore_regions_from_another_grid(self) -> None:
        """The regions keep their names, and the directory ends up where the command line puts it."""
        path = support.ROOT / "test" / "compat" / "golden" / "snapshot-regions.mcsnap"
        self.addCleanup(self.grid.write, 0, bytes(2 * K))
        self.grid.write(0, os.urandom(2 * K))
        self.grid.restore_snapshot(path)
        self.assertEqual([info.name for info in self.grid.regions()], ["jobs", "prices", "last"])
        self.assertEqual(self.grid.region("last").read(0, 10), b"last bytes")
        found = self.grid.read(0, 2 * K)
        self.grid.write(0, os.urandom(2 * K))
        self.real.mcomp("snapshot", "restore", "--yes", path)
        self.assertEqual(found, self.grid.read(0, 2 * K))
        with mcomp.Snapshot(path) as snapshot:
            # includes shapes in which the old directory overlaps the new one
            for nodes, pages in (3, 17), (4, 17), (5, 13), (25, 2):
                config = mcomp.Config("other", pages * 4096, ["127.0.0.1:1"] * nodes)
                moved = bytearray(snapshot.read(0, snapshot.size) + bytes(config.size - snapshot.size))
                for address, data in _restore.directory_patches(snapshot, config):
                    moved[address : address + len(data)] = data
                directory = _regions.read_directory(
                    config.size, config.segment_size, lambda at, length, of=moved: bytes(of[at : at + length])
                )
                self.assertEqual([info.name for info in directory.regions()], ["jobs", "prices", "last"])
                self.assertEqual(moved[: directory.begin].count(b"mcompdir"), 0)
            self.assertRaisesRegex(
                mcomp.FailedPrecondition,
                "space for only 0",
                _restore.directory_patches,
                snapshot,
                mcomp.Config("other", 4096, ["127.0.0.1:1"] * 64),
            )

    def test_interrupted_restore_is_finished_with_asyncio(self) -> None:
        """The first run fails after all nodes have their data, but before any serves it."""

        async def use() -> None:
            async with mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                await grid.write(K - 2, b"abcd")
                # the blocking call runs its own event loop
                taken = await asyncio.to_thread(repeat_if_late, self.grid.take_snapshot)
                self.assertIn(taken.name, [one.name for one in await grid.snapshots()])
                await grid.write(K - 2, b"lost")
                with (
                    mock.patch.object(_restore, "SERVE", 9),
                    self.assertRaisesRegex(mcomp.InvalidArgument, "refuse requests until"),
                ):
                    await grid.restore_snapshot(self.path(taken))
                with self.assertRaises((mcomp.Unavailable, mcomp.TimedOut)):
                    await grid.read(K, 1, timeout=0.01)
                self.assertEqual(await grid.restore_snapshot(taken), (0, 0, True))
                self.assertEqual(await grid.read(K - 2, 4), b"abcd")
                loop = asyncio.get_running_loop()
                newer = await asyncio.to_thread(
                    repeat_if_late, lambda: asyncio.run_coroutine_threadsafe(grid.take_snapshot(), loop).result()
                )
                self.assertEqual(newer.header.nodes, 2)
                # a blocking call from a thread with a running loop
                self.assertGreater(self.grid.snapshots()[0].name, taken.name)

        asyncio.run(use())

    def test_restore_continues_after_a_server_restart(self) -> None:
        self.grid.write(0, os.urandom(2 * K))
        taken, before = repeat_if_late(self.grid.take_snapshot), self.grid.read(0, 2 * K)
        self.grid.write(0, os.urandom(2 * K))
        starts = iter((0, 1))

        class RestartingSnapshot(mcomp.Snapshot):
            """Restarts each server once, when the restore is partway through a node's data."""

            def read(self, address: int, length: int) -> bytes:
                node = next(starts, None) if address % K > K // 2 else None
                if node is not None:
                    Snapshots.real.kill(node)
                    Snapshots.real.start(node)
                return super().read(address, length)

        with RestartingSnapshot(self.path(taken)) as snapshot:
            self.grid.restore_snapshot(snapshot)
        self.assertIsNone(next(starts, None))
        self.assertEqual(self.grid.read(0, 2 * K), before)

    def test_snapshot_processes_are_discovered(self) -> None:
        with mcomp.Grid.connect(f"127.0.0.1:{self.real.port()}", timeout=PATIENCE_S) as grid:
            self.assertEqual(grid.config.snapshot_addresses, self.grid.config.snapshot_addresses)
            grid.snapshots()

    def test_without_snapshot_processes(self) -> None:
        full = self.grid.config
        with mcomp.Grid(
            mcomp.Config(full.grid, full.segment_size, full.addresses, ca=full.ca), timeout=PATIENCE_S
        ) as grid:
            self.assertRaisesRegex(mcomp.FailedPrecondition, "snapshot_address", grid.take_snapshot)
            self.assertRaisesRegex(mcomp.FailedPrecondition, "snapshot_address", grid.snapshots)


class PointInTime(unittest.TestCase):
    """Point-in-time snapshots of a grid with journals."""

    def setUp(self) -> None:
        self.real = self.enterContext(Journaled(nodes=2, snapd=True))
        self.grid = self.enterContext(mcomp.Grid(self.real.config, timeout=PATIENCE_S))
        self.copies = self.real.path("copies")
        os.mkdir(self.copies)
        self.since = wait_until(self.earliest_time)

    def earliest_time(self) -> datetime.datetime | None:
        """Returns the earliest fetchable time, or None until the journals have their base copies and a first common
        mark."""
        try:
            self.grid.fetch_snapshot(datetime.datetime.now(), self.copies)
        except mcomp.InvalidArgument:
            return None
        return self.grid.snapshots().past_since

    def wait_for_mark(self) -> datetime.datetime:
        """Waits until both journals have a mark later than now, and returns the current time. Marks are made about once
        a second."""
        started = time.time_ns()

        def has_later_mark() -> bool:
            with mcomp.Snapshot(self.grid.fetch_snapshot(datetime.datetime.now(), self.copies)) as snapshot:
                return bool(snapshot.header.cut_utc_ns > started)

        wait_until(has_later_mark, what="a mark")
        return datetime.datetime.now(datetime.timezone(datetime.timedelta(hours=3)))

    def test_point_in_time_is_fetched_and_restored(self) -> None:
        for address in (100, K + 100):
            self.grid.write(address, b"first")
        first = self.wait_for_mark()
        self.assertLess(self.since, first)
        for address in (100, K + 100):
            self.grid.write(address, b"other")
        self.wait_for_mark()
        path = self.grid.fetch_snapshot(first, self.copies)
        self.assertRegex(
            os.path.basename(path),
            rf"{self.real.name}-00000000-{first.astimezone(datetime.UTC):%Y%m%dT%H%M%SZ}\.mcsnap",
        )
        with mcomp.Snapshot(path) as snapshot:
            snapshot.verify()
            self.assertEqual([snapshot.read(address, 5) for address in (100, K + 100)], [b"first"] * 2)
        self.grid.restore_snapshot(first)
        self.assertEqual([self.grid.read(address, 5) for address in (100, K + 100)], [b"first"] * 2)

    def test_fetch_continues_if_a_node_drops_the_state(self) -> None:
        """A node keeps one past state at a time. Here, a request for another time displaces ours just before it is
        read."""
        self.grid.write(K + 100, b"first")
        first = self.wait_for_mark()
        self.grid.write(K + 100, b"other")
        other_names = [_files.resolve_paths(self.wait_for_mark(), self.copies, self.real.name)[0]]
        pull = _files._pull

        async def displace_and_pull(conn: _exchange.DaemonConnection, *arguments: Any) -> tuple[int, bool]:
            if conn.node == 1 and other_names:
                await _files._rebuild_past(self.grid._options, 1, other_names.pop(), PATIENCE_S)
            return await pull(conn, *arguments)

        with (
            mock.patch.object(_files, "_pull", displace_and_pull),
            mcomp.Snapshot(self.grid.fetch_snapshot(first, self.copies)) as snapshot,
        ):
            self.assertEqual((other_names, snapshot.read(K + 100, 5)), ([], b"first"))

    def test_times_outside_the_journals_are_rejected(self) -> None:
        with self.assertRaisesRegex(mcomp.InvalidArgument, "since 20"):
            self.grid.fetch_snapshot(datetime.datetime.now() - datetime.timedelta(hours=1), self.copies)
        with self.assertRaisesRegex(mcomp.InvalidArgument, "use a datetime"):
            self.grid.fetch_snapshot("@-5min", self.copies)
        self.assertEqual([name for name in os.listdir(self.copies) if not name.endswith(".mcsnap")], [])


class TwoCopies(unittest.TestCase):
    def test_node_served_by_its_second_process(self) -> None:
        host = Helper("grid_host.py", '{"nodes": 3, "segment_size": "1MiB", "copies": 2, "snapd": true}')
        self.addCleanup(host.close)
        self.enterContext(mock.patch.dict(os.environ, host.info["environment"]))
        with mcomp.Grid(host.info["config"], timeout=PATIENCE_S) as grid:
            grid.write(K - 3, b"before")
            host.send_command(["lose", 0, "SIGKILL"])
            taken = repeat_if_late(grid.take_snapshot)
            self.assertIn(taken.name, [one.name for one in grid.snapshots()])
            grid.write(K - 3, b"behind")
            copy = grid.fetch_snapshot(taken, host.info["directory"])
            grid.restore_snapshot(copy)
            self.assertEqual(grid.read(K - 3, 6), b"before")

    def test_files_are_listed_from_either_daemon(self) -> None:
        """Prefers the active daemon or one that denies the status query. If neither is active, uses any that is
        reachable."""
        servers: list[asyncio.Server] = []

        async def start_daemon(status: Status | None, name: str) -> str:
            async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
                data = b""
                while status is not None and (more := await reader.read(4096)):
                    data += more
                    begin, end = wire.peek_frame(data, 0, len(data), 4096)
                    if 0 < end <= len(data):
                        request, data = wire.parse(_exchange.Request, data[begin:end]), data[end:]
                        response = _exchange.Response(id=request.id, status=Status.OK)
                        if request.HasField("round_query"):
                            response.status = status
                            response.round_status.SetInParent()
                        else:
                            response.list.file.add(name=name)
                        writer.write(wire.frame(response))
                writer.close()

            servers.append(await asyncio.start_server(serve, "127.0.0.1", 0))
            return f"127.0.0.1:{servers[-1].sockets[0].getsockname()[1]}"

        async def run() -> None:
            gone, away = await start_daemon(None, ""), await start_daemon(Status.UNAVAILABLE, "away")
            active, denying = (
                await start_daemon(Status.OK, "acts"),
                await start_daemon(Status.PERMISSION_DENIED, "denies"),
            )
            cases = (
                (active, away, "acts"),
                (away, active, "acts"),
                (gone, active, "acts"),
                (away, denying, "denies"),
                (away, gone, "away"),
            )
            for first, second, name in cases:
                config = mcomp.Config(
                    "g", 4096, ["127.0.0.1:1"], snapshot_addresses=[first], second_snapshot_addresses=[second]
                )
                async with mcomp.aio.Grid(config, timeout=PATIENCE_S) as grid:
                    self.assertEqual([file.name for file in await grid.snapshots()], [name])
            for server in servers:
                server.close()

        asyncio.run(run())


if __name__ == "__main__":
    unittest.main()
