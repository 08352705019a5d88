# SPDX-License-Identifier: Apache-2.0
"""The grids and peers that the programs in clients/ call. Each server has one I/O thread, and direct reads are off.
Servers and clients run until the ExitStack that their store was given is closed."""

from __future__ import annotations

import abc
import contextlib
import functools
import os
import sys
import tempfile
import time
from collections.abc import Sequence

import client_programs
from client_programs import Client, Work, measure_together, run, start_client
from measure import READY_S, TOP, Redis, build_of
from workloads.servers import ProductionGrid, Result, start_redis
from lib.grid import Grid, Port
from lib.waiting import wait_until

PROGRAMS = {
    "C": client_programs.c_client,
    "Python": client_programs.python_client,
    "JavaScript": client_programs.node_client,
    "Go": client_programs.go_client,
}
DISK = "/var/tmp"  # for journals
UNLOCK = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) else return 0 end"
# Returns the number of keys stored. A member of a cluster refuses the keys of the others.
FILL_PEER = """
local value, stored = string.rep('x', ARGV[3]), 0
for i = 0, ARGV[2] - 1 do
    if redis.pcall('SET', ARGV[1]:format(i), value).ok then stored = stored + 1 end
end
return stored
"""
# Runs with the packages of the Python program, which this process may lack.
FILL_GRID = """
import os, sys, mcomp
value = (b"x" if os.environ.get("BENCH_BYTES") else "x") * int(sys.argv[2])
with mcomp.Grid(os.environ["MCOMP_CONFIG"], timeout=60) as grid:
    grid.dict("texts").clear()
    grid.dict("texts").put_many({f"key:{i:012}": value for i in range(int(sys.argv[1]))})
"""


def build_of_checkout(checkout: str | None) -> contextlib.AbstractContextManager[None]:
    """Returns a context in which programs come from the checkout's release build. None means the build under test."""
    return build_of(checkout and os.path.join(checkout, "build", "release"))


@functools.cache
def build_program(language: str, checkout: str | None) -> tuple[list[str], dict[str, str]]:
    """Returns the command and the environment of a language's program, with the mcomp client of this checkout."""
    with build_of_checkout(checkout):
        return PROGRAMS[language](checkout or TOP)


