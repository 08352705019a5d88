# SPDX-License-Identifier: Apache-2.0
"""The rows of the published comparison, and their goals. Each group starts its own servers and yields one table. A
group may change the environment or the network namespace, so it needs a process of its own."""

from __future__ import annotations

import contextlib
import dataclasses
import os
import signal
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any

from client_programs import Work
from network import enter_delayed_network, measure_round_trip_ns
from stores import DISK, PROGRAMS, GridStore, Store, build_of_checkout, count_keys, start_cluster, start_peer
from tables import Rounds, Row
from workloads.servers import Result, Server, start_mcomp, start_redis

OURS, LEASED, CLUSTER = "mcomp", "mcomp with leases", "Valkey Cluster"
OF_BASELINE = " of the baseline"  # follows the name of a side
LOSS_MAX = 0.05  # against the baseline
SIZES = {"100 B": 100, "8 KB": 8000}
PROCESSES = 4
ONE_WAY_US = 475  # forwarding takes the rest of half a millisecond
STALL_S = 60  # without a result, after which SIGALRM fails the group
Side = Callable[[float], Result]  # measures for this many seconds


@dataclasses.dataclass
class Bench:
    stack: contextlib.ExitStack
    peers: dict[str, str]  # the paths of Redis and Valkey
    rounds: int
    seconds: float
    baseline: str | None = None  # a built checkout to compare with
    notes: list[str] = dataclasses.field(default_factory=list)  # sentences to print below the table

    def interleave(self, sides: Mapping[str, Side], warm_up: float = 0.15) -> dict[str, Rounds]:
        """Runs each side for `warm_up` times the length of a round, and then measures the sides in turn. Each round starts
        with the next side."""

        def measure(name: str, seconds: float) -> Result:
            signal.alarm(STALL_S + int(seconds))
            return sides[name](seconds)

        names = list(sides)
        for name in names:
            measure(name, self.seconds * warm_up)
        results: dict[str, Rounds] = {name: [] for name in names}
        for _ in range(self.rounds):
            for name in names:
                results[name].append(measure(name, self.seconds))
            names.append(names.pop(0))
        return results

    def compare_calls(self, stores: Mapping[str, Store], languages: Sequence[str], work: Work) -> dict[str, Rounds]:
        sides = {name: partial(store.measure, languages, work) for name, store in stores.items()}
        # V8 compiles a function only after thousands of calls. Four processes on two cores need about 5 s.
        return self.interleave(sides, warm_up=3) if "JavaScript" in languages else self.interleave(sides)

    def create_rows(self, work: str, results: dict[str, Rounds], goal: float | None = None) -> Iterator[Row]:
        """Yields the rows for each grid in `results`. If one has read leases, the goal is for that one."""
        peers = {name: rounds for name, rounds in results.items() if name in self.peers}
        yield Row(work, results[OURS], peers, None if LEASED in results else goal)
        yield from self.compare_with_baseline(work, results)
        if LEASED in results:
            yield Row(f"{work}, with leases", results[LEASED], peers, goal)
            yield from self.compare_with_baseline(f"{work}, with leases", results, LEASED)

    def compare_with_baseline(self, work: str, results: dict[str, Rounds], name: str = OURS) -> Iterator[Row]:
        if self.baseline:
            yield Row(work, results[name], {"baseline": results[name + OF_BASELINE]}, 1 - LOSS_MAX)

    def list_checkouts(self, name: str) -> dict[str, str | None]:
        """Returns the sides that stand for one side of mcomp, with their checkouts. None is this one."""
        return {name: None, name + OF_BASELINE: self.baseline} if self.baseline else {name: None}

    def start_grids(self, stack: contextlib.ExitStack, name: str, **options: Any) -> dict[str, Store]:
        stores: dict[str, Store] = {}
        for side, checkout in self.list_checkouts(name).items():
            with build_of_checkout(checkout):
                stores[side] = GridStore(stack, **options)
            stores[side].checkout = checkout
        return stores

    def start_production(self) -> dict[str, Store]:
        return {
            **self.start_grids(self.stack, OURS, is_production=True),
            **self.start_grids(self.stack, LEASED, is_production=True, read_lease=True),
            **{name: start_peer(self.stack, path, is_production=True) for name, path in self.peers.items()},
        }

    def start_plain(self, is_spread: bool = False, **settings: str) -> dict[str, Store]:
        grids = self.start_grids(self.stack, OURS, is_spread=is_spread, **settings)
        return {**grids, "Redis": start_peer(self.stack, self.peers["Redis"])}


