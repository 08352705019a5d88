# SPDX-License-Identifier: Apache-2.0
"""A grid with copies = 2 on three simulated machines (network namespaces). Each can be killed, frozen or partitioned.

    network.enter()               once, when the test process starts, as for network.NetworkGrid
    with Machines() as grid:
        grid.kill_machine(1)      kills node 1's home process and node 0's second process, and deletes their memory
        grid.restart_machine(1)

Clients and tests run outside the machines, on separate links. If the kernel allows mounts, each council member has its
own small disk."""

import contextlib
import os
import signal
import subprocess

from lib.network import Network
from lib.replicated import ReplicatedGrid

NODES = 3
DISK_BYTES = 4 << 20


class Machines(ReplicatedGrid):
    def __init__(self, **options) -> None:
        super().__init__(nodes=NODES, trusted_network=True, **options)

    def __enter__(self) -> "Machines":
        self.network = Network(self.nodes)
        self.disks: list[str] = []
        super().__enter__()
        return self

    def address(self, node: int, side: int) -> tuple[str, int]:
        return self.network.host(self.machine_of(node, side)), super().address(node, side)[1]

    def write_config(self, name: str | None = None, segment_size: str | None = None, **options: str) -> None:
        super().write_config(name, segment_size, **options)
        with open(self.config, encoding="utf-8") as file:
            text = file.read()
        for node in range(self.nodes):
            text = text.replace(
                f'address = "127.0.0.1:{self.port(node)}"', f'address = "{self.network.host(node)}:{self.port(node)}"'
            )
        with open(self.config, "w", encoding="utf-8") as file:
            file.write(text)

    def launcher_of(self, node: int, side: int) -> list[str]:
        return [*self.network.launcher(self.machine_of(node, side)), *super().launcher_of(node, side)]

    # ---- machines ----

    def kill_machine(self, machine: int) -> None:
        """Simulates a power cut: the machine loses its memory but keeps its disk."""
        for process in self.processes_of(machine):
            self.processes[process].kill(signal.SIGKILL)
        for node, side in self.processes_of(machine):
            self.processes[node, side].wait()
            os.unlink(self.memory(node, side))

    def restart_machine(self, machine: int) -> None:
        self.start_processes(*self.processes_of(machine))

    # ---- networks ----

    def cut(self, sender: int, receiver: int) -> None:
        """Silently drops all packets from `sender` to `receiver`."""
        self.network.lose_all(sender, self.network.host(receiver))

    def heal(self, sender: int, receiver: int) -> None:
        self.network.lose_no_more(sender, self.network.host(receiver))

    # ---- disks ----

    def _mount_disks(self) -> None:
        """Mounts a small tmpfs for each council member's files, if mounting is allowed."""
        for node in range(self.nodes):
            directory = self.path(f"state/{self.name}.{node}.council")
            os.makedirs(directory, mode=0o700)
            done = subprocess.run(
                ["mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES},mode=700", "none", directory],
                capture_output=True,
                check=False,
            )
            if done.returncode != 0:
                return
            self.disks.append(directory)

    def start_processes(self, *which: tuple[int, int]) -> None:
        if not self.processes:
            self._mount_disks()
        super().start_processes(*which)

    def fill_disk(self, node: int) -> None:
        with open(os.path.join(self.disks[node], "filler"), "wb", buffering=0) as file, contextlib.suppress(OSError):
            while True:
                file.write(bytes(4096))

    def empty_disk(self, node: int) -> None:
        os.unlink(os.path.join(self.disks[node], "filler"))

    def _clean(self, failed: bool) -> list[str]:
        try:
            return super()._clean(failed)
        finally:
            for directory in self.disks:
                subprocess.run(["umount", "-l", directory], check=False)
            self.network.close()
