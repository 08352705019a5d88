#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Servers and snapshot processes under a cgroup memory limit (systemd's MemoryMax=) that covers only their normal
usage."""

import os
import subprocess
import unittest

from lib import case
from lib.control import MemoryGroup, CgroupsUnavailable
from lib.grid import Grid, program, sanitized
from lib.replicated import HOME, SECOND, ReplicatedGrid
from lib.waiting import PATIENCE, wait_until

MIB = 1 << 20
TOO_SMALL = 150 * MIB  # the segment and its metadata need 90 MiB, and 64 MiB are kept free
ENOUGH = 400 * MIB


@unittest.skipIf(sanitized(), "memory of an instrumented build")
@unittest.skipUnless(os.geteuid() == 0, "needs root, for a control group")
class MemoryLimit(unittest.TestCase):
    def setUp(self) -> None:
        try:
            self.group = self.enterContext(MemoryGroup(TOO_SMALL))
        except CgroupsUnavailable as why:
            self.skipTest(str(why))

    def test_snapshot_failure_names_the_limit_and_the_server_survives(self) -> None:
        with Grid(
            segment_size="64MiB",
            snapd=True,
            snapshot='interval = 0 preserve_limit = "64MiB"',
            launcher=self.group.launcher,
            start=False,
        ) as grid:
            grid.start()
            grid.snapds[0] = grid.launch_snapd(launcher=self.group.launcher)
            grid.snapds[0].wait_notice("READY=1")
            server = grid.servers[0].pid
            load = subprocess.Popen(
                [
                    program("mcomp"),
                    "--config",
                    grid.config,
                    "--timeout",
                    PATIENCE,
                    "bench",
                    "--op",
                    "write",
                    "--size",
                    "4096",
                    "--connections",
                    "4",
                    "--seconds",
                    "3600",
                ],
                stdout=subprocess.DEVNULL,
                stderr=subprocess.PIPE,
            )
            try:

                def refusal() -> str:
                    return grid.mcomp("snapshot", "now", check=False).stderr.decode()

                wait_until(lambda: "MemoryMax=" in refusal(), what="a snapshot that names the limit")
                self.assertIsNone(load.poll(), "writers are served")
                self.group.set_limit(ENOUGH)
                wait_until(
                    lambda: grid.mcomp("snapshot", "now", check=False).returncode == 0,
                    what="a snapshot with more memory",
                )
            finally:
                load.terminate()
                load.communicate()
            self.assertEqual(
                (grid.servers[0].pid, grid.servers[0].process.poll(), self.group.kills()), (server, None, 0)
            )

    def test_snapshot_is_refused_without_spare_memory(self) -> None:
        """The memory limit covers only the usage between snapshots, as in a pod that was sized while idle."""
        self.group.set_limit(ENOUGH)
        with Grid(segment_size="16MiB", snapd=True, launcher=self.group.launcher, start=False) as grid:
            grid.start()
            grid.snapds[0] = grid.launch_snapd(launcher=self.group.launcher)
            grid.snapds[0].wait_notice("READY=1")
            grid.mcomp("write", 0, stdin=os.urandom(16 << 20))
            self.group.set_limit(self.group.usage() + (6 << 20))
            refused = grid.mcomp("snapshot", "now", check=False).stderr.decode()
            self.assertRegex(
                refused, r"a snapshot needs \S+ MiB of memory, and the memory limit of this process leaves .*MemoryMax="
            )
            self.assertEqual(grid.mcomp("read", 0, 1).returncode, 0)
            self.group.set_limit(ENOUGH)
            wait_until(
                lambda: grid.mcomp("snapshot", "now", check=False).returncode == 0, what="a snapshot with more memory"
            )
            self.assertEqual(self.group.kills(), 0)

    def test_oom_killer_prefers_the_snapshot_process(self) -> None:
        with Grid(snapd=True) as grid:

            def oom_score_adjustment(pid: int) -> int:
                with open(f"/proc/{pid}/oom_score_adj", encoding="ascii") as file:
                    return int(file.read())

            self.assertGreater(oom_score_adjustment(grid.snapds[0].pid), oom_score_adjustment(grid.servers[0].pid))


class MemoryLimitedGrid(ReplicatedGrid):
    """Runs the second process of node 0 in a control group."""

    def __init__(self, group: MemoryGroup) -> None:
        super().__init__()
        self.group = group

    def launcher_of(self, node: int, side: int) -> list[str]:
        return [*self.group.launcher] if (node, side) == (0, SECOND) else super().launcher_of(node, side)


@unittest.skipIf(sanitized(), "memory of an instrumented build")
class Takeover(unittest.TestCase):
    def test_backup_has_the_memory_to_take_over(self) -> None:
        """A takeover must not need much more memory: otherwise a low limit would go unnoticed until the other machine
        fails."""
        try:
            group = self.enterContext(MemoryGroup(1 << 30))
        except CgroupsUnavailable as why:
            self.skipTest(str(why))
        with MemoryLimitedGrid(group) as grid:
            group.set_limit(group.usage() + (32 << 20))
            grid.mcomp("write", 0, "--text", "kept")
            grid.kill_process(0, HOME)
            self.assertEqual(grid.mcomp("read", 0, 4, "--raw").stdout, b"kept")
            self.assertEqual(group.kills(), 0)


@unittest.skipIf(
    subprocess.run(["unshare", "-m", "true"], capture_output=True, check=False).returncode,
    "needs root, for name spaces of its own (unshare -m)",
)
class SharedMemoryTooSmall(unittest.TestCase):
    def test_process_keeps_running_without_space_for_its_copy(self) -> None:
        """/dev/shm can become too small when a reboot resets its size. The process may be a voter, which the council
        needs while a copy is missing."""

        class GridWithLauncher(ReplicatedGrid):
            launcher_now: tuple[str, ...] = ()

            def launcher_of(self, node: int, side: int) -> list[str]:
                return [*self.launcher_now, *super().launcher_of(node, side)]

        with GridWithLauncher() as grid:
            grid.kill_process(0, SECOND)
            grid.launcher_now = (
                "unshare",
                "-m",
                "sh",
                "-c",
                'mount -t tmpfs -o size=1m none /dev/shm && exec "$@"',
                "sh",
            )
            grid.start_processes((0, SECOND))
            wait_until(
                lambda: "/dev/shm at least" in grid.status(0, SECOND).get("copy_text", ""),
                what="the process to say what it lacks",
            )
            pid = str(grid.processes[0, SECOND].pid)
            subprocess.run(["nsenter", "-t", pid, "-m", "mount", "-o", "remount,size=64m", "/dev/shm"], check=True)
            self.assertEqual(grid.primary(0), HOME)  # returns only once the backup is in sync


if __name__ == "__main__":
    case.main()