def fill_stores(stores: Mapping[str, Store], value_bytes: int) -> Work:
    """Stores values of this length, and returns the work that gets them."""
    for store in stores.values():
        store.fill(count_keys(value_bytes), value_bytes)
    return Work("get", keys=count_keys(value_bytes), value_bytes=value_bytes)


def measure_production(bench: Bench) -> Iterator[Row]:
    stores = bench.start_production()
    for label, size in SIZES.items():
        get = fill_stores(stores, size)
        for language in PROGRAMS:
            results = bench.compare_calls(stores, [language] * PROCESSES, get)
            yield from bench.create_rows(f"get {label}, {language}", results, 0.85)


def measure_network(bench: Bench) -> Iterator[Row]:
    """One process of each language calls at the same time. They mostly wait, and so hardly compete for the CPUs."""

    def compare(label: str, sides: dict[str, Store], work: Work, goal: float | None = None) -> Iterator[Row]:
        results = bench.compare_calls(sides, list(PROGRAMS), work)
        for language in PROGRAMS:
            for row in bench.create_rows(f"{label}, {language}", results, goal):
                if goal or language == "C":
                    row_goal = 1 + LOSS_MAX if "baseline" in row.peers else row.goal
                    yield dataclasses.replace(row, field=f"{language}_p50_ns", goal=row_goal)

    bench.stack.enter_context(enter_delayed_network(ONE_WAY_US))
    bench.notes.append(f"A bare TCP round trip takes {measure_round_trip_ns() / 1e3:,.0f} µs on this network.")
    stores = bench.start_production()
    get = fill_stores(stores, 100)
    yield from compare("get 100 B", stores, get, 1.15)
    unleased = {name: store for name, store in stores.items() if not name.startswith(LEASED)}
    yield from compare("put 100 B", unleased, get._replace(kind="put"))
    yield from compare("get 8 KB", stores, fill_stores(stores, 8000), 1.15)


def compare_pipelined(
    bench: Bench, fill: str, workload: str, shape: tuple[int, int], disk: str | None = None, **settings: str
) -> dict[str, Rounds]:
    """Runs a workload of load.c on new servers, so that the peers need not evict another row's keys. With `disk`, they
    have the production setup. `settings` are those of Grid."""

    def measure(server: Server, checkout: str | None, kind: str, seconds: float) -> Result:
        with build_of_checkout(checkout):
            return server.measure(kind, *shape, seconds)

    limit = () if disk else ("--maxmemory", "80mb", "--maxmemory-policy", "allkeys-lru")
    with contextlib.ExitStack() as stack:
        servers: dict[str, tuple[Server, str | None]] = {
            name: (stack.enter_context(start_redis(name, path, 1, disk, *limit)), None)
            for name, path in bench.peers.items()
        }
        for name in (OURS, LEASED) if disk else (OURS,):
            for side, checkout in bench.list_checkouts(name).items():
                with build_of_checkout(checkout):
                    grid = start_mcomp(1, disk, "80MiB", read_lease=name == LEASED, **settings)
                    servers[side] = stack.enter_context(grid), checkout
        for server in servers.values():
            measure(*server, fill, bench.seconds / 4)
        return bench.interleave({name: partial(measure, *server, workload) for name, server in servers.items()})


def measure_pipelined(bench: Bench) -> Iterator[Row]:
    yield from bench.create_rows(
        "production cache, 8×64", compare_pipelined(bench, "fill", "cache", (8, 64), DISK), 3.5
    )
    yield from bench.create_rows("plain get 100 B, 8×64", compare_pipelined(bench, "dict-fill", "dict-get", (8, 64)))


