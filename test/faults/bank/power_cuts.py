# SPDX-License-Identifier: Apache-2.0
"""The bank of transactions on a grid with two copies and a journal, during power cuts and disk faults.
`bank.py --copies 2 --journal` runs it."""

import subprocess
import time

from faults.bank import tellers
from lib.disk_faults import DiskFaults
from lib.durable import DurableGrid
from lib.grid import program

FAULTS_PER_GRID = 24


class DiskCampaign(tellers.ReplicatedCampaign):
    def __init__(self, grid, accounts, clients, seed):
        super().__init__(grid, accounts, clients, seed)
        self.faults = DiskFaults(grid, self.seed(), lambda: self.wait_for_transfers(5 * clients))

    def round(self, keep=False):
        del keep
        print(f"bank: {self.faults.next()}", flush=True)
        self.role_changes.follow_fault()


def run(clients=4, accounts=200, faults=FAULTS_PER_GRID, seed=1):
    """Continues on a new grid after every FAULTS_PER_GRID faults. Each acknowledged transfer must be there, and each
    transfer is whole."""
    for first in range(0, faults, FAULTS_PER_GRID):
        begin, count = time.monotonic(), min(FAULTS_PER_GRID, faults - first)
        with DurableGrid(segment_size=tellers.K, seed=seed, longer_ms=10) as grid:
            subprocess.run([program("teller"), "open", grid.config, str(accounts)], check=True)
            with DiskCampaign(grid, accounts, clients, seed) as campaign:
                for _ in range(count):
                    campaign.wait_for_transfers(5 * clients)
                    campaign.round()
                transfers = campaign.finish()
            grid.assert_journals_match_memory()
        print(
            f"bank: kind=transactions copies=2 journal=always clients={clients} seed={seed} transfers={transfers} faults={count} sum=exact "
            f"seconds={time.monotonic() - begin:.1f}",
            flush=True,
        )
        seed += 1
