#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Planted bugs that only make things late must fail a run of the ordinary tests, even on a machine that is so busy that
a stall excuses each single delay."""

import os
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from lib import case
from lib.stalls import report_repeat

TOP = Path(__file__).resolve().parents[3]
VERDICT = "no stall explains this|late in every attempt|too many repeats"


class Run:
    """A run with one step, which keeps its results as scripts/test does."""

    def __init__(self, results: str, defect: str) -> None:
        self.step = Path(results, defect or "none")
        self.repeats = self.step.with_suffix(".repeats")
        self.repeats.touch()
        self.environment = {**os.environ, "MCOMP_TEST_DEFECT": defect, "MCOMP_TEST_REPEATS": str(self.repeats)}

    def add_test(self, file: str, name: str) -> tuple[int, str]:
        """Runs one more test. Returns the exit status and output of the report on the run so far."""
        with self.step.with_suffix(".log").open("w") as log:
            command = [sys.executable, str(TOP / "test" / file), "-k", name]
            status = subprocess.call(command, env=self.environment, stdout=log, stderr=log)
        self.step.with_suffix(".status").write_text(f"0 0 0 {status}")
        command = [sys.executable, str(TOP / "scripts" / "test_report.py"), str(self.step.parent), self.step.name]
        report = subprocess.run(command, capture_output=True, text=True, check=False)
        return report.returncode, report.stdout + report.stderr


class Repeats(unittest.TestCase):
    def check(self, defect: str, file: str, name: str, tests_max: int) -> None:
        """The test must pass without the defect. With it, the run must fail within `tests_max` runs of the test."""
        results = self.enterContext(tempfile.TemporaryDirectory())
        run = Run(results, "")
        status, report = run.add_test(file, name)
        for line in run.repeats.read_text().splitlines():
            report_repeat(line)
        self.assertEqual(status, 0, report)

        run = Run(results, defect)
        for _ in range(tests_max):
            status, report = run.add_test(file, name)
            if status != 0:
                break
        print(report, flush=True)
        self.assertEqual(status, 1)
        self.assertRegex(report, VERDICT)

    def test_nine_rounds_of_ten_are_late(self) -> None:
        self.check("ROUNDS_LATE", "integration/snapshot/test_snapd.py", "test_a_snapshot_shows_what_was_written", 1)

    def test_a_wake_up_is_lost_now_and_then(self) -> None:
        """One new connection in four does not wake its I/O thread. The runs of one test stand for the whole suite."""
        self.check("WAKE_UP_LOST", "cli/test_unreachable.py", "test_status_tells_of_those_that_are_up", 50)


if __name__ == "__main__":
    case.main()
