# SPDX-License-Identifier: Apache-2.0
"""Rights by name, quotas, and colons in names."""

import asyncio
import os
import struct
import unittest
from unittest import mock

import support  # noqa: F401
from lib.grid import Grid
from lib.names import NamesGrid
from lib.waiting import PATIENCE_S, wait_until
import mcomp
import mcomp.aio
from mcomp._data import regions

MIB = 1 << 20
USERS = {
    "shop": 'names = "shop:*"  read_names = "prices*"  quota = "24MiB"',
    "viewer": 'read_names = "shop:*"',
    "small": 'names = "small:*"  quota = "64KiB"  max_names = 2',
}
OPTIONS = {"timeout": PATIENCE_S, "connect_timeout": PATIENCE_S}


def setUpModule():
    # A grid with TLS puts its administrator's certificate into the environment.
    unittest.enterModuleContext(mock.patch.dict(os.environ))


class Case(unittest.TestCase):
    def open_as(self, user):
        with self.real.acting_as(user):
            return self.enterContext(mcomp.Grid(self.real.config, **OPTIONS))


class LongNames(unittest.TestCase):
    def test_listing_follows_a_structure_that_moves(self):
        real = self.enterContext(Grid(nodes=1, segment_size="32MiB"))
        grid = self.enterContext(mcomp.Grid(real.config, **OPTIONS))
        name, list_regions = "é" * 60, regions.list_regions
        grid.dict(name)["k"] = 1
        [before] = grid.regions()
        grid.create_region("obstacle", 4096, at=before.address + before.length)

        def list_and_move(config):
            patch.stop()
            listed = yield from list_regions(config)
            real.mcomp("region", "grow", before.name, 2 * before.length)
            wait_until(lambda: name.encode() not in real.mcomp("read", before.address, 4096).stdout, what="the move")
            return listed

        patch = mock.patch.object(regions, "list_regions", list_and_move)
        patch.start()
        self.addCleanup(patch.stop)
        self.assertIn(f"dict/{name}", [region.name for region in grid.regions()])


