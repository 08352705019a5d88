# SPDX-License-Identifier: Apache-2.0
"""Counts what a grid's servers do."""

from __future__ import annotations

import contextlib
import time
from collections import Counter

from lib.grid import Grid
from lib.wire import Connection


class Meter(contextlib.ExitStack):
    """Stays connected to all nodes, so that a reading adds no connections."""

    def __init__(self, grid: Grid) -> None:
        super().__init__()
        self.grid = grid
        self.nodes = [self.enter_context(Connection(grid.port(node))) for node in range(grid.nodes)]

    def total(self, *fields: str) -> int:
        """Returns the sum of these fields of all nodes' status."""
        statuses = [node.call("status")["node_status"] for node in self.nodes]
        return sum(status[field] for status in statuses for field in fields)

    def requests(self) -> Counter[str]:
        """Returns the number of answered requests of each kind, except for the meter's kinds."""
        counts: Counter[str] = Counter()
        for node in self.nodes:
            for one in node.call("stats")["stats"]["operations"]:
                counts[one["operation"]] += one["count"]["count"]
        del counts["stats"], counts["status"]
        return counts

    def cpu_seconds(self) -> float:
        """Returns the servers' CPU time. The clock's number is that from clock_getcpuclockid()."""
        return sum(time.clock_gettime(~server.pid << 3 | 2) for server in self.grid.servers.values())
