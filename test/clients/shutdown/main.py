# SPDX-License-Identifier: Apache-2.0
"""See test/clients/shutdown.py. The first argument is "blocking" or "asyncio"."""

import asyncio
import os
import sys
import threading

import mcomp

CONNECT_TIMEOUT_S = int(os.environ.get("CONNECT_TIMEOUT_S", "300"))
DAY_S = 86400


def work(grid, names):
    for job in grid.worker(*(grid.jobs(name, lease=DAY_S) for name in names), grace=DAY_S):
        with job:
            os.write(1, b"start %d\n" % job.data)
            threading.Event().wait(job.data % 3 / 1000)
            os.write(1, b"end %d\n" % job.data)


async def work_async(grid, names):
    async for job in grid.worker(*(grid.jobs(name, lease=DAY_S) for name in names), grace=DAY_S):
        async with job:
            os.write(1, b"start %d\n" % job.data)
            await asyncio.sleep(job.data % 3 / 1000)
            os.write(1, b"end %d\n" % job.data)


def schedule(grid, arguments):
    with grid.jobs("ticks").schedule("tick", arguments[0], int(arguments[1]) / 1000):
        threading.Event().wait()


async def schedule_async(grid, arguments):
    async with grid.jobs("ticks").schedule("tick", arguments[0], int(arguments[1]) / 1000):
        await asyncio.Event().wait()


async def main_async():
    async with mcomp.aio.Grid(timeout=300, connect_timeout=CONNECT_TIMEOUT_S) as grid:
        await globals()[f"{sys.argv[2]}_async"](grid, sys.argv[3:])


if sys.argv[1] == "asyncio":
    asyncio.run(main_async())
else:
    with mcomp.Grid(timeout=300, connect_timeout=CONNECT_TIMEOUT_S) as opened:
        globals()[sys.argv[2]](opened, sys.argv[3:])
