# SPDX-License-Identifier: Apache-2.0
"""Grows a grid from 3 to 6 nodes while its dictionaries fill up and its servers are killed. The tests that use it bring
their own clients.

    with open_grid("journal", seed) as grid, Growth(grid, ["history"], rounds=9, seed=seed) as growth:
        while not growth.is_done():
            growth.run_round()
        growth.finish()"""

from __future__ import annotations

import glob
import hashlib
import random
import re
import threading
from collections.abc import Callable, Sequence
from typing import Any

from lib.durable import DurableGrid
from lib.grid import Grid, sanitized
from lib.journaled import Journaled
from lib.python_client import mcomp
from lib.replicated import HOME, SECOND, ReplicatedGrid
from lib.waiting import PATIENCE_S, idle, wait_until

MIB = 1 << 20
SEGMENT_BYTES = 12 * MIB
INITIAL_NODES = 3
FINAL_NODES = 4 if sanitized() else 6  # twelve instrumented servers with TLS overload two cores
VALUE_BYTES, LONG_VALUE_BYTES = 3000, 24000
FILL_KEYS = 660  # 12 MiB, since three of four values are long
KINDS = ("memory", "journal", "copies", "copies-journal")


def kind_of(copies: int, journal: bool) -> str:
    return KINDS[2 * (copies == 2) + journal]


def open_grid(kind: str, seed: int) -> Any:
    """Returns a grid of one of KINDS, which is still to be entered. Only "memory" has snapshot processes."""
    options: dict[str, Any] = {"nodes": INITIAL_NODES, "segment_size": SEGMENT_BYTES, "migration": "full"}
    if kind == "memory":
        return Grid(snapd=True, snapshot="interval = 0 keep = 10000", **options)
    if kind == "copies":
        return ReplicatedGrid(**options)
    return (Journaled if kind == "journal" else DurableGrid)(seed=seed, **options)


