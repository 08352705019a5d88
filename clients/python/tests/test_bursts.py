# SPDX-License-Identifier: Apache-2.0
"""Bursts of each kind of call succeed, with a bounded number of requests. $MCOMP_BURST sets their size."""

from __future__ import annotations

import asyncio
import math
import os
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import support
from lib import grid as real
from lib.waiting import PATIENCE_S, wait_until

import mcomp
from mcomp._conn import window

COUNT = int(os.environ.get("MCOMP_BURST", 3 * window.CALLS_MAX))
THREADS = 80
NODE_BYTES = 256 << 20
WORDS = NODE_BYTES // 2  # an offset in each node that no region of these tests reaches
VALUE = "x" * (3_000_000 // COUNT)  # so that new structures grow
OUTAGE = (mcomp.TimedOut, mcomp.Unavailable)
LOOKUPS = ("look_up", "open_part", "create_region", "grow_region", "status", "map")


class Requests(mcomp.Hook):
    """Counts the requests that find, open or grow something."""

    lookups = 0

    def call_started(self, call):
        self.lookups += call.operation in LOOKUPS


async def hold(grid, place):
    async with grid.lock(place):
        pass


async def work(jobs, number):
    job, _ = await asyncio.gather(jobs.take(PATIENCE_S), jobs.put(number))
    await job.done()


def transfer(grid, offset):
    return grid.transaction().add(WORDS + offset, -1).add(NODE_BYTES + WORDS + offset, 1).commit()


def add_on_two_nodes(grid, entries, key, i):
    return grid.transaction().add(entries, key).add(WORDS + 64 * i, 1).add(NODE_BYTES + WORDS + 64 * i, 1).commit()


def create_table(grid, name):
    return grid.create_region(name, dtype="i8", shape=(COUNT, 8))


# For each kind: what to open, given the grid and a new name, and call number i on that. These suit both interfaces.
KINDS = {
    "put": (lambda grid, name: grid.dict(name), lambda d, i: d.put(str(i), VALUE)),
    "put on two nodes": (lambda grid, name: grid.dict(name, nodes=2), lambda d, i: d.put(str(i), VALUE)),
    "put by new handles": (lambda *both: both, lambda both, i: both[0].dict(both[1]).put(str(i), VALUE)),
    "put on one key": (lambda grid, name: grid.dict(name), lambda d, i: d.put("key", i)),
    "get": (lambda grid, name: grid.dict(name), lambda d, i: d.get(str(i))),
    "add": (lambda grid, name: grid.dict(name), lambda d, i: d.add("key")),
    "modify": (lambda grid, name: grid.dict(name), lambda d, i: d.modify("key", lambda old: old + 1, default=0)),
    "put_many": (lambda grid, name: grid.dict(name), lambda d, i: d.put_many({f"a{i}": VALUE, f"b{i}": i})),
    "get_many": (lambda grid, name: grid.dict(name), lambda d, i: d.get_many([f"a{i}", f"b{i}"])),
    "job put": (lambda grid, name: grid.jobs(name), lambda jobs, i: jobs.put(VALUE)),
    "job take": (lambda grid, name: grid.jobs(name), lambda jobs, i: jobs.take()),
    "log": (lambda grid, name: grid.log(name, "1MiB"), lambda log, i: log.append(i)),
    "limiter": (lambda grid, name: grid.limiter(name, 5), lambda limiter, i: limiter.allow(str(i))),
    "steps": (
        lambda grid, name: (grid, grid.dict(name), grid.jobs(name)),
        lambda all, i: all[0].transaction().put(all[1], str(i), VALUE).put(all[2], i).commit(),
    ),
    "region read": (create_table, lambda table, i: table.read(64 * i, 64)),
    "region add": (create_table, lambda table, i: table.fetch_add(0, 1)),
    "read": (lambda grid, name: grid, lambda grid, i: grid.read(WORDS + 64 * i, 64)),
    "write": (lambda grid, name: grid, lambda grid, i: grid.write(WORDS + 64 * i, bytes(64))),
    "transfer": (lambda grid, name: grid, lambda grid, i: transfer(grid, 64 * i)),
    "transfer on one word": (lambda grid, name: grid, lambda grid, i: transfer(grid, 0)),
}
ASYNC_KINDS = {
    "array row": (create_table, lambda table, i: table.array()[i].write(i)),
    "array column": (create_table, lambda table, i: table.array()[:32, i % 8].read()),
    "worker": (lambda grid, name: grid.jobs(name), work),
    "one lock": (lambda grid, name: grid, lambda grid, i: hold(grid, "lock")),
    "many locks": (lambda grid, name: grid, lambda grid, i: hold(grid, f"lock{i}")),
}


class Bursts(unittest.IsolatedAsyncioTestCase):
    @classmethod
    def setUpClass(cls):
        cls.real = cls.enterClassContext(real.Grid(nodes=2, segment_size=f"{NODE_BYTES >> 20}MiB"))

    async def open(self, **options):
        asyncio.get_running_loop().set_debug(False)
        return await self.enterAsyncContext(mcomp.aio.Grid(self.real.config, **{"timeout": PATIENCE_S, **options}))

    async def test_tasks(self):
        for number, (kind, (create, call)) in enumerate({**KINDS, **ASYNC_KINDS}.items()):
            with self.subTest(kind):
                grid = await self.open(hooks=[requests := Requests()])
                target = create(grid, f"tasks{number}")
                target = await target if asyncio.iscoroutine(target) else target
                driver, most = mcomp.aio._Driver.run, [0, 0]

                async def run(self, call, timeout, driver=driver, most=most):
                    most[:] = max(most[0], 0 if kind == "worker" else len(self.waiting)), most[1] + (not call.flight)
                    return await driver(self, call, timeout)

                # on a slow machine, a window would count as stalled, and its waiters would move to others
                unsplit = mock.patch.object(window.Windows, "_move", lambda *_: False)
                with mock.patch.object(mcomp.aio._Driver, "run", run), unsplit:
                    await asyncio.gather(*(call(target, i) for i in range(COUNT)))
                self.assertLess(requests.lookups, window.CALLS_MAX / 2)
                self.assertLess(most[0], 2.5 * window.CALLS_MAX, "calls in progress")
                self.assertLess(most[1], 3 * COUNT + 20 * window.CALLS_MAX, "requests")

    def test_threads(self):
        for number, (kind, (create, call)) in enumerate(KINDS.items()):
            requests, barrier = Requests(), threading.Barrier(THREADS)
            with (
                self.subTest(kind),
                mcomp.Grid(self.real.config, timeout=PATIENCE_S, max_sessions=8, hooks=[requests]) as grid,
            ):
                target = create(grid, f"threads{number}")

                def run(i, target=target, call=call, barrier=barrier):
                    barrier.wait()
                    call(target, i)

                with ThreadPoolExecutor(THREADS) as pool:
                    list(pool.map(run, range(THREADS)))
                self.assertLess(requests.lookups, THREADS)

    async def test_takes_that_wait_in_the_library_end_in_time(self):
        jobs = (await self.open()).jobs("waiting")
        with mock.patch("mcomp._structures.aio_jobs.WAITING_TAKES_MAX", 2):
            takes = asyncio.gather(*(jobs.take(PATIENCE_S) for _ in range(3)))
            self.assertIsNone(await asyncio.create_task(jobs.take(0.01)))
            await jobs.put_many(range(3))
            self.assertEqual([await job.done() for job in await takes], [True] * 3)

    async def test_most_readers_of_a_log_wait_in_the_library(self):
        grid = await self.open()
        log = grid.log("readers", "1MiB")
        await log.state()
        readers = asyncio.gather(*(log.read().__anext__() for _ in range(COUNT)))
        await asyncio.sleep(0)
        self.assertEqual(len(grid._driver.waiting), window.CALLS_MAX)
        self.assertEqual([entry async for entry in log.read(wait=0.01)], [])
        await log.append("news")
        self.assertEqual([entry.data for entry in await readers], ["news"] * COUNT)

    async def test_transactions_on_the_same_words_keep_their_order(self):
        grid = await self.open()
        found = await asyncio.gather(*(transfer(grid, -64) for _ in range(COUNT)))
        self.assertEqual([one.adds[1] for one in found], list(range(COUNT)))

    async def test_transactions_on_one_and_two_nodes_keep_their_order(self):
        grid = await self.open()

        def commit(i):
            one = grid.transaction().add(WORDS - 448, 1)
            return (one.add(NODE_BYTES + WORDS + 64 * i, 1) if i // 3 % 2 else one).commit()

        tasks = [asyncio.ensure_future(commit(i)) for i in range(COUNT)]
        await asyncio.sleep(0)
        tasks.pop(COUNT // 2).cancel()
        self.assertEqual([one.adds[0] for one in await asyncio.gather(*tasks)], list(range(COUNT - 1)))
        with support.stopped(self.real.servers[1]):
            fresh = await self.open(timeout=math.inf)
            stuck = asyncio.ensure_future(fresh.transaction().add(WORDS - 448, 1).add(NODE_BYTES + WORDS, 1).commit())
            await asyncio.sleep(0)
            await fresh.transaction().add(WORDS - 448, 1).commit(timeout=PATIENCE_S)
        await stuck
        self.assertEqual(grid._commit_order.lines, {})

    def count_requests(self):
        with mcomp.Grid(self.real.config, timeout=PATIENCE_S) as grid:
            return sum(stats.count.count for node in range(2) for stats in grid.stats(node))

    async def test_transactions_on_one_block_are_throttled_and_keep_their_order(self):
        grid = await self.open()
        entries = grid.dict("small")
        await entries.put("count", 0)
        before = self.count_requests()
        found = await asyncio.gather(
            *(add_on_two_nodes(grid, entries, str(i) if i % 4 else "count", i) for i in range(COUNT))
        )
        self.assertLess(self.count_requests() - before, 6 * COUNT)
        self.assertEqual([one.steps[0] for one in found[::4]], list(range(1, COUNT // 4 + 1)))
        self.assertEqual(grid._driver.engine.turns._throttles, {})

    def test_threads_on_one_block_are_throttled(self):
        with mcomp.Grid(self.real.config, timeout=PATIENCE_S) as grid, ThreadPoolExecutor(THREADS) as pool:
            entries = grid.dict("threaded")
            entries.put("count", 0)
            before = self.count_requests()
            list(pool.map(lambda i: add_on_two_nodes(grid, entries, str(i), i), range(COUNT)))
            self.assertLess(self.count_requests() - before, 7 * COUNT)
            self.assertEqual(grid._turns._throttles, {})

    async def test_transactions_without_steps_do_not_overtake_those_with_steps(self):
        grid = await self.open()
        entries = grid.dict("mixed")
        await entries.put("count", 0)
        own = NODE_BYTES * entries._entries.cached_node(b"count")
        for words in [own + WORDS - 128], [WORDS - 192, NODE_BYTES + WORDS - 192]:
            commits = []
            for i in range(COUNT):
                one = grid.transaction().add(entries, "count") if i % 2 else grid.transaction()
                for word in words:
                    one.add(word, 1)
                commits.append(one.commit())
            self.assertEqual([one.adds[0] for one in await asyncio.gather(*commits)], list(range(COUNT)))

    async def test_default_timeout_does_not_run_while_calls_ahead_succeed(self):
        """Each response advances the clock, so that a burst takes twice the timeout."""
        now, real_now = [0.0], time.monotonic

        class Slow(mcomp.Hook):
            def call_ended(self, call):
                now[0] += PATIENCE_S / (4 * window.CALLS_MAX)

        grid = await self.open(hooks=[Slow()])
        entries = grid.dict("slow")
        with mock.patch("time.monotonic", lambda: real_now() + now[0]):
            await asyncio.gather(*(entries.get(str(i)) for i in range(8 * window.CALLS_MAX)))
            reads = [grid.read(WORDS, 8) for _ in range(8 * window.CALLS_MAX)]
            *found, own = await asyncio.gather(*reads, grid.read(WORDS, 8, timeout=PATIENCE_S), return_exceptions=True)
            await grid.close()
        self.assertEqual({type(one) for one in found}, {bytes})
        self.assertIsInstance(own, mcomp.TimedOut)

    async def test_default_timeout_does_not_run_while_the_loop_is_blocked(self):
        """The clock jumps, as if a task had blocked the loop, while the calls wait for a node."""
        skipped, real_now = [0.0], time.monotonic
        grid = await self.open()
        entries = grid.dict("blocked", nodes=2)
        await entries.put_many({str(i): i for i in range(8)})
        await transfer(grid, -384)
        with mock.patch("time.monotonic", lambda: real_now() + skipped[0]):
            with support.stopped(self.real.servers[1]):
                word = NODE_BYTES + WORDS - 320
                puts = [entries.put(str(i), 0) for i in range(8)]
                calls = asyncio.gather(grid.fetch_add(word, 1), grid.read(word, 8), transfer(grid, -384), *puts)
                own = asyncio.ensure_future(grid.read(word, 8, timeout=PATIENCE_S))
                await grid.fetch_add(WORDS, 0)
                skipped[0] += 2 * PATIENCE_S
                with self.assertRaises(mcomp.TimedOut):
                    await own
            await calls
            await grid.close()

    async def test_queued_calls_on_a_region_follow_a_restart(self):
        """Only the calls that are sent before the region has been validated again are repeated."""
        count, grid = 16 * window.CALLS_MAX, await self.open()
        region = await grid.create_region("restarted", 8, node=1)
        array = region.array()
        for call in (lambda: region.fetch_add(0, 1), lambda: region.write(0, bytes(8)), lambda: array.add_at([0], 1)):
            await call()
            self.real.kill(1)
            self.real.start(1)
            await grid.stats(0)
            before = self.count_requests()
            await asyncio.gather(*(call() for _ in range(count)))
            self.assertLess(self.count_requests() - before, 1.6 * count)

    async def test_node_that_is_down_delays_only_its_own_calls(self):
        grid = await self.open(timeout=math.inf)
        entries = grid.dict("halves", nodes=2)
        await entries.put_many({str(i): i for i in range(2 * COUNT)})
        keys = [[], []]
        for key in map(str, range(4 * COUNT)):
            keys[entries._entries.cached_node(key.encode())].append(key)
        with support.stopped(self.real.servers[1]):
            stuck = asyncio.gather(*map(entries.get, keys[1]), *(transfer(grid, 64 * i) for i in range(COUNT)))
            await asyncio.wait_for(asyncio.gather(*map(entries.get, keys[0]), grid.read(WORDS - 4096, 8)), PATIENCE_S)
        await stuck

    def test_threads_on_a_node_that_is_down_delay_no_others(self):
        with mcomp.Grid(self.real.config, timeout=math.inf, max_sessions=2) as grid, ThreadPoolExecutor(4) as pool:
            with support.stopped(self.real.servers[1]):
                stuck = [pool.submit(grid.read, NODE_BYTES + WORDS, 8) for _ in range(4)]
                wait_until(lambda: len(grid._waiting) == 2)
                self.assertEqual(grid.fetch_add(WORDS - 256, 1, timeout=PATIENCE_S), 0)
                self.assertEqual(grid.read(WORDS - 256, 1, timeout=PATIENCE_S), b"\1")
            for one in stuck:
                one.result()

    async def test_outage_fails_all_calls_and_tells_which_were_sent(self):
        grid, patient, start = await self.open(timeout=0.2), await self.open(), WORDS - (16 << 20)
        with support.stopped(self.real.servers[0]):
            ahead = asyncio.gather(*(grid.read(WORDS, 8, timeout=math.inf) for _ in range(window.CALLS_MAX)))
            errors = await asyncio.gather(*(grid.write(start + i, b"x") for i in range(COUNT)), return_exceptions=True)
        await ahead
        for error in errors:
            self.assertIsInstance(error, OUTAGE)
            self.assertEqual((len(error.not_done), error.unknown), (1, []))
        self.assertEqual(await patient.read(start, COUNT), bytes(COUNT))

    async def test_cancelled_and_closed_calls_free_their_places(self):
        grid = await self.open()
        tasks = [asyncio.ensure_future(grid.read(WORDS, 8)) for _ in range(COUNT)]
        await asyncio.sleep(0)
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
        self.assertEqual(grid._windows.by_key[0].free, window.CALLS_MAX)
        calls = asyncio.gather(*(grid.read(WORDS, 8) for _ in range(COUNT)), return_exceptions=True)
        await asyncio.sleep(0)
        await grid.close()
        self.assertEqual({type(error) for error in await calls}, {mcomp.Closed})


if __name__ == "__main__":
    unittest.main()
