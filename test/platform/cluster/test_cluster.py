# SPDX-License-Identifier: Apache-2.0
"""A grid of containers: what it can do, and what it lives through. Every test leaves it whole."""
import os
import signal
import subprocess
import threading
import types
import unittest

import cluster as containers
from cluster import K, MIB, NODES, SERVERS, SNAPDS, Cluster, docker, inspect
from engine import run
from lib.gateway import Client
from lib.waiting import PATIENCE, PATIENCE_S, wait_until
from lib.wire import Closed, Connection, Malformed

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
                with Connection(self.cluster.port(self.node), timeout_s=20) as node:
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
        cls.cluster = cls.enterClassContext(Cluster())

    def setUp(self):
        self.addCleanup(self.tell_logs)

    def tell_logs(self):
        """Of a test that failed: what the containers said."""
        outcome = self._outcome.result
        if any(test is self for test, _ in outcome.failures + outcome.errors):
            print(self.cluster.compose("logs", "--no-color", "--tail", "30", check=False))

    def local_pid(self, service):
        """Process id of a server, where the engine runs on this machine and we may kill it; else the test is skipped."""
        pid = self.cluster.state(service)["Pid"]
        try:
            with open(f"/proc/{pid}/cmdline", "rb") as file:
                words = file.read().split(b"\0")
        except OSError:
            words = []
        if os.geteuid() != 0 or not words or not words[0].endswith(service.rpartition("-")[0].encode()):
            self.skipTest("the engine's processes are not ours to kill")
        return pid

    def recreate_elsewhere(self, service):
        """Replace the container by one with another address."""
        old = self.cluster.address(service)
        for attempt in range(4):
            docker("rm", "--force", self.cluster.container(service))
            squatter = f"{self.cluster.name}-squatter-{service}-{attempt}"
            docker("run", "--detach", "--network", self.cluster.network, "--name", squatter, containers.ENGINE.base, "sleep", "infinity")
            self.cluster.others.append(squatter)
            self.cluster.up(service)
            if self.cluster.address(service) != old:
                return
        self.fail(f"{service} always gets {old}")

    def cut_off(self, service):
        """Until connect(), or the end of the test."""
        self.cluster.disconnect(service)
        self.addCleanup(self.cluster.connect, service, check=False)

    # ---- as it is

    def test_all_are_healthy_and_as_they_should_be(self):
        self.assertEqual([(node["node"], node["state"], node["snapshot"]["state"]) for node in self.cluster.status()],
                         [(i, "up", "up") for i in range(NODES)])
        for service in SERVERS + SNAPDS:
            found = inspect(self.cluster.container(service))
            self.assertEqual(found["Config"]["User"], "7100:7100")
            self.assertTrue(found["HostConfig"]["ReadonlyRootfs"])
            self.assertEqual(found["HostConfig"]["RestartPolicy"]["Name"], "unless-stopped")
            self.assertEqual(docker("exec", found["Id"], "cat", "/proc/1/comm"), "mcompd" if service in SERVERS else "mcomp-snapd")
            for bindings in (found["NetworkSettings"]["Ports"] or {}).values():
                self.assertEqual({binding["HostIp"] for binding in bindings or ()} | {"127.0.0.1"}, {"127.0.0.1"})
            writable = [mount["Destination"] for mount in found["Mounts"] if mount["RW"]]
            self.assertEqual(sorted(writable), ["/dev/shm", "/var/lib/mcomp", "/var/lib/mcomp/snapshots"])
        for node in range(NODES):
            self.assertNotEqual(self.cluster.port(node), 0)

    def test_operations_on_all_nodes(self):
        self.cluster.write(K - 2, b"hello")
        self.assertEqual(self.cluster.read(K - 2, 5), b"hello")
        for node in range(NODES):
            with Connection(self.cluster.port(node)) as port:
                self.assertEqual(port.hello["node"], node)
                at = node * K + 4096
                before = port.call("read", address=at, length=8)["read"]["data"]
                value = int.from_bytes(before, "little")
                self.assertEqual(int(self.cluster.mcomp("add", at, 5).stdout), value)
                self.assertEqual(self.cluster.mcomp("cas", at, value, 7, check=False).returncode, 3)
                self.assertEqual(int(self.cluster.mcomp("cas", at, value + 5, 7).stdout), value + 5)
                self.assertEqual(port.call("read", address=at, length=8)["read"]["data"], (7).to_bytes(8, "little"))
        items = f"compare {4096} 07, add {4096} -3, add {K + 4096} 1, add {2 * K + 4096} 2"
        self.cluster.mcomp("txn", items)
        self.assertEqual(self.cluster.mcomp("txn", items, check=False).returncode, 3)
        self.assertEqual([self.cluster.read(node * K + 4096, 1)[0] for node in range(NODES)], [4, 8, 9])

    def test_any_node_answers_grpc(self):
        plain = types.SimpleNamespace(tls=False)
        for node in range(NODES):
            with Client(plain, port=self.cluster.port(node)) as client:
                data = f"through node {node}".encode()
                client.Write(address=2 * K - 4, data=data)
                self.assertEqual(self.cluster.read(2 * K - 4, len(data)), data)
                self.assertEqual(client.Read(address=2 * K - 4, length=len(data)).data, data)

    def test_a_file_goes_in_at_one_node_and_comes_out_at_another(self):
        data = os.urandom(18 * MIB)
        into, out = (self.cluster.container(service) for service in ("mcompd-0", "mcompd-2"))
        for command, stdin, expected in ((("exec", "--interactive", into, "mcomp", "load", "-", "2MiB"), data, None),
                                         (("exec", out, "mcomp", "save", "2MiB", "18MiB", "-"), b"", data)):
            done = subprocess.run(["docker", *command], input=stdin, capture_output=True, timeout=PATIENCE_S, check=True)
            self.assertTrue(expected is None or done.stdout == expected)

    # ---- what it lives through

    def test_a_killed_server_comes_back_with_its_bytes(self):
        self.cluster.write(K + 100, b"precious")
        before = self.cluster.status()[1]
        docker("kill", self.cluster.container("mcompd-1"))
        lost = self.cluster.mcomp("read", K + 100, 8, "--timeout", "2s", check=False)
        self.assertEqual(lost.returncode, 4)
        self.assertIn(b"node 1 (mcompd-1:7100)", lost.stderr)
        self.cluster.up()
        self.assertEqual(self.cluster.read(K + 100, 8), b"precious")
        after = self.cluster.status()[1]
        self.assertEqual(after["segment_id"], before["segment_id"])
        self.assertGreater(after["attach_count"], before["attach_count"])
        self.cluster.snapshot()

    def test_a_crash_is_mended_by_the_engine(self):
        for service in ("mcompd-2", "snapd-2"):
            mark = os.urandom(8)
            self.cluster.write(2 * K + 200, mark)
            before = inspect(self.cluster.container(service))["RestartCount"]
            os.kill(self.local_pid(service), signal.SIGKILL)
            wait_until(lambda before=before, service=service: inspect(self.cluster.container(service))["RestartCount"] > before, what="a restart by the engine")
            self.cluster.wait_healthy(service)
            self.assertEqual(self.cluster.read(2 * K + 200, 8), mark)
        self.cluster.snapshot()

    def test_server_and_snapshot_process_killed_at_once(self):
        self.cluster.write(300, b"still there")
        docker("kill", *(self.cluster.container(service) for service in ("mcompd-0", "snapd-0")))
        self.cluster.up()
        self.assertEqual(self.cluster.read(300, 11), b"still there")
        self.cluster.snapshot()

    def test_stop_ends_in_order_and_restart_keeps_the_bytes(self):
        self.cluster.write(2 * K + 400, b"kept")
        for service in ("mcompd-2", "snapd-2"):
            docker("stop", "--time", str(PATIENCE_S), self.cluster.container(service))
            self.assertEqual(self.cluster.state(service)["ExitCode"], 0, service)
        self.cluster.up()
        self.cluster.compose("restart", *SERVERS)
        self.cluster.wait_healthy()
        self.assertEqual(self.cluster.read(2 * K + 400, 4), b"kept")

    def test_other_addresses_are_found(self):
        half = os.urandom(K // 2)
        load = self.cluster.start_mcomp("load", "-", K)
        with load:
            load.stdin.write(half)
            load.stdin.flush()
            wait_until(lambda: self.cluster.read(K + 2 * MIB - 1, 1) == half[2 * MIB - 1:2 * MIB], what="the first bytes of the file")
            self.recreate_elsewhere("mcompd-1")
            self.recreate_elsewhere("snapd-1")
            output, errors = load.communicate(half, PATIENCE_S)
        self.assertEqual(load.returncode, 0, output + errors)
        self.assertEqual(self.cluster.read(K, K), half + half)
        path = self.cluster.snapshot()
        self.assertEqual(self.cluster.mcomp("snapshot", "read", "--raw", path, K, K).stdout, half + half)

    def test_a_server_that_is_cut_off_serves_again_at_its_next_address(self):
        self.cluster.write(2 * K + 500, b"cut")
        self.cut_off("mcompd-2")
        self.assertEqual(self.cluster.mcomp("read", 2 * K + 500, 3, "--timeout", "2s", check=False).returncode, 4)
        wait_until(lambda: not self.cluster.is_healthy("mcompd-2"), what="a health check that fails")
        self.cluster.connect("mcompd-2")
        self.assertEqual(self.cluster.read(2 * K + 500, 3), b"cut")
        self.cluster.wait_healthy()

    def test_a_leader_that_is_cut_off_is_replaced_and_comes_back(self):
        self.cluster.snapshot()
        files = self.cluster.snapshot_files()
        self.cut_off("snapd-0")
        wait_until(lambda: self.cluster.snapshot_status("--node", 1).get("leader") == 1, what="another leader")
        failed = self.cluster.mcomp("snapshot", "now", "--timeout", "60s", check=False)
        self.assertNotEqual(failed.returncode, 0)
        self.assertIn(b"snapd-0:7200", failed.stderr)
        wait_until(lambda: self.cluster.snapshot_files() <= files, what="nothing left of the round that failed")
        self.cluster.write(600, b"writers go on")
        self.cluster.connect("snapd-0")
        path = self.cluster.snapshot()
        self.assertEqual(self.cluster.mcomp("snapshot", "read", "--raw", path, 600, 13).stdout, b"writers go on")
        self.cluster.wait_healthy()

    def test_a_node_that_is_cut_off_in_the_middle_of_a_snapshot(self):
        self.cluster.write_config('rate_limit = "1MiB"')
        self.cluster.compose("restart", *SNAPDS)
        self.cluster.wait_healthy()
        files = self.cluster.snapshot_files()

        def cut_in_the_middle():
            """A slow machine may fail a round for other reasons, or end it before node 2 is gone."""
            with self.cluster.start_mcomp("snapshot", "now", "--timeout", "120s") as now:
                wait_until(lambda: now.poll() is not None or self.cluster.snapshot_status().get("phase") == "collect", what="a round that collects")
                self.cluster.disconnect("snapd-2")
                try:
                    self.cluster.write(2 * K + 700, b"writers go on")
                    return now.wait(2 * PATIENCE_S) != 0 and b"node 2" in now.stderr.read()
                finally:
                    self.cluster.connect("snapd-2")
        wait_until(cut_in_the_middle, what="a round that fails since node 2 is cut off")
        wait_until(lambda: all(name.endswith(".mcsnap") for name in self.cluster.snapshot_files() - files), what="nothing left of the round that failed")
        self.cluster.write_config()
        self.cluster.compose("restart", *SNAPDS)
        self.cluster.wait_healthy()
        path = self.cluster.snapshot()
        self.cluster.mcomp("snapshot", "verify", path)
        self.assertEqual(self.cluster.mcomp("snapshot", "read", "--raw", path, 2 * K + 700, 13).stdout, b"writers go on")

    def test_rolling_upgrade_under_load_loses_nothing(self):
        before = self.cluster.status()
        writers = [Writer(self.cluster, node) for node in range(NODES)]
        for writer in writers:
            writer.start()
        try:
            self.cluster.environment["MCOMP_IMAGE"] = containers.ENGINE.next_image
            for node, writer in enumerate(writers):
                writer.wait_for(ROUNDS)
                self.cluster.up(f"mcompd-{node}", f"snapd-{node}")
                writer.wait_for(ROUNDS)
        finally:
            for writer in writers:
                writer.end()
        for node, writer in enumerate(writers):
            data = self.cluster.read(writer.address, BLOCK)
            value = int.from_bytes(data[:8], "little")
            self.assertEqual(data, data[:8] * (BLOCK // 8), "a write in part")
            self.assertTrue(writer.acknowledged <= value <= writer.sent, (writer.acknowledged, value, writer.sent))
            for service in (f"mcompd-{node}", f"snapd-{node}"):
                self.assertEqual(inspect(self.cluster.container(service))["Config"]["Labels"]["org.opencontainers.image.revision"], "next")
        self.assertEqual([node["segment_id"] for node in self.cluster.status()], [node["segment_id"] for node in before])
        self.cluster.snapshot()

    def test_a_snapshot_brings_back_what_went_down(self):
        data = os.urandom(3 * MIB)
        self.cluster.mcomp("load", "-", K - MIB, stdin=data)
        path = self.cluster.snapshot()
        self.cluster.down()
        self.cluster.up()
        self.assertEqual(self.cluster.mcomp("save", K - MIB, 3 * MIB, "-").stdout, data)  # by itself
        self.cluster.mcomp("write", K, "--text", "later")
        self.cluster.mcomp("snapshot", "restore", "--yes", os.path.basename(path))  # which the client fetches from a node
        self.assertEqual(self.cluster.mcomp("save", K - MIB, 3 * MIB, "-").stdout, data)


class HostMemory(unittest.TestCase):
    """With security, too."""

    def check_users(self, cluster):
        """Who has no certificate gets nothing, and a user what mcomp.cfg says since the last SIGHUP."""
        def ask(*arguments, user=None):
            files = ["--volume", f"{cluster.folder.name}/tls:/etc/mcomp/tls:ro"]
            if user:
                files += ["--env", f"MCOMP_CERT=/etc/mcomp/tls/user-{user}.crt", "--env", f"MCOMP_KEY=/etc/mcomp/tls/user-{user}.key"]
            return run("docker", "run", "--rm", "--network", cluster.network, "--volume", f"{cluster.config}:/etc/mcomp/mcomp.cfg:ro", *files,
                       containers.ENGINE.image, "mcomp", "--timeout", PATIENCE, *arguments, check=False)
        self.assertIn("mcomp cert user", ask("read", "0", "1").stdout)
        cluster.write_config(more='user "bo" { read = "0..4KiB" }\n')
        cluster.compose("kill", "-s", "HUP", *SERVERS)
        wait_until(lambda: ask("read", "0", "1", user="bo").returncode == 0, what="a user who may read")
        self.assertIn("bo may not read", ask("read", "4096", "1", user="bo").stdout)

    def test_bytes_outlive_their_containers_in_the_machines_memory(self):
        with Cluster(("compose.yaml", "compose.host-memory.yaml", "compose.security.yaml")) as cluster:
            try:
                cluster.write(K - 2, b"hello")
                before = [node["segment_id"] for node in cluster.status()]
                self.check_users(cluster)
                ends = [node["certificate_end_s"] for node in cluster.status()]
                cluster.cert("renew --all --days 700")
                cluster.compose("restart", "--timeout", "1")
                cluster.wait_healthy()
                self.assertTrue(all(node["certificate_end_s"] > end for node, end in zip(cluster.status(), ends)))
                cluster.down()
                cluster.up()
                self.assertEqual(cluster.read(K - 2, 5), b"hello")
                self.assertEqual([node["segment_id"] for node in cluster.status()], before)
            finally:
                cluster.compose("stop", "--timeout", "1")
                for service in SERVERS:
                    cluster.compose("run", "--rm", "--no-deps", "-T", service, "mcompd", "--reset")
                left = docker("run", "--rm", "--network", "none", "--volume", "/dev/shm:/dev/shm:ro", containers.ENGINE.base, "ls", "/dev/shm")
            self.assertNotIn(cluster.name, left)
