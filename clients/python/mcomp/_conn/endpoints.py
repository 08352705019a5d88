# SPDX-License-Identifier: Apache-2.0
"""The addresses of each node's server processes. All engines of a grid share this state."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from ..config import Config, Endpoint

if TYPE_CHECKING:
    from .connection import Connection


class NodeHello(NamedTuple):
    """Fields of a node's last HelloResult."""

    segment_id: int
    local_reads: int
    migration: int
    max_message: int


class ServerAddress:
    """The address of one server process, and what is known about it."""

    def __init__(self, endpoint: Endpoint) -> None:
        self.endpoint = endpoint
        self.found: Sequence[tuple[Any, ...]] = ()  # result of the last DNS lookup
        self.is_unreachable = False  # the last attempt to connect failed


class NodeAddresses:
    """The server processes of one node. A replicated node has two: either may be the primary, and the backup refuses
    requests."""

    def __init__(self, config: Config, node: int) -> None:
        self.set_addresses(config._listed[node].address, config._listed[node].second_address)
        # for a second process that is found later, so that threads which add it concurrently add the same object
        self._spare = ServerAddress(self.serving.endpoint)

    def set_addresses(self, home: Endpoint, second: Endpoint | None) -> None:
        """Replaces the addresses, and assumes that the home process is the primary."""
        self.all = tuple(ServerAddress(one) for one in (home, second) if one is not None)
        self.serving = self.all[0]  # the presumed primary

    def move(self, side: int, endpoint: Endpoint) -> None:
        """Changes or adds the address of the home (0) or second (1) process."""
        known = self.all
        if side < len(known):
            known[side].endpoint, known[side].found = endpoint, ()
        else:
            self._spare.endpoint = endpoint
            self.all = (known[0], self._spare)

    def cached_lookup(self, place: ServerAddress) -> Sequence[tuple[Any, ...]]:
        """Returns the cached DNS result, or an empty sequence if the name must be resolved again. Replicated nodes use
        the cache unless both processes are unreachable, because the name server may have failed together with one of
        them."""
        return () if len(self.all) == 1 or all(one.is_unreachable for one in self.all) else place.found


class DnsLookup:
    """A DNS lookup in progress. The connection is not notified if it has been reset in the meantime."""

    def __init__(self, conn: Connection) -> None:
        self.conn, self.place, self.epoch = conn, conn.place, conn.epoch

    def resolved(self, addresses: Sequence[tuple[Any, ...]]) -> None:
        """Caches the result and passes it to the connection."""
        self.place.found = addresses[:8]
        if self.conn.epoch == self.epoch:
            self.conn.resolved(self.place.found)

    def not_resolved(self, error: OSError) -> None:
        """Reports the failed lookup to the connection."""
        if self.conn.epoch == self.epoch:
            self.conn.not_resolved(error)
