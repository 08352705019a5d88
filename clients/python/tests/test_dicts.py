# SPDX-License-Identifier: Apache-2.0
"""Dictionaries, caches and limiters on a real grid: concurrent clients, killed servers, and the examples in the
manual."""

from __future__ import annotations

import asyncio
import http
import itertools
import re
import unittest
from unittest import mock
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import numpy as np
import support
from lib import grid as real
from lib.old_release import OldReleaseRelay
from lib.pairs import Pairs
from lib.snapshots import repeat_if_late
from lib.waiting import PATIENCE_S

import mcomp
from mcomp._base import wire
from mcomp import aio
from mcomp._structures.dict_ops import DictOps
from mcomp._structures.values import encode

PAGE = support.ROOT / "docs" / "use" / "dictionaries.md"
MIB = 1 << 20


class Messages(unittest.TestCase):
    """The hand-written encoders and decoders agree with the protobuf library."""

    def test_requests(self) -> None:
        entries, packed = (
            DictOps(mcomp.Grid(mcomp.Config("unused", "1MiB", ["localhost:1"])), "one", False, None, None, str),
            [],
        )

        def step(_kind: str, message: bytes, key: bytes) -> Any:  # pylint: disable=unused-argument
            packed.append(message)
            return iter(())

        for value in ("", "grün", b"\0" * 200, -5, 1 << 62, 0.5, [1, None]):
            for expire in (None, 0.001, 1e9):
                for only in ({}, {"if_absent": True}, {"if_present": True}):
                    with mock.patch.object(entries, "step", step):
                        self.assertEqual(list(entries.put("a" * 130, value, expire, **only)), [])
                    expected = wire.MESSAGES["mcomp.v1.DictPut"](
                        key=b"a" * 130, value=encode(value), expire_ms=int((expire or 0) * 1000), **only
                    )
                    self.assertEqual(packed.pop(), expected.SerializeToString())
        request = wire.Request(id=wire.ID_FIRST, timeout_ms=300, dict_get={"key": b"x"})
        self.assertEqual(wire.ask_request(wire.ID_FIRST, 300, wire.DICT_GET, b"\x12\1x"), wire.frame(request))

    def test_responses(self) -> None:
        def take(more: bytes = b"", cut: int = 0, **fields: Any) -> Any:
            data = wire.frame(wire.Response(**{"id": wire.ID_FIRST, "status": 1, "dict_get": result, **fields})) + more
            return wire.take_result(
                bytearray(data + b"what earlier answers left"), len(data) - cut, wire.ID_FIRST, wire.DICT_GET
            )

        for result in ({}, {"entry": {"value": {"text": b"x" * 300}, "version": 1}}):
            self.assertEqual(take(), wire.MESSAGES["mcomp.v1.DictGetResult"](**result))
            for other in (
                {"id": wire.ID_FIRST + 1},
                {"status": 5},
                {"message": "x"},
                {"more": b"\0"},
                {"cut": 1},
                {"dict_get": None, "status": 5},
            ):
                self.assertIsNone(take(**other), other)


