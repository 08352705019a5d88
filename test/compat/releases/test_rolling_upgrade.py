#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Servers and snapshot processes of the last release, together with today's."""

import signal
import tempfile
import unittest
from pathlib import Path

from running_programs import RunningPrograms

from lib import case, releases
from lib.differentials import next_snapshot
from lib.durable import DurableGrid
from lib.waiting import PATIENCE

PREVIOUS = releases.COMMITS[releases.LAST]
MACHINES = (0, 1, 2)
MIB = 1 << 20


def create_old_launcher(commit: str = PREVIOUS) -> list[str]:
    """Returns a command prefix that replaces either daemon with that of a release."""
    script = 'case $2 in *snapd) old=$1 ;; *) old=$0 ;; esac; shift 2; exec "$old" "$@"'
    return ["sh", "-c", script, releases.server(commit), releases.snapshot_process(commit)]


class MixedGrid(DurableGrid):
    def __init__(self) -> None:
        self.old_machines, self.old_launcher = set(MACHINES), create_old_launcher()
        snapshot = 'interval = "1s" full_interval = "1h" keep = 1000'
        super().__init__(segment_size="32MiB", tls=True, snapd=True, snapshot=snapshot)

    def launcher_of(self, node: int, side: int) -> list[str]:
        return self.old_launcher if self.machine_of(node, side) in self.old_machines else []

    def switch_version(self, machine: int) -> None:
        for process in self.processes_of(machine):
            for daemon in self.snapshot_processes[process], self.processes[process]:
                daemon.kill(signal.SIGTERM)
                if daemon.wait() != 0:
                    raise AssertionError(daemon.log())
        self.old_machines ^= {machine}
        self.start_machines(machine)
        self.mcomp("copies", "--wait", PATIENCE)


class RollingUpgrade(unittest.TestCase):
    def test_upgrade_and_return(self) -> None:
        """No call may fail, and nothing may be lost."""
        programs = RunningPrograms(self, Path(self.enterContext(tempfile.TemporaryDirectory())))
        with MixedGrid() as grid:
            with programs.run(grid.config):
                # Each version leads the snapshots of the other, and is the primary of the other's backup.
                for machine in (*MACHINES, *MACHINES, *reversed(MACHINES)):
                    grid.switch_version(machine)
                    programs.wait_for_calls()
                    grid.mcomp("snapshot", "verify", next_snapshot(grid, differential=True)["file"])
            grid.cut_power(*MACHINES)
            grid.start_machines(*MACHINES)
            programs.assert_data(grid.config)


if __name__ == "__main__":
    case.main()
