# SPDX-License-Identifier: Apache-2.0
"""Acquires and renews the locks of a grid object. It is one lock owner as defined in docs/reference/protocol.md, and
has its own connections.

Threads share one engine: a thread that waits for a lock drives it on behalf of all. When none does, a background thread
polls it, so that leases are renewed even if the application is busy or its event loop is blocked.
"""

from __future__ import annotations

import atexit
import contextlib
import functools
import importlib
import itertools
import math
import os
import queue
import socket
import threading
import time
import weakref
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from .._base import wire
from .._base.hooks import logger
from .._base.portable import boot_time as now
from .._base.threads import GreenletHandle, has_gevent, start_thread, unpatched
from .._conn.line_locks import LineLocks
from .._conn.ops import Piece, PlainOp
from .._data.locks import PENDING, HELD, RELEASED, Ticket
from ..errors import Closed, Error, Outcome, TimedOut
from .session import WakeableSession, _move

if TYPE_CHECKING:
    from .._conn.connection import Connection
    from .._conn.engine import Engine
    from .._data.exit_watch import ExitWatch
    from .options import Options

LEASE_S = 10.0  # the least that a lock without a lease gets; assumed until the node reports the actual lease
RENEWALS = 3  # renewals per lease period
RETRY_S = 0.1  # pause before a retry
REQUESTS = {
    kind: wire.MESSAGES[f"mcomp.v1.{name}"]
    for kind, name in {wire.TAKE: "Take", wire.RELEASE: "Release", wire.KEEP_OWNER: "KeepOwner"}.items()
}
POLL_S = 0.25  # poll interval; the node frees our locks unless a lost connection is restored within a second
WAIT_FOREVER_MS = (1 << 32) - 1


class _Request(PlainOp):
    """A lock request to one node. It is resent whenever the connection is lost."""

    sent_at = -math.inf

    def __init__(
        self,
        engine: Engine,
        timeout: float,
        node: int,
        kind: int,
        fields: dict[str, Any],
        done: Callable[[_Request], None],
        ticket: Ticket | None = None,
    ) -> None:
        super().__init__(engine, timeout)
        self.node, self.fields, self.callback, self.ticket = node, fields, done, ticket
        piece = Piece(self, engine.connections[node], kind)
        self.pieces[piece] = None
        self.begin()
        piece.conn.send_at_once(piece)

    def encode(self, piece: Piece, timeout_ms: int) -> list[wire.Buffer]:
        self.sent_at = now()
        if self.ticket is not None:  # a Take. When it is resent, it must not shorten the lease
            self.fields["lease_ms"] = int(self.ticket.node_state.requested_lease * 1000)
            if not self.ticket.value:
                self.fields["waited_us"] = int((self.sent_at - self.ticket.begun) * 1e6)
        elif piece.kind == wire.RELEASE:
            piece.head = wire.release_answer(piece.id)
        return [
            wire.ask_request(piece.id, timeout_ms, piece.kind, REQUESTS[piece.kind](**self.fields).SerializeToString())
        ]

    def take(self, piece: Piece, answer: wire.Answer) -> bool:
        if answer.kind != piece.kind:
            return False
        self.value = answer.parse_result()
        return self.value is not None

    def note(self, piece: Piece, outcome: Outcome) -> None:
        pass


