# SPDX-License-Identifier: Apache-2.0
"""Tests docker/production, with two copies, a journal and TLS. No acknowledged write may be lost."""

import json
import os
import threading
import unittest

from cluster import K, MIB, NODES, docker, power_off
from engine import run
from lib.waiting import PATIENCE_S, wait_until
from project import Project

WRITES = 2


class Writer(threading.Thread):
    """Writes increasing numbers to one address on each node and reads them back, with a new client each time. Stops at
    the first error."""

    def __init__(self, project):
        super().__init__(daemon=True)
        self.project = project
        self.rounds, self.error = 0, None
        self.stopping = threading.Event()

    def run(self):
        try:
            while not self.stopping.is_set():
                data = f"{self.rounds + 1:08}".encode()
                for node in range(NODES):
                    self.project.write(node * K + 4096, data)
                    found = self.project.read(node * K + 4096, 8)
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


def create_project():
    """Lets the user of the container `web`, which runs the tests' clients, write too."""
    project = Project("production")
    project.edit("mcomp.cfg", 'read = "all"', 'read = "all"  write = "all"')
    return project


def wait_for_two_copies(project):
    def list_roles():
        found = json.loads(project.run_client("copies", "--json", "--timeout", "10s", check=False).stdout or "[]")
        return sorted(process["role"] for process in found)

    nodes = project.nodes
    wait_until(lambda: list_roles() == ["backup"] * nodes + ["primary"] * nodes, what="two copies of all nodes")
    expected = f"{nodes} of {nodes} nodes have all their data on two disks".encode()
    wait_until(lambda: expected in project.run_client("doctor", check=False).stdout, what="two disks for all nodes")


class Shipped(unittest.TestCase):
    def test_a_grown_grid_recovers_when_all_containers_are_killed(self):
        project, segment = self.enterContext(create_project()), 64 * MIB
        project.up()
        project.add_nodes()
        project.up()
        wait_for_two_copies(project)
        written = {node * segment + segment // 2: os.urandom(MIB) for node in range(project.nodes)}
        for address, data in written.items():
            project.write(address, data)

        power_off(*project.running())
        project.up()

        for address, data in written.items():
            self.assertTrue(project.read(address, MIB) == data, hex(address))
        wait_for_two_copies(project)


class Small(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.project = cls.enterClassContext(create_project())
        cls.project.shrink()
        cls.project.up()

    def setUp(self):
        wait_for_two_copies(self.project)

    def test_clients_survive_the_loss_of_any_machine(self):
        project, data = self.project, os.urandom(2 * MIB * NODES)
        for node in range(NODES):
            project.run_client("load", "-", node * K + MIB, stdin=data[node * 2 * MIB : (node + 1) * 2 * MIB])
        writer = Writer(project)
        writer.start()
        try:
            for i in (1, 2, 0):  # each machine holds data that it received from the previous one
                writer.wait_for_more()
                lost = project.container(f"node-{i}")
                power_off(lost)
                docker("rm", lost)
                writer.wait_for_more()
                doctor = project.run_client("doctor", check=False)
                self.assertEqual(doctor.returncode, 1, doctor.stdout)
                self.assertIn(f"node {i} has its data on one disk only".encode(), doctor.stdout)
                project.up()
                wait_for_two_copies(project)
                writer.wait_for_more()
        finally:
            writer.end()
        found = b"".join(project.run_client("save", node * K + MIB, 2 * MIB, "-").stdout for node in range(NODES))
        self.assertTrue(found == data)

    def test_shutdown_loses_nothing(self):
        data = os.urandom(MIB)
        self.project.run_client("load", "-", 2 * K - MIB // 2, stdin=data)
        self.project.compose("down")
        self.project.up()
        self.assertTrue(self.project.run_client("save", 2 * K - MIB // 2, MIB, "-").stdout == data)
        wait_for_two_copies(self.project)

    def test_users_and_certificates_change_without_a_restart(self):
        """Runs last, since it withdraws the client's rights."""
        project = self.project
        anonymous = ("env", "-u", "MCOMP_CERT", "-u", "MCOMP_KEY", "mcomp", "read", "0", "1")
        self.assertIn(
            "mcomp cert user", run("docker", "exec", project.container("web"), *anonymous, check=False).stdout
        )

        expiry = max(node["certificate_end_s"] for node in project.status())
        project.compose("run", "--rm", "-T", "init", "mcomp", "cert", "renew", "--all", "--days", "700")
        project.up()
        wait_until(lambda: min(node["certificate_end_s"] for node in project.status()) > expiry, what="the renewal")

        project.edit("mcomp.cfg", 'read = "all".*', 'read = "0..4KiB" }')
        project.up()
        for node in range(NODES):
            docker("exec", project.container(f"node-{node}"), "sh", "-c", "kill -HUP 1")
        wait_until(
            lambda: b"web may not read" in project.run_client("read", 4096, 1, check=False).stderr, what="a refusal"
        )
        project.read(0, 1)
