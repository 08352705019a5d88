# SPDX-License-Identifier: Apache-2.0
"""The measurements of test/bench/tables. The stores take turns, so that all see the same state of the machine."""

from __future__ import annotations

import argparse
import contextlib
from collections.abc import Callable

import numpy as np

from array_stores import JournaledGrid as DurableGrid
from table_stores import Array, Mcomp, Ray, Redis, Store, start_ray

from lib.grid import Grid, JournaledGrid

BATCH, CALLS, K = 4096, 16, 10
CASES = [(optimizer, width) for width in (16, 128) for optimizer in ("Adagrad", "Adam", "SGD")]
# the least ratio of the cheaper peer's CPU time to mcomp's
GOALS = {"gather": 2.5, "step": 2.0, "fill": 1.0, "top": 1.0}
SPACE_GOAL = 2.0  # the greatest mean of region bytes per row byte, while a table of 1 KiB rows grows
COLUMNS = "mcomp", "Ray", "Redis", "journal", "durable"


class Case:
    """One table in each store."""

    def __init__(self, stack: contextlib.ExitStack, optimizer: str, width: int, options: argparse.Namespace) -> None:
        self.optimizer, self.width, self.rounds, self.misses = optimizer, width, options.rounds, 0
        self.random = np.random.default_rng(1)
        self.ids = self.random.permutation(np.unique(self.random.integers(1 << 63, size=options.rows)))
        self.gradients = self.random.standard_normal((BATCH, width), "f4")
        self.mcomp = Mcomp(stack, optimizer, width, options.rows, Grid)
        self.stores: dict[str, Store] = {"mcomp": self.mcomp, "Ray": Ray(stack, optimizer, width, options.rows)}
        if optimizer != "SGD":
            self.stores["Redis"] = Redis(stack, optimizer, width)
        if not options.no_durable:
            self.stores["journal"] = Mcomp(stack, optimizer, width, options.rows, JournaledGrid)
        if optimizer == "Adagrad" and not options.no_durable:
            self.stores["durable"] = Mcomp(stack, optimizer, width, options.rows, DurableGrid)

    def report(self, work: str, goal: str, seconds: dict[str, float]) -> None:
        ratio = min(seconds[peer] for peer in ("Ray", "Redis") if peer in seconds) / seconds["mcomp"]
        cells = " | ".join(f"{seconds[name] * 1e3:.2f}" if name in seconds else "" for name in COLUMNS)
        self.misses += ratio < GOALS[goal]
        print(f"| {work} | {self.width} | {cells} | {ratio:.1f}{' MISSED' * (ratio < GOALS[goal])} |", flush=True)

    def fill(self) -> None:
        """Steps each row once. mcomp's time includes its growth, also what goes on between its turns."""
        batches = [self.ids[first : first + BATCH] for first in range(0, len(self.ids), BATCH)]
        seconds, space = dict.fromkeys(self.stores, 0.0), []
        starts = {name: store.read_server_seconds() for name, store in self.stores.items()}
        for first in range(0, len(batches), 4):
            for name, store in self.stores.items():
                seconds[name] -= store.read_client_seconds()
                for ids in batches[first : first + 4]:
                    store.step(ids, self.gradients[: len(ids)])
                seconds[name] += store.read_client_seconds()
            if first >= len(batches) // 10:
                space.append(self.mcomp.count_bytes() / min(len(self.ids), (first + 4) * BATCH) / self.mcomp.row_bytes)
        for name, store in self.stores.items():
            seconds[name] = (seconds[name] + store.read_server_seconds() - starts[name]) / len(batches)
        if self.optimizer != "SGD":
            self.report(f"fill, {self.optimizer}", "fill", seconds)
        if self.mcomp.row_bytes == 1024:
            is_missed = bool(np.mean(space) > SPACE_GOAL)
            self.misses += is_missed
            print(
                f"  region bytes per row byte: mean {np.mean(space):.2f}, most {max(space):.2f}{' MISSED' * is_missed}"
            )

    def measure(self, work: str, goal: str, call: Callable[[Store, Array], object], calls: int = CALLS) -> None:
        seconds: dict[str, list[float]] = {name: [] for name in self.stores}
        for _ in range(self.rounds + 1):
            for name, store in self.stores.items():
                batches = self.random.choice(self.ids, (calls, BATCH))
                start = store.read_client_seconds() + store.read_server_seconds()
                for ids in batches:
                    call(store, ids)
                seconds[name].append((store.read_client_seconds() + store.read_server_seconds() - start) / calls)
        self.report(work, goal, {name: float(np.median(some[1:])) for name, some in seconds.items()})

    def run(self) -> None:
        self.fill()
        if self.optimizer == "Adagrad":
            self.measure("gather", "gather", lambda store, ids: store.gather(ids))
        if self.optimizer != "SGD":
            self.measure(f"step, {self.optimizer}", "step", lambda store, ids: store.step(ids, self.gradients))
        else:
            self.measure("top 10, 1 query", "top", lambda store, _: store.top_k(self.gradients[:1], K), 4)
            self.measure("top 10, 32 queries", "top", lambda store, _: store.top_k(self.gradients[:32], K), 2)


def compare(options: argparse.Namespace) -> bool:
    """Prints milliseconds of CPU time per call. Returns true if all goals are met."""
    misses = 0
    print(f"{options.rows} rows, {BATCH} random ids per call; journal: mcomp with one; durable: with two copies too")
    print(f"| Call | Width | {' | '.join(COLUMNS)} | Cheaper peer / mcomp |")
    with start_ray():
        for optimizer, width in CASES:
            if options.only.search(f"{optimizer} {width}"):
                with contextlib.ExitStack() as stack:
                    case = Case(stack, optimizer, width, options)
                    case.run()
                    misses += case.misses
    return misses == 0
