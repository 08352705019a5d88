# SPDX-License-Identifier: Apache-2.0
"""A grid with copies = 2 on three machines, which are network namespaces here: each can be killed, frozen, and cut off from others.

    network.enter()               once, at the start of the test's process, as for network.NetworkGrid
    with Machines() as grid:
        grid.kill_machine(1)      the home process of node 1 and the second one of node 0, with their memory
        grid.restart_machine(1)

Clients and tests stand beside the machines, each with a line of its
own to them. Each member of the council has a small disk of its own where the kernel lets us mount one."""
import contextlib
import os
import signal
import subprocess

from lib.network import Network
from lib.twofold import Twofold

NODES = 3
DISK_BYTES = 4 << 20


class Machines(Twofold):
    def __init__(self, **options) -> None:
        super().__init__(nodes=NODES, **options)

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
            text = text.replace(f'address = "127.0.0.1:{self.port(node)}"', f'address = "{self.network.host(node)}:{self.port(node)}"')
        with open(self.config, "w", encoding="utf-8") as file:
            file.write(text)

    def launcher_of(self, node: int, side: int) -> list[str]:
        return [*self.network.launcher(self.machine_of(node, side)), *super().launcher_of(node, side)]

    # ---- machines ----

    def kill_machine(self, machine: int) -> None:
        """As when its power fails: the memory is gone, the disk stays."""
        for process in self.processes_of(machine):
            self.processes[process].kill(signal.SIGKILL)
        for node, side in self.processes_of(machine):
            self.processes[node, side].wait()
            os.unlink(self.memory(node, side))

    def restart_machine(self, machine: int) -> None:
        self.start_processes(*self.processes_of(machine))

    # ---- networks ----

    def cut(self, sender: int, receiver: int) -> None:
        """What one machine sends to another is lost, and nobody is told."""
        self.network.lose_all(sender, self.network.host(receiver))

    def mend(self, sender: int, receiver: int) -> None:
        self.network.lose_no_more(sender, self.network.host(receiver))

    # ---- disks ----

    def _mount_disks(self) -> None:
        """For the council's files."""
        for node in range(self.nodes):
            folder = self.path(f"state/{self.name}.{node}.council")
            os.makedirs(folder, mode=0o700)
            done = subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES},mode=700", "none", folder], capture_output=True, check=False)
            if done.returncode != 0:
                return
            self.disks.append(folder)

    def start_processes(self, *which: tuple[int, int]) -> None:
        if not self.processes:
            self._mount_disks()
        super().start_processes(*which)

    def fill_disk(self, node: int) -> None:
        with open(os.path.join(self.disks[node], "somebodys"), "wb", buffering=0) as file, contextlib.suppress(OSError):
            while True:
                file.write(bytes(4096))

    def empty_disk(self, node: int) -> None:
        os.unlink(os.path.join(self.disks[node], "somebodys"))

    def _clean(self, failed: bool) -> list[str]:
        try:
            return super()._clean(failed)
        finally:
            for folder in self.disks:
                subprocess.run(["umount", "-l", folder], check=False)
            self.network.close()