class NodeLockState:
    """The owner's locks and lease at one node. Times are from now()."""

    def __init__(self, conn: Connection) -> None:
        self.conn = conn
        self.held: dict[int, Ticket] = {}  # by ticket number
        self.pending_count = 0  # number of acquire requests in flight
        self.epoch = conn.epoch  # epoch of the connection on which these locks were acquired or reclaimed
        self.lease = LEASE_S
        # the lease last requested, or 0. Every Take repeats it, in case the server has restarted
        self.requested_lease = 0.0
        self.deferred_lease = 0.0  # a shorter one that was requested while other locks relied on that, or 0
        self.lease_number = 0
        self.end, self.renew = -math.inf, math.inf  # when the lease expires and when to renew it, by our estimate
        self.renewal: _Request | None = None

    def set_lease(self, lease: float) -> None:
        """Changes the lease duration. A shorter one takes effect at once, since the node may already apply it."""
        if lease == self.lease and self.renew < math.inf:
            return
        at = now()
        self.lease, self.end, self.renew = lease, min(self.end, at + lease), min(self.renew, at + lease / RENEWALS)

    def extend_lease(self, request: _Request) -> None:
        """Extends the lease after a response. The lease counts from when the request was sent, so time spent waiting
        for a lock does not extend it."""
        if self.held and now() >= self.end:
            return  # the locks must first be marked as lost
        if request.sent_at + self.lease > self.end:
            self.end, self.renew = request.sent_at + self.lease, request.sent_at + self.lease / RENEWALS

    def request_lease(self, ticket: Ticket) -> None:
        """Adopts a new ticket's lease, or defers it. A ticket without one gets the latest, but at least LEASE_S."""
        current = self.requested_lease or LEASE_S
        if not ticket.lease and current < LEASE_S:
            ticket.lease = LEASE_S
        if not ticket.lease:
            ticket.lease = max(self.deferred_lease or current, LEASE_S)
        elif ticket.lease < current and (self.held or self.pending_count):
            self.deferred_lease = ticket.lease
        else:
            self.requested_lease, self.deferred_lease, self.lease_number = ticket.lease, 0.0, ticket.number

    def apply_deferred_lease(self) -> None:
        """Shortens the lease once no lock relies on a longer one."""
        lease = self.deferred_lease
        if not self.pending_count and all((ticket.lease or 0) <= lease for ticket in self.held.values()):
            self.set_lease(min(self.lease, lease))
            self.requested_lease, self.deferred_lease = lease, 0.0
            self.epoch -= 1  # reclaiming the locks sends the new lease

    def is_stale(self, grant: _Request) -> bool:
        """Returns true if the lease may have expired since the node granted this request."""
        lease: float = grant.value.lease_ms / 1000 or self.lease
        return now() >= min(self.end, grant.sent_at + lease - lease / RENEWALS)


