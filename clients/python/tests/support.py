# SPDX-License-Identifier: Apache-2.0
"""Where things are: the package, the library of the integration tests, the conformance vectors."""
import contextlib
import os
import pathlib
import signal
import sys
from unittest import mock

ROOT = pathlib.Path(__file__).resolve().parents[3]
VECTORS = ROOT / "test" / "compat" / "vectors"
PACKAGE = ROOT / "clients" / "python"
sys.path[:0] = [str(PACKAGE), str(ROOT / "test"), str(VECTORS)]


@contextlib.contextmanager
def stopped(server):
    """In the block it has all its connections, and does nothing."""
    server.kill(signal.SIGSTOP)
    try:
        os.waitid(os.P_PID, server.pid, os.WSTOPPED)
        yield
    finally:
        server.kill(signal.SIGCONT)


def without_direct_reads():
    """Returns a context in which new grids send all reads to the servers. They still use Unix sockets."""
    return mock.patch.dict(os.environ, MCOMP_LOCAL="no", MCOMP_UNIX=os.environ.get("MCOMP_UNIX") or "yes")


def is_interrupt_point(event, function):
    """Returns true for a profiler's event at which a test may raise an interrupt. Since Python 3.14, the return from a
    native __enter__() is an event too, but no `with` statement survives an exception there."""
    return event == "call" or (event == "c_return" and function.__name__ != "__enter__")
