# SPDX-License-Identifier: Apache-2.0
"""What nodes tell of their memory and their work, as values of Python."""
from __future__ import annotations

import dataclasses
import itertools
from typing import Any, NamedTuple

from .status import OperationCount

PAGE_BYTES, CELLS_MAX = 4096, 65536


class MapCell(NamedTuple):
    """A part of the grid. The numbers outlive the servers, as the bytes do."""

    writes: int  #: that touched a page (4096 bytes) of it; one that touched several counts for each
    last_write_s: int  #: the last of them, in seconds since 1970 by the node's clock; 0: never
    pages_written: int  #: that were ever written to
    pages_changed: int  #: that were written to since the snapshot of ``since_round``


class WriteMap(NamedTuple):
    """Which memory was written to."""

    cells: list[MapCell]  #: in the order of addresses
    now_s: int  #: the node's clock


def take_map(message: Any) -> WriteMap:
    """From the message MapResult."""
    return WriteMap(list(map(MapCell, message.writes, message.last_write_s, message.pages_written, message.pages_changed)), message.now_s)


@dataclasses.dataclass(frozen=True)
class Latency:
    """How long requests took: a histogram. Those of several nodes or operations can be added."""

    sum_ns: int = 0  #: of all of them
    buckets: tuple[tuple[int, int], ...] = ()  #: (below_ns, count): so many took less than this, and not less than the bound before it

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
        """Without those of the same histogram as it was earlier. If the server was started anew meanwhile, all came since."""
        counts = dict(self.buckets)
        for below_ns, count in before.buckets:
            counts[below_ns] = counts.get(below_ns, 0) - count
        if any(count < 0 for count in counts.values()):
            return self
        return Latency(self.sum_ns - before.sum_ns, tuple((below_ns, count) for below_ns, count in sorted(counts.items()) if count))

    def percentile(self, percent: float) -> int:
        """Nanoseconds within which so many percent of the requests were done, at most an eighth more than the truth; 0 if there were none."""
        wanted = self.count * (percent / 100) * (1 - 1e-12)
        sums = itertools.accumulate(count for _, count in self.buckets)
        return next((below_ns for (below_ns, _), seen in zip(self.buckets, sums) if seen >= wanted), 0)


@dataclasses.dataclass(frozen=True)
class OperationStats:
    """What a node's server has done since it started."""

    operation: str  #: "read", "write", "add", "cas", "execute" … as in the operation log
    count: OperationCount
    latency: Latency  #: from the receipt of a request until its answer was given to the socket, or, where a worker made it, was ready


def check_stats(message: Any) -> bool:
    """The message StatsResult makes sense."""
    return all(len(one.latency_below_ns) == len(one.latency_count) and list(one.latency_below_ns) == sorted(set(one.latency_below_ns))
               for one in message.operations)


def take_stats(message: Any) -> list[OperationStats]:
    """From the message StatsResult."""
    return [OperationStats(one.operation, OperationCount(one.count.count, one.count.errors, one.count.bytes),
                           Latency(one.latency_sum_ns, tuple(zip(one.latency_below_ns, one.latency_count)))) for one in message.operations]


@dataclasses.dataclass(frozen=True)
class PeerState:
    """How a node reaches another one."""

    node: int
    round_trip_ns: int  #: of connecting; 0: it was not reached
    problem: str  #: why not


@dataclasses.dataclass(frozen=True)
class Diagnosis:
    """What usually goes wrong, as a node sees it."""

    config_hash: int  #: differs where settings do
    time_ns: int  #: the node's clock, nanoseconds since 1970
    shared_memory_bytes: int  #: size of /dev/shm
    shared_memory_free_bytes: int
    huge_pages: str  #: what the kernel gives to shared memory: "never", "advise", "always" …; empty: it does not say
    files_max: int  #: descriptors that the server may have open
    peers: tuple[PeerState, ...]  #: every other node


def take_diagnosis(message: Any) -> Diagnosis:
    """From the message DiagnoseResult."""
    values = {field.name: getattr(message, field.name) for field in dataclasses.fields(Diagnosis)[:-1]}
    return Diagnosis(**values, peers=tuple(PeerState(one.node, one.round_trip_ns, one.problem) for one in message.peers))
