# SPDX-License-Identifier: Apache-2.0
"""The stores that test/bench/tables compares. Each holds one table, and knows the processes that serve it."""

from __future__ import annotations

import contextlib
import os
import tempfile
import time
from collections.abc import Iterator
from typing import Any

import mcomp
import numpy as np
import pandas
import redis
import scipy.sparse
from pandas._libs.hashtable import Int64HashTable

import measure
from array_stores import import_ray
from lib.grid import Grid

Array = np.ndarray[Any, Any]
SHARDS, LR, SCALE, MIB = 3, 0.01, 0.05, 1 << 20
SEARCH_BLOCK_ROWS = 32768


def list_widths(optimizer: str, width: int) -> list[int]:
    """Returns the widths of the weights and of each kind of state."""
    return {"SGD": [width], "Adagrad": [width, width], "Adam": [width, width, width, 1]}[optimizer]


def draw_weights(rows: int, width: int) -> Array:
    return (np.random.default_rng().random((rows, width), "f4") - 0.5) * (2 * SCALE)


def sum_repeats(ids: Array, gradients: Array) -> tuple[Array, Array]:
    codes, distinct = pandas.factorize(ids)
    if len(distinct) < len(ids):
        matrix = np.ones(len(ids), "f4"), codes, np.arange(len(ids) + 1)
        gradients = scipy.sparse.csc_array(matrix, (len(distinct), len(ids))) @ gradients
    return distinct, gradients


def optimize(weights: Array, state: list[Array], gradients: Array) -> None:
    """Applies SGD, Adagrad or Adam in place, with one temporary array."""
    scratch = gradients * (gradients if state else LR)
    if len(state) == 1:
        state[0] += scratch
        np.sqrt(state[0], scratch)
        scratch += 1e-10
        np.divide(gradients, scratch, scratch)
        scratch *= LR
    elif state:
        means, squares, counts = state
        counts += 1
        squares *= 0.999
        scratch *= 0.001
        squares += scratch
        means *= 0.9
        means += np.multiply(gradients, 0.1, scratch)
        np.sqrt(squares, scratch)
        scratch += 1e-8
        np.divide(means, scratch, scratch)
        scratch *= LR * np.sqrt(1 - 0.999**counts) / (1 - 0.9**counts)
    weights -= scratch


class Store:
    pids: list[int]

    def read_client_seconds(self) -> float:
        return time.thread_time()

    def read_server_seconds(self) -> float:
        return sum(time.clock_gettime(~pid << 3 | 2) for pid in self.pids)

    def gather(self, ids: Array) -> Array:
        raise NotImplementedError

    def step(self, ids: Array, gradients: Array) -> None:
        raise NotImplementedError

    def top_k(self, queries: Array, k: int) -> Array:
        raise NotImplementedError


class Mcomp(Store):
    """A table that starts empty and without a size."""

    def __init__(self, stack: contextlib.ExitStack, optimizer: str, width: int, rows: int, kind: type[Grid]) -> None:
        self.row_bytes = 4 * sum(list_widths(optimizer, width))
        size = f"{64 + rows * (self.row_bytes + 64) // MIB}MiB"
        real = stack.enter_context(kind(nodes=SHARDS, segment_size=size))
        self.pids = [daemon.pid for daemon in real.past]
        self.grid = stack.enter_context(mcomp.Grid(real.config, timeout=60))
        self.table = self.grid.table("t", width, optimizer=getattr(mcomp, optimizer)(LR), scale=SCALE)

    def count_bytes(self) -> int:
        return sum(region.length for region in self.grid.regions())

    def gather(self, ids: Array) -> Array:
        return self.table[ids]

    def step(self, ids: Array, gradients: Array) -> None:
        self.table.step(ids, gradients)

    def top_k(self, queries: Array, k: int) -> Array:
        return self.table.top_k(queries, k)[0]


class Shard:
    """A Ray actor: pandas' hash table, and arrays that are allocated and touched in advance, so they never grow."""

    def __init__(self, capacity: int, widths: list[int]) -> None:
        self.index, self.count = Int64HashTable(capacity), 0
        self.arrays = [np.full((capacity, width), 0, "f4") for width in widths]
        self.rows = [array.view(f"V{array[0].nbytes}").ravel() for array in self.arrays]
        self.ids = np.zeros(capacity, "i8")

    def get_pid(self) -> int:
        return os.getpid()

    def find(self, ids: Array) -> Array:
        rows: Array = self.index.lookup(ids)
        if (missing := rows < 0).any():
            new, first = np.unique(ids[missing]), self.count
            self.count += len(new)
            self.index.map_keys_to_values(new, np.arange(first, self.count))
            self.ids[first : self.count] = new
            self.arrays[0][first : self.count] = draw_weights(len(new), self.arrays[0].shape[1])
            rows = self.index.lookup(ids)
        return rows

    def gather(self, ids: Array) -> Array:
        return self.arrays[0].take(self.find(ids.view("i8").copy()), 0)

    def step(self, ids: Array, gradients: Array) -> None:
        ids, gradients = sum_repeats(ids.view("i8"), gradients.view("f4"))  # unpickled dtypes slow NumPy down
        rows = self.find(ids)
        taken = [array.take(rows, 0) for array in self.arrays]
        optimize(taken[0], taken[1:], gradients)
        for array, new in zip(self.rows, taken):
            array.put(rows, new.view(array.dtype))

    def top_k(self, queries: Array, k: int) -> tuple[Array, Array]:
        ids, scores, floor = [], [], None
        for first in range(0, self.count, SEARCH_BLOCK_ROWS):
            block = queries @ self.arrays[0][first : min(first + SEARCH_BLOCK_ROWS, self.count)].T
            floor = np.partition(block, -k, 1)[:, -k, None] if floor is None else floor
            columns = np.flatnonzero((block >= floor).any(0))
            ids.append(self.ids[first + columns])
            scores.append(block[:, columns])
        all_scores = np.hstack(scores)
        best = np.argpartition(all_scores, -k, 1)[:, -k:]
        return np.concatenate(ids)[best], np.take_along_axis(all_scores, best, 1)


