# SPDX-License-Identifier: Apache-2.0
"""Containers by hand: the image itself, what a server says when it has too little memory, and two that share it."""
import json
import os
import re
import sys
import tempfile
import unittest
import urllib.request

import cluster as containers
from cluster import docker, inspect
from engine import run
from lib.grid import neighbours, program
from lib.waiting import PATIENCE_S, wait_until

CONFIG = """grid = "one"
segment_size = "64MiB"
nodes = 1
trusted_network = true
node 0 { address = "127.0.0.1:7100"  snapshot_address = "127.0.0.1:7200" }
snapshot { interval = 0  directory = "/var/lib/mcomp/snapshots" }
"""
ADDED_BYTES_MAX = 20 << 20  # the library of OpenSSL is half of it


class Image(unittest.TestCase):
    def test_it_is_small_and_says_what_it_is(self):
        found, base = inspect(containers.ENGINE.image), inspect(containers.ENGINE.base)
        self.assertLess(found["Size"] - base["Size"], ADDED_BYTES_MAX)
        print(f"{found['Size'] - base['Size']} bytes on top of the base's {base['Size']}", end=" ", file=sys.stderr)
        labels = found["Config"]["Labels"]
        self.assertEqual(labels["org.opencontainers.image.revision"], "first")
        for name in ("title", "description", "licenses", "version", "created"):
            self.assertTrue(labels[f"org.opencontainers.image.{name}"])
        self.assertEqual(found["Config"]["User"], "7100:7100")
        self.assertEqual(found["Config"]["Healthcheck"]["Test"][:2], ["CMD", "mcomp"])
        self.assertEqual((found["Config"]["Entrypoint"] or []) + found["Config"]["Cmd"], ["mcompd", "--listen", "0.0.0.0:7100"])

    def test_programs_are_there_and_nothing_to_build_with(self):
        for program in ("mcompd", "mcomp-snapd", "mcomp"):
            self.assertIn(labels_version(), docker("run", "--rm", "--network", "none", containers.ENGINE.image, program, "--version"))
        listed = docker("run", "--rm", "--network", "none", containers.ENGINE.image, "find", "/usr/local", "-type", "f", "-o", "-type", "l")
        self.assertEqual(sorted(name for name in listed.split() if "mcomp" in name),
                         ["/usr/local/bin/mcomp", "/usr/local/bin/mcomp-snapd", "/usr/local/bin/mcompd", "/usr/local/lib/libmcomp.so",
                          "/usr/local/lib/libmcomp.so.0", f"/usr/local/lib/libmcomp.so.{labels_version()}"])


def labels_version():
    return inspect(containers.ENGINE.image)["Config"]["Labels"]["org.opencontainers.image.version"]


