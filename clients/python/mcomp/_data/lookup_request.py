# SPDX-License-Identifier: Apache-2.0
"""Sends LookUp to a preferred node, and to others if that is slow. See "Finding regions" in
docs/reference/protocol.md."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from .._base import wire
from .._conn.ops import NodeOp, Op, Piece, Why
from ..errors import Error, Outcome, Status
from .calls import Call, result

if TYPE_CHECKING:
    from collections.abc import Generator, Iterable

    from .._conn.engine import Engine

FALLBACK_S = 0.25  # other nodes are asked after this long, and again at this interval


class _LookUpOp(NodeOp):
    """Its value is the first node that succeeds, and that node's result. Only the preferred node's error ends it."""

    def __init__(
        self, engine: Engine, timeout: float, preferred: int, others: Iterable[int], fields: dict[str, Any]
    ) -> None:
        super().__init__(engine, timeout, preferred, wire.LOOK_UP, fields, lambda _: True)
        self.preferred, self.others = preferred, others

    def begin(self) -> Op:
        self.engine.pending.add(self)
        self._set_timer()
        return self

    def _set_timer(self) -> None:
        self.engine.set_due(self, min(self.deadline, self.engine.now + FALLBACK_S))

    def on_time(self) -> None:
        if self.engine.now >= self.deadline:
            super().on_time()
            return
        for node in set(self.others) - {piece.conn.node for piece in self.pieces}:
            self.add_piece(node, wire.LOOK_UP)
        self._set_timer()

    def piece_done(self, piece: Piece) -> None:
        for other in [other for other in self.pieces if other is not piece]:
            self.withdraw(other)
        self.value = piece.conn.node, self.value
        super().piece_done(piece)

    def piece_failed(self, piece: Piece, outcome: Outcome, why: Why) -> None:
        if piece.conn.node == self.preferred:
            super().piece_failed(piece, outcome, why)
        else:
            del self.pieces[piece]


def send_look_up(preferred: int, others: Iterable[int], **fields: Any) -> Generator[Call[Any], Any, tuple[int, Any]]:
    """Returns the node that has responded, and its LookUpResult, which is None if the caller must read the directory:
    the result exceeds max_message, or the node serves a snapshot."""
    call: Call[Any] = Call(
        (), lambda engine, timeout: _LookUpOp(engine, timeout, preferred, others, fields).begin(), result
    )
    try:
        response: tuple[int, Any] = yield call.named("look_up")
    except Error as error:
        if error.status is not Status.UNIMPLEMENTED:
            raise
        return preferred, None
    return response
