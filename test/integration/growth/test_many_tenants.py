# SPDX-License-Identifier: Apache-2.0
"""Many tenants, each with a dictionary, a queue and a limiter, keep their data through each kind of outage."""

import json
import os
import unittest

from lib import case
from lib.replicated import HOME
from lib.tenants import TenantGrid, add_tenant, check_tenant, email

LARGE = os.environ.get("MCOMP_TEST_LARGE") == "1"
DIRECTORY_NODE = 2


class Tenants(unittest.TestCase):
    def start(self, count, segment_size, journal=False):
        self.count = count
        self.grid = self.enterContext(TenantGrid(segment_size, journal))
        self.client = self.enterContext(self.grid.connect())
        for number in range(count):
            add_tenant(self.client, number)

    def check_tenants(self):
        for number in range(self.count):
            check_tenant(self.client, number)

    def test_a_failover_and_a_restore(self):
        self.start(*((5000, "2GiB") if LARGE else (70, "32MiB")))
        grid = self.grid
        regions = json.loads(grid.mcomp("region", "list", "--json").stdout)["regions"]
        entries = [region["structure"]["entries"] for region in regions if region["structure"]]
        self.assertEqual(entries, [1] * 3 * self.count)

        grid.mcomp("snapshot", "now")
        grid.wait_for_two_copies()
        grid.cut_power(grid.machine_of(DIRECTORY_NODE, HOME))
        self.check_tenants()
        grid.start_machines(grid.machine_of(DIRECTORY_NODE, HOME))
        grid.wait_for_two_copies()

        for number in range(0, self.count, 7):
            self.client.dict(email(number))["number"] = "a mistake"
        grid.mcomp("snapshot", "restore", "--yes", "newest")
        self.check_tenants()
        add_tenant(self.client, self.count)

    @unittest.skipUnless(LARGE, "needs 3 GiB of shared memory: set MCOMP_TEST_LARGE=1")
    def test_a_power_cut(self):
        self.start(1000, "512MiB", journal=True)
        self.grid.cut_power(0, 1, 2)
        self.grid.start_machines(0, 1, 2)
        self.grid.wait_for_two_copies()
        self.check_tenants()
        add_tenant(self.client, self.count)


if __name__ == "__main__":
    case.main()
