# SPDX-License-Identifier: Apache-2.0
"""Takes locks with the Python client of any release. Reads "take NAME" and "release NAME", and prints a line of JSON for
each: the address and number of a lock that it has got, and otherwise null."""

import json
import sys

import mcomp


def take(grid: mcomp.Grid, name: str) -> mcomp.Lock:
    try:
        return grid.lock(name, wait=False, lease=30)
    except mcomp.InvalidArgument:  # a library before 0.5 has created its region, which looks like any other
        return grid.lock(f"{name}+0", wait=False, lease=30)


with mcomp.Grid(sys.argv[1], timeout=float(sys.argv[2])) as grid:
    held = {}
    for line in sys.stdin:
        verb, name = line.split()
        result = None
        if verb == "release":
            held.pop(name).release()
        else:
            try:
                held[name] = take(grid, name)
                result = [held[name].address, held[name].number]
            except mcomp.TimedOut:
                pass
        print(json.dumps(result), flush=True)
