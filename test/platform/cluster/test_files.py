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


def kubernetes_config(name="mcomp.yaml"):
    """mcomp.cfg out of the ConfigMap."""
    lines = text_of("docker", "k8s", name).split("  mcomp.cfg: |\n")[1].split("---")[0].splitlines()
    return "\n".join(line.strip() for line in lines) + "\n"


def with_added_nodes(text):
    """Removes the comment signs before the sample added_node sections."""
    return re.sub(r"^# (added_node|  \w*address|\}$)", r"\1", text, flags=re.M)


class Files(unittest.TestCase):
    def test_it_bears_the_version_of_the_project(self):
        version = re.search(r"project\(mcomp VERSION (\S+)", text_of("CMakeLists.txt")).group(1)
        self.assertIn(f"ARG VERSION={version}\n", text_of("docker", "Dockerfile"))
        for name in ("mcomp.yaml", "copies-pods.yaml"):
            self.assertEqual(set(re.findall(r"image: mcomp:(\S+)", text_of("docker", "k8s", name))), {version}, name)

    def test_compose_understands_its_files(self):
        for names in (("compose.yaml",), ("compose.yaml", "compose.host-memory.yaml"), ("compose.yaml", "compose.security.yaml"),
                      ("compose.yaml", "compose.copies.yaml"), ("compose.yaml", "compose.node-3.yaml"),
                      ("compose.yaml", "compose.copies.yaml", "compose.security.yaml", "compose.copies.security.yaml", "compose.node-3.yaml",
                       "compose.node-3.copies.yaml", "compose.node-3.security.yaml", "compose.node-3.copies.security.yaml")):
            files = [word for name in names for word in ("--file", os.path.join(TOP, "docker", name))]
            done = run(*containers.ENGINE.compose, *files, "config", "--quiet", check=False)
            self.assertEqual((done.returncode, done.stdout), (0, ""), names)
            if "compose.security.yaml" in names:  # no container may see the directory, which then holds all keys
                self.assertNotRegex(run(*containers.ENGINE.compose, *files, "config").stdout, r"/docker/?(:|\n *target:)")

    def test_every_configuration_is_sound(self):
        with tempfile.TemporaryDirectory(prefix="mcomp-cluster-") as folder:
            os.chmod(folder, 0o755)
            for name, text in (("compose", text_of("docker", "mcomp.cfg")), ("host", text_of("docker", "host.cfg")),
                               ("host-copies", text_of("docker", "host.copies.cfg")), ("kubernetes", kubernetes_config()),
                               ("compose-copies", text_of("docker", "copies.cfg")), ("kubernetes-copies", kubernetes_config("copies-config.yaml")),
                               ("kubernetes-production", kubernetes_config("../k8s-production/config.yaml"))):
                path = os.path.join(folder, name)
                with open(path, "w", encoding="utf-8") as file:
                    file.write(with_added_nodes(text))
                shown = docker("run", "--rm", "--network", "none", "--volume", f"{path}:/etc/mcomp/mcomp.cfg:ro", containers.ENGINE.image,
                               "mcomp", "config", "check")
                self.assertIn("64 MiB", shown)
                self.assertIn("(added)", shown)

    def test_each_pod_finds_the_node_whose_second_process_it_hosts(self):
        script = text_of("docker", "k8s", "copies-pods.yaml").split("value: |\n")[1].split("          ports:")[0].replace("/etc/mcomp/mcomp.cfg", "-")
        config = kubernetes_config("copies-config.yaml")
        for text, expected in ((config, ["2", "0", "1", "", "", ""]), (with_added_nodes(config), ["2", "0", "1", "4", "3", ""])):
            for pod, node in enumerate(expected):
                done = subprocess.run(["sh", "-c", script], input=text, env=dict(os.environ, MCOMP_NODE=str(pod)), capture_output=True, text=True, check=False)
                self.assertEqual((done.stdout.strip(), done.returncode), (node, 0 if node else 1), done.stderr)

    def test_an_upgrade_without_tls_gives_only_new_pods_the_key(self):
        if not shutil.which("kubectl"):
            self.skipTest("kubectl is missing, which puts the files together")
        folder = self.enterContext(tempfile.TemporaryDirectory(prefix="mcomp-k8s-"))
        shutil.copytree(os.path.join(TOP, "docker", "kubernetes"), folder, dirs_exist_ok=True)
        os.chmod(folder, 0o755)
        run("sed", "-Ei", "/^(security|user) /d; /^secretGenerator/,$d", "--separate", "mcomp.cfg", "kustomization.yaml", cwd=folder)
        check = ("docker", "run", "--rm", "--network=none", f"--volume={folder}:/etc/mcomp:ro", containers.ENGINE.image, "mcomp", "config", "check",
                 "--listen", "*:7100")
        self.assertNotEqual(run(*check, check=False).returncode, 0)
        (steps,) = [block for block in re.findall(r"```console\n(.*?)```", text_of("docs", "run", "upgrade.md"), re.S) if "kustomization" in block]
        run("sh", "-ec", re.sub(r"(?m)^\$ ", "", steps), cwd=folder)
        run(*check)
        objects = run("kubectl", "kustomize", folder).stdout
        self.assertRegex(objects, r"(?s)trusted_network = true.*kind: ConfigMap\nmetadata:\n  name: mcomp-trusted\n.*configMap:\n +name: mcomp-trusted\n")
        self.assertEqual(objects.count("kind: ConfigMap"), 1)

    def test_the_machine_sees_the_same_grid(self):
        for key in ("grid", "segment_size", "nodes"):
            one, other = (re.search(rf"^{key} += (.*)$", text_of("docker", name), re.M).group(1) for name in ("mcomp.cfg", "host.cfg"))
            self.assertEqual(one, other)


