# SPDX-License-Identifier: Apache-2.0
"""usage: one.py mcomp|redis KIND CALLS SECONDS

Measures the cost of client calls. test/bench/languages describes each KIND. CALLS is the number kept in flight; 1 uses
the synchronous client.
Prints a JSON object: median latency in ns, calls per second, and client CPU time per call in ns. Measures again for
each line of standard input."""

import asyncio
import itertools
import json
import os
import random
import statistics
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from typing import Any

WARM, WARM_BATCHES = 1000, 100  # warm-up calls, which are not counted
ENTRIES, SLOTS = 100000, 1000
ENTRY, VALUE = "x" * 100, b"x" * 64
BATCH, BATCH_KEYS = 100, [f"key:{number:012}" for number in range(10000)]


def key() -> str:
    return f"key:{random.randrange(ENTRIES):012}"


def batch_keys() -> list[str]:
    start = random.randrange(len(BATCH_KEYS) - BATCH + 1)
    return BATCH_KEYS[start : start + BATCH]


def random_slot() -> int:
    return random.randrange(SLOTS)


def two_slots() -> list[int]:
    return random.sample(range(SLOTS), 2)


def mcomp_calls(grid: Any, texts: Any, values: Any, numbers: Any) -> dict[str, Callable[[], Any]]:
    def move() -> Any:
        one, other = two_slots()
        return numbers.transaction().add(8 * one, -1).add(8 * other, 1).commit()

    return {
        "get": lambda: texts.get(key()),
        "put": lambda: texts.put(key(), ENTRY),
        "get_many": lambda: texts.get_many(batch_keys()),
        "put_many": lambda: texts.put_many(dict.fromkeys(batch_keys(), ENTRY)),
        "read": lambda: values.read(64 * random_slot(), 64),
        "write": lambda: values.write(64 * random_slot(), VALUE),
        "add": lambda: numbers.fetch_add(8 * random_slot(), 1),
        "transaction": move,
    }


def redis_calls(server: Any) -> dict[str, Callable[[], Any]]:
    def move() -> Any:
        one, other = two_slots()
        return server.pipeline().incrby(f"number:{one}", -1).incrby(f"number:{other}", 1).execute()

    return {
        "get": lambda: server.get(key()),
        "put": lambda: server.set(key(), ENTRY),
        "get_many": lambda: server.mget(batch_keys()),
        "put_many": lambda: server.mset(dict.fromkeys(batch_keys(), ENTRY)),
        "read": lambda: server.get(f"value:{random_slot()}"),
        "write": lambda: server.set(f"value:{random_slot()}", VALUE),
        "add": lambda: server.incrby(f"number:{random_slot()}", 1),
        "transaction": move,
    }


class Stopwatch:
    """Counts calls and decides when to stop."""

    def __init__(self, seconds: float, warm: int = WARM) -> None:
        self.seconds, self.warm, self.numbers, self.took = seconds, warm, itertools.count(1), list[int]()
        self.start = self.end = self.cpu_start = 0

    def record(self, start: int) -> bool:
        """Record a completed call. Returns True if another call should be made."""
        now = time.perf_counter_ns()
        number = next(self.numbers)
        if number > self.warm:
            self.took.append(now - start)
        elif number == self.warm:
            self.start, self.end, self.cpu_start = now, now + int(self.seconds * 1e9), time.process_time_ns()
        return number <= self.warm or now < self.end

    def report(self) -> None:
        took, count = time.perf_counter_ns() - self.start, len(self.took)
        print(
            json.dumps(
                {
                    "p50_ns": statistics.median(self.took),
                    "per_second": count / took * 1e9,
                    "processor_ns": (time.process_time_ns() - self.cpu_start) / count,
                }
            ),
            flush=True,
        )


def check(result: Any) -> None:
    if result is False:
        raise AssertionError("the call says that it did nothing")


def rounds(seconds: float, warm: int, calls: int) -> Iterator[Stopwatch]:
    """Yields a stopwatch for each measurement, and prints its result afterwards."""
    for watch in itertools.chain([Stopwatch(seconds, warm)], (Stopwatch(seconds, calls) for _ in sys.stdin)):
        yield watch
        watch.report()


def redis_address() -> dict[str, Any]:
    return (
        {"unix_socket_path": os.environ["REDIS_SOCKET"]}
        if "REDIS_SOCKET" in os.environ
        else {"port": int(os.environ["REDIS_PORT"])}
    )


def measure_one(store: str, kind: str, seconds: float) -> None:
    if store == "mcomp":
        import mcomp

        grid = mcomp.Grid(os.environ["MCOMP_CONFIG"])
        call = mcomp_calls(grid, grid.dict("texts"), grid.region("values"), grid.region("numbers"))[kind]
    else:
        import redis

        call = redis_calls(redis.Redis(**redis_address()))[kind]
    for watch in rounds(seconds, WARM_BATCHES if kind.endswith("_many") else WARM, 1):
        more = True
        while more:
            start = time.perf_counter_ns()
            check(call())
            more = watch.record(start)


async def measure_many(store: str, kind: str, calls: int, seconds: float) -> None:
    if store == "mcomp":
        from mcomp import aio

        grid = aio.Grid(os.environ["MCOMP_CONFIG"])
        call: Callable[[], Awaitable[Any]] = mcomp_calls(
            grid, grid.dict("texts"), await grid.region("values"), await grid.region("numbers")
        )[kind]
    else:
        from redis import asyncio as redis

        call = redis_calls(redis.Redis(**redis_address()))[kind]

    async def repeat(watch: Stopwatch) -> None:
        more = True
        while more:
            start = time.perf_counter_ns()
            check(await call())
            more = watch.record(start)

    for watch in rounds(seconds, WARM, calls):
        await asyncio.gather(*(repeat(watch) for _ in range(calls)))


if __name__ == "__main__":
    if sys.argv[3] == "1":
        measure_one(sys.argv[1], sys.argv[2], float(sys.argv[4]))
    else:
        asyncio.run(measure_many(sys.argv[1], sys.argv[2], int(sys.argv[3]), float(sys.argv[4])))
