# SPDX-License-Identifier: Apache-2.0
"""Tests docker/cluster and docker/production, and the conversion to them, as docs/run/containers.md describes it."""

import os
import pathlib
import re
import shutil
import tempfile
import unittest

import built
import cluster as containers
from cluster import GIB, MIB, TOP, docker, inspect
from engine import run
from lib import browser, releases
from lib.first_program import FIRST_PROGRAM
from lib.waiting import PATIENCE, wait_until
from project import Project


class ProjectCase(unittest.TestCase):
    def create(self, kind: str) -> Project:
        needed = 10 if kind == "production" else 5
        if containers.ENGINE.disk_space() < needed * GIB:
            self.skipTest(f"the journals need {needed} GiB on a disk for the engine's volumes")
        return Project(kind)

    def find_page(self, project: Project) -> str:
        web = project.container("web")
        return str(wait_until(lambda: re.findall(r"http://\S+#token=\w+", docker("logs", web)), what="the page")[-1])


class Shipped(ProjectCase):
    def test_four_containers_keep_their_data_through_down_and_up(self) -> None:
        with self.create("cluster") as project:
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
        with self.create("cluster") as project:
            self.check_first_steps(project)
            before = set(project.running())
            project.add_nodes()
            project.up()
            self.assertIn("5 of 5 nodes up", project.mcomp("status"))
            self.assertLess(before, set(project.running()))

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
        with self.create("production") as project:
            self.check_first_steps(project)
            self.check_application_service(project)
            for service, keys in (("node-0", ["node-0.key", "node-2.key"]), ("web", ["user.key"])):
                found = docker("exec", project.container(service), "grep", "-rl", "PRIVATE", "/etc/mcomp")
                self.assertEqual(sorted(map(os.path.basename, found.split())), keys)
            for node in range(3):
                project.compose("up", "--detach", "--no-build", "--force-recreate", f"node-{node}")
                project.mcomp("copies", "--wait", PATIENCE, service=f"node-{node}")
            self.assertEqual(project.mcomp("read", "--raw", f"table+{64 * MIB - 2}", 5), "hello")


class OldImageCase(ProjectCase):
    """Builds `old_image`, which has the programs of the commit `release`."""

    release: str
    old_image: str

    @classmethod
    def setUpClass(cls) -> None:
        if not built.can_run_there():
            raise unittest.SkipTest("programs that are built here do not run in the image")
        cls.old_image = f"mcomp-test:{os.getpid()}-{cls.release}"
        with tempfile.TemporaryDirectory(prefix="mcomp-image-") as context:
            for build in (releases.command_line, releases.server, releases.snapshot_process):
                shutil.copy(build(cls.release), context)
            pathlib.Path(context, "Dockerfile").write_text(f"FROM {containers.ENGINE.image}\nCOPY mcomp* /usr/bin/\n")
            docker("build", "--tag", cls.old_image, context, env=dict(os.environ, DOCKER_BUILDKIT="0"))
        cls.addClassCleanup(docker, "rmi", cls.old_image, check=False)


class Conversion(OldImageCase):
    release = releases.COMMITS["0.4"]

    def convert(self, project: Project, *files: str) -> None:
        """Runs 0.4 with today's copies of its files, as after an update of the checkout, and converts it."""
        old_directory = project.directory.parent
        environment = project.environment | {f"MCOMP_{kind}PORT_{i}": "0" for kind in ("", "SECOND_") for i in range(3)}
        environment |= {"COMPOSE_FILE": ":".join(files), "COMPOSE_PROJECT_NAME": project.name}
        environment |= {"MCOMP_IMAGE": self.old_image, "MCOMP_BASE": containers.ENGINE.base}

        def compose(*arguments: str) -> None:
            run(*containers.ENGINE.compose, *arguments, env=environment, cwd=old_directory)

        def mcomp(*arguments: object) -> str:
            return project.mcomp(*arguments, service="snapd-0")

        for name in "../mcomp.cfg", "../copies.cfg":
            project.edit(name, "^trusted_network.*", 'migration = "full"')
        compose("up", "--detach", "--no-build")
        self.assertIn("mcomp 0.4", mcomp("--version"))
        mcomp("copies", "--wait", PATIENCE)
        mcomp("dict", "put", "sessions", "ana", "early")
        if len(files) == 1:
            project.edit("../mcomp.cfg", "^# (?=journal)", "")
            compose("restart", *containers.SERVERS)
        wait_until(lambda: mcomp("status").count("always") == 3, what="complete journals")
        project.take_snapshot("snapd-0")
        addresses = [(64 * node + 32) * MIB for node in range(3)]
        for address in addresses:
            mcomp("write", address, "--text", "late")
        compose("down")

        project.up()
        self.assertEqual(project.mcomp("dict", "get", "sessions", "ana"), "early")
        self.assertEqual([project.mcomp("read", "--raw", address, 4) for address in addresses], ["late"] * 3)
        self.assertIn(".mcsnap", project.mcomp("snapshot", "list"))
        self.find_page(project)

    def test_one_copy(self) -> None:
        with self.create("cluster") as project:
            self.convert(project, "compose.yaml")

    def test_two_copies(self) -> None:
        with self.create("production") as project:
            project.edit("mcomp.cfg", "^user .*", "")
            project.edit("mcomp.cfg", "^security .*", "trusted_network = true")
            self.convert(project, "compose.yaml", "compose.copies.yaml")

    def test_two_copies_with_tls(self) -> None:
        with self.create("production") as project:
            project.edit("../copies.cfg", r"\Z", "security { }\n")
            script = """mcomp -c copies.cfg cert init; mcomp -c copies.cfg cert node --owner 7100
                mcomp -c copies.cfg cert admin root --owner 7100; chown --reference=. tls; cp -a tls production/"""
            mount = f"--volume={project.directory.parent}:/grid"
            docker(
                "run",
                "--rm",
                "--network=none",
                "--user=0",
                mount,
                "--workdir=/grid",
                self.old_image,
                "sh",
                "-ec",
                script,
            )
            self.convert(project, *(f"compose{part}.yaml" for part in ("", ".copies", ".security", ".copies.security")))
            old, new = (project.directory / path / "ca.crt" for path in ("../tls", "users/app"))
            self.assertEqual(old.read_text(), new.read_text())
