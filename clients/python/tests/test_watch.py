# SPDX-License-Identifier: Apache-2.0
"""Watches and node diagnostics: changes on several nodes, a killed server, and lost memory."""

from __future__ import annotations

import asyncio
import os
import threading
import unittest
from unittest import mock

import support  # noqa: F401
from lib import grid as real
from lib.stalls import assert_answered, with_short_timeout
from lib.waiting import PATIENCE_S, wait_until

import mcomp
from mcomp._data import watch_state

K = 5 << 20  # more than the 1024 pages of one request


class Watches(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        cls.real = cls.enterClassContext(real.Grid(nodes=2, segment_size="5MiB"))

    def setUp(self) -> None:
        # a stalled test machine must not cause LOST events
        self.enterContext(mock.patch.object(watch_state, "LOST_AFTER_S", PATIENCE_S))
        self.grid = self.enterContext(mcomp.Grid(self.real.config, timeout=PATIENCE_S))

    def test_changes_on_all_nodes(self) -> None:
        self.grid.write(K - 100, bytes(200))
        with self.grid.watch(100, 2 * K - 200) as watch:
            parts = sorted((watch.next() for _ in range(4)), key=lambda change: change.address)
            self.assertEqual(
                [(part.kind, part.node, part.address) for part in parts],
                [
                    (mcomp.ChangeKind.BEGIN, node, at)
                    for node, at in ((0, 100), (0, 4 << 20), (1, K), (1, K + (4 << 20)))
                ],
            )
            self.assertEqual(sum(part.length for part in parts), 2 * K - 200)
            for address, data in ((K - 2, b"ab"), (K, b"cd"), (4 << 20, b"e" * 20)):
                self.grid.write(address, data)
                self.assertEqual(
                    watch.next(),
                    mcomp.Change(mcomp.ChangeKind.BYTES, address // K, address, len(data), bytes(len(data)), data, 1),
                )
            self.assertEqual(watch.bytes[K - 102 : K - 98], b"abcd")
            self.grid.write(0, b"outside")
            self.assertRaises(mcomp.TimedOut, watch.next, timeout=0)

    def test_map_stats_and_diagnosis(self) -> None:
        before = self.grid.map(K, 40960, 8192)
        self.grid.write(K + 8191, b"ab")
        after = self.grid.map(K, 40960, 8192)
        self.assertEqual([now.writes - then.writes for now, then in zip(after.cells, before.cells)], [1, 1, 0, 0, 0])
        self.assertTrue(0 < after.cells[1].last_write_s <= after.now_s)
        self.assertEqual(after.cells[1].pages_written, 1)
        for wrong in ((0, 4096, 4095), (0, 0, 4096), (0, 2 * K, 4096), (0, 4096, -4096)):
            self.assertRaises(mcomp.InvalidArgument, self.grid.map, *wrong)
        writes = next(one for one in self.grid.stats(1) if one.operation == "write")
        self.assertEqual((writes.latency.count, writes.count.errors), (writes.count.count, 0))
        found = self.grid.diagnose(0)
        self.assertEqual(
            ([peer.node for peer in found.peers], found.config_hash), ([1], self.grid.diagnose(1).config_hash)
        )
        self.assertGreater(found.peers[0].round_trip_ns, 0)
        status = self.grid.status(0)
        self.assertEqual((status.secure, status.partial), (self.real.tls, False))

    def test_latencies(self) -> None:
        some = mcomp.Latency(100, ((10, 98), (1000, 2)))
        self.assertEqual([some.percentile(percent) for percent in (0, 50, 98, 99, 100)], [10, 10, 10, 1000, 1000])
        self.assertEqual(mcomp.Latency().percentile(50), 0)
        both = some + mcomp.Latency(7, ((5, 1), (10, 1)))
        self.assertEqual(both, mcomp.Latency(107, ((5, 1), (10, 99), (1000, 2))))
        self.assertEqual(both.since(some), mcomp.Latency(7, ((5, 1), (10, 1))))
        self.assertEqual(some.since(both), some)

    def test_connect_by_address(self) -> None:
        addresses = [str(one) for one in self.grid.config.addresses]
        for given in ([addresses[1]], addresses, addresses[::-1], ["127.0.0.1:1", addresses[0], addresses[1]]):
            with mcomp.Grid.connect(*given, timeout=PATIENCE_S) as grid:
                self.assertEqual(repr(grid.config), repr(self.grid.config))
                grid.write(K - 2, b"abcd")
        self.assertEqual(self.grid.read(K - 2, 4), b"abcd")

        async def read() -> bytes:
            async with await mcomp.aio.Grid.connect(addresses[0], timeout=PATIENCE_S) as grid:
                return await grid.read(K - 2, 4)

        self.assertEqual(asyncio.run(read()), b"abcd")
        self.assertRaises(mcomp.InvalidArgument, mcomp.Grid.connect)

        def fail(timeout: float) -> None:
            with self.assertRaises(mcomp.Unavailable) as caught:
                mcomp.Grid.connect("127.0.0.1:1", timeout=timeout)
            assert_answered(caught.exception)
            self.assertIn("refused", str(caught.exception))

        with_short_timeout(self, fail)

    def test_watch_survives_lost_server_and_lost_memory(self) -> None:
        same = self.enterContext(mcomp.Grid(self.real.config, timeout=PATIENCE_S, same_memory=True))
        with mock.patch.multiple(watch_state, NODE_WAIT_MS=10, LOST_AFTER_S=0.2):
            same.write(K + 8, b"x")
            watch = self.enterContext(self.grid.watch(K + 8, 1))
            change = watch.next()
            while watch.bytes != b"x":
                change = watch.next()
            self.real.kill(1)
            while change.kind is not mcomp.ChangeKind.LOST:  # on a slow machine, LOST may come before the kill
                change = watch.next()
            self.assertIsInstance(change.error, mcomp.Error)
            self.real.run("--reset", node=1)
            self.real.start(1)
            kinds = []
            while change.kind is not mcomp.ChangeKind.BYTES:
                change = watch.next()
                kinds.append(change.kind)
            self.assertIn(mcomp.ChangeKind.BACK, kinds)
            self.assertEqual((change.before, change.after, change.writes), (b"x", b"\0", 0))
        for _ in range(2):
            with self.assertRaisesRegex(mcomp.FailedPrecondition, "lost its memory"):
                same.read(K + 8, 1)
        self.assertEqual(same.read(0, 0), b"")

    def test_close_from_another_thread(self) -> None:
        watch, changes = self.grid.watch(0, 1), []
        thread = threading.Thread(target=lambda: changes.extend(watch), daemon=True)
        thread.start()
        wait_until(lambda: changes)
        watch.close()
        thread.join()
        self.assertRaises(mcomp.Closed, watch.next)
        other, ends = self.grid.watch(0, 1), []

        def wait() -> None:
            try:
                ends.extend(other)
            except mcomp.Closed as error:
                ends.append(error)

        thread = threading.Thread(target=wait, daemon=True)
        thread.start()
        wait_until(lambda: ends)
        self.grid.close()
        thread.join()
        self.assertIsInstance(ends[-1], mcomp.Closed)

    def test_forked_child_watches_independently(self) -> None:
        self.grid.write(0, bytes(8))
        watch = self.enterContext(self.grid.watch(0, 8))
        self.assertIs(watch.next().kind, mcomp.ChangeKind.BEGIN)
        child = os.fork()
        if child == 0:
            try:
                self.grid.fetch_add(0, 1)
                os._exit(watch.next().after != b"\1")
            finally:
                os._exit(1)
        self.assertEqual(watch.next().after, b"\1")
        self.assertEqual(os.waitpid(child, 0)[1], 0)

    def test_with_asyncio(self) -> None:
        async def use() -> None:
            async with mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                changes = []
                async for change in grid.watch(K - 1, 2):
                    changes.append(change.after)
                    if len(changes) == 2:
                        await grid.write(K - 1, b"pq")
                    if len(changes) == 4:
                        break
                self.assertEqual(sorted(changes), [b"\0", b"\0", b"p", b"q"])
                async with grid.watch(K - 1, 1) as watch:
                    await watch.next()
                    waiting = asyncio.create_task(watch.next())
                    await asyncio.sleep(0)
                    waiting.cancel()
                    with self.assertRaises(mcomp.TimedOut):
                        await watch.next(timeout=0)
                    await grid.write(K - 1, b"r")
                    self.assertEqual((await watch.next()).after, b"r")
                with self.assertRaises(mcomp.Closed):
                    await watch.next()

        self.grid.write(K - 1, bytes(2))
        asyncio.run(use())

    def test_invalid_ranges_are_rejected(self) -> None:
        self.assertRaises(mcomp.OutOfRange, self.grid.watch, 2 * K, 1)
        for length in (0, (16 << 20) + 1):
            with mcomp.Grid(mcomp.Config("large", "32MiB", ["localhost:1"])) as grid:
                self.assertRaises(mcomp.InvalidArgument, grid.watch, 0, length)

    def test_find_differences(self) -> None:
        before = bytes(4096)
        for places, found in (
            ((), []),
            ((0, 4095), [(0, 1), (4095, 4096)]),
            ((5, 14), [(5, 15)]),
            ((5, 15), [(5, 6), (15, 16)]),
            (range(0, 100, 10), [(0, 1), (10, 11), (20, 21), (30, 91)]),
        ):
            after = bytearray(before)
            for at in places:
                after[at] = 0xFF
            self.assertEqual(watch_state.find_differences(before, bytes(after)), found)


if __name__ == "__main__":
    unittest.main()
