# SPDX-License-Identifier: Apache-2.0
"""Concurrent calls of one asyncio handle keep their order, also while the structure grows."""

from __future__ import annotations

import asyncio
import random
import unittest
from unittest import mock

import support
from lib import grid as real
from lib.waiting import PATIENCE_S

import mcomp


class CallOrder(unittest.IsolatedAsyncioTestCase):
    @classmethod
    def setUpClass(cls) -> None:
        cls.real = cls.enterClassContext(real.Grid(nodes=2, segment_size="64MiB"))

    async def asyncSetUp(self) -> None:
        asyncio.get_running_loop().set_debug(False)
        self.grid = await self.enterAsyncContext(mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S))

    async def test_dictionary(self) -> None:
        entries, model, rng = self.grid.dict("growing"), {}, random.Random(1)
        calls, expected = [entries.put("cleared", 1), entries.clear()], [True, None]
        for number in range(1500):
            key, value = str(number // 5 + rng.randrange(3)), str(number) * rng.choice((1, 5000))
            action = rng.randrange(6)
            if action < 3:
                calls.append(entries.put(key, value) if action else entries.put_many({key: value}))
                expected.append(True if action else None)
                model[key] = value
            elif action == 3:
                calls.append(entries.get_many([key, "cleared"]))
                expected.append({key: model[key]} if key in model else {})
            else:
                calls.append(entries.get(key) if action < 5 else entries.pop(key, None))
                expected.append(model.get(key) if action < 5 else model.pop(key, None))
        self.assertTrue(await asyncio.gather(*calls, entries.get_many([*model, "cleared"])) == [*expected, model])
        self.assertEqual((entries._order.newest, entries._order.batch_reads), ({}, {}))

    async def test_puts_on_one_key_share_requests(self) -> None:
        entries = self.grid.dict("shared", nodes=2, expire=86400)
        for key in "abcd":
            await asyncio.gather(entries.put(key, 0), entries.put(key, 1))
            self.assertEqual(await entries.get(key), 1)
        with mock.patch.object(self.grid, "_run", wraps=self.grid._run) as run:
            calls = [entries.put("a", number) for number in range(200)]
            calls.insert(50, entries.get_many(["a"]))
            found = await asyncio.gather(*calls, entries.put("a", -1, if_absent=True), entries.get("a"))
        self.assertEqual(found, [*[True] * 50, {"a": 49}, *[True] * 150, False, 199])
        self.assertLess(run.call_count, 20)
        self.assertIsNotNone(await entries.ttl("a"))

    async def test_queue_and_log(self) -> None:
        values = ["x" * length for length in (1, 4000, 4001, 9000) * 150]
        for add in self.grid.jobs("growing").put, self.grid.log("growing", "1MiB").append:
            numbers = await asyncio.gather(*map(add, values))
            self.assertTrue(numbers == sorted(set(numbers)))

    async def test_jobs_of_one_transaction(self) -> None:
        queue, values = self.grid.jobs("mixed"), ["a", "b" * 9000, "c", "d" * 9000, "e"]
        transaction = self.grid.transaction()
        for value in values:
            transaction.put(queue, value)
        await transaction.commit()
        self.assertEqual([(await queue.take()).data[0] for _ in values], list("abcde"))

    async def test_each_call_has_its_own_result(self) -> None:
        queue, log = self.grid.jobs("own"), self.grid.log("own", "1MiB")
        calls = queue.put(0), queue.put_unique("a", 1), queue.put_unique("a", 2), queue.cancel("a"), queue.get("a")
        self.assertEqual(await asyncio.gather(*calls), [1, (2, True), (2, False), True, None])
        found = await asyncio.gather(*map(log.append, (1, 2, "x" * 61000, 3)), return_exceptions=True)
        self.assertIsInstance(found.pop(2), mcomp.InvalidArgument)
        self.assertEqual(found, [1, 2, 3])

    async def test_waiting_calls_are_copied_and_can_be_cancelled(self) -> None:
        entries, queue, value = self.grid.dict("waiting"), self.grid.jobs("waiting"), [3]
        calls = [call for item in (1, 2, value) for call in (entries.put("key", item), queue.put(item))]
        tasks = list(map(asyncio.create_task, calls))
        for action in tasks.pop(2).cancel, tasks.pop(2).cancel, value.clear:
            asyncio.get_running_loop().call_soon(action)
        self.assertEqual(await asyncio.gather(*tasks), [True, 1, True, 2])
        self.assertEqual((await entries.get("key"), (await queue.get(2)).data), ([3], [3]))

    async def test_waiting_calls_time_out(self) -> None:
        grid = await self.enterAsyncContext(mcomp.aio.Grid(self.real.config, timeout=0.1))
        entries, queue = grid.dict("down"), grid.jobs("down")
        with support.stopped(self.real.servers[0]), support.stopped(self.real.servers[1]):
            calls = [call for _ in range(5) for call in (entries.put("key", 1), queue.put(1))]
            for error in await asyncio.gather(*calls, return_exceptions=True):
                self.assertIsInstance(error, (mcomp.TimedOut, mcomp.Unavailable))


if __name__ == "__main__":
    unittest.main()
