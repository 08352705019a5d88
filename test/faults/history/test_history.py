#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""There is an order in which all that clients did can have happened, whoever was killed meanwhile. And the checker that says so can say no."""
import os
import shutil
import unittest

import history
from lib import case

SEED = int(os.environ.get("MCOMP_TEST_SEED") or "1")


def turn_back(path):
    """Let somebody who has seen two values of a word, one after the other, see the first one again. False: nobody in this log has."""
    with open(path, encoding="utf-8") as file:
        lines = file.readlines()
    reads, seen = {}, {}
    for n, line in enumerate(lines):
        client, word, _, *rest = line.split()
        if word == "call":
            reads[client] = rest[1] if rest[0] == "read" and len(rest) == 2 else None
        elif word == "ok" and reads.get(client):
            values = seen.setdefault((client, reads[client]), [])
            if len(values) > 1:
                lines[n] = line.replace(rest[0], values[0])
                with open(path, "w", encoding="utf-8") as file:
                    file.writelines(lines)
                return True
            if rest[0] not in values:
                values.append(rest[0])
    return False


@unittest.skipUnless(shutil.which("go"), "the checker is written in Go, which is not installed: scripts/install-deps clients")
class History(unittest.TestCase):
    def test_checker(self):
        history.go("test", "-vet=off", ".")

    @case.only_in_full_runs
    def test_checker_passes_vet(self):
        """Costly with an empty cache, because vet analyzes the standard library too."""
        history.go("vet", ".")

    def one_wrong_value(self, checker, logs):
        self.assertTrue(any(turn_back(os.path.join(logs, name)) for name in sorted(os.listdir(logs)) if name.startswith("client")))
        code, said = history.check(checker, logs, os.path.join(logs, "pictures"))
        self.assertEqual(code, 1, said)
        self.assertIn("wrong=1 ", said)
        self.assertIn("not linearizable: ", said)
        self.assertIn("excerpt.html", os.listdir(os.path.join(logs, "pictures")))

    def test_one_memory_whoever_is_killed(self):
        history.run(rounds=case.scale(history.ROUNDS, 6), seed=SEED, after=self.one_wrong_value)

    @case.only_in_full_runs
    def test_one_memory_whichever_machine_loses_power(self):
        """With journals."""
        history.run(rounds=case.scale(history.ROUNDS, 6), seed=SEED, journal=True)

    def test_one_memory_whichever_disk_fails(self):
        """With copies = 2 and journals."""
        history.run(rounds=case.scale(12, 3), seed=SEED + 1, copies=2, journal=True)

    @case.only_in_full_runs
    def test_one_memory_with_leases_whichever_disk_fails(self):
        history.run(rounds=12, seed=SEED + 2, copies=2, journal=True, read_lease=True)

    @case.only_in_full_runs
    def test_one_memory_whichever_machine_fails(self):
        """With copies = 2."""
        history.build_checker()  # before there is another network
        why_not = history.network.enter()
        if why_not:
            self.skipTest(why_not)
        for i in range(case.scale(3)):
            history.run(rounds=5, seed=SEED + i, copies=2, read_lease=i % 2 == 1)


if __name__ == "__main__":
    case.main()
