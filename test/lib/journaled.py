# SPDX-License-Identifier: Apache-2.0
"""A grid whose nodes have journals, on simulated disks that lose unsynced writes in a power cut."""

from __future__ import annotations

import glob
import os
import random
import shutil
import signal
import struct
import tempfile
from collections.abc import Sequence
from typing import Any

from lib.clock import SteppingClocks, WallClock
from lib.grid import SHARED_MEMORY, Daemon, Grid, program
from lib.waiting import idle

PAGE = 4096


def io_counter(process: Daemon, name: str) -> int:
    """Returns a counter of /proc/PID/io, such as rchar or write_bytes."""
    with open(f"/proc/{process.pid}/io", encoding="ascii") as file:
        return int(dict(line.split(": ") for line in file)[name])


def lose_unsynced(undo_path: str, journal: str, rng: random.Random) -> None:
    """Reverts a random half of the journal's pages that a dead server wrote since its last sync, since a disk may write
    them in any order."""
    if not os.path.exists(undo_path):
        return
    with open(undo_path, "rb") as file:
        undo_log = file.read()
    os.unlink(undo_path)
    records, at = [], 0
    while len(undo_log) - at >= 16:
        offset, length = struct.unpack_from("<QQ", undo_log, at)
        if len(undo_log) - at - 16 < length:
            break  # the server was killed before this write
        records.append((offset, undo_log[at + 16 : at + 16 + length]))
        at += 16 + length
    if not records or not os.path.exists(journal):
        return
    with open(journal, "r+b") as file:
        for offset, before in reversed(records):
            for part in range(0, len(before), PAGE):
                if rng.random() < 0.5:
                    file.seek(offset + part)
                    file.write(before[part : part + PAGE])


class Journaled(Grid):
    """A Grid with journals.

    root: top-level settings for mcomp.cfg.
    longer_ms: added to each sync, so that more power cuts hit one.
    clocks: the wall clock of each node.
    step_clocks: give each node a clock that is stepped at random."""

    def __init__(
        self,
        nodes: int = 1,
        root: str = 'journal = "always"',
        seed: int = 1,
        longer_ms: int = 0,
        clocks: Sequence[WallClock] = (),
        step_clocks: bool = False,
        **options: object,
    ) -> None:
        self.disk = tempfile.mkdtemp(prefix="mcomp-disk-", dir="/var/tmp")  # /tmp may be in memory
        self.rng = random.Random(seed)
        self.root = root
        self.stepping = SteppingClocks(nodes, seed) if step_clocks else None
        self.clocks = self.stepping.clocks if self.stepping else clocks
        environment = {
            "LD_PRELOAD": program("weak_disk"),
            "MCOMP_TEST_DISK": self.disk,
            "MCOMP_TEST_DISK_MS": str(longer_ms),
        }
        super().__init__(nodes=nodes, environment=environment, **options)

    def __exit__(self, *reason: object) -> None:
        try:
            super().__exit__(*reason)
        finally:
            shutil.rmtree(self.disk, ignore_errors=True)
            if self.stepping:
                self.stepping.close()

    def launch(
        self,
        node: int = 0,
        arguments: Sequence[str] = (),
        launcher: Any = None,
        pass_fds: Any = (),
        environment: Any = None,
    ) -> Daemon:
        clock = self.clocks[node].environment if self.clocks else {}
        preload = {"LD_PRELOAD": f"{clock['LD_PRELOAD']} {program('weak_disk')}"} if clock else {}
        return super().launch(node, arguments, launcher, pass_fds, {**clock, **preload, **(environment or {})})

    def launch_snapd(
        self,
        node: int = 0,
        arguments: Sequence[str] = (),
        launcher: Any = (),
        pass_fds: Any = (),
        environment: Any = None,
    ) -> Daemon:
        clock = self.clocks[node].environment if self.clocks else {}
        return super().launch_snapd(node, arguments, launcher, pass_fds, {**clock, **(environment or {})})

    def config_files(self, text: str) -> dict[str, str]:
        return {self.config: f'{self.root}\njournal_directory = "{self.disk}/journal"\n{text}'}

    def journal(self, node: int = 0) -> str:
        return f"{self.disk}/journal/{self.name}.{node}.mcjournal"

    def forget_memory(self, node: int = 0) -> None:
        for path in glob.glob(f"{SHARED_MEMORY}/mcomp.{self.name}.{node}*"):
            os.unlink(path)

    def cut_power(self, *nodes: int) -> None:
        """Cuts the power of these nodes at once. They lose their memory, and part of their unsynced journal writes."""
        running = {node: self.servers[node] for node in nodes if self.servers[node].process.poll() is None}
        for server in running.values():
            server.kill(signal.SIGKILL)
        for server in running.values():
            server.wait()
        for node in nodes:
            self.forget_memory(node)
            lose_unsynced(f"{self.disk}/{self.servers[node].pid}", self.journal(node), self.rng)

    def restart_with_power_cuts(self, *nodes: int) -> int:
        """Starts nodes that have lost their memory, with random further power cuts during startup. Returns the number
        of those cuts."""
        cuts = 0
        while self.rng.random() < 0.4:
            for node in nodes:
                self.servers[node] = self.launch(node)
            idle(self.rng.random() * 0.5)
            self.cut_power(*nodes)
            cuts += 1
        self.start(*nodes)
        return cuts
