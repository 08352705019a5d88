# SPDX-License-Identifier: Apache-2.0
"""A grid with copies = 2 and journal = "always" on three simulated machines. Each has its own disk, which loses
unsynced journal writes in a power cut.

    with DurableGrid() as grid:
        grid.cut_power(0, 1, 2)
        grid.lose_disk(1)                     deletes its journals, state files, council log and snapshots
        grid.start_machines(0, 2)
        with grid.disk_fault(0, "stuck"):     or "broken", "full", "slow": see weak_disk.c
            ..."""

import contextlib
import os
import random
import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterator

from lib.grid import program
from lib.journaled import lose_unsynced
from lib.pairs import segment_data
from lib.replicated import HOME, SECOND, ReplicatedGrid
from lib.waiting import wait_until


class DurableGrid(ReplicatedGrid):
    """root: top-level settings for mcomp.cfg. longer_ms: added to each sync of a journal, so that more power cuts hit
    one."""

    def __init__(self, root: str = 'journal = "always"', seed: int = 1, longer_ms: int = 0, **options) -> None:
        super().__init__(own_disks=True, **options)
        self.root, self.rng, self.longer_ms = root, random.Random(seed), longer_ms
        self.journal_root = tempfile.mkdtemp(prefix="mcomp-disks-", dir="/var/tmp")  # /tmp may be in memory

    def controls(self, machine: int) -> str:
        """Returns the directory with the machine's journal directory, undo logs and fault switches."""
        path = f"{self.journal_root}/{machine}"
        os.makedirs(path, exist_ok=True)
        return path

    def journal(self, node: int, side: int) -> str:
        return f"{self.controls(self.machine_of(node, side))}/journal/{self.name}.{node}{'.second' if side == SECOND else ''}.mcjournal"

    def config_files(self, text: str) -> dict[str, str]:
        files = super().config_files(text)
        for machine, path in [
            (0, self.config),
            *((machine, self.disk(machine, "mcomp.cfg")) for machine in range(self.nodes)),
        ]:
            files[path] = f'{self.root}\njournal_directory = "{self.controls(machine)}/journal"\n{files[path]}'
        return files

    def daemon_environment(self, node: int, side: int) -> dict[str, str]:
        return {
            **(self.environment or {}),
            "LD_PRELOAD": program("weak_disk"),
            "MCOMP_TEST_DISK": self.controls(self.machine_of(node, side)),
            "MCOMP_TEST_DISK_MS": str(self.longer_ms),
        }

    def cut_power(self, *machines: int) -> None:
        """Cuts the power of these machines at once. They lose their memory, and part of their unsynced journal
        writes."""
        super().cut_power(*machines)
        for machine in machines:
            for process in self.processes_of(machine):
                lose_unsynced(
                    f"{self.controls(machine)}/{self.processes[process].pid}", self.journal(*process), self.rng
                )

    def start_machines(self, *machines: int) -> None:
        """Starts all processes of these machines, without waiting for the servers."""
        processes = [process for machine in machines for process in self.processes_of(machine)]
        self.start_processes(*processes)
        if self.snapd:
            self.start_snapshot_processes(*processes)

    def lose_disk(self, machine: int) -> None:
        """Replaces the disk of a machine that is off with one that has only mcomp.cfg."""
        shutil.rmtree(f"{self.controls(machine)}/journal", ignore_errors=True)
        for entry in os.scandir(self.disk(machine, "")):
            if entry.is_dir():
                shutil.rmtree(entry.path)

    def reset_process(self, node: int, side: int) -> None:
        """Deletes the memory and the journal of a process that is not running."""
        subprocess.run(
            [
                program("mcompd"),
                "--config",
                self.config_of(node, side),
                "--node",
                str(node),
                "--reset",
                *(["--second"] if side == SECOND else []),
            ],
            check=True,
            capture_output=True,
        )

    def status(self, node: int, side: int) -> dict:
        """Also restarts the process if it has exited because of its disk, as systemd would."""
        server = self.processes[node, side]
        if not server.killed and server.process.poll():
            if server.process.returncode != 1 or not re.search(
                r"op=deadline.*the process ends|\.mcjournal.*\n\Z", server.log()
            ):
                raise AssertionError(f"the process {node, side} has exited with {server.process.returncode}")
            self.start_processes((node, side))
        return super().status(node, side)

    def count_role_changes(self, *machines: int) -> int:
        """Returns a number that grows whenever a server on these machines logs a change of its role or its
        partner's. A primary whose responses wait for a lost partner has not changed anything yet."""
        return sum(
            "mod=copies" in line and "all answers wait for" not in line
            for machine in machines
            for process in self.processes_of(machine)
            for line in self.processes[process].log().splitlines()
        )

    def assert_journals_match_memory(self) -> None:
        """Cuts all power, and checks that each journal replays to the data that the memory had. No client may be
        writing. Leaves the machines off."""
        self.assert_copies_are_equal()
        expected = [segment_data(self.memory(node, HOME)) for node in range(self.nodes)]
        self.cut_power(*range(self.nodes))
        for machine in range(self.nodes):  # one machine is no majority, so no resync can hide a difference
            self.start_processes(*self.processes_of(machine))
            for process in self.processes_of(machine):
                wait_until(
                    lambda process=process: "has all its data again" in self.processes[process].log(),
                    what=f"the replay of {process}",
                )
                if segment_data(self.memory(*process)) != expected[process[0]]:
                    raise AssertionError(f"the journal of {process} replays to other data than the memory had")
            self.cut_power(machine)

    def set_disk_fault(self, machine: int, kind: str, active: bool) -> None:
        path = f"{self.controls(machine)}/{kind}"
        if active:
            with open(path, "wb"):
                pass
        elif os.path.exists(path):
            os.unlink(path)

    @contextlib.contextmanager
    def disk_fault(self, machine: int, *kinds: str) -> Iterator[None]:
        """Switches these faults on for the duration of the block."""
        for kind in kinds:
            self.set_disk_fault(machine, kind, True)
        try:
            yield
        finally:
            for kind in reversed(kinds):
                self.set_disk_fault(machine, kind, False)

    def _clean(self, failed: bool) -> list[str]:
        try:
            return super()._clean(failed)
        finally:
            shutil.rmtree(self.journal_root, ignore_errors=True)