class Kubernetes(unittest.TestCase):
    """By the schemas that a package of PyPI brings along."""

    @classmethod
    def setUpClass(cls):
        folder = cls.enterClassContext(tempfile.TemporaryDirectory(prefix="mcomp-k8s-"))
        program = os.path.join(folder, "bin", "kubernetes-validate")
        made = run("/usr/bin/python3" if os.access("/usr/bin/python3", os.X_OK) else sys.executable, "-m", "venv", folder, check=False)
        if made.returncode == 0:
            made = run(*containers.ENGINE.online, os.path.join(folder, "bin", "pip"), "install", "--quiet", "--disable-pip-version-check",
                       "kubernetes-validate", check=False)
        if made.returncode != 0:
            why = f"kubernetes-validate cannot be installed (python3-venv, pip): {made.stdout[-500:]}"
            if os.environ.get("MCOMP_CLUSTER") == "required":
                raise AssertionError(why)
            raise unittest.SkipTest(why)
        cls.program = program

    def validate(self, path):
        return [subprocess.run([self.program, "--strict", "-k", version, path], capture_output=True, text=True, check=False) for version in KUBERNETES]

    def test_the_manifest_is_valid(self):
        for done in self.validate(os.path.join(TOP, "docker", "k8s", "mcomp.yaml")):
            self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
            for kind in ("configmap", "service", "priorityclass", "statefulset", "poddisruptionbudget", "networkpolicy"):
                self.assertIn(f"{kind}/mcomp", done.stdout + done.stderr)

    def test_two_copies_are_valid(self):
        if not shutil.which("kubectl"):
            self.skipTest("kubectl is missing, which puts the files together")
        made = subprocess.run(["kubectl", "kustomize", os.path.join(TOP, "docker", "k8s-production")], capture_output=True, text=True, check=True).stdout
        self.assertRegex(made, r'journal += \\?"always')
        for container in ("mcompd", "snapd", "second", "second-snapd"):
            self.assertIn(f"        name: {container}\n", made)
        with tempfile.NamedTemporaryFile("w", suffix=".yaml", encoding="utf-8") as file:
            file.write(made)
            file.flush()
            for done in self.validate(file.name):
                self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def test_one_container_per_pod_is_valid(self):
        if not shutil.which("kubectl"):
            self.skipTest("kubectl is missing, which puts the files together")
        folder = self.enterContext(tempfile.TemporaryDirectory(prefix="mcomp-k8s-"))
        shutil.copytree(os.path.join(TOP, "docker", "kubernetes"), folder, dirs_exist_ok=True)
        mcomp = ("run", "--rm", "--network=none", f"--user={os.getuid()}", f"--volume={folder}:/etc/mcomp", containers.ENGINE.image, "mcomp")
        docker(*mcomp, "init", "--production", "/etc/mcomp")
        self.assertRegex(docker(*mcomp, "run", "--host", "mcomp-0", "--list"), "mcompd-2-second +mcomp-0.mcomp.grid.svc:7110")
        run("kubectl", "kustomize", "--output", f"{folder}/all.yaml", folder)
        new, old = text_of(folder, "all.yaml"), run("kubectl", "kustomize", os.path.join(TOP, "docker", "k8s-production")).stdout
        self.assertNotIn("ca.key", new)
        immutable = r"^  (?:podManagementPolicy|selector|serviceName|volumeClaimTemplates):.*\n(?:  [ -].*\n)*"
        self.assertEqual(re.findall(immutable, new, re.M), re.findall(immutable, old, re.M))  # so a conversion can apply it
        for done in self.validate(f"{folder}/all.yaml"):
            self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def test_the_validator_sees_a_mistake(self):
        with tempfile.NamedTemporaryFile("w", suffix=".yaml", encoding="utf-8") as file:
            file.write(text_of("docker", "k8s", "mcomp.yaml").replace("containerPort: 7100", "containerPort: seven"))
            file.flush()
            for done in self.validate(file.name):
                self.assertNotEqual(done.returncode, 0)
