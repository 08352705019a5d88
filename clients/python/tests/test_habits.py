# SPDX-License-Identifier: Apache-2.0
"""Python's own conventions: timedelta, sizes with units, serializers, and handles in multiprocessing."""

import asyncio
import concurrent.futures
import copy
import json
import multiprocessing
import pickle
import unittest
from datetime import date, timedelta

import support  # noqa: F401
from lib import grid as real
from lib.waiting import PATIENCE_S
from test_processes import open_sockets

import mcomp

HOUR, PATIENCE, SHORT = timedelta(hours=1), timedelta(seconds=PATIENCE_S), timedelta(milliseconds=1)
DAY = date(2026, 1, 2)


def use_structures(grid, entries, limiter, queue, log, region):
    """Runs in a worker process. Closing its copy of the grid must not disturb later tasks."""
    with grid:
        entries.add("tasks")
        entries["day"] += timedelta(days=1)
        limiter.allow("key")
        queue.put("job")
        log.append(DAY)
        region.fetch_add(0, 1)
        sockets = open_sockets()
    try:
        entries.get("day")
    except mcomp.Closed:
        return sockets
    raise AssertionError("a closed grid still works")


class Habits(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.real = cls.enterClassContext(real.Grid(nodes=1, segment_size="64MiB"))

    def setUp(self):
        self.grid = self.enterContext(mcomp.Grid(self.real.config, timeout=PATIENCE, connect_timeout=PATIENCE))

    def test_timedelta(self):
        entries = self.grid.cache("durations", "1MiB", expire=HOUR)
        entries["default"] = 1
        entries.put("put", 1, expire=2 * HOUR)
        entries.add("add", expire=3 * HOUR)
        entries.put_many({"many": 1, "renew": 1}, expire=4 * HOUR)
        entries.renew("renew", 5 * HOUR)
        entries.modify("modify", lambda _: 1, expire=6 * HOUR)
        self.grid.transaction().put(entries, "txn", 1, expire=7 * HOUR).commit(timeout=PATIENCE)
        self.assertEqual(
            [round(entries.ttl(key) / 3600) for key in ("default", "put", "add", "many", "renew", "modify", "txn")],
            [1, 2, 3, 4, 5, 6, 7],
        )
        self.assertRaises(mcomp.InvalidArgument, entries.put, "key", 1, expire=timedelta(0))
        limiter = self.grid.limiter("hourly", 1, per=HOUR)
        self.assertEqual([round(limiter.allow("key").retry_after / 3600) for _ in range(2)], [0, 1])
        self.assertEqual(list(self.grid.log("durations").read(wait=SHORT)), [])
        region = self.grid.create_region("durations", 8, timeout=PATIENCE)
        self.assertRaises(mcomp.CompareFailed, region.transaction().compare(0, 1).commit, wait=SHORT)
        self.assertRaises(mcomp.InvalidArgument, region.read, timeout=-HOUR)
        region.wait(0, 0, timeout=PATIENCE)
        with region.watch() as watch:
            self.assertIs(watch.next(timeout=PATIENCE).kind, mcomp.ChangeKind.BEGIN)
        with self.grid.lock("timed", lease=timedelta(seconds=30), timeout=PATIENCE):
            self.assertEqual(self.grid.watch_lock("timed", seen=self.grid.watch_lock("timed"), wait=SHORT).total, 1)

    def test_timedelta_with_asyncio(self):
        async def main():
            async with await mcomp.aio.Grid.connect(f"127.0.0.1:{self.real.port()}", timeout=PATIENCE) as grid:
                region = await grid.create_region("async", "1kB", timeout=PATIENCE)
                with self.assertRaises(mcomp.CompareFailed):
                    await region.transaction().compare(0, 1).commit(wait=SHORT)
                async with region.watch() as watch, grid.lock("timed", lease=timedelta(seconds=30), timeout=PATIENCE):
                    self.assertIs((await watch.next(timeout=PATIENCE)).kind, mcomp.ChangeKind.BEGIN)
                self.assertEqual(len(region), 1000)

        asyncio.run(main())

    def test_sizes(self):
        for name, size, length in (("a", "2MB", 2000000), ("b", "1.5 MiB", 3 << 19), ("c", "1MB", 1 << 20)):
            self.grid.cache(name, size)["key"] = 1
            self.assertEqual(len(self.grid.region(f"dict/{name}")), length)
        self.assertEqual(self.grid.create_region("sized", "4KiB", alignment="8MiB").address() % (8 << 20), 0)
        self.assertEqual(len(self.grid.grow_region("sized", "8kB")), 8000)
        self.assertRaisesRegex(mcomp.InvalidArgument, "64 megs", self.grid.dict, "a", "64 megs")

    def test_a_queue_with_other_attempts_is_refused(self):
        queue, once = self.grid.jobs("payments"), self.grid.jobs("payments", attempts=1)
        queue.put("charge")
        for call in once.take, once.take, once.counts, lambda: once.put(1), lambda: next(iter(once)):
            self.assertRaisesRegex(mcomp.FailedPrecondition, "attempts=5, not 1: omit", call)
        self.assertEqual(self.grid.jobs("payments", attempts=5).counts().waiting, 1)
        once.drop()
        once.put("charge")
        queue.drop()
        queue.put("charge")  # the handle that is already open finds a new queue
        self.assertRaises(mcomp.FailedPrecondition, once.take)

    def test_options_that_an_existing_structure_lacks_are_reported_once(self):
        grid = self.grid

        def open_all(attempts, size, at):
            grid.jobs("options", size, attempts=attempts).counts()
            grid.cache("options", size).get("key")
            grid.log("options", size).state()
            grid.create_region("options", 8, at=at, exist_ok=True)

        with self.assertNoLogs("mcomp", "WARNING"):
            for options in (3, "2MB", None), (3, "2MB", None), (None, None, None):
                open_all(*options)
        with self.assertLogs("mcomp", "WARNING") as logs:
            for _ in range(2):
                open_all(3, "1MiB", 60 << 20)
        ignored = [record.getMessage().partition(" is ignored")[0] for record in logs.records]
        self.assertEqual(ignored, ["size=1048576", "size=1048576", "at=0x3c00000"])

    def test_serializer(self):
        entries, raw = self.grid.dict("pickled", serializer=pickle), self.grid.dict("pickled")
        entries["one"] = DAY
        entries.put_many({"two": {1, 2}, "long": [DAY, "x" * 5000]})
        self.grid.transaction().put(entries, "txn", (1, 2)).commit()
        self.assertEqual((entries.setdefault("new", DAY), entries.add("count", 2)), (DAY, 2))
        expected = {"one": DAY, "two": {1, 2}, "long": [DAY, "x" * 5000], "txn": (1, 2), "new": DAY, "count": 2}
        self.assertEqual((entries.copy(), entries.get_many(expected)), (expected, expected))
        self.assertEqual(
            (entries["one"], entries.entry("one").value, entries.renew("one"), entries.pop("new")), (DAY,) * 4
        )
        self.assertEqual(raw["one"], pickle.dumps(DAY))  # nothing is unpickled unless that was requested
        self.assertRaises(TypeError, raw.put, "one", DAY)
        self.grid.dict("pickled", serializer=json)["text"] = [1]
        self.assertEqual(raw["text"], "[1]")
        self.assertRaisesRegex(mcomp.FailedPrecondition, "serializer cannot load", entries.get, "text")
        self.assertRaisesRegex(mcomp.FailedPrecondition, "serializer cannot load", entries.pop, "text")
        self.assertEqual((entries.pop("new", None), raw["text"]), (None, "[1]"))
        self.assertEqual(("text" in entries, entries.ttl("text"), entries.delete("text")), (True, None, True))
        self.assertRaisesRegex(TypeError, "dumps", self.grid.dict, "pickled", serializer="pickle")

    def test_log_reader_can_skip_what_its_serializer_rejects(self):
        log = self.grid.log("pickled", serializer=pickle)
        self.grid.log("pickled").append(b"junk")
        self.grid.transaction().append(log, DAY).commit()
        self.assertRaisesRegex(mcomp.FailedPrecondition, "skip it with after=1", list, log.read(wait=0))
        self.assertEqual([entry.data for entry in log.read(1, wait=0)], [DAY])

    def test_a_worker_process_connects_once(self):
        grid = self.grid
        entries, limiter, queue = (
            grid.dict("shared", serializer=pickle),
            grid.limiter("shared-limit", 10, per=100 * HOUR),
            grid.jobs("shared"),
        )
        log, region = grid.log("shared", serializer=pickle), grid.create_region("shared", 8)
        entries["day"] = DAY
        for start in ("fork", "spawn"):
            with concurrent.futures.ProcessPoolExecutor(1, multiprocessing.get_context(start)) as pool:
                first, *later = (
                    pool.submit(use_structures, grid, entries, limiter, queue, log, region).result() for _ in range(3)
                )
            self.assertTrue(first - open_sockets())
            self.assertEqual(later, [first, first])
        self.assertEqual(entries, {"tasks": 6, "day": DAY + timedelta(days=6)})
        self.assertEqual((limiter.peek("key").left, queue.counts().waiting, region.fetch_add(0, 0)), (4, 6, 6))
        self.assertEqual([entry.data for entry in log.read(wait=0)], [DAY] * 6)

    def test_asyncio_handles_are_pickled(self):
        async def main():
            grid = mcomp.aio.Grid(self.real.config, timeout=PATIENCE)
            grid, entries, limiter, log = pickle.loads(
                pickle.dumps(
                    (grid, grid.dict("aio", serializer=pickle).shared(), grid.limiter("aio-limit", 1), grid.log("aio"))
                )
            )
            async with grid:
                await entries.put("day", DAY)
                return await entries.get("day"), (await limiter.allow("key")).allowed, await log.append(1)

        self.assertEqual(asyncio.run(main()), (DAY, True, 1))

    def test_a_lock_is_never_copied(self):
        with self.grid.lock("held", lease=30) as lock:
            self.assertRaisesRegex(TypeError, "pass its name", pickle.dumps, lock)
            self.assertRaises(TypeError, copy.copy, lock)
            pickle.loads(pickle.dumps(self.grid)).close()
            self.assertEqual(self.grid.watch_lock("held").total, 1)


if __name__ == "__main__":
    unittest.main()
