# SPDX-License-Identifier: Apache-2.0
"""Runs the files that docs/use/grpc.md offers for copying on a grid with two copies and TLS, whose machines fail.

Each language has a program, started as `counter ADDRESSES GRID CA CERT KEY`. It has one worker for each address, which
starts at that address. A worker increments its key in the dictionary "counts", and after each commit prints "counted
WORKER FENCING-TOKEN". After a line of input, the program stops its workers and prints "stopped". If it has locks, it
then holds one until that is lost."""

import contextlib
import pathlib
import signal
import subprocess
import time
import unittest
from collections.abc import Callable, Iterator

from lib import case
from lib.gateway import Client
from lib.replicated import ReplicatedGrid
from lib.stalls import Late, repeat_if_stalled, timing
from lib.waiting import PATIENCE_S, wait_until

MACHINES = WORKERS = range(3)
COUNTS_PER_LEASE = 27  # at 200 ms or more each, these outlast a lock's lease
OUTAGE_S = 45  # less than the time for which the examples retry
STALL_MARGIN_S = 0.5  # a primary drops a backup that stalls, which then cannot take over


class Counter:
    """A running counter program."""

    def __init__(self, stack: contextlib.ExitStack, command: list[str], grid: ReplicatedGrid) -> None:
        files = grid.authorities[grid.name].certificate("admin-test")
        addresses = ",".join(f"127.0.0.1:{grid.port(machine)}" for machine in MACHINES)
        command = [*command, addresses, grid.name, files.ca, files.cert, files.key]
        self.output = pathlib.Path(grid.path("counter.out"))
        with self.output.open("w") as file:
            self.process = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=file, bufsize=0))
        stack.callback(self.process.kill)

    def read_lines(self) -> list[str]:
        if self.process.poll():
            raise AssertionError(f"the counter has exited with status {self.process.returncode}")
        return self.output.read_text().split("\n")[:-1]

    def read_tokens(self, worker: int) -> list[str]:
        """Returns the fencing token of each of the worker's commits."""
        return [line.split()[2] for line in self.read_lines() if line.startswith(f"counted {worker} ")]

    def wait_for_counts(self, count: int, seconds: float = PATIENCE_S) -> None:
        """Waits until each worker has committed `count` more times in a row with the same fencing token."""
        starts = [len(self.read_tokens(worker)) for worker in WORKERS]
        deadline = time.monotonic() + seconds

        def has_counted(worker: int) -> bool:
            tokens = self.read_tokens(worker)[starts[worker] :]
            if time.monotonic() > deadline:
                raise Late(f"the workers did not count {count} times within {seconds} s")
            return any(tokens.count(token) >= count for token in set(tokens))

        wait_until(lambda: all(map(has_counted, WORKERS)), 2 * seconds)

    def stop(self) -> None:
        assert self.process.stdin
        self.process.stdin.write(b"\n")
        wait_until(lambda: "stopped" in self.read_lines(), what="the workers to stop")


@contextlib.contextmanager
def freeze(grid: ReplicatedGrid, *machines: int) -> Iterator[None]:
    processes = [process for machine in machines for process in grid.processes_of(machine)]
    for process in processes:
        grid.kill_process(*process, signal.SIGSTOP)
    yield
    for process in processes:
        grid.kill_process(*process, signal.SIGCONT)


@contextlib.contextmanager
def kill(grid: ReplicatedGrid, machine: int) -> Iterator[None]:
    grid.cut_power(machine)
    yield
    grid.start_processes(*grid.processes_of(machine))


def list_faults() -> list[tuple[Callable[..., contextlib.AbstractContextManager[None]], int]]:
    """Starts with the hardest case: the last machine, which has the names and the locks, freezes."""
    faults = [(fault, machine) for fault in (freeze, kill) for machine in (2, 0, 1)]
    return faults[:1] if case.is_short_run() else faults


def run_faults(test: unittest.TestCase, command: list[str], has_locks: bool) -> None:
    with ReplicatedGrid(segment_size="16MiB", tls=True) as grid, contextlib.ExitStack() as stack:
        with Client(grid) as client:
            for name in ("counts", "requests"):
                client.CreateResource(name=name, size_bytes=3 << 20, dictionary={"node_count": len(MACHINES)})
            client.CreateResource(name="work", queue={"max_attempts": 10_000})
        counter = Counter(stack, command, grid)
        counter.wait_for_counts(3)
        for fault, machine in list_faults():
            grid.wait_for_two_copies()
            with fault(grid, machine):
                counter.wait_for_counts(3, OUTAGE_S)
                if has_locks:
                    counter.wait_for_counts(COUNTS_PER_LEASE)
        grid.wait_for_two_copies()
        counter.wait_for_counts(3)
        counter.stop()

        tokens = [counter.read_tokens(worker) for worker in WORKERS]
        with Client(grid) as client:
            counts = [client.Get(dictionary="counts", key=str(worker)).entry.value.integer for worker in WORKERS]
            test.assertEqual(counts, list(map(len, tokens)))
            queue = client.DescribeResource(queue="work").queue
            test.assertEqual(queue.ready_count + queue.delayed_count + queue.leased_count + queue.failed_count, 0)
        with freeze(grid, *MACHINES):  # now only the local clock can report that a lock is lost
            test.assertEqual(counter.process.wait(PATIENCE_S), 0)
        if not case.is_short_run():  # the lease cannot be stretched for a busy CI machine
            with timing():
                test.assertEqual([len(set(held)) for held in tokens], [1] * len(WORKERS), "a lock was lost")


def check_counter(test: unittest.TestCase, command: list[str], *, has_locks: bool) -> None:
    repeat_if_stalled(test, STALL_MARGIN_S, lambda _: run_faults(test, command, has_locks))
