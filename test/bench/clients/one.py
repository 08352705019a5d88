# SPDX-License-Identifier: Apache-2.0
"""usage: one.py mcomp|redis

Measures the cost of client calls. test/bench/client_programs.py describes the input and output.

Only this program has the kinds "gets" and "cached_gets", which get each key in turn, the latter through the client's
cache. They read the clock once for all keys, because that takes about as long as a cache hit."""

import asyncio
import functools
import json
import os
import random
import statistics
import sys
import time
from collections.abc import Callable, Iterator
from typing import Any

SLOTS, RAW_VALUE = 1000, b"x" * 64
IS_TEXT, IS_PRODUCTION = not os.environ.get("BENCH_BYTES"), "MCOMP_CERT" in os.environ
IS_CLUSTER = bool(os.environ.get("REDIS_CLUSTER"))
TOKEN = str(os.getpid())
Calls = dict[str, Callable[[], Any]]


@functools.cache
def list_keys(count: int) -> list[str]:
    return [f"key:{number:012}" for number in range(count)]


class Round:
    """One measurement: its keys and value, and the latencies of its calls."""

    def __init__(self, seconds: float, kind: str, in_flight: int, keys: int, value_bytes: int, batch: int) -> None:
        self.kind, self.in_flight, self.keys, self.batch = kind, in_flight, list_keys(keys), batch
        self.value = ("x" if IS_TEXT else b"x") * value_bytes
        self.latencies: list[int] = []
        self.start, self.cpu_start = time.perf_counter_ns(), time.process_time_ns()
        self.end = self.start + int(seconds * 1e9)

    def choose_key(self) -> str:
        return random.choice(self.keys)

    def choose_batch(self) -> list[str]:
        start = random.randrange(len(self.keys) - self.batch + 1)
        return self.keys[start : start + self.batch]

    def choose_pair(self) -> tuple[int, int]:
        first = random.randrange(len(self.keys))
        return first, (first + random.randrange(1, len(self.keys))) % len(self.keys)

    def get_each_key(self, get: Callable[[str], Any]) -> bool:
        """Returns True if all keys have a value."""
        return all(map(get, self.keys))

    def record(self, start: int, result: Any) -> bool:
        """Records a completed call. Returns True if another call should be made."""
        if result is False or (result is None and self.kind == "get"):
            raise AssertionError("the call had no effect, or found no value")
        now = time.perf_counter_ns()
        self.latencies.append(now - start)
        return now < self.end

    def repeat(self, call: Callable[[], Any]) -> None:
        while self.record(time.perf_counter_ns(), call()):
            pass

    async def repeat_in_tasks(self, call: Callable[[], Any]) -> None:
        async def repeat() -> None:
            while self.record(time.perf_counter_ns(), await call()):
                pass

        await asyncio.gather(*(repeat() for _ in range(self.in_flight)))

    def report(self) -> None:
        calls_per_sample = len(self.keys) if self.kind in ("gets", "cached_gets") else 1
        count = len(self.latencies) * calls_per_sample
        result = {
            "calls": count,
            "per_second": count / (time.perf_counter_ns() - self.start) * 1e9,
            "processor_ns": (time.process_time_ns() - self.cpu_start) / count,
            "p50_ns": statistics.median(self.latencies) / calls_per_sample,
        }
        print(json.dumps(result), flush=True)


def read_rounds() -> Iterator[Round]:
    """Yields a round for each line of input, and prints its result afterwards."""
    for seconds, kind, *numbers in map(str.split, sys.stdin):
        work = Round(float(seconds), kind, *map(int, numbers))
        yield work
        work.report()


def random_slot() -> int:
    return random.randrange(SLOTS)


class Mcomp:
    def __init__(self, loop: asyncio.AbstractEventLoop | None) -> None:
        import mcomp.aio

        self.loop = loop
        self.grid: Any = (mcomp.aio if loop else mcomp).Grid(os.environ["MCOMP_CONFIG"])
        regions = map(self.grid.region, ("values", "numbers"))
        self.values, self.numbers = map(loop.run_until_complete, regions) if loop else regions
        self.texts, self.accounts, self.spread = map(self.grid.dict, ("texts", "accounts", "spread"))
        self.jobs = self.grid.jobs("jobs")

    @functools.cached_property
    def cache(self) -> Any:
        return self.texts.cached(max_age=1)

    def list_calls(self, work: Round) -> Calls:
        def move() -> Any:
            one, other = work.choose_pair()
            return self.numbers.transaction().add(8 * one, -1).add(8 * other, 1).commit()

        def transfer(accounts: Any) -> Any:
            one, other = work.choose_pair()
            return self.grid.transaction().add(accounts, work.keys[one], -1).add(accounts, work.keys[other], 1).commit()

        def lock() -> None:
            with self.grid.lock(f"lock-{random.randrange(len(work.keys))}"):
                pass

        async def lock_async() -> None:
            async with self.grid.lock(f"lock-{random.randrange(len(work.keys))}"):
                pass

        def job() -> Any:
            self.jobs.put(work.value)
            return self.jobs.take(60).done()

        async def job_async() -> Any:
            await self.jobs.put(work.value)
            return await (await self.jobs.take(60)).done()

        return {
            "get": lambda: self.texts.get(work.choose_key()),
            "gets": lambda: work.get_each_key(self.texts.get),
            "cached_gets": lambda: work.get_each_key(self.cache.get),
            "put": lambda: self.texts.put(work.choose_key(), work.value),
            "get_many": lambda: self.texts.get_many(work.choose_batch()),
            "put_many": lambda: self.texts.put_many(dict.fromkeys(work.choose_batch(), work.value)),
            "read": lambda: self.values.read(64 * random_slot(), 64),
            "write": lambda: self.values.write(64 * random_slot(), RAW_VALUE),
            "add": lambda: self.numbers.fetch_add(8 * random_slot(), 1),
            "transaction": move,
            "transfer": lambda: transfer(self.accounts),
            "hot_transfer": lambda: transfer(self.spread),
            "lock": lock_async if self.loop else lock,
            "job": job_async if self.loop else job,
        }


