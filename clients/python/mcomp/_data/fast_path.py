# SPDX-License-Identifier: Apache-2.0
"""The short way for what is nearly always so when a thread waits for each of its calls: a range, a transaction or a question that concerns one node, whose
connection has nothing else to do, and an answer that comes in one piece. It takes a third of the time that operations and pieces take, or less. Whatever is
not so becomes an operation like any other, with what was sent and received so far."""
from __future__ import annotations

from typing import Any, Callable

from .._base import wire
from .._conn.connection import BUFFERS_MAX, Connection, milliseconds
from .._conn.engine import Engine
from .._conn.ops import Epochs, Op, Question, RangeOp, WAITING, Why
from .._txn import sessions
from .._txn.coordinator import REPEAT_S, Reason, Says
from .._txn.plan import Plan
from .._txn.transact import vote_end
from ..errors import Closed, Status


class _Done(Op):
    """An operation that needed no engine."""

    done = True

    def __init__(self, value: Any) -> None:  # pylint: disable=super-init-not-called
        self.value = value


Start = Callable[[Engine, float], Op]
DONE = _Done(None)  # it has nothing to tell
INTERRUPTED = Why(Status.CANCELLED, "the call was interrupted")


def check_fork(engine: Engine) -> None:
    """While we waited, a signal handler may have forked the process, and this is the child."""
    if engine.closed:
        raise Closed("a signal handler forked the process during this call, which continues in the parent")


