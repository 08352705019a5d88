# SPDX-License-Identifier: Apache-2.0
"""Near caches, on a clock that only the tests advance. MCOMP_TEST_SEED selects other random operations."""

import asyncio
import contextlib
import itertools
import os
import pickle
import random
import threading
import tracemalloc
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import support  # noqa: F401
from test_pair import Helper

import mcomp
import mcomp.aio
from mcomp._data import near_cache
from mcomp._structures import cached_dicts
from mcomp._structures.transaction import StepsPlan
from lib.waiting import PATIENCE_S, wait_until

MAX_AGE = 10
KEYS = "abcd"


class NearCacheCase(unittest.TestCase):
    SERVERS = ""

    @classmethod
    def setUpClass(cls):
        cls.host = Helper("grid_host.py", cls.SERVERS)
        cls.addClassCleanup(cls.host.close)
        cls.enterClassContext(mock.patch.dict(os.environ, cls.host.info["environment"]))

    def setUp(self):
        self.now = 0
        self.enterContext(mock.patch.object(cached_dicts, "boot_time", lambda: self.now))
        self.grid, self.other = (self.enterContext(self.connect(mcomp.Grid)) for _ in range(2))
        self.own, self.foreign = self.grid.dict("near", "2MiB", nodes=2), self.other.dict("near", "2MiB", nodes=2)
        self.own.clear()
        self.view = self.grid.dict("near").cached(MAX_AGE)

    def connect(self, kind):
        return kind(self.host.info["config"], timeout=PATIENCE_S, retry_writes=True)

    @contextlib.contextmanager
    def after_response(self, action):
        """Calls action() when this thread's next successful request on keys is about to return."""
        run, pending = self.grid._run, {threading.get_ident(): action}

        def run_and_act(call, timeout):
            found = run(call, timeout)
            if call.operation.startswith("dict_") or isinstance(call.plan, StepsPlan):
                pending.pop(threading.get_ident(), lambda: None)()
            return found

        with mock.patch.object(self.grid, "_run", run_and_act):
            yield

    def check_forked_child(self, current):
        child = os.fork()
        if child == 0:
            try:
                os._exit(self.view.get_many(list(KEYS)) != current or self.view.stats().hits)
            finally:
                os._exit(1)
        self.assertEqual(os.waitpid(child, 0)[1], 0)

    def write_randomly(self, rng, grid, value):
        """Returns the keys that were written."""
        entries, key = grid.dict("near"), rng.choice(KEYS)
        if rng.random() < 0.05:
            entries.clear()
            return KEYS
        write = rng.choice(
            (
                lambda: entries.put(key, value),
                lambda: entries.put_many({key: value}),
                lambda: entries.put_many({key: f"{value:5000}"}),
                grid.transaction().put(entries, key, value).commit,
                lambda: entries.delete(key),
                lambda: entries.delete_many([key]),
            )
        )
        if grid is self.grid and rng.random() < 0.3:
            with self.after_response(mock.Mock(side_effect=mcomp.Unavailable("the response was lost"))):
                self.assertRaises(mcomp.Unavailable, write)
        else:
            write()
        return key

    def check_promise(self, events):
        """Checks the view after each random write. `events` has the grid and the function that replace some writes."""
        rng = random.Random(int(os.environ.get("MCOMP_TEST_SEED", "1")))
        pool, keys = self.enterContext(ThreadPoolExecutor(2)), list(KEYS)
        last_current = {key: {} for key in KEYS}  # when each value since the last own write was last current
        outdated = 0
        for step in range(150):
            self.now += rng.randrange(3)
            for key in KEYS:
                last_current[key][self.foreign.get(key)] = self.now
            if step in events:
                grid, event = events[step]
                written = event(grid)
            else:
                readers = [pool.submit(self.own.cached(0).get_many, keys) for _ in range(rng.choice((0, 0, 0, 2)))]
                grid = rng.choice((self.grid, self.other))
                written = self.write_randomly(rng, grid, step)
                for reader in readers:
                    reader.result()
            current = self.foreign.get_many(keys)
            if step % 70 == 0:
                self.check_forked_child(current)
            found = self.view.get_many(keys) if rng.randrange(2) else {key: self.view.get(key) for key in KEYS}
            for key in KEYS:
                if grid is self.grid and key in written:
                    last_current[key].clear()
                if found.get(key) != current.get(key):
                    outdated += 1
                    age = self.now - last_current[key].get(found.get(key), -MAX_AGE)
                    self.assertLess(age, MAX_AGE, f"step {step}, key {key}")
        self.assertGreater(outdated, 0)


