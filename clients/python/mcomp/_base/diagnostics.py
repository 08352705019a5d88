# SPDX-License-Identifier: Apache-2.0
"""Python types for what nodes report about their memory and their requests: write maps, latency statistics and
diagnoses."""

from __future__ import annotations

import dataclasses
import itertools
from typing import Any, NamedTuple

from .status import OperationCount

PAGE_BYTES, CELLS_MAX = 4096, 65536


class MapCell(NamedTuple):
    """Write statistics for one range of the grid. Like the data, they survive a restart of the server."""

    writes: int  #: number of writes, counted once for each 4096-byte page that they touched
    last_write_s: int  #: Unix time of the last write by the node's clock, or 0 if there was none
    pages_written: int  #: number of pages that were ever written
    pages_changed: int  #: number of pages written since the snapshot of ``since_round``


class WriteMap(NamedTuple):
    """A map of where the grid's memory was written."""

    cells: list[MapCell]  #: sorted by address
    now_s: int  #: current Unix time by the node's clock


def parse_write_map(message: Any) -> WriteMap:
    """Converts a MapResult message."""
    return WriteMap(
        list(map(MapCell, message.writes, message.last_write_s, message.pages_written, message.pages_changed)),
        message.now_s,
    )


@dataclasses.dataclass(frozen=True)
class Latency:
    """A histogram of request latencies. Histograms of several nodes or operations can be combined with ``+``."""

    sum_ns: int = 0  #: sum of all latencies
    # : (below_ns, count) pairs: each counts the latencies from the previous bound up to below_ns
    buckets: tuple[tuple[int, int], ...] = ()

    @property
    def count(self) -> int:
        """Number of requests."""
        return sum(count for _, count in self.buckets)

    def __add__(self, other: Latency) -> Latency:
        counts = dict(self.buckets)
        for below_ns, count in other.buckets:
            counts[below_ns] = counts.get(below_ns, 0) + count
        return Latency(self.sum_ns + other.sum_ns, tuple(sorted(counts.items())))

    def since(self, before: Latency) -> Latency:
        """Returns this histogram minus an earlier sample of it. If the server restarted in between, returns it
        unchanged."""
        counts = dict(self.buckets)
        for below_ns, count in before.buckets:
            counts[below_ns] = counts.get(below_ns, 0) - count
        if any(count < 0 for count in counts.values()):
            return self
        return Latency(
            self.sum_ns - before.sum_ns, tuple((below_ns, count) for below_ns, count in sorted(counts.items()) if count)
        )

    def percentile(self, percent: float) -> int:
        """Returns the latency in nanoseconds at this percentile, or 0 if there were no requests. It overestimates by at
        most one eighth."""
        rank = self.count * (percent / 100) * (1 - 1e-12)
        sums = itertools.accumulate(count for _, count in self.buckets)
        return next((below_ns for (below_ns, _), seen in zip(self.buckets, sums) if seen >= rank), 0)


@dataclasses.dataclass(frozen=True)
class OperationStats:
    """Statistics for one type of operation, since the node's server started."""

    operation: str  #: name as in the operation log: "read", "write", "add", "cas", "execute" …
    count: OperationCount
    # : from receiving a request until the response is written to the socket, or until a worker has prepared it
    latency: Latency


def are_stats_valid(message: Any) -> bool:
    """Returns true if the histograms of a StatsResult message are well-formed."""
    return all(
        len(one.latency_below_ns) == len(one.latency_count)
        and list(one.latency_below_ns) == sorted(set(one.latency_below_ns))
        for one in message.operations
    )


def parse_stats(message: Any) -> list[OperationStats]:
    """Converts a StatsResult message."""
    return [
        OperationStats(
            one.operation,
            OperationCount(one.count.count, one.count.errors, one.count.bytes),
            Latency(one.latency_sum_ns, tuple(zip(one.latency_below_ns, one.latency_count))),
        )
        for one in message.operations
    ]


@dataclasses.dataclass(frozen=True)
class PeerState:
    """The result of one node's attempt to connect to another."""

    node: int
    round_trip_ns: int  #: time to connect, or 0 if the peer was unreachable
    problem: str  #: why the peer was unreachable


@dataclasses.dataclass(frozen=True)
class Diagnosis:
    """A node's report on its environment, which covers the common causes of trouble."""

    config_hash: int  #: hash of the settings; differs between nodes whose settings differ
    time_ns: int  #: the node's clock, in nanoseconds since the Unix epoch
    shared_memory_bytes: int  #: size of /dev/shm
    shared_memory_free_bytes: int
    huge_pages: str  #: the kernel's huge page policy for shared memory: "never", "advise", "always" …; empty if unknown
    files_max: int  #: the server's limit on open file descriptors
    peers: tuple[PeerState, ...]  #: one entry for each other node


def parse_diagnosis(message: Any) -> Diagnosis:
    """Converts a DiagnoseResult message."""
    values = {field.name: getattr(message, field.name) for field in dataclasses.fields(Diagnosis)[:-1]}
    return Diagnosis(
        **values, peers=tuple(PeerState(one.node, one.round_trip_ns, one.problem) for one in message.peers)
    )
