# SPDX-License-Identifier: Apache-2.0
"""The history checker on a grid that grows from 3 to 6 nodes. Half of the clients use raw words on the initial nodes,
the others keys of a dictionary that migrates and splits (see dict_history.c). `history.py --grow` runs it."""

import os
import struct
import subprocess
import time

from faults.history import history
from lib import growth
from lib.grid import PROGRAMS, program
from lib.waiting import PATIENCE_S, wait_until

PROGRAMS["dict_history"] = "test/faults/history/dict_history"
DICTIONARY = "history"
CLIENTS = 3  # of each process
BETWEEN = 300  # operations of each kind from one round to the next
RAW_BYTES = 1 << 20  # at the start and in the middle of each initial node: more than places.c uses in a run
BORDER_BYTES = 4096


class DictRecorder(history.Recorder):
    def __init__(self, campaign, seed):  # pylint: disable=super-init-not-called
        self.process = subprocess.Popen(
            [
                program("dict_history"),
                "run",
                campaign.grid.config,
                campaign.dict_shared,
                campaign.log("dict"),
                str(CLIENTS),
                str(seed),
            ],
            stdin=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            env=dict(os.environ, MCOMP_LOCAL="yes" if seed % 2 else "no"),
        )


class GrowingCampaign(history.Campaign):
    kinds = (history.Recorder, DictRecorder, DictRecorder)

    def __init__(self, grid, seed):
        super().__init__(grid, seed)
        self.dict_shared = grid.path("dict-shared")
        with open(self.dict_shared, "wb") as file:
            file.write(bytes(history.SHARED_BYTES))

    def __enter__(self):
        self.recorders = [kind(self, self.seed()) for kind in self.kinds]
        return self

    def dict_operations(self):
        with open(self.dict_shared, "rb") as file:
            return struct.unpack("<Q", file.read(8))[0]

    def wait_for_both_kinds(self):
        wanted = self.dict_operations() + BETWEEN
        wait_until(
            lambda: self.wait_for_operations(BETWEEN) or self.dict_operations() >= wanted,
            what="some operations on the dictionary",
        )

    def kill_clients(self):
        i = self.chance.randrange(len(self.recorders))
        self.recorders[i].kill()
        self.client_kills += 1
        self.recorders[i] = self.kinds[i](self, self.seed())

    def finish(self):
        super().finish()
        subprocess.run(
            [program("dict_history"), "end", self.grid.config, self.dict_shared, self.log("dict-end")],
            check=True,
            timeout=2 * PATIENCE_S,
        )


def name_raw_memory(grid):
    """Keeps the dictionary away from the raw words. A node with unnamed data would get no parts at all."""
    for node in range(growth.INITIAL_NODES):
        start = node * growth.SEGMENT_BYTES
        before = BORDER_BYTES if node else 0
        grid.mcomp("region", "create", f"low-{node}", RAW_BYTES + before, "--at", start - before)
        grid.mcomp("region", "create", f"high-{node}", RAW_BYTES, "--at", start + growth.SEGMENT_BYTES // 2)


def run_grid(kind, rounds, seed):
    checker = history.build_checker()
    begin = time.monotonic()
    with growth.open_grid(kind, seed) as grid:
        name_raw_memory(grid)
        with growth.Growth(grid, [DICTIONARY], rounds, seed) as growing, GrowingCampaign(grid, seed) as campaign:
            while not growing.is_done():
                campaign.wait_for_both_kinds()
                if campaign.chance.randrange(3) == 0:
                    campaign.kill_clients()
                growing.run_round()
            summary = growing.finish()
            campaign.finish()
        history.judge(
            checker,
            campaign,
            seed,
            f"kind=growth grid={kind} seed={seed} {summary} load_s={time.monotonic() - begin:.1f}",
        )


def run(copies=1, journal=False, rounds=history.ROUNDS, seed=1):
    """Starts a new grid after every history.ROUNDS rounds. Prints one line for each grid."""
    for number, first in enumerate(range(0, rounds, history.ROUNDS)):
        run_grid(growth.kind_of(copies, journal), min(history.ROUNDS, rounds - first), seed + number)
