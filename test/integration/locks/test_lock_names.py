#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Named locks in the lock table: they leave no trace, still behave as regions, and follow the rights by name."""

from __future__ import annotations

import contextlib
import json
import os
import random
import unittest

from lib import case
from lib.grid import Grid
from lib.lock_holder import LockHolder
from lib.names import NamesGrid
from lib.python_client import mcomp
from lib.waiting import PATIENCE_S, wait_until
from lib.wire import Connection

K = 1 << 20
CELLS = 512  # in the lock table of a node of this size
BY_NAME = K - 1


def use_names(client: mcomp.Grid, prefix: str, count: int) -> None:
    for number in range(count):
        client.lock(f"{prefix}{number}").release()


def list_names(client: mcomp.Grid) -> list[str]:
    return sorted(info.name for info in client.regions())


def hold_all(client: mcomp.Grid, prefix: str) -> list[mcomp.Lock]:
    """Takes locks until one is refused."""
    held = []
    with contextlib.suppress(mcomp.FailedPrecondition):
        for number in range(CELLS):
            held.append(client.lock(f"{prefix}{number}", lease=30))
    return held


class LockNamesCase(unittest.TestCase):
    def connect(self, grid: Grid) -> mcomp.Grid:
        return self.enterContext(mcomp.Grid(grid.config, timeout=PATIENCE_S))

    def check_use_as_regions(self, client: mcomp.Grid) -> None:
        """Does what programs did when each named lock was a region."""
        locks = {name: client.lock(f"shop:{name}", lease=30) for name in ("created", "dropped", "opened")}
        self.assertEqual(
            {info.name: (info.address, info.length) for info in client.regions()},
            {f"shop:{name}": (lock.address, 64) for name, lock in locks.items()},
        )
        self.assertRaises(mcomp.TimedOut, client.lock_at, locks["opened"].address, wait=False)
        region = client.region("shop:opened")
        region.write(8, b"note")
        self.assertEqual(region.read(0, 12), locks["opened"].guarded[1] + b"note")
        self.assertRaises(mcomp.AlreadyExists, client.create_region, "shop:created", 4096)
        for name in ("created", "opened"):
            self.assertEqual(client.find_lock(f"shop:{name}"), locks[name].address)
            self.assertRaises(mcomp.TimedOut, client.lock, f"shop:{name}", wait=False)
            client.transaction().fence(locks[name]).commit()
        for name, lock in locks.items():
            client.drop_region(f"shop:{name}")
            self.assertRaises(mcomp.CompareFailed, client.transaction().fence(lock).commit)
            self.assertRaises(mcomp.NotFound, client.region, f"shop:{name}")
            lock.release()
        self.assertEqual(list_names(client), [])


class Table(LockNamesCase):
    def setUp(self) -> None:
        self.grid = self.enterContext(Grid())
        self.client = self.connect(self.grid)

    def check_no_trace(self, count: int) -> None:
        def read_state() -> tuple[bytes, bytes]:
            return self.client.read(0, table.address), self.client.read(
                table.address + table.length, K - table.address - table.length
            )

        with self.client.lock("leader", lease=30) as leader, LockHolder(self.grid) as program:
            table = self.client.region("mcomp/locks").info
            before = read_state()
            self.assertEqual(program.call(f"names {count}"), "OK")
            self.grid.mcomp("lock", "once", "--", "true")
            for name, total in (("leader", 1), ("order:0", 0)):
                self.assertEqual(json.loads(self.grid.mcomp("--json", "lock", "list", name).stdout)["total"], total)
            self.assertEqual(read_state(), before)
            wait_until(lambda: list_names(self.client) == ["leader"], what="the last releases")
            self.client.transaction().fence(leader).commit()
            self.assertRaises(mcomp.NotFound, self.client.lock_at, leader.address)

    def test_names_leave_no_trace(self) -> None:
        self.check_no_trace(3 * CELLS)

    @case.only_in_full_runs
    def test_a_million_names(self) -> None:
        self.check_no_trace(1_000_000)

    def test_use_as_regions(self) -> None:
        self.check_use_as_regions(self.client)
        wait_until(lambda: self.grid.mcomp("region", "drop", "mcomp/locks", check=False).returncode == 0)
        self.client.create_region("first", 64, at=0, node=0)
        with self.client.lock("first") as lock:
            self.assertEqual(lock.address, 0)
        self.assertRegex(self.grid.mcomp("lock", "first", "--", "printenv", "MCOMP_FENCE").stdout, rb" 0(x0+)? ")

    def test_full_table(self) -> None:
        with self.client.lock("first", shared=True) as first:
            pass
        held = [self.client.lock(f"held:{number}", lease=30) for number in range(CELLS - 1)]
        self.assertRaises(mcomp.CompareFailed, self.client.transaction().fence(first).commit)
        self.assertRaisesRegex(mcomp.FailedPrecondition, "511 lock names in use", self.client.lock, "first")
        self.assertRaisesRegex(mcomp.FailedPrecondition, "in use", self.client.drop_region, "mcomp/locks")
        self.assertEqual(self.grid.mcomp("region", "drop", "mcomp/locks", check=False).stderr.count(b"node "), 1)
        held.pop().release()
        self.assertGreater(self.client.lock("first").number, first.number)

    def test_malformed_names_and_damage(self) -> None:
        rng, owner = random.Random(1), os.urandom(16)
        use_names(self.client, "a", 3)
        table = self.client.region("mcomp/locks")
        table.write(0, rng.randbytes(table.info.length))
        with self.client.lock("a1", lease=30), Connection(self.grid.port()) as node:
            self.assertRaises(mcomp.TimedOut, self.client.lock, "a1", wait=False)
            for ticket in range(1, 300):
                text = "".join(
                    rng.choices(["b", "b" * 31, "+", "8", "0x", "9" * 20, ":", ".-", "é", " "], k=rng.randrange(5))
                )
                response = node.call("take", address=BY_NAME, lock=text, owner=owner, ticket=ticket)
                self.assertIn(response["status"], ("OK", "INVALID_ARGUMENT"), text)
                released = node.call("release", address=BY_NAME, owner=owner, ticket=ticket)["release"]
                self.assertEqual(bool(released.get("held")), response["status"] == "OK", text)

    def test_stopped_node_is_reported(self) -> None:
        with mcomp.Grid(self.grid.config, timeout=0.2) as client:
            self.grid.kill()
            self.assertRaises((mcomp.Unavailable, mcomp.TimedOut), client.lock, "leader")


