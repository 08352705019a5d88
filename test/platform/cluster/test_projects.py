# SPDX-License-Identifier: Apache-2.0
"""Tests docker/cluster and docker/production as docs/run/containers.md describes them."""

import os
import pathlib
import re
import unittest

import built
import cluster as containers
from cluster import MIB, TOP, docker, inspect
from engine import run
from lib import browser
from lib.first_program import FIRST_PROGRAM
from lib.waiting import PATIENCE, wait_until
from project import Project


class Shipped(unittest.TestCase):
    def find_page(self, project: Project) -> str:
        web = project.container("web")
        return str(wait_until(lambda: re.findall(r"http://\S+#token=\w+", docker("logs", web)), what="the page")[-1])

    def test_four_containers_keep_their_data_through_down_and_up(self) -> None:
        with Project("cluster") as project:
            project.up()
            self.assertEqual(len(project.running()), 4)
            self.assertIn(project.address(7180), self.find_page(project))
            for container in project.running():
                published = inspect(container)["HostConfig"]["PortBindings"].values()
                self.assertEqual({binding["HostIp"] for (binding,) in published}, {"127.0.0.1"})
            node = project.container("node-0")
            orphan = docker("exec", node, "sh", "-c", "tail -f /dev/null >&- 2>&- & echo $!")
            script = f"kill {orphan} 2>/dev/null || echo reaped"
            wait_until(lambda: docker("exec", node, "sh", "-c", script), what="an orphan that is reaped")
            project.mcomp("write", 64 * MIB - 2, "--text", "kept")
            project.compose("down")
            project.compose("up", "--detach", "--no-build")
            self.assertEqual(project.mcomp("read", "--raw", 64 * MIB - 2, 4), "kept")

    def check_first_steps(self, project: Project) -> None:
        """Runs a first program in both places, and finds its dictionary on the page."""
        if not browser.path() or not built.can_run_there():
            self.skipTest("needs Chromium, and a Python that runs in the base image")
        project.up()
        self.assertEqual(len(project.running()), 4)
        for in_container in (False, True):
            self.assertEqual(run(*project.python_command(FIRST_PROGRAM, in_container)).stdout, "b'hello'\n")
        with browser.Browser() as page:
            page.open(self.find_page(project))
            page.wait(
                "[...document.querySelectorAll('#tabs button')].find((tab) => tab.textContent === 'Data').click(), true"
            )
            page.wait("document.body.innerText.includes('dict/sessions')")
        project.take_snapshot()
        project.mcomp("snapshot", "restore", "--yes", "newest")
        project.wait_until_healthy()

    def test_first_steps_and_added_nodes(self) -> None:
        with Project("cluster") as project:
            self.check_first_steps(project)
            before = set(project.running())
            project.add_nodes()
            project.up()
            self.assertIn("5 of 5 nodes up", project.mcomp("status"))
            self.assertLess(before, set(project.running()))

    def check_old_files_are_refused(self, project: Project) -> None:
        """Revokes a certificate, and puts the earlier file back."""
        applied = project.directory / "machines/node-0/mcomp.cfg"
        project.edit("mcomp.cfg", "^security { }", 'security { revoked = "1234" }')
        project.compose("run", "--rm", "-T", "init")
        project.edit("mcomp.cfg", ' revoked = "1234"', "")
        project.compose("run", "--rm", "-T", "init", check=False)
        self.assertIn('revoked = "1234"', applied.read_text())
        project.compose("run", "--rm", "-T", "-e", "UNDO=1", "init")
        self.assertNotIn('revoked = "1234"', applied.read_text())

    def check_application_service(self, project: Project) -> None:
        """Runs the manual's service as a user that does not own the key."""
        manual = pathlib.Path(TOP, "docs/run/containers.md").read_text()
        (service,) = re.findall(r"```yaml\n(services:.*?)```", manual, re.S)
        override = project.directory / "compose.override.yaml"
        override.write_text(service.replace("my-application", containers.ENGINE.image))
        command = ("mcomp", "--timeout", PATIENCE, "dict", "get", "sessions", "ana")
        self.assertIn("cart", project.compose("run", "--rm", "-T", "--user=4321", "--workdir=/", "app", *command))
        override.unlink()

    def test_first_steps_in_production(self) -> None:
        with Project("production") as project:
            self.check_first_steps(project)
            self.check_application_service(project)
            self.check_old_files_are_refused(project)
            for service, keys in (("node-0", ["node-0.key", "node-2.key"]), ("web", ["user.key"])):
                found = docker("exec", project.container(service), "grep", "-rl", "PRIVATE", "/etc/mcomp")
                self.assertEqual(sorted(map(os.path.basename, found.split())), keys)
            for node in range(3):
                project.compose("up", "--detach", "--no-build", "--force-recreate", f"node-{node}")
                project.mcomp("copies", "--wait", PATIENCE, service=f"node-{node}")
            self.assertEqual(project.mcomp("read", "--raw", f"table+{64 * MIB - 2}", 5), "hello")
