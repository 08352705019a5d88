# SPDX-License-Identifier: Apache-2.0
"""The rows of test/bench/arrays: what each measures, and how the results are checked and printed."""

from __future__ import annotations

import argparse
import contextlib
import dataclasses
import functools
import importlib.metadata
import multiprocessing
import os
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

from array_stores import DISK, MIB_ROWS, ROWS, STORES, TABLES, Array, Store, create_ones
from goals.tables import format_number, format_table
from measure import find_server, first_line, machine, program, redis_server, today

BATCH_ROWS, BATCHES = 4096, 256  # the rows of all batches exceed the CPU's caches
PEERS = ("Ray", "Redis")
ADD_GOALS, READ_GOALS, WRITE_GOALS = {"mcomp": 3.0, "mcomp, durable": 1.0}, {"mcomp": 2.0}, {"mcomp": 1.2}


@dataclasses.dataclass(frozen=True)
class Work:
    name: str
    method: str  # of the stores
    clients: int = 1
    table: str = "wide"
    is_zipf: bool = False
    rows: int = BATCH_ROWS  # in each call
    goals: dict[str, float] = dataclasses.field(default_factory=dict)  # the lowest acceptable ratio of each store

    @property
    def is_indexed(self) -> bool:
        return self.method in ("gather", "add")

    @property
    def amount(self) -> float:
        """The work of one call: thousands of rows if it is indexed, and gigabytes otherwise."""
        return self.rows / 1e3 if self.is_indexed else self.rows * TABLES[self.table].itemsize / 1e9


WORKS = (
    Work("gather", "gather", goals={"mcomp": 15.0, "mcomp, TCP": 4.0}),
    Work("gather, Zipf, 4 clients", "gather", 4, is_zipf=True, goals={"mcomp": 3.0}),
    Work("add_at", "add", goals=ADD_GOALS),
    Work("add_at, 4 clients", "add", 4, goals=ADD_GOALS),
    Work("add_at, Zipf", "add", is_zipf=True, goals=ADD_GOALS),
    Work("add_at, Zipf, 4 clients", "add", 4, is_zipf=True, goals=ADD_GOALS),
    Work("add_at, narrow, Zipf, 4 clients", "add", 4, "narrow", is_zipf=True, goals=ADD_GOALS),
    Work("add_at, counters", "add", 1, "counters", goals=ADD_GOALS),
    Work("add_at, counters, Zipf, 4 clients", "add", 4, "counters", is_zipf=True, goals=ADD_GOALS),
    Work("sum", "sum", rows=ROWS, goals={"mcomp": 0.9}),
    Work("+=", "increment", rows=ROWS, goals={"mcomp": 0.75}),
    Work("read 1 MiB", "read", rows=MIB_ROWS, goals=READ_GOALS),
    Work("read 64 MiB", "read", rows=64 * MIB_ROWS, goals=READ_GOALS),
    Work("write 1 MiB", "write", rows=MIB_ROWS, goals=WRITE_GOALS),
    Work("write 1 MiB, 4 clients", "write", 4, rows=MIB_ROWS),
    Work("write 64 MiB", "write", rows=64 * MIB_ROWS, goals=WRITE_GOALS),
    Work("write 64 MiB, 4 clients", "write", 4, rows=64 * MIB_ROWS),
    Work("read from a checkpoint", "load", rows=ROWS),
)

# ---- client processes ----


class Turn(NamedTuple):
    """What one client did in one measurement."""

    calls: list[int]  # their positions in list_arguments()
    end: float  # by time.monotonic()
    cpu_seconds: float


@functools.cache
def connect(store: str, address: str) -> Store:
    return STORES[store](address)


@functools.cache
def create_batches(is_zipf: bool) -> Array:
    """Returns the same batches of row numbers in each process. Zipf's hot rows are spread over the table."""
    rng = np.random.default_rng(1)
    if not is_zipf:
        return rng.integers(ROWS, size=(BATCHES, BATCH_ROWS))
    weights = np.cumsum(np.arange(1, ROWS + 1) ** -1.05)
    return rng.permutation(ROWS)[weights.searchsorted(rng.random((BATCHES, BATCH_ROWS)) * weights[-1])]


