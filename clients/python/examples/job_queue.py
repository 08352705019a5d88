# SPDX-License-Identifier: Apache-2.0
"""A job queue. Start any number of workers and kill them at any time: no job is lost, and none is counted twice.

python3 job_queue.py put 1000    queues the numbers from 1 to 1000
python3 job_queue.py work        adds the square of each to a total, and runs until killed
"""

from __future__ import annotations

import sys

import mcomp

with mcomp.Grid() as grid:
    squares, totals = grid.jobs("squares"), grid.dict("squares")
    if sys.argv[1] == "work":
        for job in squares:
            with job:
                # finishes and counts the job atomically
                grid.transaction().done(job).add(totals, "total", job.data**2).commit()
    else:
        for number in range(1, int(sys.argv[2]) + 1):
            squares.put(number)
