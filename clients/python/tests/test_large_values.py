# SPDX-License-Identifier: Apache-2.0
"""Values over 1 MiB, together with the features that store or move them. The shared scenarios cover the other languages."""

import random
import unittest
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import support  # noqa: F401
from lib import case, snapshots
from lib import grid as real
from lib.replicated import ReplicatedGrid
from lib.waiting import PATIENCE_S, wait_until

import mcomp

MIB = 1 << 20
LONGEST = random.Random(1).randbytes(4 * MIB - 4096)


class LargeValues(unittest.TestCase):
    def start(self, kind: Any = real.Grid, **options: Any) -> None:
        self.servers = self.enterContext(kind(**{"segment_size": "64MiB", **options}))
        self.grid = self.enterContext(mcomp.Grid(self.servers.config, timeout=PATIENCE_S))
        self.pages, self.queue = self.grid.dict("pages"), self.grid.jobs("pages")

    def restart(self, **options: str) -> None:
        self.servers.write_config(**options)
        self.servers.kill(0)
        self.servers.restart(0)

    def assert_same(self, found: Any, expected: Any) -> None:
        self.assertTrue(found == expected, "the values differ")  # without a diff of megabytes

    def test_long_and_short_jobs_keep_their_order(self) -> None:
        self.start()
        values = [b"first", LONGEST[:5000], b"third", LONGEST[:6000], b"fifth"]
        numbers = self.queue.put_many(values)
        self.assertEqual(numbers, sorted(numbers))
        self.assert_same([self.queue.take().data for _ in values], values)

    def test_every_call_returns_the_longest_value(self) -> None:
        self.start()
        items = {"k" * 1024: LONGEST, "other": LONGEST[::-1], "short": 1}
        self.pages.put_many(items)
        self.assert_same(dict(self.pages.items()), items)
        self.assert_same(self.pages.get_many(items), items)
        self.assert_same(self.pages.pop("k" * 1024), LONGEST)
        queue = self.grid.jobs("once", attempts=1)
        self.assert_same(queue.get(queue.put(LONGEST, key="k" * 256)).data, LONGEST)
        queue.take().retry(error="e" * 1000)
        self.assert_same([job.data for job in queue.failed()], [LONGEST])
        self.assertRaisesRegex(mcomp.InvalidArgument, "max_message.*4190208", queue.put, LONGEST + b"!")

    def test_cache(self) -> None:
        self.start()
        small, cache = self.grid.cache("small", "1MiB"), self.grid.cache("cache", "8MiB")
        small["kept"] = 1
        self.assertRaisesRegex(mcomp.FailedPrecondition, "half of its size", small.put, "k", LONGEST)
        self.assertEqual(dict(small), {"kept": 1})
        for key in "abcd":
            cache[key] = LONGEST
            self.assert_same(cache[key], LONGEST)

    def test_changed_settings_keep_the_value(self) -> None:
        self.start()
        self.pages["k"] = LONGEST
        self.restart(server='max_message = "2MiB"')
        self.assertRaisesRegex(mcomp.FailedPrecondition, "max_message.*use 4194304", self.pages.get, "k")
        with self.assertRaisesRegex(mcomp.InvalidArgument, "max_message.*the first 2 jobs were added"):
            self.queue.put_many([1, 2, bytes(2 * MIB - 1024)])
        self.restart()
        self.assert_same(self.pages["k"], LONGEST)

    def test_restore_by_name_and_files(self) -> None:
        self.start(snapd=True)
        self.servers.mcomp("dict", "put", "pages", "k", "--file", "-", stdin=b"\1" * 3 * MIB)
        self.queue.put(LONGEST)
        snapshots.take(self.servers)
        saved = self.servers.mcomp("dict", "save", "pages", "-").stdout
        self.pages.drop()
        self.queue.drop()
        self.servers.mcomp("dict", "load", "copy", "-", stdin=saved)
        for region in "dict/pages", "jobs/pages":
            self.servers.mcomp("snapshot", "restore", "newest", region, "--yes")
        self.assert_same([self.pages["k"], self.grid.dict("copy")["k"]], ["\1" * 3 * MIB] * 2)
        self.assert_same(self.queue.take().data, LONGEST)

    @case.only_in_full_runs
    def test_16_mib(self) -> None:
        self.start(segment_size="128MiB", server='max_message = "32MiB"')
        value = (LONGEST * 5)[: 16 * MIB]
        self.pages["k"] = value
        self.queue.put(value)
        self.assert_same([self.pages.pop("k"), self.queue.take().data], [value] * 2)
        self.assertRaisesRegex(mcomp.InvalidArgument, "16 MiB", self.pages.put, "k", value + b"!")

    @case.only_in_full_runs
    def test_kills_tear_no_value(self) -> None:
        self.start()
        self.pages["k"] = LONGEST
        values = [LONGEST, LONGEST[::-1]]
        with ThreadPoolExecutor(2) as pool:
            for _ in range(8):
                puts = [pool.submit(self.pages.put, "k", value) for value in values * 3]
                puts[0].result()
                self.restart()
                self.assertTrue(self.pages["k"] in values)
                self.assertTrue(all(put.result() for put in puts))

    @case.only_in_full_runs
    def test_split_failover_and_shrink(self) -> None:
        self.start(ReplicatedGrid)
        keys = [str(number) for number in range(17)]  # more than a node, or its replication ring, holds
        for key in keys:
            self.pages[key] = LONGEST[int(key) :]
        self.queue.put_many(range(5000))
        self.queue.clear()
        self.servers.wait_for_two_copies()
        self.servers.kill_process(0, 0)
        self.assertEqual(self.queue.counts(), (0, 0, 0, 0))
        for key in keys[2:]:
            self.assert_same(self.pages.pop(key), LONGEST[int(key) :])

        def has_shrunk() -> bool:
            self.servers.mcomp("region", "shrink", "dict/pages", check=False)
            return sum(region.length for region in self.grid.regions()) < 48 * MIB

        wait_until(has_shrunk)
        self.assert_same(dict(self.pages.items()), {"0": LONGEST, "1": LONGEST[1:]})


if __name__ == "__main__":
    case.main()
