# SPDX-License-Identifier: Apache-2.0
"""Runs puts and transactions with asyncio.gather(). test/bench/bursts describes the input and output."""

import asyncio
import sys
from collections.abc import Awaitable, Iterator

import mcomp


def generate_calls(grid: mcomp.aio.Grid, kind: str, count: int, names: list[str]) -> Iterator[Awaitable[object]]:
    first, second = map(grid.dict, names)
    for i in range(count):
        key = f"user{i}"
        yield (
            first.put(key, i) if kind == "puts" else grid.transaction().put(first, key, i).put(second, key, i).commit()
        )


async def main() -> None:
    async with mcomp.aio.Grid() as grid:
        for kind, count, *names in map(str.split, sys.stdin):
            calls = generate_calls(grid, kind, int(count), names)
            if kind == "loop":
                results = [await call for call in calls]
            else:
                results = await asyncio.gather(*calls, return_exceptions=True)
            errors = [result for result in results if isinstance(result, BaseException)]
            print(len(errors), *errors[:1], flush=True)


asyncio.run(main())
