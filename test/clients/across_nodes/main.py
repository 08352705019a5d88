# SPDX-License-Identifier: Apache-2.0
"""See test/clients/across_nodes.py."""

import random
import sys

import mcomp


def transfer(grid, name, count):
    """Transfer money between banks on different nodes, and count the transfer at both."""
    banks = [grid.dict("north"), grid.dict("south")]
    rng = random.Random(name)
    for _ in range(count):
        rng.shuffle(banks)
        amount, (one, other) = rng.randrange(1, 100), banks
        grid.transaction().add(one, str(rng.randrange(20)), -amount).add(other, str(rng.randrange(20)), amount).add(
            one, name
        ).add(other, name).commit()


def put(grid, name, count):
    """Enqueue jobs, and count each in a dictionary on another node."""
    mails, noted = grid.jobs("mails", attempts=10000), grid.dict("noted")
    for number in range(count):
        grid.transaction().put(mails, f"{name} {number}").add(noted, name).commit()


def work(grid, _name, _count):
    """Move each job to a dictionary and a log on another node."""
    sent, history = grid.dict("sent"), grid.log("history")
    for job in grid.jobs("mails", attempts=10000, lease=2):
        try:
            grid.transaction().done(job).add(sent, job.data).append(history, job.data).commit()
        except mcomp.StepRefused as error:
            assert error.reason == "job_lost", error


with mcomp.Grid(timeout=300) as opened:
    globals()[sys.argv[1]](opened, sys.argv[2], int(sys.argv[3]))
