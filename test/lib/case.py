# SPDX-License-Identifier: Apache-2.0
"""How an integration test file runs: `case.main()` at its end, exit 77 when everything in it was skipped."""
import os
import signal
import sys
import unittest

EXIT_SKIPPED = 77
TIME_IS_UP = "the time for this test file is up ($MCOMP_TEST_TIMEOUT)"


def scale(full, least=1):
    """A number of rounds, made smaller by $MCOMP_TEST_SCALE (0 … 1) for slow builds."""
    return max(least, int(full * float(os.environ.get("MCOMP_TEST_SCALE") or "1")))


def is_short_run():
    """Returns True unless tests run all their rounds."""
    return scale(100) < 100


only_in_full_runs = unittest.skipIf(is_short_run(), "runs in scripts/test long")


class _TimedResult(unittest.TextTestResult):
    """Ends the run before ctest kills it, so that servers and shared memory are cleaned up and no failure is lost."""

    _cpu_seconds = 0.0

    def startTestRun(self):  # noqa: N802
        signal.signal(signal.SIGALRM, self._time_is_up)
        signal.alarm(int(os.environ.get("MCOMP_TEST_TIMEOUT") or "600"))

    def stopTest(self, test):  # noqa: N802
        """Appends the CPU time since the previous case, with that of the processes that have ended, to $MCOMP_TEST_TIMES.cases."""
        super().stopTest(test)
        before, self._cpu_seconds = self._cpu_seconds, sum(os.times()[:4])
        if path := os.environ.get("MCOMP_TEST_TIMES"):
            with open(f"{path}.cases", "a", encoding="utf-8") as file:
                file.write(f"{self._cpu_seconds - before:.1f} {test.id().replace('__main__', os.path.basename(sys.argv[0]))}\n")

    def _time_is_up(self, *_):
        self.printErrors()  # now, because the cleanup may outlast the remaining time
        self.stop()
        raise TimeoutError(TIME_IS_UP)


class _TimedRunner(unittest.TextTestRunner):
    resultclass = _TimedResult


def main(module="__main__"):
    """Run the tests of a module; None: those that the command line names."""
    result = unittest.main(module=module, exit=False, verbosity=2, testRunner=_TimedRunner).result
    signal.alarm(0)
    if not result.wasSuccessful():
        sys.exit(1)
    if result.shouldStop:  # a test has caught the TimeoutError
        sys.exit(TIME_IS_UP)
    sys.exit(EXIT_SKIPPED if result.testsRun == len(result.skipped) else 0)
