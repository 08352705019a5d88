# SPDX-License-Identifier: Apache-2.0
"""Fast path for a round of a batch in the blocking interface: independent requests to different nodes. Like
fast_path.py, it uses the sockets directly, and lets an operation take over if anything unusual happens."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from .._base import wire
from .._conn.connection import BUFFERS_MAX, Connection, milliseconds
from .._conn.ops import Op, Piece, Question
from .._txn.coordinator import REPEAT_S
from .._txn.sessions import DEAD, OPEN, Session
from .._txn.transact import vote_end
from .fast_commit import COMMITTED
from .fast_path import DONE, INTERRUPTED, Start, check_fork

if TYPE_CHECKING:
    from .._conn.engine import Engine


class Execution(NamedTuple):
    """A transaction of steps on one node."""

    node: int
    items: list[wire.Buffer]  # the serialized Items
    length: int  # of the steps, in bytes


# A request in flight: its index in the round, its id, its frame, the bytes sent, and the session of an Execution.
Flight = tuple[int, int, list[wire.Buffer], int, Session | None]


def _find_connections(engine: Engine, requests: Sequence[Question | Execution]) -> dict[Connection, Session | None]:
    """Returns the idle connection of each request, with a session if it needs one. Returns fewer if any has none."""
    found: dict[Connection, Session | None] = {}
    for request in requests:
        conn, session = engine.connections.get(request.node), None
        if conn is None or not conn.is_free():
            break
        if isinstance(request, Execution):
            if not conn.sessions or request.length > conn.max_message:
                break
            session = conn.sessions[0]  # which an operation would use too
            if session.state != OPEN or not session.free or session.is_doubtful():
                break
        found[conn] = session
    return found


def run_round(
    engine: Engine,
    requests: Sequence[Any],
    results: list[Any],
    start: Start,
    timeout: float,
    wait: Callable[[float], list[tuple[int, int]]],
    polled: dict[int, Connection],
) -> Op:
    """Sends each Question or Execution, and stores the results of those that succeed. `start` must start an operation
    for those whose result is still None. `wait` polls the sockets, whose descriptors `polled` maps to connections."""
    conns = {} if engine.pending or engine.internal else _find_connections(engine, requests)
    if len(conns) < len(requests):
        return start(engine, timeout)
    started, flights = engine.now, {}
    seconds = min(timeout, REPEAT_S)
    for index, (conn, session) in enumerate(conns.items()):
        number = conn.take_id()
        if session is None:
            frame = requests[index].encode(number, milliseconds(timeout))
        else:
            lane, timeout_ms = session.free[-1], milliseconds(vote_end(0.0, timeout))
            txn_id = wire.transaction_id(lane.id, lane.sequence + 1)
            frame = wire.execute_request(number, timeout_ms, txn_id, requests[index].items, 0, wire.EXECUTE_STEPS)
            session.state = DEAD  # after an exception, the state of the lane would be unknown
        assert conn.sock is not None
        try:
            sent = conn.sock.send(frame[0]) if len(frame) == 1 else conn.sock.sendmsg(frame[:BUFFERS_MAX])
        except OSError:  # the engine will get the same error, and handle it
            sent = 0
        flights[conn] = index, number, frame, sent, session
        if sent < sum(map(len, frame)) or (conn.secure is not None and conn.secure.has_unsent):
            seconds = 0
        elif conn.patience < seconds:
            seconds = conn.patience
    while engine.now < started + seconds:
        try:
            events = wait(started + seconds - engine.now)
        except BaseException:
            if not engine.closed:  # a signal handler has raised it; keep the connections
                _hand_over(engine, flights, start, started, timeout).cancel(INTERRUPTED)
                engine.steady = True
            raise
        check_fork(engine)
        for descriptor, _ in events:
            ready = polled.get(descriptor)
            if ready is None or ready not in flights:
                return _hand_over(engine, flights, start, started, timeout)
            index, number, _, _, session = flights[ready]
            count = ready.into(engine.buffer_view)
            results[index] = _take_result(ready, requests[index], number, session, count) if count > 0 else None
            if results[index] is None:
                op = _hand_over(engine, flights, start, started, timeout)
                ready.receive(Piece(None, ready, wire.EXECUTE), count)
                return op
            del flights[ready]
            if not flights:
                return DONE
    return _hand_over(engine, flights, start, started, timeout)


def _take_result(conn: Connection, request: Any, number: int, session: Session | None, count: int) -> Any:
    """Returns the result if the `count` bytes in the engine's buffer are a complete response that reports success."""
    engine = conn.engine
    if session is None:
        found = wire.take_result(engine.buffer, count, number, request.kind, request.parser)
    else:
        found = wire.take_result(engine.buffer, count, number, wire.TRANSACTION_RESULT)
        if found is None or found.outcome != COMMITTED:
            return None
        session.free[-1].sequence += 1
        session.state = OPEN
        session.touch()
    if found is not None:
        conn.touched, conn.answered = engine.now, True
    return found


def _hand_over(engine: Engine, flights: dict[Connection, Flight], start: Start, started: float, timeout: float) -> Op:
    """Continues the round as an operation, which adopts the requests in flight and takes their lanes."""
    sessions = [session for *_, session in flights.values() if session is not None]
    now, engine.now = engine.now, started
    try:
        for session in sessions:
            session.state = OPEN
        op = start(engine, timeout)
        for conn, (_, number, frame, sent, _) in flights.items():
            piece = conn.waiting.pop()
            conn.put_under_way(piece, number)
            conn.settle([(piece, frame)], sent)
    except BaseException:
        for session in sessions:
            session.state = DEAD
        raise
    engine.now = now
    return op
