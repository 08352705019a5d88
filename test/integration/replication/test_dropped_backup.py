#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""A backup that is cut off from the council does not learn that its primary has dropped it."""

import json
import unittest

from lib import case, network
from lib.machines import Machines
from lib.replicated import HOME, SECOND
from lib.waiting import wait_until

WHY_NOT = network.enter()


@unittest.skipIf(WHY_NOT, WHY_NOT)
class DroppedBackup(unittest.TestCase):
    def test_copies_does_not_count_it(self):
        with Machines() as grid:
            wait_until(lambda: [grid.status(0, side).get("copies") for side in (HOME, SECOND)] == [2, 2])
            for other in 0, 2:
                grid.cut(1, other)
                grid.cut(other, 1)
            wait_until(lambda: grid.status(0, HOME).get("copies") == 1, what="the backup to be dropped")
            shown = grid.mcomp("--json", "--timeout", "1min", "copies", check=False)
            roles = [process["role"] for process in json.loads(shown.stdout) if process["node"] == 0]
            self.assertEqual(roles[HOME], "primary")
            self.assertIn(roles[SECOND], ("waiting", "filling"))


if __name__ == "__main__":
    case.main()
