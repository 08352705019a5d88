# SPDX-License-Identifier: Apache-2.0
"""A client that tells whether data of three nodes is of one instant: it stores each number on one node after the other, and notes when it did."""
from __future__ import annotations

import struct
import threading
import time
from typing import Any

from lib.journaled import Journaled
from lib.wire import Closed, Connection

DICT_BYTES = 256 << 10


class Chain(threading.Thread):
    """Numbers go to a word of node 0, then into a dictionary on node 1, then to a word of node 2. So at any instant, each has the same number as the one before
    it, or the last of the chain are behind by 1. The thread ends when a node does not answer any more."""

    def __init__(self, grid: Journaled, segment_size: int) -> None:
        super().__init__()
        self.grid, self.size = grid, segment_size
        self.part: dict[str, Any] = {"address": 2 * segment_size - 2 * DICT_BYTES, "length": DICT_BYTES}
        self.connections = [Connection(grid.port(node)) for node in range(3)]
        self.part["id"] = self.ask(1, "open_part", part={**self.part}, dict={"cache": False})["id"]
        self.first = max(self.read()) + 1
        self.began: list[int] = []  # when number first + i did, ns since 1970
        self.over = False

    def ask(self, node: int, operation: str, **fields: Any) -> dict[str, Any]:
        answer = self.connections[node].call(operation, **fields)
        if answer["status"] != "OK":
            raise Closed(str(answer))
        result: dict[str, Any] = answer[operation if operation in answer else "transaction"]
        return result

    def read(self) -> list[int]:
        """What the three places have."""
        entry = self.ask(1, "dict_get", part=self.part, key=b"n").get("entry")
        words = [struct.unpack("<Q", self.ask(node, "read", address=(node + 1) * self.size - 8, length=8)["data"])[0] for node in (0, 2)]
        return [words[0], entry["value"]["integer"] if entry else 0, words[1]]

    def write(self, number: int) -> None:
        for node in (0, 2):
            self.ask(node, "write", address=(node + 1) * self.size - 8, data=struct.pack("<Q", number))
            if node == 0:
                self.ask(1, "execute_steps", items={"steps": [{"part": self.part, "dict_put": {"key": b"n", "value": {"integer": number}}}]})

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
        """The first number behind this one was written so long before that time. 0: there was none."""
        return (until_ns - self.began[number + 1 - self.first]) / 1e9 if number + 1 - self.first < len(self.began) else 0
