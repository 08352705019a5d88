# SPDX-License-Identifier: Apache-2.0
"""Where the server processes of nodes listen. All engines of a grid share what is known of that."""
from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from ..config import Config, Endpoint

if TYPE_CHECKING:
    from .connection import Connection


class Place:
    """The address of a server process."""

    def __init__(self, endpoint: Endpoint) -> None:
        self.endpoint = endpoint
        self.found: Sequence[tuple[Any, ...]] = ()  # what its name stood for when it was looked up last
        self.away = False  # nobody was there at the last attempt


class Places:
    """Of a node: one, or two if its bytes have two copies. Then either process may serve the node, and the other one refuses."""

    def __init__(self, config: Config, node: int) -> None:
        self.set_all(config.addresses[node], config.second_addresses[node])

    def set_all(self, home: Endpoint, second: Endpoint | None) -> None:
        """They are here."""
        self.all = tuple(Place(one) for one in (home, second) if one is not None)
        self.serving = self.all[0]  # as far as we know

    def known(self, place: Place) -> Sequence[tuple[Any, ...]]:
        """What need not be looked up again: a name server may be away together with one of the processes. Empty: look it up."""
        return () if len(self.all) == 1 or all(one.away for one in self.all) else place.found


class LookUp:
    """A name that is being looked up for a connection, which may have lost interest when the answer comes."""

    def __init__(self, conn: Connection) -> None:
        self.conn, self.place, self.epoch = conn, conn.place, conn.epoch

    def resolved(self, addresses: Sequence[tuple[Any, ...]]) -> None:
        """These are its addresses."""
        self.place.found = addresses[:8]
        if self.conn.epoch == self.epoch:
            self.conn.resolved(self.place.found)

    def not_resolved(self, error: OSError) -> None:
        """It leads nowhere."""
        if self.conn.epoch == self.epoch:
            self.conn.not_resolved(error)
