# SPDX-License-Identifier: Apache-2.0
"""The grid that `mcomp init` describes, on simulated machines that run `mcomp run`. Call network.enter() first.

Each machine has its own network and disk. The disk can fail, and loses unsynced journal writes in a power cut.
"""

from __future__ import annotations

import contextlib
import dataclasses
import json
import os
import random
import re
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from lib import case, releases
from lib.grid import program
from lib.hosts import Hosts
from lib.journaled import lose_unsynced
from lib.network import Network
from lib.python_client import mcomp
from lib.stall_meter import EXITED
from lib.waiting import PATIENCE_S, idle, wait_until
from model import MIB

TIMEOUT_S = PATIENCE_S if case.is_short_run() else 90  # short runs share their machine with compilers
LAST_RELEASE = list(releases.COMMITS.values())[-1]
PROGRAMS = ("mcomp", "mcompd", "mcomp-snapd")
ADDRESSES = 6


@dataclasses.dataclass(frozen=True)
class Setup:
    durability: str  # as for `mcomp init`
    nodes: int
    segment_bytes: int
    has_tls: bool
    has_read_lease: bool
    starts_old: bool  # with the servers of the last release

    @property
    def has_copies(self) -> bool:
        return "two-copies" in self.durability

    @property
    def has_journal(self) -> bool:
        return "journal" in self.durability

    @property
    def is_durable(self) -> bool:
        return self.has_journal and "1s" not in self.durability

    @property
    def is_production(self) -> bool:
        return self.has_copies and self.has_journal and self.has_tls


