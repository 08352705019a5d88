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

    def startTestRun(self):  # noqa: N802
        signal.signal(signal.SIGALRM, self._time_is_up)
        signal.alarm(int(os.environ.get("MCOMP_TEST_TIMEOUT") or "600"))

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
