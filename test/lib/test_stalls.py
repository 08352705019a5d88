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

    def test_repeats_are_limited(self):
        self.assertRaisesRegex(AssertionError, "every attempt", self.run_case, 2, *[stalls.Late()] * 7, "passed")
        self.assertEqual(len(self.report.read_text().splitlines()), 6)

    def test_refused_connection_is_an_answer(self):
        stalls.assert_answered("cannot be reached within 300 ms; attempts: 6, last error: connect: Connection refused")
        self.assertRaises(stalls.Late, stalls.assert_answered, b"node 0: no answer within 300 ms")

    def test_meter_counts_congestion_and_oversleep(self):
        for step_s, congested, is_stall in (0.02, False, False), (0.02, True, True), (1, False, True):
            clock = mock.Mock()
            clock.monotonic.side_effect = lambda clock=clock, step_s=step_s: clock.monotonic.call_count * step_s
            with mock.patch.multiple(stalls, time=clock, is_congested=mock.Mock(return_value=congested)):
                with stalls.StallMeter() as meter:
                    wait_until(lambda clock=clock: clock.monotonic.call_count > 2)
            self.assertEqual(meter.seconds > 0, is_stall)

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
