# SPDX-License-Identifier: Apache-2.0
"""The only places where a test waits for anything but a socket. Every wait is bounded, and generously: a machine may be slow, or stand still for a while,
and no test may fail for that."""
import contextlib
import os
import pathlib
import resource
import select
import subprocess
import time

PATIENCE_S = 240
PATIENCE = f"{PATIENCE_S}s"  # for the time-outs of programs, where what they wait for must come
PROGRAM_S = 4 * PATIENCE_S  # for a program that makes thousands of calls, each with its own timeout
STEP_S = 0.005
LATER_STEP_S = 0.05  # after a second or two
LONGEST_STEP_S = 0.5


def idle(seconds):
    """Let time pass, for measuring what a process does in it. Never a way to wait for something to happen."""
    select.select([], [], [], seconds)


def own_cpu_seconds():
    """Processor time that this process has used, and the programs that it has waited for."""
    return sum(used.ru_utime + used.ru_stime for used in map(resource.getrusage, (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN)))


def wait_until(condition, seconds=PATIENCE_S, what="the condition"):
    """Ask again and again until condition() is true, and return what it gave. Fails after so many seconds. What we wait for needs the processor, too: a
    condition that takes much of it is asked less often, and still less as the wait goes on."""
    begin = time.monotonic()
    while True:
        before = own_cpu_seconds()
        value = condition()
        if value:
            return value
        waited = time.monotonic() - begin
        if waited > seconds:
            raise AssertionError(f"{what} did not come about within {seconds} s")
        cost = own_cpu_seconds() - before
        idle(max(STEP_S, min(waited / 32, LATER_STEP_S), min(max(4 * cost, min(10 * cost, waited / 8)), LONGEST_STEP_S)))


def describe_threads(pid):
    """Returns the name of each thread, and the kernel function in which it sleeps (0 if it runs)."""
    threads = []
    with contextlib.suppress(OSError):  # a thread may end meanwhile
        for task in pathlib.Path(f"/proc/{pid}/task").iterdir():
            threads.append(":".join((task / name).read_text(encoding="latin-1").strip() for name in ("comm", "wchan")))
    return " ".join(dict.fromkeys(threads))


def wait_for_end(process, seconds=PATIENCE_S):
    """Wait until a process ends and return its exit code."""
    try:
        return process.wait(seconds)
    except subprocess.TimeoutExpired:
        raise AssertionError(f"pid {process.pid} did not end within {seconds} s. Its threads:\n{describe_threads(process.pid)}") from None


def cpu_seconds(pid):
    """Processor time that a process has used, all its threads together."""
    with open(f"/proc/{pid}/stat", encoding="utf-8") as file:
        fields = file.read().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def own_memory_bytes(pid):
    """Memory of a process that no other shares: not the segment, not the files it is made of."""
    with open(f"/proc/{pid}/status", encoding="utf-8") as file:
        for line in file:
            if line.startswith("RssAnon:"):
                return int(line.split()[1]) * 1024
    raise AssertionError("/proc/PID/status has no RssAnon")
