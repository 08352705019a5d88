# SPDX-License-Identifier: Apache-2.0
"""Failures of a grid of machines, drawn by a seed. One at a time, as copies = 2 promises to survive: each ends when all nodes have two copies again. Only
processes that die without their memory may do so together."""
import random
import signal
import time
from collections.abc import Callable

from lib.machines import Machines
from lib.twofold import HOME, SECOND
from lib.waiting import idle

LONG_S = 4  # longer than anybody is waited for


class Faults:
    def __init__(self, grid: Machines, seed: int, clients_too: bool = True) -> None:
        """clients_too: networks are cut between machines and their clients, too."""
        self.grid, self.chance = grid, random.Random(seed)
        self.done: list[str] = []
        self.kinds: list[Callable[[], str]] = [self.kill_machine, self.kill_process, self.kill_both_in_turn, self.kill_all, self.kill_some,
                                               self.end_process, self.freeze_process, self.freeze_machine, self.cut_off, self.cut_one_way, self.cut_between_two]
        if clients_too:
            self.kinds += [self.lose_answers, self.leave_clients]
        if grid.disks:
            self.kinds.append(self.fill_disk)
        self.left: list[Callable[[], str]] = []

    def next(self) -> str:
        """Another one: each kind comes once before one comes again. Returns what it was."""
        if not self.left:
            self.left = self.chance.sample(self.kinds, len(self.kinds))
        self.done.append(f"{time.strftime('%H:%M:%S')} {self.left[-1].__name__}")
        self.done[-1] += " " + self.left.pop()()
        self.grid.wait_for_two_copies()
        return self.done[-1]

    def _pause(self, most_s: float = LONG_S) -> str:
        """Often short."""
        seconds = self.chance.random() ** 2 * most_s
        idle(seconds)
        return f"for {seconds:.2f} s"

    def _machine(self) -> int:
        return self.chance.randrange(self.grid.nodes)

    def _process(self) -> tuple[int, int]:
        return self._machine(), self.chance.choice((HOME, SECOND))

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
        """Restarts right after each other: the other one as soon as there are two copies again."""
        node, side = self._process()
        for number in range(4):
            self.grid.kill_process(node, side ^ number % 2)
            self.grid.start_processes((node, side ^ number % 2))
            self.grid.wait_for_two_copies()
        return f"{node, side}"

    def kill_all(self) -> str:
        """They come back in any order."""
        processes = self.chance.sample(list(self.grid.processes), len(self.grid.processes))
        for process in processes:
            self.grid.kill_process(*process)
        for process in processes:
            self._pause(.5)
            self.grid.start_processes(process)
        return str(processes)

    def kill_some(self) -> str:
        """One after the other, wherever the grid is with the one before."""
        processes = [self._process() for _ in range(self.chance.randrange(2, 12))]
        for process in processes:
            self.grid.kill_process(*process)
            self._pause(.2)
            self.grid.start_processes(process)
            self._pause(2)
        return str(processes)

    def end_process(self) -> str:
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
            self.grid.mend(*pair)
        return f"{pairs} {how_long}"

    def cut_off(self) -> str:
        """From the other machines: clients still reach it."""
        machine = self._machine()
        others = [other for other in range(self.grid.nodes) if other != machine]
        return self._cut([(machine, other) for other in others] + [(other, machine) for other in others])

    def _two(self) -> tuple[int, int]:
        one, other = self.chance.sample(range(self.grid.nodes), 2)
        return one, other

    def cut_one_way(self) -> str:
        return self._cut([self._two()])

    def cut_between_two(self) -> str:
        one, other = self._two()
        return self._cut([(one, other), (other, one)])

    def lose_answers(self) -> str:
        """Clients reach a machine and hear nothing."""
        machine = self._machine()
        self.grid.network.lose_all(machine, self.grid.network.test_host(machine))
        how_long = self._pause()
        self.grid.network.lose_no_more(machine, self.grid.network.test_host(machine))
        return f"{machine} {how_long}"

    def leave_clients(self) -> str:
        """Machines reach each other, but one of them has no clients."""
        machine = self._machine()
        self.grid.network.leave_test(machine)
        how_long = self._pause()
        self.grid.network.join_test(machine)
        return f"{machine} {how_long}"

    # ---- disks ----

    def fill_disk(self) -> str:
        """Of a member of the council, while a node needs another process."""
        full, node = self._machine(), self._machine()
        self.grid.fill_disk(full)
        self.grid.kill_process(node, HOME)
        self.grid.start_processes((node, HOME))
        how_long = self._pause()
        self.grid.empty_disk(full)
        return f"{full} {how_long}, and {node, HOME} is killed"
