#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""mcomp lock: mutual exclusion, waiting, and exit status."""

from __future__ import annotations

import itertools
import json
import os
import pathlib
import signal
import subprocess
import unittest

from cli import run, start
from lib import case
from lib.grid import Grid, program
from lib.pairs import Cable
from lib.waiting import PATIENCE_S, wait_until


class LockTestCase(unittest.TestCase):
    grid: Grid

    @classmethod
    def setUpClass(cls) -> None:
        cls.grid = cls.enterClassContext(Grid())

    def lock(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        return run("lock", *arguments, config=self.grid.config)


class Names(LockTestCase):
    def test_the_name_of_a_structure_is_refused(self) -> None:
        for name, code in ("jobs/nightly", 2), ("dict-1/a", 2), ("cron/nightly", 0):
            result = self.lock(name, "--", "true")
            self.assertEqual((result.returncode, "is reserved" in result.stderr), (code, bool(code)), result.stderr)

    def test_a_number_is_refused(self) -> None:
        self.grid.mcomp("write", 4096, "--text", "12345678")
        for number in "4096", "0x1000", "4KiB", "0", "7":
            result = self.lock(number, "--", "echo", "ran")
            self.assertEqual((result.returncode, result.stdout, "--at" in result.stderr), (2, "", True), number)
        self.assertEqual(self.grid.mcomp("read", 4096, 8).stdout, b"12345678")
        for places in (), ("name", "--at", "4096"):
            self.assertEqual(self.lock(*places, "--", "true").returncode, 2)


class Lock(LockTestCase):
    def hold(self, location: str, *options: str) -> subprocess.Popen[bytes]:
        """Starts a command that holds the lock until its input is closed."""
        process = start(
            "lock",
            location,
            *options,
            "--",
            "sh",
            "-c",
            "echo running; read line",
            config=self.grid.config,
            stdin=subprocess.PIPE,
        )
        self.addCleanup(process.communicate)
        assert process.stdout
        self.assertEqual(process.stdout.readline(), b"running\n")
        return process

    def state(self, location: str) -> dict[str, object]:
        return json.loads(self.grid.mcomp("--json", "lock", "list", location).stdout)

    def test_exclusive_lock(self) -> None:
        first = self.hold("one", "--name", "first")
        done = self.lock("one", "--wait", "0", "--", "true")
        self.assertEqual((done.returncode, "held by others" in done.stderr), (4, True), done.stderr)
        second = start("lock", "one", "--name", "next", "--", "echo", "second", config=self.grid.config)
        wait_until(lambda: self.state("one")["waiting"] == 1)
        self.assertRegex(self.grid.mcomp("lock", "list", "one").stdout, rb"first .*\n1 waiting\nWAITER .*\nnext ")
        self.assertEqual([waiter["name"] for waiter in self.state("one")["waiters"]], ["next"])
        first.communicate()
        self.assertEqual(second.communicate()[0], b"second\n")
        self.assertEqual((self.state("one")["total"], self.grid.mcomp("lock", "list", "one").stdout), (0, b"free\n"))

    def test_lock_at_an_address(self) -> None:
        self.hold("--at=0x200")
        self.assertEqual([self.state(place)["total"] for place in ("512", "--at=512", "520")], [1, 1, 0])
        self.assertEqual(self.lock("--at", "512", "--wait", "0", "--", "true").returncode, 4)

    def test_shared_lock(self) -> None:
        for name in ("a", "b"):
            self.hold("some", "--shared", "--name", name)
        state = self.state("some")
        self.assertEqual((state["shared"], [one["name"] for one in state["holders"]]), (True, ["a", "b"]))

    def test_exit_status_is_that_of_the_command(self) -> None:
        self.assertEqual(
            [self.lock("ends", "--", "sh", "-c", line).returncode for line in ("exit 7", "kill -9 $$")], [7, 137]
        )
        self.assertEqual([self.lock("ends", "--", name).returncode for name in ("/no/such/program", "/")], [127, 126])
        self.assertEqual((self.lock("ends").returncode, self.lock("ends", "--").returncode), (2, 2))
        stopped = self.hold("ends")
        stopped.send_signal(signal.SIGTERM)
        stopped.wait()
        self.assertEqual(stopped.returncode, 128 + signal.SIGTERM)

    def test_parent_that_ignores_sigchld(self) -> None:
        line = [program("mcomp"), "-c", self.grid.config, "lock", "child", "--", "sh", "-c", "exit 7"]
        self.assertEqual(subprocess.call(["env", "--ignore-signal=CHLD", *line], timeout=PATIENCE_S), 7)

    def test_data_region_is_not_used_as_a_lock(self) -> None:
        self.grid.mcomp("region", "create", "data", 8)
        refused = self.lock("data", "--", "true")
        self.assertEqual((refused.returncode, "data.lock" in str(refused.stderr)), (1, True))
        self.assertEqual(self.lock("data+0", "--", "true").returncode, 0)

    def test_offset_in_a_missing_region_does_not_create_it(self) -> None:
        self.lock("first", "--", "true")
        refused = self.lock("missing+64", "--", "true")
        self.assertEqual((refused.returncode, "there is no region" in str(refused.stderr)), (1, True), refused)
        self.assertNotIn(b"missing", self.grid.mcomp("region", "list", "--json").stdout)

    def test_fence_works_only_while_the_lock_is_held(self) -> None:
        script = 'mcomp txn "$MCOMP_FENCE, add 0x8000 1" && mcomp write "$1" --hex 0000000000000000 && mcomp txn "$MCOMP_FENCE, add 0x8000 1"'
        mcomp = f'mcomp() {{ {program("mcomp")} -c {self.grid.config} "$@"; }}; '
        for options in ((), ("--shared",)):
            self.assertEqual(self.lock("--at=64", *options, "--", "sh", "-c", mcomp + script, "sh", "64").returncode, 3)

    def test_a_command_whose_lock_is_lost_is_stopped(self) -> None:
        holder = self.hold("--at=128", "--lease", "1s")
        self.grid.mcomp("write", 128, "--hex", "00" * 8)
        self.grid.mcomp("lock", "--at=128", "--", "true")  # makes the node notice that the lock word was overwritten
        self.assertEqual(holder.wait(), 1)


class Termination(LockTestCase):
    """However `mcomp lock` is killed or stopped, neither its command nor that command's children keep running without
    the lock."""

    def start_with_child(self, location: str, line: str, *options: str) -> tuple[subprocess.Popen[bytes], list[int]]:
        """Starts `mcomp lock`. Returns its process, and the pids of the lock holder, the command, and a child of the
        command."""
        process = start(
            "lock",
            location,
            *options,
            "--",
            "sh",
            "-c",
            f"{line}; sleep 1000 & echo $PPID $$ $!; wait",
            config=self.grid.config,
        )
        self.addCleanup(process.communicate)
        self.addCleanup(process.kill)
        assert process.stdout
        return process, [int(pid) for pid in process.stdout.readline().split()]

    def assert_exited(self, pids: list[int], location: str = "end") -> None:
        """Asserts that the command and its child have exited by the time that the lock is free."""
        self.assertEqual(self.lock(location, "--", "true").returncode, 0)
        for pid in pids[1:]:
            self.assertFalse(os.path.exists(f"/proc/{pid}"), pid)

    def test_signals(self) -> None:
        for number in (
            signal.SIGHUP,
            signal.SIGINT,
            signal.SIGQUIT,
            signal.SIGTERM,
            signal.SIGUSR1,
            signal.SIGUSR2,
            signal.SIGALRM,
            signal.SIGRTMIN,
        ):
            with self.subTest(number):
                process, pids = self.start_with_child("end", "ulimit -c 0")
                process.send_signal(number)
                self.assertEqual(process.wait(), 128 + number)
                self.assert_exited(pids)

    def test_signal_reaches_both_processes(self) -> None:
        """As from timeout(1) or Ctrl-C. The holder has not read its own signal yet when the forwarded one arrives."""
        process, pids = self.start_with_child("end", "true")
        for pid in (process.pid, pids[0]):
            os.kill(pid, signal.SIGSTOP)
            stat = pathlib.Path(f"/proc/{pid}/stat")
            wait_until(lambda stat=stat: ") T " in stat.read_text(), what="a stopped process")
            os.kill(pid, signal.SIGTERM)
        process.send_signal(signal.SIGCONT)
        self.assertEqual(process.wait(PATIENCE_S), 128 + signal.SIGTERM)
        self.assert_exited(pids)

    def test_killed(self) -> None:
        process, pids = self.start_with_child("end", "trap '' TERM HUP")
        process.kill()
        process.wait()
        self.assert_exited(pids)
        process, pids = self.start_with_child("end", "trap '' TERM HUP")
        os.kill(pids[0], signal.SIGKILL)
        self.assertEqual(process.wait(), 1)
        self.assert_exited(pids)

    def test_process_group_is_killed(self) -> None:
        line = 'setsid sh -c "echo $PPID $$ \\$\\$; exec sleep 1000"; true'
        with start("lock", "end", "--", "sh", "-c", line, config=self.grid.config, start_new_session=True) as process:
            pids = [int(pid) for pid in process.stdout.readline().split()]
            wait_until(lambda: os.getpgid(pids[0]) != process.pid, what="the holder's own process group")
            os.killpg(process.pid, signal.SIGKILL)
        self.assert_exited(pids)

    def test_stopped_for_longer_than_its_lease(self) -> None:
        """The lease is long enough to survive a stall of the machine, so all cases run at the same time."""
        cases = []
        for target, number in itertools.product(("supervisor", "holder"), (signal.SIGTSTP, signal.SIGSTOP)):
            location = f"{target}-{number.name}"
            process, pids = self.start_with_child(location, "true", "--lease", "9s")
            pid = process.pid if target == "supervisor" else pids[0]
            os.kill(pid, number)
            cases.append(
                (
                    location,
                    process,
                    pids,
                    pid,
                    start("lock", location, "--wait", "11s", "--", "true", config=self.grid.config),
                )
            )
        for location, process, pids, pid, rival in cases:
            rival.communicate()
            self.assertEqual(rival.returncode, 4, f"{location} is free, and the command goes on")
            os.kill(pid, signal.SIGCONT)
            process.send_signal(signal.SIGTERM)
            self.assertEqual(process.wait(), 128 + signal.SIGTERM)
            self.assert_exited(pids, location)

    def test_lock_survives_the_loss_of_its_idle_connection(self) -> None:
        cable = Cable(self.grid.port())
        self.addCleanup(cable.close)
        config = self.grid.path("cable.cfg")
        with open(self.grid.config, encoding="utf-8") as old, open(config, "w", encoding="utf-8") as new:
            new.write(old.read().replace(f":{self.grid.port()}", f":{cable.number}"))
        process = start(
            "lock", "--at=256", "--", "sh", "-c", "echo running; read line", config=config, stdin=subprocess.PIPE
        )
        assert process.stdout
        self.assertEqual(process.stdout.readline(), b"running\n")
        cable.cut()
        self.assertEqual(self.lock("--at=256", "--wait", "2s", "--", "true").returncode, 4)
        process.communicate()
        self.assertEqual(process.returncode, 1, "the exit status of read")

    def test_command_that_ignores_sigterm_is_killed_when_the_lock_is_lost(self) -> None:
        process, pids = self.start_with_child("--at=192", "trap '' TERM", "--lease", "1s")
        self.grid.mcomp("write", 192, "--hex", "00" * 8)
        self.grid.mcomp("lock", "--at=192", "--", "true")  # makes the node notice that the lock word was overwritten
        self.assertEqual(process.wait(), 1)
        self.assert_exited(pids)


if __name__ == "__main__":
    case.main()
