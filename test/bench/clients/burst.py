# SPDX-License-Identifier: Apache-2.0
"""Puts entries with asyncio.gather(). test/bench/bursts describes the input and output."""

import asyncio
import sys

import mcomp


async def main() -> None:
    async with mcomp.aio.Grid() as grid:
        for name, count in map(str.split, sys.stdin):
            entries = grid.dict(name)
            puts = (entries.put(f"user{i}", i) for i in range(int(count)))
            errors = [found for found in await asyncio.gather(*puts, return_exceptions=True) if found is not True]
            print(len(errors), *errors[:1], flush=True)


asyncio.run(main())
