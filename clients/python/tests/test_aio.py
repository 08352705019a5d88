# SPDX-License-Identifier: Apache-2.0
"""The asyncio client against real servers: many calls at once, cancelled ones, lost servers."""
import asyncio
import os
import random
import unittest

from support import stopped, without_direct_reads
from lib import grid as real
from lib.waiting import PATIENCE_S

import mcomp
import mcomp.aio

K = 1 << 16


class Asyncio(unittest.IsolatedAsyncioTestCase):
    def setUp(self):
        self.enterContext(without_direct_reads())
        self.real = self.enterContext(real.Grid(nodes=2, segment_size="64KiB"))

    async def asyncSetUp(self):
        asyncio.get_running_loop().slow_callback_duration = PATIENCE_S
        self.grid = await self.enterAsyncContext(mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S, connect_timeout=PATIENCE_S))

    async def test_every_call(self):
        grid, buffer = self.grid, bytearray(4)
        await grid.write(K - 2, b"abcd")
        await grid.readinto(K - 2, buffer)
        self.assertEqual((buffer, await grid.read(K - 1, 2)), (b"abcd", b"bc"))
        self.assertEqual(await grid.multi([(K - 2, 4)], [(K - 1, b"XY")]), [b"abcd"])
        self.assertEqual([await grid.fetch_add(0, 5), await grid.fetch_add(0, 0)], [0, 5])
        self.assertEqual(await grid.compare_and_swap(0, 5, 6), (True, 5))
        self.assertEqual(await grid.transaction().compare(0, 6).add(0, 1).add(K + 8, 1).commit(), ([], [6, 0]))
        with self.assertRaises(mcomp.CompareFailed):
            await grid.transaction().compare(0, 6).add(K + 8, 1).commit()
        await grid.write_atomic(K - 2, b"1234")
        self.assertEqual(await grid.read_atomic(K - 2, 4), b"1234")
        self.assertEqual((await grid.mcas([(0, 7, 8), (K + 8, 1, 2)]), await grid.mcas([(0, 7, 8), (K + 8, 1, 2)])), (True, False))
        self.assertEqual(((await grid.status(1)).node, await grid.prepared(1)), (1, []))

    async def test_many_at_once_on_one_connection(self):
        accepted = (await self.grid.status(0)).connections_accepted
        pieces = [os.urandom(1 + 7 * i) for i in range(100)]
        await asyncio.gather(*(self.grid.write(1000 * i, piece) for i, piece in enumerate(pieces)))
        self.assertEqual(await asyncio.gather(*(self.grid.read(1000 * i, len(piece)) for i, piece in enumerate(pieces))), pieces)
        before = await asyncio.gather(*(self.grid.fetch_add(K + 20000, 1) for _ in range(100)))
        self.assertEqual(sorted(before), sorted(set(before)))
        self.assertLess((await self.grid.status(0)).connections_accepted, accepted + 5)  # if the node is silent for a second, the client tries another one

    async def test_a_cancelled_read_leaves_its_buffer_alone(self):
        server = self.enterContext(real.Grid(segment_size="64KiB"))  # a single node, which no other node connects to
        grid = await self.enterAsyncContext(mcomp.aio.Grid(server.config, timeout=PATIENCE_S, connect_timeout=PATIENCE_S))
        await grid.write(0, b"x" * 40000)
        accepted = (await grid.status(0)).connections_accepted
        with stopped(server.servers[0]):
            buffer = bytearray(40000)
            task = asyncio.create_task(grid.readinto(0, buffer))
            with self.assertRaises(asyncio.TimeoutError):
                await asyncio.wait_for(task, 0.05)
        self.assertEqual(await grid.read(0, 40000), b"x" * 40000)  # its answer comes behind that of the cancelled one
        self.assertEqual(buffer, bytes(40000))
        self.assertEqual((await grid.status(0)).connections_accepted, accepted)

    async def test_money_is_neither_made_nor_lost(self):
        """Transfers between accounts of both nodes, while calls are cancelled and run out of time and a server is killed."""
        accounts = [node * K + 8 * i for node in range(2) for i in range(20)]
        await asyncio.gather(*(self.grid.write(at, (1000).to_bytes(8, "little")) for at in accounts))
        rng, done, over = random.Random(2), [0], asyncio.Event()

        async def transfer():
            while not over.is_set():
                source, to = rng.sample(accounts, 2)
                made = self.grid.transaction().add(source, -1).add(to, 1)
                try:
                    await asyncio.wait_for(made.commit(timeout=rng.choice([0.002, 0.1, PATIENCE_S])), rng.choice([0.003, PATIENCE_S]))
                    done[0] += 1
                except (mcomp.TimedOut, mcomp.Unavailable, mcomp.Conflict, asyncio.TimeoutError):
                    pass
        clients = [asyncio.create_task(transfer()) for _ in range(20)]
        for _ in range(4):
            before = done[0]
            while done[0] < before + 50:
                await asyncio.sleep(0.001)
            await asyncio.to_thread(self.real.kill, 1)
            await asyncio.to_thread(self.real.restart, 1)
        over.set()
        await asyncio.gather(*clients)
        while await self.grid.prepared(0) or await self.grid.prepared(1):
            await asyncio.sleep(0.01)
        found = (await self.grid.transaction().read(0, 160).read(K, 160).commit()).reads
        self.assertEqual(sum(int.from_bytes(b"".join(found)[at:at + 8], "little", signed=True) for at in range(0, 320, 8)), 40 * 1000)

    async def test_a_killed_server_holds_up_no_other(self):
        await self.grid.write(K, b"hello")
        self.real.kill(1)
        waiting = asyncio.create_task(self.grid.read(K, 5))
        await self.grid.write(0, b"x")
        self.assertFalse(waiting.done())
        self.real.restart(1)
        self.assertEqual(await waiting, b"hello")

    async def test_adds_are_done_once_while_servers_are_killed_and_tasks_cancelled(self):
        """Each address has its own task. What a cancelled one had sent may have been done, but not twice."""
        least, most, over = [0] * 60, [0] * 60, False

        async def work(number):
            while not over:
                most[number] += 1
                await self.grid.fetch_add(8 * number, 1)
                least[number] += 1
        tasks = [asyncio.create_task(work(number)) for number in range(60)]
        for round in range(4):
            enough = sum(least) + 600
            while sum(least) < enough:
                await asyncio.sleep(0)
            self.real.kill(0)
            for number in range(10 * round, 10 * round + 10):
                tasks[number].cancel()
            self.real.restart(0)
        over = True
        for result in await asyncio.gather(*tasks, return_exceptions=True):
            self.assertIn(type(result), (type(None), asyncio.CancelledError))
        for number in range(60):
            found = await self.grid.fetch_add(8 * number, 0)
            self.assertLessEqual(least[number], found)
            self.assertLessEqual(found, most[number])
        self.assertEqual(most[40:], least[40:])

    async def test_tasks_share_a_dictionary_that_grows_and_is_dropped(self):
        """What one task learns of its place must not be in the way of another one."""
        with real.Grid(nodes=2, segment_size="16MiB") as servers:
            async with mcomp.aio.Grid(servers.config, timeout=PATIENCE_S) as grid:
                entries, others = grid.dict("entries", "1MiB"), grid.dict("others", "1MiB")

                async def work(number):
                    for i in range(30):
                        await entries.put(f"{number} {i}", "x" * 800)
                        await grid.transaction().put(others, f"{number} {i}", "y" * 800).add(others, "count", 1).commit()
                await asyncio.gather(*(work(number) for number in range(100)))
                self.assertEqual([await entries.count(), await others.count(), await others.get("count")], [3000, 3001, 3000])
                await asyncio.gather(*(work(number) for number in range(20)), grid.drop_region("dict/others"))
                self.assertEqual(await entries.count(), 3000)

    async def test_a_cancelled_wait_takes_nothing(self):
        take = self.grid.transaction().compare(4096, b"\1").write(4096, b"\0")
        with self.assertRaises(asyncio.TimeoutError):
            await asyncio.wait_for(take.commit(wait=60), 0.3)
        await asyncio.sleep(0.3)
        await self.grid.write(4096, b"\1")
        await asyncio.sleep(0.5)
        self.assertEqual(await self.grid.read(4096, 1), b"\1")
        await take.commit()

    async def test_time_out(self):
        await self.grid.read(0, 1)
        with stopped(self.real.servers[0]):
            with self.assertRaises(mcomp.TimedOut):
                await self.grid.write(0, b"x", timeout=0.05)

    async def test_close_ends_what_is_under_way(self):
        await self.grid.read(0, 1)
        with stopped(self.real.servers[0]):
            write = asyncio.create_task(self.grid.write(0, b"x"))
            await asyncio.sleep(0)  # it is sent when all that is ready now has run
            await asyncio.sleep(0)
            await self.grid.close()
            with self.assertRaises(mcomp.Closed) as caught:
                await write
            self.assertEqual(caught.exception.unknown, [(0, 1)])
            with self.assertRaises(mcomp.Closed):
                await self.grid.read(0, 1)

    async def test_names_are_looked_up_beside_the_loop(self):
        config = self.grid.config
        # "0x7f000001" is looked up like a name, and known also where nobody has written /etc/hosts
        config = mcomp.Config(config.grid, config.segment_size, [f"0x7f000001:{one.port}" for one in config.addresses])
        async with mcomp.aio.Grid(config, timeout=PATIENCE_S) as grid:
            self.assertEqual(await grid.read(K - 1, 2), bytes(2))
        nowhere = mcomp.Config(config.grid, config.segment_size, ["no.such.host.invalid:1", "0x7f000001:1"])

        async with mcomp.aio.Grid(nowhere) as grid:
            with self.assertRaisesRegex(mcomp.Unavailable, "no.such.host.invalid"):
                await grid.read(0, 1, timeout=0.3)

    async def test_another_loop_is_refused(self):
        await self.grid.read(0, 1)
        with self.assertRaisesRegex(RuntimeError, "another event loop"):
            await asyncio.to_thread(asyncio.run, self.grid.read(0, 1))


if __name__ == "__main__":
    unittest.main()
