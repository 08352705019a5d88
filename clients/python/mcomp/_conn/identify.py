# SPDX-License-Identifier: Apache-2.0
"""Finds out which server process listens at an address, and where that process says a node is. Each query blocks, has a
connection of its own and sends no Hello, so backups respond too."""

from __future__ import annotations

import contextlib
import copy
import socket
from typing import TYPE_CHECKING, Any

from .._base import wire
from .._base.threads import for_this_thread, unpatched
from ..config import Config, Endpoint, parse_endpoint
from ..errors import Error

if TYPE_CHECKING:
    from .tls import Identity

RESPONSE_BYTES_MAX = 1 << 20
TIMEOUT_MAX_S = 3600.0  # sockets refuse an infinite timeout


def parse_or_none(text: str) -> Endpoint | None:
    """Parses an address that a server has reported. Returns None if it is empty or malformed."""
    try:
        return parse_endpoint(text)
    except ValueError:
        return None


class Identifier:
    """Queries processes of one grid for the addresses of `node`."""

    def __init__(self, config: Config, identity: Identity | None, timeout: float, node: int = 0) -> None:
        self.config, self.timeout, self.node = config, min(timeout, TIMEOUT_MAX_S), node
        self.identity = copy.copy(identity)
        if self.identity is not None:
            self.identity.any_node = True

    def identify(self, address: Endpoint | None) -> Any:
        """Returns the StatusResult of the process at the address, or None unless a process of the grid responds."""
        config = self.config
        for found in resolve(address):
            with contextlib.suppress(OSError, Error, wire.Malformed):
                status = self._exchange(found).node_status
                is_ours = (status.grid, status.segment_size, status.nodes) == (
                    config.grid,
                    config.segment_size,
                    config.nodes,
                )
                if status.nodes and (is_ours or not config.segment_size):
                    return status
        return None

    def is_direct(self, address: Endpoint, status: Any) -> bool:
        """Returns true if the process that responded at the address is also reachable at the one that it reports for
        itself. Otherwise its reports are for another network, and here they may even lead to another grid."""
        own = parse_or_none(status.location.own_address)
        other = status if own == address else self.identify(own)
        return other is not None and all(
            getattr(other, key) == getattr(status, key) for key in ("node", "second_process", "segment_id")
        )

    def _exchange(self, found: tuple[Any, ...]) -> Any:
        """Sends the query to one result of getaddrinfo(), and returns the Response."""
        secure = self.identity.socket(*found[:3]) if self.identity is not None else None
        with secure or unpatched("socket", "socket")(*found[:3]) as sock:
            sock.settimeout(self.timeout)
            sock.connect(found[4])
            if secure is not None:
                secure.begin(self.node)
                while not secure.continue_handshake():
                    pass
            sock.send(wire.frame(wire.Request(id=1, status={"locate_plus_one": self.node + 1})))
            data, buffer = b"", bytearray(65536)
            while True:
                begin, end = wire.peek_frame(data, 0, len(data), RESPONSE_BYTES_MAX)
                if 0 <= end <= len(data):
                    return wire.decode(data, begin, end).full or wire.Response()
                with contextlib.suppress(BlockingIOError):  # only a part of a TLS record has arrived
                    count = sock.recv_into(memoryview(buffer))
                    if not count:
                        raise ConnectionResetError
                    data += buffer[:count]


def resolve(address: Endpoint | None) -> list[tuple[Any, ...]]:
    """Returns the first results of getaddrinfo(), or none if it fails. Blocks."""
    try:
        return list(for_this_thread("socket", "getaddrinfo")(*address, type=socket.SOCK_STREAM)[:8]) if address else []
    except OSError:
        return []
