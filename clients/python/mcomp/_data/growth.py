# SPDX-License-Identifier: Apache-2.0
"""Learns of nodes that were added to the grid after the configuration was written."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from .._base import wire
from .._conn.ops import Piece, PlainOp
from ..config import NODE_KEYS, NODES_MAX, NodeConfig, parse_endpoint
from ..errors import Outcome
from .calls import Call, result

if TYPE_CHECKING:
    from .._conn.engine import Engine


def _parse_node(added: Any) -> NodeConfig:
    """Converts an AddedNode message. Raises ValueError."""
    return NodeConfig(
        parse_endpoint(added.address),
        *(parse_endpoint(getattr(added, key)) if getattr(added, key) else None for key in NODE_KEYS[1:]),
    )


class _RefreshOp(PlainOp):
    """Queries all nodes for the added nodes, and uses the first response. Any will do, since a new node serves only
    after all others know of it."""

    def __init__(self, engine: Engine, timeout: float) -> None:
        super().__init__(engine, timeout)
        for node in range(engine.config.total_nodes):
            self.add_piece(node, wire.STATUS)

    def encode(self, piece: Piece, timeout_ms: int) -> list[wire.Buffer]:
        return [wire.frame(wire.Request(id=piece.id, timeout_ms=timeout_ms, status={"added_nodes": True}))]

    def take(self, piece: Piece, answer: wire.Answer) -> bool:
        config = self.engine.config
        if answer.kind != wire.STATUS or config.nodes + len(answer.full.node_status.added_nodes) > NODES_MAX:
            return False
        try:
            added = [_parse_node(one) for one in answer.full.node_status.added_nodes]
        except ValueError:
            return False
        config._record_growth(config.nodes + len(added), added)
        for other in [other for other in self.pieces if other is not piece]:
            self.withdraw(other)
        self.why, self.value = None, config.total_nodes
        return True

    def note(self, piece: Piece, outcome: Outcome) -> None:
        pass


def refresh_nodes() -> Call[int]:
    """Returns the call that updates the grid's Config. Its value is the number of nodes."""
    return Call((), lambda engine, timeout: _RefreshOp(engine, timeout).begin(), result).named("refresh_nodes")
