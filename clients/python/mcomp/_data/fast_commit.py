# SPDX-License-Identifier: Apache-2.0
"""Fast path for two-phase commit in the blocking interface. Like fast_path.py, it uses the sockets directly, and lets
an operation take over if anything unusual happens. That also shortens the time for which the nodes hold their locks."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from .._base import wire
from .._conn.connection import PROBE_AFTER_S, Connection, milliseconds
from .._conn.ops import Op, Piece
from .._txn import sessions
from .._txn.coordinator import REPEAT_S, Reason, Says, pause
from .._txn.decision import Decision, DirectRequest
from .._txn.transact import vote_end
from .fast_path import INTERRUPTED, Start, check_fork

if TYPE_CHECKING:
    from .._conn.engine import Engine
    from .._txn.plan import Plan

SHARE_BYTES_MAX = 16384  # larger requests are not worth copying into one buffer
RETRIES_MAX = 6  # after this many conflicts, an operation continues
COMMITTED, PREPARED, NO_REASON = Says.COMMITTED, Says.PREPARED, Reason.NONE  # looking up a member of an enum is slow


class FastCommit:
    """The fast path for one call. `wait` polls the sockets, whose descriptors `polled` maps to their connections."""

    def __init__(
        self, engine: Engine, wait: Callable[[float], list[tuple[int, int]]], polled: dict[int, Connection]
    ) -> None:
        self.engine, self.wait, self.polled = engine, wait, polled
        self.started = engine.now
        self.is_polling = False
        self.sessions: list[sessions.Session] = []  # of the participants
        self.requests: list[DirectRequest] = []  # the requests for votes that were sent in this attempt
        self.received: dict[Connection, bytes] = {}  # input other than acknowledgements; empty after a loss

    def run(self, plan: Plan | None, start: Start, timeout: float) -> Op | None:
        """Runs a transaction, which `start` would start as an operation. Returns None if the fast path does not apply.
        The engine then knows all requests that are in flight."""
        engine = self.engine
        if plan is None or not self._find_sessions(plan):
            for conn in {conn for decision in engine.decisions for conn in decision.pending}:
                self._receive(conn)
            self._hand_over()
            return None
        until = self.started + min(timeout / 4, REPEAT_S)
        while True:
            ids = self._request_votes(plan, timeout)
            try:
                votes = self._collect_votes(plan, until)
            except BaseException:
                if self.is_polling and not engine.closed:  # a signal handler has raised it; keep the connections
                    self._start_operation(start, timeout).cancel(INTERRUPTED)
                    engine.steady = True
                raise
            if votes is None:
                break
            self._decide(plan, ids, votes)
            if len(votes) == len(ids):
                op = Op(engine, timeout)
                op.done, op.value = True, plan
                return op
            plan.fast_attempts += 1
            if plan.turn is not None:
                engine.turns.record_conflict(plan.turn, False)
            self._back_off(min(engine.now + pause(plan.fast_attempts, engine.random.random()), until))
            if engine.now >= until or not self._find_sessions(plan):
                break
        return self._start_operation(start, timeout)

    def _back_off(self, until: float) -> None:
        """Reads acknowledgements until that time. Any other event ends the wait."""
        engine = self.engine
        while engine.now < until and not self.received:
            try:
                events = self.wait(until - engine.now)
            except BaseException:
                if not engine.closed:  # a signal handler has raised it; keep the connections
                    engine.steady = True
                raise
            check_fork(engine)
            for descriptor, _ in events:
                conn = self.polled.get(descriptor)
                if conn is None or not conn.ready or not self._awaits_acknowledgement(conn):
                    return
                self._receive(conn)

    def _find_sessions(self, plan: Plan) -> bool:
        """Sets self.sessions, and returns true, if each participant has an idle connection and a free lane."""
        engine, found = self.engine, []
        if engine.pending or engine.internal or plan.wait_ms or (plan.takes_turns and plan.turn is None):
            return False
        for share in plan.shares:
            conn = engine.connections.get(share.node)
            if conn is None or not conn.sessions or share.length > min(conn.max_message, SHARE_BYTES_MAX):
                return False
            if engine.now > conn.touched + PROBE_AFTER_S and self._awaits_acknowledgement(conn):
                self._receive(conn)
                if self._awaits_acknowledgement(conn):  # is_free() must not probe the socket
                    conn.touched = engine.now
            if self.received or not conn.is_free() or not conn.sessions:
                return False
            session = conn.sessions[0]  # which an operation would use too
            if session.state != sessions.OPEN or not session.free or session.is_doubtful():
                return False
            found.append(session)
        self.sessions = found
        return bool(found)

    def _awaits_acknowledgement(self, conn: Connection) -> bool:
        return any(conn in decision.pending for decision in self.engine.decisions)

    def _request_votes(self, plan: Plan, timeout: float) -> list[bytes]:
        """Sends PREPARE to all participants, or EXECUTE to the only one. Returns the transaction's id on each."""
        ids, participants, frames = [], [], []
        for session in self.sessions:
            lane = session.free[-1]
            ids.append(wire.transaction_id(lane.id, lane.sequence + 1))
            participants.append((session.conn.node, ids[-1]))
        for session, share, txn_id in zip(self.sessions, plan.shares, ids):
            number, epoch = session.conn.take_id(), plan.epochs.get(share.node, 0)
            if plan.takes_turns:
                frame = wire.prepare_request(number, 0, txn_id, share.pack(), participants, share.prepare, epoch)
            else:
                plan.name, timeout_ms = txn_id, milliseconds(vote_end(0.0, timeout))
                frame = wire.execute_request(number, timeout_ms, txn_id, share.pack(), 0, plan.request, epoch)
            frames.append((session.conn, number, b"".join(frame)))
        self._set_state(sessions.DEAD)  # after an exception, the state of the lanes would be unknown
        self.requests = [DirectRequest(*one) for one in frames]
        return ids

    def _set_state(self, state: int) -> None:
        for session in self.sessions:
            session.state = state

    def _receive(self, conn: Connection) -> None:
        """Reads without waiting. Consumes acknowledgements, and adds any other input to self.received."""
        engine = self.engine
        count = conn.into(engine.buffer_view) if conn.ready and conn not in self.received else -1
        if count < 0:
            return
        data = bytes(engine.buffer_view[:count])
        for decision in engine.decisions:
            data = decision.consume_acknowledgement(conn, data)
        if data or count == 0:
            self.received[conn] = data

    def _collect_votes(self, plan: Plan, until: float) -> list[Connection] | None:
        """Returns the participants that have voted to commit, if all others are busy and the transaction may be
        retried. Otherwise returns None."""
        engine, missing, in_favour = self.engine, {}, []
        expected = PREPARED if plan.takes_turns else COMMITTED
        for request, share in zip(self.requests, plan.shares):
            if not request.is_sent:
                return None
            missing[request.conn] = request.number, share
        while missing:
            self.is_polling = True
            events = self.wait(until - engine.now)
            self.is_polling = False
            check_fork(engine)
            if not events or engine.now > until:
                return None
            for descriptor, _ in events:
                conn = self.polled.get(descriptor)
                if conn is None or conn in self.received or not (conn in missing or self._awaits_acknowledgement(conn)):
                    return None
                self._receive(conn)
                data = self.received.get(conn)
                if data is None:
                    continue
                if conn not in missing:
                    return None
                number, share = missing.pop(conn)
                result = wire.take_result(bytearray(data), len(data), number, wire.TRANSACTION_RESULT)
                if result is None:
                    return None
                if result.outcome == expected and share.take(expected, NO_REASON, result):
                    in_favour.append(conn)
                elif (result.outcome, result.reason) != (Says.ABORTED, Reason.BUSY) or not _may_retry(plan):
                    return None
        return in_favour

    def _decide(self, plan: Plan, ids: list[bytes], in_favour: list[Connection]) -> None:
        """Sends the decision to the participants that need it, and reserves the lanes until they acknowledge it."""
        engine, is_sent = self.engine, True
        decision = Decision(plan, [], ids, len(in_favour) == len(ids))
        if plan.takes_turns:
            for session, txn_id in zip(self.sessions, ids):
                if session.conn in in_favour:
                    is_sent &= decision.send(session.conn, txn_id)
        for session in self.sessions:
            decision.lanes.append(session.take_lane())
            session.touch()
            session.conn.touched, session.conn.answered = engine.now, True
        engine.decisions.append(decision)
        self._set_state(sessions.OPEN)
        self.sessions, self.requests, self.received = [], [], {}
        self._release_lanes()
        if not is_sent:
            engine.adopt_decisions()
            engine.flush()

    def _release_lanes(self) -> None:
        """Frees the lanes of the decisions that all participants have acknowledged."""
        decisions = self.engine.decisions
        for decision in decisions[:]:
            if not decision.pending:
                decisions.remove(decision)
                for lane in decision.lanes:
                    lane.give(True)

    def _hand_over(self) -> None:
        """Passes the unacknowledged decisions and the unprocessed input to the engine."""
        engine = self.engine
        self._release_lanes()
        engine.adopt_decisions()
        for conn, data in self.received.items():
            engine.buffer_view[: len(data)] = data
            conn.receive(Piece(None, conn, wire.DECIDE), len(data))

    def _start_operation(self, start: Start, timeout: float) -> Op:
        """Continues the call as an operation, which takes the lanes of the requests that were sent."""
        engine = self.engine
        now, engine.now = engine.now, self.started
        try:
            self._set_state(sessions.OPEN)
            op = start(engine, timeout)
        except BaseException:
            for session in self.sessions:  # without a call, at which another signal handler could run
                session.state = sessions.DEAD
            raise
        engine.now = now
        for request in self.requests:
            request.adopt()
        self._hand_over()
        return op


def _may_retry(plan: Plan) -> bool:
    """Returns true if the fast path may follow the current attempt with another."""
    return plan.takes_turns and not plan.attempts_max and plan.fast_attempts < RETRIES_MAX
