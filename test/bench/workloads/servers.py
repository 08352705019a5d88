# SPDX-License-Identifier: Apache-2.0
"""The servers that the workloads run against, each in a plain setup and in a production setup with a
second copy, a journal and TLS."""

from __future__ import annotations

import contextlib
import dataclasses
import json
import os
import subprocess
import tempfile
from collections.abc import Callable, Iterator

from measure import READY_S, Redis, tool
from lib.certificates import Authority
from lib.grid import Grid
from lib.replicated import ReplicatedGrid
from lib.waiting import wait_until
from lib.wire import Connection

SEGMENT_SIZE, CACHE_SIZE = "128MiB", "80MiB"  # The cache holds all keys, so that no server evicts any.
CHECKPOINT_BYTES = 512 << 20  # A journal starts a checkpoint when it holds four times the segment size.
FILLER_BYTES = 1 << 20
Result = dict[str, float]


@dataclasses.dataclass
class Server:
    name: str
    threads: int
    driver: str
    port: int
    pids: list[int]
    environment: dict[str, str]
    # each returns when its background work has ended
    events: dict[str, Callable[[], object]] = dataclasses.field(default_factory=dict)
    # By event: a context that is entered after the warm-up, and left after the measurement.
    preparations: dict[str, Callable[[], contextlib.AbstractContextManager[None]]] = dataclasses.field(
        default_factory=dict
    )

    def measure(
        self, workload: str, connections: int, depth: int, seconds: float, rate: float = 0, event: str = ""
    ) -> Result:
        """Runs load.c, and starts the event when the measurement starts."""
        command = [
            tool("workloads/load"),
            self.driver,
            self.port,
            workload,
            connections,
            depth,
            seconds,
            rate,
            *self.pids,
        ]
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("MCOMP_")}
        with subprocess.Popen(
            list(map(str, command)),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env={**inherited, **self.environment},
        ) as load:
            assert load.stdin
            assert load.stdout
            event = event if load.stdout.readline() else ""  # there is no line if the warm-up has failed
            with self.preparations.get(event, contextlib.nullcontext)():
                load.stdin.close()
                if event:
                    self.events[event]()
                output = load.stdout.read()
        if load.returncode != 0:
            raise RuntimeError(f"the workload {workload} failed on {self.name}")
        return json.loads(output or "{}")


class ProductionGrid(ReplicatedGrid):
    """As from `mcomp init --production`: two copies, a journal in `disk`, and TLS."""

    def __init__(self, disk: str, **options: object) -> None:
        super().__init__(tls=True, **options)
        self.journal_directory = disk

    def config_text(self, name: str | None, segment_size: str | None, **options: str) -> str:
        return (
            super().config_text(name, segment_size, **options)
            + f'journal = "always"\njournal_directory = "{self.journal_directory}"\n'
        )


def get_region(grid: Grid, name: str) -> dict[str, int]:
    return json.loads(grid.mcomp("region", "show", name, "--json").stdout)


