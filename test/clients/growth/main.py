# SPDX-License-Identifier: Apache-2.0
"""See test/clients/growth.py. The first argument is "blocking" or "asyncio"."""

import asyncio
import contextvars
import json
import sys

import mcomp
import mcomp.aio

MODE, NAME, CONFIG = sys.argv[1:]
LIMIT = 10000
IN_FOLLOWER = contextvars.ContextVar("in_follower", default=False)


async def call(function, *arguments, **options):
    """Calls a method of either interface. In a follower, a blocking one runs in a thread."""
    if MODE == "asyncio":
        return await function(*arguments, **options)
    return (
        await asyncio.to_thread(function, *arguments, **options)
        if IN_FOLLOWER.get()
        else function(*arguments, **options)
    )


async def scan(entries):
    if MODE == "asyncio":
        async for entry in entries.items():
            yield entry
    else:
        for entry in entries.items():
            yield entry


async def next_of(iterator):
    return await call(iterator.__next__ if MODE == "blocking" else iterator.__anext__)


def value_of(key):
    return key.ljust(20000 if key.endswith("00") else 3000, ".")


class Handles:
    def __init__(self):
        self.grid = (mcomp if MODE == "blocking" else mcomp.aio).Grid(CONFIG, timeout=300)
        self.entries, self.limiter = self.grid.dict("d"), self.grid.limiter("d", LIMIT, per=3600e3)
        self.queue, self.log = self.grid.jobs(NAME, lease=3), self.grid.log("l")


class Commands:
    def __init__(self):
        self.busy, self.idle = Handles(), Handles()
        self.grid = self.busy.grid
        self.followers = None

    async def touch(self):
        idle = self.idle
        await call(idle.entries.get, "absent")
        await call(idle.queue.put, 0)
        assert await call((await call(idle.queue.take)).done)
        return (await call(idle.log.state)).last

    async def write(self, number):
        entries, key = self.busy.entries, f"{NAME}/{number}"
        await call(entries.put, key, value_of(key))
        await call(entries.add, "count")
        if number % 10 == 0:
            await call(self.grid.transaction().add(entries, "left", -1).add(entries, "right", 1).commit)
            assert await call(self.busy.limiter.allow, "rate")
            assert await call(entries.get, key) == value_of(key)

    async def fill(self, count):
        await self.write(0)
        written = 1
        while written < int(count):
            before, keys = written, set()
            async for key, _ in scan(self.busy.entries):
                assert key not in keys, key
                keys.add(key)
                if len(keys) % 2 and written < int(count):
                    await self.write(written)
                    written += 1
            assert keys >= {f"{NAME}/{number}" for number in range(before)}, "a key is missing"

    async def check(self):
        entries = self.idle.entries
        found = [one async for one in scan(entries) if "/" in one[0]]
        assert all(value == value_of(key) for key, value in found)
        for key, value in found[::20]:
            assert await call(entries.get, key) == value
        counters = [await call(entries.add, key, 0) for key in ("count", "left", "right")]
        used = LIMIT - (await call(self.idle.limiter.allow, "rate")).left
        return [len(found), await call(entries.count if MODE == "asyncio" else entries.__len__), *counters, used]

    async def clear(self):
        await call(self.idle.entries.clear)

    async def overflow(self):
        try:
            for number in range(1 << 20):
                await call(self.busy.entries.put, f"{NAME}/{number}", value_of(f"{NAME}/{number}"))
        except mcomp.ResourceExhausted as error:
            return str(error)
        return None

    async def follow(self, count):
        async def work():
            IN_FOLLOWER.set(True)
            jobs = []
            for _ in range(int(count)):
                job = await call(self.busy.queue.take, 300)
                jobs.append(job.data)
                assert await call(job.done)
            return jobs

        async def read():
            IN_FOLLOWER.set(True)
            reader = self.busy.log.read()
            return [(await next_of(reader)).data for _ in range(int(count))]

        self.followers = asyncio.gather(work(), read())

    async def followed(self):
        return await self.followers

    async def hold(self):
        job = await call(self.busy.queue.take, 300)
        print("null", flush=True)
        sys.stdin.readline()  # blocks the event loop
        return await call(job.done)

    async def refuse(self, node):
        try:
            return await self.create(node)
        except mcomp.ResourceExhausted as error:
            return str(error)

    async def create(self, node):
        region = await call(
            self.grid.create_region, f"{NAME}-{node}", dtype="<u8", shape=(2, 4), node=int(node), alignment=1 << 16
        )
        await call(self.grid.transaction().fence(region).write(region.address(), NAME.encode()).commit)
        region = await call(self.grid.grow_region, region.info.name, 128)
        await call(region.fetch_add, 120, 7)
        return region.address()

    async def read(self, name):
        region = await call(self.idle.grid.region, name)
        change = await next_of(region.watch())
        data = await call(region.read)
        return [data[:16].rstrip(b"\0").decode(), data[120], list(region.info.shape), change.address]

    async def nodes(self):
        await call(self.grid.refresh_nodes)
        return [self.grid.config.nodes, self.grid.size, self.grid.total_nodes, self.grid.total_size]

    async def grow(self, name, length):
        return (await call(self.grid.grow_region, name, int(length))).address()

    async def drop(self, name):
        await call(self.grid.drop_region, name)

    async def fetch(self, name, path):
        await call(self.grid.fetch_snapshot, name, path)

    async def restore(self, path):
        await call(self.grid.restore_snapshot, path)


async def main():
    commands = Commands()
    while words := (await asyncio.to_thread(sys.stdin.readline)).split():
        print(json.dumps(await getattr(commands, words[0])(*words[1:])), flush=True)


asyncio.run(main())
