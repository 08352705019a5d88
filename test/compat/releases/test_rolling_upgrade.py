#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Servers and snapshot processes of the last release, together with today's."""

import contextlib
import random
import signal
import tempfile
import unittest
from pathlib import Path

from running_programs import RunningPrograms

from lib import case, releases
from lib.differentials import next_snapshot
from lib.durable import DurableGrid
from lib.grid import Grid
from lib.pairs import Cable
from lib.python_client import mcomp
from lib.snapshots import Exchange, File, begin_collection, directory, status
from lib.waiting import PATIENCE, PATIENCE_S, wait_until

PREVIOUS = releases.COMMITS[releases.LAST]
MACHINES = (0, 1, 2)
MIB = 1 << 20


def create_old_launcher(commit: str = PREVIOUS) -> list[str]:
    """Returns a command prefix that replaces either daemon with that of a release."""
    script = 'case $2 in *snapd) old=$1 ;; *) old=$0 ;; esac; shift 2; exec "$old" "$@"'
    return ["sh", "-c", script, releases.server(commit), releases.snapshot_process(commit)]


class MixedGrid(DurableGrid):
    def __init__(self, settings: str) -> None:
        self.old_machines, self.old_launcher = set(MACHINES), create_old_launcher()
        snapshot = 'interval = "1s" full_interval = "1h" keep = 1000'
        super().__init__(segment_size="32MiB", settings=settings, tls=True, snapd=True, snapshot=snapshot)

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
    def check_upgrade_and_return(self, settings: str) -> None:
        """No call may fail, and nothing may be lost."""
        programs = RunningPrograms(self, Path(self.enterContext(tempfile.TemporaryDirectory())))
        with MixedGrid(settings) as grid:
            with programs.run(grid.config):
                # Each version leads the snapshots of the other, and is the primary of the other's backup.
                for machine in (*MACHINES, *MACHINES, *reversed(MACHINES)):
                    grid.switch_version(machine)
                    programs.wait_for_calls()
                    grid.mcomp("snapshot", "verify", next_snapshot(grid, differential=True)["file"])
            grid.cut_power(*MACHINES)
            grid.start_machines(*MACHINES)
            programs.assert_data(grid.config)

    def test_with_defaults(self) -> None:
        self.check_upgrade_and_return('defaults = "0.8"')

    def test_without_defaults(self) -> None:
        self.check_upgrade_and_return("")


class Spool(unittest.TestCase):
    def test_old_leader_pulls_from_a_spool_for_longer_than_its_timeout(self) -> None:
        size, old = 32 * MIB, create_old_launcher(releases.COMMITS["0.5"])
        settings = "interval = 0 copies = 1 preserve_limit = 4MiB"
        with Grid(nodes=2, segment_size=size, snapd=True, snapshot=settings, launcher=old, start=False) as grid:
            grid.start()
            grid.start_snapd(1)
            cable = self.enterContext(contextlib.closing(Cable(grid.snapshot_port(1))))
            cable.each_s = 0.025  # 13 s in all
            config = Path(grid.config)
            config.write_text(config.read_text().replace(f':{grid.snapshot_port(1)}"', f':{cable.number}"'))
            grid.snapds[0] = grid.launch_snapd(0, launcher=old)
            grid.snapds[0].wait_notice("READY=1")
            data = random.Random(1).randbytes(size - MIB)
            with mcomp.Grid(grid.config, timeout=PATIENCE_S) as client, Exchange(grid) as exchange:
                client.write(size, data)
                self.assertTrue(begin_collection(grid, exchange))
                client.write(size + 28 * MIB, bytes(3 * MIB))
                wait_until(lambda: status(grid, 1)["part"]["complete"], what="the capture")
                client.write(size, bytes(len(data)))
                answer = exchange.receive()
            self.assertEqual(answer["status"], "OK", answer["message"])
            self.assertTrue(File(Path(directory(grid), answer["take_snapshot"]["file"])).image()[size:-MIB] == data)


if __name__ == "__main__":
    case.main()
