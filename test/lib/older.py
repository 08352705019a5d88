# SPDX-License-Identifier: Apache-2.0
"""A node that answers as one of an earlier release: it does not know some operations."""
from __future__ import annotations

from lib import wire
from lib.grid import Grid
from lib.relay import Relay


class Older(Relay):
    """Hides these operations from node 0."""

    def __init__(self, grid: Grid, *unknown: str) -> None:
        super().__init__(grid, self._hide)
        self.unknown = unknown

    def _hide(self, body: bytes) -> bytes:
        request = wire.decode("Request", body)
        return wire.encode("Request", {"id": request["id"]}) if any(name in request for name in self.unknown) else body