class Rights(Case):
    def setUp(self):
        self.real = self.enterContext(NamesGrid(USERS, nodes=2))
        self.shop, self.viewer = self.open_as("shop"), self.open_as("viewer")

    def test_structures_on_a_grid_without_a_directory(self):
        shop, viewer = self.shop, self.viewer
        self.assertEqual(viewer.regions(), [])
        self.assertRaises(mcomp.NotFound, shop.region, "shop:cart")
        self.assertRaisesRegex(mcomp.PermissionDenied, "names", viewer.region, "payroll")
        cart, orders, events = shop.dict("shop:cart", nodes=2), shop.jobs("shop:orders"), shop.log("shop:events")
        cart.put_many({f"key {number}": number for number in range(100)})
        shop.cache("shop:pages")["/"] = "x" * 10000
        self.assertTrue(shop.limiter("shop:logins", 5, per=3600).allow("ana"))
        orders.put("first")
        job = orders.take()
        shop.transaction().put(cart, "sold", 1).append(events, "sold").done(job).commit()
        self.assertEqual((len(viewer.dict("shop:cart")), viewer.dict("shop:cart")["sold"]), (101, 1))
        self.assertEqual([entry.data for entry in viewer.log("shop:events").read(wait=0)], ["sold"])
        self.assertRaises(mcomp.PermissionDenied, viewer.dict("shop:cart").put, "sold", 2)
        self.assertRaises(mcomp.PermissionDenied, viewer.jobs("shop:orders").take)
        self.assertRaises(mcomp.PermissionDenied, viewer.drop_region, "dict/shop:cart")
        before = shop.region("log/shop:events").info
        self.assertEqual(len(shop.grow_region("log/shop:events", 4 * before.length)), 4 * before.length)
        events.append("grown")
        cart.clear()
        shop.drop_region("dict/shop:cart")
        self.assertEqual(
            {info.name for info in viewer.regions()},
            {"dict/shop:pages", "dict/shop:logins", "jobs/shop:orders", "log/shop:events"},
        )
        cart["again"] = 1
        self.assertEqual(viewer.dict("shop:cart").copy(), {"again": 1})

    def test_regions_arrays_and_locks(self):
        shop, viewer = self.shop, self.viewer
        table = shop.create_region("shop:table", shape=(100, 4), dtype="<f8", node=0)
        table.array()[3] = 1.5
        self.assertEqual(
            viewer.create_region("shop:table", shape=(100, 4), dtype="<f8", exist_ok=True).array()[3].sum(), 6
        )
        self.assertRaises(mcomp.AlreadyExists, shop.create_region, "shop:table", 8)
        self.assertRaises(mcomp.PermissionDenied, shop.create_region, "shop:raw", 8, at=MIB)
        self.assertEqual(shop.grow_region("shop:table", 6400).info.shape, (200, 4))
        watch = self.enterContext(viewer.region("shop:table").watch(0, 8))
        self.assertIs(watch.next(timeout=PATIENCE_S).kind, mcomp.ChangeKind.BEGIN)
        total = shop.create_region("shop:total", 8, node=1)
        with shop.lock("shop:billing", name="ana", lease=30) as lock:
            self.assertEqual(viewer.watch_lock("shop:billing").holders[0].name, "ana")
            self.assertRaises(mcomp.PermissionDenied, viewer.lock, "shop:billing")
            shop.transaction().fence(lock).fence(table).fence(total).write(table.address(), 7).add(
                total.address(), 1
            ).commit()
        while (change := watch.next(timeout=PATIENCE_S)).kind is not mcomp.ChangeKind.BYTES:
            pass
        self.assertEqual(change.after[0], 7)
        shop.drop_region("shop:table")
        self.assertRaises(mcomp.NotFound, table.read)

    def test_hidden_names_are_not_reported_as_missing(self):
        root, shop = self.open_as("root"), self.shop
        root.dict("payroll")["ana"] = root.dict("prices")["apples"] = 3
        self.assertEqual(shop.dict("prices")["apples"], 3)
        self.assertEqual([info.name for info in shop.regions()], ["dict/prices"])
        for name in "payroll", "missing":
            for call in (
                lambda: shop.region(f"dict/{name}"),
                lambda: shop.drop_region(f"dict/{name}"),
                lambda: shop.grow_region(f"dict/{name}", 9 * MIB),
                lambda: shop.dict(name).get("ana"),
                lambda: shop.lock(name),
                lambda: shop.lock(f"{name}+4096"),
                lambda: shop.create_region(name, 8),
            ):
                self.assertRaisesRegex(mcomp.PermissionDenied, "names", call)
        with self.assertRaises(mcomp.NotFound) as missing:
            shop.region("prices/payroll")
        self.assertNotIn("dict/payroll", str(missing.exception))

    def test_quota_errors_are_not_retried(self):
        small = self.open_as("small")
        small.create_region("small:a", 4096)
        self.assertRaisesRegex(mcomp.ResourceExhausted, "user small .*`quota`", small.create_region, "small:b", MIB)
        self.assertRaisesRegex(mcomp.ResourceExhausted, "user small .*`quota`", small.grow_region, "small:a", MIB)
        self.assertRaisesRegex(mcomp.ResourceExhausted, "user small .*`quota`", small.dict("small:d").put, "key", 1)
        small.create_region("small:b", 8)
        self.assertRaisesRegex(mcomp.ResourceExhausted, "user small .*`max_names`", small.find_lock, "small:c")

    def test_refused_dictionaries(self):
        root, shop = self.open_as("root"), self.shop
        self.assertRaisesRegex(
            mcomp.ResourceExhausted, "`quota`", shop.dict("shop:wide", nodes=2, size=32 * MIB).get, "key"
        )
        self.assertEqual(shop.regions(), [])
        self.assertRaisesRegex(mcomp.PermissionDenied, "must create it first", shop.dict("prices").get, "key")
        self.assertRaisesRegex(mcomp.PermissionDenied, r"in names \(or in read_names", shop.dict("payroll").get, "key")
        root.create_region("filler", 16 * MIB, node=0)
        self.assertRaisesRegex(
            mcomp.ResourceExhausted, "is incomplete.*dict/wide", root.dict("wide", nodes=2, size=40 * MIB).get, "key"
        )

    def test_a_region_whose_pattern_was_removed_is_not_reported_as_dropped(self):
        self.shop.create_region("shop:g", 64)
        region = self.shop.region("shop:g")
        self.real.set_users({**USERS, "shop": 'names = "other:*"  quota = "1MiB"'})
        for call in (lambda: region.read(0, 1), lambda: region.write(0, b"x"), lambda: region.fetch_add(0, 1)):
            self.assertRaisesRegex(mcomp.PermissionDenied, "names", call)

    def test_asyncio(self):
        async def main():
            with self.real.acting_as("shop"):
                grid = mcomp.aio.Grid(self.real.config, **OPTIONS)
            async with grid:
                await asyncio.gather(*(grid.dict("shop:cart").add("apples") for _ in range(5)))
                self.assertEqual(await grid.dict("shop:cart").get("apples"), 5)
                regions = await asyncio.gather(
                    *(grid.create_region("shop:bytes", 100, exist_ok=True) for _ in range(5))
                )
                self.assertEqual(len({region.info for region in regions}), 1)
                self.assertEqual(len(await grid.grow_region("shop:bytes", 200)), 200)
                async with grid.lock("shop:lock"):
                    await grid.drop_region("shop:bytes")
                with self.assertRaises(mcomp.NotFound):
                    await grid.region("shop:bytes")
                with self.assertRaises(mcomp.PermissionDenied):
                    await grid.region("payroll")

        asyncio.run(main())