class Locker:
    """The lock manager of one grid object. A thread must hold the token from the list `free` to use the engine. The
    token is moved atomically, because a signal handler may raise an exception at any point."""

    def __init__(self, options: Options) -> None:
        self.owner, self.numbers = os.urandom(16), itertools.count(1)
        self.name = f"{socket.gethostname()} {os.getpid()}"
        self.nodes: dict[int, NodeLockState] = {}
        self.tickets: dict[int, Ticket] = {}  # all tickets that a node may know, by number
        # for each name or address, the ticket with which the main thread last entered a block
        self.entered: weakref.WeakValueDictionary[str | int, Ticket] = weakref.WeakValueDictionary()
        # actions that need the engine. They must be idempotent: an interrupted one runs again
        self.actions: deque[Callable[[], None]] = deque()
        self.exits: deque[ExitWatch] = deque()  # of `with` statements that have ended
        self.has_gevent = has_gevent()
        self.options = options
        self.session = WakeableSession(options, LineLocks(), is_native=True)
        self.free: list[Any] = [None]
        self.lost: list[list[Any]] = []  # token lists of threads that were interrupted while releasing the token
        self.leader: int | None = None  # the thread that holds the token
        self.waiting: dict[queue.SimpleQueue[Any], None] = {}  # wakeup queues of the threads that wait for the token
        self.async_tickets: set[Ticket] = set()  # pending tickets for which no thread blocks
        self.broken = self.stopping = self.ended = False
        self.is_idle = True  # the background thread may be waiting without a timeout
        self.alarm: queue.SimpleQueue[None] = unpatched("queue", "SimpleQueue")()
        self.thread = start_thread(self._run, "mcomp-locks")
        atexit.register(self.close)  # release locks at exit, so that others need not wait for the lease to expire

    # ---- callable from any thread ----

    def acquire(self, ticket: Ticket, timeout: float) -> None:
        """Blocks until the lock is acquired, or raises Error. leave() cancels or releases it at any time."""
        if self.has_gevent:
            self._acquire_in_greenlet(ticket, timeout)
            return
        if ticket.wait and timeout == math.inf:
            self._check_deadlock(ticket)
        wakeup: queue.SimpleQueue[Ticket | Error | None] = queue.SimpleQueue()
        ticket.done = wakeup.put
        self._submit(ticket, timeout)
        outcome = None
        while outcome is None:
            has_driven = self._try_drive(lambda: self.stopping or not wakeup.empty(), math.inf)
            if not has_driven:
                self.waiting[wakeup] = None
                self.session.wake_up()
            try:
                outcome = wakeup.get(timeout=0 if has_driven and not self.stopping else POLL_S)
            except queue.Empty:
                if self.ended:
                    raise Closed("the grid is closed") from None
        self.waiting.pop(wakeup, None)
        if isinstance(outcome, Error):
            raise outcome

    def _check_deadlock(self, request: Ticket) -> None:
        """Raises RuntimeError if the application's only thread is about to wait for its own block. With more threads,
        the block may be in a generator that another one finishes."""
        outer = self.entered.get(request.place or request.address)
        is_excluded = outer is not None and outer.is_held and not (outer.shared and request.shared)
        if is_excluded and set(threading.enumerate()) == {threading.current_thread(), self.thread}:
            raise RuntimeError(
                f"this thread is inside {request.describe()}, and would wait for itself: grid.lock() is not "
                "re-entrant, so pass the outer block's lock object to the inner code"
            )

    def _acquire_in_greenlet(self, ticket: Ticket, timeout: float) -> None:
        """Leaves the engine to the background thread. A greenlet that held the token could not renew any lease while
        another greenlet computes."""
        greenlet, wakeup = GreenletHandle(), importlib.import_module("gevent.queue").Queue()
        ticket.spawn = greenlet.spawn
        self.acquire_async(ticket, timeout, functools.partial(greenlet.call_soon, wakeup.put))
        while not self.ended:
            with contextlib.suppress(queue.Empty):
                outcome = wakeup.get(timeout=POLL_S)
                if isinstance(outcome, Error):
                    raise outcome
                return
        raise Closed("the grid is closed")

    def acquire_async(self, ticket: Ticket, timeout: float, done: Callable[[Ticket | Error], None]) -> None:
        """Starts to acquire a lock without blocking. done() is called in an arbitrary thread."""

        def finish(outcome: Ticket | Error) -> None:
            self.async_tickets.discard(ticket)
            done(outcome)

        ticket.done = finish
        self.async_tickets.add(ticket)
        self._submit(ticket, timeout)
        self.session.wake_up()

    def _submit(self, ticket: Ticket, timeout: float) -> None:
        if self.ended:
            raise Closed("the grid is closed")
        ticket.locker, ticket.deadline = self, time.monotonic() + timeout
        if ticket.place:
            ticket.lookup_timeout = self.options.lookup_timeout(max(timeout, 0.0))
        self.actions.append(lambda: self._start_acquire(ticket))
        if self.is_idle or self.async_tickets:
            self.alarm.put(None)

    def leave(self, ticket: Ticket) -> None:
        """Releases the lock, or cancels the wait for it. Idempotent."""
        if ticket.state != RELEASED and not self.ended:
            self.async_tickets.discard(ticket)
            self.actions.append(lambda: self._leave(ticket))
            if not self._try_drive(lambda: False, None):
                self.session.wake_up()

    def close(self) -> None:
        """Releases all locks and stops the background thread."""
        self.stopping = True
        self.alarm.put(None)
        self.session.wake_up()
        # do not join from a signal handler or callback: the thread stops after that returns
        if threading.get_ident() not in (self.leader, self.thread.ident):
            self.thread.join()
        atexit.unregister(self.close)

    def forget(self) -> None:
        """Drops all state in the child of a fork. The locks remain the parent's."""
        self.ended = True
        atexit.unregister(self.close)
        for node_state in self.nodes.values():
            node_state.end = -math.inf
        self.session.abandon()

    # ---- driving the engine ----

    def _try_drive(self, is_done: Callable[[], bool], seconds: float | None) -> bool:
        """Drives the engine until is_done(). With `seconds` 0 it polls once, and with None it only sends. Returns false
        if another thread holds the token; the caller must then wake that thread."""
        held: list[Any] = []
        try:
            for one in list(self.lost):
                _move(one, self.free)
                self.lost.remove(one)
            if not _move(self.free, held):
                return False
            self.leader = threading.get_ident()
            self._drive(is_done, seconds)
            return True
        finally:
            if held:
                try:
                    self.leader = None
                    _move(held, self.free)
                    self._wake_next()
                except BaseException:  # interrupted again, during this cleanup
                    self.lost.append(held)
                    raise

    def _wake_next(self) -> None:
        try:
            self.waiting.popitem()[0].put(None)
        except KeyError:
            if self.async_tickets or self.stopping:
                self.alarm.put(None)

    def _drive(self, is_done: Callable[[], bool], seconds: float | None) -> None:
        session = self.session
        try:
            while not is_done():
                if self.broken or not session.engine.steady:
                    self._recover()
                engine = session.engine
                engine.steady = False
                engine.tick()
                while self.exits:
                    self._finish_exit(self.exits[0].ticket)
                    self.exits.popleft()
                while self.actions:
                    self.actions[0]()
                    self.actions.popleft()
                due = math.inf
                for node_state in self.nodes.values():
                    due = min(due, self._maintain_lease(node_state))
                engine.flush()
                if seconds is not None:
                    session.poll_once(min(seconds, max(0.0, due - now())))
                engine.steady = True
                if not seconds:
                    return
        finally:
            if not session.engine.steady:
                self.broken = True
                session.settle()

    def _recover(self) -> None:
        """Recovers from an exception that interrupted the engine: starts a new engine and rebuilds the requests from
        the tickets."""
        self.broken = True
        self.session.settle()
        engine = self.session.engine
        engine.steady = False
        engine.tick()
        for node, node_state in self.nodes.items():
            node_state.conn, node_state.pending_count, node_state.renewal = engine.connection(node), 0, None
            node_state.epoch = -1  # forces all locks to be reclaimed
        for ticket in list(self.tickets.values()):
            ticket.claim = None
            if ticket.state == PENDING:
                self._send_acquire(ticket)
            elif ticket.state == RELEASED:
                self._release(ticket)
            elif not ticket.is_notified:
                ticket.done(ticket)
        engine.steady = True
        self.broken = False

    def _run(self) -> None:
        """The background thread. While no other thread drives the engine, it polls it to renew leases and restore lost
        connections."""
        while not self.stopping:
            if self.async_tickets or self.tickets or self.actions:
                self._try_drive(lambda: False, 0)
                self._try_drive(
                    lambda: self.stopping or not (self.async_tickets or self.session.engine.pending), math.inf
                )
            self.is_idle = True  # before the check, so that _submit() either sees this or is seen
            if self.actions or self.tickets or self.async_tickets:
                self.is_idle = False
            try:
                self.alarm.get(timeout=None if self.is_idle else POLL_S)
            except queue.Empty:
                pass
        held: list[Any] = []
        while not _move(self.free, held):  # wait until the thread that drives the engine releases the token
            for one in list(self.lost):
                _move(one, self.free)
            self.session.wake_up()
            try:
                self.alarm.get(timeout=RETRY_S)
            except queue.Empty:
                pass
        try:
            self._drive(lambda: False, None)
        finally:
            self.ended = True
            for node_state in self.nodes.values():
                self._release_all(node_state)
            for ticket in self.tickets.values():
                ticket.state = RELEASED if ticket.state == HELD else ticket.state
            self.session.close()  # also cancels all pending requests

    def _lock_fields(self, ticket: Ticket) -> dict[str, Any]:
        """Returns the fields that identify a lock in every request."""
        return {
            "address": ticket.address,
            "owner": self.owner,
            "ticket": ticket.number,
            "value": ticket.value,
            "memory": ticket.memory,
        }

    def _start_acquire(self, ticket: Ticket) -> None:
        if ticket.number or ticket.state == RELEASED:  # already started, or cancelled
            return
        node = ticket.address // self.session.engine.config.segment_size
        if node not in self.nodes:
            self.nodes[node] = NodeLockState(self.session.engine.connection(node))
        ticket.node_state, ticket.name = self.nodes[node], self.name if ticket.name is None else ticket.name
        ticket.number = next(self.numbers)
        self.tickets[ticket.number] = ticket
        ticket.node_state.request_lease(ticket)
        self._send_acquire(ticket)

    def _send_acquire(self, ticket: Ticket) -> None:
        node_state = ticket.node_state
        node_state.pending_count += 1
        # a longer lease applies only once the node has confirmed it
        node_state.set_lease(min(node_state.lease, node_state.requested_lease or math.inf))
        fields = {
            **self._lock_fields(ticket),
            "shared": ticket.shared,
            "wait_ms": WAIT_FOREVER_MS if ticket.wait and not ticket.lookup_timeout else 0,
            "lock": ticket.place,
            "name": ticket.name,
        }
        _Request(
            self.session.engine,
            ticket.lookup_timeout or ticket.deadline - self.session.engine.now,
            node_state.conn.node,
            wire.TAKE,
            fields,
            functools.partial(self._on_acquire_reply, ticket),
            ticket,
        )

    def _on_acquire_reply(self, ticket: Ticket, op: _Request) -> None:
        node_state, error = ticket.node_state, op.error
        node_state.pending_count -= 1
        ticket.was_sent |= op.sent_at > 0
        if error is None:
            if op.value.lease_ms and ticket.number >= node_state.lease_number:
                node_state.set_lease(op.value.lease_ms / 1000)
            node_state.extend_lease(op)
        if error is None and op.value.taken and ticket.state == PENDING:
            if node_state.is_stale(op):  # the node confirms the grant, or queues the ticket again
                self._send_acquire(ticket)
                return
            if not node_state.held:
                node_state.epoch = node_state.conn.epoch
            ticket.value, ticket.memory, ticket.holder_id = op.value.value, op.value.memory, op.value.holder
            ticket.address = op.value.address if ticket.place else ticket.address
            node_state.held[ticket.number] = ticket
            ticket.state = HELD
            ticket.done(ticket)
            ticket.is_notified = True
            return
        if error is None or (isinstance(error, TimedOut) and node_state.conn.ready):
            was_first, ticket.lookup_timeout = ticket.lookup_timeout, 0.0
            if was_first and ticket.state == PENDING and (ticket.wait or error) and time.monotonic() < ticket.deadline:
                self._send_acquire(ticket)
                return
            error = TimedOut(f"{ticket.describe()} is held by others", node=node_state.conn.node)
        ticket.done(error)
        if (
            op.error is None and op.value.taken
        ):  # the node had deferred the request, so the release may have overtaken it
            self._release(ticket)
        elif op.error is not None and ticket.was_sent and not ticket.is_declined(error):
            self._leave(ticket)
        elif ticket.state == PENDING:
            ticket.state = RELEASED
            self.tickets.pop(ticket.number, None)

    def _leave(self, ticket: Ticket) -> None:
        if ticket.state == RELEASED:
            return
        ticket.state, ticket.exit_watch = RELEASED, None
        if ticket.number:
            ticket.node_state.held.pop(ticket.number, None)
            self._release(ticket)

    def _finish_exit(self, ticket: Ticket) -> None:
        """Releases a lock whose __exit__() a signal handler has prevented."""
        if ticket.has_exited():
            ticket.mark_released()
            self._leave(ticket)

    def _release(self, ticket: Ticket) -> None:
        _Request(
            self.session.engine,
            math.inf,
            ticket.node_state.conn.node,
            wire.RELEASE,
            self._lock_fields(ticket),
            functools.partial(self._on_release_reply, ticket),
        )

    def _on_release_reply(self, ticket: Ticket, op: _Request) -> None:
        self.tickets.pop(ticket.number, None)
        if op.error is None:
            ticket.node_state.extend_lease(op)

    def _mark_lost(self, ticket: Ticket) -> None:
        """Treats the lock as lost and calls its callback. Also releases it, in case the node still considers it
        held."""
        if ticket.state != HELD:
            return
        self._leave(ticket)
        lock = ticket.lock() if ticket.lock else None
        if ticket.lost is not None and lock is not None:
            try:
                if ticket.spawn:
                    ticket.spawn(ticket.lost, lock)
                else:
                    ticket.lost(lock)
            except Exception:  # pylint: disable=broad-except
                logger().exception("a function that is told of lost locks failed")

    def _maintain_lease(self, node_state: NodeLockState) -> float:
        """Expires, reclaims and renews the locks at one node as needed. Returns when to call again."""
        if node_state.deferred_lease:
            node_state.apply_deferred_lease()
        if not node_state.held and not node_state.pending_count:
            return math.inf
        at = now()
        if at >= node_state.end:
            for ticket in list(node_state.held.values()):
                self._mark_lost(ticket)
        if node_state.epoch != node_state.conn.epoch:  # after a reconnect, the locks must be reclaimed
            node_state.epoch = node_state.conn.epoch
            for ticket in list(node_state.held.values()):
                if ticket.claim is None:  # a pending claim is resent on each new connection
                    fields = {
                        **self._lock_fields(ticket),
                        "shared": ticket.shared,
                        "name": ticket.name,
                    }
                    ticket.claim = _Request(
                        self.session.engine,
                        math.inf,
                        node_state.conn.node,
                        wire.TAKE,
                        fields,
                        functools.partial(self._on_reclaim_reply, ticket),
                        ticket,
                    )
        if at >= node_state.renew:
            if node_state.renewal is None:
                node_state.renewal = _Request(
                    self.session.engine,
                    math.inf,
                    node_state.conn.node,
                    wire.KEEP_OWNER,
                    {"owner": self.owner},
                    lambda op: self._on_renew_reply(node_state, op),
                )
            node_state.renew = at + RETRY_S
        return min(node_state.renew, node_state.end if at < node_state.end else math.inf)

    def _on_reclaim_reply(self, ticket: Ticket, op: _Request) -> None:
        ticket.claim = None
        if op.error is None:
            ticket.node_state.extend_lease(op)
        if op.error is not None or not op.value.taken:
            self._mark_lost(ticket)

    def _on_renew_reply(self, node_state: NodeLockState, op: _Request) -> None:
        node_state.renewal = None
        if op.error is not None:
            return
        node_state.extend_lease(op)
        if not op.value.known:
            node_state.epoch -= 1  # forces all locks to be reclaimed
        for number in op.value.lost:
            if number in node_state.held:
                self._mark_lost(node_state.held[number])

    def _release_all(self, node_state: NodeLockState) -> None:
        """Releases all locks at the node with one request, if it can be sent without blocking."""
        request = wire.Request(id=wire.ID_HELLO)
        request.keep_owner.owner, request.keep_owner.end = self.owner, True
        conn = node_state.conn
        if conn.ready and not conn.blocked and not conn.rest and conn.sock is not None:
            try:
                conn.sock.send(wire.frame(request))
            except OSError:
                pass  # the node will notice the closed connection
