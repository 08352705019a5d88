# SPDX-License-Identifier: Apache-2.0
"""Fills one NumPy array from several processes, and prints its sum. Start it four times: each process claims different
rows. If one is killed, another takes over its rows.

    python3 share_array.py
"""

from __future__ import annotations

import mcomp
import numpy

ROWS, COLUMNS, PARTS = 1000, 1000, 50

with mcomp.Grid() as grid:
    table = grid.create_region("table", shape=(ROWS, COLUMNS), dtype="f8", exist_ok=True).array()
    done = grid.create_region("table.done", shape=(PARTS,), dtype="u8", exist_ok=True)  # 1 for each finished part
    grid.create_region("table.locks", 8 * PARTS, exist_ok=True)
    while (missing := numpy.flatnonzero(done.array()[...] == 0)).size:
        for part in missing.tolist():
            try:
                with grid.lock(f"table.locks+{8 * part}", wait=False) as lock:
                    rows = numpy.arange(part * ROWS // PARTS, (part + 1) * ROWS // PARTS)
                    table[rows[0] : rows[-1] + 1] = numpy.outer(rows, numpy.arange(COLUMNS))
                    done.transaction().fence(lock).write(8 * part, 1).commit()
            except (mcomp.TimedOut, mcomp.CompareFailed):
                pass  # another process is working on this part
    print(table[...].sum())  # 249500250000.0
