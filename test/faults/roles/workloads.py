# SPDX-License-Identifier: Apache-2.0
"""Clients that make long changes. Each is the only writer of its data, so its model is exact."""

from __future__ import annotations

import abc
import enum
import threading
from typing import Any

import numpy as np

from lib.python_client import mcomp
from lib.tables import Array, export_sorted
from lib.waiting import PATIENCE_S

ROWS, WORDS = 256, 512  # 1 MiB of int64
ROWS_MIN = 32  # in one change: twice the default of inline_max, so that a worker executes it
TABLE_ROWS, TABLE_WIDTH = 1536, 256
LIGHT_PAUSE_S = 0.5


def describe_difference(actual: Array, expected: Array) -> str:
    if actual.shape != expected.shape:
        return f"the shape is {actual.shape}, not {expected.shape}"
    wrong = np.argwhere(actual != expected)
    first = tuple(wrong[0].tolist())
    return f"{len(wrong)} of {expected.size} elements are wrong: {first} is {actual[first]}, not {expected[first]}"


class Workload(abc.ABC):
    """A client, its data, and the model of that data. Only one thread may use it at a time."""

    model: Array

    def __init__(self, config: str, name: str, seed: int, *, retry_writes: bool = False) -> None:
        self.client = mcomp.Grid(config, timeout=PATIENCE_S, retry_writes=retry_writes)
        self.name, self.rng = name, np.random.default_rng([seed, *name.encode()])
        self.changes = self.unknown_outcomes = 0

    @abc.abstractmethod
    def change(self) -> None:
        """Makes one random change, in the grid and in the model."""

    @abc.abstractmethod
    def read(self) -> Array: ...

    def verify(self) -> None:
        if not np.array_equal(actual := self.read(), self.model):
            raise AssertionError(f"{self.name}: {describe_difference(actual, self.model)}")

    def create_region(self, name: str, node: int) -> mcomp.Region:
        return self.client.create_region(name, shape=(ROWS, WORDS), dtype="i8", node=node)

    def draw_range(self) -> slice:
        count = int(self.rng.integers(ROWS_MIN, ROWS, endpoint=True))
        first = int(self.rng.integers(ROWS - count, endpoint=True))
        return slice(first, first + count)

    def draw_values(self, rows: slice) -> Array:
        """Returns consecutive numbers from a random start, so that no element gets a value that it has had before."""
        start = self.rng.integers(1 << 60)
        return np.arange(start, start + (rows.stop - rows.start) * WORDS).reshape(-1, WORDS)


class Writes(Workload):
    """Plain writes. Without `retry_writes`, a kill leaves their outcome unknown: they must be whole or absent."""

    def __init__(self, config: str, node: int, seed: int, *, retry_writes: bool) -> None:
        super().__init__(config, f"writes-{node}", seed, retry_writes=retry_writes)
        self.region, self.model = self.create_region(self.name, node), np.zeros((ROWS, WORDS), "i8")
        self.may_fail = not retry_writes

    def change(self) -> None:
        values = self.draw_values(rows := self.draw_range())
        try:
            self.client.write(self.region.address(rows.start * WORDS * 8), values.tobytes())
        except mcomp.Unavailable as error:
            if not (self.may_fail and error.unknown):
                raise
            self.unknown_outcomes += 1
            if np.array_equal(self.read()[rows], values):
                self.model[rows] = values
            self.verify()
        else:
            self.model[rows] = values

    def read(self) -> Array:
        return np.frombuffer(self.region.read(), "i8").reshape(ROWS, WORDS)


class Arithmetic(Workload):
    """`+=` and `add_at()`, which must count exactly once."""

    def __init__(self, config: str, node: int, seed: int) -> None:
        super().__init__(config, f"arithmetic-{node}", seed)
        self.array, self.model = self.create_region(self.name, node).array(), np.zeros((ROWS, WORDS), "i8")

    def change(self) -> None:
        rows, number = self.draw_range(), int(self.rng.integers(1, 1000))
        if self.rng.random() < 0.5:
            self.array[rows] += number
            self.model[rows] += number
        else:
            scattered, values = self.rng.permutation(ROWS)[rows], self.draw_values(rows)
            self.array.add_at(scattered, values)
            self.model[scattered] += values

    def read(self) -> Array:
        return np.asarray(self.array.read())


