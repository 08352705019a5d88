# SPDX-License-Identifier: Apache-2.0
"""A running grid of docker/cluster grows from three nodes to five with `docker compose up`."""

import json
import unittest

from cluster import K, NODES, inspect
from lib.waiting import wait_until
from project import Project

ADDED = 2
DICTIONARIES = 12
KEYS = 100


def entries(number):
    return {f"key-{key}": f"{number}-{key}-".ljust(3000, "x") for key in range(KEYS)}


class Growth(unittest.TestCase):
    def entries_by_node(self, project):
        found = [0] * (NODES + ADDED)
        for region in json.loads(project.run_client("--json", "region", "list").stdout)["regions"]:
            found[region["address"] // K] += (region["structure"] or {}).get("entries", 0)
        return found

    def test_added_nodes_take_their_share_without_a_restart(self):
        with Project("cluster") as project:
            project.shrink()
            project.up()
            for number in range(DICTIONARIES):
                lines = "".join(
                    json.dumps({"key": key, "value": value}) + "\n" for key, value in entries(number).items()
                )
                project.run_client("dict", "load", f"tenant-{number}", "-", stdin=lines.encode())
            started = {container: inspect(container)["State"]["StartedAt"] for container in project.running()}

            project.add_nodes()
            project.up()
            all_up = b"%d of %d nodes up" % (NODES + ADDED, NODES + ADDED)
            # It fails while a node is joining.
            wait_until(lambda: all_up in project.run_client("status", check=False).stdout, what="five nodes")
            fair_share = DICTIONARIES * KEYS // (NODES + ADDED)
            wait_until(
                lambda: min(self.entries_by_node(project)[NODES:]) >= fair_share // 3,
                what="a share of the entries on each added node",
            )

            for number in range(DICTIONARIES):
                saved = map(json.loads, project.run_client("dict", "save", f"tenant-{number}", "-").stdout.splitlines())
                self.assertTrue({entry["key"]: entry["value"] for entry in saved} == entries(number), number)
            self.assertEqual({container: inspect(container)["State"]["StartedAt"] for container in started}, started)
            done = wait_until(
                lambda: (now := project.run_client("snapshot", "now", check=False)).returncode == 0 and now,
                what="a snapshot",
            )
            shown = project.run_client("snapshot", "show", done.stdout.decode().split(":")[0])
            self.assertIn(b"5 nodes", shown.stdout)
