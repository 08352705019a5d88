# SPDX-License-Identifier: Apache-2.0
"""Open regions, arrays and watches while the grid changes. Calls keep working while the region exists. After that they
raise NotFound and change nothing."""

from __future__ import annotations

import asyncio
import itertools
import unittest
from collections.abc import Callable
from typing import Any

import support  # noqa: F401  finds the others  # pylint: disable=unused-import
from lib import grid as real
from lib.waiting import PATIENCE_S

import mcomp
import mcomp.aio

K = 1 << 20
GONE = "was dropped, or an older snapshot was restored"


class InterleaveHook(mcomp.Hook):
    """A hook that runs an action once, just before or after the `number`th call of an operation."""

    def __init__(self, operation: str, number: int, action: Callable[[], object], after: bool = False) -> None:
        self.operation, self.left, self.action, self.after = operation, number, action, after
        self.found: object = None  # the action's return value

    def call_started(self, call: mcomp.CallInfo) -> None:
        if not self.after:
            self.count(call)

    def call_ended(self, call: mcomp.CallInfo) -> None:
        if self.after:
            self.count(call)

    def count(self, call: mcomp.CallInfo) -> None:
        if call.operation == self.operation:
            self.left -= 1
            if self.left == 0:
                self.found = self.action()


class DroppedRegions(unittest.TestCase):
    def setUp(self) -> None:
        self.real = self.enterContext(real.Grid(nodes=2, snapd=True))
        # `other` plays a second client
        self.grid, self.other = (self.enterContext(mcomp.Grid(self.real.config, timeout=PATIENCE_S)) for _ in range(2))

    def create_region(self, grid: mcomp.Grid, name: str) -> mcomp.Region:
        """Creates a region that spans both nodes."""
        region = grid.create_region(name, K + 8192)
        region.write(0, name.encode())
        return region

    def check_dropped(self, region: mcomp.Region, array: mcomp.GridArray, successor: bytes) -> None:
        """Checks that every use of the region fails, and that its bytes still hold the new owner's data."""
        address, fenced = region.info.address, self.grid.transaction().fence(region).write(region.info.address, b"lost")
        uses: list[Callable[[], object]] = [
            lambda: region.write(K - 4, b"on both nodes"),
            lambda: region.read(0, 8),
            lambda: next(region.watch(K, 8)),
            array[3:90].read,
            lambda: array.__setitem__(slice(0, 9), 7),
            lambda: array[K + 5],
            lambda: array[3:90].__setitem__(0, 7),
            lambda: region.fetch_add(8, 1),
            lambda: region.compare_and_swap(8, 0, 1),
            lambda: region.wait(8, 1),
            region.transaction().write(8, b"lost").commit,
            region.transaction().compare(8, 0).write(K, b"lost").add(K + 8, 1).commit,
        ]
        for use in uses:
            self.assertRaisesRegex(mcomp.NotFound, GONE, use)
        self.assertRaises(mcomp.CompareFailed, fenced.commit)
        self.assertEqual(self.grid.read(address, K + 8192).rstrip(b"\0"), successor)

    def test_dropped_restarted_and_restored(self) -> None:
        self.create_region(self.other, "prices")
        self.real.mcomp("snapshot", "now")
        self.other.drop_region("prices")
        jobs = self.create_region(self.grid, "jobs")
        array = jobs.array()
        array[100:200] = 5
        watch = jobs.watch(0, 8)
        self.assertEqual(next(watch).kind.value, "begin")
        self.other.drop_region("jobs")
        with self.assertRaisesRegex(mcomp.NotFound, GONE):
            for _ in watch:  # the watch may first report the zeroing
                pass
        self.create_region(self.other, "users")
        self.check_dropped(jobs, array, b"users")
        users = self.grid.region("users")
        array = users.array()
        for node in range(2):
            self.real.kill(node)
            self.real.restart(node)
        users.write(0, b"Users")  # the region survived the restart
        array[0] = ord("u")
        self.assertEqual(users.read(0, 5), b"users")
        self.grid.transaction().fence(users).write(users.address(), b"users").commit()
        self.real.mcomp("snapshot", "restore", "newest", "--yes")
        self.check_dropped(users, array, b"prices")

    def test_restored_with_the_region(self) -> None:
        jobs = self.create_region(self.grid, "jobs")
        array, watch = jobs.array(), jobs.watch(0, 8)
        self.assertEqual(next(watch).kind.value, "begin")
        self.real.mcomp("snapshot", "now")
        jobs.write(0, b"lost")
        self.assertEqual(next(watch).after, b"lost")
        self.real.mcomp("snapshot", "restore", "newest", "--yes")
        kinds: dict[str, mcomp.Change] = {}
        while "bytes" not in kinds:
            change = next(watch)
            kinds[change.kind.value] = change
        self.assertEqual((kinds["bytes"].after, jobs.read(0, 4), array[0]), (b"jobs", b"jobs", ord("j")))

    def test_shorter_in_the_snapshot(self) -> None:
        jobs = self.grid.create_region("jobs", 4096)
        self.real.mcomp("snapshot", "now")
        self.grid.grow_region("jobs", 8192)
        jobs.refresh()
        jobs.write(4096, b"lost")
        self.real.mcomp("snapshot", "restore", "newest", "--yes")
        users = self.other.create_region("users", 4096)
        uses: list[Callable[[], object]] = [
            lambda: jobs.write(4096, b"lost"),
            lambda: jobs.read(4096, 1),
            lambda: jobs.fetch_add(4096, 1),
        ]
        for use in uses:
            self.assertRaisesRegex(mcomp.OutOfRange, "region jobs, which has 4096 bytes", use)
        self.assertEqual(
            (users.info.address, users.read(), jobs.fetch_add(4088, 1)), (jobs.info.address + 4096, bytes(4096), 0)
        )

    def test_retries_when_another_call_has_revalidated(self) -> None:
        """A transaction rejected for a stale epoch is retried, even if another thread saw the new epoch first."""
        hook = InterleaveHook("fetch_add", 2, lambda: jobs.read(0, 1), after=True)
        with mcomp.Grid(self.real.config, timeout=PATIENCE_S, hooks=[hook]) as grid:
            jobs = grid.create_region("jobs", 8, node=0)
            jobs.fetch_add(0, 7)
            self.other.create_region("users", 8, node=0)
            self.assertEqual((jobs.fetch_add(0, 1), hook.found), (7, b"\7"))

    def test_with_asyncio(self) -> None:
        async def use() -> None:
            async with mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                jobs = await grid.create_region("jobs", 100)
                await jobs.write(0, b"mine")
                await asyncio.to_thread(self.other.drop_region, "jobs")
                await asyncio.to_thread(self.create_region, self.other, "users")
                for call in jobs.write(0, b"lost"), jobs.read(0, 4), jobs.watch().__anext__():
                    with self.assertRaisesRegex(mcomp.NotFound, GONE):
                        await call
                self.assertEqual(await grid.read(jobs.info.address, 5), b"users")

        asyncio.run(use())


