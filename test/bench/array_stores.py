# SPDX-License-Identifier: Apache-2.0
"""The stores that test/bench/arrays compares. Each has the TABLES, and a method for each kind of work that it supports.

A store's serve() starts its servers and fills the tables with ones. It returns the argument with which other processes
construct a client."""

from __future__ import annotations

import contextlib
import fcntl
import os
import socket
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import mcomp
import numpy as np
import redis

import measure
from lib import grid as grids
from lib.grid import Grid
from lib.replicated import ReplicatedGrid

Array = np.ndarray[Any, Any]
ROWS = 1_000_000
TABLES = {"wide": np.dtype(("f4", 128)), "narrow": np.dtype(("f4", 16)), "counters": np.dtype("i8")}  # type of a row
MIB_ROWS = (1 << 20) // TABLES["wide"].itemsize
SHARDS, SHARD_MIB = 3, 192  # each node and each Ray actor has up to this much of the wide table
SHARD_ROWS = SHARD_MIB * MIB_ROWS
DISK = "/var/tmp"  # /tmp may be in memory


def create_ones(table: str, rows: int) -> Array:
    return np.ones((rows, *TABLES[table].shape), TABLES[table].base)


def add_rows(table: Array, rows: Array, values: Array) -> None:
    """Like numpy.add.at(table, rows, values), but three times as fast, because it indexes single elements. view()
    replaces unpickled dtypes, with which NumPy would take a path that is ten times as slow."""
    width, rows = table[0].size, rows.view("i8")
    elements = rows if width == 1 else (rows[:, None] * width + np.arange(width)).ravel()
    np.add.at(table.reshape(-1), elements, values.ravel().view(table.dtype))


class Store:
    """The base of the clients. Slices, increments, sums and loads from checkpoints use the wide table."""

    @classmethod
    def serve(cls, stack: contextlib.ExitStack) -> str:
        raise NotImplementedError

    def __init__(self, address: str) -> None:
        raise NotImplementedError

    def gather(self, table: str, rows: Array) -> Any:
        raise NotImplementedError

    def save(self, path: str) -> None:
        """Stores a checkpoint of all tables, which load() finds by this prefix of file names."""
        raise NotImplementedError


class LocalTables:
    """Tables in the memory of this process. One Ray actor is an instance of this class."""

    def __init__(self, rows: int) -> None:
        self.tables = {table: create_ones(table, rows) for table in TABLES}

    def gather(self, table: str, rows: Array) -> Array:
        return self.tables[table].take(rows, 0)

    def add(self, table: str, rows: Array, values: Array) -> None:
        add_rows(self.tables[table], rows, values)

    def get_slice(self, first: int, count: int) -> Array:
        return self.tables["wide"][first : first + count]

    def write(self, first: int, values: Array) -> None:
        self.get_slice(first, len(values))[:] = values

    def increment(self, row: Array) -> None:
        self.tables["wide"] += row

    def sum(self) -> Any:
        return self.tables["wide"].sum()

    def save(self, path: str) -> None:
        np.savez(path, **self.tables)


class SharedMemory(LocalTables, Store):
    """Files in /dev/shm that all clients map. Adds take one lock."""

    @classmethod
    def serve(cls, stack: contextlib.ExitStack) -> str:
        directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="array-bench-", dir="/dev/shm"))
        for table in TABLES:
            np.save(f"{directory}/{table}.npy", create_ones(table, ROWS))
        return directory

    def __init__(self, directory: str) -> None:
        self.tables = {table: np.asarray(np.load(f"{directory}/{table}.npy", "r+")) for table in TABLES}
        self.lock = os.open(directory, os.O_RDONLY)
        self.sum()  # maps all pages, so that no measurement includes their faults

    def add(self, table: str, rows: Array, values: Array) -> None:
        fcntl.flock(self.lock, fcntl.LOCK_EX)
        super().add(table, rows, values)
        fcntl.flock(self.lock, fcntl.LOCK_UN)

    def read(self, first: int, out: Array) -> None:
        out[:] = self.get_slice(first, len(out))

    def load(self, path: str) -> Any:
        return np.load(f"{path}.npz")["wide"]


