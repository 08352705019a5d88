# SPDX-License-Identifier: Apache-2.0
"""Keeps a client from combining nodes of two grids that have the same name and size, by the rules in
docs/reference/writing-a-client.md, "Telling grids apart"."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from ..config import Config, Endpoint
from .background import BackgroundCall
from .identify import Identifier, Match

if TYPE_CHECKING:
    from .tls import Identity


class _Member(NamedTuple):
    """A process that has accepted Hello."""

    node: int
    segment_id: int
    addresses_hash: int
    address: Endpoint


class GridCheck:
    """The nodes that a client has admitted. All its engines share it; each change is a single operation, so threads
    need no lock."""

    def __init__(self, config: Config, identity: Identity | None, timeout: float) -> None:
        self._settings = config, identity, timeout
        self._admitted: dict[int | None, _Member] = {}  # by node; None has the one that was admitted last

    def compare(self, hello: Any, address: Endpoint) -> BackgroundCall[str] | None:
        """Returns None if the process is admitted at once. Otherwise the call returns the reason to refuse it, or ""."""
        if not hello.addresses_hash or not self._settings[0].segment_size:
            return None
        new = _Member(hello.node, hello.segment_id, hello.addresses_hash, address)
        last, known = self._admitted.setdefault(None, new), self._admitted.get(new.node)
        if new.addresses_hash != last.addresses_hash and not (known and known.segment_id == new.segment_id):
            others = [one for one in list(self._admitted.values()) if one.node != new.node]
            if others:
                return BackgroundCall(lambda: self._admit_after_queries(new, others[0]))
        self._admitted[None] = self._admitted[new.node] = new
        return None

    def _admit_after_queries(self, new: _Member, reference: _Member) -> str:
        if self._are_two_grids(new, reference):
            return (
                f"it is not in the same grid as node {reference.node} ({reference.address}): "
                "correct the addresses in the connection string or in mcomp.cfg"
            )
        self._admitted[None] = self._admitted[new.node] = new
        return ""

    def _are_two_grids(self, *members: _Member) -> bool:
        """Returns true if either process expects the other one at an address where a third plays the same role."""
        found = [
            Identifier(*self._settings, other.node).identify(one.address) for one, other in (members, members[::-1])
        ]
        if not all(found) or found[0].location.addresses_hash == found[1].location.addresses_hash:
            return False
        for member, status, other in zip(members, found, found[::-1]):
            reported = getattr(other.location.addresses, "second_address" if status.second_process else "address")
            if Identifier(*self._settings).compare(member.address, status, reported) is Match.OTHER_GRID:
                return True
        return False
