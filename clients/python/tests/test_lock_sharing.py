# SPDX-License-Identifier: Apache-2.0
"""One lock object has one holder, however threads, pools, tasks and generators share it."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import os
import random
import threading
import unittest
import weakref
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import support  # noqa: F401
from lib import grid as real
from lib.waiting import PATIENCE_S, wait_until

import mcomp

SEED = int(os.environ.get("MCOMP_TEST_SEED", "1"))
REMEDY = r"grid\.lock\(\) once for each block"


def lose(ticket):
    """Does what the library does when a lease expires."""
    ticket.locker.actions.append(lambda: ticket.locker._mark_lost(ticket))
    ticket.locker.leave(ticket)
    wait_until(lambda: not ticket.is_held)


def hold(lock):
    with lock:
        yield lock._ticket


class LockCase(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.real = cls.enterClassContext(real.Grid(nodes=1, segment_size="8MiB"))

    def setUp(self):
        self.pool = self.enterContext(ThreadPoolExecutor(1))
        self.grid = self.enterContext(mcomp.Grid(self.real.config, timeout=PATIENCE_S))
        self.name = self._testMethodName

    def refused(self, problem=REMEDY):
        return self.assertRaisesRegex(RuntimeError, problem)

    def passes(self, lock):
        try:
            self.grid.transaction().fence(lock).commit()
        except mcomp.CompareFailed:
            return False
        return True


class Mixed(LockCase):
    """Random actors share one object. The model is the set of blocks that are open and have not lost the lock."""

    def setUp(self):
        super().setUp()
        self.inside, self.wrong, self.entries = set(), [], 0

    def expect(self, condition, problem):
        if not condition:
            self.wrong.append(problem)

    @contextlib.contextmanager
    def occupy(self, lock, loses):
        """Yields a check for the block and its subtasks."""
        token, number = object(), lock.number
        self.expect(not self.inside, "two holders")
        self.inside.add(token)
        self.entries += 1
        if loses:
            self.inside.discard(token)
            lose(lock._ticket)
            wait_until(lambda: not self.passes(lock))

        def check():
            found = lock.number, lock.is_held, self.passes(lock)
            self.expect(found[0] == number, "another block's number")
            if loses or token in self.inside:
                self.expect(found[1:] == (not loses, not loses), "another block's fence")

        try:
            yield check
        finally:
            self.inside.discard(token)

    def steps(self, lock, loses):
        with lock, self.occupy(lock, loses) as check:
            yield
            check()
            with contextlib.nullcontext() if loses else lock:
                yield
                self.pool.submit(self.check_as_stranger, check).result()

    def check_as_stranger(self, check):
        try:
            check()
        except RuntimeError as error:
            self.assertRegex(str(error), REMEDY)

    async def use_threads(self, lock, rng):
        steps, loop = self.steps(lock, rng.random() < 0.3), asyncio.get_running_loop()
        style = rng.choice(["one thread", "contexts", "plain pool"])
        if style == "one thread":
            await asyncio.to_thread(list, steps)
            return
        for _ in range(rng.randint(1, 3)):  # with fewer than three steps, the generator is cancelled
            if style == "contexts":
                await asyncio.to_thread(next, steps, None)
            else:
                await loop.run_in_executor(None, self.check_as_stranger, lambda: next(steps, None))
        await asyncio.to_thread(steps.close)

    async def use_tasks(self, lock, rng):
        async def call(check):
            check()

        async def block(loses, spawns):
            async with lock:
                with self.occupy(lock, loses) as check:
                    if spawns:
                        tasks.append(asyncio.create_task(block(False, False)))
                    await asyncio.to_thread(check)
                    await asyncio.gather(call(check), call(check))

        tasks = [asyncio.create_task(block(rng.random() < 0.3, rng.random() < 0.3))]
        if rng.random() < 0.3:
            for _ in range(rng.randrange(20)):
                await asyncio.to_thread(self.grid.read, 0, 8)
            tasks[0].cancel()
        for task in tasks:
            with contextlib.suppress(asyncio.CancelledError):
                await task

    async def run_actors(self, lock, use):
        async def act(rng):
            for _ in range(25):
                await use(lock, rng)

        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(8))
        await asyncio.gather(*(act(random.Random(f"{SEED} {i}")) for i in range(5)))
        self.assertEqual(set(self.wrong), set(), f"seed {SEED}")
        self.assertGreater(self.entries, 50)
        wait_until(lambda: not self.grid.watch_lock(self.name).total)

    def test_threads_pools_and_generators(self):
        asyncio.run(self.run_actors(self.grid.lock(self.name, lease=30, timeout=PATIENCE_S), self.use_threads))

    def test_tasks_helper_threads_and_cancellation(self):
        async def main():
            async with mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                await self.run_actors(await grid.lock(self.name, lease=30, timeout=PATIENCE_S), self.use_tasks)

        asyncio.run(main())


class Rules(LockCase):
    def setUp(self):
        super().setUp()
        self.lock = self.grid.lock(self.name, lease=30)

    def test_anyone_may_use_the_lock_of_a_single_thread(self):
        for _ in range(2):
            with self.lock:
                self.assertTrue(self.pool.submit(self.passes, self.lock).result())
                self.pool.submit(self.lock.release).result()
                self.assertFalse(self.lock.is_held)

    def test_release_spares_another_threads_block(self):
        for lock in self.lock, self.grid.membership("members", lease=30):
            list(hold(lock))
            other = hold(lock)
            ticket = self.pool.submit(next, other).result()
            with self.refused():
                lock.release()
            self.assertTrue(ticket.is_held)
            other.close()
            lock.release()

    def test_next_job_of_a_pool_does_not_nest(self):
        first = hold(self.lock)
        for enter, leave in (first.__next__, first.close), (self.lock.__enter__, self.lock.__exit__):
            self.pool.submit(enter).result()
            with self.refused("generator|job"):
                self.pool.submit(list, hold(self.lock)).result()
            leave()

    def test_generators_of_one_thread(self):
        first = hold(self.lock)
        next(first)
        with self.refused("suspended generator"):
            list(hold(self.lock))
        with self.refused("suspended generator"), self.lock:
            pass
        first.close()
        with self.lock:
            self.assertEqual(list(zip(hold(self.lock), hold(self.lock))), [(self.lock._ticket,) * 2])
            for _ in hold(self.lock):
                list(hold(self.lock))
        with self.refused("generator"):
            list(zip(hold(self.lock), hold(self.lock)))

    def test_generators_that_enter_through_wrappers(self):
        def hold_indirectly(manager):
            with contextlib.ExitStack() as stack:
                stack.enter_context(manager)
                with self.lock:
                    pass
                yield

        for wrap in contextlib.contextmanager(hold), lambda lock: lock:
            with contextlib.closing(hold_indirectly(wrap(self.lock))) as first:
                next(first)
                with self.refused("generator"):
                    list(hold_indirectly(wrap(self.lock)))

    def test_helper_is_refused_once_several_threads_have_entered(self):
        """It might still be working for an earlier block."""
        with ThreadPoolExecutor(1) as other:
            other.submit(list, hold(self.lock)).result()
        with self.lock:
            for use in self.passes, mcomp.Lock.release:
                with self.refused():
                    self.pool.submit(use, self.lock).result()
            self.assertTrue(self.passes(self.lock))

    def test_helper_of_a_lost_block_does_not_get_the_next_fence(self):
        with self.lock, ThreadPoolExecutor(1) as other, contextlib.closing(hold(self.lock)) as second:
            lose(self.lock._ticket)
            other.submit(next, second).result()
            self.assertRaisesRegex(RuntimeError, REMEDY, self.pool.submit(self.passes, self.lock).result)

    def test_loop_fills_an_exit_stack(self):
        def fill():
            with contextlib.ExitStack() as stack:
                tickets = {stack.enter_context(contextlib.contextmanager(hold)(self.lock)) for _ in range(3)}
            self.assertEqual([ticket.is_held for ticket in tickets], [False])

        async def fill_async():
            @contextlib.asynccontextmanager
            async def locked():
                with self.lock:
                    yield

            async with contextlib.AsyncExitStack() as stack:
                for _ in range(3):
                    await stack.enter_async_context(locked())

        fill()
        self.pool.submit(fill).result()
        asyncio.run(fill_async())

    def test_generator_in_another_thread_excludes_its_first(self):
        def stream():
            with self.lock:
                yield self.lock.number
                is_resumed.set()
                wait_until(lambda: self.grid.watch_lock(self.name).waiting)

        steps, is_resumed = stream(), threading.Event()
        number = next(steps)
        self.pool.submit(list, steps)
        is_resumed.wait()
        with self.lock:
            self.assertGreater(self.lock.number, number)

    def test_abandoned_async_generator_makes_way(self):
        async def stream(lock):
            async with lock:
                yield lock.number

        async def main():
            async with mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                lock = await grid.lock("abandoned", lease=30)
                return {await stream(lock).__anext__() for _ in range(3)}

        self.assertEqual(len(asyncio.run(main())), 3)

    def test_wrappers_and_contexts_nest(self):
        async def enter():
            return list(hold(self.lock))

        def nest():
            locked, older = contextlib.contextmanager(hold), contextvars.Context()
            with locked(self.lock) as ticket, locked(self.lock), contextlib.ExitStack() as stack:
                stack.enter_context(self.lock)
                self.assertEqual(asyncio.run(enter()), [ticket])
                with self.lock, self.lock:
                    self.assertEqual(older.run(list, hold(self.lock)), [ticket])
            self.assertFalse(ticket.is_held)

        nest()
        self.pool.submit(nest).result()

    def test_tasks_inside_a_threads_block_exclude_each_other(self):
        async def enter():
            with self.lock:
                await asyncio.sleep(0)

        async def main():
            await asyncio.gather(enter(), enter())

        with self.lock, self.refused("event loop"):
            asyncio.run(main())

    def test_callback_releases_the_lost_acquisition(self):
        lock = self.grid.lock("callback", lease=30, lost=mcomp.Lock.release)
        list(hold(lock))
        other = hold(lock)
        ticket = self.pool.submit(next, other).result()
        lose(ticket)
        wait_until(lambda: ticket.is_released)

    def test_second_request_does_not_wait_for_itself(self):
        with self.lock:
            with self.refused("not re-entrant"):
                self.grid.lock(self.name).release()
        with self.lock, mock.patch("mcomp._base.hooks._warned", set()), self.assertLogs("mcomp"):
            self.assertRaises(mcomp.TimedOut, self.grid.lock, self.name, timeout=0.05)

    def test_context_forgets_old_locks(self):
        tickets = weakref.WeakSet()
        for i in range(100):
            tickets.update(hold(self.grid.lock(f"many:{i}")))
        wait_until(lambda: len(tickets) < 50)

    def test_subtask_keeps_its_fence_if_one_thread_enters_again(self):
        with self.lock:
            context = contextvars.copy_context()
        with self.lock:
            self.assertFalse(self.pool.submit(context.run, self.passes, self.lock).result())


if __name__ == "__main__":
    unittest.main()
