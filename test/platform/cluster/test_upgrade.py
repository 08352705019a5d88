# SPDX-License-Identifier: Apache-2.0
"""Upgrades containers of 0.8 without TLS by the steps of docs/run/upgrade.md."""

import os
import pathlib
import shutil
import tempfile
import unittest

import built
import cluster as containers
from cluster import MIB, docker, inspect
from lib import releases
from lib.waiting import PATIENCE, PATIENCE_S, wait_until
from project import Project

KEY = "trusted_network = true\n"
ADDRESSES = [(64 * node + 32) * MIB for node in range(3)]


class Upgrade(unittest.TestCase):
    old_image: str

    @classmethod
    def setUpClass(cls) -> None:
        if not built.can_run_there():
            raise unittest.SkipTest("programs that are built here do not run in the image")
        cls.old_image = f"mcomp-test:{os.getpid()}-released"
        with tempfile.TemporaryDirectory(prefix="mcomp-image-") as context:
            for build in (releases.command_line, releases.server, releases.snapshot_process):
                shutil.copy(build(releases.COMMITS["0.8"]), context)
            pathlib.Path(context, "Dockerfile").write_text(f"FROM {containers.ENGINE.image}\nCOPY mcomp* /usr/bin/\n")
            docker("build", "--tag", cls.old_image, context, env=dict(os.environ, DOCKER_BUILDKIT="0"))
        cls.addClassCleanup(docker, "rmi", cls.old_image, check=False)

    def test_cluster_of_0_8(self) -> None:
        with Project("cluster") as project:
            project.edit("mcomp.cfg", "^trusted_network.*", 'defaults = "0.8"')
            project.environment["MCOMP_IMAGE"] = self.old_image
            project.up()
            for address in ADDRESSES:
                project.mcomp("write", address, "--text", "kept")

            project.environment["MCOMP_IMAGE"] = containers.ENGINE.image
            project.compose("up", "--detach", "--no-build", "--force-recreate", "node-0")  # one step too early
            wait_until(lambda: KEY.strip() in docker("logs", project.container("node-0")), what="the refusal")
            project.edit("mcomp.cfg", r"\Z", KEY)
            old = project.container("node-2")
            wait_until(lambda: "keep the previous settings" in docker("logs", old), what="0.8 to refuse the key")
            docker("exec", old, "sh", "-c", "kill -9 $(grep -lx mcompd /proc/[0-9]*/comm | cut -d / -f 3)")
            for node in range(3):
                project.compose("up", "--detach", "--no-build", "--force-recreate", f"node-{node}")
                project.mcomp("status", service=f"node-{node}")
            found = [project.mcomp("read", "--raw", address, 4, service="node-2") for address in ADDRESSES]
            self.assertEqual(found, ["kept"] * 3)
            self.assertEqual(inspect(project.container("node-2"))["Image"], inspect(containers.ENGINE.image)["Id"])

    def test_data_of_a_local_grid_of_0_8(self) -> None:
        volume = docker("volume", "create")
        self.addCleanup(docker, "volume", "rm", volume, check=False)
        for image, total in (self.old_image, "1"), (containers.ENGINE.image, "2"):
            options = "--detach", "--network=none", f"--volume={volume}:/var/lib/mcomp"
            container = docker("run", *options, image, "dev", "--data", "grid")
            self.addCleanup(docker, "rm", "--force", container, check=False)
            wait_until(lambda one=container: "Ctrl-C" in docker("logs", one), what="a grid that is ready")
            command = "mcomp", "--timeout", PATIENCE, "dict", "add", "counts", "runs", "1"
            self.assertEqual(docker("exec", container, *command), total)
            docker("stop", "--time", str(PATIENCE_S), container)
