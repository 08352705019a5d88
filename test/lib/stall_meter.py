# SPDX-License-Identifier: Apache-2.0
"""Measures how long other programs, a disk or the hypervisor delay a test's processes.

A thread that sleeps is not delayed, and neither are threads that only compete with each other for the CPUs."""

from __future__ import annotations

import collections
import contextlib
import os
import threading
import time
from collections.abc import Iterator
from typing import NamedTuple

SAMPLE_MIN_S = 0.04
SAMPLES_PER_WINDOW = 8
EXITED = (FileNotFoundError, ProcessLookupError)


def read_file(path: str) -> bytes:
    descriptor = os.open(path, os.O_RDONLY)  # much cheaper than open()
    try:
        return os.read(descriptor, 4096)
    finally:
        os.close(descriptor)


def read_stat(directory: str) -> list[bytes]:
    """Returns the state and the parent's ID of the process or thread that has this directory in /proc."""
    return read_file(f"{directory}/stat").rpartition(b")")[2].split()[:2]


class Usage(NamedTuple):
    """How a thread has spent the time between two samples, in seconds. It has slept for the remainder."""

    ran: float = 0
    cpu_wait: float = 0
    disk_wait: float = 0


class Counters(NamedTuple):
    """A thread's totals since its start, in seconds."""

    ran: float = 0
    cpu_wait: float = 0
    is_runnable: bool = False


class ProcessTree:
    """A process and its descendants, including those that start later."""

    def __init__(self, root_pid: int) -> None:
        self._is_member = {0: False, root_pid: True}  # by process ID
        self._counters: dict[int, Counters] = {}  # by thread ID
        self.sample(0)

    def _contains(self, pid: int) -> bool:
        if pid not in self._is_member:
            self._is_member[pid] = self._contains(int(read_stat(f"/proc/{pid}")[1]))
        return self._is_member[pid]

    def _list_threads(self) -> Iterator[os.DirEntry[str]]:
        for name in filter(str.isdigit, os.listdir("/proc")):
            with contextlib.suppress(*EXITED, PermissionError):
                if self._contains(int(name)):
                    yield from os.scandir(f"/proc/{name}/task")

    def sample(self, elapsed_s: float) -> dict[int, Usage]:
        """Returns each thread's usage since the previous sample, which was `elapsed_s` ago. The keys are thread IDs."""
        usages = {}
        for thread in self._list_threads():
            with contextlib.suppress(*EXITED):
                tid, state = int(thread.name), read_stat(thread.path)[0]
                ran, waited, _ = (int(field) / 1e9 for field in read_file(f"{thread.path}/schedstat").split())
                before = self._counters.get(tid, Counters())
                # The kernel counts a wait for a CPU only when it ends, and never counts a wait for a disk.
                is_starved = before.is_runnable and state == b"R" and ran == before.ran
                waited = max(waited, before.cpu_wait + (elapsed_s if is_starved else 0))
                self._counters[tid] = Counters(ran, waited, state == b"R")
                usages[tid] = Usage(ran - before.ran, waited - before.cpu_wait, elapsed_s if state == b"D" else 0)
        return usages


def find_delay(usages: list[Usage], cpu_capacity_s: float) -> float:
    """Returns the longest delay of any one thread. Its wait for a CPU counts only with the share of the CPUs' time that
    the threads have not used themselves."""
    foreign_share = max(0, 1 - sum(usage.ran for usage in usages) / cpu_capacity_s)
    return max((usage.cpu_wait * foreign_share + usage.disk_wait for usage in usages), default=0)


class StallMeter:
    """Measures the delays of `root_pid` and its descendants while its block runs.

    `seconds` is the largest total within any `window_s`, so that the short waits of a long test do not add up. Each
    sample reads two files for each thread, and a longer window needs fewer samples."""

    def __init__(self, root_pid: int, window_s: float) -> None:
        self.seconds = 0.0
        self._window_s = window_s
        self._period_s = max(window_s / SAMPLES_PER_WINDOW, SAMPLE_MIN_S)
        self._delays: collections.deque[tuple[float, float]] = collections.deque()  # (time of the sample, delay)
        self._cpus = len(os.sched_getaffinity(0))
        self._tree = ProcessTree(root_pid)
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._sample, args=(time.monotonic(),), daemon=True)

    def __enter__(self) -> StallMeter:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join()

    def _sample(self, previous: float) -> None:
        is_last = False
        while not is_last:
            is_last = self._stop.wait(self._period_s)
            now = time.monotonic()
            elapsed, previous = now - previous, now
            usages = self._tree.sample(elapsed)
            own = usages.pop(threading.get_native_id(), Usage())
            threads = list(usages.values())
            # No counter shows that the whole machine was suspended, but this thread then wakes late for no other reason.
            suspended = elapsed - self._period_s - own.cpu_wait - own.ran - sum(usage.ran for usage in threads)
            self.record(now, max(suspended, find_delay(threads, self._cpus * elapsed)))

    def record(self, now: float, delay_s: float) -> None:
        """Adds the delay that a sample has found at the monotonic time `now`."""
        self._delays.append((now, delay_s))
        while self._delays[0][0] <= now - self._window_s:
            self._delays.popleft()
        self.seconds = max(self.seconds, sum(delay for _, delay in self._delays))
