# SPDX-License-Identifier: Apache-2.0
"""Named regions and arrays on a real grid, and their compatibility with the command line."""

from __future__ import annotations

import asyncio
import json
import math
import unittest
from concurrent.futures import ThreadPoolExecutor

import support  # noqa: F401
from lib import grid as real
from lib.stalls import timing, with_short_timeout
from lib.waiting import PATIENCE_S

import numpy as np

import mcomp

K = 1 << 20


class Names(unittest.TestCase):
    def test_structure_prefix_alone_does_not_pin_a_region_to_its_node(self) -> None:
        """Applications may store their own data under such a name."""
        with (
            real.Grid(nodes=2, segment_size="16MiB") as servers,
            mcomp.Grid(servers.config, timeout=PATIENCE_S, strict_names=False) as grid,
        ):
            grid.create_region("dict/own", 10 * K).write(0, b"own")
            self.assertEqual(grid.grow_region("dict/own", 20 * K).info.length, 20 * K)
            grid.drop_region("dict/own")
            grid.create_region("dict/words", 10 * K)
            grid.dict("words")["a"] = 1
            self.assertRaises(mcomp.ResourceExhausted, grid.grow_region, "dict/words", 20 * K)


class Regions(unittest.TestCase):
    def setUp(self) -> None:
        self.real = self.enterContext(real.Grid(nodes=2))
        self.grid = self.enterContext(mcomp.Grid(self.real.config, timeout=PATIENCE_S))

    def test_readinto(self) -> None:
        async def read_with_asyncio() -> None:
            async with mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                await (await grid.region("r")).readinto(2, buffer)

        region, data, buffer = self.grid.create_region("r", K + 100), np.random.bytes(K + 100), bytearray(K + 98)
        region.write(0, data)
        region.readinto(1, buffer)
        self.assertEqual(buffer, data[1:-1])
        asyncio.run(read_with_asyncio())
        self.assertEqual(buffer, data[2:])
        self.assertRaises(mcomp.OutOfRange, region.readinto, 3, buffer)
        self.assertRaises(TypeError, region.readinto, 0, b"immutable")
        self.grid.drop_region("r")
        self.assertRaises(mcomp.NotFound, region.readinto, 0, buffer)

    def test_regions_are_shared_with_the_command_line(self) -> None:
        self.assertEqual(self.grid.regions(), [])
        jobs = self.grid.create_region("jobs", 1000, node=1)
        jobs.write(10, b"hello")
        self.assertEqual(self.real.mcomp("read", "jobs+10", 5).stdout, b"hello")
        self.real.mcomp("region", "create", "theirs", 5000)
        self.assertEqual([info.name for info in self.grid.regions()], ["theirs", "jobs"])
        self.real.mcomp("region", "grow", "jobs", 3000)
        jobs.refresh()
        self.assertEqual((len(jobs), jobs.read(10, 5), jobs.read(2990)), (3000, b"hello", bytes(10)))
        self.assertEqual(len(self.grid.grow_region("jobs", 4000)), 4000)
        self.grid.drop_region("jobs")
        self.assertEqual(self.grid.read(K, 4000), bytes(4000))
        self.assertEqual(
            [one["name"] for one in json.loads(self.real.mcomp("--json", "region", "list").stdout)["regions"]],
            ["theirs"],
        )
        self.assertRaises(mcomp.NotFound, jobs.refresh)

    def test_arrays_have_type_and_shape(self) -> None:
        prices = self.grid.create_region("prices", shape=(100, 3), dtype=np.float64).array()
        prices[7] = 1.5
        again = self.grid.region("prices").array()
        self.assertEqual((again.shape, again.dtype, again[7, 2], again[8, 2]), ((100, 3), np.dtype("f8"), 1.5, 0))
        self.assertEqual(self.grid.grow_region("prices", 200 * 24).info.shape, (200, 3))
        self.assertIn(b"<f8 200x3", self.real.mcomp("region", "list").stdout)
        self.assertRaises(mcomp.InvalidArgument, self.grid.grow_region, "prices", 201 * 24 + 1)
        self.assertRaises(
            mcomp.InvalidArgument, self.grid.create_region, "mixed", shape=3, dtype=[("a", "u1"), ("b", "O")]
        )

    def test_out_of_range_access_is_rejected(self) -> None:
        jobs = self.grid.create_region("jobs", 100)
        self.grid.create_region("next", 100)
        change = jobs.transaction()
        for call in (
            lambda: jobs.read(0, 101),
            lambda: jobs.read(101),
            lambda: jobs.read(-1, 1),
            lambda: jobs.write(96, b"12345"),
            lambda: jobs.address(100, 1),
            lambda: jobs.fetch_add(93, 1),
            lambda: jobs.compare_and_swap(-1, 0, 1),
            lambda: jobs.wait(96, b"12345"),
            lambda: change.compare(93, 0),
            lambda: change.read(0, 101),
            lambda: change.write(100, b"1"),
            lambda: change.add(-8, 1),
        ):
            self.assertRaises(mcomp.OutOfRange, call)
        self.assertRaises(mcomp.OutOfRange, jobs.watch, 96, 5)
        self.assertEqual(change.commit(), ([], []))
        self.assertEqual(self.grid.fetch_add(jobs.address(92, 8), 1), 0)
        begin = jobs.watch().next()
        self.assertEqual((begin.address, begin.length), (jobs.address(), 100))

    def test_offsets(self) -> None:
        first = self.grid.create_region("first", 4096)
        jobs = self.grid.create_region("jobs", K + 8192)  # spans both nodes
        self.assertEqual(
            (
                jobs.fetch_add(8, 5),
                jobs.fetch_add(8, -1),
                jobs.compare_and_swap(8, 4, 7),
                jobs.compare_and_swap(8, 4, 9),
            ),
            (0, 5, mcomp.Swap(True, 4), mcomp.Swap(False, 7)),
        )
        with self.grid.lock("jobs.lock") as lock:
            done = (
                jobs.transaction()
                .compare(8, 7)
                .fence(lock)
                .fence(first)
                .add(8, 1)
                .write(K, b"hello")
                .read(K, 5)
                .commit()
            )
        self.assertEqual((done, jobs.read(K, 5)), (([bytes(5)], [7]), b"hello"))
        with self.assertRaises(mcomp.CompareFailed) as caught:
            jobs.transaction().compare(8, 7).add(8, 1).commit()
        self.assertEqual(caught.exception.mismatches[0].found, (8).to_bytes(8, "little"))
        self.grid.drop_region("first")
        self.assertRaises(mcomp.CompareFailed, jobs.transaction().fence(first).write(0, b"lost").commit)
        self.assertRaises(mcomp.InvalidArgument, jobs.fetch_add, K - jobs.info.address % K - 4, 1)

    def test_waiting_for_bytes(self) -> None:
        jobs = self.grid.create_region("jobs", 100)
        jobs.wait(8, 0)

        def time_out(timeout: float) -> None:  # the node's response must arrive before the timeout
            with self.assertRaises(mcomp.TimedOut) as caught:
                jobs.wait(8, 1, timeout=timeout)
            with timing():
                self.assertIn("are not the expected ones yet", str(caught.exception))
            self.assertIn("from byte 8 of region jobs on", str(caught.exception))

        with_short_timeout(self, time_out)
        with ThreadPoolExecutor() as pool:
            waiting = pool.submit(jobs.wait, 8, b"done", timeout=math.inf)
            self.assertEqual(jobs.fetch_add(8, 1), 0)
            self.assertFalse(waiting.done())
            jobs.write(8, b"done")
            waiting.result(PATIENCE_S)
            waiting = pool.submit(jobs.wait, 8, b"never", timeout=math.inf)
            self.grid.drop_region("jobs")
            self.assertRaises(mcomp.NotFound, waiting.result, PATIENCE_S)

    def test_name_errors(self) -> None:
        self.grid.create_region("sessions", 100)
        with self.assertRaisesRegex(mcomp.NotFound, "did you mean sessions"):
            self.grid.region("session")
        self.assertRaises(mcomp.InvalidArgument, self.grid.region, "a\tb")
        self.assertRaises(mcomp.AlreadyExists, self.grid.create_region, "sessions", 100)
        self.assertRaises(mcomp.AlreadyExists, self.grid.create_region, "sessions", 101, exist_ok=True)
        self.assertEqual(
            self.grid.create_region("sessions", 100, exist_ok=True).info, self.grid.region("sessions").info
        )

    def test_exist_ok_opens_a_grown_region(self) -> None:
        self.grid.create_region("table", shape=(10, 4), dtype="<f4")
        self.grid.grow_region("table", 20 * 16)
        self.assertEqual(
            self.grid.create_region("table", shape=(10, 4), dtype="<f4", exist_ok=True).info.shape, (20, 4)
        )
        for shape, dtype, remedy in (
            ((21, 4), "<f4", "grow"),
            ((10, 2), "<f4", "drop"),
            ((10, 4), "<i4", "drop"),
            ((10,), "<f4", "drop"),
        ):
            with self.assertRaisesRegex(mcomp.AlreadyExists, rf"type <f4 and shape \(20, 4\), not .*: {remedy} it"):
                self.grid.create_region("table", shape=shape, dtype=dtype, exist_ok=True)
        self.assertRaises(mcomp.AlreadyExists, self.grid.create_region, "table", 160, exist_ok=True)
        self.grid.create_region("bytes", 100)
        self.grid.grow_region("bytes", 200)
        self.assertEqual(self.grid.create_region("bytes", 100, exist_ok=True).info.length, 200)

    def test_invalid_new_length(self) -> None:
        self.grid.create_region("short", 64)
        for length in 0, 8, 1 << 64:
            self.assertRaises(mcomp.InvalidArgument, self.grid.grow_region, "short", length)

    def test_nonzero_bytes_are_never_allocated(self) -> None:
        self.grid.write(5000, b"mine")
        for name, length in (("large", 900 << 10), ("small", 4096)):
            region = self.grid.create_region(name, length)
            self.assertEqual(region.read(), bytes(length))
        self.assertEqual(self.grid.read(5000, 4), b"mine")
        self.grid.create_region("mine", 4, at=5000)
        self.grid.drop_region("mine")
        self.assertEqual(self.grid.read(5000, 4), b"mine")
        self.assertRaises(mcomp.ResourceExhausted, self.grid.create_region, "whole", 2 * K - (64 << 10))

    def test_allocation_skips_scattered_data_in_few_reads(self) -> None:
        self.grid.create_region("first", 64)
        self.grid.multi((), [(at, b"x") for at in range(8192, K, 8192)])
        before = sum(self.grid.status(node).read.count for node in range(2))
        self.assertEqual(self.grid.create_region("large", 100000).address(), K)
        self.assertLess(sum(self.grid.status(node).read.count for node in range(2)) - before, 30)

    def test_with_asyncio(self) -> None:
        async def use() -> None:
            async with mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                regions = await asyncio.gather(*(grid.create_region(f"r{i}", 100) for i in range(5)))
                await regions[3].write(10, b"hello")
                waiting = asyncio.ensure_future(regions[3].wait(16, 7))
                self.assertEqual(
                    (await regions[3].fetch_add(16, 1), await regions[3].compare_and_swap(16, 1, 6)),
                    (0, mcomp.Swap(True, 1)),
                )
                self.assertEqual((await regions[3].transaction().compare(16, 6).add(16, 1).commit()).adds, [6])
                await waiting
                # the last region is the only one with space to grow
                last = max(regions, key=lambda region: region.info.address)
                await grid.grow_region(last.info.name, 5000)
                await last.refresh()
                self.assertEqual(
                    (await (await grid.region("r3")).read(10, 5), len(last), len(await grid.regions())),
                    (b"hello", 5000, 5),
                )
                await grid.drop_region("r3")
                with self.assertRaises(mcomp.NotFound):
                    await regions[3].refresh()

        asyncio.run(use())

    def test_racing_creators(self) -> None:
        with ThreadPoolExecutor(8) as pool:
            regions = list(
                pool.map(lambda i: self.grid.create_region(f"r{i // 2}", 5000, exist_ok=True).info, range(16))
            )
        self.assertEqual(len(set(regions)), 8)
        self.assertEqual(len({info.address for info in regions}), 8)


if __name__ == "__main__":
    unittest.main()
