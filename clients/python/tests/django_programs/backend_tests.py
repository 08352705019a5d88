# SPDX-License-Identifier: Apache-2.0
"""usage: backend_tests.py CONFIG

Runs Django's tests for all cache backends, and some of our own, on mcomp.django. test_django.py starts it."""

import asyncio
import importlib
import os
import sys
import time
import warnings
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import django
from django.conf import settings
from django.core.cache import CacheKeyWarning, cache, caches
from django.core.exceptions import ImproperlyConfigured
from django.test import SimpleTestCase, TestCase, override_settings
from django.test.runner import DiscoverRunner

from lib import grid as real
from lib.stalls import Late, repeat_if_stalled
from lib.waiting import PATIENCE_S, wait_until

import mcomp
from mcomp._client.cache_breaker import CacheBreaker
from mcomp._structures.dict_ops import Modification
from mcomp.django import GridCache

BACKEND = {
    "BACKEND": "mcomp.django.GridCache",
    "LOCATION": sys.argv[1],
    "TIMEOUT": 36000,
    "OPTIONS": {"timeout": PATIENCE_S},
}
settings.configure(
    INSTALLED_APPS=["cache"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3"}},
    SECRET_KEY="test",
    USE_TZ=False,
    DEFAULT_AUTO_FIELD="django.db.models.AutoField",
    CACHES={
        "default": BACKEND,
        "durable": {**BACKEND, "OPTIONS": {"timeout": PATIENCE_S, "name": "durable", "evict": False}},
    },
)
django.setup()
suite = importlib.import_module("cache.tests")


def tolerate_slow_machine(test):
    """Wraps a test that must make a call before a key expires. After a stall, it is repeated with longer timeouts and
    sleeps."""
    real_time, get_timeout = suite.time, GridCache.get_backend_timeout

    def attempt(self, factor):
        def stretched(*arguments):
            seconds = get_timeout(*arguments)
            return seconds and seconds * factor

        slow_time = mock.Mock(sleep=lambda seconds: real_time.sleep(seconds * factor))
        try:
            with (
                mock.patch.object(suite, "time", slow_time),
                mock.patch.object(GridCache, "get_backend_timeout", stretched),
            ):
                getattr(test, "__wrapped__", test)(self)
        except AssertionError as error:
            if not str(error).startswith(("False is not", "None != ")):  # these mean that a key is missing
                raise
            cache.clear()
            raise Late(f"a key has expired: {error}") from error

    return lambda self: repeat_if_stalled(self, 1, lambda factor: attempt(self, factor))


# Like Django's tests of Redis and memcached, this omits the two caches with MAX_ENTRIES, so the three tests of culling
# are skipped.
@override_settings(CACHES=suite.caches_setting_for_tests(base=BACKEND, exclude={"cull", "zero_cull"}))
class DjangoTests(suite.BaseCacheTests, TestCase):
    test_touch = tolerate_slow_machine(suite.BaseCacheTests.test_touch)
    test_forever_timeout = tolerate_slow_machine(suite.BaseCacheTests.test_forever_timeout)
    test_zero_timeout = tolerate_slow_machine(suite.BaseCacheTests.test_zero_timeout)


class OwnTests(SimpleTestCase):
    def tearDown(self):
        cache.clear()

    def test_incr_is_atomic_across_threads_and_forks(self):
        def count():
            with ThreadPoolExecutor(4) as pool:
                list(pool.map(lambda _: cache.incr("count"), range(200)))

        cache.set("count", 0)
        child = os.fork()
        if child == 0:
            try:
                count()
            finally:
                os._exit(0)
        count()
        os.waitpid(child, 0)
        self.assertEqual(cache.get("count"), 400)

    async def test_coroutines(self):
        await cache.aset_many({"count": 0, "other": None})
        await asyncio.gather(*(cache.aincr("count") for _ in range(20)), cache.adecr("count", 5))
        await cache.adelete_many(["other"])
        self.assertEqual(await cache.aget_many(["count", "other"]), {"count": 15})

    def test_long_keys_and_large_integers(self):
        items = {"k" * 2000 + "a": 1 << 70, "k" * 2000 + "b": -1}
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", CacheKeyWarning)
            cache.set_many(items)
            self.assertEqual(cache.get_many(items), items)

    def test_values_that_json_lacks(self):
        cache.set("a", {7: {1, 2}})
        self.assertEqual(cache.get("a"), {7: {1, 2}})

    def test_unix_time_as_timeout_changes_nothing(self):
        cache.set("a", 1)
        self.assertRaisesRegex(ValueError, "Unix time", cache.set, "a", 2, time.time() + 60)
        self.assertEqual(cache.get("a"), 1)

    def test_oversized_value_leaves_no_stale_one(self):
        large = b"x" * (4 << 20)
        cache.set_many({"a": 1, "b": 2})
        with self.assertLogs("mcomp", "WARNING"):
            cache.set("a", large)
            self.assertEqual(cache.set_many({"b": large, "c": 3}), ["b"])
        self.assertEqual(cache.get_many("abc"), {"c": 3})
        self.assertRaises(mcomp.InvalidArgument, caches["durable"].set, "a", large)

    def test_value_too_long_for_a_small_cache(self):
        small, large = (
            GridCache(sys.argv[1], {"OPTIONS": {"timeout": PATIENCE_S, "name": "small", "size": "1MiB"}}),
            b"x" * 900000,
        )
        small.set_many({"a": 1, "b": 2, "kept": 0})
        with self.assertLogs("mcomp", "WARNING"):
            small.set("a", large)
            self.assertEqual((small.add("new", large), small.add("kept", large)), (False, False))
            self.assertEqual(small.set_many({"b": large, "c": 3}), ["b"])
        self.assertEqual(small.get_many(["a", "b", "c", "new", "kept"]), {"c": 3, "kept": 0})
        caches["durable"].get("a")
        mismatched = GridCache(sys.argv[1], {"OPTIONS": {"timeout": PATIENCE_S, "name": "durable"}})
        self.assertRaisesRegex(mcomp.FailedPrecondition, "no cache", mismatched.add, "a", "text")

    def test_backends_of_all_requests_share_a_near_cache(self):
        def backend(**near_cache):
            return GridCache(sys.argv[1], {"OPTIONS": {"timeout": PATIENCE_S, "near_cache": near_cache}})

        first, second = backend(max_age=36000), backend(max_age=36000)
        cache.set_many({"list": [1], "count": 1})
        first.get_many(["list", "count", "new"])["list"].append(2)
        cache.set_many({"list": [3], "new": 3})
        second.incr("count")
        self.assertEqual((second.get("list"), first.get("count"), first.get_or_set("new", 4)), ([1], 2, 3))
        self.assertEqual((first.near_cache_stats().hits, cache.near_cache_stats()), (2, None))
        self.assertEqual(first.get("list", version=first.incr_version("list")), [3])
        second.clear()
        self.assertFalse(first.has_key("count"))
        for wrong in {}, {"max_age": -1}, {"max_age": 1, "size": 5}:
            self.assertRaises(ImproperlyConfigured, backend, **wrong)

    def test_settings_of_other_backends(self):
        other = GridCache([sys.argv[1]], {"OPTIONS": {"timeout": PATIENCE_S, "MAX_ENTRIES": 5, "CULL_FREQUENCY": 2}})
        other.set("key", 1, timeout=10**10)
        self.assertEqual(cache.get("key"), 1)
        self.assertRaises(ImproperlyConfigured, GridCache, ["mcomp://127.0.0.1:1", "mcomp://127.0.0.1:2"], {})

    def test_wrong_settings_are_refused_at_startup(self):
        for options in {"CLIENT_CLASS": "x"}, {"size": "lots"}, {"timeout": "3"}, {"name": "a\tb"}:
            self.assertRaises(ImproperlyConfigured, GridCache, sys.argv[1], {"OPTIONS": options})
        self.assertRaises(ImproperlyConfigured, GridCache, "redis://127.0.0.1:1", {})

    def test_an_ignored_outage_is_a_miss_and_leaves_no_outdated_value(self):
        servers = self.enterContext(real.Grid(nodes=1, segment_size="8MiB"))
        url = f"mcomp://127.0.0.1:{servers.port()}"
        ordinary = GridCache(url, {"OPTIONS": {"timeout": PATIENCE_S}})
        ordinary.set_many({"kept": 1, "set": 1, "deleted": 1}, None)
        servers.kill()
        lenient = GridCache(url, {"OPTIONS": {"IGNORE_EXCEPTIONS": True}})
        with self.assertLogs("mcomp"):
            self.assertEqual(lenient.get("kept", "miss"), "miss")
        with mock.patch.object(GridCache, "_entries", None):  # no further call tries the grid
            self.assertEqual((lenient.get_many(["kept"]), lenient.set_many({"set": 2})), ({}, ["set"]))
            self.assertFalse(lenient.add("new", 1) or lenient.delete("deleted") or lenient.touch("kept"))
            self.assertRaises(ValueError, lenient.incr, "kept")
        servers.start(0)
        wait_until(lambda: lenient.has_key("kept"))
        self.assertEqual(ordinary.get_many(["kept", "set", "deleted"]), {"kept": 1})

    def test_only_the_process_that_skipped_a_clear_repeats_it(self):
        breaker = CacheBreaker(mock.Mock)
        breaker.invalidate_later([None])
        with mock.patch("mcomp._client.cache_breaker.os", getpid=os.getppid):
            breaker._probe()
        breaker.entries().clear.assert_not_called()
        breaker._probe()
        breaker.entries().clear.assert_called_once()

    def test_contention_is_no_outage(self):
        def write_too_late(change, value, write=Modification.write):
            cache.set("number", 2.5)
            change.key_lock.deadline = 0
            return write(change, value)

        lenient = GridCache(sys.argv[1], {"OPTIONS": {"timeout": PATIENCE_S, "IGNORE_EXCEPTIONS": True}})
        lenient.set("number", 0.5)
        with mock.patch.object(Modification, "write", write_too_late):
            self.assertRaises(mcomp.Conflict, lenient.incr, "number", 1 << 70)
        self.assertEqual(lenient.get("number"), 2.5)

    def test_incr_of_other_numbers(self):
        for value, delta in (0.5, 1), (1, 0.5), (1 << 70, 1), ((1 << 63) - 1, 1), (1, 1 << 70):
            cache.set("number", value)
            self.assertEqual((cache.incr("number", delta), cache.get("number")), (value + delta,) * 2)
        cache.set("text", "a")
        self.assertRaises(TypeError, cache.incr, "text")
        self.assertRaises(ValueError, cache.incr, "missing", 1 << 70)


if __name__ == "__main__":
    sys.exit(DiscoverRunner(verbosity=1).run_tests(["__main__"]))
