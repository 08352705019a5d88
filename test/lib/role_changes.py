# SPDX-License-Identifier: Apache-2.0
"""Kills servers in the middle of a change, and moves nodes between their two processes without a delay."""

from __future__ import annotations

import contextlib
import os
import pathlib
import random
import signal
import time
from collections.abc import Callable, Iterable

from lib.replicated import HOME, SECOND, ReplicatedGrid
from lib.stall_meter import EXITED, read_stat
from lib.waiting import idle, wait_until

SAMPLES_MAX = 100
POLL_S = 0.02
FAULTS_PER_KILL = 4


def list_threads(pid: int, name: str) -> list[pathlib.Path]:
    """Returns the /proc directories of the process's threads that have this name."""
    threads = []
    for task in pathlib.Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(*EXITED):
            threads += [task] if (task / "comm").read_bytes().strip() == name.encode() else []
    return threads


def read_cpu_seconds(directory: pathlib.Path) -> float:
    """Returns the CPU time of the process or thread that has this directory in /proc."""
    fields = (directory / "stat").read_bytes().rpartition(b")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def poll_until_runnable(threads: list[pathlib.Path]) -> None:
    """Returns when one of the threads is runnable, or after POLL_S. It spins, since a change takes under 1 ms."""
    end = time.monotonic() + POLL_S
    while time.monotonic() < end and not any(read_stat(str(thread))[0] == b"R" for thread in threads):
        pass


def is_computing(thread: pathlib.Path) -> bool:
    """Waits until the thread has stopped, and returns True if it was not in a system call."""
    wait_until(lambda: read_stat(str(thread))[0] in b"Tt", what=f"{thread} to stop")
    return (thread / "syscall").read_bytes().startswith(b"-1 ")


def stop_while_busy(pid: int, thread_name: str, rng: random.Random) -> bool:
    """Suspends a server at a random moment at which a thread with this name ("worker" or "io") is computing. The caller
    then kills it.

    A server spends little of its time in changes, so most kills at a blindly chosen moment would miss them. Returns
    False if SAMPLES_MAX moments have all missed, or if the kernel does not show a thread's system call. The server is
    suspended in either case."""
    with contextlib.suppress(*EXITED, PermissionError):
        threads = list_threads(pid, thread_name)
        for _ in range(SAMPLES_MAX):
            os.kill(pid, signal.SIGCONT)
            idle(0.001 + rng.random() * 0.005)
            poll_until_runnable(threads)
            os.kill(pid, signal.SIGSTOP)
            if any(is_computing(thread) for thread in threads):
                return True
    return False


def hand_over(grid: ReplicatedGrid, side: int, nodes: Iterable[int]) -> None:
    """Makes the process on this side the primary of these nodes, by a planned restart of its partner. Returns when each
    has two copies."""
    partner = HOME if side == SECOND else SECOND
    for node in nodes:
        while grid.primary(node) != side:
            server = grid.processes[node, partner]
            server.kill(signal.SIGTERM)
            if code := server.wait():
                raise AssertionError(f"the process {node, partner} has exited with {code} after SIGTERM")
            grid.start_processes((node, partner))


def fail_back(grid: ReplicatedGrid) -> None:
    """Returns each node to its home process now. The grid itself would wait ten seconds."""
    hand_over(grid, HOME, range(grid.nodes))


class RoleChanges:
    """Accompanies the faults of a test whose clients make long changes."""

    def __init__(self, grid: ReplicatedGrid, seed: int, verify: Callable[[], None]) -> None:
        """`verify` checks all data, while the grid has two copies of each node."""
        self.grid, self.rng, self.verify = grid, random.Random(seed), verify
        self.faults = 0

    def follow_fault(self) -> None:
        """Call this when the grid has recovered from a fault. It sometimes adds a kill in a long change, and verifies
        the data. Half of the time, second processes keep their nodes for the next fault, or until they fail back."""
        if self.faults % FAULTS_PER_KILL == 0:
            self._kill_in_long_change()
        self.faults += 1
        if self.rng.random() < 0.5:
            fail_back(self.grid)
        self.verify()

    def _kill_in_long_change(self) -> None:
        """Kills a primary while a worker is busy, restarts it, and makes it the primary again after its resync."""
        node = self.rng.randrange(self.grid.nodes)
        side = self.grid.primary(node)
        was_busy = stop_while_busy(self.grid.processes[node, side].pid, "worker", self.rng)
        self.grid.kill_process(node, side)
        print(f"killed {node, side} while {'a' if was_busy else 'no'} worker was busy", flush=True)
        self.grid.start_processes((node, side))
        hand_over(self.grid, side, [node])
