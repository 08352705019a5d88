# SPDX-License-Identifier: Apache-2.0
"""The bank on a grid that grows from 3 to 6 nodes, with accounts in dictionaries that migrate and split (see
dict_teller.c). `bank.py --grow` runs it."""

import os
import subprocess
import time

from faults.bank import tellers
from lib import growth
from lib.grid import PROGRAMS, program
from lib.snapshots import Exchange, directory, take_once
from lib.waiting import wait_until

PROGRAMS["dict_teller"] = "test/faults/bank/dict_teller"
DICTIONARIES = ("bank-0", "bank-1")
ACCOUNTS = 300
ROUNDS = 24  # on one grid


class DictTeller(tellers.Teller):
    def start(self, seed):
        self.process = subprocess.Popen(
            [program("dict_teller"), "run", self.grid.config, str(ACCOUNTS), str(seed), self.path],
            stdin=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            env=dict(os.environ, MCOMP_LOCAL="yes" if self.number % 2 else "no"),
        )


class GrowingCampaign(tellers.Campaign):
    def __init__(self, grid, clients, seed):
        super().__init__(grid, ACCOUNTS, 0, seed)
        self.tellers = [DictTeller(grid, i, ACCOUNTS, 1) for i in range(clients)]

    def check(self, what, command, source, least):
        """Audits the grid or a snapshot, which must have at least `least` transfers."""
        found = tellers.audit(command, source, ACCOUNTS, name="dict_teller")
        wrong = tellers.faults_of(found, tellers.BALANCE * ACCOUNTS, least, self.begun())
        if wrong:
            raise AssertionError(f"{what}: {'; '.join(wrong)}")

    def check_snapshot(self, answer, least):
        if answer["status"] not in ("OK", "UNAVAILABLE", "ABORTED"):
            raise AssertionError(f"a round fails with {answer['status']}: {answer['message']}")
        if answer["status"] != "OK":
            return False
        path = os.path.join(directory(self.grid), answer["take_snapshot"]["file"])
        self.snapshots += 1
        self.check(f"snapshot {self.snapshots}", "audit-file", path, least)
        os.unlink(path)
        return True

    def take_snapshots_around(self, fault):
        """Takes one snapshot during the fault, and one after it, while the dictionaries are still growing."""
        least = self.done()
        with Exchange(self.grid) as exchange:
            exchange.send("take_snapshot")
            fault()
            self.check_snapshot(exchange.receive(), least)
        least = self.done()
        wait_until(lambda: self.check_snapshot(take_once(self.grid), least), what="a snapshot")

    def finish(self):
        for teller in self.tellers:
            teller.process.stdin.close()
        for teller in self.tellers:
            teller.stop()
        self.check("at the end", "audit", self.grid.config, self.done())
        return self.done()


def run(copies=1, journal=False, clients=3, rounds=ROUNDS, seed=1):
    """Starts a new grid after every ROUNDS rounds. Prints one line for each grid."""
    kind = growth.kind_of(copies, journal)
    for first in range(0, rounds, ROUNDS):
        begin = time.monotonic()
        with growth.open_grid(kind, seed) as grid:
            subprocess.run([program("dict_teller"), "open", grid.config, str(ACCOUNTS)], check=True)
            with (
                GrowingCampaign(grid, clients, seed) as campaign,
                growth.Growth(grid, DICTIONARIES, min(ROUNDS, rounds - first), seed) as growing,
            ):
                while not growing.is_done():
                    campaign.wait_for_transfers(10 * clients)
                    if campaign.chance.randrange(3) == 0:
                        campaign.fault(None)
                    growing.run_round(*[campaign.take_snapshots_around] if grid.snapd else [])
                summary = growing.finish()
                transfers = campaign.finish()
        print(
            f"bank: kind=growth grid={kind} seed={seed} {summary} client_kills={campaign.client_kills} transfers={transfers} "
            f"snapshots={campaign.snapshots} sum=exact seconds={time.monotonic() - begin:.1f}",
            flush=True,
        )
        seed += 1
