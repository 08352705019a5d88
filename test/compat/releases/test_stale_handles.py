#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Programs of this version and the last keep their dictionaries, queues and logs open while these grow, go back in time
and are dropped. The memory around the structures then gets new owners, whose bytes must never change."""

import os
import pickle
import random
import unittest

from lib import case
from lib.grid import Grid
from lib.memory_loss import lose_memory
from lib.python_client import mcomp
from lib.releases import COMMITS, LAST
from lib.snapshots import take
from lib.waiting import PATIENCE_S, wait_until
from python_program import PythonProgram, Refused

RELEASES = {"current": None, "released": COMMITS[LAST]}
SEED = int(os.environ.get("MCOMP_TEST_SEED") or "1")
MIB, BLOCK = 1 << 20, 1 << 16
K = 40 * MIB
DATA_NODE, DIRECTORY_NODE = 0, 1
SPACING = 2 * MIB  # between the structures' addresses, so that each can grow in place
STORED_LENGTH_AT = 4032


class StaleHandles(unittest.TestCase):
    def start(self, migration):
        print(f"MCOMP_TEST_SEED={SEED}")
        self.random = random.Random(SEED)
        self.grid = self.enterContext(Grid(nodes=2, segment_size=K, snapd=True, migration=migration))
        self.client = self.enterContext(
            mcomp.Grid(self.grid.config, timeout=PATIENCE_S, protect_structures=False, strict_names=False)
        )
        self.writers = {}
        for name, release in RELEASES.items():
            program = PythonProgram(release, self.grid.config)
            self.addCleanup(program.close)
            self.writers |= {f"{kind}/{name}": program for kind in ("dict", "jobs", "log")}
        self.create_structures()
        for name in self.random.sample(sorted(self.writers), 2):  # as in a snapshot of an earlier version
            self.client.region(name).write(STORED_LENGTH_AT, bytes(16))
        self.assertEqual(take(self.grid)["status"], "OK")

    def create_structures(self):
        for name, program in self.writers.items():
            self.client.create_region(name, 4 * BLOCK, node=DATA_NODE, alignment=SPACING)
            program.fill(name, 0, 1)

    def settled_regions(self):
        def list_regions():
            regions = self.client.regions()
            return None if any(info.name.startswith("migration/") for info in regions) else [regions]

        return wait_until(list_regions, what="the end of all migrations")[0]

    def grow(self):
        for name, program in self.writers.items():
            if name.startswith("log/") or self.random.random() < 0.3:
                program.grow(name, 12 * BLOCK)
            program.fill(name, 1, self.random.randrange(60, 80))
            self.assertGreater(self.client.region(name).info.length, 4 * BLOCK)
        self.settled_regions()

    def restore(self):
        self.grid.mcomp("snapshot", "restore", "--yes", "newest")

    def recover(self, node, choice):
        lose_memory(self.grid, node)
        self.grid.start(node)
        self.grid.start_snapd(node)
        self.grid.mcomp("recover", "--yes", choice)

    def drop(self):
        for name in self.writers:
            self.client.drop_region(name)

    def lose_names(self):
        self.drop()
        self.create_structures()
        self.recover(DIRECTORY_NODE, "snapshot")
        self.assertEqual(sum("/unnamed-" in info.name for info in self.client.regions()), len(self.writers))

    def create_guards(self):
        """Gives all free memory that the structures have ever had to new regions. Returns these with their bytes."""
        end, guards = len(self.writers) * SPACING, []
        taken = sorted((info.address, info.length) for info in self.settled_regions() if info.address < end)
        address = 0
        for start, length in [*taken, (end, 0)]:
            if address < start:
                guards.append(self.client.create_region(f"guard-{len(guards)}", start - address, at=address))
                guards[-1].write(start - address - 1, b"g")
            address = start + length
        return [(guard, guard.read()) for guard in guards]

    def check_round(self, event, may_be_full):
        self.grow()
        event()
        guards = self.create_guards()
        for name, program in self.writers.items():
            try:
                program.fill(name, 100, self.random.randrange(60, 80))
            except Refused as error:
                if not (may_be_full and "is full" in str(error)):
                    raise
        self.assertEqual([guard.info.name for guard, before in guards if guard.read() != before], [])
        self.assertNotIn("damaged:", self.grid.mcomp("doctor", check=False).stdout.decode())
        self.settled_regions()
        self.restore()

    def check_history(self, migration):
        self.start(migration)
        events = {
            "restore": self.restore,
            "rewind": lambda: self.recover(DATA_NODE, "rewind"),
            "lost data": lambda: self.recover(DATA_NODE, "snapshot"),
            "lost directory": lambda: self.recover(DIRECTORY_NODE, "snapshot"),
            "lost names": self.lose_names,
            "drop": self.drop,
        }
        for name in self.random.sample(sorted(events), len(events)) * case.scale(2):
            print(name, flush=True)
            self.check_round(events[name], may_be_full=migration == "off")

    def test_servers_grow_the_structures(self):
        self.check_history("full")

    @case.only_in_full_runs
    def test_clients_grow_the_structures(self):
        self.check_history("off")

    def test_a_table_that_the_last_release_pickled(self):
        grid = self.enterContext(Grid(nodes=1, segment_size=K))
        client = self.enterContext(mcomp.Grid(grid.config, timeout=PATIENCE_S))
        program = PythonProgram(RELEASES["released"], grid.config)
        self.addCleanup(program.close)
        options = {"width": 1, "optimizer": mcomp.SGD(lr=1), "scale": 0}
        client.table("created here", **options)
        for name in "created here", "created by the release":
            table = pickle.loads(bytes.fromhex(program.pickle_table(name)))
            table.step([7], [[2]])
            self.assertEqual(table[7].tolist(), [-3])
            client.table(name).drop()
            client.table(name, **options)
            self.assertRaisesRegex(mcomp.NotFound, "was dropped", table.step, [7], [[2]])


if __name__ == "__main__":
    case.main()
