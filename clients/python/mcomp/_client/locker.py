# SPDX-License-Identifier: Apache-2.0
"""Keeps the locks of a grid: an owner in the sense of docs/protocol.md, on connections of its own. Threads share its engine: whoever waits for a lock runs it,
for himself and for all others. When nobody does, a thread of ours looks in now and then, so that the nodes hear of us whatever the program does, be it that its
event loop stands still or that it computes."""
from __future__ import annotations

import atexit
import functools
import itertools
import math
import os
import queue
import socket
import threading
import time
from collections import deque
from typing import TYPE_CHECKING, Any, Callable

from .._base import wire
from .._base.hooks import logger
from .._base.portable import now_asleep as now
from .._conn.line_locks import Turns
from .._conn.ops import Piece, PlainOp
from .._data.locks import ASKS, HELD, LEFT, Ticket
from ..errors import Closed, Error, Outcome, TimedOut
from .session import BellSession, _move

if TYPE_CHECKING:
    from .._conn.connection import Connection
    from .._conn.engine import Engine
    from .options import Options

LEASE_S = 10.0  # until the first answer
RENEWALS = 3  # in a lease
AGAIN_S = 0.1  # pause before what could not be done is tried again
NAMES = {wire.TAKE: "take", wire.RELEASE: "release", wire.KEEP_OWNER: "keep_owner"}  # of fields
LOOK_S = 0.25  # a lost connection must be there again within a second
FOR_EVER = (1 << 32) - 1


class _Request(PlainOp):
    """To one node, and again whenever the connection is lost."""

    sent_at = -math.inf

    def __init__(self, engine: Engine, timeout: float, node: int, kind: int, fields: dict[str, Any], done: Callable[[_Request], None],
                 begun: float | None = None) -> None:
        super().__init__(engine, timeout)
        self.node, self.fields, self.callback, self.begun = node, fields, done, begun
        self.add_piece(node, kind)
        self.begin()

    def encode(self, piece: Piece, timeout_ms: int) -> list[wire.Buffer]:
        self.sent_at = now()
        if self.begun is not None:
            self.fields["waited_us"] = int((self.sent_at - self.begun) * 1e6)
        return [wire.frame(wire.Request(id=piece.id, timeout_ms=timeout_ms, **{NAMES[piece.kind]: self.fields}))]

    def take(self, piece: Piece, answer: wire.Answer) -> bool:
        if answer.kind != piece.kind:
            return False
        self.value = getattr(answer.full, answer.full.WhichOneof("result"))
        return True

    def note(self, piece: Piece, outcome: Outcome) -> None:
        pass


class Post:
    """What we have at one node. Times are those of now()."""

    def __init__(self, conn: Connection) -> None:
        self.conn = conn
        self.held: dict[int, Ticket] = {}  # by number
        self.asks = 0  # callers that wait for locks
        self.epoch = conn.epoch  # of the connection on which the node knows them
        self.lease = LEASE_S
        self.wanted = 0.0  # the lease that was asked for last, by this ticket; 0: none was. A new server learns it from each Take
        self.lease_number = 0
        self.end, self.renew = -math.inf, math.inf  # of the lease, as far as we know
        self.keeping: _Request | None = None

    def set_lease(self, lease: float) -> None:
        """The node may count with this one from now on."""
        at = now()
        self.lease, self.end, self.renew = lease, min(self.end, at + lease), min(self.renew, at + lease / RENEWALS)

    def heard(self, request: _Request) -> None:
        """It was answered. One that has waited for a lock meanwhile renews nothing."""
        if request.sent_at + self.lease > self.end:
            self.end, self.renew = request.sent_at + self.lease, request.sent_at + self.lease / RENEWALS


