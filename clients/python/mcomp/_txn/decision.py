# SPDX-License-Identifier: Apache-2.0
"""Decisions that the fast path for two-phase commit has sent. Their acknowledgements are read by a later call.

The connections do not know these requests, so Engine.adopt_decisions() must run before the engine reads from them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from .._base import wire
from .coordinator import Message, Says
from .transact import Inquiry

if TYPE_CHECKING:
    from .._conn.connection import Connection
    from .._conn.engine import Engine
    from .plan import Plan
    from .sessions import Lane


class DirectRequest:
    """A request that is written straight to the socket, without a piece."""

    __slots__ = ("conn", "epoch", "frame", "is_sent", "number", "sent_bytes")

    def __init__(self, conn: Connection, number: int, frame: bytes) -> None:
        assert conn.sock is not None
        self.conn, self.epoch, self.number, self.frame = conn, conn.epoch, number, frame
        try:
            self.sent_bytes = conn.sock.send(frame)
        except OSError:  # the engine will get the same error, and handle it
            self.sent_bytes = 0
        self.is_sent = self.sent_bytes == len(frame) and (conn.secure is None or not conn.secure.has_unsent)

    def adopt(self) -> None:
        """Marks the connection's newest waiting piece, which must stand for this request, as sent."""
        conn = self.conn
        if self.sent_bytes > 0 and conn.epoch == self.epoch:
            piece = conn.waiting.pop()
            conn.put_under_way(piece, self.number)
            conn.settle([(piece, [self.frame])], self.sent_bytes)


class Decision:
    """The COMMIT or ABORT of one transaction. It holds the lanes until all participants have acknowledged it."""

    __slots__ = ("commit", "ids", "lanes", "pending", "plan")

    def __init__(self, plan: Plan, lanes: list[Lane], ids: list[bytes], commit: bool) -> None:
        self.plan, self.lanes, self.ids, self.commit = plan, lanes, ids, commit
        self.pending: dict[Connection, DirectRequest] = {}  # the requests that are not acknowledged

    def send(self, conn: Connection, txn_id: bytes) -> bool:
        """Sends the decision to one participant. Returns false if the socket did not accept all of it."""
        number = conn.take_id()
        request = self.pending[conn] = DirectRequest(
            conn, number, b"".join(wire.decide_request(number, 0, txn_id, self.commit, False))
        )
        return request.is_sent

    def consume_acknowledgement(self, conn: Connection, data: bytes) -> bytes:
        """Returns the received data without this decision's acknowledgement, if it starts with that."""
        request = self.pending.get(conn)
        if request is not None:
            expected = wire.decide_answer(request.number, self.commit)
            if data.startswith(expected):
                del self.pending[conn]
                return data[len(expected) :]
        return data

    def adopt(self, engine: Engine) -> None:
        """Continues as an operation of the engine, which repeats the decision if necessary."""
        attempt = Inquiry(engine, self.plan, self.lanes, self.ids)
        outcome = Says.COMMITTED if self.commit else Says.ABORTED
        for index, lane in enumerate(self.lanes):
            attempt.coordinator.on_answer(
                index, Message.RESOLVE, Says.PREPARED if lane.session.conn in self.pending else outcome
            )
        attempt.pump()
        for request in self.pending.values():
            request.adopt()
