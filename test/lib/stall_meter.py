# SPDX-License-Identifier: Apache-2.0
"""Measures how long a test's own processes wait for a CPU or a disk. Other load counts only if it delays them."""

from __future__ import annotations

import contextlib
import os
import threading
import time
from collections.abc import Iterator

SAMPLE_MIN_S = 0.04
EXITED = (FileNotFoundError, ProcessLookupError)


def read_file(path: str) -> bytes:
    with open(path, "rb", buffering=0) as file:
        return file.read(4096)


def read_stat(directory: str) -> list[bytes]:
    """Returns the state and the parent's ID of the process or thread that has this directory in /proc."""
    return read_file(f"{directory}/stat").rpartition(b")")[2].split()[:2]


class ProcessTree:
    """A process and its descendants, including those that start later."""

    def __init__(self, root_pid: int) -> None:
        self._is_member = {0: False, root_pid: True}  # by process ID
        self._times: dict[int, tuple[int, int]] = {}  # by thread ID: nanoseconds of running, and of waiting for a CPU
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

    def sample(self, elapsed_s: float) -> dict[int, float]:
        """Returns, by thread ID, the seconds of delay since the previous sample, which was `elapsed_s` ago."""
        delays = {}
        for thread in self._list_threads():
            with contextlib.suppress(*EXITED):
                tid, state = int(thread.name), read_stat(thread.path)[0]
                ran, waited, _ = map(int, read_file(f"{thread.path}/schedstat").split())
                ran_before, waited_before = self._times.get(tid, (0, 0))
                self._times[tid] = ran, waited
                # The kernel's counter omits waits for a disk, and a wait for a CPU that has not ended yet.
                is_waiting = state == b"D" or (state == b"R" and ran == ran_before)
                delays[tid] = elapsed_s if is_waiting else (waited - waited_before) / 1e9
        return delays


class StallMeter:
    """Adds up the time in its block during which a thread of `root_pid` or of its descendants was delayed.

    Each sample reads two files for each thread, so `period_s` should be as long as the required precision allows."""

    def __init__(self, root_pid: int, period_s: float = SAMPLE_MIN_S) -> None:
        self.seconds = 0.0
        self._period_s = max(period_s, SAMPLE_MIN_S)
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
            elapsed = time.monotonic() - previous
            previous += elapsed
            delays = self._tree.sample(elapsed)
            delays.pop(threading.get_native_id(), None)
            was_suspended = elapsed > 2 * self._period_s  # as by a hypervisor, which no counter of a thread shows
            self.seconds += elapsed if was_suspended else min(elapsed, sum(delays.values()))