class Locker:
    """See above. The right to use the engine is in `free`, and moves at one stroke, as a grid's sessions do: an exception may come from a signal handler at
    any time."""

    def __init__(self, options: Options) -> None:
        self.owner, self.numbers = os.urandom(16), itertools.count(1)
        self.name = f"{socket.gethostname()} {os.getpid()}"
        self.posts: dict[int, Post] = {}
        self.known: dict[int, Ticket] = {}  # by number: all that nodes may know
        self.asked: deque[Callable[[], None]] = deque()  # what is to be done with the engine. Each may be done twice, if the first time was interrupted
        self.session = BellSession(options, Turns())
        self.free: list[Any] = [None]
        self.lost: list[list[Any]] = []  # what those could not give back who were interrupted again
        self.leader: int | None = None  # the thread that has it
        self.waiting: dict[queue.SimpleQueue[Any], None] = {}  # of threads that would lead
        self.guests: set[Ticket] = set()  # for which no thread waits
        self.broken = self.stopping = self.ended = False
        self.alarm: queue.SimpleQueue[None] = queue.SimpleQueue()
        self.thread = threading.Thread(target=self._run, name="mcomp-locks", daemon=True)
        self.thread.start()
        atexit.register(self.close)  # so that others need not wait until the nodes miss us

    # ---- from any thread ----

    def take(self, ticket: Ticket, timeout: float) -> None:
        """Take a lock, and wait for it. leave() gives it up, at any time. Raises Error."""
        bell: queue.SimpleQueue[Ticket | Error | None] = queue.SimpleQueue()
        ticket.done = bell.put
        self._ask(ticket, timeout)
        found = None
        while found is None:
            led = self._use(lambda: self.stopping or not bell.empty(), math.inf)
            if not led:
                self.waiting[bell] = None
                self.session.ring()
            try:
                found = bell.get(timeout=0 if led and not self.stopping else LOOK_S)
            except queue.Empty:
                if self.ended:
                    raise Closed("the grid is closed") from None
        self.waiting.pop(bell, None)
        if isinstance(found, Error):
            raise found

    def take_later(self, ticket: Ticket, timeout: float, done: Callable[[Ticket | Error], None]) -> None:
        """The same for those who do not wait: done() is called in some thread."""
        def end(found: Ticket | Error) -> None:
            self.guests.discard(ticket)
            done(found)
        ticket.done = end
        self.guests.add(ticket)
        self._ask(ticket, timeout)
        self.session.ring()

    def _ask(self, ticket: Ticket, timeout: float) -> None:
        if self.ended:
            raise Closed("the grid is closed")
        ticket.locker, ticket.deadline = self, time.monotonic() + timeout
        self.asked.append(lambda: self._begin(ticket))
        if not self.known or self.guests:
            self.alarm.put(None)

    def leave(self, ticket: Ticket) -> None:
        """Release it, or wait for it no more. Does nothing if that was done before."""
        if ticket.state != LEFT and not self.ended:
            self.guests.discard(ticket)
            self.asked.append(lambda: self._leave(ticket))
            if not self._use(lambda: False, None):
                self.session.ring()

    def close(self) -> None:
        """Release all, and end the thread."""
        self.stopping = True
        self.alarm.put(None)
        self.session.ring()
        if threading.get_ident() not in (self.leader, self.thread.ident):  # else this is called from a handler, and the end comes behind it
            self.thread.join()
        atexit.unregister(self.close)

    def forget(self) -> None:
        """In the child of a fork: the locks are the parent's."""
        self.ended = True
        atexit.unregister(self.close)
        for post in self.posts.values():
            post.end = -math.inf
        self.session.abandon()

    # ---- using the engine ----

    def _use(self, is_done: Callable[[], bool], seconds: float | None) -> bool:
        """Work with the engine until that is so; with 0 once, with None only to send. False: another thread does, and is to be rung for."""
        held: list[Any] = []
        try:
            for one in list(self.lost):
                _move(one, self.free)
                self.lost.remove(one)
            if not _move(self.free, held):
                return False
            self.leader = threading.get_ident()
            self._lead(is_done, seconds)
            return True
        finally:
            if held:
                try:
                    self.leader = None
                    _move(held, self.free)
                    self._wake_next()
                except BaseException:  # again, in here
                    self.lost.append(held)
                    raise

    def _wake_next(self) -> None:
        try:
            self.waiting.popitem()[0].put(None)
        except KeyError:
            if self.guests or self.stopping:
                self.alarm.put(None)

    def _lead(self, is_done: Callable[[], bool], seconds: float | None) -> None:
        session = self.session
        try:
            while not is_done():
                if self.broken or not session.engine.steady:
                    self._repair()
                engine = session.engine
                engine.steady = False
                engine.tick()
                while self.asked:
                    self.asked[0]()
                    self.asked.popleft()
                due = min((self._look_after(post) for post in self.posts.values()), default=math.inf)
                engine.flush()
                if seconds is not None:
                    session.turn(min(seconds, max(0.0, due - now())))
                engine.steady = True
                if not seconds:
                    return
        finally:
            if not session.engine.steady:
                self.broken = True
                session.settle()

    def _repair(self) -> None:
        """An exception came in the middle of something. Go on with another engine and what the tickets say."""
        self.broken = True
        self.session.settle()
        engine = self.session.engine
        engine.steady = False
        engine.tick()
        for node, post in self.posts.items():
            post.conn, post.epoch, post.asks, post.keeping = engine.connection(node), -1, 0, None  # which has all claimed
        for ticket in list(self.known.values()):
            ticket.claim = None
            if ticket.state == ASKS:
                self._ask_node(ticket)
            elif ticket.state == LEFT:
                self._release(ticket)
            elif not ticket.is_told:
                ticket.done(ticket)
        engine.steady = True
        self.broken = False

    def _run(self) -> None:
        """When nobody else does, look in now and then, so that the nodes hear of us and lost connections are made again."""
        while not self.stopping:
            if self.guests or self.known or self.asked:
                self._use(lambda: False, 0)
                self._use(lambda: self.stopping or not (self.guests or self.session.engine.pending), math.inf)
            try:
                self.alarm.get(timeout=LOOK_S if self.guests or self.known or self.asked else None)
            except queue.Empty:
                pass
        held: list[Any] = []
        while not _move(self.free, held):  # who leads ends now
            for one in list(self.lost):
                _move(one, self.free)
            self.session.ring()
            try:
                self.alarm.get(timeout=AGAIN_S)
            except queue.Empty:
                pass
        try:
            self._lead(lambda: False, None)
        finally:
            self.ended = True
            for post in self.posts.values():
                self._say_end(post)
            for ticket in self.known.values():
                ticket.state = LEFT if ticket.state == HELD else ticket.state
            self.session.close()  # and with it all that waits

    def _about(self, ticket: Ticket) -> dict[str, Any]:
        """Fields of each message about a lock."""
        return {"address": ticket.address, "owner": self.owner, "ticket": ticket.number, "value": ticket.value, "memory": ticket.memory}

    def _begin(self, ticket: Ticket) -> None:
        if ticket.number or ticket.state == LEFT:  # begun already, or given up before
            return
        node = ticket.address // self.session.engine.config.segment_size
        if node not in self.posts:
            self.posts[node] = Post(self.session.engine.connection(node))
        ticket.post, ticket.name = self.posts[node], self.name if ticket.name is None else ticket.name
        ticket.number = next(self.numbers)
        self.known[ticket.number] = ticket
        if ticket.lease:
            ticket.post.wanted, ticket.post.lease_number = ticket.lease, ticket.number
        self._ask_node(ticket)

    def _ask_node(self, ticket: Ticket) -> None:
        post = ticket.post
        post.asks += 1
        post.set_lease(min(post.lease, post.wanted or math.inf))  # a longer one when the node has answered
        fields = {**self._about(ticket), "shared": ticket.shared, "wait_ms": FOR_EVER if ticket.wait else 0, "name": ticket.name,
                  "lease_ms": int(post.wanted * 1000)}
        _Request(self.session.engine, ticket.deadline - self.session.engine.now, post.conn.node, wire.TAKE, fields, functools.partial(self._answered, ticket),
                 ticket.begun)

    def _answered(self, ticket: Ticket, op: _Request) -> None:
        post, error = ticket.post, op.error
        post.asks -= 1
        if error is None:
            if op.value.lease_ms and ticket.number >= post.lease_number:
                post.set_lease(op.value.lease_ms / 1000)
            post.heard(op)
        if error is None and op.value.taken and ticket.state == ASKS:
            if not post.held:
                post.epoch = post.conn.epoch
            ticket.value, ticket.memory, ticket.holder_id = op.value.value, op.value.memory, op.value.holder
            post.held[ticket.number] = ticket
            ticket.state = HELD
            ticket.done(ticket)
            ticket.is_told = True
            return
        if error is None or (isinstance(error, TimedOut) and post.conn.ready):
            error = TimedOut(f"the lock at {ticket.address:#x} is held by others", node=post.conn.node)
        ticket.done(error)
        if op.error is not None and op.sent_at > 0:  # the node may know of us
            self._leave(ticket)
        elif ticket.state == ASKS:
            ticket.state = LEFT
            self.known.pop(ticket.number, None)

    def _leave(self, ticket: Ticket) -> None:
        if ticket.state == LEFT:
            return
        ticket.state = LEFT
        if ticket.number:
            ticket.post.held.pop(ticket.number, None)
            self._release(ticket)

    def _release(self, ticket: Ticket) -> None:
        _Request(self.session.engine, math.inf, ticket.post.conn.node, wire.RELEASE, self._about(ticket), functools.partial(self._left, ticket))

    def _left(self, ticket: Ticket, op: _Request) -> None:
        self.known.pop(ticket.number, None)
        if op.error is None:
            ticket.post.heard(op)

    def _lose(self, ticket: Ticket) -> None:
        """It is ours no more, as far as we can know. Where the node thinks otherwise, others are to have it."""
        if ticket.state != HELD:
            return
        self._leave(ticket)
        lock = ticket.lock() if ticket.lock else None
        if ticket.lost is not None and lock is not None:
            try:
                ticket.lost(lock)
            except Exception:  # pylint: disable=broad-except
                logger().exception("a function that is told of lost locks failed")

    def _look_after(self, post: Post) -> float:
        """Do what is due at one node, and say when to come again."""
        if not post.held and not post.asks:
            return math.inf
        at = now()
        if at >= post.end:
            for ticket in list(post.held.values()):
                self._lose(ticket)
        if post.epoch != post.conn.epoch:  # the node knows our locks on another connection, or not at all
            post.epoch = post.conn.epoch
            for ticket in list(post.held.values()):
                if ticket.claim is None:  # else it is being claimed on each connection that there is
                    fields = {**self._about(ticket), "shared": ticket.shared, "name": ticket.name, "lease_ms": int(post.wanted * 1000)}
                    ticket.claim = _Request(self.session.engine, math.inf, post.conn.node, wire.TAKE, fields, functools.partial(self._claimed, ticket))
        if at >= post.renew:
            if post.keeping is None:
                post.keeping = _Request(self.session.engine, math.inf, post.conn.node, wire.KEEP_OWNER, {"owner": self.owner}, lambda op: self._kept(post, op))
            post.renew = at + AGAIN_S
        return min(post.renew, post.end if at < post.end else math.inf)

    def _claimed(self, ticket: Ticket, op: _Request) -> None:
        ticket.claim = None
        if op.error is None:
            ticket.post.heard(op)
        if op.error is not None or not op.value.taken:
            self._lose(ticket)

    def _kept(self, post: Post, op: _Request) -> None:
        post.keeping = None
        if op.error is not None:
            return
        post.heard(op)
        if not op.value.known:
            post.epoch -= 1  # claim all
        for number in op.value.lost:
            if number in post.held:
                self._lose(post.held[number])

    def _say_end(self, post: Post) -> None:
        """Release all at once, if that needs no waiting."""
        request = wire.Request(id=wire.ID_HELLO)
        request.keep_owner.owner, request.keep_owner.end = self.owner, True
        conn = post.conn
        if conn.ready and not conn.blocked and not conn.rest and conn.sock is not None:
            try:
                conn.sock.send(wire.frame(request))
            except OSError:
                pass  # it finds out
