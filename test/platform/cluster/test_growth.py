# SPDX-License-Identifier: Apache-2.0
"""A running grid of compose.yaml grows from three nodes to six with `docker compose up`."""

import json
import unittest

from cluster import K, NODES, SERVERS, SNAPDS, Cluster
from lib.waiting import wait_until

ADDED = 3
DICTIONARIES = 12
KEYS = 100


def entries(number):
    return {f"key-{key}": f"{number}-{key}-".ljust(3000, "x") for key in range(KEYS)}


class Growth(unittest.TestCase):
    def entries_by_node(self, cluster):
        found = [0] * (NODES + ADDED)
        for region in json.loads(cluster.mcomp("--json", "region", "list").stdout)["regions"]:
            found[region["address"] // K] += (region["structure"] or {}).get("entries", 0)
        return found

    def test_added_nodes_take_their_share_without_a_restart(self):
        with Cluster() as cluster:
            for number in range(DICTIONARIES):
                lines = "".join(
                    json.dumps({"key": key, "value": value}) + "\n" for key, value in entries(number).items()
                )
                cluster.mcomp("dict", "load", f"tenant-{number}", "-", stdin=lines.encode())
            started = {service: cluster.state(service)["StartedAt"] for service in SERVERS + SNAPDS}

            for _ in range(ADDED):
                cluster.add_node()
            cluster.up()
            all_up = b"%d of %d nodes up" % (NODES + ADDED, NODES + ADDED)
            # It fails while a node is joining.
            wait_until(lambda: all_up in cluster.mcomp("status", check=False).stdout, what="six nodes")
            fair_share = DICTIONARIES * KEYS // (NODES + ADDED)
            wait_until(
                lambda: min(self.entries_by_node(cluster)[NODES:]) >= fair_share // 3,
                what="a share of the entries on each added node",
            )

            for number in range(DICTIONARIES):
                saved = map(json.loads, cluster.mcomp("dict", "save", f"tenant-{number}", "-").stdout.splitlines())
                self.assertTrue({entry["key"]: entry["value"] for entry in saved} == entries(number), number)
            self.assertEqual({service: cluster.state(service)["StartedAt"] for service in started}, started)
            done = wait_until(
                lambda: (now := cluster.mcomp("snapshot", "now", check=False)).returncode == 0 and now,
                what="a snapshot",
            )
            shown = cluster.mcomp("snapshot", "show", done.stdout.decode().split(":")[0])
            self.assertIn(b"6 nodes", shown.stdout)
