# SPDX-License-Identifier: Apache-2.0
"""What the tests of the name table share: two users with names, and regions that are created and used with raw
requests."""

from __future__ import annotations

import dataclasses
import itertools
import struct
import unittest
from typing import Any

from lib.names import NamesGrid
from lib.waiting import wait_until
from lib.wire import Connection

PAGE = 4096
ENTRY_BYTES = 256
MARKER = b"bank's! "
USERS = {
    "shop": 'names = "shop:*"  read_names = "bank:rates"  quota = "8MiB"',
    "bank": 'names = "bank:*"  quota = "8MiB"',
}
_creation_times = itertools.count(1)


@dataclasses.dataclass
class Region:
    key: dict[str, Any]  # a RegionKey
    address: int
    slot: int


def settled(connection: Connection, op: str, **fields: Any) -> dict[str, Any]:
    """Repeats a request while it is UNAVAILABLE, as it may be when the machine stalls during a fetch of the table."""
    answers = []

    def is_answered() -> bool:
        answers.append(connection.call(op, **fields))
        return answers[-1]["status"] != "UNAVAILABLE"

    wait_until(is_answered, what=f"an answer to {op}")
    return answers[-1]


class NameTableCase(unittest.TestCase):
    grid: NamesGrid

    def connect(self, user: str, node: int = 0) -> Connection:
        return self.enterContext(self.grid.connect_as(user, node))

    def ok(self, connection: Connection, op: str, **fields: Any) -> dict[str, Any]:
        answer = settled(connection, op, **fields)
        self.assertEqual(answer["status"], "OK", answer["message"])
        return answer

    def at_directory(self, user: str, op: str, **fields: Any) -> dict[str, Any]:
        with self.grid.connect_as(user, self.grid.initial_nodes - 1) as connection:
            return self.ok(connection, op, **fields)[op]

    def create(self, user: str, name: str, length: int = PAGE, **fields: Any) -> Region:
        """Creates a region, on node 0 unless it is in place."""
        created_ns = next(_creation_times)
        placement = fields if "in_place" in fields else {"node_plus_one": 1, **fields}
        result = self.at_directory(user, "create_region", name=name, length=length, created_ns=created_ns, **placement)
        number, address = struct.unpack_from("<Q8xQ", result["entry"])
        return Region({"name": name, "id": number, "created_ns": created_ns}, address, result["slot"])

    def drop(self, region: Region) -> None:
        """Drops a region, and waits until its memory is free. If the machine stalls, the node may finish that after it
        has answered."""
        with self.grid.connect_as("root", self.grid.initial_nodes - 1) as root:
            self.ok(root, "drop_region", region=region.key)
            wait_until(
                lambda: (
                    self.ok(root, "read", address=self.entry_address(region), length=8)["read"]["data"]
                    != struct.pack("<Q", region.key["id"])
                ),
                what="the entry to be freed",
            )

    def entry_address(self, region: Region) -> int:
        return self.grid.initial_nodes * int(self.grid.segment_size) - PAGE - ENTRY_BYTES * (region.slot + 1)

    def status_of_read(self, connection: Connection, address: int, length: int = 8) -> str:
        return settled(connection, "read", address=address, length=length)["status"]