def count_keys(value_bytes: int) -> int:
    return min(100000, (16 << 20) // value_bytes)


class Store(abc.ABC):
    driver: str  # the argument of the client programs
    checkout: str | None = None  # of the client programs, if it is not this one

    def __init__(self, stack: contextlib.ExitStack, pids: list[int], environment: dict[str, str]) -> None:
        self.stack, self.pids, self.environment = stack, pids, environment
        self.clients: dict[tuple[int, str], Client] = {}

    @abc.abstractmethod
    def fill(self, count: int, value_bytes: int) -> None:
        """Replaces the entries that gets and puts use."""

    def get_clients(self, languages: Sequence[str]) -> list[Client]:
        """Returns a process for each item of `languages`, and starts those that are not running yet."""
        for index, language in enumerate(languages):
            if (index, language) not in self.clients:
                program, environment = build_program(language, self.checkout)
                client = start_client(program, self.driver, **environment, **self.environment)
                self.clients[index, language] = self.stack.enter_context(client)
        return [self.clients[key] for key in enumerate(languages)]

    def get_cpu_ns(self) -> int:
        return sum(time.clock_gettime_ns(~pid << 3 | 2) for pid in self.pids)  # as clock_getcpuclockid() does

    def measure(self, languages: Sequence[str], work: Work, seconds: float) -> Result:
        """Runs a process for each item of `languages`, all at once. The result has their total rate, the CPU times,
        and the median latency of one process of each language."""
        clients = self.get_clients(languages)
        cpu_start, start = self.get_cpu_ns(), time.perf_counter()
        results = measure_together(clients, work, seconds)
        elapsed, calls = time.perf_counter() - start, sum(result["calls"] for result in results)
        return {
            # Processes do not start at the same instant, so the sum of their rates would be too high.
            "calls_per_second": calls / elapsed if len(results) > 1 else results[0]["per_second"],
            "server_ns_per_call": (self.get_cpu_ns() - cpu_start) / calls,
            "client_ns_per_call": sum(result["processor_ns"] * result["calls"] for result in results) / calls,
            **{f"{language}_p50_ns": result["p50_ns"] for language, result in zip(languages, results, strict=True)},
        }


class GridStore(Store):
    """A grid. Gets and puts use a dictionary on one node, or with `is_spread` on all. `settings` are those of Grid."""

    driver = "mcomp"

    def __init__(
        self, stack: contextlib.ExitStack, is_production: bool = False, is_spread: bool = False, **settings: object
    ) -> None:
        options = {"nodes": 3, "segment_size": "128MiB", "server": "io_threads = 1", **settings}
        disk = stack.enter_context(tempfile.TemporaryDirectory(dir=DISK)) if is_production else None
        self.grid = grid = stack.enter_context(ProductionGrid(disk, **options) if disk else Grid(**options))
        environment = {"MCOMP_CONFIG": grid.config, "MCOMP_LOCAL": "no", "MCOMP_UNIX": "no", **grid.become}
        super().__init__(stack, [daemon.process.pid for daemon in grid.past], environment)
        grid.mcomp("dict", "create", "texts", "64MiB", *(("--nodes", "all") if is_spread else ()))
        grid.mcomp("dict", "create", "spread", "--nodes", "all")
        grid.mcomp("region", "create", "values", "64000")
        grid.mcomp("region", "create", "numbers", "8000")

    def fill(self, count: int, value_bytes: int) -> None:
        environment = {**build_program("Python", self.checkout)[1], **self.environment}
        run([sys.executable, "-c", FILL_GRID, str(count), str(value_bytes)], **environment)


class PeerStore(Store):
    """Redis or Valkey. `ports` are those of its primaries."""

    driver = "redis"

    def __init__(
        self, stack: contextlib.ExitStack, pids: list[int], ports: list[int], environment: dict[str, str]
    ) -> None:
        super().__init__(stack, pids, {"REDIS_PORT": str(ports[0]), **environment})
        self.ports = ports
        self.environment["REDIS_UNLOCK"] = self.call_primaries("SCRIPT", "LOAD", UNLOCK)[0]
        self.store_values("value:%d", 1000, 64)

    def call_primaries(self, *words: object) -> list[str]:
        command, settings = ["redis-cli", "-e"], self.environment
        if "MCOMP_CERT" in settings:
            command += ["--tls", "--insecure", "--cert", settings["MCOMP_CERT"], "--key", settings["MCOMP_KEY"]]
        return [run([*command, "-p", str(port), *map(str, words)]).strip() for port in self.ports]

    def store_values(self, key_format: str, count: int, value_bytes: int) -> None:
        stored = sum(map(int, self.call_primaries("EVAL", FILL_PEER, 0, key_format, count, value_bytes)))
        if stored != count:
            raise RuntimeError(f"the peer stored {stored} of {count} values")

    def fill(self, count: int, value_bytes: int) -> None:
        self.call_primaries("FLUSHALL", "SYNC")
        self.store_values("value:%d", 1000, 64)
        self.store_values("key:%012d", count, value_bytes)


def start_peer(stack: contextlib.ExitStack, program: str, is_production: bool = False, *settings: str) -> PeerStore:
    server = stack.enter_context(start_redis("the peer", program, 1, DISK if is_production else None, *settings))
    return PeerStore(stack, server.pids, [server.port], server.environment)


def start_cluster(stack: contextlib.ExitStack, program: str) -> PeerStore:
    """Starts a cluster of three primaries, in memory only. Only the Python program can call it."""
    members = []
    for _ in range(3):
        directory = stack.enter_context(tempfile.TemporaryDirectory())
        bus = stack.enter_context(contextlib.closing(Port()))
        options = ("--dir", directory, "--cluster-enabled", "yes", "--cluster-port", str(bus.number))
        members.append(stack.enter_context(Redis(*options, program=program)))
    ports = [member.port.number for member in members]
    run(["redis-cli", "--cluster", "create", *(f"127.0.0.1:{port}" for port in ports), "--cluster-yes"])
    wait_until(lambda: all("cluster_state:ok" in one.say("CLUSTER", "INFO") for one in members), READY_S, "the cluster")
    return PeerStore(stack, [member.process.pid for member in members], ports, {"REDIS_CLUSTER": "1"})