class Transactions(Workload):
    """Long transactions on one node or two. Each writes a range, and counts itself in a word after the last row."""

    def __init__(self, config: str, nodes: tuple[int, int], seed: int) -> None:
        super().__init__(config, f"transactions-{nodes[0]}", seed)
        self.regions = [
            self.client.create_region(f"{self.name}-on-{node}", (ROWS + 1) * WORDS * 8, node=node) for node in nodes
        ]
        self.model = np.zeros((len(nodes), ROWS + 1, WORDS), "i8")

    def change(self) -> None:
        txn = self.client.transaction()
        for region, model in list(zip(self.regions, self.model, strict=True))[: self.rng.choice([1, 1, 2])]:
            values = self.draw_values(rows := self.draw_range())
            txn.write(region.address(rows.start * WORDS * 8), values.tobytes()).add(region.address(ROWS * WORDS * 8), 1)
            model[rows] = values
            model[ROWS, 0] += 1
        txn.commit()

    def read(self) -> Array:
        return np.frombuffer(b"".join(region.read() for region in self.regions), "i8").reshape(self.model.shape)


class TableSteps(Workload):
    """Optimizer steps on a table that spans all nodes. The gradients are small integers, so float32 is exact."""

    def __init__(self, config: str, seed: int) -> None:
        super().__init__(config, "table", seed)
        self.table: Any = self.client.table(self.name, TABLE_WIDTH, optimizer=mcomp.SGD(1), scale=0)
        self.model = np.zeros((TABLE_ROWS, TABLE_WIDTH), "f4")
        self.table.put(np.arange(TABLE_ROWS), self.model)

    def change(self) -> None:
        ids = self.rng.permutation(TABLE_ROWS)[: self.rng.integers(1, TABLE_ROWS)]
        gradients = np.zeros_like(self.model)
        gradients[ids] = self.rng.choice([-3, -2, -1, 1, 2, 3], (len(ids), 1))
        try:
            self.table.step(ids, gradients[ids])
        except mcomp.Unavailable as error:  # Each row whose outcome is unknown must be whole or unchanged.
            self.unknown_outcomes += 1
            is_unchanged = (self.read() == self.model).all(axis=1)
            gradients[error.not_done_ids] = 0
            gradients[error.unknown_ids[is_unchanged[error.unknown_ids]]] = 0
            self.model -= gradients
            self.verify()
        else:
            self.model -= gradients

    def read(self) -> Array:
        ids, rows = export_sorted(self.table)
        np.testing.assert_array_equal(ids, np.arange(TABLE_ROWS))
        return rows


class Pace(enum.Enum):
    IDLE = "no new calls"
    LIGHT = "a few changes per second, each after a verification, since it could overwrite wrong data"
    HEAVY = "one change after the other"
    STOPPED = "the threads exit"


class Load:
    """Runs all kinds of workloads on each node, each in its own thread."""

    def __init__(self, config: str, nodes: int, seed: int) -> None:
        self.workloads: list[Workload] = [TableSteps(config, seed)]
        for node in range(nodes):
            self.workloads += [
                Writes(config, node, seed, retry_writes=(node + seed) % 2 == 1),
                Arithmetic(config, node, seed),
                Transactions(config, (node, (node + 1) % nodes), seed),
            ]
        self._changed = threading.Condition()  # protects the following fields
        self._pace, self._busy_threads = Pace.IDLE, 0
        self._errors: list[Exception] = []
        for workload in self.workloads:
            threading.Thread(target=self._run, args=(workload,), daemon=True).start()

    def close(self) -> None:
        self.set_pace(Pace.STOPPED)
        for workload in self.workloads:
            workload.client.close()

    def set_pace(self, pace: Pace) -> None:
        """Does not wait for the calls in flight."""
        with self._changed:
            self._pace = pace
            self._changed.notify_all()

    def run_heavily(self) -> None:
        """Switches to the heavy pace, and returns when each workload has completed a change."""
        with self._changed:
            before = [workload.changes for workload in self.workloads]
            self.set_pace(Pace.HEAVY)
            self._changed.wait_for(
                lambda: self._errors or all(one.changes > old for one, old in zip(self.workloads, before, strict=True))
            )
            self._raise_error()

    def verify(self) -> None:
        """Pauses the load, and compares all data with the models."""
        with self._changed:
            self.set_pace(Pace.IDLE)
            self._changed.wait_for(lambda: self._errors or not self._busy_threads)
            self._raise_error()
        for workload in self.workloads:
            workload.verify()

    def _raise_error(self) -> None:
        if self._errors:
            raise self._errors[0]

    def _wait_for_turn(self, workload: Workload) -> Pace:
        with self._changed:
            self._changed.wait_for(lambda: self._pace is not Pace.LIGHT, workload.rng.random() * LIGHT_PAUSE_S)
            self._changed.wait_for(lambda: self._pace is not Pace.IDLE)
            self._busy_threads += 1
            return self._pace

    def _run(self, workload: Workload) -> None:
        while not self._errors and (pace := self._wait_for_turn(workload)) is not Pace.STOPPED:
            try:
                if pace is Pace.LIGHT:
                    workload.verify()
                workload.change()
            except Exception as error:
                self._errors.append(error)
            with self._changed:
                workload.changes += 1
                self._busy_threads -= 1
                self._changed.notify_all()