def measure_full_cache(bench: Bench) -> Iterator[Row]:
    results = compare_pipelined(bench, "evictions:8000", "evictions:8000", (4, 16))
    yield from bench.create_rows("plain put 8 KB into a full cache, 4×16", results, 0.8)


def measure_near_cache(bench: Bench) -> Iterator[Row]:
    stores, keys = bench.start_plain(), 100
    for store in stores.values():
        store.fill(keys, 100)
    sides = {
        **{name: (stores[name], "cached_gets") for name in bench.list_checkouts(OURS)},
        "mcomp without the cache": (stores[OURS], "gets"),
        "redis-py's cache": (stores["Redis"], "cached_gets"),
    }
    results = bench.interleave(
        {name: partial(store.measure, ["Python"], Work(kind, keys=keys)) for name, (store, kind) in sides.items()}
    )
    for peer, goal in {"mcomp without the cache": 30, "redis-py's cache": 1.5}.items():
        yield Row("cached get", results[OURS], {peer: results[peer]}, goal)
    yield from bench.compare_with_baseline("cached get", results)


def measure_three_nodes(bench: Bench) -> Iterator[Row]:
    os.environ["BENCH_BYTES"] = "1"
    stores, languages = bench.start_plain(is_spread=True), ["Python"] * PROCESSES
    sides = {**stores, CLUSTER: start_cluster(bench.stack, bench.peers["Valkey"])}
    get = fill_stores(sides, 8000)
    for kind in ("get_many", "put_many"):
        results = bench.compare_calls(sides, languages, get._replace(kind=kind, batch=20))
        for peer, goal in {"Redis": 0.8, CLUSTER: 1.2}.items():
            yield Row(f"{kind} 20 × 8 KB", results[OURS], {peer: results[peer]}, goal)
        yield from bench.compare_with_baseline(f"{kind} 20 × 8 KB", results)
    # The cluster has no transactions across nodes.
    yield from bench.create_rows("hot transfer", bench.compare_calls(stores, languages, Work("hot_transfer", keys=7)))


def measure_journal(bench: Bench) -> Iterator[Row]:
    """The rows that a plain grid loses or draws, with the journal of `mcomp init`. The peers keep nothing on disk."""
    directory = bench.stack.enter_context(tempfile.TemporaryDirectory(dir=DISK))
    journal = f'journal = "always"\njournal_directory = "{directory}"'
    results = compare_pipelined(bench, "evictions:8000", "evictions:8000", (4, 16), None, settings=journal)
    yield from bench.create_rows("journal, put 8 KB into a full cache, 4×16", results)
    os.environ["BENCH_BYTES"] = "1"
    stores, languages = bench.start_plain(is_spread=True, settings=journal), ["Python"] * PROCESSES
    works = {
        "journal, put_many 20 × 8 KB": fill_stores(stores, 8000)._replace(kind="put_many", batch=20),
        "journal, hot transfer": Work("hot_transfer", keys=7),
    }
    for label, work in works.items():
        yield from bench.create_rows(label, bench.compare_calls(stores, languages, work))


def measure_plain(bench: Bench) -> Iterator[Row]:
    stores = bench.start_plain()
    get = fill_stores(stores, 100)
    calls = [(f"{kind} 100 B", "JavaScript", get._replace(kind=kind)) for kind in ("get", "put")]
    calls += [("job", language, Work("job", keys=1)) for language in PROGRAMS]
    for label, language, work in calls:
        yield from bench.create_rows(
            f"{label}, {language}", bench.compare_calls(stores, [language] * PROCESSES, work), 1
        )


GROUPS: dict[str, Callable[[Bench], Iterator[Row]]] = {
    "production": measure_production,
    "network": measure_network,
    "near-cache": measure_near_cache,
    "pipelined": measure_pipelined,
    "full-cache": measure_full_cache,
    "three-nodes": measure_three_nodes,
    "journal": measure_journal,
    "plain": measure_plain,
}
