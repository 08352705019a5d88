# SPDX-License-Identifier: Apache-2.0
"""Tests the production setup of compose.copies.yaml, two copies with a journal: as shipped, and with TLS. No
acknowledged write may be lost."""

import json
import os
import threading
import unittest

import cluster as containers
from cluster import GIB, K, MIB, NODES, Cluster, ShippedCluster, docker, power_off
from lib.waiting import PATIENCE_S, wait_until

FILES = ("compose.yaml", "compose.copies.yaml", "compose.security.yaml", "compose.copies.security.yaml")
WRITES = 2


def machine(i):
    """Return the containers that share a machine's memory: node i's home processes and the previous node's second
    processes."""
    before = (i - 1) % NODES
    return [f"mcompd-{i}", f"snapd-{i}", f"second-{before}", f"second-snapd-{before}", f"memory-{i}"]


class Writer(threading.Thread):
    """Writes increasing numbers to one address on each node and reads them back, with a new client each time. Stops at
    the first error."""

    def __init__(self, cluster):
        super().__init__(daemon=True)
        self.cluster = cluster
        self.rounds, self.error = 0, None
        self.stopping = threading.Event()

    def run(self):
        try:
            while not self.stopping.is_set():
                data = f"{self.rounds + 1:08}".encode()
                for node in range(NODES):
                    self.cluster.write(node * K + 4096, data)
                    found = self.cluster.read(node * K + 4096, 8)
                    if found != data:
                        raise AssertionError(f"node {node} has {found} in place of {data}")
                self.rounds += 1
        except Exception as error:  # pylint: disable=broad-exception-caught
            self.error = error

    def wait_for_more(self):
        target = self.rounds + WRITES
        wait_until(lambda: self.error or self.rounds >= target, what=f"{WRITES} more rounds of writes")
        if self.error:
            raise self.error

    def end(self):
        self.stopping.set()
        self.join(PATIENCE_S)


class TwoCopies(unittest.TestCase):
    cluster = None

    @classmethod
    def start(cls, cluster, disk_space):
        if containers.ENGINE.disk_space() < disk_space:
            raise unittest.SkipTest(f"the journals need {disk_space // GIB} GiB on a disk for the engine's volumes")
        cls.cluster = cls.enterClassContext(cluster())

    def roles(self):
        """Return the state of each node's home and second process."""
        found = json.loads(self.cluster.mcomp("copies", "--json", "--timeout", "10s", check=False).stdout or "[]")
        return [process["role"] for process in found]

    def wait_for_two_copies(self):
        nodes = NODES + self.cluster.added
        wait_until(
            lambda: sorted(self.roles()) == ["backup"] * nodes + ["primary"] * nodes, what="two copies of all nodes"
        )
        expected = f"{nodes} of {nodes} nodes have all their data on two disks".encode()
        wait_until(lambda: expected in self.cluster.mcomp("doctor", check=False).stdout, what="two disks for all nodes")


class Shipped(TwoCopies):
    @classmethod
    def setUpClass(cls):
        cls.start(ShippedCluster, 8 * GIB)

    def test_a_grown_grid_recovers_when_all_containers_are_killed(self):
        cluster, segment = self.cluster, ShippedCluster.SEGMENT
        self.wait_for_two_copies()
        cluster.add_node()
        cluster.up()
        self.wait_for_two_copies()
        written = {node * segment + segment // 2: os.urandom(MIB) for node in range(NODES + 1)}
        for address, data in written.items():
            cluster.write(address, data)

        cluster.kill_all()
        for memory in (*containers.HOLDERS, "memory-3", "second-memory-3"):
            left = docker(
                "run",
                "--rm",
                "--network",
                "none",
                "--volume",
                f"{cluster.name}_{memory}:/memory:nocopy",
                containers.ENGINE.base,
                "ls",
                "/memory",
            )
            self.assertEqual(left, "", memory)
        cluster.up()

        for address, data in written.items():
            self.assertTrue(cluster.read(address, MIB) == data, hex(address))
        self.wait_for_two_copies()


class WithTls(TwoCopies):
    @classmethod
    def setUpClass(cls):
        cls.start(lambda: Cluster(FILES), 5 * GIB)

    def lose(self, i):
        """Destroy all containers of a machine at once, along with its memory."""
        lost = [self.cluster.container(service) for service in machine(i)]
        power_off(*lost)
        docker("rm", *lost)
        docker("volume", "rm", f"{self.cluster.name}_memory-{i}")

    def test_clients_survive_the_loss_of_any_machine(self):
        data = os.urandom(2 * MIB * NODES)
        self.wait_for_two_copies()
        for node in range(NODES):
            self.cluster.mcomp("load", "-", node * K + MIB, stdin=data[node * 2 * MIB : (node + 1) * 2 * MIB])
        writer = Writer(self.cluster)
        writer.start()
        try:
            for i in (1, 2, 0):  # each machine holds data that it received from the previous one
                writer.wait_for_more()
                self.lose(i)
                writer.wait_for_more()
                doctor = self.cluster.mcomp("doctor", check=False)
                self.assertEqual(doctor.returncode, 1, doctor.stdout)
                self.assertIn(f"node {i} has its data on one disk only".encode(), doctor.stdout)
                self.cluster.up()
                self.wait_for_two_copies()
                writer.wait_for_more()
        finally:
            writer.end()
        found = b"".join(self.cluster.mcomp("save", node * K + MIB, 2 * MIB, "-").stdout for node in range(NODES))
        self.assertTrue(found == data)

    def test_then_a_node_is_added(self):
        """Runs last, since the others expect three nodes."""
        self.cluster.add_node()
        self.cluster.up()
        self.wait_for_two_copies()
        self.cluster.write(NODES * K, b"added")
        self.assertEqual(self.cluster.read(NODES * K, 5), b"added")

    def test_shutdown_loses_nothing(self):
        data = os.urandom(MIB)
        self.wait_for_two_copies()
        self.cluster.mcomp("load", "-", 2 * K - MIB // 2, stdin=data)
        self.cluster.down()
        self.cluster.up()
        self.assertTrue(self.cluster.mcomp("save", 2 * K - MIB // 2, MIB, "-").stdout == data)
        self.wait_for_two_copies()