class Ranges(Case):
    def setUp(self):
        self.real = self.enterContext(NamesGrid({"old": 'read = "all"  write = "0..24MiB"'}))

    def test_memory_that_another_user_can_access_is_refused(self):
        root = self.open_as("root")
        self.assertRaisesRegex(mcomp.ResourceExhausted, "another user", root.create_region, "large", 16 * MIB)


class WithoutTls(unittest.TestCase):
    def setUp(self):
        self.real = self.enterContext(Grid(nodes=3, segment_size="8MiB", tls=False))
        self.grid = self.enterContext(mcomp.Grid(self.real.config, **OPTIONS))

    def test_colons(self):
        grid = self.enterContext(mcomp.Grid(self.real.config, strict_names=False, **OPTIONS))
        for number in range(4):
            grid.dict(f"tenant:{number}")["key"] = number
            self.assertEqual(grid.dict(f"tenant.-{number}")["key"], number)
            node = grid.region(f"dict/tenant:{number}").info.address // (8 * MIB)
            grid.drop_region(f"dict/tenant.-{number}")
            self.real.mcomp("dict", "put", f"tenant:{number}", "key", "1")
            self.assertEqual(grid.region(f"dict/tenant.-{number}").info.address // (8 * MIB), node)
        self.assertEqual({info.name for info in grid.regions()}, {f"dict/tenant:{number}" for number in range(4)})
        self.assertRaisesRegex(mcomp.InvalidArgument, "255 bytes", grid.create_region, "a" * 255 + ":", 8)
        self.assertRaises(mcomp.InvalidArgument, grid.dict, "a" * 54 + ":", nodes=2)

    def test_the_suspect_flag_is_kept(self):
        grid = self.enterContext(mcomp.Grid(self.real.config, protect_structures=False, **OPTIONS))
        flags_at = grid.config.size - 4096 - 256 * (grid.create_region("doubtful", 100).info.place + 1) + 12
        grid.write(flags_at, struct.pack("<I", 16 | 4))
        grid.transaction().fence(grid.grow_region("doubtful", 200)).commit()
        self.assertEqual(grid.read(flags_at, 4), struct.pack("<I", 16 | 4))


if __name__ == "__main__":
    unittest.main()
