# SPDX-License-Identifier: Apache-2.0
"""See test/clients/distinct_names.py."""

import asyncio
import sys

import mcomp.aio

held = []


async def is_unused(grid: mcomp.aio.Grid, kind: str, name: str) -> bool:
    if kind == "dict":
        entries = grid.dict(name)
        cached = entries.cached(3600)
        return await cached.get("uses") is None and await entries.add("uses") == await cached.get("uses") == 1
    if kind == "region":
        region = await grid.create_region(name, 8, exist_ok=True)
        return await grid.fetch_add(region.address(), 1) == 0
    if kind == "drop":
        await grid.dict(name).drop()
    elif kind == "drop cache":
        await grid.cache(name).drop()
    elif kind == "drop limiter":
        await grid.limiter(name, 1).drop()
    elif kind == "jobs":
        await grid.jobs(name).put(1)
    elif kind == "log":
        await grid.log(name).append(1)
    elif kind == "find":
        await grid.find_lock(name)
    else:
        held.append(await grid.lock(name, wait=False, lease=30))
    return True


async def main() -> None:
    async with mcomp.aio.Grid(timeout=300, strict_names=sys.argv[1] == "strict") as grid:
        for kind, name in zip(sys.argv[2::2], sys.argv[3::2]):
            try:
                print("ok" if await is_unused(grid, kind, name) else "shared")
            except mcomp.Error as error:
                print(error)


asyncio.run(main())
