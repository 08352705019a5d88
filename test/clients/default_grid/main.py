# SPDX-License-Identifier: Apache-2.0
"""See test/clients/default_grid.py."""

import asyncio
import sys

import mcomp
import mcomp.aio


def read_blocking():
    with mcomp.Grid(timeout=300) as grid:
        return grid.read(1 << 20, 5)


async def read_async():
    async with mcomp.aio.Grid(timeout=300) as grid:
        return await grid.read(1 << 20, 5)


try:
    print(bytes(asyncio.run(read_async()) if "asyncio" in sys.argv else read_blocking()).decode())
except mcomp.Error as error:
    print(f"{'missing' if isinstance(error, FileNotFoundError) else 'error'}: {error}")
