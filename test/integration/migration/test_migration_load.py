#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""A dictionary, a queue and a log migrate again and again under load, while servers are killed. migrating_user.c checks
every call and count."""

import json
import random
import signal
import subprocess
import unittest

from lib import case
from lib.grid import Grid, program
from lib.journaled import Journaled
from lib.replicated import ReplicatedGrid
from lib.waiting import PATIENCE_S, idle, wait_until

SEED = 41
SIZE = "24MiB"
PRIMARY = 2


class MigrationsUnderLoad(unittest.TestCase):
    def run_load(self, grid, rounds, disturb):
        """Calls disturb(rng) after each forced migration, a moment into the next one."""
        rng = random.Random(SEED)
        user = self.enterContext(
            subprocess.Popen(
                [program("migrating_user"), grid.config, str(SEED)],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
            )
        )
        self.addCleanup(user.kill)
        moved, changed_node = set(), False
        while rounds > 0 or len(moved) < 3 or not changed_node:
            line = user.stdout.readline()
            self.assertTrue(line, "the program has failed")
            name, source, target = line.split()
            moved.add(name)
            changed_node |= source != target
            if rounds > 0:
                idle(rng.random() * 0.03)
                disturb(rng)
            rounds -= 1
        user.stdin.close()
        self.assertEqual(user.stdout.read().splitlines()[-1:], ["ok"])
        self.assertEqual(user.wait(PATIENCE_S), 0)
        wait_until(
            lambda: "migration/" not in json.dumps(json.loads(grid.mcomp("region", "list", "--json").stdout)),
            what="the end of the last migration",
        )

    def test_with_killed_servers(self):
        grid = self.enterContext(Grid(nodes=3, segment_size=SIZE))

        def restart(rng):
            node = rng.randrange(3)
            grid.kill(node, rng.choice([signal.SIGKILL] * 3 + [signal.SIGTERM]))
            grid.start(node)

        self.run_load(grid, case.scale(40, least=8), restart)

    def test_with_a_journal_and_power_cuts(self):
        grid = self.enterContext(Journaled(nodes=3, segment_size=SIZE))

        def cut_power(rng):
            node = rng.randrange(3)
            grid.cut_power(node)
            grid.start(node)

        self.run_load(grid, case.scale(15, least=3), cut_power)

    def test_with_two_copies_and_takeovers(self):
        grid = self.enterContext(ReplicatedGrid(segment_size=SIZE))

        def take_over(rng):
            grid.wait_for_two_copies()
            node = rng.randrange(3)
            side = grid.primary(node)
            grid.kill_process(node, side)
            wait_until(lambda: grid.status(node, 1 - side).get("copy_role") == PRIMARY, what="the takeover")
            grid.start_processes((node, side))

        self.run_load(grid, case.scale(10, least=2), take_over)


if __name__ == "__main__":
    case.main()