class Cluster:
    def __init__(self, top: Path, setup: Setup) -> None:
        self.top, self.setup, self.nodes = top, setup, setup.nodes
        self.config = top / "lab/mcomp.cfg"
        self.network, self.machines = Network(ADDRESSES), Hosts(top)
        self.addresses = [self.network.host(index) for index in range(ADDRESSES)]
        self.hosts, self.spare_hosts = self.addresses[: setup.nodes], self.addresses[setup.nodes :]
        self.old_hosts = set(self.hosts if setup.starts_old else ())  # these start the last release
        self._copy_programs("new", [program(name) for name in PROGRAMS])
        if setup.starts_old:
            builders = releases.command_line, releases.server, releases.snapshot_process
            self._copy_programs("old", [build(LAST_RELEASE) for build in builders])

    def _copy_programs(self, version: str, paths: list[str]) -> None:
        """Makes real copies, since `mcomp run` starts the servers next to its own file."""
        (self.top / version).mkdir()
        for name, path in zip(PROGRAMS, paths):
            shutil.copy(path, self.top / version / name)

    def close(self) -> None:
        self.machines.cut_power()
        self.network.close()

    # ---- commands and clients ----

    def build_command(self, *words: object, timeout_s: int = TIMEOUT_S) -> list[str]:
        return [f"{self.top}/new/mcomp", f"--config={self.config}", f"--timeout={timeout_s}s", *map(str, words)]

    def mcomp(self, *words: object, check: bool = True, timeout_s: int = TIMEOUT_S) -> subprocess.CompletedProcess[str]:
        return self._execute(self.build_command(*words, timeout_s=timeout_s), check)

    def _execute(self, command: list[str], check: bool = True) -> subprocess.CompletedProcess[str]:
        options = {"cwd": self.top, "env": os.environ | self.machines.variables, "timeout": 4 * TIMEOUT_S}
        done = subprocess.run(command, capture_output=True, text=True, check=False, **options)
        if check and done.returncode:
            raise AssertionError(f"{' '.join(command[2:])}: {done.stderr.strip() or done.stdout[-900:]}")
        return done

    def query(self, *words: object) -> Any:
        return json.loads(self.mcomp("--json", *words, check=False).stdout or "[]")

    def retry(self, *words: object) -> str:
        """Repeats a command that may fail while the grid settles, and returns its output."""
        deadline = time.monotonic() + TIMEOUT_S
        while (done := self.mcomp(*words, check=time.monotonic() > deadline)).returncode:
            idle(0.3)
        return done.stdout

    def get_credentials(self, user: str = "app") -> dict[str, str]:
        files = {"ca": "ca.crt", "cert": "user.crt", "key": "user.key"} if self.setup.has_tls else {}
        return {option: f"{self.top}/lab/users/{user}/{name}" for option, name in files.items()}

    def connect(self, user: str | None = "app") -> mcomp.Grid:
        """Without a user, connects as the administrator."""
        return mcomp.Grid(str(self.config), timeout=TIMEOUT_S, **(self.get_credentials(user) if user else {}))

    def build_url(self) -> str:
        return "mcomp://" + ",".join(re.findall(r' address = "(.*?)"', self.config.read_text())) + "/mixed"

    # ---- configuration ----

    def create_config(self) -> None:
        setup = self.setup
        self.config.parent.mkdir()
        options = [f"--durability={setup.durability}", f"--size={setup.segment_bytes // MIB}MiB"]
        options += ["--production=lab" if setup.has_tls else f"--output={self.config}"]
        options += ["--read-lease"] if setup.has_read_lease else []
        options += [] if setup.has_tls else ["--trusted-network"]
        self._execute([f"{self.top}/new/mcomp", "init", "--name=mixed", *options, *self.hosts])
        self.edit_config(r"^server .*", "")
        self.edit_config(r"\Z", 'server { shrink_after = "1min"  io_threads = 1 }\n')
        self.edit_config(r"\bkeep = ", 'preserve_limit = "4MiB"  keep = ')

    def edit_config(self, pattern: str, replacement: str) -> None:
        edited = self.config.with_suffix(".new")
        edited.write_text(re.sub(pattern, replacement, self.config.read_text(), flags=re.M))
        edited.replace(self.config)

    def vary_settings(self, rng: random.Random) -> None:
        self.settings = {
            "shrink_after": rng.choice(["1s", "1s", "1min"]),
            "io_threads": rng.choice("112"),
            "interval": rng.choice(["2s", "10min"]),
            "keep": "5",
            "preserve_limit": "4MiB" if self.setup.starts_old else rng.choice(["256KiB", "256KiB", "4MiB"]),
        }
        for key, value in self.settings.items():
            self.edit_config(rf"\b{key} = \S+", f'{key} = "{value}"')

    def deploy(self) -> None:
        """Gives each machine the current files, and starts or reloads its service."""
        if self.setup.has_tls:
            self._execute([f"{self.top}/new/mcomp", "init", "--production=lab"])
        for host in self.hosts:
            self.boot(host)
            directory = self.machines.top / host / "etc/mcomp"
            is_new = not directory.exists()
            directory.mkdir(exist_ok=True)
            Path(shutil.copy(self.config, directory / "new")).replace(directory / "mcomp.cfg")
            if is_new and self.setup.has_tls:
                shutil.copytree(self.top / "lab/machines" / host / "tls", directory / "tls")
            self.machines.ssh(host, "systemctl enable; systemctl start" if is_new else "mcomp run --signal reload")

    def change_machines(self, *words: str) -> None:
        """Runs `mcomp machine`, and then the commands that it prints."""
        for step in json.loads(self.retry("--json", "machine", *words))["steps"]:
            for line in step["commands"]:
                self._execute(["sh", "-c", re.sub(r"\b(1h|5min)\b", f"{2 * TIMEOUT_S}s", line)])

    # ---- machines ----

    def boot(self, *hosts: str) -> None:
        for host in hosts:
            if host not in self.machines.running:
                self.machines.boot(host, self.network.launcher(self.addresses.index(host)))
                self._write_environment(host)

    def _write_environment(self, host: str) -> None:
        home, programs = self.machines.top / host, self.top / ("old" if host in self.old_hosts else "new")
        (home / "disk").mkdir(exist_ok=True)
        variables = f'PATH="{programs}:$PATH" LD_PRELOAD="{program("weak_disk")}" MCOMP_TEST_DISK="{home}/disk"'
        (home / "service.env").write_text(f"export {variables}\n")

    def restart(self, host: str) -> None:
        self._write_environment(host)
        self.machines.ssh(host, "systemctl restart")

    def list_daemons(self, host: str) -> dict[int, Path]:
        """Returns the directory in the test's /proc of each server and snapshot process, by its id on the machine."""
        namespace = os.readlink(f"/proc/{self.machines.running[host].pid}/ns/pid_for_children")
        daemons = {}
        for path in (Path("/proc", name) for name in os.listdir("/proc") if name.isdigit()):
            with contextlib.suppress(*EXITED, PermissionError):
                if (path / "comm").read_bytes() == b"disk-probe\n":
                    continue
                if os.readlink(path / "ns/pid") == namespace and (path / "exe").readlink().name in PROGRAMS[1:]:
                    daemons[int(re.findall(r"NSpid:.*\t(\d+)", (path / "status").read_text())[0])] = path
        return daemons

    def send_signal(self, host: str, pids: list[int], number: signal.Signals) -> None:
        for pid, path in self.list_daemons(host).items():
            with contextlib.suppress(*EXITED):
                os.kill(int(path.name), number if pid in pids else 0)

    def list_failed_over_nodes(self) -> list[int]:
        """Returns the nodes whose second process is the primary."""
        processes = self.query("copies") if self.setup.has_copies else []
        return [one["node"] for one in processes if (one["process"], one["role"]) == ("second", "primary")]

    def find_server(self, node: int, *, is_second: bool) -> int:
        """Waits until this server runs, and returns its process id."""

        def find() -> int | None:
            for path in (path for host in self.hosts for path in self.list_daemons(host).values()):
                with contextlib.suppress(*EXITED):
                    line = (path / "cmdline").read_text().replace("\0", " ")
                    if re.search(rf"mcompd .*--node[ =]{node} ", line) and ("--second" in line) == is_second:
                        return int(path.name)
            return None

        return wait_until(find, TIMEOUT_S, f"a server of node {node}")

    def restart_server(self, pid: int, number: signal.Signals) -> None:
        """Stops a server with this signal, and waits until the grid has recovered."""
        os.kill(pid, number)
        wait_until(lambda: not os.path.exists(f"/proc/{pid}"), TIMEOUT_S, f"the exit of process {pid}")
        self.heal()

    def fail_back(self) -> None:
        """Returns each node to its home process now, by a planned restart of its second process."""
        for node in self.list_failed_over_nodes():
            self.restart_server(self.find_server(node, is_second=True), signal.SIGTERM)

    def _find_journals(self, host: str) -> Iterator[tuple[str, str]]:
        """Yields the undo log and the journal of each server."""
        home = self.machines.top / host
        for pid, path in self.list_daemons(host).items():
            with contextlib.suppress(*EXITED):
                for target in {os.path.realpath(link) for link in (path / "fd").iterdir()}:
                    if target.endswith(".mcjournal"):
                        yield f"{home}/disk/{pid}", str(next(home.rglob(Path(target).name)))

    def cut_power(self, hosts: list[str], rng: random.Random) -> None:
        journals = [pair for host in hosts for pair in self._find_journals(host)]
        self.machines.cut_power(*hosts)
        for undo_log, journal in journals:
            lose_unsynced(undo_log, journal, rng)
        for host in hosts:
            for undo_log in (self.machines.top / host / "disk").iterdir():  # process ids start again
                undo_log.unlink()

    def destroy(self, host: str) -> None:
        """Removes a machine with its disk, but keeps its log."""
        (self.machines.top / host / "log").rename(self.top / f"{host}.{time.strftime('%H%M%S')}.log")
        self.machines.destroy(host)

    def set_disk_faults(self, host: str, *kinds: str, delay_ms: int = 0) -> None:
        """Switches on these faults of weak_disk.c, and switches off the others. `delay_ms` is for "slow"."""
        directory = self.machines.top / host / "disk"
        for switch in directory.glob("[a-z]*"):
            switch.unlink()
        for kind in kinds:
            (directory / kind).write_text(str(delay_ms) if kind == "slow" and delay_ms else "")

    def set_links(self, links: list[tuple[str, str]], *, are_cut: bool) -> None:
        for sender, receiver in links:
            (self.network.lose_all if are_cut else self.network.lose_no_more)(self.addresses.index(sender), receiver)

    def search_logs(self, pattern: str) -> list[str]:
        logs = [*self.machines.top.glob("*/log"), *self.top.glob("*.log")]
        return [line for log in logs for line in log.read_text().splitlines() if re.search(pattern, line)]

    def heal(self) -> None:
        """Starts the machines that are off, and waits until the grid has recovered by itself."""
        self.boot(*self.hosts)
        self.retry("status")
        if self.setup.has_copies:
            self.mcomp("copies", "--wait", f"{2 * TIMEOUT_S}s")
        self.retry("snapshot", "status")
