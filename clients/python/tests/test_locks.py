# SPDX-License-Identifier: Apache-2.0
"""Locks on a real grid, with killed holders and killed servers."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import os
import subprocess
import sys
import threading
import unittest
import weakref

import support
from lib import grid as real
from lib.pairs import Cable
from lib.stalls import Late, StallMeter, repeat_if_stalled
from lib.waiting import PATIENCE_S, idle, wait_until

import mcomp

K = 1 << 16
WAITER_GAP_S = 0.2
HOLD = """
import sys, mcomp
lock = mcomp.Grid(sys.argv[1], timeout=240).election("leader", name="first", lease=30)
print(lock.number, flush=True)
sys.stdin.read()
"""


class Locks(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        cls.real = cls.enterClassContext(real.Grid(nodes=2, segment_size="64KiB"))

    def setUp(self) -> None:
        self.grid, self.other = (self.enterContext(mcomp.Grid(self.real.config, timeout=PATIENCE_S)) for _ in range(2))

    def assert_stays_held(self, name: str) -> None:
        gc.collect()
        self.assertRaises(mcomp.TimedOut, self.other.lock, name, timeout=0.05)

    def test_discarded_lock_stays_held_until_the_grid_is_closed(self) -> None:
        self.grid.election("kept", lease=30)
        self.grid.membership("kept members", lease=30)
        self.assert_stays_held("kept")
        self.assert_stays_held("kept members")
        self.grid.close()
        self.other.lock("kept").release()

    def test_discarded_lock_keeps_its_grid_and_its_callback(self) -> None:
        grid, lost = mcomp.Grid(self.real.config, timeout=PATIENCE_S), []
        ticket = grid.election("unassigned", lease=30, lost=lost.append)._ticket
        reference = weakref.ref(grid)
        del grid
        self.assert_stays_held("unassigned")
        ticket.locker.actions.append(lambda: ticket.locker._mark_lost(ticket))
        wait_until(lambda: lost)
        reference().close()

    def test_discarded_lock_stays_held_with_asyncio(self) -> None:
        async def main() -> None:
            async with mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                await grid.election("awaited", lease=30)
                await asyncio.sleep(0)
                self.assert_stays_held("awaited")

        asyncio.run(main())
        self.other.lock("awaited").release()

    def test_released_lock_is_not_retained(self) -> None:
        lock = self.grid.lock("released", lease=30)
        reference = weakref.ref(lock)
        lock.release()
        del lock
        self.assertIsNone(reference())

    def test_number_is_not_a_name(self) -> None:
        region = self.grid.create_region("stock", 4096)
        address = region.address(64)
        for take in self.grid.lock, self.grid.election, self.grid.membership:
            self.assertRaisesRegex(TypeError, "use lock_at", take, address)
        with self.grid.lock(str(address), lease=30):
            self.assertEqual(region.read(), bytes(4096))
        with self.grid.lock_at(address, lease=30):
            self.assertRaises(mcomp.TimedOut, self.other.lock, "stock+64", wait=False)

    def test_mutual_exclusion(self) -> None:
        place, count = self.grid.find_lock("counter.lock"), self.grid.create_region("counter", 8).address()

        def add(grid: mcomp.Grid) -> None:
            for _ in range(10):
                with grid.lock_at(place, lease=30) as lock:
                    seen = int.from_bytes(grid.read(count, 8), "little")
                    grid.transaction().fence(lock).write(count, seen + 1).commit()

        threads = [threading.Thread(target=add, args=(grid,), daemon=True) for grid in (self.grid, self.other) * 2]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        self.assertEqual(self.grid.fetch_add(count, 0), 40)

    def test_killed_holder_releases_the_lock(self) -> None:
        environment = {**os.environ, "PYTHONPATH": str(support.PACKAGE)}
        with subprocess.Popen(
            [sys.executable, "-c", HOLD, self.real.config],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env=environment,
        ) as holder:
            assert holder.stdout is not None
            number = int(holder.stdout.readline())
            state = self.grid.watch_lock("leader")
            self.assertEqual(
                ([one.name for one in state.holders], state.number, state.shared), (["first"], number, False)
            )
            with self.assertRaisesRegex(mcomp.TimedOut, "held by others"):
                self.grid.election("leader", wait=False)
            holder.kill()
        with self.grid.election("leader", name="second") as lock:
            self.assertGreater(lock.number, number)
            while [one.name for one in state.holders] != ["second"]:
                state = self.other.watch_lock("leader", seen=state)

    def test_lock_survives_server_restart(self) -> None:
        with self.grid.lock_at(K, lease=30) as lock:
            waiting: list[mcomp.Lock] = []
            thread = threading.Thread(target=lambda: waiting.append(self.other.lock_at(K)), daemon=True)
            thread.start()
            wait_until(lambda: self.grid.watch_lock(K).waiting)
            self.real.kill(1)
            self.real.start(1)
            wait_until(lambda: self.grid.watch_lock(K).waiting and not self.grid.watch_lock(K).unclaimed)
            self.assertTrue(lock.is_held and not waiting)
            with self.grid.lock_at(K + 128) as another:
                self.assertEqual(another._ticket.node_state.lease, 30, "the next server knows the lease")
            self.grid.transaction().fence(lock).write(K + 64, b"x").commit()
        thread.join()
        self.assertTrue(waiting[0].is_held)

    def test_waiter_order_survives_server_restart(self) -> None:
        """The new server orders waiters by their age, which omits the time that a request is in transit."""
        order, threads = [], []

        def take(number: int, grid: mcomp.Grid) -> None:
            with grid.lock_at(K + 256):
                order.append(number)

        with StallMeter(os.getpid(), 2 * WAITER_GAP_S) as stalls, self.grid.lock_at(K + 256, lease=30):
            for number in range(8):
                grid = self.enterContext(mcomp.Grid(self.real.config, timeout=PATIENCE_S))
                threads.append(threading.Thread(target=take, args=(number, grid), daemon=True))
                threads[-1].start()
                wait_until(lambda number=number: self.grid.watch_lock(K + 256).waiting == number + 1)
                idle(WAITER_GAP_S)
            self.real.kill(1)
            self.real.start(1)
            wait_until(lambda: self.grid.watch_lock(K + 256).waiting == 8 or order)
        for thread in threads:
            thread.join()
        self.assertCountEqual(order, range(8))
        if stalls.seconds < WAITER_GAP_S / 2:  # no order is promised if a request is in transit for longer than the gap
            self.assertEqual(order, sorted(order))

    def test_lost_lock_calls_back_and_fails_its_fence(self) -> None:
        lost: list[mcomp.Lock] = []
        lock = self.grid.lock_at(128, lease=1, lost=lost.append)
        with support.stopped(self.real.servers[0]):
            wait_until(lambda: lost)
        self.assertEqual((lost, lock.is_held), ([lock], False))
        with self.other.lock_at(128), self.assertRaises(mcomp.CompareFailed):
            self.grid.transaction().fence(lock).write(K + 64, b"x").commit()
        lock.release()

    def test_lock_survives_loss_of_idle_connection(self) -> None:
        cable = Cable(self.real.port())
        self.addCleanup(cable.close)
        config = self.grid.config
        config = mcomp.Config(config.grid, config.segment_size, [f"127.0.0.1:{cable.number}", config.addresses[1]])
        holder = self.enterContext(mcomp.Grid(config, timeout=PATIENCE_S))

        def attempt(_scale: int) -> None:
            with holder.lock_at(192, lease=30) as lock:
                cable.cut()
                try:
                    self.other.lock_at(192, timeout=2.5).release()
                except mcomp.TimedOut:
                    with contextlib.suppress(mcomp.CompareFailed):
                        holder.transaction().fence(lock).write(K + 64, b"x").commit()
                        self.assertTrue(lock.is_held)
                        return
            raise Late("the holder did not reconnect within a second")

        repeat_if_stalled(self, 0.75, attempt)

    def test_shorter_lease_renews_all_locks(self) -> None:
        with self.grid.lock_at(1024, lease=30) as lock:
            waiting: list[mcomp.Lock] = []
            thread = threading.Thread(target=lambda: waiting.append(self.other.lock_at(1024)), daemon=True)
            thread.start()
            wait_until(lambda: self.grid.watch_lock(1024).waiting)
            with self.grid.lock_at(1032, lease=5):
                node_state = lock._ticket.node_state
                end = node_state.end
                wait_until(lambda: node_state.end > end)  # wait for a renewal
                self.assertTrue(lock.is_held and not waiting)
        thread.join()
        waiting[0].release()

    def test_waiter_follows_a_recreated_name(self) -> None:
        """The lock's region is dropped and another region gets its bytes, which must stay untouched."""
        self.grid.find_lock("moved")
        holder, taken = self.grid.lock("moved", lease=30), []

        async def wait() -> None:
            async with mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S) as grid, grid.lock("moved") as lock:
                taken.append(lock.address)

        def take() -> None:
            with self.other.lock("moved") as lock:
                taken.append(lock.address)

        threads = [threading.Thread(target=one, daemon=True) for one in (take, lambda: asyncio.run(wait()))]
        for thread in threads:
            thread.start()
        wait_until(lambda: self.grid.watch_lock("moved").waiting == 2)
        self.grid.drop_region("moved")
        instead = self.grid.create_region("instead", 64, node=1)
        self.assertEqual(instead.address(), holder.address)
        holder.release()
        for thread in threads:
            thread.join()
        self.assertEqual(instead.read(0, 64), bytes(64))
        self.assertEqual(taken, [self.grid.find_lock("moved")] * 2)

    def test_membership(self) -> None:
        with self.grid.membership("workers", name="a", lease=30) as lock:
            state = self.other.watch_lock("workers")
            self.assertEqual(([one.name for one in state.holders], state.shared), (["a"], True))
            joined = self.other.membership("workers", name="b", lease=30)
            while state.total < 2:
                state = self.other.watch_lock("workers", seen=state)
            self.assertEqual({one.id for one in state.holders}, {lock.holder_id, joined.holder_id})
            self.grid.transaction().fence(lock=lock).fence(held=joined).write(K + 64, b"x").commit()
            self.other.close()  # releases all its locks at once
            while state.total > 1:
                state = self.grid.watch_lock("workers", seen=state)
            self.assertFalse(joined.is_held)

    def test_with_asyncio(self) -> None:
        async def use() -> None:
            async with mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                async with grid.lock_at(256, lease=30) as lock:
                    self.assertTrue(lock.is_held)
                    waiting = asyncio.ensure_future(asyncio.wait_for(grid.lock_at(256), PATIENCE_S))
                    while not (await grid.watch_lock(256)).waiting:
                        pass
                    waiting.cancel()
                    while (await grid.watch_lock(256)).waiting:
                        pass
                    with self.assertRaises(mcomp.TimedOut):
                        await grid.lock_at(256, timeout=0.05)
                again = await grid.lock_at(256)
                self.assertGreater(again.number, lock.number)
                again.release()

        asyncio.run(use())

    def test_forked_child_holds_no_locks(self) -> None:
        with self.grid.lock_at(512, lease=30) as lock:
            child = os.fork()
            if child == 0:
                try:
                    lock.release()
                    os._exit(lock.is_held or self.grid.watch_lock(512).total != 1)
                finally:
                    os._exit(1)
            self.assertEqual(os.waitpid(child, 0)[1], 0)
            self.assertTrue(lock.is_held)

    def test_invalid_arguments_are_rejected(self) -> None:
        self.assertRaises(mcomp.InvalidArgument, self.grid.lock_at, 4)
        self.assertRaises(mcomp.InvalidArgument, self.grid.lock_at, 0, lease=31)
        self.assertRaises(mcomp.InvalidArgument, self.grid.lock_at, 0, name="x" * 257)
        self.assertRaises(mcomp.OutOfRange, self.grid.lock_at, 2 * K)
        self.assertRaises(mcomp.InvalidArgument, self.grid.lock, "some+08")
        self.assertRaises(mcomp.NotFound, self.grid.lock, "some+64")
        self.assertNotIn("some", [region.name for region in self.grid.regions()])
        data = self.grid.create_region("data", 8)
        with self.assertRaisesRegex(mcomp.InvalidArgument, "data.lock"):
            self.grid.lock("data")
        self.assertEqual(self.grid.find_lock("data+0"), data.address())
        self.assertEqual(self.grid.find_lock("some+56"), self.grid.region("some").address(56))


if __name__ == "__main__":
    unittest.main()
