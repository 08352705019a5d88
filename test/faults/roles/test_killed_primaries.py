#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Kills primaries during long changes, and follows each through its resync and failback. All data must be exact,
whichever process serves it, and with a journal also after a power cut.

The test reads data only as a client. $MCOMP_TEST_SEED determines its choices, but not the timing."""

from __future__ import annotations

import collections
import contextlib
import functools
import os
import random
import re
import unittest
from pathlib import Path

from faults.roles.workloads import Load, Pace
from lib import case
from lib.durable import DurableGrid
from lib.replicated import HOME, SECOND, ReplicatedGrid
from lib.role_changes import fail_back, hand_over, stop_while_busy
from lib.waiting import idle, wait_until

SEED = int(os.environ.get("MCOMP_TEST_SEED") or "1")
KILLS = 3 if case.is_short_run() else 50  # of home processes, in each setup


class MemoryGrid(ReplicatedGrid):
    def status(self, node: int, side: int) -> dict:
        """Fails at once if the process has exited with an error, as DurableGrid does."""
        if code := self.processes[node, side].process.poll():
            raise AssertionError(f"the process {node, side} has exited with {code}")
        return super().status(node, side)


class ChangingThreads(ReplicatedGrid):
    """Each start gives a process another number of I/O threads than it had, and than its partner has."""

    def __init__(self, **options) -> None:
        super().__init__(**options)
        self.io_threads: dict[tuple[int, int], int] = {}
        self.thread_rng = random.Random(SEED)

    def start_processes(self, *which: tuple[int, int]) -> None:
        for node, side in which:
            taken = {self.io_threads.get((node, either)) for either in (HOME, SECOND)}
            self.io_threads[node, side] = self.thread_rng.choice(sorted({1, 2, 3, 8} - taken))
        super().start_processes(*which)

    def config_of(self, node: int, side: int) -> str:
        shared = Path(super().config_of(node, side))
        own = shared.with_name(f"{node}-{side}.cfg")
        own.write_text(re.sub(r"io_threads = \d+", f"io_threads = {self.io_threads[node, side]}", shared.read_text()))
        return str(own)


class ChangingMemoryGrid(ChangingThreads, MemoryGrid):
    pass


class ChangingDurableGrid(ChangingThreads, DurableGrid):
    pass


class Campaign:
    def __init__(self, grid: ReplicatedGrid, load: Load, seed: int) -> None:
        self.grid, self.load, self.rng = grid, load, random.Random(seed)
        self.counts: collections.Counter[str] = collections.Counter()

    def verify(self, when: str) -> None:
        try:
            self.load.verify()
        except AssertionError as error:
            raise AssertionError(f"{when}: {error}") from error

    def report(self) -> None:
        self.counts["changes"] = sum(workload.changes for workload in self.load.workloads)
        self.counts["unknown outcomes"] = sum(workload.unknown_outcomes for workload in self.load.workloads)
        print(", ".join(f"{count} {name}" for name, count in sorted(self.counts.items())), flush=True)

    def choose_pace(self) -> None:
        """Without further changes, a resync may find the interrupted change equal in both copies."""
        self.load.set_pace(self.rng.choice([Pace.IDLE, Pace.LIGHT]))

    def kill(self, nodes: list[int], side: int) -> list[int]:
        """Kills these nodes' processes under heavy load, and restarts them. Returns the nodes that have failed over,
        after their resync. A node stays where it is if its partner had been dropped because of a stall."""
        self.load.run_heavily()
        for node in nodes:
            idle(self.rng.random() * 0.05)
            if thread_name := self.rng.choice(["worker", "worker", "worker", "io", None]):
                was_busy = stop_while_busy(self.grid.processes[node, side].pid, thread_name, self.rng)
                self.counts[f"kills in a busy {thread_name} thread"] += was_busy
            self.grid.kill_process(node, side)
        self.choose_pace()
        idle(self.rng.choice([0, 0, 1.5]))  # The partner takes over after a second, or when the process starts.
        self.grid.start_processes(*((node, side) for node in nodes))
        return [node for node in nodes if self.grid.primary(node) != side]

    def cut_power(self, *, chance: float = 1) -> None:
        """Checks the journals of the current primaries, if the grid has journals."""
        if isinstance(self.grid, DurableGrid) and self.rng.random() < chance:
            self.grid.cut_power(*range(self.grid.nodes))
            self.grid.start_machines(*range(self.grid.nodes))
            self.grid.wait_for_two_copies()
            self.counts["power cuts"] += 1
            self.verify("after a power cut")

    def wait_for_failback(self, nodes: list[int]) -> None:
        for node in nodes:
            wait_until(functools.partial(self.is_at_home, node), what=f"the failback of node {node}")
        self.counts["automatic failbacks"] += len(nodes)

    def is_at_home(self, node: int) -> bool:
        return self.grid.primary(node) == HOME

    def run_round(self, kills_max: int) -> None:
        """Kills one home process, or all, so that the council also loses its majority until they are back."""
        count = min(kills_max, self.rng.choice([1, self.grid.nodes, self.grid.nodes]))
        nodes = self.kill(self.rng.sample(range(self.grid.nodes), count), HOME)
        self.counts["kills"] += len(nodes)
        self.verify("after the resync")
        method = self.rng.choices(["handover", "kill", "wait"], [6, 3, 0 if case.is_short_run() else 1])[0]
        if method == "kill":  # A later round makes these processes serve again.
            self.counts["kills of second processes"] += len(self.kill(nodes, SECOND))
        else:
            self.choose_pace()
        if method == "wait":
            self.wait_for_failback(nodes)
        fail_back(self.grid)
        self.verify("after the failback")
        self.cut_power(chance=0.25)
        fail_back(self.grid)

    def finish(self) -> None:
        """Checks the memory and the journal of each side once more."""
        for side, name in (HOME, "home"), (SECOND, "second"):
            hand_over(self.grid, side, range(self.grid.nodes))
            self.verify(f"at the end, in the {name} processes")
            self.cut_power()


class KilledPrimaries(unittest.TestCase):
    def check(self, kind: type[ReplicatedGrid], io_threads: int) -> None:
        seed = random.Random(f"{SEED} {kind.__name__} {io_threads}").getrandbits(32)
        with (
            kind(segment_size="12MiB", server=f"io_threads = {io_threads}") as grid,
            contextlib.closing(Load(grid.config, grid.nodes, seed)) as load,
        ):
            campaign = Campaign(grid, load, seed)
            self.addCleanup(campaign.report)
            fail_back(grid)
            while campaign.counts["kills"] < KILLS:
                campaign.run_round(KILLS - campaign.counts["kills"])
            campaign.finish()
            lines = [line for server in grid.past for line in server.log().splitlines()]
            self.assertEqual([line for line in lines if "op=difference" in line], [], "a comparison of copies failed")

    def test_memory_with_one_io_thread(self) -> None:
        self.check(MemoryGrid, 1)

    @case.only_in_full_runs
    def test_memory_with_several_io_threads(self) -> None:
        self.check(MemoryGrid, 3)

    @case.only_in_full_runs
    def test_journal_with_one_io_thread(self) -> None:
        self.check(DurableGrid, 1)

    @case.only_in_full_runs
    def test_journal_with_several_io_threads(self) -> None:
        self.check(DurableGrid, 3)

    @case.only_in_full_runs
    def test_memory_with_changing_io_threads(self) -> None:
        self.check(ChangingMemoryGrid, 3)

    def test_journal_with_changing_io_threads(self) -> None:
        self.check(ChangingDurableGrid, 3)


if __name__ == "__main__":
    case.main()