class CheckpointTrigger:
    """Checkpoints cannot be requested, so this fills the journal of the cache's node until the next few puts start
    one."""

    def __init__(self, grid: Grid) -> None:
        node = get_region(grid, "dict/cache")["nodes"][0]
        grid.mcomp("region", "create", "filler", FILLER_BYTES, "--node", node)
        self.address = get_region(grid, "filler")["address"]
        self.connection = Connection(grid.port(node), tls=True, environment=grid.become)

    def get_journal_bytes(self) -> int:
        return self.connection.call("status")["node_status"]["journal_used"]

    def wait_for_checkpoint(self) -> None:
        wait_until(
            lambda: self.get_journal_bytes() < CHECKPOINT_BYTES - FILLER_BYTES * 4, READY_S, "the end of a checkpoint"
        )

    @contextlib.contextmanager
    def fill_journal(self) -> Iterator[None]:
        if self.get_journal_bytes() >= CHECKPOINT_BYTES:
            self.wait_for_checkpoint()
        while (missing := (CHECKPOINT_BYTES - self.get_journal_bytes()) // FILLER_BYTES - 2) > 0:
            writes = [
                self.connection.send("write", address=self.address, data=bytes(FILLER_BYTES))
                for _ in range(min(missing, 16))
            ]
            if any(self.connection.receive()["status"] != "OK" for _ in writes):
                raise RuntimeError("a write that should fill the journal has failed")
        yield


class MigrationTrigger:
    """Makes the cache longer while the memory behind it is taken, so that it must move. Only one command runs during
    the measurement, because each takes a CPU for tens of milliseconds."""

    def __init__(self, grid: Grid) -> None:
        self.grid, self.length = grid, 0

    @contextlib.contextmanager
    def block_growth(self) -> Iterator[None]:
        before = get_region(self.grid, "dict/cache")
        self.length = before["length"]
        # it fails if another region is there
        self.grid.mcomp("region", "create", "obstacle", 4096, "--at", before["address"] + self.length, check=False)
        yield
        self.grid.mcomp("region", "drop", "obstacle", check=False)
        if get_region(self.grid, "dict/cache")["address"] == before["address"]:
            raise RuntimeError("the cache has grown without a migration")
        # returns once the old memory is zeroed
        self.grid.mcomp("region", "create", "vacated", 4096, "--at", before["address"])
        self.grid.mcomp("region", "drop", "vacated")

    def grow(self) -> None:
        self.grid.mcomp("region", "grow", "dict/cache", self.length + (1 << 20))


@contextlib.contextmanager
def start_mcomp(threads: int, disk: str | None, cache_size: str = CACHE_SIZE, **settings: object) -> Iterator[Server]:
    """Starts three nodes. With `disk`, this is the production setup. `settings` are those of Grid.
    Each structure is on one node, as the peers have one server."""
    options = {
        "nodes": 3,
        "segment_size": SEGMENT_SIZE,
        "server": f"io_threads = {threads}",
        "snapd": True,
        "migration": "off",
        **settings,
    }
    with contextlib.ExitStack() as stack:
        grid = stack.enter_context(
            ProductionGrid(stack.enter_context(tempfile.TemporaryDirectory(dir=disk)), **options)
            if disk
            else Grid(**options)
        )
        grid.mcomp("dict", "create", "cache", cache_size, "--cache")
        migration = MigrationTrigger(grid)
        server = Server(
            "mcomp",
            threads,
            "mcomp",
            0,
            [daemon.process.pid for daemon in grid.past],
            {"MCOMP_CONFIG": grid.config, "MCOMP_LOCAL": "no", **grid.become},
            {"snapshot": lambda: grid.mcomp("snapshot", "now"), "migration": migration.grow},
            {"migration": migration.block_growth},
        )
        if disk:
            trigger = CheckpointTrigger(grid)
            stack.callback(trigger.connection.close)
            server.preparations["checkpoint"], server.events["checkpoint"] = (
                trigger.fill_journal,
                trigger.wait_for_checkpoint,
            )
        yield server


def get_thread_options(threads: int) -> list[str]:
    return ["--io-threads", str(threads), "--io-threads-do-reads", "yes" if threads > 1 else "no"]


def run_in_background(redis: Redis, command: str) -> None:
    if "started" not in redis.say(command):
        raise RuntimeError(f"{command} did not start")
    wait_until(lambda: "_in_progress:1" not in redis.say("INFO", "persistence"), READY_S, f"the end of {command}")


@contextlib.contextmanager
def start_redis(name: str, program: str, threads: int, disk: str | None, *settings: str) -> Iterator[Server]:
    """Starts Redis or Valkey. With `disk`, it has a replica, both sync each write, and clients wait for the replica."""
    with contextlib.ExitStack() as stack:

        def make_directory() -> str:
            return stack.enter_context(tempfile.TemporaryDirectory(prefix="mcomp-bench-", dir=disk))

        certificate = Authority(make_directory(), "bench").node(0) if disk else None

        def start(*options: str) -> Redis:
            durable = (
                [
                    "--appendonly",
                    "yes",
                    "--appendfsync",
                    "always",
                    "--auto-aof-rewrite-percentage",
                    "0",
                    "--repl-diskless-sync-delay",
                    "0",
                    "--tls-replication",
                    "yes",
                ]
                if disk
                else []
            )
            return stack.enter_context(
                Redis(
                    "--dir",
                    make_directory(),
                    *get_thread_options(threads),
                    *durable,
                    *options,
                    program=program,
                    certificate=certificate,
                )
            )

        primary = start(*settings)
        server = Server(
            name,
            threads,
            "redis",
            primary.port.number,
            [primary.process.pid],
            certificate.environment() if certificate else {},
            {
                "snapshot": lambda: run_in_background(primary, "BGSAVE"),
                "checkpoint": lambda: run_in_background(primary, "BGREWRITEAOF"),
            },
        )
        if disk:
            replica = start("--replicaof", "127.0.0.1", str(primary.port.number))
            wait_until(lambda: "master_link_status:up" in replica.say("INFO", "replication"), READY_S, "the replica")
            server.pids.append(replica.process.pid)
            # WAITAOF would also wait for the replica's disk, but can take a second for that
            server.driver = "redis-wait"
        yield server
