# SPDX-License-Identifier: Apache-2.0
"""Runs the files that docs/use/grpc.md offers for copying on a grid with two copies and TLS, whose machines fail.

Each language has a program, started as `counter ADDRESSES GRID CA CERT KEY`. It has one worker for each address, which
starts at that address. A worker increments its key in the dictionary "counts", and after each commit prints "counted
WORKER FENCING-TOKEN". After a line of input, the program stops its workers and prints "stopped". If it has locks, it
then holds one until that is lost.

A second program, `drain ADDRESS COUNT`, finishes jobs of the queue "work" in transactions."""

import contextlib
import pathlib
import signal
import socket
import subprocess
import time
import unittest
from collections.abc import Callable, Iterator

from lib import case
from lib.gateway import Client, Status, grpc
from lib.grid import Grid, random_digits
from lib.replicated import ReplicatedGrid
from lib.stalls import Late, repeat_if_stalled, timing
from lib.waiting import PATIENCE_S, idle, wait_until

MACHINES = WORKERS = range(3)
COUNTS_PER_LEASE = 27  # at 200 ms or more each, these outlast the time for which a new primary reserves a lock
SLOW_TAKEOVER_S = 5.5  # more than the default lease
OLD_OUTCOMES = 1500
DRAINED_JOBS = 1500  # their outcomes and the old ones do not fit into a dictionary that cannot grow
OUTAGE_S = 45  # less than the time for which the examples retry
STALL_MARGIN_S = 0.5  # a primary drops a backup that stalls, which then cannot take over


class Counter:
    """A running counter program."""

    def __init__(self, stack: contextlib.ExitStack, command: list[str], grid: Grid) -> None:
        files = grid.authorities[grid.name].certificate("admin-test")
        addresses = ",".join(f"127.0.0.1:{grid.port(machine % grid.nodes)}" for machine in MACHINES)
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


def make_name() -> str:
    """Returns a name for a grid that is not a valid host name."""
    return f"test_{random_digits()}"


def run_faults(test: unittest.TestCase, command: list[str], has_locks: bool) -> None:
    with ReplicatedGrid(name=make_name(), segment_size="16MiB", tls=True) as grid, contextlib.ExitStack() as stack:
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


def check_slow_takeover(test: unittest.TestCase, command: list[str]) -> None:
    """To a client, a slow takeover is the same as a slow restart."""

    def attempt(_: int) -> None:
        with Grid(nodes=1, segment_size="16MiB", tls=True) as grid, contextlib.ExitStack() as stack:
            counter = Counter(stack, command, grid)
            counter.wait_for_counts(3)
            grid.kill(0)
            idle(SLOW_TAKEOVER_S)
            grid.start(0)
            counter.wait_for_counts(3)
            with timing():
                test.assertEqual([len(set(counter.read_tokens(worker))) for worker in WORKERS], [1] * len(WORKERS))

    repeat_if_stalled(test, STALL_MARGIN_S, attempt)


def check_full_grid(test: unittest.TestCase, command: list[str]) -> None:
    with Grid(nodes=1, segment_size="8MiB") as grid, Client(grid) as client:
        for _ in range(DRAINED_JOBS // 500):
            client.Batch(operations=[{"put_job": {"queue": "work", "value": {"integer": 1}}}] * 500)
        for first in range(0, OLD_OUTCOMES, 500):
            puts = [
                {"dictionary": "requests", "key": f"{first + i:036}", "value": {"data": bytes(31)}} for i in range(500)
            ]
            client.Batch(operations=[{"put": put} for put in puts])
        size = 4 << 20
        for number in range(100):
            try:
                client.CreateResource(name=f"filler{number}", size_bytes=size, region={})
            except grpc.RpcError as error:
                test.assertEqual(error.code(), Status.RESOURCE_EXHAUSTED)
                if (size := size // 2) < 4096:
                    break
        subprocess.run([*command, f"127.0.0.1:{grid.port(0)}", str(DRAINED_JOBS)], timeout=PATIENCE_S, check=True)
        test.assertEqual(client.DescribeResource(queue="work").queue.ready_count, 0)


def check_stalled_handshake(command: list[str]) -> None:
    """The program must close a connection whose peer never responds, and open another."""
    with Grid(nodes=1, tls=True, start=False) as grid, socket.create_server(("127.0.0.1", 0)) as listener:
        files = grid.authorities[grid.name].certificate("admin-test")
        arguments = [f"127.0.0.1:{listener.getsockname()[1]}", grid.name, files.ca, files.cert, files.key]
        listener.settimeout(OUTAGE_S)
        with subprocess.Popen([*command, *arguments], stdin=subprocess.PIPE) as process:
            try:
                with listener.accept()[0], listener.accept()[0]:
                    pass
            finally:
                process.kill()