class ByHand(unittest.TestCase):
    def setUp(self):
        folder = self.enterContext(tempfile.TemporaryDirectory(prefix="mcomp-cluster-"))
        os.chmod(folder, 0o755)
        self.config = os.path.join(folder, "mcomp.cfg")
        with open(self.config, "w", encoding="utf-8") as file:
            file.write(CONFIG)
        os.chmod(self.config, 0o644)

    def options(self, *more):
        return ("--network", "none", "--env", "MCOMP_NODE=0", "--volume", f"{self.config}:/etc/mcomp/mcomp.cfg:ro", *more)

    def refused(self, *options):
        done = run("docker", "run", "--rm", *self.options(*options), containers.ENGINE.image, check=False, timeout=PATIENCE_S)
        self.assertEqual(done.returncode, 1, done.stdout)
        return done.stdout

    def start(self, *arguments):
        container = docker("run", "--detach", *self.options(), *arguments)
        self.addCleanup(docker, "rm", "--force", "--volumes", container, check=False)
        return container

    def test_too_little_shared_memory_names_the_flag(self):
        text = self.refused()
        self.assertIn("/dev/shm has 67108864 (64 MiB) free", text)
        self.assertIn("docker run --shm-size=88m", text)
        self.assertIn("in compose shm_size", text)

    def test_the_image_never_trusts_the_network(self):
        with open(self.config, "w", encoding="utf-8") as file:
            file.write(CONFIG.replace("trusted_network = true\n", ""))
        self.assertIn("trusted_network = true", self.refused("--shm-size", "128m"))
        container = self.start("--shm-size", "128m", containers.ENGINE.image, "mcomp", "run", "--listen", "0.0.0.0")
        wait_until(lambda: "trusted_network = true" in docker("logs", container), what="a refusal")
        self.assertNotIn("op=ready", docker("logs", container))

    def test_what_it_names_is_enough(self):
        container = self.start("--shm-size", "88m", containers.ENGINE.image)
        wait_until(lambda: inspect(container)["State"]["Health"]["Status"] == "healthy", what="health")

    def test_a_limit_of_memory_is_respected(self):
        if not json.loads(docker("info", "--format", "{{json .MemoryLimit}}")):
            self.skipTest("this engine sets no limits of memory")
        text = self.refused("--shm-size", "128m", "--memory", "64m")
        self.assertIn("the memory limit of this process leaves", text)
        self.assertIn("docker run --memory=", text)

    def test_two_containers_share_memory_and_a_second_server_is_refused(self):
        server = self.start("--ipc", "shareable", "--shm-size", "128m", containers.ENGINE.image)
        wait_until(lambda: "op=ready" in docker("logs", server), what="a server that serves")
        snapd = self.start("--ipc", f"container:{server}", containers.ENGINE.image, "mcomp-snapd", "--listen", "0.0.0.0:7200")
        wait_until(lambda: "op=attach" in docker("logs", snapd), what="a snapshot process that found the segment")
        text = self.refused("--ipc", f"container:{server}")
        self.assertIn("in use by process 1 of another container", text)
        docker("exec", snapd, "mcomp", "snapshot", "status", "--node", "self")
        now = ("docker", "exec", snapd, "mcomp", "snapshot", "now", "--timeout", "60s")
        wait_until(lambda: run(*now, check=False).returncode == 0, what="a snapshot")
        docker("kill", server)
        done = run(*now, check=False)
        self.assertEqual(done.returncode, 4, done.stdout)
        self.assertIn("this node's server is not running", done.stdout)


class Dev(unittest.TestCase):
    def test_a_local_grid_with_default_shared_memory_and_published_ports(self):
        ports = neighbours(7)
        first, last = ports[0].number, ports[-1].number
        for port in ports:  # held until the end, or a connection of another test could take one. The engine binds them with SO_REUSEADDR.
            self.addCleanup(port.close)
        network = f"mcomp-dev-{os.getpid()}"
        docker("network", "create", network)
        self.addCleanup(docker, "network", "rm", network, check=False)
        container = docker("run", "--detach", "--network", network, "--publish", f"127.0.0.1:{first}-{last}:{first}-{last}", containers.ENGINE.image,
                           "dev", "--trusted-network", "--port", str(first))
        self.addCleanup(docker, "rm", "--force", "--volumes", container, check=False)
        wait_until(lambda: "Ctrl-C" in docker("logs", container), what="a grid that is ready")
        banner = docker("logs", container)
        self.assertIn("each node has 8 MiB", banner)
        outside = (program("mcomp"), "--timeout", f"{PATIENCE_S}s", "--connect", re.search(r"mcomp://\S+", banner).group())
        run(*outside, "dict", "put", "greetings", "hello", "world")
        run(*outside, "doctor")
        wait_until(lambda: run(*outside, "snapshot", "now", check=False).returncode == 0, what="a snapshot")
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(re.search(r"http://\S+", banner).group(), timeout=PATIENCE_S) as page:
            self.assertIn(b"<title>", page.read())
        docker("stop", "--time", str(PATIENCE_S), container)
        self.assertEqual(inspect(container)["State"]["ExitCode"], 0)

    def test_a_local_grid_is_healthy(self):
        container = docker("run", "--detach", "--network", "none", containers.ENGINE.image, "dev", "--trusted-network")
        self.addCleanup(docker, "rm", "--force", "--volumes", container, check=False)
        wait_until(lambda: inspect(container)["State"]["Health"]["Status"] == "healthy", what="health")
