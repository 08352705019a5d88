# SPDX-License-Identifier: Apache-2.0
"""The addresses of each node's server processes. All engines of a grid share this state."""

from __future__ import annotations

import os
import socket
from collections.abc import Sequence
from typing import Any, NamedTuple

from .._base.threads import for_this_thread, unpatched
from ..config import Config, Endpoint
from .background import BackgroundCall

Addresses = Sequence[tuple[Any, ...]]  # results of getaddrinfo()


def parse_numeric(endpoint: Endpoint) -> Addresses:
    """Returns the socket address of an IP address, or none for a host name. Never blocks."""
    try:
        return list(unpatched("socket", "getaddrinfo")(*endpoint, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST))
    except OSError:
        return ()


def look_up(endpoint: Endpoint) -> Addresses:
    """Resolves a host name. Blocks without a timeout. Raises OSError."""
    return list(for_this_thread("socket", "getaddrinfo")(*endpoint, type=socket.SOCK_STREAM))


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
        self.lookup: BackgroundCall[Addresses] | None = None  # the latest DNS lookup

    def start_lookup(self) -> BackgroundCall[Addresses]:
        """Returns the running lookup, or a new one. It updates `found`, even if no caller waits for it."""
        endpoint, lookup = self.endpoint, self.lookup

        def update() -> Addresses:
            found = look_up(endpoint)
            if self.endpoint is endpoint:
                self.found = found
            return found

        if lookup is None or lookup.is_done or lookup.pid != os.getpid():
            lookup = self.lookup = BackgroundCall(update)
        return lookup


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
            known[side].endpoint, known[side].found, known[side].lookup = endpoint, (), None
        else:
            self._spare.endpoint = endpoint
            self.all = (known[0], self._spare)

    def cached_lookup(self, place: ServerAddress) -> Sequence[tuple[Any, ...]]:
        """Returns the cached DNS result, or an empty sequence if the name must be resolved again. Replicated nodes use
        the cache unless both processes are unreachable, because the name server may have failed together with one of
        them."""
        return () if len(self.all) == 1 or all(one.is_unreachable for one in self.all) else place.found