@contextlib.contextmanager
def start_ray() -> Iterator[None]:
    """Starts Ray with the settings that cost it the least CPU time here."""
    ray = import_ray()
    with tempfile.TemporaryDirectory(prefix="ray-") as os.environ["HOME"]:  # Ray stores a token there
        ray.init(
            "local",
            num_cpus=SHARDS,
            include_dashboard=False,
            object_store_memory=256 * MIB,
            logging_level="error",
            log_to_driver=False,
            _temp_dir=os.environ["HOME"],
            _system_config={"max_direct_call_object_size": 4 * MIB, "task_events_report_interval_ms": 0},
        )
        try:
            yield
        finally:
            ray.shutdown()


class Ray(Store):
    """Counts the client with its threads, and the actors, but not Ray's daemons."""

    def __init__(self, stack: contextlib.ExitStack, optimizer: str, width: int, rows: int) -> None:
        self.ray, self.width = import_ray(), width
        actor = self.ray.remote(Shard).options(enable_task_events=False)
        self.shards = [actor.remote(rows // SHARDS + 20000, list_widths(optimizer, width)) for _ in range(SHARDS)]
        self.pids = self.ray.get([shard.get_pid.remote() for shard in self.shards])
        for shard in self.shards:
            stack.callback(self.ray.kill, shard)

    def read_client_seconds(self) -> float:
        return time.process_time()

    def split(self, ids: Array) -> list[tuple[Any, Array]]:
        owners = ids % SHARDS
        return [(shard, np.flatnonzero(owners == number)) for number, shard in enumerate(self.shards)]

    def gather(self, ids: Array) -> Array:
        parts, out = self.split(ids), np.empty(len(ids), f"V{4 * self.width}")
        for (_, at), found in zip(parts, self.ray.get([shard.gather.remote(ids[at]) for shard, at in parts])):
            out.put(at, found.view(out.dtype))
        return out.view("f4").reshape(len(ids), -1)

    def step(self, ids: Array, gradients: Array) -> None:
        self.ray.get([shard.step.remote(ids[at], gradients.take(at, 0)) for shard, at in self.split(ids)])

    def top_k(self, queries: Array, k: int) -> Array:
        ids, scores = map(np.hstack, zip(*self.ray.get([shard.top_k.remote(queries, k) for shard in self.shards])))
        return np.take_along_axis(ids, np.argsort(-scores, 1)[:, :k], 1)


class Redis(Store):
    """A key for each row with its state. A step is MGET, NumPy and MSET under a lock. It cannot search."""

    def __init__(self, stack: contextlib.ExitStack, optimizer: str, width: int) -> None:
        server = stack.enter_context(measure.Redis(program=measure.find_server("redis")))
        self.client: Any = redis.Redis("127.0.0.1", server.port.number, socket_timeout=60)
        self.pids, self.widths = [server.process.pid], list_widths(optimizer, width)
        self.zeros = bytes(4 * sum(self.widths))

    def read(self, keys: list[bytes]) -> Array:
        values = self.client.mget(keys)
        rows = np.frombuffer(bytearray().join([value or self.zeros for value in values]), "f4").reshape(len(keys), -1)
        if None in values:
            missing = np.array([value is None for value in values])
            rows[missing, : self.widths[0]] = draw_weights(missing.sum(), self.widths[0])
        return rows

    def gather(self, ids: Array) -> Array:
        distinct, inverse = np.unique(ids, return_inverse=True)
        return self.read(distinct.view("V8").tolist())[inverse, : self.widths[0]]

    def step(self, ids: Array, gradients: Array) -> None:
        ids, gradients = sum_repeats(ids, gradients)
        keys = ids.view("V8").tolist()
        with self.client.lock("lock"):
            rows = self.read(keys)
            weights, *state = np.split(rows, np.cumsum(self.widths)[:-1], 1)
            optimize(weights, state, gradients)
            self.client.mset(dict(zip(keys, rows.view(f"V{rows[0].nbytes}").ravel().tolist())))
