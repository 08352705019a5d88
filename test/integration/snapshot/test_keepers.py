#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Only the first machines keep snapshots, or all machines share one directory."""

import os
import shutil
import signal
import subprocess
import tempfile
import unittest
from pathlib import Path

from lib import case
from lib.differentials import SETTINGS, next_snapshot
from lib.replicated import HOME, SECOND, ReplicatedGrid
from lib.snapshots import files, status
from lib.waiting import wait_until

MIB = 1 << 20


class Hosts(ReplicatedGrid):
    """Each machine has its own loopback address and disk. With `mounts`, its snapshots are in MOUNTS/MACHINE."""

    def __init__(self, nodes: int, snapshot: str = "interval = 0", mounts: Path | None = None) -> None:
        super().__init__(nodes, own_disks=True, snapd=True, snapshot=snapshot)
        self.mounts = mounts

    def snapshot_host(self, node: int = 0) -> str:
        return f"127.0.9.{node + 1}"

    def address(self, node: int, side: int) -> tuple[str, int]:
        return self.snapshot_host(self.machine_of(node, side)), super().address(node, side)[1]

    def config_files(self, text: str) -> dict[str, str]:
        for node in range(self.nodes):
            text = text.replace(f'"127.0.0.1:{self.port(node)}"', f'"{self.snapshot_host(node)}:{self.port(node)}"')
            if self.mounts and not os.path.exists(self.disk(node, "")):
                os.mkdir(self.disk(node, ""))
                os.symlink(self.mounts / str(node), self.disk(node, "snapshots"))
        return super().config_files(text)

    def start_machines(self, *machines: int) -> None:
        for machine in machines:
            self.start_processes(*self.processes_of(machine))
            self.start_snapshot_processes(*self.processes_of(machine))

    def take(self) -> str:
        wait_until(lambda: self.mcomp("snapshot", "now", check=False).returncode == 0, what="a snapshot")
        return max(name for machine in range(self.nodes) for name in self.list_files(machine))

    def list_files(self, machine: int) -> list[str]:
        return files(self.disk(machine, "snapshots"))[0]

    def find_holders(self, name: str) -> set[int]:
        return {machine for machine in range(self.nodes) if name in self.list_files(machine)}

    def wait_for_holders(self, *machines: int) -> None:
        """Takes snapshots until these machines have one. A stall can move a node, and so its copy, for a while."""
        names = []

        def is_held() -> bool:
            if any(self.find_holders(name) >= set(machines) for name in names):
                return True
            names.append(self.take())
            return False

        wait_until(is_held, what=f"a snapshot on the machines {machines}")


