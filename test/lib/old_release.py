# SPDX-License-Identifier: Apache-2.0
"""Makes a node behave like an earlier release, which does not support some operations."""

from __future__ import annotations

from lib import wire
from lib.grid import Grid
from lib.relay import Relay


class OldReleaseRelay(Relay):
    """A relay that makes node 0 treat these operations as unknown."""

    def __init__(self, grid: Grid, *unknown: str) -> None:
        super().__init__(grid, self._hide)
        self.unknown = unknown
        if "open_part" in unknown:  # these came later
            self.unknown += "look_up", "create_region", "grow_region", "drop_region"

    def _hide(self, body: bytes) -> bytes:
        request = wire.decode("Request", body)
        return wire.encode("Request", {"id": request["id"]}) if any(name in request for name in self.unknown) else body