class Rights(LockNamesCase):
    def setUp(self) -> None:
        users = {
            "shop": 'names = "shop:*" quota = "all" max_names = 3',
            "blog": 'names = "blog:*" quota = "all" read_names = "shop:public"',
            "report": 'read_names = "shop:*"',
        }
        self.grid = self.enterContext(NamesGrid(users, segment_size=K))
        with self.grid.acting_as("shop"):
            self.shop = self.connect(self.grid)
        with self.grid.acting_as("blog"):
            self.blog = self.connect(self.grid)

    def test_use_as_regions(self) -> None:
        self.check_use_as_regions(self.shop)
        use_names(self.shop, "shop:", 4)
        for number in range(3):
            self.shop.region(f"shop:{number}")
        self.assertRaisesRegex(mcomp.Error, "max_names", self.shop.region, "shop:3")

    def test_users_are_separated(self) -> None:
        shop, blog = self.shop, self.blog
        self.assertEqual((blog.watch_lock("shop:public").total, list_names(shop)), (0, []))
        with shop.lock("shop:secret", lease=30) as secret, shop.lock("shop:public") as public:
            self.assertEqual((list_names(blog), blog.watch_lock("shop:public").total), (["shop:public"], 1))
            for place in ("shop:secret", "shop:unused", "shop:public"):
                self.assertRaises(mcomp.PermissionDenied, blog.lock, place)
            self.assertRaises(mcomp.PermissionDenied, blog.lock_at, public.address)
            for place in ("shop:secret", secret.address):
                self.assertRaises(mcomp.PermissionDenied, blog.watch_lock, place)
            self.assertRaises(mcomp.NotFound, blog.lock_at, secret.address)
            self.assertEqual(blog.read(secret.address, 64), bytes(64))
            self.assertRaises(mcomp.PermissionDenied, blog.read, secret.address, 65)
            self.assertRaises(mcomp.PermissionDenied, blog.write, secret.address, bytes(8))
            self.assertRaises(mcomp.CompareFailed, blog.transaction().fence(secret).commit)
            self.grid.kill()
            self.grid.start()
            shop.transaction().fence(secret).commit()

    def test_share_of_the_table(self) -> None:
        held = [self.blog.lock(f"blog:{number}", lease=30) for number in range(CELLS // 2)]
        self.assertRaisesRegex(mcomp.FailedPrecondition, "user has 256 lock names", self.blog.lock, "blog:more")
        use_names(self.shop, "shop:", CELLS)
        held.pop().release()
        use_names(self.blog, "blog:more", 3)

    def test_share_survives_a_restart(self) -> None:
        self.assertEqual(len(held := hold_all(self.blog, "blog:")), CELLS // 2)
        self.grid.kill()
        self.grid.start()
        held += hold_all(self.blog, "blog:more")
        self.assertLessEqual(len(self.blog.regions()), CELLS // 2)
        held.pop().release()
        wait_until(lambda: hold_all(self.blog, "blog:last"), what="the release")

    def test_others_cannot_fill_the_table(self) -> None:
        held = hold_all(self.blog, "blog:") + hold_all(self.connect(self.grid), "admin:")
        self.assertEqual(len(held), CELLS * 7 // 8 - 1)
        use_names(self.shop, "shop:", 100)
        self.assertEqual(len(hold_all(self.shop, "shop:held")), CELLS // 8 // 5)
        for number in range(3):
            self.shop.create_region(f"shop:region{number}", 64)

    def test_looking_at_locks_costs_their_owner_no_names(self) -> None:
        admin = self.connect(self.grid)
        with self.grid.acting_as("report"):
            report = self.connect(self.grid)
        use_names(self.shop, "shop:", 100)
        with self.shop.lock("shop:0", lease=30) as lock:
            self.assertEqual(report.region("shop:0").read(0, 8), lock.guarded[1])
        for info in report.regions():
            self.assertEqual(report.region(info.name).info, info)
        self.grid.mcomp("region", "show", "shop:0")
        with self.assertRaisesRegex(mcomp.FailedPrecondition, "60 locks of other users"):
            for info in admin.regions():
                admin.region(info.name)
        admin.drop_region("shop:0")
        for number in range(3):
            self.shop.create_region(f"shop:region{number}", 64)


if __name__ == "__main__":
    case.main()
