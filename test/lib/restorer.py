# SPDX-License-Identifier: Apache-2.0
"""Sends the individual requests of a restore."""

from __future__ import annotations

from lib.snapshots import crc32c
from lib.wire import Connection


class Restorer:
    """A client that sends restore requests one by one, in any order, valid or not."""

    def __init__(self, grid, number, file=0, **options):
        self.nodes = [Connection(grid.port(node), **options) for node in range(grid.nodes)]
        self.k, self.number, self.file = grid.segment_size, number, file

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        for node in self.nodes:
            node.close()

    def begin(self, node):
        return self.nodes[node].call("restore_begin", restore_id=self.number, file=self.file, round=7)

    def data(self, node, address, data=b"", zeros=0, crc=None):
        if crc is None:
            crc = crc32c(address.to_bytes(8, "little") + zeros.to_bytes(8, "little") + data)
        return self.nodes[node].call(
            "restore_data", restore_id=self.number, address=address, zeros=zeros, crc32c=crc, data=data
        )

    def end(self, node, phase):
        return self.nodes[node].call("restore_end", restore_id=self.number, phase=phase)
