# SPDX-License-Identifier: Apache-2.0
"""usage: launch.py BUILD NAME COMMAND...

Runs one test for ctest. If $MCOMP_TEST_TIMES names a file, appends "NAME WALL CPU" to it, in seconds. The CPU time
includes all processes that the test has waited for."""

import os
import signal
import sys
import time


def main():
    build, name, *command = sys.argv[1:]
    # Without a bytecode cache, most of a short Python program's time goes into compiling its imports.
    environment = {**os.environ, "PYTHONDONTWRITEBYTECODE": "", "PYTHONPYCACHEPREFIX": f"{build}/pycache"}
    environment.setdefault("MCOMP_PYTHON", sys.executable)
    if os.path.dirname(sys.executable) != "/usr/bin":  # so that `python3` has the tests' libraries
        environment["PATH"] = os.pathsep.join((os.path.dirname(sys.executable), os.environ["PATH"]))
    start = time.monotonic()
    # Linux shares the CPUs equally between sessions (see "autogroup" in sched(7)). With a session for each test, one
    # that runs many busy clients cannot starve the others.
    pid = os.fork()  # conda-forge's Python lacks posix_spawn(setsid=True)
    if pid == 0:
        os.setsid()
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)
        signal.signal(signal.SIGXFSZ, signal.SIG_DFL)
        os.execvpe(command[0], command, environment)
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda received, _: os.killpg(pid, received))
    _, status, usage = os.wait4(pid, 0)
    if path := os.environ.get("MCOMP_TEST_TIMES"):
        with open(path, "a", encoding="utf-8") as file:
            file.write(f"{name} {time.monotonic() - start:.1f} {usage.ru_utime + usage.ru_stime:.1f}\n")
    code = os.waitstatus_to_exitcode(status)
    return code if code >= 0 else f"{name}: {signal.strsignal(-code)}"


if __name__ == "__main__":
    sys.exit(main())
