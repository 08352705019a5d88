# SPDX-License-Identifier: Apache-2.0
"""Upgrades containers of the last release by the steps of docs/run/upgrade.md."""

import os
import pathlib
import shutil
import subprocess
import tempfile
import unittest

import built
import cluster as containers
from cluster import K, docker, inspect
from engine import run
from lib import releases
from lib.waiting import PATIENCE, PATIENCE_S, wait_until
from project import Project

PREPARE_SCRIPT = pathlib.Path(releases.TOP, "src/cli/run/prepare-upgrade.sh")
ADDRESSES = [node * K + 4096 for node in range(3)]
# Marks a worker's redo record in a backup as valid, as a kill of the last release does. test_upgrade_steps.py uses real kills.
MARK_RECORD = r"""
segment=$(echo /dev/shm/mcomp.*.second)
read_number() { od -An -j "$1" -N "$2" -t "u$2" "$segment"; }
[ $(read_number 1528 8) = 0 ]
tail=$((512 + 256 * $(read_number 1024 4)))
printf '\1' | dd of="$segment" bs=1 seek=$(($(read_number $((tail + 16)) 8) + $(read_number $((tail + 32)) 8))) conv=notrunc
"""


class Upgrade(unittest.TestCase):
    old_image: str

    @classmethod
    def setUpClass(cls) -> None:
        if not built.can_run_there():
            raise unittest.SkipTest("programs that are built here do not run in the image")
        cls.old_image = f"mcomp-test:{os.getpid()}-released"
        with tempfile.TemporaryDirectory(prefix="mcomp-image-") as context:
            for build in (releases.command_line, releases.server, releases.snapshot_process):
                shutil.copy(build(releases.COMMITS[releases.LAST]), context)
            pathlib.Path(context, "Dockerfile").write_text(f"FROM {containers.ENGINE.image}\nCOPY mcomp* /usr/bin/\n")
            docker("build", "--tag", cls.old_image, context, env=dict(os.environ, DOCKER_BUILDKIT="0"))
        cls.addClassCleanup(docker, "rmi", cls.old_image, check=False)

    def test_production_grid_of_the_last_release(self) -> None:
        with Project("production") as project:
            project.shrink()
            project.environment["MCOMP_IMAGE"] = self.old_image
            project.up()
            for address in ADDRESSES:
                project.mcomp("write", address, "--text", "kept")
            mark = "docker", "exec", project.container("node-1"), "sh", "-ec", MARK_RECORD
            wait_until(lambda: run(*mark, check=False).returncode == 0, what="a backup")

            for node in range(3):
                command = "docker", "exec", "--interactive", project.container(f"node-{node}"), "sh"
                output = subprocess.check_output(command, input=PREPARE_SCRIPT.read_text(), text=True)
                self.assertEqual("Discarded" in output, node == 1, output)
            project.environment["MCOMP_IMAGE"] = containers.ENGINE.image
            for node in range(3):
                project.compose("up", "--detach", "--no-build", "--force-recreate", f"node-{node}")
                project.mcomp("copies", "--wait", PATIENCE, service=f"node-{node}")
            found = [project.mcomp("read", "--raw", address, 4, service="node-2") for address in ADDRESSES]
            self.assertEqual(found, ["kept"] * 3)
            self.assertEqual(inspect(project.container("node-2"))["Image"], inspect(containers.ENGINE.image)["Id"])

    def test_data_of_a_local_grid_of_the_last_release(self) -> None:
        volume = docker("volume", "create")
        self.addCleanup(docker, "volume", "rm", volume, check=False)
        for image, total in (self.old_image, "1"), (containers.ENGINE.image, "2"):
            options = "--detach", "--network=none", f"--volume={volume}:/var/lib/mcomp"
            container = docker("run", *options, image, "dev", "--data", "grid", "--listen", "127.0.0.1")
            self.addCleanup(docker, "rm", "--force", container, check=False)
            wait_until(lambda one=container: "Ctrl-C" in docker("logs", one), what="a grid that is ready")
            command = "mcomp", "--timeout", PATIENCE, "dict", "add", "counts", "runs", "1"
            self.assertEqual(docker("exec", container, *command), total)
            docker("stop", "--time", str(PATIENCE_S), container)