class Dictionaries(unittest.TestCase):
    def open(self, **options: Any) -> None:
        self.real = self.enterContext(real.Grid(**{"nodes": 2, "segment_size": 8 * MIB, **options}))
        self.grid = self.enterContext(mcomp.Grid(self.real.config, timeout=PATIENCE_S))

    def test_mixed_sums(self) -> None:
        self.open()
        counters = self.grid.dict("mixed", size="1MiB")
        self.assertEqual([counters.add("c", np.int64(5)), counters.add("c", np.float32(0.5))], [5, 5.5])
        counters["c"] = 2**53 + 1
        self.assertRaisesRegex(TypeError, "mix with reals", counters.add, "c", 0.5)

    def test_numpy_scalars_are_numbers(self) -> None:
        self.open()
        numbers = self.grid.dict("numbers")
        numbers.put_many({"i": np.uint8(7), "f": np.float32(0.5), "b": np.bool_(True), "j": {"n": [np.int64(-1)]}})
        self.assertEqual(repr([numbers[key] for key in "ifbj"]), "[7, 0.5, True, {'n': [-1]}]")
        self.assertEqual(numbers.add("i", 1), 8)
        self.assertRaises(mcomp.InvalidArgument, numbers.put, "x", np.uint64(1 << 63))
        for value in np.timedelta64(1, "ns"), np.complex64(1), np.arange(1):
            self.assertRaises(TypeError, numbers.put, "x", value)

    def test_numpy_scalars_are_keys_job_numbers_and_durations(self) -> None:
        self.open()
        self.assertRaisesRegex(TypeError, "not a str", self.grid.jobs("numbers").put, {np.int64(3): 1})
        lenient = self.enterContext(mcomp.Grid(self.grid.config, timeout=PATIENCE_S, strict_values=False))
        jobs: Any = lenient.jobs("numbers")
        number = np.int64(jobs.put([{np.int64(3): {np.bool_(True): 1}}], delay=np.timedelta64(1, "h")))
        self.assertEqual(jobs.get(number).data, [{"3": {"true": 1}}])
        self.assertIsNone(jobs.take(np.timedelta64(1000, "ns")))
        self.assertTrue(jobs.cancel(number))
        self.assertRaisesRegex(TypeError, "no fixed length", jobs.put, 1, delay=np.timedelta64(1, "M"))

    def test_old_server_gives_upgrade_hint(self) -> None:
        with (
            real.Grid(segment_size=8 * MIB, tls=False) as grid,
            OldReleaseRelay(grid, "open_part"),
            mcomp.Grid(grid.config, timeout=PATIENCE_S) as client,
        ):
            with self.assertRaisesRegex(
                mcomp.Error, "the server of node 0 is of an earlier release.*: upgrade the servers first"
            ) as caught:
                client.dict("x")["key"] = 1
            self.assertIs(caught.exception.status, mcomp.Status.UNIMPLEMENTED)
            self.assertEqual(client.regions(), [])

    def test_mapping_interface(self) -> None:
        self.open()
        one = self.grid.dict("one")
        values = {
            "bytes": b"\0\xff",
            "text": "grün",
            "": None,
            "int": -(1 << 63),
            "real": 0.1,
            "no": False,
            "list": [1, {"a": None}],
            "empty": b"",
            "page": "<p>" * 5000,
            "longest": b"x" * MIB,
        }
        del values[""]
        one.update(values)
        self.assertEqual(dict(one.items()), values)
        self.assertEqual(
            {key: type(value) for key, value in one.items()}, {key: type(value) for key, value in values.items()}
        )
        self.assertEqual((set(one), len(one), "text" in one, "other" in one), (set(values), len(values), True, False))
        self.assertEqual(sorted(map(repr, one.values())), sorted(map(repr, values.values())))
        with self.assertRaises(KeyError) as caught:
            one["other"]  # pylint: disable=pointless-statement
        self.assertIsInstance(caught.exception, mcomp.Error)
        self.assertEqual(str(caught.exception), "'other'")
        self.assertRaises(KeyError, one.pop, "other")
        self.assertRaises(KeyError, one.__delitem__, "other")
        self.assertEqual(
            (one.pop("other", 5), one.pop("text"), one.setdefault("text", 1), one.setdefault("text", 2)),
            (5, "grün", 1, 1),
        )
        del one["text"]
        self.assertIn(one.popitem()[0], values)
        one.clear()
        self.assertEqual((len(one), list(one), bool(one), one == {}), (0, [], False, True))
        self.assertRaises(KeyError, one.popitem)
        one["nothing"] = None
        self.assertEqual(one.popitem(), ("nothing", None))

    def test_operators_and_copy_match_dict(self) -> None:
        self.open()
        one = same = self.grid.dict("one", nodes="all")
        one |= {"a": 1, "b": [2]}
        self.assertIs(one, same)
        self.assertTrue(one)
        self.assertEqual(
            (one == {"a": 1, "b": [2]}, {"a": 1} == one, one == self.grid.dict("one"), one != 5),
            (True, False, True, True),
        )
        for found, expected in (
            (one.copy(), {"a": 1, "b": [2]}),
            (one | {"a": 3}, {"a": 3, "b": [2]}),
            ({"a": 3, "c": 4} | one, {"a": 1, "b": [2], "c": 4}),
            (one.fromkeys("xy", 0), {"x": 0, "y": 0}),
        ):
            self.assertEqual((type(found), found), (dict, expected))
        self.assertEqual({name for name in dir(dict) if not hasattr(one, name)}, set())
        self.assertIn(one, {one})

    def test_values_that_json_would_alter_are_rejected(self) -> None:
        self.open()
        one, records = self.grid.dict("one"), [{"id": number, "tags": ["{"]} for number in range(600)]
        puts = (
            lambda value: one.put("x", value),
            lambda value: one.put_many({"first": 1, "x": value}),
            lambda value: one.modify("x", lambda _: value),
            lambda value: self.grid.transaction().put(one, "x", value),
            self.grid.jobs("one").put,
            self.grid.log("one").append,
        )
        changed = [[{key: 1}] for key in (7, -1, 1.5, -1e-30, 1e30, True, False, None, http.HTTPStatus.OK)]
        changed += [{7: 1}, [{"a": ({None: 1},)}], [*records, {"a": [{1: 2}]}], {"x" * 2000: 1, 2: 3}]
        for value, put in itertools.product([*changed, {1, 2}, [b"x"]], puts):
            self.assertRaises(TypeError, put, value)
        deep: list[Any] = []
        for depth in range(2, 100000):
            deep = [deep]
            if depth == 512:
                deepest = deep
            if depth in (513, 99999):
                self.assertRaisesRegex(mcomp.InvalidArgument, "levels of nesting", one.put, "x", deep)
        self.assertFalse(one)
        for value in {"7": {"true": '{"1":'}}, records, deepest:
            one["x"] = value
            self.assertEqual(one["x"], value)
        one["x"] = (1, (2,))
        self.assertEqual(one["x"], [1, [2]])

    def test_lenient_values_are_converted(self) -> None:
        self.open()
        one = self.enterContext(mcomp.Grid(self.grid.config, timeout=PATIENCE_S, strict_values=False)).dict("one")
        one["x"] = {17: [{None: 1, True: 2, 1.5: 1 << 63}]}
        one.put_many({"y": {1: 2}})
        self.assertEqual(one, {"x": {"17": [{"null": 1, "true": 2, "1.5": 1 << 63}]}, "y": {"1": 2}})

    def test_invalid_arguments_are_rejected(self) -> None:
        self.open()
        one = self.grid.dict("one")
        one["text"] = "x"
        one["most"] = (1 << 63) - 1
        for call in (
            lambda: one.get(5),
            lambda: one.put("x", object()),
            lambda: one.add("text", 1),
            lambda: one.add("n", "1"),
        ):
            self.assertRaises(TypeError, call)
        for call in (
            lambda: one.put("x", 1 << 63),
            lambda: one.put("x", "x" * (4 * MIB)),
            lambda: one.put("", 1),
            lambda: one.add("most", 1),
            lambda: one.put("x", 1, expire=0),
            lambda: self.grid.dict("no\tnames"),
            lambda: self.grid.dict("one", "1 mile"),
            lambda: self.grid.dict("two", 1 << 16),
        ):
            self.assertRaises(mcomp.InvalidArgument, call)
        self.assertRaises(mcomp.FailedPrecondition, self.grid.cache("one").get, "x")
        self.assertEqual(dict(one.items()), {"text": "x", "most": (1 << 63) - 1})

    def test_binary_keys(self) -> None:
        self.open()
        one = self.grid.dict("one", keys=bytes)
        one[b"\xff"] = 1
        self.assertEqual(list(one), [b"\xff"])
        self.assertRaises(TypeError, one.get, "x")

    def test_open_cache_follows_growth(self) -> None:
        self.open(segment_size=16 * MIB)
        for length, batch in (1000, 1), (1000, 500), (20000, 1), (20000, 25), (600000, 1):
            with self.subTest(length=length, batch=batch):
                name = f"cache-{length}-{batch}"
                cache = self.grid.cache(name, MIB)
                cache["first"] = 1
                address = self.grid.region(f"dict/{name}").info.address
                self.real.mcomp("region", "grow", f"dict/{name}", 8 * MIB)
                items = [(str(key), bytes(length)) for key in range(2 * MIB // length)]
                for first in range(0, len(items), batch):
                    if batch == 1:
                        cache.put(*items[first])
                    else:
                        cache.put_many(items[first : first + batch])
                self.assertEqual(len(cache), len(items) + 1)
                self.assertEqual(self.grid.region(f"dict/{name}").info.address, address)
                self.grid.drop_region(f"dict/{name}")

    def test_put_many_names_a_value_that_is_too_long(self) -> None:
        self.open(server='max_message = "256KiB"')
        pages = self.grid.dict("pages")
        for length in 255 * 1024, 300000, MIB + 1:
            with self.assertRaisesRegex(mcomp.InvalidArgument, "key .big.: a value of"):
                pages.put_many({"small": bytes(5000), "big": bytes(length)})

    def test_dictionary_grows_and_cache_evicts(self) -> None:
        """Without migration, the client extends the region itself."""
        self.open(nodes=1, migration="off")
        one, cache = self.grid.dict("one", MIB), self.grid.cache("cache", MIB)
        cache["first"] = "x" * 1000
        for number in range(3000):  # enough to overflow every block, for any hash values
            cache[str(number)] = "x" * 1000
        self.assertNotIn("first", cache)
        self.assertIn("2999", cache)
        self.grid.drop_region("dict/cache")  # the cache's region may block the dictionary's growth
        for number in range(2500):
            one[str(number)] = "x" * 1000
        self.assertEqual(set(one), set(map(str, range(2500))))
        # grows by half each time: 16, 24, 36, 54 blocks
        self.assertEqual(self.grid.region("dict/one").info.length, 54 * 65536)
        with self.assertRaisesRegex(mcomp.ResourceExhausted, "one is full"):
            for number in range(5000):
                one[f"more {number}"] = "x" * 1000
        self.assertIn("2499", one)

    def test_does_not_grow_onto_the_next_node(self) -> None:
        """A dictionary stays on its node, even if its region was created without a node and the next node has free
        space."""
        self.open(migration="off")
        reason = "on another node"
        self.real.mcomp("region", "create", "dict/one", 3 * MIB)
        one = self.grid.dict("one")
        with self.assertRaisesRegex(mcomp.ResourceExhausted, "one is full"):
            for number in range(20000):
                one[str(number)] = "x" * 4000
        self.assertEqual(one["0"], "x" * 4000)
        self.real.mcomp("region", "create", "jobs/one", MIB)
        self.grid.jobs("one").put("x")
        for name in ("dict/one", "jobs/one"):
            self.assertIn(reason.encode(), self.real.mcomp("region", "grow", name, 9 * MIB, check=False).stderr)
            self.assertRaisesRegex(mcomp.ResourceExhausted, reason, self.grid.grow_region, name, 9 * MIB)

    def test_is_relocated_when_loaded_into_a_different_grid_shape(self) -> None:
        """Follows the manual's procedure for loading data into a grid of a different shape."""
        self.open(segment_size=4 * MIB)
        old, values = self.real, {str(number): number for number in range(100)}
        self.grid.dict("one", 2 * MIB).update(values)
        # at this address it would span two nodes of the new grid
        self.assertEqual(self.grid.region("dict/one").info.address, 4 * MIB)
        old.mcomp("save", 0, "all", old.path("whole"))
        self.open(nodes=3, segment_size=5 * MIB)
        self.real.mcomp("load", old.path("whole"), 0)
        self.assertEqual(dict(self.grid.dict("one").items()), values)

    def test_dropped_dictionary_is_recreated_empty(self) -> None:
        self.open()
        one = self.grid.dict("one")
        one["ana"] = 1
        self.grid.drop_region("dict/one")
        self.assertEqual(one.get("ana"), None)
        one["bo"] = 2
        self.assertEqual(dict(one.items()), {"bo": 2})

    def test_writes_follow_a_moved_dictionary(self) -> None:
        """Another client drops, replaces or grows the region. A client that missed this would retry until its
        timeout."""
        self.open()
        one, other = self.grid.dict("one"), self.grid.dict("one", "1MiB")
        for change in (
            lambda: self.grid.drop_region("dict/one"),
            lambda: (self.grid.drop_region("dict/one"), other.get("ana")),
            lambda: self.grid.grow_region("dict/one", 2 * len(self.grid.region("dict/one"))),
        ):
            other["ana"] = one["ana"] = 1
            change()
            self.assertTrue(one.put("bo", 2))
            self.assertEqual(one.add("bo"), 3)
            self.assertEqual(other["bo"], 3)

    def test_concurrent_open(self) -> None:
        self.open()

        def count(_: int) -> int:
            with mcomp.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                visits = grid.dict("visits")
                sums = [visits.add("n") for _ in range(100)]
                return max(sums)

        with ThreadPoolExecutor(8) as pool:
            self.assertEqual(max(pool.map(count, range(8))), 800)
        self.assertEqual(len(self.grid.regions()), 1)

    def test_scan_misses_nothing_during_growth(self) -> None:
        self.open(nodes=1)
        one = self.grid.dict("one", 6 * MIB)
        always = {f"always {number}": number for number in range(300)}
        one.update(always)

        def fill(part: int) -> None:
            for number in range(1000):
                one[f"{part} {number}"] = "x" * 1000

        with ThreadPoolExecutor(4) as pool:
            filling = [pool.submit(fill, part) for part in range(4)]
            while not all(part.done() for part in filling):
                seen = list(one.items())
                self.assertEqual(len(seen), len({key for key, _ in seen}))
                self.assertLessEqual(always.items(), {key: value for key, value in seen if value != "x" * 1000}.items())
            for part in filling:
                part.result()
        self.assertEqual(set(one), set(always) | {f"{part} {number}" for part in range(4) for number in range(1000)})

    def test_counter_is_exact_when_servers_are_killed(self) -> None:
        self.open(nodes=1)
        visits = self.grid.dict("visits")
        visits["n"] = 0

        def count(_: int) -> None:
            for _ in range(300):
                visits.add("n")

        with ThreadPoolExecutor(4) as pool:
            counting = [pool.submit(count, number) for number in range(4)]
            for part in range(1, 5):
                while visits["n"] < 200 * part:
                    pass
                self.real.kill(0)
                self.real.start(0)
            for one in counting:
                one.result()
        self.assertEqual(visits["n"], 1200)

    def test_survives_failover(self) -> None:
        with Pairs(nodes=3, segment_size=4 * MIB) as pairs, mcomp.Grid(pairs.config, timeout=PATIENCE_S) as grid:
            one = grid.dict("one")
            one["first"] = 1
            node = grid.region("dict/one").info.address // (4 * MIB)
            for number in range(3000):
                if number == 2000:
                    pairs.lose(node)
                one.add("n")
                one[str(number % 1500)] = "x" * 1000
            self.assertTrue(pairs.serves(node, second=True))
            self.assertEqual((one["n"], one["first"], len(set(one))), (3000, 1, 1502))
            pairs.start(node)
            pairs.wait_for_copies()
            pairs.assert_copies_are_equal()

    def test_snapshot_and_restore(self) -> None:
        self.open(snapd=True)
        one = self.grid.dict("one")
        then = {str(number): number for number in range(3000)}
        one.update(then)
        file = repeat_if_late(lambda: self.grid.take_snapshot(timeout=PATIENCE_S))
        one["later"] = 1
        self.grid.restore_snapshot(file, timeout=PATIENCE_S)
        self.assertEqual(dict(one.items()), then)
        one["later"] = 2
        self.assertEqual(one["later"], 2)

    def test_asyncio(self) -> None:
        self.open()

        async def run() -> None:
            async with aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                one, logins = grid.dict("one"), grid.limiter("logins", 3, per=1e6)
                self.assertEqual(sorted(await asyncio.gather(*(one.add("n") for _ in range(50)))), list(range(1, 51)))
                self.assertEqual([bool(await logins.allow("ana")) for _ in range(4)], [True, True, True, False])
                self.assertTrue(await one.put("ana", [1], expire=1e6, if_absent=True))
                self.assertFalse(await one.put("ana", [2], if_absent=True))
                self.assertEqual(
                    (await one.renew("ana"), await one.setdefault("bo", 3), await one.get("cy", 4), await one.count()),
                    ([1], 3, 4, 3),
                )
                self.assertEqual({key: value async for key, value in one.items()}, {"n": 50, "ana": [1], "bo": 3})
                self.assertEqual((await one.pop("bo"), await one.remove("bo")), (3, False))
                await one.clear()
                self.assertEqual(await one.count(), 0)

        asyncio.run(run())

    def test_limiters_with_two_periods_cannot_share_a_key(self) -> None:
        self.open(nodes=1)
        short, long = self.grid.limiter("logins", 5, per=1e5), self.grid.limiter("logins", 10, per=1e6)
        self.assertTrue(long.allow("ana") and short.allow("ana") and short.allow("ana") and long.allow("bo"))
        with self.assertRaisesRegex(mcomp.FailedPrecondition, "give each limiter its own name"):
            long.allow("ana")
        long.reset("ana")
        self.assertTrue(long.allow("ana"))

    def test_limiter_blocks_until_the_period_ends(self) -> None:
        self.open(nodes=1)
        logins = self.grid.limiter("logins", 3, per=1e6)
        self.assertEqual([logins.allow("ana", count)[:2] for count in (2, 2, 1)], [(True, 1), (False, 1), (True, 0)])
        self.assertGreater(logins.allow("ana").retry_after, 0.9e6)

        async def retry_after(**options: bool) -> float:
            async with aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                limiter = grid.limiter("logins", 3, per=1e6, **options)
                await limiter.allow(f"{options}", 3)
                return (await limiter.allow(f"{options}")).retry_after

        self.assertGreater(asyncio.run(retry_after()), 0.9e6)
        self.assertLess(asyncio.run(retry_after(strict=False)), 0.4e6)

    def test_default_placement_leaves_space_to_grow_without_migration(self) -> None:
        self.open(nodes=1, segment_size=64 * MIB, migration="off")
        for name in ("one", "two"):
            self.grid.dict(name)["x"] = 1
        one, two = (self.grid.region(f"dict/{name}").info for name in ("one", "two"))
        self.assertGreaterEqual(two.address, one.address + 4 * one.length)

    def test_manual_examples(self) -> None:
        self.open()
        namespace: dict[str, Any] = {}
        for block in re.findall(r"```python\n(.*?)```", PAGE.read_text(encoding="utf-8"), re.S):
            block = block.replace("mcomp.Grid()", f"mcomp.Grid({str(self.real.config)!r})")
            for line in block.splitlines() if "  # " in block else [block]:
                code, _, expected_repr = line.partition("  # ")
                if expected_repr:
                    self.assertEqual(repr(eval(code, namespace)), expected_repr, code)  # pylint: disable=eval-used
                else:
                    exec(code, namespace)  # pylint: disable=exec-used
        namespace["grid"].close()
