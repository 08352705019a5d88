# SPDX-License-Identifier: Apache-2.0
"""A grid with copies = 2 and a council, so that nodes fail over between their two processes. All run on this machine.
See docs/internals/replication.md."""

import glob
import os
import signal
import unittest

from lib.grid import SHARED_MEMORY, Daemon, Grid, Port, program
from lib.pairs import segment_data
from lib.requirements import has_libraft
from lib.waiting import wait_until
from lib.wire import Closed, Connection, Malformed

os.environ["MCOMP_FEW_NODES"] = "1"

HOME, SECOND = 0, 1
PRIMARY, BACKUP = 2, 3  # StatusResult.copy_role
STATUS_S = 20  # timeout of a status request: the process may be frozen or partitioned


class ReplicatedGrid(Grid):
    """Processes are identified by (node, side). Machine i runs the home process of node i and the second process of
    node i - 1. With `own_disks`, each machine has its own directory for snapshots and state. The second process of an
    added node runs on one of the initial machines."""

    def __init__(self, nodes: int = 3, own_disks: bool = False, **options) -> None:
        super().__init__(nodes=nodes, start=False, **options)
        self.own_disks = own_disks
        self.second_ports: list[Port] = []
        self.second_snapshot_ports: list[Port] = []
        self.snapshot_processes: dict[tuple[int, int], Daemon] = {}
        self.processes: dict[tuple[int, int], Daemon] = {}

    def __enter__(self) -> "ReplicatedGrid":
        if not has_libraft(program("mcompd")):
            raise unittest.SkipTest("two copies need libraft 0.22, which this build lacks")
        super().__enter__()
        try:
            self.start_processes(*self.all_processes())
            if self.snapd:
                self.start_snapshot_processes(*self.all_processes())
            self.wait_for_two_copies()
        except BaseException:
            self.__exit__(AssertionError)
            raise
        return self

    def all_processes(self) -> list[tuple[int, int]]:
        return [(node, side) for node in range(self.nodes) for side in (HOME, SECOND)]

    def config_files(self, text: str) -> dict[str, str]:
        while len(self.second_ports) < self.nodes:
            self.second_ports.append(Port())
            self.second_snapshot_ports += [Port()] if self.snapd else []
        for node in range(self.nodes):
            host, number = self.address(node, SECOND)
            second = f'second_address = "{host}:{number}"  '
            if self.snapd:
                second += f'second_snapshot_address = "{host}:{self.second_snapshot_ports[node].number}"  '
            text = text.replace(f"node {node} {{ ", f"node {node} {{ {second}")
        paths = [
            self.config,
            *(self.disk(machine, "mcomp.cfg") for machine in range(self.nodes if self.own_disks else 0)),
        ]
        return dict.fromkeys(paths, f"copies = 2\n{text}")

    # ---- machines ----

    def machine_of(self, node: int, side: int) -> int:
        if node >= self.initial_nodes:
            return node % self.initial_nodes if side == SECOND else node
        return (node + side) % self.initial_nodes

    def processes_of(self, machine: int) -> list[tuple[int, int]]:
        return [
            (machine, HOME),
            *((node, SECOND) for node in range(self.nodes) if self.machine_of(node, SECOND) == machine),
        ]

    def disk(self, machine: int, name: str) -> str:
        """Returns the path of a file on this machine's disk. Only for grids with `own_disks`."""
        return self.path(f"machine{machine}/{name}")

    def config_of(self, node: int, side: int) -> str:
        return self.disk(self.machine_of(node, side), "mcomp.cfg") if self.own_disks else self.config

    def cut_power(self, *machines: int) -> None:
        """Cuts the power of these machines at once. They lose their memory but keep their disks."""
        which = [process for machine in machines for process in self.processes_of(machine)]
        daemons = [
            daemon
            for process in which
            for daemon in (self.processes[process], self.snapshot_processes.get(process))
            if daemon
        ]
        running = [daemon for daemon in daemons if daemon.process.poll() is None]
        for daemon in running:
            daemon.kill(signal.SIGKILL)
        for daemon in running:
            daemon.wait()
        for node, side in which:
            for path in glob.glob(f"{self.memory(node, side)}*"):
                if side == SECOND or ".second" not in path:
                    os.unlink(path)

    def address(self, node: int, side: int) -> tuple[str, int]:
        return "127.0.0.1", (self.second_ports if side == SECOND else self.ports)[node].number

    def launcher_of(self, node: int, side: int) -> list[str]:
        """Returns the command prefix with which this process is launched."""
        del node, side
        return self.launcher

    def daemon_environment(self, node: int, side: int) -> dict[str, str] | None:
        """Returns extra environment variables for this process."""
        del node, side
        return self.environment

    def start_processes(self, *which: tuple[int, int]) -> None:
        """Starts servers without waiting, since most cannot serve until others are up."""
        for node, side in which:
            arguments = ["--config", self.config_of(node, side), "--node", str(node)] + (
                ["--second"] if side == SECOND else []
            )
            self.processes[node, side] = Daemon(
                "mcompd",
                arguments,
                self.path(f"{'second' if side else 'node'}-{node}.err"),
                self.path(f"notify-{node}-{len(self.past)}"),
                self.daemon_environment(node, side),
                self.launcher_of(node, side),
            )
            self.past.append(self.processes[node, side])

    def start_snapshot_processes(self, *which: tuple[int, int]) -> None:
        """Starts snapshot processes and waits until they are ready."""
        started = []
        for node, side in which:
            arguments = ["--config", self.config_of(node, side), "--node", str(node)] + (
                ["--second"] if side == SECOND else []
            )
            started.append(
                Daemon(
                    "mcomp-snapd",
                    arguments,
                    self.path(f"snapd-{'second' if side else 'home'}-{node}.err"),
                    self.path(f"notify-snapd-{node}-{len(self.past)}"),
                    self.daemon_environment(node, side),
                    self.launcher_of(node, side),
                )
            )
            self.snapshot_processes[node, side] = started[-1]
            self.past.append(started[-1])
        for process in started:
            process.wait_notice("READY=1")

    def start_added(self, node: int) -> None:
        self.start_processes((node, HOME), (node, SECOND))
        if self.snapd:
            self.start_snapshot_processes((node, HOME), (node, SECOND))

    def wait_until_joined(self, node: int) -> None:
        self.primary(node)

    def status(self, node: int, side: int) -> dict:
        """Returns a process's status, or {} if it is down or changing its role."""
        try:
            with Connection(self.address(node, side), hello=False, timeout_s=STATUS_S, tls=self.tls) as connection:
                return connection.call("status").get("node_status", {})
        except (OSError, Closed, Malformed):  # Malformed: a farewell
            return {}

    def primary(self, node: int) -> int:
        """Waits until the node has a primary and a backup that is in sync, and returns the primary's side."""

        def find_primary() -> list[int]:
            statuses = [self.status(node, side) for side in (HOME, SECOND)]
            roles = [one.get("copy_role") for one in statuses if one.get("copies") == 2]
            return [roles.index(PRIMARY)] if sorted(roles) == [PRIMARY, BACKUP] else []

        return wait_until(find_primary, what=f"node {node} to have two copies")[0]

    def wait_for_two_copies(self) -> None:
        for node in range(self.nodes):
            self.primary(node)

    def count_takeovers(self) -> int:
        """Returns how often a process has begun to serve without a backup. Besides a start or a kill, a stall of the
        primary causes that."""
        return sum(
            "op=serve" in line and ", alone" in line for process in self.past for line in process.log().splitlines()
        )

    def memory(self, node: int, side: int) -> str:
        return f"{SHARED_MEMORY}/mcomp.{self.name}.{node}{'.second' if side == SECOND else ''}"

    def assert_copies_are_equal(self) -> None:
        """Waits until both copies of each node are equal. No client may be writing."""
        for node in range(self.nodes):
            wait_until(
                lambda node=node: segment_data(self.memory(node, HOME)) == segment_data(self.memory(node, SECOND)),
                what=f"the copies of node {node} to be equal",
            )

    def kill_process(self, node: int, side: int, number: int = signal.SIGKILL) -> None:
        self.processes[node, side].kill(number)
        if number == signal.SIGKILL:
            self.processes[node, side].wait()

    def kill_snapshot_process(self, node: int, side: int) -> None:
        self.snapshot_processes[node, side].kill(signal.SIGKILL)
        self.snapshot_processes[node, side].wait()

    def _end_all(self) -> list[str]:
        for process in self.past:
            if process.process.poll() is None:
                process.kill(signal.SIGKILL)
        return super()._end_all()

    def _remove_segments(self) -> list[str]:
        self.write_config()
        faults = []
        for node in range(self.nodes):
            done = self.run("--second", "--reset", node=node)
            faults += [done.stderr] if done.returncode else []
        return faults + super()._remove_segments()

    def _clean(self, failed: bool) -> list[str]:
        faults = super()._clean(failed)
        for port in self.second_ports + self.second_snapshot_ports:
            port.close()
        return faults


class LoopbackHosts(ReplicatedGrid):
    """Each machine has its own loopback address."""

    def snapshot_host(self, node: int = 0) -> str:
        return f"127.0.9.{node + 1}"

    def address(self, node: int, side: int) -> tuple[str, int]:
        return self.snapshot_host(self.machine_of(node, side)), super().address(node, side)[1]

    def config_files(self, text: str) -> dict[str, str]:
        for node in range(self.nodes):
            text = text.replace(f'"127.0.0.1:{self.port(node)}"', f'"{self.snapshot_host(node)}:{self.port(node)}"')
        return super().config_files(text)