def ballast(key: str) -> bytes:
    """Returns the value that belongs to a key. Keys that end in "-long" have values that are stored in pieces."""
    length = LONG_VALUE_BYTES if key.endswith("-long") else VALUE_BYTES
    return (hashlib.sha256(key.encode()).digest() * (length // 32 + 1))[:length]


def filler_key(number: int) -> str:
    return f"ballast-{number}{'-long' if number // 2 % 4 else ''}"


def cutovers(grid: Grid) -> list[str]:
    """Returns the log lines of all cutovers so far."""
    lines: list[str] = []
    for path in sorted(glob.glob(grid.path("*.err"))):
        with open(path, encoding="utf-8", errors="replace") as file:
            lines += [line for line in file if "mod=migration op=cutover" in line]
    return lines


def parts_of(client: Any, name: str) -> list[Any]:
    """Returns the regions of a dictionary."""
    return [region for region in client.regions() if re.fullmatch(rf"dict(-\d+)?/{re.escape(name)}", region.name)]


class Filler(threading.Thread):
    """Puts ballast into dictionaries, up to the number of keys that the test allows."""

    def __init__(self, grid: Grid, names: Sequence[str]) -> None:
        super().__init__(daemon=True)
        self.client = mcomp.Grid(grid.config, timeout=PATIENCE_S)
        self.dicts = [self.client.dict(name) for name in names]
        for one in self.dicts:
            len(one)  # Only its first use creates a dictionary.
        self.allowed = self.stored = 0
        self.stopping = False
        self.error: BaseException | None = None
        self.changed = threading.Condition()

    def allow(self, keys: int) -> None:
        with self.changed:
            self.allowed = keys
            self.changed.notify()

    def stop(self) -> None:
        with self.changed:
            self.stopping = True
            self.changed.notify()

    def has_caught_up(self) -> bool:
        if self.error:
            raise AssertionError(f"a put has failed after {self.stored} keys") from self.error
        return self.stored >= self.allowed

    def _put(self, number: int) -> bool:
        key = filler_key(number)
        try:
            self.dicts[number % len(self.dicts)][key] = ballast(key)
            return True
        except mcomp.Error as error:  # A part cannot grow while a node that the migration needs is down.
            if error.status.name not in ("UNAVAILABLE", "RESOURCE_EXHAUSTED"):
                raise
            print(f"filler: {error}", flush=True)
            idle(0.2)
            return self.stopping

    def run(self) -> None:
        try:
            while True:
                with self.changed:
                    self.changed.wait_for(lambda: self.stopping or self.stored < self.allowed)
                    if self.stopping:
                        return
                wait_until(lambda: self._put(self.stored), what="space for a key")
                self.stored += 1
        except BaseException as error:  # pylint: disable=broad-exception-caught
            self.error = error

    def verify(self) -> None:
        """Checks that a scan yields each key once, with its value."""
        found = [(key, value) for one in self.dicts for key, value in one.items() if key.startswith("ballast-")]
        expected = [filler_key(number) for number in range(self.stored)]
        if sorted(key for key, _ in found) != sorted(expected) or any(value != ballast(key) for key, value in found):
            raise AssertionError(
                f"a scan yields {len(found)} keys, {len(dict(found))} of them distinct, or a wrong value; {self.stored} were stored"
            )


class Growth:
    """Each round adds ballast to the dictionaries, and has a fault at a random instant. Three of the rounds also add a
    node."""

    def __init__(self, grid: Any, names: Sequence[str], rounds: int, seed: int) -> None:
        self.grid, self.names, self.rng = grid, names, random.Random(seed)
        self.rounds, self.round = max(rounds, FINAL_NODES - INITIAL_NODES + 1), 0
        self.kills = 0
        self.filler = Filler(grid, names)

    def __enter__(self) -> Growth:
        self.filler.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.filler.stop()
        self.filler.client.close()

    def is_done(self) -> bool:
        return self.round >= self.rounds

    def run_round(self, around: Callable[[Callable[[], None]], None] = lambda fault: fault()) -> None:
        """around(fault) must call fault(). It may do more at the same time, such as take a snapshot."""
        self.round += 1
        joins = self.grid.nodes < min(
            FINAL_NODES, INITIAL_NODES + self.round * (FINAL_NODES - INITIAL_NODES + 1) // self.rounds
        )
        if joins:
            self.grid.start_added(self.grid.list_node())
        self.filler.allow(FILL_KEYS * self.round // self.rounds)
        around(self._fault)
        if joins:
            self.grid.wait_until_joined(self.grid.nodes - 1)
        wait_until(self.filler.has_caught_up, what="the ballast")

    def _wait_for_an_instant(self) -> None:
        """Waits for a random time, or preferably until a migration runs."""
        for _ in range(self.rng.randrange(60)):
            if self._is_migrating():
                idle(self.rng.random() ** 2 / 50)
                return
            idle(0.005)

    def _is_migrating(self) -> bool:
        return any(region.name.startswith("migration/") for region in self.filler.client.regions())

    def _fault(self) -> None:
        self._wait_for_an_instant()
        self.kills += 1
        node, loses_memory = self.rng.randrange(self.grid.nodes), self.rng.random() < 0.5
        pause_s = self.rng.random() ** 3 / 2
        if isinstance(self.grid, ReplicatedGrid):
            self._fail_one_of_two_copies(node, loses_memory, pause_s)
        elif isinstance(self.grid, Journaled) and loses_memory:
            nodes = self.rng.sample(range(self.grid.nodes), self.rng.randrange(1, self.grid.nodes + 1))
            self.grid.cut_power(*nodes)
            idle(pause_s)
            self.grid.start(*nodes)
        else:
            self.grid.kill(node)
            idle(pause_s)
            self.grid.restart(node)

    def _fail_one_of_two_copies(self, node: int, loses_memory: bool, pause_s: float) -> None:
        machines = range(self.grid.nodes) if isinstance(self.grid, DurableGrid) and self.rng.random() < 0.3 else [node]
        processes = [process for machine in machines for process in self.grid.processes_of(machine)]
        if loses_memory:
            self.grid.cut_power(*machines)
        else:
            processes = [(node, self.rng.choice((HOME, SECOND)))]
            self.grid.kill_process(*processes[0])
        idle(pause_s)
        self.grid.start_processes(*processes)
        self.grid.wait_for_two_copies()

    def nodes_with_parts(self) -> set[int]:
        return {part.address // SEGMENT_BYTES for name in self.names for part in parts_of(self.filler.client, name)}

    def finish(self) -> str:
        """Waits until each added node has a part, and checks the ballast. Returns a summary."""
        wait_until(
            lambda: self.nodes_with_parts() >= set(range(INITIAL_NODES, FINAL_NODES)), what="a part on each added node"
        )
        self.filler.verify()
        splits = sum("was split" in line for line in cutovers(self.grid))
        if not splits:
            raise AssertionError("no part was split")
        return f"nodes={self.grid.nodes} server_kills={self.kills} cutovers={len(cutovers(self.grid))} splits={splits} ballast={self.filler.stored}"
