# SPDX-License-Identifier: Apache-2.0
"""Uses a grid during an upgrade. See test/compat/releases/running_programs.py."""

import sys

import mcomp

with mcomp.Grid(sys.argv[1], timeout=240) as grid:
    values, queue, log = grid.dict("values", nodes="all"), grid.jobs("python"), grid.log("python", "1MiB")
    left, right = (grid.create_region(f"account/{node}", 8, node=node, exist_ok=True).address() for node in (0, 1))
    sums = grid.create_region("sums", dtype="i8", shape=4, exist_ok=True).array()
    for line in sys.stdin:
        number = int(line)
        with grid.lock("turn"):
            values[f"python {number}"] = number
        queue.put(number)
        log.append(number)
        grid.transaction().add(left, -1).add(right, 1).commit()
        sums.add_at([1, 3], 1)
        print(values.add("python", 1), flush=True)