def list_arguments(work: Work, checkpoint: str) -> list[tuple[Any, ...]]:
    """Returns the arguments of all calls that a client chooses from."""
    if work.method == "gather":
        return [(work.table, rows) for rows in create_batches(work.is_zipf)]
    if work.method == "add":
        values = create_ones(work.table, work.rows)
        return [(work.table, rows, values) for rows in create_batches(work.is_zipf)]
    if work.method in ("read", "write"):
        values = create_ones(work.table, work.rows)
        return [(first, values) for first in range(0, ROWS - work.rows, work.rows)]
    return [{"increment": (create_ones(work.table, 1),), "load": (checkpoint,), "sum": ()}[work.method]]


prepared: list[tuple[Any, ...]] = []  # list_arguments() of the current work, in a client process


def prepare(work: Work, checkpoint: str) -> None:
    prepared[:] = list_arguments(work, checkpoint)


def take_turn(store: str, address: str, method: str, end: float) -> Turn:
    """Makes calls in random order until time.monotonic() reaches `end`, and at least one."""
    call = getattr(connect(store, address), method)
    order = np.random.default_rng().permutation(len(prepared)).tolist()
    calls: list[int] = []
    cpu_start = time.process_time()
    while not calls or time.monotonic() < end:
        calls.append(order[len(calls) % len(order)])
        call(*prepared[calls[-1]])
    return Turn(calls, time.monotonic(), time.process_time() - cpu_start)


# ---- measuring ----


class Result(NamedTuple):
    rate: float  # Work.amount per second
    cpu_seconds: float  # of clients and servers, per Work.amount


Results = dict[str, list[Result]]  # the rounds of each store


def find_descendants() -> set[int]:
    """Returns the process ids of this process's children, of theirs, and so on."""
    parents = {}
    for path in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):  # the process has exited
            parents[int(path.parent.name)] = int(path.read_bytes().rpartition(b")")[2].split()[1])
    found, generation = set[int](), {os.getpid()}
    while generation := {pid for pid, parent in parents.items() if parent in generation}:
        found |= generation
    return found


class Contender:
    """A store's running servers, and its client processes."""

    def __init__(self, stack: contextlib.ExitStack, name: str, clients: int) -> None:
        others = find_descendants()
        self.name, self.address = name, STORES[name].serve(stack)
        self.server_pids = find_descendants() - others
        self.checkpoint = os.path.join(stack.enter_context(tempfile.TemporaryDirectory()), "checkpoint")
        context = multiprocessing.get_context("spawn")
        self.clients = [stack.enter_context(ProcessPoolExecutor(1, context)) for _ in range(clients)]
        self.batch_counts = np.zeros(BATCHES, int)  # how often each batch of the current work has been added

    def get_server_cpu_seconds(self) -> dict[int, float]:
        seconds = {}
        for pid in self.server_pids:
            with contextlib.suppress(OSError):  # Ray stops idle workers
                seconds[pid] = time.clock_gettime(~pid << 3 | 2)  # as clock_getcpuclockid() does
        return seconds

    def measure(self, work: Work, seconds: float) -> Result:
        before, start = self.get_server_cpu_seconds(), time.monotonic()
        arguments = (self.name, self.address, work.method, start + seconds)
        futures = [client.submit(take_turn, *arguments) for client in self.clients[: work.clients]]
        turns = [future.result() for future in futures]
        cpu_seconds = sum(after - before[pid] for pid, after in self.get_server_cpu_seconds().items())
        cpu_seconds += sum(turn.cpu_seconds for turn in turns)
        calls = [call for turn in turns for call in turn.calls]
        if work.method == "add":
            self.batch_counts += np.bincount(calls, minlength=BATCHES)
        amount = len(calls) * work.amount
        return Result(amount / (max(turn.end for turn in turns) - start), cpu_seconds / amount)

    @contextlib.contextmanager
    def run(self, work: Work) -> Iterator[None]:
        """Prepares and warms up the clients. Afterwards, checks on one batch of rows that no add was lost."""
        store, batches = connect(self.name, self.address), create_batches(work.is_zipf)
        before = store.gather(work.table, batches[0])
        self.batch_counts[:] = 0
        if work.method == "load":
            store.save(self.checkpoint)
        for future in [client.submit(prepare, work, self.checkpoint) for client in self.clients[: work.clients]]:
            future.result()
        self.measure(work, 0)
        yield
        if work.method == "add":
            added = np.bincount(batches.ravel(), self.batch_counts.repeat(BATCH_ROWS))[batches[0]]
            expected = before.T + added
            is_wrong = store.gather(work.table, batches[0]).T != expected
            if (is_wrong & (expected <= 2**24)).any():  # float32 cannot count further
                sys.exit(f"{self.name} has wrong sums after {work.name}")


