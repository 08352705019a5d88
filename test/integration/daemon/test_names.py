#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Host names that move to other addresses, as in containers, or resolve to several. Needs root, to give the processes
their own /etc/hosts."""

import json
import re
import subprocess
import unittest

from lib import case
from lib.grid import Grid, program
from lib.snapshots import status, take, take_after_fault
from lib.waiting import PATIENCE_S

OWN_HOSTS = ("unshare", "-m", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"')


class NamedGrid(Grid):
    """A grid in which node i has the host name n<i>. All nodes use the same two ports."""

    def __init__(self, nodes):
        super().__init__(nodes=nodes, snapd=True, start=False)
        self.at = dict.fromkeys(range(nodes), 1)

    def __enter__(self):
        super().__enter__()
        self.hosts = self.path("hosts")
        self.within = (*OWN_HOSTS, self.hosts)
        return self

    def write_config(self, name=None, segment_size=None, **options):
        super().write_config(name, segment_size, **options)
        with open(self.config, encoding="utf-8") as file:
            text = file.read()
        text = re.sub(
            r"node (\d) \{.*\}",
            lambda node: (
                f'node {node[1]} {{ address = "n{node[1]}:{self.ports[0].number}" '
                f'snapshot_address = "n{node[1]}:{self.snapshot_ports[0].number}" }}'
            ),
            text,
        )
        with open(self.config, "w", encoding="utf-8") as file:
            file.write(text)

    def write_hosts(self, *last, also=()):
        """Maps node i to 127.0.0.last[i]. `also` has extra lines for the hosts file."""
        self.at = dict(enumerate(last))
        lines = ["127.0.0.1 localhost", *also, *(f"127.0.0.{at} n{node}" for node, at in self.at.items())]
        with open(self.hosts, "w", encoding="utf-8") as file:  # rewrite in place, because the file is bind-mounted
            file.write("\n".join(lines) + "\n")

    def snapshot_port(self, _node=0):
        return self.snapshot_ports[0].number

    def snapshot_host(self, node=0):
        return f"127.0.0.{self.at[node]}"

    def start_named(self, *nodes):
        for node in nodes:
            self.servers[node] = self.launch(node, launcher=self.within)
            self.snapds[node] = self.launch_snapd(node, launcher=self.within)
        for node in nodes:
            self.servers[node].wait_notice("READY=1")
            self.snapds[node].wait_notice("READY=1")

    def run_named(self, *arguments):
        return subprocess.run(
            [*self.within, program("mcomp"), "-c", self.config, *arguments],
            capture_output=True,
            text=True,
            timeout=PATIENCE_S,
            check=False,
        )


def lacks_mount_namespaces():
    return subprocess.run(["unshare", "-m", "true"], capture_output=True, check=False).returncode != 0


@unittest.skipIf(lacks_mount_namespaces(), "needs root, for name spaces of its own (unshare -m)")
class HostNames(unittest.TestCase):
    def test_nodes_swap_addresses(self):
        with NamedGrid(3) as grid:
            grid.write_hosts(2, 3, 4)
            grid.start_named(0, 1, 2)
            self.assertEqual(take(grid)["status"], "OK")
            for node in (1, 2):
                grid.kill(node)
                grid.kill_snapd(node)
            grid.write_hosts(2, 4, 3)
            grid.start_named(1, 2)
            for _ in range(3):
                response = take(grid)
                self.assertEqual(response["status"], "OK", response["message"])

    def test_stale_name_resolution(self):
        with NamedGrid(3) as grid:
            grid.write_hosts(2, 3, 4)
            grid.start_named(0, 1, 2)
            self.assertEqual(take(grid)["status"], "OK")
            for node in (1, 2):
                grid.kill(node)
                grid.kill_snapd(node)
            grid.write_hosts(2, 4, 3)
            grid.start_named(1, 2)
            grid.write_hosts(2, 3, 4)  # what a stale DNS cache would return
            response = take(grid)
            self.assertRegex(response["message"], "node [12] answers there, not node [12]")
            grid.write_hosts(2, 4, 3)
            take_after_fault(grid)
            self.assertEqual(status(grid)["last_error"], "")

    def test_name_with_an_address_that_has_no_listener(self):
        with NamedGrid(2) as grid:
            grid.write_hosts(2, 3)
            grid.start_named(0, 1)
            grid.write_hosts(2, 3, also=("127.0.0.1 n0", "127.0.0.1 n1"))  # these addresses are tried first
            response = take(grid)
            self.assertEqual(response["status"], "OK", response["message"])
            found = [
                line for line in json.loads(grid.run_named("--json", "doctor").stdout) if line["check"] == "network"
            ]
            self.assertEqual([line["state"] for line in found], ["ok"], found)


if __name__ == "__main__":
    case.main()
