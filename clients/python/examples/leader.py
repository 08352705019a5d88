# SPDX-License-Identifier: Apache-2.0
"""Leader election. Start it several times: one process leads and counts, and the others wait. If the leader is killed,
another continues the count.

    python3 leader.py NAME
"""

from __future__ import annotations

import sys
import time

import mcomp


def lead(counter: mcomp.Region, leader: mcomp.Lock) -> None:
    while True:
        count = int.from_bytes(counter.read(), "little") + 1
        counter.transaction().fence(leader).write(0, count).commit()  # has no effect if we are no longer the leader
        print(sys.argv[1], count, flush=True)
        time.sleep(0.1)


with mcomp.Grid() as grid:
    counter = grid.create_region("count", 8, exist_ok=True)
    while True:
        with grid.election("counter", name=sys.argv[1]) as leader:  # blocks until we are the leader
            try:
                lead(counter, leader)
            except mcomp.CompareFailed:
                print(sys.argv[1], "no longer leads", flush=True)
