#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""A case is repeated only if it was late during a stall, and each repeat is reported."""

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

from lib import case, stalls
from lib.stall_meter import ProcessTree, read_stat
from lib.waiting import idle, wait_until

HOST = pathlib.Path(__file__).resolve().parents[1] / "clients" / "stall_host.py"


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
        self.assertRaisesRegex(AssertionError, "every attempt", self.run_case, 2, *[stalls.Late()] * 7, "passed")
        self.assertEqual(len(self.report.read_text().splitlines()), 6)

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
        wait_until(lambda: all(owner.sample(1).get(pid) for pid in rivals), what="delays of both busy processes")
        self.assertEqual(bystander.sample(1), {sleeper.pid: 0})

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