class NearCache(NearCacheCase):
    SERVERS = '{"nodes": 2, "segment_size": "16MiB", "snapd": true}'

    def test_values_are_copies_and_hits_send_nothing(self):
        values = {"text": "é", "empty": b"", "zero": 0, "real": 0.5, "null": None, "list": [1], "long": "x" * 9000}
        self.foreign.put_many(values)
        self.view.get_many([*values, "absent"])["list"].append(2)
        with mock.patch.object(self.grid, "_run", None):
            self.view["list"].append(3)
            self.assertEqual({key: self.grid.dict("near").cached(1)[key] for key in values}, values)
            self.assertEqual(self.view.get("absent", 7), 7)
            self.assertEqual(("null" in self.view, "absent" in self.view), (True, False))
        self.assertEqual(self.view.stats()[:4], (11, 8, 0, 8))
        self.assertRaises(KeyError, lambda: self.view["absent"])
        self.assertRaises(TypeError, self.view.get, b"text")
        pickled = self.grid.dict("near", keys=bytes, serializer=pickle).cached(1)
        pickled[b"text"] = {1}
        pickled[b"text"].add(2)
        self.assertEqual((pickled[b"text"], pickle.loads(self.view["text"])), ({1}, {1}))
        self.assertEqual(pickle.loads(pickle.dumps(self.view.shared()))["list"], [1])
        self.grid.close()
        self.assertRaises(mcomp.Closed, self.view.get, "list")

    def test_age_and_expiry_count_from_the_request(self):
        for view, limit in (self.view, MAX_AGE), (self.own.cached(1e6), 36000):
            self.own.put("a", "old", expire=36000)
            start = self.now
            with self.after_response(lambda later=start + limit / 2: setattr(self, "now", later)):
                view.get("a")
            self.foreign["a"] = "new"
            self.assertEqual((view["a"], view.entry("a").value), ("old", "new"))
            self.now = start + limit
            self.assertEqual(view["a"], "new")

    def test_overtaken_response_is_not_cached(self):
        for read, write in itertools.product(
            (self.view.get, lambda key: self.view.get_many([key])), (self.own.clear, lambda: self.own.delete("a"))
        ):
            self.own["a"] = 1
            with self.after_response(write):
                read("a")
            self.assertNotIn("a", self.view)

    def test_other_ways_to_invalidate(self):
        for change in (
            self.other.transaction().remove(self.view, "a").commit,
            self.grid.transaction().remove(self.foreign, "a").commit,
            lambda: (self.foreign.clear(), self.view.invalidate("a")),
            lambda: (self.foreign.clear(), self.view.invalidate()),
            self.own.drop,
        ):
            self.own["a"] = 1
            self.assertIn("a", self.view)
            change()
            self.foreign.get("a")  # recreates a dropped dictionary with its options
            self.assertNotIn("a", self.view)

    def test_key_that_the_view_has_found_is_no_longer_missing(self):
        self.assertEqual(self.view.get_many(["a", "b"]), {})
        self.foreign.update(a=1, b=2)
        self.assertEqual((self.view.setdefault("a", 3), self.view["a"]), (1, 1))
        self.assertEqual(dict(self.view), {"a": 1, "b": 2})

    def test_memory_is_bounded(self):
        self.foreign.put_many({"huge": "x" * 200000, **{str(number): "x" * 100 for number in range(500)}})
        view = self.own.cached(1, max_bytes=200000)
        view.get("huge")
        tracemalloc.start()
        self.addCleanup(tracemalloc.stop)
        for first in range(0, 1000, 50):
            view.get_many(map(str, range(first, first + 50)))
        full, before = view.stats(), tracemalloc.get_traced_memory()[0]
        view.invalidate()
        self.assertLess(before - tracemalloc.get_traced_memory()[0], 200000)
        self.assertTrue(150000 < full.bytes <= 200000, full)
        self.assertEqual(full.entries + full.evictions, 1000)

    def test_view_outlives_its_discarded_cache(self):
        self.assertNotIn("a", self.view)
        for number in range(near_cache.CACHES_MAX):
            self.grid.dict(f"user{number}").cached(1)
        self.own["a"] = 1
        self.assertEqual((self.view["a"], self.view["a"], self.view.stats().hits), (1, 1, 1))
        self.assertEqual(len(self.grid._options.near_caches.by_region), near_cache.CACHES_MAX)

    def test_asyncio_keeps_the_order_of_calls(self):
        async def run():
            async with self.connect(mcomp.aio.Grid) as grid:
                plain = grid.dict("near")
                view = plain.cached(MAX_AGE)
                self.assertEqual((await view.get("a"), await view.get_many(["a"]), view.stats().hits), (None, {}, 1))
                for count in 1, 2, 5:
                    puts = (plain.put("a", number + 1) for number in range(count))
                    found = await asyncio.gather(*puts, view.get("a"), view.get_many(["a"]))
                    self.assertEqual(found[count:], [count, {"a": count}])
                self.assertEqual(await asyncio.gather(view.clear(), view.get("a")), [None, None])

        asyncio.run(run())

    def test_promise_holds_through_restores(self):
        self.own.put_many(dict.fromkeys(KEYS, "restored"))
        self.host.send_command(["mcomp", "snapshot", "now"])
        snapshot = wait_until(self.grid.snapshots)[0]

        def restore(grid):
            grid.restore_snapshot(snapshot)
            return KEYS

        self.check_promise({50: (self.grid, restore), 100: (self.other, restore)})


class Failover(NearCacheCase):
    SERVERS = '{"nodes": 3, "segment_size": "8MiB", "copies": 2}'

    def test_promise_holds_through_a_failover(self):
        node = self.own._entries.layout.part_for(b"a").address // self.grid.config.segment_size

        def kill_primary(_):
            self.host.send_command(["lose", node, "SIGKILL"])
            return ""

        self.check_promise({75: (self.other, kill_primary)})
        self.host.send_command(["return", node])
