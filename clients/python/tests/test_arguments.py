# SPDX-License-Identifier: Apache-2.0
"""Each usual slip in each argument causes an error, with both interfaces."""

from __future__ import annotations

import asyncio
import datetime
import inspect
import itertools
import math
import re
import time
import unittest
from typing import Any

import support  # noqa: F401
from lib import grid as real
from lib.waiting import PATIENCE_S

import mcomp


async def coroutine_function(*_: Any) -> None:
    pass


def generator_function(*_: Any) -> Any:
    yield


COROUTINE, NOW = coroutine_function(), datetime.datetime.now()
COROUTINE.close()
# For each kind of argument, a valid value and the slips. A coroutine is a slip for all.
KINDS = {
    "SECONDS": (datetime.timedelta(seconds=30), [math.nan, True, "30", NOW, NOW.date(), time.time()]),
    "TIMEOUT": (PATIENCE_S, [math.nan, "30", NOW, -1]),
    "WAIT": (0, [math.nan, "30", NOW]),
    "PERIOD": (30, [None, math.nan, True, "30", NOW, 0, -1]),
    "NAME": ("name", [None, math.nan, True, "", b"name", ["name"]]),
    "KEY": ("key", [None, math.nan, True, "", ["key"]]),
    "TEXT": ("text", [math.nan, True, ["text"]]),
    "KEYS": (["key"], [None, "key", b"key", [None], [["key"]]]),
    "ITEMS": ({"key": 1}, [None, "ab", ["ab"], [{"key": "a", "value": 1}], {None: 1}, {"key": COROUTINE}]),
    "VALUE": (1, [NOW, {1}, [math.nan], [COROUTINE], object(), generator_function()]),
    "VALUES": ([1], [None, 1, "ab", b"ab", {"key": 1}, [NOW], [COROUTINE]]),
    "DELTA": (1, [None, math.nan, math.inf, True, "1"]),
    "NUMBER": (0, [None, math.nan, 0.5, "0"]),
    "NODE": (0, [math.nan, 0.5, "0", -1]),
    "COUNT": (1, [math.nan, True, 1.5, "1"]),
    "SIZE": ("1MiB", [math.nan, True, -1, "big", datetime.timedelta(1)]),
    "SHAPE": ((2,), [math.nan, True, "12", (2.5,), (None,), -1]),
    "BYTES": (bytes(8), [None, math.nan, "text", [1]]),
    "FLAG": (False, ["false"]),
    "FUNCTION": (lambda value: value, ["text", coroutine_function, generator_function]),
}
CALLS = """
type(grid)(grid.config, timeout=TIMEOUT, connect_timeout=SECONDS, client_name=TEXT, retry_writes=FLAG).close()
mcomp.Grid(grid.config, max_sessions=COUNT, same_memory=FLAG, strict_values=FLAG, protect_structures=FLAG).close()
grid.read(NUMBER, NUMBER, timeout=TIMEOUT)
grid.readinto(NUMBER, bytearray(8))
grid.read_atomic(NUMBER, 8)
grid.write(at, BYTES, timeout=TIMEOUT)
grid.write_atomic(at, BYTES)
grid.multi([(NUMBER, NUMBER)], [(at, BYTES)])
grid.fetch_add(at, NUMBER)
grid.compare_and_swap(at, NUMBER, NUMBER)
grid.mcas([(at, NUMBER, NUMBER)])
grid.status(NODE)
grid.stats(NODE)
grid.prepared(NODE)
grid.map(NUMBER, 4096, SIZE, since_round=NUMBER)
grid.watch(NUMBER, 8).close()
grid.array(NUMBER, 8)
grid.lock(NAME, shared=True, name=TEXT, lease=SECONDS, lost=FUNCTION, timeout=TIMEOUT)
grid.lock(new, shared=FLAG, wait=FLAG)
grid.lock_at(free, shared=True, wait=FLAG, lost=FUNCTION)
grid.watch_lock(NAME, timeout=TIMEOUT)
grid.find_lock(NAME)
grid.region(NAME, timeout=TIMEOUT)
grid.create_region(new, SIZE, alignment=SIZE)
grid.create_region(new, shape=SHAPE, dtype="u1", node=NODE)
grid.grow_region("page", SIZE)
page.read(NUMBER, 8)
page.write(NUMBER, BYTES)
page.fetch_add(NUMBER, NUMBER)
page.compare_and_swap(NUMBER, NUMBER, NUMBER)
page.wait(NUMBER, BYTES, timeout=TIMEOUT)
page.transaction().compare(NUMBER, BYTES).write(NUMBER, BYTES).add(8, NUMBER).commit(attempts=COUNT, wait=WAIT)
grid.dict(NAME, SIZE, expire=SECONDS, nodes=COUNT).get(KEY)
entries.put(KEY, VALUE, expire=SECONDS, if_absent=FLAG, if_present=FLAG, keep_expiry=FLAG)
entries.put("key", 1, if_version=COUNT)
entries.add(new, DELTA, expire=SECONDS)
entries.entry(KEY)
entries.renew(KEY, SECONDS)
entries.persist(KEY)
entries.setdefault(new, VALUE)
entries.modify(new, FUNCTION, default=[], expire=SECONDS)
entries.pop(KEY, None)
entries.delete(KEY, if_version=COUNT)
entries.get_many(KEYS, timeout=TIMEOUT)
entries.put_many(ITEMS, expire=SECONDS)
entries.delete_many(KEYS)
entries.scan(TEXT)
grid.limiter(NAME, COUNT, per=PERIOD, strict=FLAG).allow(new, COUNT)
grid.limiter("limits", 5).peek(KEY, COUNT)
grid.jobs(NAME, SIZE, attempts=COUNT, lease=SECONDS, pause=SECONDS, max_pause=SECONDS).counts()
queue.put(VALUE, delay=SECONDS, key=TEXT)
queue.put_many(VALUES, delay=SECONDS)
queue.put_unique(KEY, VALUE)
queue.put_periodic(KEY, VALUE, PERIOD)
queue.get(KEY)
queue.cancel(KEY)
queue.take(WAIT)
queue.failed_page(COUNT)
grid.worker(TEXT, grace=SECONDS)
stopped.run(FUNCTION)
grid.log(NAME, SIZE).append(VALUE)
log.read(NUMBER, wait=WAIT, skip_gaps=FLAG)
grid.transaction().put(entries, KEY, VALUE, expire=SECONDS).add(entries, new, DELTA).commit()
grid.transaction().put(queue, VALUE, delay=SECONDS).append(log, VALUE).remove(entries, KEY).commit()
"""
MISTAKES = """
grid.lock(new, wait=5)
grid.find_lock(False)
grid.worker("").run(print)
grid.lock(free)
grid.election(free)
grid.membership(free)
grid.lock_at("name")
grid.lock_at(False)
entries.put("token", 1, expire=time.time() + 60)
entries.put_many([("first", 1), "ab"])
entries.put_many({"key": key, "value": 1} for key in "ab")
entries.put_many({"first": {"key": "a", "value": 1}}.values())
entries.put_many([{"a", "b"}])
entries.modify("cart", lambda items: items.append(1))
grid.create_region(new, shape=2, dtype="(3,)f4")
entries.put("key", 1, if_absent=True, if_present=True)
entries.modify(new, lambda items: items.append(1), default=[])
entries.modify(new, lambda count: None, default=0)
entries.put("key", 1, if_version=None)
entries.delete("key", if_version=None)
"""