class Keepers(unittest.TestCase):
    def test_other_machines_get_no_file_and_need_none(self) -> None:
        with Hosts(4) as grid:
            grid.mcomp("write", 3 * MIB, "--text", "saved")
            blockers = [Path(grid.disk(machine, "snapshots")) for machine in (1, 2)]
            for blocker in blockers:
                blocker.touch()
            grid.take()
            wait_until(lambda: b"on too few nodes" in grid.mcomp("doctor", check=False).stdout, what="the hint")
            blockers[1].unlink()
            grid.wait_for_holders(0, 2)
            blockers[0].unlink()
            # An interrupted copy would make its receiver refuse the next leader for a minute.
            wait_until(lambda: b"on too few nodes" not in grid.mcomp("snapshot", "status", check=False).stdout)
            grid.wait_for_two_copies()  # a slow backup may have been left behind
            grid.cut_power(0)
            shutil.rmtree(grid.disk(0, "snapshots"))
            grid.wait_for_holders(1, 2)
            grid.cut_power(1, 2, 3)
            grid.start_machines(*range(4))
            self.assertEqual(grid.mcomp("read", 3 * MIB, 5).stdout, b"saved")
            self.assertEqual(grid.list_files(3), [])

    def test_doctor_counts_the_copies_of_kept_snapshots(self) -> None:
        def has_hint() -> bool:
            return b"run 'mcomp machine check'" in grid.mcomp("doctor", check=False).stdout

        def take_copied() -> str:
            name = grid.take()
            wait_until(lambda: len(grid.find_holders(name)) > 1, what="a copy")
            return name

        with Hosts(3, "interval = 0 keep = 2") as grid:
            older = take_copied()
            take_copied()
            paths = [Path(grid.disk(machine, "snapshots"), older) for machine in sorted(grid.find_holders(older))]
            content = paths[0].read_bytes()

            def delete_copies() -> bool:
                for path in paths[:-1]:  # Soon after their start, the processes replace missing copies once.
                    path.unlink(missing_ok=True)
                return has_hint()

            wait_until(delete_copies, what="the hint")
            grid.mcomp("machine", "check", "--wait", "4min")
            self.assertFalse(has_hint())
            take_copied()
            wait_until(lambda: len(grid.find_holders(older)) < 2, what="retention")
            paths[0].write_bytes(content)
            self.assertFalse(has_hint())

    @case.only_in_full_runs
    def test_four_copies_with_a_full_keeper(self) -> None:
        with Hosts(6, "interval = 0 copies = 4") as grid:
            full = grid.disk(2, "snapshots")
            os.mkdir(full)
            if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=4k", "none", full], check=False).returncode:
                self.skipTest("may not mount file systems")
            try:
                grid.wait_for_holders(0, 1, 3, 4)
                self.assertEqual(grid.list_files(2) + grid.list_files(5), [])
                self.assertIn(b"node 2 keeps copies", grid.mcomp("doctor", check=False).stdout)
            finally:
                subprocess.run(["umount", "-l", full], check=True)


@case.only_in_full_runs
@unittest.skipUnless(shutil.which("bindfs") and os.access("/dev/fuse", os.W_OK), "needs bindfs and /dev/fuse")
class SharedDirectory(unittest.TestCase):
    """Each machine has its own FUSE mount of one directory. As with NFS and `nolock`, each mount has its own device
    number, caches and locks."""

    def setUp(self) -> None:
        self.top = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="mcomp-test-")))
        (self.top / "export").mkdir()
        self.file_servers = []
        for machine in range(3):
            mount = self.top / str(machine)
            mount.mkdir()
            self.file_servers.append(self.enterContext(subprocess.Popen(["bindfs", "-f", self.top / "export", mount])))
            self.addCleanup(self.file_servers[-1].terminate)
            wait_until(mount.is_mount, what="the mount")

    def test_files_are_stored_once_and_restore_the_grid(self) -> None:
        with Hosts(3, f"{SETTINGS} shared = true", self.top) as grid:
            grid.mcomp("write", 0, "--text", "base" * 20000)
            next_snapshot(grid, differential=True)
            for side in HOME, SECOND:  # they remove temporary files at their start, and cannot see the leader's lock
                grid.kill_snapshot_process(1, side)
                grid.start_snapshot_processes((1, side))
            grid.mcomp("write", 2 * MIB, "--text", "saved")
            next_snapshot(grid, differential=True)
            wait_until(lambda: status(grid)["files_without_copy"] == 0, what="the offers")
            self.assertNotIn("op=kept", "".join(daemon.log() for daemon in grid.past))
            grid.cut_power(0, 1, 2)
            grid.start_machines(0, 1, 2)
            self.assertEqual(grid.mcomp("read", 2 * MIB, 5).stdout, b"saved")

    def test_hanging_mount_stops_neither_writes_nor_a_failover(self) -> None:
        with Hosts(3, f"{SETTINGS} shared = true", self.top) as grid:
            next_snapshot(grid)
            try:
                for server in self.file_servers:
                    server.send_signal(signal.SIGSTOP)
                self.assertNotEqual(grid.mcomp("snapshot", "now", "--timeout", "2s", check=False).returncode, 0)
                grid.kill_process(1, grid.primary(1))
                for node in range(3):
                    grid.mcomp("write", node * MIB, "--text", "served")
            finally:
                for server in self.file_servers:
                    server.send_signal(signal.SIGCONT)
            self.assertEqual(grid.mcomp("snapshot", "read", next_snapshot(grid)["file"], MIB, 6).stdout, b"served")


if __name__ == "__main__":
    case.main()
