# SPDX-License-Identifier: Apache-2.0
"""Repeats a test case that missed a time limit because something outside the test delayed its processes.

A case is repeated only if it raises Late and a stall was measured during that attempt. Any other failure is final.
Each repeat is printed, and appended to the file $MCOMP_TEST_REPEATS if that is set. scripts/test_report.py fails a run
that has too many."""

import contextlib
import os
import re
import sys
import unittest
from collections.abc import Callable, Iterator
from typing import TypeVar

from lib.stall_meter import StallMeter

T = TypeVar("T")

ATTEMPTS_MAX = 3
# Client messages for a timeout that expired before the node had either answered or refused the connection.
NO_ANSWER = re.compile(
    r"no answer within|still waiting for an answer|accepted no requests|no connection within"
    r"|no response to Hello|no TLS handshake|did not answer in time|timed out"
)


class Late(AssertionError):
    """A failure that a delay alone can cause, such as an unexpected timeout or an expired lease."""


@contextlib.contextmanager
def timing() -> Iterator[None]:
    """Turns the block's failed assertions into Late. They must only check that something happened in time."""
    try:
        yield
    except AssertionError as error:
        raise Late(str(error)) from error


def assert_answered(output: object) -> None:
    """Raises Late if a client's output or exception reports that a node did not answer in time."""
    text = output.decode(errors="replace") if isinstance(output, bytes) else str(output)
    for line in text.splitlines():
        if NO_ANSWER.search(line):
            raise Late(line)


def report_repeat(text: str) -> None:
    line = " ".join(text.split())
    print(f"repeating {line}", file=sys.stderr, flush=True)
    if path := os.environ.get("MCOMP_TEST_REPEATS"):
        with open(path, "a", encoding="utf-8") as file:
            file.write(line + "\n")


def repeat_if_stalled(
    case: unittest.TestCase | str,
    margin_s: float,
    attempt: Callable[[int], T],
    *,
    root_pid: int = 0,
    margin_scales: bool = False,
) -> T:
    """Returns attempt(scale). The scale starts at 1 and doubles with each repeat, for stretching time limits.

    `margin_s` is the shortest delay that can make the case fail. Since stalls are sampled, half of it is enough,
    but it must accrue within two margins. With `margin_scales`, the margin grows with the scale. A margin of 0 allows no
    repeat. `root_pid` is the test's process, if that is not the caller."""
    if not margin_s:
        return attempt(1)
    name = case if isinstance(case, str) else case.id().replace("__main__", os.path.basename(sys.argv[0]))
    scale = 1
    while True:
        meter = StallMeter(root_pid or os.getpid(), 2 * margin_s)
        try:
            with meter:
                return attempt(scale)
        except Late as late:
            stall = f"stalled for {meter.seconds:.2f} s, margin {margin_s:g} s"
            if meter.seconds < margin_s / 2:
                raise AssertionError(f"no stall explains this ({stall}): {late}") from late
            if scale == 1 << (ATTEMPTS_MAX - 1):
                raise AssertionError(f"late in every attempt ({stall}): {late}") from late
            report_repeat(f"{name}: {str(late)[:200]} ({stall})")
        scale *= 2
        if margin_scales:
            margin_s *= 2


def with_short_timeout(case: unittest.TestCase, check: Callable[[float], T], seconds: float = 0.3) -> T:
    """Returns check(timeout in seconds), where the timeout must expire for some requests but not for others."""
    return repeat_if_stalled(case, seconds / 2, lambda scale: check(seconds * scale), margin_scales=True)


def with_timeout_option(case: unittest.TestCase, check: Callable[[str], T], seconds: float = 0.3) -> T:
    """Like with_short_timeout(), but passes the timeout as a command line argument, such as "300ms"."""
    return with_short_timeout(case, lambda timeout: check(f"{round(timeout * 1000)}ms"), seconds)
