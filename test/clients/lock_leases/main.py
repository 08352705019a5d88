# SPDX-License-Identifier: Apache-2.0
"""See test/clients/lock_leases.py."""

import sys

import mcomp

with mcomp.Grid(timeout=300) as grid:
    held = []
    for line in sys.stdin:
        _, name, length = line.split()
        held.append(grid.lock(name, lease={"long": 30, "default,swap": None}.get(length, 1)))
        if length.endswith(",swap"):
            held[-2].release()
        print("taken", held[-1].number, flush=True)
