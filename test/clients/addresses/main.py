# SPDX-License-Identifier: Apache-2.0
"""See test/clients/addresses.py."""

import asyncio
import inspect
import sys
from typing import Any

import mcomp
import mcomp.aio

SEGMENT_BYTES = 1 << 20
LOOP = asyncio.new_event_loop()


def wait(result: Any) -> Any:
    return LOOP.run_until_complete(result) if inspect.isawaitable(result) else result


def main() -> None:
    kind: Any = mcomp.aio.Grid if "asyncio" in sys.argv else mcomp.Grid
    grid: Any = None
    for command, milliseconds, argument in map(str.split, sys.stdin):
        timeout = int(milliseconds) / 1000
        try:
            if command == "open":
                grid = wait((kind.connect if "://" in argument else kind)(argument, timeout=timeout))
            elif command == "close":
                wait(grid.close())
            elif command == "snapshot":
                wait(grid.take_snapshot(timeout=timeout))
            elif command == "holders":
                print(",".join(map(str, wait(grid.snapshots(timeout=timeout))[0].nodes)), flush=True)
                continue
            else:
                if int(argument) >= grid.config.total_nodes:
                    wait(grid.refresh_nodes())
                wait(grid.fetch_add(int(argument) * SEGMENT_BYTES, 1, timeout=timeout))
            print("ok", flush=True)
        except mcomp.Error as error:
            print(error, flush=True)


main()
