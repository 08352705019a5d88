# SPDX-License-Identifier: Apache-2.0
"""The files of docker/: right by themselves and in step with the rest."""
import os
import re
import shutil
import subprocess
import sys
import tempfile
import unittest

import cluster as containers
from cluster import TOP, docker
from engine import run

KUBERNETES = ("1.28", "1.32")


def text_of(*path):
    with open(os.path.join(TOP, *path), encoding="utf-8") as file:
        return file.read()


def with_added_nodes(text):
    """Removes the comment signs before the sample added_node sections."""
    return re.sub(r"^# (added_node|  \w*address|\}$)", r"\1", text, flags=re.M)


class Files(unittest.TestCase):
    def test_the_hosts_commands_do_not_find_the_containers_file(self):
        self.assertNotIn("mcomp.cfg", os.listdir(os.path.join(TOP, "docker", "cluster")))

    def test_it_bears_the_version_of_the_project(self):
        version = re.search(r"project\(mcomp VERSION (\S+)", text_of("CMakeLists.txt")).group(1)
        self.assertIn(f"ARG VERSION={version}\n", text_of("docker", "Dockerfile"))

    def test_compose_understands_its_files(self):
        for name in ("cluster", "production"):
            done = run(*containers.ENGINE.compose, "config", "--quiet", check=False, cwd=os.path.join(TOP, "docker", name))
            self.assertEqual((done.returncode, done.stdout), (0, ""), name)

    def test_every_configuration_is_sound(self):
        with tempfile.TemporaryDirectory(prefix="mcomp-cluster-") as folder:
            os.chmod(folder, 0o755)
            for name in ("cluster", "production", "kubernetes"):
                path = os.path.join(folder, name)
                with open(path, "w", encoding="utf-8") as file:
                    file.write(with_added_nodes(text_of("docker", name, "config/mcomp.cfg" if name == "cluster" else "mcomp.cfg")))
                shown = docker("run", "--rm", "--network", "none", "--volume", f"{path}:/etc/mcomp/mcomp.cfg:ro", containers.ENGINE.image,
                               "mcomp", "config", "check")
                self.assertIn("64 MiB", shown)
                self.assertIn("(added)", shown)


class Kubernetes(unittest.TestCase):
    """By the schemas that a package of PyPI brings along."""

    @classmethod
    def setUpClass(cls):
        folder = cls.enterClassContext(tempfile.TemporaryDirectory(prefix="mcomp-k8s-"))
        program = os.path.join(folder, "bin", "kubernetes-validate")
        made = run(sys.executable, "-m", "venv", folder, check=False)
        if made.returncode == 0:
            made = run(*containers.ENGINE.online, os.path.join(folder, "bin", "pip"), "install", "--quiet", "--disable-pip-version-check",
                       "kubernetes-validate", check=False)
        if made.returncode != 0:
            why = f"kubernetes-validate cannot be installed: {made.stdout[-500:]}"
            if os.environ.get("MCOMP_CLUSTER") == "required":
                raise AssertionError(why)
            raise unittest.SkipTest(why)
        cls.program = program

    def validate(self, path):
        return [subprocess.run([self.program, "--strict", "-k", version, path], capture_output=True, text=True, check=False) for version in KUBERNETES]

    def test_the_manifest_is_valid(self):
        for done in self.validate(os.path.join(TOP, "docker", "kubernetes", "mcomp.yaml")):
            self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
            for kind in ("service", "statefulset", "poddisruptionbudget", "networkpolicy"):
                self.assertIn(f"{kind}/mcomp", done.stdout + done.stderr)

    def test_one_container_per_pod_is_valid(self):
        if not shutil.which("kubectl"):
            self.skipTest("kubectl is missing, which puts the files together")
        folder = self.enterContext(tempfile.TemporaryDirectory(prefix="mcomp-k8s-"))
        shutil.copytree(os.path.join(TOP, "docker", "kubernetes"), folder, dirs_exist_ok=True)
        mcomp = ("run", "--rm", "--network=none", f"--user={os.getuid()}", f"--volume={folder}:/etc/mcomp", containers.ENGINE.image, "mcomp")
        docker(*mcomp, "init", "--production", "/etc/mcomp")
        self.assertRegex(docker(*mcomp, "run", "--host", "mcomp-0", "--list"), "mcompd-2-second +mcomp-0.mcomp.grid.svc:7110")
        run("kubectl", "kustomize", "--output", f"{folder}/all.yaml", folder)
        self.assertNotIn("ca.key", text_of(folder, "all.yaml"))
        for done in self.validate(f"{folder}/all.yaml"):
            self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def test_the_validator_sees_a_mistake(self):
        with tempfile.NamedTemporaryFile("w", suffix=".yaml", encoding="utf-8") as file:
            file.write(text_of("docker", "kubernetes", "mcomp.yaml").replace("containerPort: 7100", "containerPort: seven"))
            file.flush()
            for done in self.validate(file.name):
                self.assertNotEqual(done.returncode, 0)
