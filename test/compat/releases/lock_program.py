# SPDX-License-Identifier: Apache-2.0
"""Takes locks with the Python client of any release. Reads "take NAME" and "release NAME", and prints a line of JSON for
each: the address and number of a lock that it has got, and otherwise null."""

import json
import sys

import mcomp


with mcomp.Grid(sys.argv[1], timeout=float(sys.argv[2])) as grid:
    held = {}
    for line in sys.stdin:
        verb, name = line.split()
        result = None
        if verb == "release":
            held.pop(name).release()
        else:
            try:
                held[name] = grid.lock(name, wait=False, lease=30)
                result = [held[name].address, held[name].number]
            except mcomp.TimedOut:
                pass
        print(json.dumps(result), flush=True)
