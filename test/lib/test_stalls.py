#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""A case is repeated only if it was late during a stall, and repeats are reported and limited."""

import contextlib
import io
import json
import os
import pathlib
import signal
import subprocess
import sys
import tempfile
import unittest
from unittest import mock

from lib import case, snapshots, stalls
from lib.stall_meter import ProcessTree, StallMeter, Usage, find_delay, read_stat
from lib.waiting import idle, wait_until

TOP = pathlib.Path(__file__).resolve().parents[2]
HOST = TOP / "test" / "clients" / "stall_host.py"


class Repeats(unittest.TestCase):
    def setUp(self):
        self.report = pathlib.Path(self.enterContext(tempfile.NamedTemporaryFile()).name)
        self.enterContext(mock.patch.dict(os.environ, MCOMP_TEST_REPEATS=str(self.report)))
        self.printed = self.enterContext(contextlib.redirect_stderr(io.StringIO()))

    def run_case(self, stall_s, *outcomes):
        with mock.patch.object(stalls, "StallMeter", return_value=mock.MagicMock(seconds=stall_s)):
            return stalls.repeat_if_stalled("case", 1, mock.Mock(side_effect=outcomes))

    def test_late_case_is_repeated_after_a_stall(self):
        self.assertEqual(self.run_case(2, stalls.Late("no\nanswer"), "passed"), "passed")
        line = "case: no answer (stalled for 2.00 s, margin 1 s)\n"
        self.assertEqual((self.report.read_text(), self.printed.getvalue()), (line, "repeating " + line))

    def test_wrong_value_fails_even_during_a_stall(self):
        self.assertRaisesRegex(AssertionError, "1 != 2", self.run_case, 2, AssertionError("1 != 2"), "passed")
        self.assertEqual(self.report.read_text(), "")

    def test_late_case_fails_without_a_stall(self):
        self.assertRaisesRegex(AssertionError, "no stall", self.run_case, 0.4, stalls.Late(), "passed")
        self.assertEqual(self.report.read_text(), "")

    def test_case_without_a_margin_is_never_repeated(self):
        attempt = mock.Mock(side_effect=[stalls.Late(), "passed"])
        self.assertRaises(stalls.Late, stalls.repeat_if_stalled, "case", 0, attempt)

    def test_repeats_are_limited(self):
        self.assertRaisesRegex(AssertionError, "every attempt", self.run_case, 2, *[stalls.Late()] * 3, "passed")
        self.assertEqual(len(self.report.read_text().splitlines()), 2)

    def test_only_late_rounds_are_repeated(self) -> None:
        late = RuntimeError("node 1: it was not frozen in time")
        with mock.patch.object(stalls, "StallMeter", return_value=mock.MagicMock(seconds=1)):
            self.assertEqual(snapshots.repeat_if_late(mock.Mock(side_effect=[late, "passed"])), "passed")
            self.assertRaises(OSError, snapshots.repeat_if_late, mock.Mock(side_effect=[OSError("full"), "passed"]))
        with mock.patch.object(stalls, "StallMeter", return_value=mock.MagicMock(seconds=0)):
            self.assertRaisesRegex(AssertionError, "no stall", snapshots.repeat_if_late, mock.Mock(side_effect=late))
        self.assertEqual(len(self.report.read_text().splitlines()), 1)

    def test_run_fails_above_its_budget(self) -> None:
        results = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        for cpu_seconds, repeats, status in (60, 5, 0), (60, 6, 1), (9000, 10, 0), (9000, 11, 1):
            (results / "step.status").write_text(f"1 {cpu_seconds} 0 0")
            (results / "step.repeats").write_text("case: late\n" * repeats)
            command = [sys.executable, TOP / "scripts" / "test_report.py", results, "step"]
            done = subprocess.run(command, capture_output=True, text=True, check=False)
            self.assertEqual((done.returncode, "too many repeats" in done.stdout), (status, bool(status)), done.stdout)

    def test_refused_connection_is_an_answer(self):
        stalls.assert_answered("cannot be reached within 300 ms; attempts: 6, last error: connect: Connection refused")
        self.assertRaises(stalls.Late, stalls.assert_answered, b"node 0: no answer within 300 ms")

    def test_longer_timeout_needs_a_longer_stall(self) -> None:
        check = mock.Mock(side_effect=stalls.Late())
        with mock.patch.object(stalls, "StallMeter", return_value=mock.MagicMock(seconds=0.3)):
            self.assertRaisesRegex(AssertionError, "no stall", stalls.with_short_timeout, self, check, 1)
        self.assertEqual(check.call_args_list, [mock.call(1), mock.call(2)])

    def start(self, *command: str) -> subprocess.Popen[bytes]:
        process = self.enterContext(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        self.addCleanup(process.kill)
        return process

    def test_only_delays_of_own_processes_count(self) -> None:
        sleeper = self.start("sh", "-c", "echo; read line")
        sleeper.stdout.readline()
        wait_until(lambda: read_stat(f"/proc/{sleeper.pid}")[0] == b"S")
        bystander, owner = ProcessTree(sleeper.pid), ProcessTree(os.getpid())
        cpu = str(min(os.sched_getaffinity(0)))
        rivals = [self.start("taskset", "-c", cpu, "sh", "-c", "while :; do :; done").pid for _ in range(2)]
        for pid in rivals:
            wait_until(lambda pid=pid: owner.sample(1).get(pid, Usage()).cpu_wait, what="a delay of a busy process")
        self.assertEqual(bystander.sample(1), {sleeper.pid: Usage()})

    def test_own_load_is_no_delay(self) -> None:
        self.assertEqual(find_delay([Usage(ran=0.25, cpu_wait=0.75)] * 8, cpu_capacity_s=2), 0)
        self.assertEqual(find_delay([Usage(ran=0.125, cpu_wait=0.875)] * 8, cpu_capacity_s=2), 0.4375)
        self.assertEqual(find_delay([Usage(ran=1), Usage(ran=1), Usage(disk_wait=1)], cpu_capacity_s=2), 1)

    def test_short_waits_do_not_add_up(self) -> None:
        meter = StallMeter(os.getpid(), window_s=4)
        for second in range(100):
            meter.record(second, find_delay([Usage(cpu_wait=0.125)] * 50, cpu_capacity_s=2))
        self.assertEqual(meter.seconds, 0.5)

    def test_host_repeats_after_it_was_suspended(self):
        with subprocess.Popen(
            [sys.executable, HOST, "case", "200"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            text=True,
        ) as host:
            self.assertEqual(json.loads(host.stdout.readline()), {"scale": 1})
            host.send_signal(signal.SIGSTOP)
            os.waitid(os.P_PID, host.pid, os.WSTOPPED)
            idle(0.2)
            host.send_signal(signal.SIGCONT)
            self.assertEqual(json.loads(host.communicate('"expired"\n')[0]), {"scale": 2})
        self.assertRegex(self.report.read_text(), r"^case: expired \(stalled for .*\)\n$")


if __name__ == "__main__":
    case.main()