class Mcomp(Store):
    """A grid with one copy, no journal and no periodic snapshots. Clients read directly, and use Unix sockets."""

    GRID_OPTIONS = {
        "nodes": SHARDS,
        "segment_size": f"{SHARD_MIB}MiB",
        "snapd": True,
    }
    IS_LOCAL = "yes"

    @classmethod
    def create_grid(cls) -> Grid:
        return Grid(**cls.GRID_OPTIONS)

    @classmethod
    def serve(cls, stack: contextlib.ExitStack) -> str:
        config: str = stack.enter_context(cls.create_grid()).config
        with mcomp.Grid(config, timeout=60) as grid:
            for table, row in TABLES.items():
                grid.create_region(table, shape=(ROWS, *row.shape), dtype=row.base).array()[:] = 1
        return config

    def __init__(self, config: str) -> None:
        os.environ["MCOMP_LOCAL"] = self.IS_LOCAL
        self.grid = mcomp.Grid(config, timeout=60)
        self.tables = {table: self.grid.region(table).array() for table in TABLES}

    def gather(self, table: str, rows: Array) -> Any:
        return self.tables[table][rows]

    def add(self, table: str, rows: Array, values: Array) -> None:
        self.tables[table].add_at(rows, values)

    def read(self, first: int, out: Array) -> None:
        self.tables["wide"][first : first + len(out)].read(out=out)

    def write(self, first: int, values: Array) -> None:
        self.tables["wide"][first : first + len(values)] = values

    def increment(self, row: Array) -> None:
        self.tables["wide"] += row

    def sum(self) -> Any:
        return self.tables["wide"].sum()

    def save(self, path: str) -> None:
        Path(path).write_text(self.grid.take_snapshot().name, encoding="utf-8")

    def load(self, path: str) -> Any:
        return self.grid.snapshot_array(Path(path).read_text(encoding="utf-8"), "wide").read()


class McompOverTcp(Mcomp):
    IS_LOCAL = "no"


class JournaledMcomp(Mcomp):
    """A grid with one copy and a journal, as from `mcomp init`."""

    @classmethod
    def create_grid(cls) -> Grid:
        return grids.JournaledGrid(**cls.GRID_OPTIONS)


class JournaledGrid(ReplicatedGrid):
    def config_text(self, name: str | None, segment_size: str | None, **options: str) -> str:
        journal = 'journal = "always"\njournal_directory = "journal"\n'
        return super().config_text(name, segment_size, **options) + journal


class DurableMcomp(Mcomp):
    """The same with two copies and a journal."""

    @classmethod
    def create_grid(cls) -> Grid:
        return JournaledGrid(**cls.GRID_OPTIONS)


def import_ray() -> Any:
    """Returns the module, or exits if this process can reach a network."""
    devices = [name for _, name in socket.if_nameindex()]
    if devices != ["lo"]:
        sys.exit(f"Ray may only run in a network namespace that has nothing but lo; this one has {', '.join(devices)}")
    os.environ.update(RAY_USAGE_STATS_ENABLED="0", RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER="0")  # the latter selects lo
    import ray

    return ray


