# SPDX-License-Identifier: Apache-2.0
"""A client that shows whether three nodes hold data from the same instant. It writes each number to one node after
another, and records the time."""

from __future__ import annotations

import struct
import threading
import time
from typing import Any

from lib.journaled import Journaled
from lib.wire import Closed, Connection

DICT_BYTES = 256 << 10


class Chain(threading.Thread):
    """Writes increasing numbers to a word on node 0, then to a dictionary on node 1, then to a word on node 2. So at
    any instant all three are equal, or the later ones are lower by 1. The thread exits when a node stops responding."""

    def __init__(self, grid: Journaled, segment_size: int) -> None:
        super().__init__()
        self.grid, self.size = grid, segment_size
        self.part: dict[str, Any] = {"address": 2 * segment_size - 2 * DICT_BYTES, "length": DICT_BYTES}
        self.connections = [Connection(grid.port(node)) for node in range(3)]
        self.part["id"] = self.call_ok(1, "open_part", part={**self.part}, dict={"cache": False})["id"]
        self.first = max(self.read()) + 1
        self.began: list[int] = []  # start time of the write of number first + i, in ns since the epoch
        self.over = False

    def call_ok(self, node: int, operation: str, **fields: Any) -> dict[str, Any]:
        response = self.connections[node].call(operation, **fields)
        if response["status"] != "OK":
            raise Closed(str(response))
        result: dict[str, Any] = response[operation if operation in response else "transaction"]
        return result

    def read(self) -> list[int]:
        """Returns the three stored numbers, in node order."""
        entry = self.call_ok(1, "dict_get", part=self.part, key=b"n").get("entry")
        words = [
            struct.unpack("<Q", self.call_ok(node, "read", address=(node + 1) * self.size - 8, length=8)["data"])[0]
            for node in (0, 2)
        ]
        return [words[0], entry["value"]["integer"] if entry else 0, words[1]]

    def write(self, number: int) -> None:
        for node in (0, 2):
            self.call_ok(node, "write", address=(node + 1) * self.size - 8, data=struct.pack("<Q", number))
            if node == 0:
                self.call_ok(
                    1,
                    "execute_steps",
                    items={"steps": [{"part": self.part, "dict_put": {"key": b"n", "value": {"integer": number}}}]},
                )

    def run(self) -> None:
        try:
            while not self.over:
                self.began.append(time.time_ns())
                self.write(self.first + len(self.began) - 1)
        except (OSError, Closed):
            pass

    def close(self) -> None:
        self.over = True
        if self.ident is not None:
            self.join()
        for connection in self.connections:
            connection.close()

    def lost_s(self, number: int, until_ns: int) -> float:
        """Returns how many seconds before `until_ns` the write of `number` + 1 started, or 0 if it never did."""
        return (
            (until_ns - self.began[number + 1 - self.first]) / 1e9 if number + 1 - self.first < len(self.began) else 0
        )
