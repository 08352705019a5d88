#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Only the first machines keep snapshots, or all machines share one directory."""

import contextlib
import json
import os
import select
import shutil
import signal
import subprocess
import tempfile
import unittest
from pathlib import Path

from lib import case
from lib.differentials import SETTINGS, next_snapshot
from lib.grid import program
from lib.replicated import HOME, PRIMARY, SECOND, LoopbackHosts
from lib.snapshots import files, status
from lib.waiting import PATIENCE, PATIENCE_S, wait_until

MIB = 1 << 20


class Hosts(LoopbackHosts):
    """Each machine has its own loopback address and disk. With `mounts`, its snapshots are in MOUNTS/MACHINE."""

    def __init__(self, nodes: int, snapshot: str = "interval = 0", mounts: Path | None = None) -> None:
        super().__init__(nodes, own_disks=True, snapd=True, snapshot=snapshot)
        self.mounts = mounts

    def config_files(self, text: str) -> dict[str, str]:
        for node in range(self.nodes):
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
            older, newest = take_copied(), take_copied()

            def delete_newest_copies() -> bool:
                if json.loads(grid.mcomp("--json", "snapshot", "status").stdout)["files_without_copy"]:
                    return False  # the leader would repeat a copy that it has not seen complete
                for machine in sorted(grid.find_holders(newest))[1:]:
                    os.unlink(grid.disk(machine, f"snapshots/{newest}"))
                return b"the newest one is on fewer machines" in grid.mcomp("doctor", check=False).stdout

            wait_until(delete_newest_copies, what="the hint about the newest")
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

    def start_stopped_fetch(self, grid: Hosts, name: str) -> subprocess.Popen[bytes]:
        """Starts a fetch, and stops it as soon as it has found the file. On a busy machine, it may get further."""
        temporary = self.enterContext(tempfile.TemporaryDirectory(prefix="mcomp-test-"))
        command = [program("mcomp"), "-c", grid.config, "--timeout", PATIENCE, "snapshot", "fetch", name, "-"]
        fetch = subprocess.Popen(command, stdout=subprocess.PIPE, env={**os.environ, "TMPDIR": temporary})
        self.enterContext(fetch)
        self.addCleanup(fetch.kill)

        def has_temporary_file() -> bool:
            with contextlib.suppress(OSError):  # descriptors come and go
                return any(os.readlink(fd).startswith(temporary) for fd in list(os.scandir(f"/proc/{fetch.pid}/fd")))
            return False

        while not has_temporary_file() and not select.select([fetch.stdout], [], [], 0.0002)[0]:
            pass
        fetch.send_signal(signal.SIGSTOP)
        return fetch

    def test_files_are_listed_and_fetched_whichever_process_acts(self) -> None:
        """With copies = 1, only the leader's machine has a file."""

        def list_holders() -> dict[str, tuple[list[int], int]]:
            listed = json.loads(grid.mcomp("--json", "snapshot", "list").stdout)
            return {file["file"]: (file["nodes"], file["machines"]) for file in listed}

        def assert_has_data(file: bytes) -> None:
            self.assertEqual(grid.mcomp("snapshot", "read", "-", 0, len(data), stdin=file).stdout, data)

        def take_on(machine: int) -> str:
            return wait_until(lambda: grid.find_holders(name := grid.take()) == {machine} and name, what="its leader")

        with Hosts(3, "interval = 0 copies = 1 keep = 1000") as grid:
            data = os.urandom(3 * MIB)
            grid.mcomp("write", 0, stdin=data)
            name = take_on(0)
            fetch = self.start_stopped_fetch(grid, name)
            grid.kill_process(0, HOME)  # no process on machine 0 acts from now on
            wait_until(lambda: grid.status(0, SECOND).get("copy_role") == PRIMARY, what="the failover")
            for argument in name, "newest":
                assert_has_data(grid.mcomp("snapshot", "fetch", argument, "-").stdout)
            later = take_on(1)
            self.assertLessEqual({name: ([0], 1), later: ([1], 1)}.items(), list_holders().items())
            fetch.send_signal(signal.SIGCONT)
            assert_has_data(fetch.communicate(timeout=PATIENCE_S)[0])

    def test_another_node_takes_the_snapshots_while_the_leader_cannot_write(self) -> None:
        def read_newest() -> bytes:
            return grid.mcomp("snapshot", "read", "newest", 0, 5, check=False).stdout

        with Hosts(3, 'interval = "500ms" takeover = "4s"') as grid:
            blocker = Path(grid.disk(0, "snapshots"))
            wait_until(blocker.exists, what="the first snapshot")
            for process in grid.processes_of(0):
                grid.kill_snapshot_process(*process)
            shutil.rmtree(blocker)
            blocker.touch()
            grid.start_snapshot_processes(*grid.processes_of(0))
            grid.mcomp("write", 0, "--text", "saved")
            wait_until(lambda: read_newest() == b"saved", what="a periodic snapshot")
            grid.wait_for_holders(1, 2)
            wait_until(lambda: b"cannot write to its folder" in grid.mcomp("doctor", check=False).stdout, what="doctor")
            self.assertIn(b"whether another node has a newer snapshot", grid.mcomp("snapshot", "status").stdout)
            self.assertEqual(json.loads(grid.mcomp("--json", "snapshot", "status").stdout)["substitute"], 2)
            blocker.unlink()
            grid.wait_for_holders(0)
            log = grid.snapshot_processes[2, HOME].log
            wait_until(lambda: log().rfind("no longer takes") > log().rfind("takes them meanwhile"), what="the deputy")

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