class Redis:
    def __init__(self, loop: asyncio.AbstractEventLoop | None) -> None:
        import redis.asyncio

        path = os.environ.get("REDIS_SOCKET")
        options: dict[str, Any] = (
            {"unix_socket_path": path} if path else {"host": "127.0.0.1", "port": int(os.environ["REDIS_PORT"])}
        )
        if IS_PRODUCTION:
            options.update(
                ssl=True,
                ssl_cert_reqs="none",
                ssl_certfile=os.environ["MCOMP_CERT"],
                ssl_keyfile=os.environ["MCOMP_KEY"],
            )
        self.loop, self.options = loop, {"decode_responses": IS_TEXT, **options}
        module: Any = redis.asyncio if loop else redis
        self.server = (module.RedisCluster if IS_CLUSTER else module.Redis)(**self.options)

    @functools.cached_property
    def cache(self) -> Any:
        import redis.cache

        return redis.Redis(protocol=3, cache_config=redis.cache.CacheConfig(), **self.options)

    def write_and_wait(self, *commands: tuple[Any, ...]) -> Any:
        pipeline = self.server.pipeline(transaction=False)
        for command in commands:
            pipeline.execute_command(*command)
        return pipeline.wait(1, 0).execute()

    def list_calls(self, work: Round) -> Calls:
        server, unlock = self.server, os.environ.get("REDIS_UNLOCK")
        # begin() returns what takes a write command, and end() takes that command's result.
        begin = (lambda: server.pipeline(transaction=False)) if IS_PRODUCTION else (lambda: server)
        end = (lambda pipeline: pipeline.wait(1, 0).execute()) if IS_PRODUCTION else (lambda result: result)

        def transfer() -> Any:
            one, other = (f"number:{number}" for number in work.choose_pair())
            if IS_PRODUCTION:
                return self.write_and_wait(("MULTI",), ("INCRBY", one, -1), ("INCRBY", other, 1), ("EXEC",))
            return server.pipeline().incrby(one, -1).incrby(other, 1).execute()

        def lock() -> None:
            name = f"lock-{random.randrange(len(work.keys))}"
            while end(begin().set(name, TOKEN, nx=True, px=10000)) in (None, [None, 1]):
                pass
            server.evalsha(unlock, 1, name, TOKEN)

        async def lock_async() -> None:
            name = f"lock-{random.randrange(len(work.keys))}"
            while await end(begin().set(name, TOKEN, nx=True, px=10000)) in (None, [None, 1]):
                pass
            await server.evalsha(unlock, 1, name, TOKEN)

        def job() -> None:
            end(begin().lpush("jobs", work.value))
            end(begin().lmove("jobs", "taken", "RIGHT", "LEFT"))
            end(begin().lrem("taken", 1, work.value))

        async def job_async() -> None:
            await end(begin().lpush("jobs", work.value))
            await end(begin().lmove("jobs", "taken", "RIGHT", "LEFT"))
            await end(begin().lrem("taken", 1, work.value))

        if IS_CLUSTER:  # these send one pipeline to each member before they read any reply
            return {
                "get_many": lambda: server.mget_nonatomic(work.choose_batch()),
                "put_many": lambda: server.mset_nonatomic(dict.fromkeys(work.choose_batch(), work.value)),
            }
        return {
            "get": lambda: server.get(work.choose_key()),
            "cached_gets": lambda: work.get_each_key(self.cache.get),
            "put": lambda: end(begin().set(work.choose_key(), work.value)),
            "get_many": lambda: server.mget(work.choose_batch()),
            "put_many": lambda: end(begin().mset(dict.fromkeys(work.choose_batch(), work.value))),
            "read": lambda: server.get(f"value:{random_slot()}"),
            "write": lambda: end(begin().set(f"value:{random_slot()}", RAW_VALUE)),
            "add": lambda: end(begin().incrby(f"number:{random_slot()}", 1)),
            **dict.fromkeys(("transaction", "transfer", "hot_transfer"), transfer),
            "lock": lock_async if self.loop else lock,
            "job": job_async if self.loop else job,
        }


def main(store: str) -> None:
    connect = functools.cache(Mcomp if store == "mcomp" else Redis)
    loop = asyncio.new_event_loop()
    for work in read_rounds():
        if work.in_flight > 1 or os.environ.get("BENCH_ASYNCIO"):
            loop.run_until_complete(work.repeat_in_tasks(connect(loop).list_calls(work)[work.kind]))
        else:
            work.repeat(connect(None).list_calls(work)[work.kind])


if __name__ == "__main__":
    main(sys.argv[1])