async def finish(result: Any) -> Any:
    """Awaits or exhausts the result of a call of either interface."""
    if inspect.isasyncgen(result):
        return [item async for item in result]
    return await result if inspect.isawaitable(result) else list(result) if inspect.isgenerator(result) else result


class Arguments(unittest.TestCase):
    def setUp(self) -> None:
        self.real = self.enterContext(real.Grid(nodes=1, segment_size="64MiB", trusted_network=True))
        self.numbers = itertools.count()

    async def complaint(self, call: str, names: dict[str, Any]) -> object:
        """Returns the call's error, or None."""
        try:
            await finish(eval(call, {**names, "new": f"new{next(self.numbers)}"}))
        except (TypeError, ValueError, mcomp.OutOfRange, mcomp.StepRefused) as error:
            return error
        return None

    async def check_calls(self, grid: Any) -> None:
        page, stopped = await finish(grid.create_region("page", "1MiB")), grid.worker("queue")
        stopped.stop()
        names = {kind: valid for kind, (valid, _) in KINDS.items()}
        names.update(
            mcomp=mcomp, time=time, grid=grid, page=page, at=page.address(), free=page.address(4096), stopped=stopped
        )
        names.update(entries=grid.dict("entries"), queue=grid.jobs("queue"), log=grid.log("log", "1MiB"))
        for call in CALLS.strip().splitlines():
            with self.subTest(call):
                self.assertFalse(await self.complaint(call, names))
            for match in re.finditer(r"\b[A-Z]{3,}\b", call):
                wrong = f"{call[: match.start()]}slip{call[match.end() :]}"
                for slip in (*KINDS[match[0]][1], COROUTINE):
                    if slip is coroutine_function and isinstance(grid, mcomp.aio.Grid) and "stopped" in call:
                        continue
                    with self.subTest(wrong, slip=slip):
                        self.assertTrue(await self.complaint(wrong, {**names, "slip": slip}))
        await finish(names["entries"].clear())
        await finish(names["entries"].put("cart", [1]))
        for call in MISTAKES.strip().splitlines():
            self.assertTrue(await self.complaint(call, names), call)
        self.assertEqual(await finish(names["entries"].scan()), [("cart", [1])])
        await self.check_buffers_are_copied(page, names["entries"])
        await finish(grid.close())

    async def check_buffers_are_copied(self, page: Any, entries: Any) -> None:
        transaction, buffer = page.transaction(), bytearray(1)
        transaction.compare(64, buffer)
        for buffer[0] in 1, 2:
            transaction.write(64 + buffer[0], memoryview(buffer)).put(entries, str(buffer[0]), buffer)
        await finish(transaction.commit())
        self.assertEqual((await finish(page.read(65, 2)), await finish(entries.get("1"))), (b"\1\2", b"\1"))

    def test_blocking(self) -> None:
        asyncio.run(self.check_calls(mcomp.Grid(self.real.config, timeout=PATIENCE_S)))

    def test_update_refuses_records(self) -> None:
        with mcomp.Grid(self.real.config, timeout=PATIENCE_S) as grid:
            self.assertRaisesRegex(TypeError, "not a pair", grid.dict("entries").update, [{"key": "a", "value": 1}])
            self.assertFalse(grid.dict("entries"))

    def test_names_are_refused_without_a_server(self) -> None:
        self.real.kill(0)
        with mcomp.Grid(self.real.config, timeout=PATIENCE_S) as grid:
            for call in grid.lock, grid.watch_lock, lambda name: grid.create_region(name, 8):
                for name in "a.-b", "dict/a":
                    self.assertRaises(mcomp.InvalidArgument, call, name)
            for name in "a.-b", "":
                self.assertRaisesRegex(mcomp.InvalidArgument, "strict_names=False", grid.dict(name).get, "key")

    def test_empty_name_is_reachable_on_request(self) -> None:
        with mcomp.Grid(self.real.config, timeout=PATIENCE_S, strict_names=False) as grid:
            self.assertEqual(grid.dict("").add("key"), 1)

    def test_none_keeps_the_protection(self) -> None:
        with mcomp.Grid(self.real.config, timeout=PATIENCE_S, protect_structures=None, strict_values=None) as grid:
            grid.dict("entries")["key"] = 1
            self.assertRaises(mcomp.FailedPrecondition, grid.write, grid.region("dict/entries").address(), b"x")
            self.assertRaises(TypeError, grid.dict("entries").put, "key", {1: 2})

    def test_asyncio(self) -> None:
        asyncio.run(self.check_calls(mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S)))


if __name__ == "__main__":
    unittest.main()