def exchange(engine: Engine, write: bool, address: int, view: memoryview, epochs: Epochs, timeout: float, wait: Callable[[float], object]) -> Op:
    """Read into the view, or write it. wait: for something to happen, at most so many seconds; returns whether anything has."""
    size, length = engine.config.segment_size, len(view)
    conn = engine.connections.get(address // size)
    if (conn is None or engine.pending or engine.internal or not 0 < length <= min(conn.max_message, size - address % size) or not conn.is_free()
            or conn.sock is None):
        return RangeOp(engine, timeout, write, address, view, epochs).begin()
    begin, number, left_ms = engine.now, conn.take_id(), milliseconds(timeout)
    epoch = epochs.get(conn.node, 0)
    frame: list[wire.Buffer]
    if write:
        frame = conn.encode_write(number, left_ms, address, view, epoch)
    else:
        frame = [wire.read_request(number, left_ms, address, length, epoch)]
    try:
        sent = conn.sock.sendmsg(frame) if write else conn.sock.send(frame[0])
    except OSError:
        return RangeOp(engine, timeout, write, address, view, epochs).begin()  # which meets the same, and knows what it means
    head = wire.write_answer(number) if write else wire.read_answer(number, length)  # after sending, this takes no time: the node is working
    places: tuple[memoryview, ...] = () if write else conn.places(head, view)
    count = 0
    waited: object = False
    if sent == sum(map(len, frame)) and (conn.secure is None or not conn.secure.has_unsent):
        try:
            waited = wait(timeout if timeout < conn.patience else conn.patience)
        except BaseException:  # from a signal handler
            _give_up(_go_on(conn, RangeOp(engine, timeout, write, address, view, epochs).begin(), number, head, frame, sent, 0))
            raise
        check_fork(engine)
    if waited and write:
        count = conn.into(engine.buffer_view)
        if count == len(head) and engine.buffer.startswith(head):
            return _done(conn)
    elif waited:
        count = conn.into(*places)
        if count == len(head) + length and places[0] == head:
            return _done(conn)
    elif conn.probe is not None:
        conn.probe.monitor_request(begin)
    op = RangeOp(engine, timeout, write, address, view, epochs)
    op.deadline = begin + timeout
    return _go_on(conn, op.begin(), number, head, frame, sent, count)


def _done(conn: Connection, op: Op = DONE) -> Op:
    conn.touched = conn.engine.now
    conn.answered = True
    return op


def _go_on(conn: Connection, op: Op, number: int, head: bytes, frame: list[wire.Buffer], sent: int, count: int) -> Op:
    """As an operation that was begun, and whose only piece was sent, in full or in part, and answered with so many bytes, if with any."""
    piece = conn.waiting.pop()
    assert piece.op is not None and piece.state == WAITING
    piece.head = head
    conn.put_under_way(piece, number)
    conn.settle([(piece, frame)], sent)
    if count > 0:
        conn.receive(piece, count)
    return op


def _give_up(op: Op) -> None:
    """An exception came while the answer was waited for. The connection stays good."""
    op.cancel(INTERRUPTED)
    op.engine.steady = True


def _find_session(engine: Engine, plan: Plan) -> sessions.Session | None:
    """Of the only node, if that is free, and probably answers at once, as it does to a busy worker."""
    conn = engine.connections.get(plan.shares[0].node) if len(plan.shares) == 1 and (not plan.wait_ms or plan.request == wire.EXECUTE_STEPS) else None
    if conn is None or engine.pending or engine.internal or not conn.is_free() or not conn.sessions or plan.shares[0].length > conn.max_message:
        return None
    session = conn.sessions[0]  # which an operation would take, too
    return session if session.state == sessions.OPEN and session.free and not session.is_doubtful() else None


def _take_result(engine: Engine, plan: Plan, op: Op, number: int, head: bytes, count: int) -> Op | None:
    """Parses the `count` bytes at the start of the engine's buffer. Returns `op` if they say that the transaction has committed, or which condition does not
    hold. `head` is the expected start of the response, or empty for a step."""
    if count <= 0:
        return None
    share = plan.shares[0]
    if head:
        if engine.buffer.startswith(head, 0, count) and share.take_data(bytes(engine.buffer_view[len(head):count])):
            return op
    elif share.take_step(engine.buffer, count, number):
        return op
    result = wire.take_result(engine.buffer, count, number, wire.TRANSACTION_RESULT)
    if result is None:
        return None
    if result.outcome == Says.COMMITTED:
        return op if share.take(Says.COMMITTED, Reason.NONE, result) else None
    if result.outcome != Says.ABORTED or result.reason != Reason.COMPARE or not share.take(Says.ABORTED, Reason.COMPARE, result):
        return None
    if plan.request == wire.EXECUTE and not any(share.mismatches.values()):
        return None
    op.error = plan.refused()
    return op


def _resume(conn: Connection, start: Start, begin: float, timeout: float, number: int, frame: list[wire.Buffer], sent: int, count: int) -> Op:
    """Go on with an operation that has the deadline of a call that began at that time."""
    engine = conn.engine
    now, engine.now = engine.now, begin
    op = start(engine, timeout)
    engine.now = now
    return _go_on(conn, op, number, b"", frame, sent, count)


def _resume_run(session: sessions.Session, start: Start, begin: float, timeout: float, number: int, frame: list[wire.Buffer], sent: int, count: int) -> Op:
    """The same for a transaction, which takes the lane whose name was sent."""
    try:
        session.state = sessions.OPEN
        return _resume(session.conn, start, begin, timeout, number, frame, sent, count)
    except BaseException:
        session.state = sessions.DEAD
        raise


def execute(engine: Engine, plan: Plan, start: Start, timeout: float, wait: Callable[[float], object]) -> Op:
    """Do a transaction. start: begin it as an operation like any other."""
    session = _find_session(engine, plan)
    if session is None or session.conn.sock is None:
        return start(engine, timeout)
    conn, sock, lane, begin = session.conn, session.conn.sock, session.free[-1], engine.now
    number = conn.take_id()
    name = wire.transaction_id(lane.id, lane.sequence + 1)
    frame = plan.encode(conn, number, milliseconds(vote_end(0.0, timeout)), name)
    session.state = sessions.DEAD  # if an exception comes now, nobody knows what became of the transaction
    try:
        sent = sock.send(frame[0]) if len(frame) == 1 else sock.sendmsg(frame[:BUFFERS_MAX])
    except OSError:
        session.state = sessions.OPEN
        return start(engine, timeout)
    done, count = _Done(plan), 0  # prepared while the node is working
    head = wire.execute_answer(number, plan.shares[0].answer_length) if plan.request == wire.EXECUTE else b""
    if sent == sum(map(len, frame)) and (conn.secure is None or not conn.secure.has_unsent):
        try:
            waited = wait(timeout if timeout < REPEAT_S else REPEAT_S)
        except BaseException:  # from a signal handler
            _give_up(_resume_run(session, start, begin, timeout, number, frame, sent, 0))
            raise
        check_fork(engine)
        if waited:
            count = conn.into(engine.buffer_view)
    op = _take_result(engine, plan, done, number, head, count)
    if op is None:
        return _resume_run(session, start, begin, timeout, number, frame, sent, count)
    lane.sequence += 1
    session.state = sessions.OPEN
    session.touch()
    return _done(conn, op)


def ask(engine: Engine, question: Question, start: Start, timeout: float, wait: Callable[[float], object]) -> Op:
    """Ask a node something that changes nothing. start: as above."""
    node, kind, _, _, parser = question
    conn = engine.connections.get(node)
    if conn is None or engine.pending or engine.internal or not conn.is_free() or conn.sock is None:
        return start(engine, timeout)
    begin, number = engine.now, conn.take_id()
    frame = question.encode(number, milliseconds(timeout))
    try:
        sent = conn.sock.send(frame[0])
    except OSError:
        return start(engine, timeout)
    count = 0
    if sent == len(frame[0]) and (conn.secure is None or not conn.secure.has_unsent):
        try:
            waited = wait(timeout if timeout < conn.patience else conn.patience)
        except BaseException:  # from a signal handler
            _give_up(_resume(conn, start, begin, timeout, number, frame, sent, 0))
            raise
        check_fork(engine)
        if waited:
            count = conn.into(engine.buffer_view)
        elif conn.probe is not None:
            conn.probe.monitor_request(begin)
    result = wire.take_result(engine.buffer, count, number, kind, parser) if count > 0 else None
    if result is None:
        return _resume(conn, start, begin, timeout, number, frame, sent, count)
    return _done(conn, _Done(result))
