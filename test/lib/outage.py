# SPDX-License-Identifier: Apache-2.0
"""Runs clients that send requests continuously and measure outages (test/integration/replication/outage.c)."""

import re
import subprocess
from typing import Self

from lib.grid import Grid, program
from lib.waiting import wait_until

CALLS = 9  # three per node


class Clients:
    """An `outage` process: clients of several kinds that send requests to all nodes in turn."""

    def __init__(self, grid: Grid) -> None:
        self.unknown = 0
        self.process = subprocess.Popen(
            [program("outage"), grid.config], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type | None, *_: object) -> None:
        self.process.stdin.close()
        self.process.stdout.close()
        code = self.process.wait()
        if kind is None and code != 0:
            raise AssertionError("a client found something wrong")

    def report(self) -> dict[str, tuple[int, int]]:
        """Returns (calls, longest call in ms) for each kind of client since the last report. Adds writes with an
        unknown outcome to `unknown`."""
        self.process.stdin.write("\n")
        self.process.stdin.flush()
        line = self.process.stdout.readline()
        if not line:
            raise AssertionError("a client found something wrong")
        self.unknown += int(line.rpartition("=")[2])
        return {kind: (int(calls), int(longest)) for kind, calls, longest in re.findall(r"(\w+)=(\d+)/(\d+)", line)}

    def wait_until_all_are_served(self) -> int:
        """Waits until every node has served every kind of client. Returns the longest call meanwhile, in
        milliseconds."""
        longest, left = 0, {kind: CALLS for kind in self.report()}

        def are_served() -> bool:
            nonlocal longest
            for kind, (calls, most) in self.report().items():
                left[kind] -= calls
                longest = max(longest, most)
            return all(count <= 0 for count in left.values())

        wait_until(are_served, what="all clients to be served by all nodes")
        return longest
