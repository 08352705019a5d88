# SPDX-License-Identifier: Apache-2.0
"""The grid of docker/cluster: what it can do, and what it lives through. Every test leaves it whole."""
import json
import os
import signal
import subprocess
import threading
import types
import unittest

import cluster as containers
from cluster import K, MIB, NODES, docker, inspect
from lib.gateway import Client
from lib.waiting import PATIENCE_S, wait_until
from lib.wire import Closed, Connection, Malformed
from project import Project

SERVICES = [f"node-{i}" for i in range(NODES)]
BLOCK = 4096
ROUNDS = 50


class Writer(threading.Thread):
    """Writes a growing number all over a block of one node, through the port on loopback, from its own address on. Never gives up."""

    def __init__(self, cluster, node):
        super().__init__(daemon=True)
        self.cluster, self.node = cluster, node
        self.address = node * K + 5 * MIB
        self.acknowledged = self.sent = 0
        self.stopping = threading.Event()

    def run(self):
        while not self.stopping.is_set():
            try:
                with Connection(self.cluster.port(7100 + self.node), timeout_s=20) as node:
                    while not self.stopping.is_set():
                        self.sent = self.acknowledged + 1
                        if node.call("write", address=self.address, data=self.sent.to_bytes(8, "little") * (BLOCK // 8))["status"] == "OK":
                            self.acknowledged = self.sent
            except (OSError, Closed, Malformed, AssertionError, RuntimeError, IndexError):
                self.stopping.wait(0.05)  # its container is being replaced

    def wait_for(self, more):
        """Until so many more are acknowledged."""
        wanted = self.acknowledged + more
        wait_until(lambda: self.acknowledged >= wanted, what=f"{more} more acknowledged writes to node {self.node}")

    def end(self):
        self.stopping.set()
        self.join(PATIENCE_S)


class Grid(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Project("cluster"))
        cls.cluster.shrink()
        cls.cluster.up()

    def setUp(self):
        self.addCleanup(self.tell_logs)

    def tell_logs(self):
        """Of a test that failed: what the containers said."""
        outcome = self._outcome.result
        if any(test is self for test, _ in outcome.failures + outcome.errors):
            print(self.cluster.compose("logs", "--no-color", "--tail", "30", check=False))

    def local_pid(self, service):
        """Process id of a container's first process, where the engine runs on this machine and we may kill it; else the test is skipped."""
        pid = inspect(self.cluster.container(service))["State"]["Pid"]
        try:
            with open(f"/proc/{pid}/cmdline", "rb") as file:
                words = file.read().split(b"\0")
        except OSError:
            words = []
        if os.geteuid() != 0 or words[:2] != [b"mcomp", b"run"]:
            self.skipTest("the engine's processes are not ours to kill")
        return pid

    def address(self, service):
        return inspect(self.cluster.container(service))["NetworkSettings"]["Networks"][self.cluster.network]["IPAddress"]

    def recreate_elsewhere(self, service):
        """Replace the container by one with another address."""
        old = self.address(service)
        for _ in range(4):
            docker("rm", "--force", self.cluster.container(service))
            squatter = docker("run", "--detach", "--network", self.cluster.network, containers.ENGINE.base, "sleep", "infinity")
            self.addCleanup(docker, "rm", "--force", squatter)
            self.cluster.up()
            if self.address(service) != old:
                return
        self.fail(f"{service} always gets {old}")

    def connect(self, service, check=True):
        docker("network", "connect", "--alias", service, self.cluster.network, self.cluster.container(service), check=check)

    def cut_off(self, service):
        """Until connect(), or the end of the test."""
        docker("network", "disconnect", self.cluster.network, self.cluster.container(service))
        self.addCleanup(self.connect, service, check=False)

    def restart(self):
        self.cluster.compose("restart", *SERVICES)
        self.cluster.up()

    def snapshot(self):
        """Take a snapshot, again while rounds fail: after a change the processes have to find each other first. Returns its name."""
        done = wait_until(lambda: (result := self.cluster.run_client("snapshot", "now", "--timeout", "30s", check=False)).returncode == 0 and result,
                          what="a snapshot that succeeds")
        return done.stdout.decode().split(":")[0]

    def snapshot_status(self, *arguments):
        done = self.cluster.run_client("snapshot", "status", "--json", *arguments, "--timeout", "5s", check=False)
        return json.loads(done.stdout) if done.returncode == 0 else {}

    def snapshot_files(self):
        """Names of all that is in the snapshot folders; a snapshot and its copies on other nodes have one name."""
        return {name for service in SERVICES for name in docker("exec", self.cluster.container(service), "ls", "-A", "/var/lib/mcomp/snapshots").split()}

    def start_mcomp(self, *arguments):
        return subprocess.Popen(self.cluster.client_command(*arguments), stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)

    # ---- as it is

    def test_all_are_healthy_and_as_they_should_be(self):
        self.assertEqual([(node["node"], node["state"], node["snapshot"]["state"]) for node in self.cluster.status()],
                         [(i, "up", "up") for i in range(NODES)])
        for service in SERVICES:
            found = inspect(self.cluster.container(service))
            self.assertEqual(found["Config"]["User"], "7100:7100")
            self.assertTrue(found["HostConfig"]["ReadonlyRootfs"])
            self.assertEqual(found["HostConfig"]["RestartPolicy"]["Name"], "unless-stopped")
            self.assertEqual(docker("exec", found["Id"], "cat", "/proc/1/comm"), "mcomp")
            writable = [mount["Destination"] for mount in found["Mounts"] if mount["RW"]]
            self.assertEqual(sorted(writable), ["/var/lib/mcomp", "/var/lib/mcomp/snapshots", "/var/tmp"])

    def test_operations_on_all_nodes(self):
        self.cluster.write(K - 2, b"hello")
        self.assertEqual(self.cluster.read(K - 2, 5), b"hello")
        for node in range(NODES):
            with Connection(self.cluster.port(7100 + node)) as port:
                self.assertEqual(port.hello["node"], node)
                at = node * K + 4096
                before = port.call("read", address=at, length=8)["read"]["data"]
                value = int.from_bytes(before, "little")
                self.assertEqual(int(self.cluster.run_client("add", at, 5).stdout), value)
                self.assertEqual(self.cluster.run_client("cas", at, value, 7, check=False).returncode, 3)
                self.assertEqual(int(self.cluster.run_client("cas", at, value + 5, 7).stdout), value + 5)
                self.assertEqual(port.call("read", address=at, length=8)["read"]["data"], (7).to_bytes(8, "little"))
        items = f"compare {4096} 07, add {4096} -3, add {K + 4096} 1, add {2 * K + 4096} 2"
        self.cluster.run_client("txn", items)
        self.assertEqual(self.cluster.run_client("txn", items, check=False).returncode, 3)
        self.assertEqual([self.cluster.read(node * K + 4096, 1)[0] for node in range(NODES)], [4, 8, 9])

    def test_any_node_answers_grpc(self):
        plain = types.SimpleNamespace(tls=False)
        for node in range(NODES):
            with Client(plain, port=self.cluster.port(7100 + node)) as client:
                data = f"through node {node}".encode()
                client.Write(address=2 * K - 4, data=data)
                self.assertEqual(self.cluster.read(2 * K - 4, len(data)), data)
                self.assertEqual(client.Read(address=2 * K - 4, length=len(data)).data, data)

    def test_a_file_goes_in_at_one_node_and_comes_out_at_another(self):
        data = os.urandom(18 * MIB)
        self.cluster.run_client("load", "-", "2MiB", stdin=data, service="node-0")
        self.assertTrue(self.cluster.run_client("save", "2MiB", "18MiB", "-", service="node-2").stdout == data)

    # ---- what it lives through

    def test_a_killed_container_comes_back_with_its_bytes(self):
        self.cluster.write(K + 100, b"precious")
        docker("kill", self.cluster.container("node-1"))
        lost = self.cluster.run_client("read", K + 100, 8, "--timeout", "2s", check=False)
        self.assertEqual(lost.returncode, 4)
        self.assertIn(b"node 1 (node-1:7100)", lost.stderr)
        self.cluster.up()
        self.assertEqual(self.cluster.read(K + 100, 8), b"precious")
        self.snapshot()

    def test_a_crash_is_mended_by_the_engine(self):
        self.cluster.write(2 * K + 200, b"mended")
        container = self.cluster.container("node-2")
        before = inspect(container)["RestartCount"]
        os.kill(self.local_pid("node-2"), signal.SIGKILL)
        wait_until(lambda: inspect(container)["RestartCount"] > before, what="a restart by the engine")
        self.assertEqual(self.cluster.read(2 * K + 200, 6), b"mended")
        self.snapshot()

    def test_server_and_snapshot_process_killed_at_once(self):
        self.cluster.write(300, b"still there")
        before = self.cluster.status()[0]
        docker("exec", self.cluster.container("node-0"), "sh", "-c", "kill -9 $(grep -lxE 'mcompd|mcomp-snapd' /proc/[0-9]*/comm | cut -d / -f 3)")
        self.assertEqual(self.cluster.read(300, 11), b"still there")
        after = self.cluster.status()[0]
        self.assertEqual(after["segment_id"], before["segment_id"])
        self.assertGreater(after["attach_count"], before["attach_count"])
        self.snapshot()

    def test_stop_ends_in_order_and_restart_keeps_the_bytes(self):
        self.cluster.write(2 * K + 400, b"kept")
        container = self.cluster.container("node-2")
        docker("stop", "--time", str(PATIENCE_S), container)
        self.assertEqual(inspect(container)["State"]["ExitCode"], 0)
        self.cluster.up()
        self.restart()
        self.assertEqual(self.cluster.read(2 * K + 400, 4), b"kept")

    def test_other_addresses_are_found(self):
        half = os.urandom(K // 2)
        load = self.start_mcomp("load", "-", K)
        with load:
            load.stdin.write(half)
            load.stdin.flush()
            wait_until(lambda: self.cluster.read(K + 2 * MIB - 1, 1) == half[2 * MIB - 1:2 * MIB], what="the first bytes of the file")
            self.recreate_elsewhere("node-1")
            output, errors = load.communicate(half, PATIENCE_S)
        self.assertEqual(load.returncode, 0, output + errors)
        self.assertEqual(self.cluster.read(K, K), half + half)
        name = self.snapshot()
        self.assertEqual(self.cluster.run_client("snapshot", "read", "--raw", name, K, K).stdout, half + half)

    def test_a_server_that_is_cut_off_serves_again_at_its_next_address(self):
        self.cluster.write(2 * K + 500, b"cut")
        self.cut_off("node-2")
        self.assertEqual(self.cluster.run_client("read", 2 * K + 500, 3, "--timeout", "2s", check=False).returncode, 4)
        wait_until(lambda: self.cluster.container("node-2") in self.cluster.running("health=unhealthy"), what="a health check that fails")
        self.connect("node-2")
        self.assertEqual(self.cluster.read(2 * K + 500, 3), b"cut")
        self.cluster.up()

    def test_a_leader_that_is_cut_off_is_replaced_and_comes_back(self):
        self.snapshot()
        files = self.snapshot_files()
        self.cut_off("node-0")
        wait_until(lambda: self.snapshot_status("--node", 1).get("leader") == 1, what="another leader")
        failed = self.cluster.run_client("snapshot", "now", "--timeout", "60s", check=False)
        self.assertNotEqual(failed.returncode, 0)
        self.assertIn(b"node-0:7200", failed.stderr)
        wait_until(lambda: self.snapshot_files() <= files, what="nothing left of the round that failed")
        self.cluster.write(K + 600, b"writers go on")
        self.connect("node-0")
        name = self.snapshot()
        self.assertEqual(self.cluster.run_client("snapshot", "read", "--raw", name, K + 600, 13).stdout, b"writers go on")
        self.cluster.up()

    def test_a_node_that_is_cut_off_in_the_middle_of_a_snapshot(self):
        self.cluster.edit("mcomp.cfg", "(?=takeover)", 'rate_limit = "1MiB" ')
        self.restart()
        files = self.snapshot_files()

        def cut_in_the_middle():
            """A slow machine may fail a round for other reasons, or end it before node 2 is gone."""
            with self.start_mcomp("snapshot", "now", "--timeout", "120s") as now:
                wait_until(lambda: now.poll() is not None or self.snapshot_status().get("phase") == "collect", what="a round that collects")
                self.cut_off("node-2")
                try:
                    self.cluster.write(K + 700, b"writers go on")
                    return now.wait(2 * PATIENCE_S) != 0 and b"node 2" in now.stderr.read()
                finally:
                    self.connect("node-2")
        wait_until(cut_in_the_middle, what="a round that fails since node 2 is cut off")
        wait_until(lambda: all(name.endswith(".mcsnap") for name in self.snapshot_files() - files), what="nothing left of the round that failed")
        self.cluster.edit("mcomp.cfg", 'rate_limit = "1MiB" ', "")
        self.restart()
        name = self.snapshot()
        self.cluster.run_client("snapshot", "verify", name)
        self.assertEqual(self.cluster.run_client("snapshot", "read", "--raw", name, K + 700, 13).stdout, b"writers go on")

    def test_rolling_upgrade_under_load_loses_nothing(self):
        writers = [Writer(self.cluster, node) for node in range(NODES)]
        for writer in writers:
            writer.start()
        try:
            self.cluster.environment["MCOMP_IMAGE"] = containers.ENGINE.next_image
            for node, writer in enumerate(writers):
                writer.wait_for(ROUNDS)
                self.cluster.compose("up", "--detach", "--no-build", SERVICES[node])
                writer.wait_for(ROUNDS)
        finally:
            for writer in writers:
                writer.end()
        for node, writer in enumerate(writers):
            data = self.cluster.read(writer.address, BLOCK)
            value = int.from_bytes(data[:8], "little")
            self.assertEqual(data, data[:8] * (BLOCK // 8), "a write in part")
            self.assertTrue(writer.acknowledged <= value <= writer.sent, (writer.acknowledged, value, writer.sent))
            self.assertEqual(inspect(self.cluster.container(SERVICES[node]))["Config"]["Labels"]["org.opencontainers.image.revision"], "next")
        self.snapshot()

    def test_a_snapshot_brings_back_what_went_down(self):
        data = os.urandom(3 * MIB)
        self.cluster.run_client("load", "-", K - MIB, stdin=data)
        name = self.snapshot()
        self.cluster.compose("down")
        self.cluster.up()
        self.assertEqual(self.cluster.run_client("save", K - MIB, 3 * MIB, "-").stdout, data)  # by itself
        self.cluster.run_client("write", K, "--text", "later")
        self.cluster.run_client("snapshot", "restore", "--yes", name)  # which the client fetches from a node
        self.assertEqual(self.cluster.run_client("save", K - MIB, 3 * MIB, "-").stdout, data)