class ReplacedWhileOpened(unittest.TestCase):
    """The region of a dictionary, queue or log is dropped after the client has looked it up, and another region gets
    its bytes."""

    USES: dict[str, Callable[[Any], Any]] = {
        "dict/one": lambda grid: grid.dict("one", K).put("key", 1),
        "jobs/one": lambda grid: grid.jobs("one", K).put(1),
        "log/one": lambda grid: grid.log("one", K).append(1),
    }

    def setUp(self) -> None:
        self.real = self.enterContext(real.Grid(segment_size=8 * K))
        self.other = self.enterContext(mcomp.Grid(self.real.config, timeout=PATIENCE_S, strict_names=False))

    def blocking(self, use: Callable[[Any], Any], hook: InterleaveHook) -> None:
        with mcomp.Grid(self.real.config, timeout=PATIENCE_S, hooks=[hook]) as grid:
            use(grid)

    def with_asyncio(self, use: Callable[[Any], Any], hook: InterleaveHook) -> None:
        async def main() -> None:
            async with mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S, hooks=[hook]) as grid:
                await use(grid)

        asyncio.run(main())

    def replace(self, name: str, successor: str) -> int:
        self.other.drop_region(name)
        return self.other.create_region(successor, K, node=0).address()

    def test_structure_is_not_created_in_the_other_region(self) -> None:
        """The first OpenPart request checks for the structure, and the second creates it."""
        for (name, use), run, request_number in itertools.product(
            self.USES.items(), (self.blocking, self.with_asyncio), (1, 2)
        ):
            with self.subTest(name, run=run.__name__, request_number=request_number):
                for info in self.other.regions():
                    self.other.drop_region(info.name)
                address = self.other.create_region(name, K, node=0).address()
                hook = InterleaveHook("open_part", request_number, lambda name=name: self.replace(name, "data"))
                run(use, hook)
                self.assertEqual(hook.found, address)
                self.assertEqual(self.other.region("data").read().count(0), K)
                self.assertEqual(self.other.region(name).read(0, 5), b"mcomp")

    def test_another_dictionary_is_not_mistaken_for_it(self) -> None:
        def replace() -> int:
            address = self.replace("dict/one", "dict/two")
            self.other.dict("two")["other"] = 2
            return address

        for run in self.blocking, self.with_asyncio:
            with self.subTest(run.__name__):
                for info in self.other.regions():
                    self.other.drop_region(info.name)
                address, hook = (
                    self.other.create_region("dict/one", K, node=0).address(),
                    InterleaveHook("open_part", 1, replace),
                )
                run(self.USES["dict/one"], hook)
                self.assertEqual(
                    (hook.found, dict(self.other.dict("one")), dict(self.other.dict("two"))),
                    (address, {"key": 1}, {"other": 2}),
                )


if __name__ == "__main__":
    unittest.main()
