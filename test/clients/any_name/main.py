# SPDX-License-Identifier: Apache-2.0
"""See test/clients/any_name.py."""

import asyncio
import sys

import mcomp.aio


async def main() -> None:
    async with mcomp.aio.Grid(timeout=300) as grid:
        for region in await grid.regions():
            print(region.name)
        for name in sys.argv[1:]:
            await grid.dict(name).add("uses")
            try:
                async with grid.lock(name, shared=True, wait=False):
                    print("free")
            except mcomp.TimedOut:
                print("held")


asyncio.run(main())