def measure_work(work: Work, contenders: list[Contender], options: argparse.Namespace) -> Results:
    """The stores take turns, in another order in each round."""
    able = [contender for contender in contenders if hasattr(STORES[contender.name], work.method)]
    results: Results = {contender.name: [] for contender in able}
    with contextlib.ExitStack() as stack:
        for contender in able:
            stack.enter_context(contender.run(work))
        for _ in range(options.rounds):
            for position in np.random.default_rng().permutation(len(able)):
                results[able[position].name].append(able[position].measure(work, options.seconds))
    return results


# ---- printing ----


def get_median(rounds: list[Result]) -> Result:
    return Result(*map(statistics.median, zip(*rounds)))


def get_ratios(results: Results, store: str) -> list[float]:
    """Returns the store's rate divided by that of the faster peer, for each round. Empty if either did not run."""
    peers = [results[peer] for peer in PEERS if peer in results]
    fastest = max(peers, key=lambda rounds: get_median(rounds).rate, default=[])
    return [ours.rate / theirs.rate for ours, theirs in zip(results.get(store, []), fastest)]


def format_ratios(ratios: list[float]) -> str:
    return f"{statistics.median(ratios):.2f} ({min(ratios):.2f}–{max(ratios):.2f})" if ratios else ""


def format_medians(work: Work, results: Results, stores: list[str], field: str) -> list[str]:
    scale = 1e3 if field == "cpu_seconds" and work.is_indexed else 1
    medians = {store: getattr(get_median(rounds), field) * scale for store, rounds in results.items()}
    return [format_number(medians[store]) if store in medians else "" for store in stores]


def describe_setup(options: argparse.Namespace) -> str:
    here = machine()
    redis_version = first_line("redis-server", "--version", executable=find_server("redis") or redis_server())
    software = [
        first_line(program("mcomp"), "--version"),
        " ".join(redis_version.split()[:3]).replace("server v=", ""),
        *(f"{name} {importlib.metadata.version(name)}" for name in ("Ray", "NumPy")),
    ]
    return (
        f"{today()}; {here['cpu']}, {here['cores']} cores, Linux {here['kernel']}; {', '.join(software)}; "
        f"{options.rounds} rounds of {options.seconds:g} s"
    )


def print_tables(measured: list[tuple[Work, Results]], stores: list[str]) -> None:
    rates, cpu_times, goals = [], [], []
    for work, results in measured:
        ratio = format_ratios(get_ratios(results, "mcomp"))
        rates.append((work.name, ratio, *format_medians(work, results, stores, "rate")))
        cpu_times.append((work.name, *format_medians(work, results, stores, "cpu_seconds")))
        for store, goal in work.goals.items():
            if ratios := get_ratios(results, store):
                verdict = "met" if statistics.median(ratios) >= goal else "missed"
                goals.append((work.name, store, format_ratios(ratios), f"≥ {goal:g}", verdict))
    for heading, header, lines in (
        ("rates: k rows/s for gather and add_at, else GB/s", ("work", "ratio", *stores), rates),
        ("CPU time of clients and servers: µs per row, or s per GB", ("work", *stores), cpu_times),
        ("goals, against the faster of Ray and Redis", ("work", "store", "ratio", "goal", "result"), goals),
    ):
        print(f"\n## {heading}\n\n{format_table(header, lines)}")


def compare(options: argparse.Namespace) -> None:
    works = [work for work in WORKS if options.only.search(work.name)]
    stores = [store for store in STORES if options.stores.search(store)]
    if not works:
        sys.exit(f"--only matches none of these rows: {'; '.join(work.name for work in WORKS)}")
    if not stores:
        sys.exit(f"--stores matches none of these: {'; '.join(STORES)}")
    tempfile.tempdir = DISK
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # stops the servers
    measured = []
    with contextlib.ExitStack() as stack:
        contenders = [Contender(stack, store, max(work.clients for work in works)) for store in stores]
        stack.callback(connect.cache_clear)  # closes the connections before their servers stop
        for work in works:
            results = measure_work(work, contenders, options)
            measured.append((work, results))
            print(time.strftime("%T"), work.name, format_ratios(get_ratios(results, "mcomp")), file=sys.stderr)
    print(describe_setup(options))
    print_tables(measured, stores)
