#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""A filled production grid takes snapshots under load, within the memory that `mcomp init` prints.

Each of three machines has a network namespace and a control group. With nodes of 1 GiB, this needs root, 12 GiB of
memory, and 45 GiB in /var/tmp. The test prints its measurements."""

import contextlib
import json
import os
import re
import signal
import subprocess
import tempfile
import unittest
from pathlib import Path

from lib import case, network
from lib.control import CgroupsUnavailable, MemoryGroup
from lib.grid import PROGRAMS, SHARED_MEMORY, program, random_digits
from lib.snapshots import assert_in_time, repeat_if_late
from lib.waiting import PATIENCE, idle, wait_until

PROGRAMS["scatter"] = "test/integration/scatter"
MIB = 1 << 20
K = int(os.environ.get("MCOMP_TEST_SEGMENT_MIB", "1024")) * MIB
DATA_BYTES = 3 * K - 16 * MIB  # the region directory is at the end
WRITES_PER_S = 20000
SLOW_LINK = ("tbf", "rate", "400mbit", "burst", "1mb", "latency", "10ms")


class Footprint(unittest.TestCase):
    def setUp(self) -> None:
        if problem := network.enter():
            self.skipTest(problem)
        self.top = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="mcomp-test-", dir="/var/tmp")))
        self.network = network.Network(3)
        self.addCleanup(self.network.close)
        self.name = f"test-{random_digits()}"
        os.environ.update(XDG_CONFIG_HOME=str(self.top), MCOMP_CONFIG=str(self.top / "mcomp.cfg"))
        hosts = map(self.network.host, range(3))
        needs = self.mcomp("init", "--production", self.top, "--name", self.name, "--size", K, *hosts).stdout
        limits = re.findall(r"([\d.]+) GiB of memory", needs)
        print(f"\nmemory limits in GiB: {limits}", flush=True)
        try:
            self.groups = [self.enterContext(MemoryGroup(int(float(gib) * 1024) * MIB)) for gib in limits]
        except CgroupsUnavailable as error:
            self.skipTest(str(error))
        self.addCleanup(self.remove_segments)
        for machine in range(3):
            self.start_machine(machine)
        self.mcomp("copies", "--wait", PATIENCE)

    def mcomp(self, *arguments: object, check: bool = True) -> subprocess.CompletedProcess[str]:
        command = [program("mcomp"), "--timeout", PATIENCE, *map(str, arguments)]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        self.assertFalse(check and done.returncode, done.stdout + done.stderr)
        return done

    def start_machine(self, machine: int) -> None:
        host = self.network.host(machine)
        config = self.top / "machines" / host / "mcomp.cfg"
        config.write_text(config.read_text().replace("/var/lib/mcomp", "data"))
        launcher = [*self.groups[machine].launcher, *self.network.launcher(machine)]
        self.enterContext(subprocess.Popen([*launcher, program("mcomp"), "-c", config, "run", "--host", host]))
        self.addCleanup(self.kill_machine, machine)

    def kill_machine(self, machine: int) -> None:
        def kill_all() -> bool:
            pids = Path(self.groups[machine].folder, "cgroup.procs").read_text().split()
            for pid in pids:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(int(pid), signal.SIGKILL)
            return not pids

        wait_until(kill_all, what="the machine's processes to exit")

    def remove_segments(self) -> None:
        for path in Path(SHARED_MEMORY).glob(f"*mcomp.{self.name}.*"):
            path.unlink()

    def fill(self) -> None:
        data = os.urandom(MIB)  # each window is compressed separately, so repeating it saves nothing
        with subprocess.Popen(
            [program("mcomp"), "--timeout", PATIENCE, "load", "-", "0"], stdin=subprocess.PIPE
        ) as load:
            load.stdin.writelines([data] * (DATA_BYTES // MIB))
        self.assertEqual(load.returncode, 0)

    def measure_writes(self) -> str:
        print(file=self.writer.stdin, flush=True)
        rate, failed, mean_ms, longest_ms = self.writer.stdout.readline().split()
        return f"{rate} writes/s, {failed} failed, mean {mean_ms} ms, longest {longest_ms} ms"

    def take_snapshot(self, label: str) -> None:
        for path in self.top.rglob("*.mcsnap"):  # saves disk space
            path.unlink()
        self.measure_writes()

        def attempt() -> str:
            done = self.mcomp("--json", "snapshot", "now", check=False)
            if done.returncode:
                self.fail(assert_in_time(done.stdout + done.stderr))
            return done.stdout

        header = json.loads(repeat_if_late(attempt))["header"]
        seconds, preserved_mib = int(header["duration_ns"]) / 1e9, int(header["pages_preserved"]) // 256
        print(f"{label}: {seconds:.1f} s, {preserved_mib} MiB preserved; {self.measure_writes()}", flush=True)
        self.assertGreaterEqual(int(header["pages_stored"]), DATA_BYTES // 4096)
        self.assertEqual([group.kills() for group in self.groups], [0, 0, 0])

    def test_snapshots_under_load(self) -> None:
        self.fill()
        self.mcomp("copies", "--wait", PATIENCE)
        command = [program("scatter"), self.top / "mcomp.cfg", str(DATA_BYTES), str(WRITES_PER_S)]
        self.writer = self.enterContext(
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        )
        idle(5)
        print(f"no snapshot: {self.measure_writes()}", flush=True)
        self.take_snapshot("three machines")
        subprocess.run(["tc", "qdisc", "add", "dev", "plug0", "root", *SLOW_LINK], check=True)
        self.take_snapshot("slow link")
        self.kill_machine(0)
        self.mcomp("write", 0, "--text", "after the failover")
        self.take_snapshot("failover")
        subprocess.run(["tc", "qdisc", "add", "dev", "plug1", "root", *SLOW_LINK], check=True)
        self.take_snapshot("failover and slow link")
        self.writer.stdin.close()
        self.mcomp("snapshot", "verify", max((self.top / "machines" / self.network.host(1)).rglob("*.mcsnap")))


if __name__ == "__main__":
    case.main()
