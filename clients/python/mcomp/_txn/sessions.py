# SPDX-License-Identifier: Apache-2.0
"""Sessions and lanes: under which names our transactions are known at a node.

A lane holds one transaction at a time. A session is 16 of them, opened at a node when it is first needed, and more sessions as more transactions are under
way. The rules that make outcomes certain: a lane's next sequence is used only when the transaction before it is finished at all its participants; else its
whole session is used no more, and the node collects it in time.
"""
from __future__ import annotations

import os
from typing import TYPE_CHECKING

from .._base import wire
from .._conn.ops import WAITING, Op, Piece, Why
from ..errors import Outcome, Status

if TYPE_CHECKING:
    from .._conn.connection import Connection
    from .._conn.engine import Engine

CLIENT_BYTES = 16
LANES = 16
# A node forgets a session that it has not heard of for 60 s, for 5 s once its connection is lost. Well before that we open it anew: the same if it is
# still there.
IDLE_S = 30.0
LOST_S = 2.0

OPENING, OPEN, DEAD = range(3)


class Lane:
    """One of a session's."""

    __slots__ = ("session", "id", "sequence")

    def __init__(self, session: Session, number: int) -> None:
        self.session = session
        self.id = wire.lane_id(session.number, number, session.generation)
        self.sequence = 0  # of the last transaction in it; 0: none

    def give(self, finished: bool) -> None:
        """finished: nothing of its transaction can be asked for any more, by anybody."""
        session = self.session
        session.busy -= 1
        if not finished:
            session.state = DEAD
        if session.state == OPEN:
            session.free.append(self)
        elif session.busy == 0 and session.state == DEAD:
            session.forget()

    def contact(self) -> None:
        """The node has answered."""
        self.session.touch()


class Session:
    """At one node. It is opened with its first breath."""

    def __init__(self, conn: Connection) -> None:
        self.conn = conn
        self.client = os.urandom(CLIENT_BYTES)
        self.state = OPENING
        self.generation = self.number = 0
        self.contact_at, self.epoch = 0.0, 0
        self.busy = 0  # lanes in use
        self.lanes: list[Lane] = []
        self.free: list[Lane] = []  # of these
        self.op: _OpenOp | None = None
        conn.sessions.append(self)
        self.ask()

    def ask(self) -> None:
        """Open it, or ask whether it is still open, under its name."""
        self.state = OPENING
        self.op = _OpenOp(self.conn.engine, self)

    def touch(self) -> None:
        """The node has been heard of it."""
        self.contact_at, self.epoch = self.conn.engine.now, self.conn.epoch

    def take_lane(self) -> Lane:
        """Reserves a free lane, and advances its sequence number."""
        lane = self.free.pop()
        self.busy += 1
        lane.sequence += 1
        return lane

    def move(self, conn: Connection, taken: set[Lane]) -> None:
        """Go on with it on the connection of another engine. Of its lanes these are taken."""
        self.conn, self.op, self.epoch = conn, None, -1
        self.free = [lane for lane in reversed(self.lanes) if lane not in taken]
        self.busy = len(self.lanes) - len(self.free)
        if self.state != DEAD or self.busy:
            conn.sessions.append(self)
        if self.state == OPENING:
            self.ask()

    def forget(self) -> None:
        """It is used no more."""
        if self in self.conn.sessions:
            self.conn.sessions.remove(self)

    def is_doubtful(self) -> bool:
        """The node may have forgotten it."""
        idle = self.conn.engine.now - self.contact_at
        return idle > IDLE_S or (idle > LOST_S and (self.epoch != self.conn.epoch or not self.conn.ready))

    def last_words(self) -> bytes:
        """A frame that says that it is needed no more; empty if that may not be said."""
        if self.state != OPEN or self.busy:
            return b""
        request = wire.Request(id=wire.ID_HELLO)  # nobody waits for the answer
        request.close_session.session, request.close_session.generation = self.number, self.generation
        return wire.frame(request)


class _OpenOp(Op):
    """Asks for a session."""

    def __init__(self, engine: Engine, session: Session) -> None:
        super().__init__(engine, float("inf"))
        self.session = session
        engine.internal.add(self)
        self.piece = self.add_piece(session.conn.node, wire.OPEN_SESSION)

    def encode(self, piece: Piece, timeout_ms: int) -> list[wire.Buffer]:
        request = wire.Request(id=piece.id)
        request.open_session.client = self.session.client
        return [wire.frame(request)]

    def take(self, piece: Piece, answer: wire.Answer) -> bool:
        if answer.kind != wire.OPEN_SESSION:
            return False
        result, session = answer.full.open_session, self.session
        if result.generation == 0 or result.lanes < 1:
            return False
        if (session.number, session.generation) != (result.session, result.generation):
            session.number, session.generation = result.session, result.generation
            session.lanes = [Lane(session, number) for number in range(min(result.lanes, LANES))]  # sequences begin anew
            session.free = session.lanes[::-1]
        return True

    def _end(self) -> None:
        for piece in list(self.pieces):
            self.withdraw(piece)
        self.session.op = None
        self.finish()

    def piece_done(self, piece: Piece) -> None:
        conn, session = self.session.conn, self.session
        del self.pieces[piece]
        self._end()
        session.state = OPEN
        session.touch()
        conn.session_failures = 0
        self.engine.lanes_free()

    def piece_failed(self, piece: Piece, outcome: Outcome, why: Why) -> None:
        conn = self.session.conn
        conn.session_failures += 1
        conn.session_retry_at = self.engine.now + self.engine.backoff(conn.session_failures)
        del self.pieces[piece]
        self._end()
        self.session.forget()
        for run in list(self.engine.waiting_runs):
            if run in self.engine.waiting_runs:
                run.no_session(conn, why)

    def cancel(self, why: Why) -> None:
        self._end()
        self.session.forget()

    def unwanted(self) -> None:
        """Nobody waits for it any more; it is not asked for unless it was."""
        if self.piece.state == WAITING:
            self.cancel(Why(Status.CANCELLED, "nobody waits for it"))


def coming(conn: Connection) -> Piece | None:
    """The request for a session of this node that is under way."""
    return next((session.op.piece for session in conn.sessions if session.op is not None), None)


def find(conn: Connection, ask: bool) -> Session | None:
    """An open one with a free lane. None: there is none now; ask: then one is being opened, unless the node has just refused. Doubtful ones that
    nothing is under way in are asked for anew."""
    for session in list(conn.sessions):
        if session.state != OPEN or not session.free:
            continue
        if not session.is_doubtful():
            return session
        if not session.busy and ask:
            session.ask()
    if ask and coming(conn) is None and conn.engine.now >= conn.session_retry_at:
        Session(conn)
    return None


def take_lane(conn: Connection) -> Lane:
    """A lane of a session that find() gives, which takes its next sequence."""
    session = find(conn, False)
    assert session is not None
    return session.take_lane()


def nobody_waits(conn: Connection) -> None:
    """No transaction waits for a session of this node any more."""
    for session in list(conn.sessions):
        if session.op is not None:
            session.op.unwanted()
