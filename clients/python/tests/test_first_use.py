# SPDX-License-Identifier: Apache-2.0
"""Concurrent calls share the work of opening, creating and growing a structure. The tests count requests."""

import asyncio
import collections
import concurrent.futures
import math
import threading
import unittest
from unittest import mock

import support  # noqa: F401
from lib import grid as real
from lib.waiting import PATIENCE_S

import mcomp
from mcomp import aio
from mcomp._structures import parts, single_flight

MIB, CALLS = 1 << 20, 40
OPTIONS = {"timeout": PATIENCE_S, "connect_timeout": PATIENCE_S}
OPENS_TO_CREATE = 3  # checks that the node knows the request, finds no part, and creates it


class Counter(mcomp.Hook):
    def __init__(self):
        self.calls = []

    def call_started(self, call):
        self.calls.append(call)

    def take(self):
        """Returns the counts by operation since the last time."""
        calls, self.calls = self.calls, []
        return collections.Counter(call.operation for call in calls)


class FirstUse(unittest.IsolatedAsyncioTestCase):
    @classmethod
    def setUpClass(cls):
        cls.real = cls.enterClassContext(real.Grid(nodes=1, segment_size="128MiB"))
        with mcomp.Grid(cls.real.config, **OPTIONS) as grid:
            grid.create_region("first", 64)  # creates the directory

    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        # a slow machine must not change the counts
        self.enterContext(mock.patch.object(single_flight, "STALL_S", math.inf))
        self.counter = Counter()
        self.grid = await self.enterAsyncContext(aio.Grid(self.real.config, hooks=[self.counter], **OPTIONS))
        self.blocking = self.enterContext(mcomp.Grid(self.real.config, hooks=[self.counter], max_sessions=4, **OPTIONS))

    async def test_tasks_create_once(self):
        queue, entries, log = self.grid.jobs("one"), self.grid.dict("one"), self.grid.log("one")
        for call in (
            queue.put,
            lambda _: entries.add("n"),
            log.append,
            lambda number: self.grid.jobs("handles").put(number),
        ):
            results = await asyncio.gather(*map(call, range(CALLS)))
            self.assertEqual(len(set(results)), CALLS)
            self.assertEqual(self.counter.take()["open_part"], OPENS_TO_CREATE)

    async def test_counting_calls_create_once(self):
        queue = self.grid.jobs("counted")
        await asyncio.gather(*(queue.counts() for _ in range(CALLS)))
        self.assertEqual(self.counter.take()["open_part"], OPENS_TO_CREATE + CALLS)

    def test_threads_create_once(self):
        entries, barrier = self.blocking.dict("threads"), threading.Barrier(CALLS)

        def add(_):
            barrier.wait(PATIENCE_S)
            return entries.add("n")

        with concurrent.futures.ThreadPoolExecutor(CALLS) as pool:
            self.assertEqual(sorted(pool.map(add, range(CALLS))), list(range(1, CALLS + 1)))
        # a thread that arrives just as the first open ends opens again
        self.assertLess(self.counter.take()["open_part"], CALLS)

    async def test_different_structures_are_created_with_one_request_each(self):
        await asyncio.gather(*(self.grid.jobs(f"many{number}", MIB).put(0) for number in range(10)))
        self.assertEqual(self.counter.take()["create_region"], 10)

    async def test_reopens_once(self):
        """It has its own node, where the end of the migration may still start new epochs. Each of them repeats a
        request."""
        with real.Grid(nodes=1, segment_size="32MiB") as own, mcomp.Grid(own.config, **OPTIONS) as admin:
            async with aio.Grid(own.config, hooks=[self.counter], **OPTIONS) as grid:
                entries = grid.dict("moved", MIB)
                await entries.add("n")
                before = admin.region("dict/moved").info
                admin.create_region("obstacle", MIB, at=before.end)
                self.assertNotEqual(admin.grow_region("dict/moved", 4 * MIB).info.address, before.address)
                self.counter.take()
                await asyncio.gather(*(entries.add("n") for _ in range(CALLS)))
                self.assertIn(self.counter.take()["open_part"], range(1, CALLS // 2))
                self.assertEqual(await entries.get("n"), CALLS + 1)

    async def test_grows_once(self):
        # so that the client has to grow the region
        with real.Grid(nodes=1, segment_size="16MiB", migration="off") as fixed:
            async with aio.Grid(fixed.config, **OPTIONS) as grid:
                entries = grid.dict("full", MIB)
                await entries.put("first", 0)
                with mock.patch.object(parts, "grow_region", wraps=parts.grow_region) as grow:
                    await asyncio.gather(*(entries.put(str(number), bytes(3000)) for number in range(400)))
        lengths = [call.args[2] for call in grow.call_args_list]
        self.assertTrue(lengths)
        self.assertEqual(lengths, sorted(set(lengths)))

    async def test_handles_with_other_options_are_checked(self):
        self.blocking.dict("plain")["key"] = 1
        results = await asyncio.gather(
            *(kind("plain").get("key") for kind in (self.grid.dict, self.grid.cache) * 2), return_exceptions=True
        )
        self.assertEqual([type(one) for one in results], [int, mcomp.FailedPrecondition] * 2)
        self.assertIsNot(results[1], results[3])

    def test_new_handle_takes_one_request(self) -> None:
        grid = self.blocking
        for call in (
            lambda: grid.dict("again").get("key"),
            lambda: grid.cache("again@example.org", MIB).put("key", 1),
            lambda: grid.limiter("again-limited", 5, per=1).allow("key"),
            lambda: grid.jobs("again").put(1),
            lambda: grid.log("again", MIB).append(1),
        ):
            call()
            self.counter.take()
            call()
            self.assertEqual(sum(self.counter.take().values()), 1)
        self.assertRaises(mcomp.FailedPrecondition, grid.cache("again").get, "key")
        with mock.patch.object(grid._options, "warn_ignored") as warn:
            grid.log("again", 4 * MIB).append(1)
        self.assertEqual(warn.call_count, 1)
        self.assertRaises(mcomp.FailedPrecondition, grid.jobs("again", attempts=77).put, 1)

    async def test_new_handle_follows_replacement(self) -> None:
        for value in range(2):
            self.blocking.dict("replaced")["key"] = value
            self.assertEqual(await self.grid.dict("replaced").get("key"), value)
            self.blocking.dict("replaced").drop()
        self.blocking.cache("replaced", MIB)["key"] = 2
        with self.assertRaises(mcomp.FailedPrecondition):
            await self.grid.dict("replaced").get("key")

    def test_new_handle_opens_after_timeout(self) -> None:
        self.blocking.dict("left")["key"] = 1
        steps = self.blocking.dict("left")._entries.get("key", None)
        next(steps)
        self.assertRaises(mcomp.TimedOut, steps.throw, mcomp.TimedOut("no answer"))
        self.counter.take()
        self.assertEqual(self.blocking.dict("left")["key"], 1)
        self.assertIn("open_part", self.counter.take())

    def test_shared_layouts_are_bounded(self) -> None:
        with mock.patch.object(parts, "LAYOUTS_MAX", 2):
            for name in "abc":
                self.blocking.dict(name, MIB).get("key")
        self.assertEqual([spec[0] for spec in self.blocking._options.layouts], ["dict/b", "dict/c"])

    async def test_cancelled_leader(self):
        queue = self.grid.jobs("cancelled")
        leader, *others = [asyncio.create_task(queue.put(number)) for number in range(CALLS)]
        await asyncio.sleep(0)
        leader.cancel()
        others.pop().cancel()
        self.assertEqual(len(set(await asyncio.gather(*others))), CALLS - 2)
        self.assertEqual(self.counter.take()["open_part"], OPENS_TO_CREATE)

    async def test_leader_that_times_out(self):
        queue = self.grid.jobs("late")
        steps = queue._steps.get_layout()
        next(steps)
        others = asyncio.gather(*map(queue.put, range(CALLS)))
        await asyncio.sleep(0)
        self.assertRaises(mcomp.TimedOut, steps.throw, mcomp.TimedOut("no answer"))
        self.assertEqual(len(set(await others)), CALLS)
        self.assertEqual(self.counter.take()["open_part"], OPENS_TO_CREATE)

    async def test_stalled_leader(self):
        queue = self.grid.jobs("stalled")
        steps = queue._steps.get_layout()
        self.addCleanup(steps.close)
        next(steps)
        with (
            mock.patch.object(single_flight, "STALL_S", 0.05),
            mock.patch.object(single_flight, "WAIT_FRACTION", math.inf),
        ):
            await asyncio.wait_for(queue.put(0), PATIENCE_S)
        self.assertEqual((await queue.counts()).waiting, 1)

    async def test_close_ends_the_wait(self):
        queue = self.grid.jobs("closed")
        steps = queue._steps.get_layout()
        self.addCleanup(steps.close)
        next(steps)
        waiter = asyncio.create_task(queue.put(0))
        await asyncio.sleep(0)
        await self.grid.close()
        with self.assertRaises(mcomp.Closed):
            await waiter

    def test_creation_reads_only_written_memory(self):
        """Processes share nothing, so it must be cheap for each to check that the memory is unused."""
        with (
            real.Grid(nodes=1, segment_size="64MiB") as empty,
            mcomp.Grid(empty.config, hooks=[self.counter], **OPTIONS) as grid,
        ):
            grid.write(9 * MIB + 5, b"no region")
            self.assertGreater(grid.create_region("large", 16 * MIB).info.address, 9 * MIB)
            self.counter.take()
            grid.cache("large", 24 * MIB)["key"] = 1
            self.assertLess(sum(call.ranges[0][1] for call in self.counter.calls if call.operation == "read"), MIB)
