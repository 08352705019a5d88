# SPDX-License-Identifier: Apache-2.0
"""A grid whose files can be frozen and started again elsewhere."""

from __future__ import annotations

import contextlib
import ctypes
import functools
import os
import re
import signal
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from lib import network, releases
from lib.grid import SHARED_MEMORY, Daemon, program
from lib.replicated import BACKUP, PRIMARY
from lib.waiting import PATIENCE, wait_until
from lib.wire import Closed, Connection, Malformed

CLONE_NEWNS = 0x20000
SEGMENT_MIB = 16
MEMORY = "memory"  # the subdirectory of a frozen grid with the files of /dev/shm


@functools.cache
def isolate() -> None:
    """Gives this process its own network and /dev/shm, since the grids' ports and names are fixed."""
    if reason := network.enter():
        raise unittest.SkipTest(reason)
    if ctypes.CDLL(None).unshare(CLONE_NEWNS) != 0:
        raise unittest.SkipTest("needs a mount namespace")
    subprocess.run(["mount", "--make-rprivate", "/"], check=True)
    subprocess.run(["mount", "-t", "tmpfs", "shm", SHARED_MEMORY], check=True)


def archive_of(release: str) -> Path:
    return Path(__file__).with_name(f"{release}.tar.xz")


def is_at_least(release: str, other: str) -> bool:
    return [*map(int, release.split("."))] >= [*map(int, other.split("."))]


def copy_sparse(source: str | Path, target: str | Path) -> None:
    """Copies the files of one directory into another."""
    subprocess.run(["cp", "-R", "--sparse=always", f"{source}/.", target], check=True)


def read_role(port: int) -> int | None:
    """Returns the role of a server whose node has two copies, or None."""
    with contextlib.suppress(OSError, Closed, Malformed), Connection(port, hello=False, tls=False) as connection:
        status = connection.call("status").get("node_status", {})
        return status["copy_role"] if status.get("copies") == 2 else None
    return None


class FrozenGrid:
    """Runs the programs of a release, or with None today's, on the mcomp.cfg in a new directory. Only one grid can
    exist at a time."""

    def __init__(self, release: str | None = None) -> None:
        isolate()
        self.commit = release and releases.COMMITS[release]
        self.temporary = tempfile.TemporaryDirectory(prefix="mcomp-golden-", dir="/var/tmp")  # /tmp may be in memory
        self.directory = Path(self.temporary.name, "grid")
        self.directory.mkdir()
        self.config = self.directory / "mcomp.cfg"
        self.daemons: list[Daemon] = []

    def __enter__(self) -> FrozenGrid:
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        reports = [report for daemon in self.daemons for report in daemon.bug_reports()]
        for daemon in self.daemons:
            daemon.dispose()
        for log in sorted(Path(self.temporary.name).glob("*.err")) if kind else ():
            print(f"---- {log.name}", *log.read_text().splitlines()[-20:], sep="\n", file=sys.stderr)
        for path in Path(SHARED_MEMORY).iterdir():
            path.unlink()
        self.temporary.cleanup()
        if reports:
            raise AssertionError("\n".join(reports))

    def freeze(self, target: Path) -> None:
        """Copies the files and the shared memory. No process may be running."""
        (target / MEMORY).mkdir(parents=True)
        copy_sparse(self.directory, target)
        copy_sparse(SHARED_MEMORY, target / MEMORY)

    def thaw(self, source: Path, memory: bool) -> None:
        """Installs the files from freeze(). Without `memory`, the grid is as after a reboot."""
        copy_sparse(source, self.directory)
        if memory:
            copy_sparse(source / MEMORY, SHARED_MEMORY)

    def list_ports(self) -> list[list[int]]:
        """Returns the ports of each node's servers."""
        lines = re.findall(r"(?m)^(?:added_)?node \d.*", self.config.read_text())
        return [[int(port) for port in re.findall(r' (?:second_)?address = ".*?:(\d+)"', line)] for line in lines]

    def start(self, first_node: int = 0, accept_journals: bool = False) -> None:
        """Starts the servers and snapshot processes, and waits until each node has all its copies."""
        nodes = list(enumerate(self.list_ports()))[first_node:]
        started = [
            self._launch(name, node, second)
            for name in ("mcompd", "mcomp-snapd")
            for node, ports in nodes
            for second in (False, True)[: len(ports)]
        ]
        for daemon in started:
            daemon.wait_notice("READY=1")
        for node, _ in nodes if accept_journals else ():
            wait_until(lambda node=node: self._accept_journals(node), what=f"node {node} to serve its journal")
        for node, ports in nodes:
            wait_until(
                lambda ports=ports: len(ports) == 1 or set(map(read_role, ports)) == {PRIMARY, BACKUP},
                what=f"two copies of node {node}",
            )

    def _accept_journals(self, node: int) -> bool:
        """Returns True if the node serves. Otherwise tells the nodes that have refused their journals to accept them."""
        command = [program("mcomp"), "-c", self.config, "--timeout", "1s"]
        options = {"stdin": subprocess.DEVNULL, "capture_output": True}
        if subprocess.run([*command, "read", f"{node * SEGMENT_MIB}MiB", "1"], check=False, **options).returncode == 0:
            return True
        subprocess.run([*command, "recover", "--yes", "journal"], check=False, **options)
        return False

    def _launch(self, name: str, node: int, second: bool) -> Daemon:
        launcher = []
        if self.commit:
            build = releases.server if name == "mcompd" else releases.snapshot_process
            launcher = ["sh", "-c", 'shift; exec "$0" "$@"', build(self.commit)]
        arguments = ["--config", str(self.config), "--node", str(node), *(["--second"] if second else [])]
        stem = f"{self.temporary.name}/{name}-{node}{'-second' if second else ''}"
        self.daemons.append(Daemon(name, arguments, f"{stem}.err", f"{stem}.notify", launcher=launcher))
        return self.daemons[-1]

    def stop(self, number: signal.Signals) -> None:
        """Sends SIGTERM or SIGKILL to all processes, and waits for them."""
        for daemon in self.daemons:
            daemon.kill(number)
        for daemon in self.daemons:
            daemon.wait()
            if faults := daemon.faults():
                raise AssertionError("\n".join(faults))
            daemon.dispose()
        self.daemons.clear()

    def mcomp(self, *arguments: str | os.PathLike[str]) -> str:
        path = releases.command_line(self.commit) if self.commit else program("mcomp")
        command = [path, "-c", self.config, "--timeout", PATIENCE, *arguments]
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
        if done.returncode:
            raise AssertionError(f"mcomp {arguments} exited with {done.returncode}: {done.stdout}{done.stderr}")
        return done.stdout
