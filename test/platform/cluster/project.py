# SPDX-License-Identifier: Apache-2.0
"""Runs a copy of docker/cluster or docker/production as shipped, under its own name."""

from __future__ import annotations

import contextlib
import json
import os
import pathlib
import re
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import unittest
from typing import Any

import cluster as containers
from cluster import GIB, TOP, K, docker, power_off
from engine import INSIDE, run
from lib.grid import Port, random_digits
from lib.snapshots import is_late
from lib.stalls import ATTEMPTS_MAX, report_repeat
from lib.waiting import PATIENCE, PATIENCE_S, wait_until

CLIENT = os.path.join(TOP, "clients", "python")
PYTHON = os.path.realpath(sys.executable)
LIBRARIES = sysconfig.get_path("purelib")


class Project:
    """Leaving the `with` block removes all containers and volumes. After an exception, it first prints their logs."""

    def __init__(self, kind: str) -> None:
        needed = 10 if kind == "production" else 5
        if containers.ENGINE.disk_space() < needed * GIB:
            raise unittest.SkipTest(f"the journals need {needed} GiB on a disk for the engine's volumes")
        self.name = f"mcomp-test-{random_digits()}"
        self.network = f"{self.name}_default"
        self.label = f"label=com.docker.compose.project={self.name}"
        self.nodes = 3
        self.stack = contextlib.ExitStack()
        top = self.stack.enter_context(tempfile.TemporaryDirectory(prefix="mcomp-cluster-"))
        self.directory = pathlib.Path(top, "docker", kind)
        private = shutil.ignore_patterns("tls", "machines", "users")
        shutil.copytree(os.path.join(TOP, "docker"), self.directory.parent, ignore=private)
        self.environment = {key: value for key, value in os.environ.items() if not key.startswith("COMPOSE_")}
        self.environment |= {"MCOMP_IMAGE": containers.ENGINE.image, "COMPOSE_HTTP_TIMEOUT": str(PATIENCE_S)}
        self.edit(".env", "(?<=COMPOSE_PROJECT_NAME=).*", self.name)
        self.ports: dict[int, int] = {}
        if INSIDE not in os.environ:  # the machine's own network, where the shipped ports may be in use
            with contextlib.ExitStack() as held:
                for port in set(re.findall(r"127\.0\.0\.1:(\d+)", (self.directory / "compose.yaml").read_text())):
                    self.ports[int(port)] = held.enter_context(contextlib.closing(Port())).number
                    for name in ("compose.yaml", "mcomp.cfg"):
                        self.edit(name, rf"127\.0\.0\.1:{port}\b", self.address(int(port)))

    def __enter__(self) -> Project:
        containers.LIVE.append(self)
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        with self.stack:
            containers.LIVE.remove(self)
            if kind is not None:
                print(self.compose("logs", "--no-color", "--tail", "40", check=False), file=sys.stderr)
            power_off(*self.running())
            self.compose("down", "--volumes", "--remove-orphans", check=False)
            docker("volume", "rm", *docker("volume", "ls", "--quiet", "--filter", self.label).split(), check=False)

    def port(self, shipped: int) -> int:
        """Returns the host's port for one that compose.yaml publishes."""
        return self.ports.get(shipped, shipped)

    def address(self, port: int) -> str:
        return f"127.0.0.1:{self.port(port)}"

    def edit(self, name: str, pattern: str, replacement: str) -> None:
        """Replaces a file, as an editor does."""
        path = self.directory / ("config" if (self.directory / "config" / name).exists() else "") / name
        edited = path.with_name(f"{name}.new")
        edited.write_text(re.sub(pattern, replacement, path.read_text(), flags=re.M))
        edited.chmod(0o644)
        edited.replace(path)

    def shrink(self) -> None:
        """Gives each node K bytes, and takes snapshots only on request. Call it before up()."""
        self.edit("mcomp.cfg", '"64MiB"', f'"{K}"')
        self.edit("mcomp.cfg", 'interval = "10min" +full_interval = "6h"', 'interval = 0  takeover = "1s"')

    def compose(self, *arguments: str, check: bool = True) -> str:
        return str(
            run(*containers.ENGINE.compose, *arguments, check=check, env=self.environment, cwd=self.directory).stdout
        )

    def running(self, *filters: str) -> list[str]:
        """Returns the IDs of the running containers that match filters of `docker ps`."""
        return list(docker("ps", "--quiet", *(f"--filter={one}" for one in (self.label, *filters))).split())

    def container(self, service: str) -> str:
        (found,) = self.running(f"label=com.docker.compose.service={service}")
        return found

    def up(self) -> None:
        """Applies mcomp.cfg, starts what is not running, and waits until all nodes are ready."""
        if self.directory.name == "production":
            self.compose("run", "--rm", "-T", "init")
        self.compose("up", "--detach", "--no-build")
        wait_until(lambda: len(self.running("health=healthy")) == self.nodes, what="healthy nodes")

    def add_nodes(self) -> None:
        """Enables nodes 3 and 4, which up() then starts."""
        self.edit("mcomp.cfg", r"^# (?=added_node|  |\}$)", "")
        self.edit(".env", "^# (?=COMPOSE_PROFILES)", "")
        self.nodes = 5

    def mcomp(self, *arguments: object, service: str = "node-0") -> str:
        return str(docker("exec", self.container(service), "mcomp", "--timeout", PATIENCE, *map(str, arguments)))

    def client_command(self, *arguments: object, service: str = "web") -> list[str]:
        """Returns a command that runs mcomp, by default in the container without a node."""
        patience = [] if "--timeout" in arguments else ["--timeout", PATIENCE]
        return ["docker", "exec", "--interactive", self.container(service), "mcomp", *patience, *map(str, arguments)]

    def run_client(
        self, *arguments: object, stdin: bytes = b"", check: bool = True, service: str = "web"
    ) -> subprocess.CompletedProcess[bytes]:
        command = self.client_command(*arguments, service=service)
        done = subprocess.run(command, input=stdin, capture_output=True, timeout=2 * PATIENCE_S, check=False)
        assert not check or done.returncode == 0, (arguments, done.returncode, done.stderr)
        return done

    def read(self, address: int, length: int) -> bytes:
        return self.run_client("read", "--raw", address, length).stdout

    def write(self, address: int, data: bytes) -> None:
        self.run_client("write", address, stdin=data)

    def status(self) -> Any:
        return json.loads(self.run_client("status", "--json").stdout)

    def take_snapshot(self) -> None:
        """Repeats a late round without measuring stalls, because containers are not this process's descendants."""
        command = ("docker", "exec", self.container("node-0"), "mcomp", "--timeout", PATIENCE, "snapshot", "now")
        done = run(*command, check=False)
        for _ in range(ATTEMPTS_MAX - 1):
            if is_late(done.stdout):
                report_repeat(f"a snapshot in containers: {done.stdout}")
                done = run(*command, check=False)
        assert done.returncode == 0, done.stdout

    def wait_until_healthy(self) -> None:
        """Waits until the doctor finds no fault. After a restore or a stall, backups first have to catch up."""
        doctor = ("docker", "exec", self.container("node-0"), "mcomp", "--timeout", PATIENCE, "doctor")
        self.mcomp("copies", "--wait", PATIENCE)
        try:
            wait_until(lambda: run(*doctor, check=False).returncode == 0, what="a healthy grid")
        except AssertionError as error:
            error.add_note(run(*doctor, check=False).stdout)
            raise

    def python_command(self, program: str, in_container: bool) -> list[str]:
        """Returns the command that runs a client program, on the host or in a container that borrows the host's Python."""
        address, app = "mcomp:7100" if in_container else self.address(7100), self.directory / "users" / "app"
        variables = [f"MCOMP_URL=mcomp://{address}?timeout={PATIENCE}", f"PYTHONPATH={CLIENT}:{LIBRARIES}"]
        mounts = {"/usr", os.path.realpath(sys.base_prefix), LIBRARIES, CLIENT}
        if app.exists():
            variables += [f"MCOMP_CA={app}/ca.crt", f"MCOMP_CERT={app}/user.crt", f"MCOMP_KEY={app}/user.key"]
            mounts.add(str(app))
        container = ["docker", "run", "--rm", "--interactive", "--network", self.network]
        container += [*(f"--volume={path}:{path}:ro" for path in mounts), containers.ENGINE.base]
        return [*(container if in_container else []), "env", *variables, PYTHON, "-B", "-c", program]
