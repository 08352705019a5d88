# SPDX-License-Identifier: Apache-2.0
"""Finds out which server process listens at an address, and where that process says a node is. Each query blocks, has a
connection of its own and sends no Hello, so backups respond too."""

from __future__ import annotations

import contextlib
import copy
import enum
import functools
from typing import TYPE_CHECKING, Any

from .._base import wire
from .._base.threads import unpatched
from ..config import Config, Endpoint, parse_endpoint
from ..errors import Error, FailedPrecondition
from .background import BackgroundCall
from .endpoints import Addresses, look_up, parse_numeric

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


class Match(enum.Enum):
    """What responds at the address that was reported for a process."""

    UNKNOWN = enum.auto()  # nothing, or another node
    SAME = enum.auto()
    OTHER_GRID = enum.auto()  # a process with the same node number and role, but other memory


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
        for found in self.resolve(address):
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

    def compare(self, address: Endpoint, status: Any, reported: str) -> Match:
        """Compares the process that responded at the address with the one at the address that was reported for it.
        Unless they are the same, the report is for another network."""
        target = parse_or_none(reported)
        other = status if target == address else self.identify(target)
        if other is None or (other.node, other.second_process) != (status.node, status.second_process):
            return Match.UNKNOWN
        if other.segment_id == status.segment_id:
            return Match.SAME
        return Match.OTHER_GRID if other.segment_id and status.segment_id else Match.UNKNOWN

    def check_reports(self, address: Endpoint, are_needed: bool = True) -> bool:
        """Returns true if the addresses that the process at this one reports are valid in this network. Raises
        FailedPrecondition if they are needed, and lead to another grid."""
        status = self.identify(address)
        # A load balancer may lead to a dead or starting process this time, which is no sign of a tunnel.
        if status is None or not status.location.addresses_hash:
            return True
        match = self.compare(address, status, status.location.own_address)
        if match is Match.OTHER_GRID and are_needed:
            raise FailedPrecondition(
                f"{address} reports its address as {status.location.own_address}, where another grid responds: correct "
                "the outside_address settings in its mcomp.cfg, or use a file with the addresses that are valid here"
            )
        return match is Match.SAME

    def resolve(self, address: Endpoint | None) -> Addresses:
        """Returns the socket addresses, or none if the lookup fails or times out."""
        if address is None:
            return ()
        try:
            return parse_numeric(address) or BackgroundCall(functools.partial(look_up, address)).wait(self.timeout)
        except OSError:
            return ()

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
