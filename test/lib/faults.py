# SPDX-License-Identifier: Apache-2.0
"""Injects seeded random faults into a grid of machines. Faults come one at a time, which is what copies = 2 tolerates:
each is over when all nodes have two copies again. Only crashes that keep the memory may overlap."""

import random
import signal
import time
from collections.abc import Callable

from lib.machines import Machines
from lib.replicated import HOME, SECOND
from lib.waiting import idle

LONG_S = 4  # longer than any failover timeout


class Faults:
    def __init__(self, grid: Machines, seed: int, clients_too: bool = True) -> None:
        """If `clients_too` is set, partitions also separate machines from their clients."""
        self.grid, self.rng = grid, random.Random(seed)
        self.done: list[str] = []
        self.kinds: list[Callable[[], str]] = [
            self.kill_machine,
            self.kill_process,
            self.kill_both_in_turn,
            self.kill_all,
            self.kill_some,
            self.stop_process,
            self.freeze_process,
            self.freeze_machine,
            self.cut_off,
            self.cut_one_way,
            self.cut_between_two,
        ]
        if clients_too:
            self.kinds += [self.drop_responses, self.cut_off_clients]
        if grid.disks:
            self.kinds.append(self.fill_disk)
        self.left: list[Callable[[], str]] = []

    def next(self) -> str:
        """Injects the next fault and returns its description. Every kind occurs once before any kind repeats."""
        if not self.left:
            self.left = self.rng.sample(self.kinds, len(self.kinds))
        self.done.append(f"{time.strftime('%H:%M:%S')} {self.left[-1].__name__}")
        self.done[-1] += " " + self.left.pop()()
        self.grid.wait_for_two_copies()
        return self.done[-1]

    def _pause(self, most_s: float = LONG_S) -> str:
        """Sleeps for a random time, biased towards short ones, and returns its description."""
        seconds = self.rng.random() ** 2 * most_s
        idle(seconds)
        return f"for {seconds:.2f} s"

    def _machine(self) -> int:
        return self.rng.randrange(self.grid.nodes)

    def _process(self) -> tuple[int, int]:
        return self._machine(), self.rng.choice((HOME, SECOND))

    # ---- processes ----

    def kill_machine(self) -> str:
        machine = self._machine()
        self.grid.kill_machine(machine)
        how_long = self._pause()
        self.grid.restart_machine(machine)
        return f"{machine} {how_long}"

    def kill_process(self) -> str:
        process = self._process()
        self.grid.kill_process(*process)
        how_long = self._pause()
        self.grid.start_processes(process)
        return f"{process} {how_long}"

    def kill_both_in_turn(self) -> str:
        """Restarts a node's two processes alternately, each as soon as there are two copies again."""
        node, side = self._process()
        for number in range(4):
            self.grid.kill_process(node, side ^ number % 2)
            self.grid.start_processes((node, side ^ number % 2))
            self.grid.wait_for_two_copies()
        return f"{node, side}"

    def kill_all(self) -> str:
        """Kills all processes, and restarts them in random order."""
        processes = self.rng.sample(list(self.grid.processes), len(self.grid.processes))
        for process in processes:
            self.grid.kill_process(*process)
        for process in processes:
            self._pause(0.5)
            self.grid.start_processes(process)
        return str(processes)

    def kill_some(self) -> str:
        """Restarts random processes one after another, without waiting for the grid to recover."""
        processes = [self._process() for _ in range(self.rng.randrange(2, 12))]
        for process in processes:
            self.grid.kill_process(*process)
            self._pause(0.2)
            self.grid.start_processes(process)
            self._pause(2)
        return str(processes)

    def stop_process(self) -> str:
        process = self._process()
        self.grid.kill_process(*process, signal.SIGTERM)
        self.grid.processes[process].wait()
        how_long = self._pause()
        self.grid.start_processes(process)
        return f"{process} {how_long}"

    def _freeze(self, processes: list[tuple[int, int]]) -> str:
        for process in processes:
            self.grid.processes[process].kill(signal.SIGSTOP)
        how_long = self._pause()
        for process in processes:
            self.grid.processes[process].kill(signal.SIGCONT)
        return f"{processes} {how_long}"

    def freeze_process(self) -> str:
        return self._freeze([self._process()])

    def freeze_machine(self) -> str:
        return self._freeze(self.grid.processes_of(self._machine()))

    # ---- networks ----

    def _cut(self, pairs: list[tuple[int, int]]) -> str:
        for pair in pairs:
            self.grid.cut(*pair)
        how_long = self._pause()
        for pair in pairs:
            self.grid.heal(*pair)
        return f"{pairs} {how_long}"

    def cut_off(self) -> str:
        """Isolates a machine from the other machines. Clients can still reach it."""
        machine = self._machine()
        others = [other for other in range(self.grid.nodes) if other != machine]
        return self._cut([(machine, other) for other in others] + [(other, machine) for other in others])

    def _two_machines(self) -> tuple[int, int]:
        one, other = self.rng.sample(range(self.grid.nodes), 2)
        return one, other

    def cut_one_way(self) -> str:
        return self._cut([self._two_machines()])

    def cut_between_two(self) -> str:
        one, other = self._two_machines()
        return self._cut([(one, other), (other, one)])

    def drop_responses(self) -> str:
        """Drops the packets from a machine to its clients. Requests still arrive."""
        machine = self._machine()
        self.grid.network.lose_all(machine, self.grid.network.test_host(machine))
        how_long = self._pause()
        self.grid.network.lose_no_more(machine, self.grid.network.test_host(machine))
        return f"{machine} {how_long}"

    def cut_off_clients(self) -> str:
        """Disconnects a machine from the clients, but not from the other machines."""
        machine = self._machine()
        self.grid.network.leave_test(machine)
        how_long = self._pause()
        self.grid.network.join_test(machine)
        return f"{machine} {how_long}"

    # ---- disks ----

    def fill_disk(self) -> str:
        """Fills the disk of a council member while a node needs a failover."""
        full, node = self._machine(), self._machine()
        self.grid.fill_disk(full)
        self.grid.kill_process(node, HOME)
        self.grid.start_processes((node, HOME))
        how_long = self._pause()
        self.grid.empty_disk(full)
        return f"{full} {how_long}, and {node, HOME} is killed"
