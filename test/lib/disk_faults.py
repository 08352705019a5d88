# SPDX-License-Identifier: Apache-2.0
"""Injects seeded power cuts and disk faults into a DurableGrid. None of them may cost an acknowledged write. Each is
over when all nodes have two copies."""

import random
import time
from collections.abc import Callable

from lib.durable import DurableGrid
from lib.waiting import idle


class DiskFaults:
    def __init__(self, grid: DurableGrid, seed: int, wait_for_clients: Callable[[], None]) -> None:
        """`wait_for_clients` returns when the clients have completed some more operations."""
        self.grid, self.rng, self.wait_for_clients = grid, random.Random(seed), wait_for_clients
        self.done: list[str] = []
        self.kinds: list[Callable[[], str]] = [
            self.cut_one,
            self.cut_two,
            self.cut_all,
            self.cut_in_turn,
            self.cut_during_recovery,
            self.kill_and_cut,
            self.lose_disk,
            self.cut_all_and_lose_disk,
            self.fill_disk,
            self.break_disk,
            self.slow_disk,
            self.hang_disk,
        ]
        self.left: list[Callable[[], str]] = []

    def next(self) -> str:
        """Injects the next fault and returns its description. Every kind occurs once before any kind repeats."""
        if not self.left:
            self.left = self.rng.sample(self.kinds, len(self.kinds))
        self.done.append(f"{time.strftime('%H:%M:%S')} {self.left[-1].__name__}")
        try:
            self.done[-1] += " " + self.left.pop()()
            self.grid.wait_for_two_copies()
        except AssertionError as error:
            raise AssertionError(f"after {self.done[-1]}: {error}") from error
        return self.done[-1]

    def _pause(self, most_s: float) -> None:
        """Sleeps for a random time, biased towards short ones."""
        idle(self.rng.random() ** 2 * most_s)

    def _machines(self, count: int) -> list[int]:
        return self.rng.sample(range(self.grid.nodes), count)

    def _start_in_any_order(self, machines: list[int]) -> None:
        for machine in self.rng.sample(machines, len(machines)):
            self._pause(1.5)
            self.grid.start_machines(machine)

    # ---- power cuts ----

    def _cut(self, machines: list[int]) -> str:
        self.grid.cut_power(*machines)
        self._start_in_any_order(machines)
        return str(machines)

    def cut_one(self) -> str:
        return self._cut(self._machines(1))

    def cut_two(self) -> str:
        return self._cut(self._machines(2))

    def cut_all(self) -> str:
        return self._cut(self._machines(self.grid.nodes))

    def cut_in_turn(self) -> str:
        """Cuts the power of all machines one after the other, so that some processes serve alone in between."""
        machines = self._machines(self.grid.nodes)
        for machine in machines:
            self._pause(4)
            self.grid.cut_power(machine)
        self._start_in_any_order(machines)
        return str(machines)

    def cut_during_recovery(self) -> str:
        """Cuts the power again and again, during replays, takeovers and resyncs."""
        cuts = []
        for _ in range(self.rng.randrange(2, 5)):
            cuts.append(self._cut(self._machines(self.rng.randrange(1, self.grid.nodes + 1))))
            self._pause(2.5)
        return " ".join(cuts)

    def kill_and_cut(self) -> str:
        """Kills a process, so that its journal lacks changes that its memory has. All power fails while it catches
        up."""
        process = self.rng.choice(self.grid.all_processes())
        self.grid.kill_process(*process)
        self.grid.start_processes(process)
        self._pause(1.5)
        return f"{process} {self.cut_all()}"

    # ---- lost disks ----

    def _cut_and_lose_disk(self, machines: list[int]) -> str:
        """The first machine loses its disk, unless a pair has just come apart: a process that serves alone has the only
        copy."""
        changes = self.grid.count_role_changes(machines[0])
        self.grid.wait_for_two_copies()
        self.grid.cut_power(*machines)
        is_safe = self.grid.count_role_changes(machines[0]) == changes
        if is_safe:
            self.grid.lose_disk(machines[0])
        self._start_in_any_order(machines)
        return f"{machines}{'' if is_safe else ', but the disk is kept'}"

    def lose_disk(self) -> str:
        return self._cut_and_lose_disk(self._machines(1))

    def cut_all_and_lose_disk(self) -> str:
        return self._cut_and_lose_disk(self._machines(self.grid.nodes))

    # ---- failing disks ----

    def _fail_disk(self, kind: str) -> str:
        """Clients must get on while the disk fails. Then it recovers, or the power of this or all machines is cut
        first."""
        machine = self._machines(1)[0]
        kinds = [kind, "shared"] if self.rng.random() < 0.5 else [kind]
        cut = self.rng.choice(([], [machine], list(range(self.grid.nodes))))
        with self.grid.disk_fault(machine, *kinds):
            self._pause(5)
            if self.rng.random() < 0.7:
                self.wait_for_clients()
            self.grid.cut_power(*cut)
        self._start_in_any_order(cut)
        return f"{machine} {'+'.join(kinds)}, then power cut of {cut}"

    def fill_disk(self) -> str:
        return self._fail_disk("full")

    def break_disk(self) -> str:
        return self._fail_disk("broken")

    def slow_disk(self) -> str:
        return self._fail_disk("slow")

    def hang_disk(self) -> str:
        return self._fail_disk("stuck")