class Ray(Store):
    """A parameter server of three actors. A slice must be in one of them."""

    @classmethod
    def serve(cls, stack: contextlib.ExitStack) -> str:
        ray = import_ray()
        directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="ray-"))
        os.environ["HOME"] = directory  # Ray stores a token there
        context = ray.init(
            "local",
            num_cpus=SHARDS,
            namespace="bench",
            include_dashboard=False,
            object_store_memory=1 << 30,
            logging_level="error",
            _temp_dir=directory,
        )
        stack.callback(ray.shutdown)
        for shard in range(SHARDS):
            actor = ray.remote(LocalTables).options(name=f"shard{shard}", lifetime="detached")
            ray.get(actor.remote(min(SHARD_ROWS, ROWS - shard * SHARD_ROWS)).sum.remote())
        return str(context.address_info["address"])

    def __init__(self, address: str) -> None:
        self.ray = import_ray()
        self.ray.init(address, namespace="bench", ignore_reinit_error=True, logging_level="error", log_to_driver=False)
        self.actors = [self.ray.get_actor(f"shard{shard}") for shard in range(SHARDS)]

    def split(self, rows: Array) -> Iterator[tuple[Any, Array, Array]]:
        """Yields each actor, the positions of its rows in `rows`, and its own numbers for these rows."""
        shards, local_rows = np.divmod(rows, SHARD_ROWS)
        for shard, actor in enumerate(self.actors):
            positions = np.flatnonzero(shards == shard)
            yield actor, positions, local_rows[positions]

    def gather(self, table: str, rows: Array) -> Array:
        out = np.empty(len(rows), TABLES[table])
        calls = [(positions, actor.gather.remote(table, own)) for actor, positions, own in self.split(rows)]
        for positions, call in calls:
            out[positions] = self.ray.get(call)
        return out

    def add(self, table: str, rows: Array, values: Array) -> None:
        self.ray.get([actor.add.remote(table, own, values[positions]) for actor, positions, own in self.split(rows)])

    def read(self, first: int, out: Array) -> Any:
        """Returns Ray's read-only view of its object store, and saves the copy to `out`."""
        return self.ray.get(self.actors[first // SHARD_ROWS].get_slice.remote(first % SHARD_ROWS, len(out)))

    def write(self, first: int, values: Array) -> None:
        self.ray.get(self.actors[first // SHARD_ROWS].write.remote(first % SHARD_ROWS, values))

    def increment(self, row: Array) -> None:
        self.ray.get([actor.increment.remote(row) for actor in self.actors])

    def sum(self) -> Any:
        return sum(self.ray.get([actor.sum.remote() for actor in self.actors]))

    def save(self, path: str) -> None:
        self.ray.get([actor.save.remote(f"{path}{shard}") for shard, actor in enumerate(self.actors)])

    def load(self, path: str) -> Array:
        """Reads the actors' files directly, as if they were on a shared disk."""
        return np.concatenate([np.load(f"{path}{shard}.npz")["wide"] for shard in range(SHARDS)])


class Redis(Store):
    """One server. It has a key for each row, one string with all counters, and for slices a second copy of the wide
    table in values of 1 MiB."""

    @classmethod
    def serve(cls, stack: contextlib.ExitStack) -> str:
        port = str(stack.enter_context(measure.Redis(program=measure.find_server("redis"))).port.number)
        client = cls(port)
        client.server.set("counters", np.ones(ROWS, ">i8").tobytes())
        for table in ("wide", "narrow"):
            for rows in np.split(np.arange(ROWS), 100):
                client.put(table, rows, create_ones(table, len(rows)))
        client.write(0, create_ones("wide", ROWS))
        return port

    def __init__(self, port: str) -> None:
        assert redis.utils.HIREDIS_AVAILABLE
        self.server: Any = redis.Redis("127.0.0.1", int(port), socket_timeout=60)

    def get_keys(self, table: str, rows: Array) -> Any:
        return (rows + ROWS if table == "narrow" else rows).tolist()

    def put(self, table: str, rows: Array, values: Array) -> None:
        strings = values.view(f"V{TABLES[table].itemsize}").ravel().tolist()
        self.server.mset(dict(zip(self.get_keys(table, rows), strings)))

    def gather(self, table: str, rows: Array) -> Array:
        if table == "counters":
            return np.frombuffer(self.server.get(table), ">i8")[rows]
        return np.frombuffer(b"".join(self.server.mget(self.get_keys(table, rows))), TABLES[table])

    def add(self, table: str, rows: Array, values: Array) -> None:
        distinct, positions = np.unique(rows, return_inverse=True)
        sums = np.zeros(len(distinct), TABLES[table])
        add_rows(sums, positions, values)
        if table == "counters":
            pairs = zip((distinct * 64).tolist(), sums.tolist())
            words = [word for bit, amount in pairs for word in (b"INCRBY", b"i64", bit, amount)]
            self.server.execute_command("BITFIELD", table, *words)
            return
        with self.server.lock("lock", sleep=0.002):  # Redis cannot add vectors, and a Lua script is slower than this
            self.put(table, distinct, self.gather(table, distinct) + sums)

    def read(self, first: int, out: Array) -> Array:
        strings = [self.server.get(f"slice{row}") for row in range(first, first + len(out), MIB_ROWS)]
        return np.frombuffer(b"".join(strings), TABLES["wide"])

    def write(self, first: int, values: Array) -> None:
        for row in range(0, len(values), MIB_ROWS):
            self.server.set(f"slice{first + row}", values[row : row + MIB_ROWS].data.cast("B"))


STORES: dict[str, type[Store]] = {
    "mcomp": Mcomp,
    "mcomp, TCP": McompOverTcp,
    "mcomp, journal": JournaledMcomp,
    "mcomp, durable": DurableMcomp,
    "Ray": Ray,
    "Redis": Redis,
    "shared memory": SharedMemory,
}
