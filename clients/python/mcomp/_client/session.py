# SPDX-License-Identifier: Apache-2.0
"""A session is an engine and a poll object, driven by the calling thread. The blocking interface uses one for each call in flight."""
from __future__ import annotations

import math
import socket
import time
from typing import TYPE_CHECKING, TypeVar

from .._base.portable import POLLIN, POLLOUT, new_poll
from .._conn.engine import Watcher
from .._data.fast_path import INTERRUPTED, ask, check_fork, exchange, execute
from .._txn.transact import inherit

if TYPE_CHECKING:
    from .._conn.connection import Connection
    from .._conn.line_locks import Turns
    from .._conn.ops import Op
    from .._data.calls import Call
    from .options import Options

T = TypeVar("T")
POLL_S_MAX = 3600  # of one wait; the caller then waits again


class _Session(Watcher):
    """An engine that the calling thread drives."""

    def __init__(self, options: Options, turns: Turns) -> None:
        self.options = options
        self.engine = options.engine(self, turns)
        self._begin()

    def _begin(self) -> None:
        self.poll = new_poll()
        self.connections: dict[int, Connection] = {}
        self.op: Op | None = None  # that is waited for

    def watch(self, conn: Connection, sock: socket.socket, write: bool) -> None:
        self.connections[sock.fileno()] = conn
        self.poll.register(sock, POLLIN | POLLOUT if write else POLLIN)

    def forget(self, conn: Connection, sock: socket.socket) -> None:
        if self.connections.pop(sock.fileno(), None) is not None:
            self.poll.unregister(sock)

    def wait(self, seconds: float) -> list[tuple[int, int]]:
        """For something to happen, at most so long."""
        if seconds > POLL_S_MAX:
            seconds = POLL_S_MAX
        events: list[tuple[int, int]] = self.poll.poll(math.ceil(seconds * 1000) if seconds > 0 else 0)
        self.engine.now = time.monotonic()
        return events

    def run(self, call: Call[T], timeout: float) -> Op:
        """Begin it, and return when it is done."""
        engine = self.engine
        engine.steady = False
        engine.tick()
        if call.move:
            op = exchange(engine, *call.move, timeout, self.wait)
        elif call.question:
            op = ask(engine, call.question, call.start, timeout, self.wait)
        else:
            op = execute(engine, call.plan, call.start, timeout, self.wait) if call.plan else call.start(engine, timeout)
        engine.flush()
        while not op.done:
            check_fork(engine)
            self.op = op
            self.turn(math.inf)
        self.op, engine.steady = None, True
        return op

    def turn(self, seconds: float) -> list[tuple[int, int]]:
        """Wait for something to happen, at most so long, and do what it asks for. Returns what has happened, as select.poll() does."""
        engine = self.engine
        engine.steady = True
        events = self.wait(min(engine.next_time() - engine.now, seconds))
        engine.steady = False
        for fd, event in events:  # before the time-outs: an answer that has come counts
            conn = self.connections.get(fd)
            if conn is not None:
                conn.on_event(bool(event & ~POLLOUT), bool(event & POLLOUT))
        engine.do_due()
        engine.flush()
        return events

    def settle(self) -> None:
        """A call has ended, perhaps by an exception from anywhere, such as the user's Ctrl-C. Make the session good for others. May be called again, if it
        was interrupted."""
        engine, op = self.engine, self.op
        if not engine.steady:  # in the middle of something: make new connections, and go on with what the nodes know of us
            engine.drop()
            self._begin()
            new = self.options.engine(self, engine.turns)
            inherit(new, engine)
            self.engine = new
        elif op is not None:  # it was waited for: that can be given up in order, and the connections live
            self.op, engine.steady = None, False
            engine.tick()
            op.cancel(INTERRUPTED)
            engine.flush()
            engine.steady = True


class BellSession(_Session):
    """A session whose wait others can end."""

    def __init__(self, options: Options, turns: Turns) -> None:
        self.bell, self.rope = socket.socketpair()
        self.bell.setblocking(False)
        self.rope.setblocking(False)
        super().__init__(options, turns)

    def _begin(self) -> None:
        super()._begin()
        self.poll.register(self.bell, POLLIN)

    def ring(self) -> None:
        """End the wait, from any thread."""
        try:
            self.rope.send(b"!")
        except OSError:  # it was closed, or rung often enough
            pass

    def turn(self, seconds: float) -> list[tuple[int, int]]:
        events = super().turn(seconds)
        if any(fd == self.bell.fileno() for fd, _ in events):
            self.bell.recv(4096)
        return events

    def close(self) -> None:
        """All that it has."""
        self.engine.close()
        self.bell.close()
        self.rope.close()

    def abandon(self) -> None:
        """In the child of a fork."""
        self.engine.forget()
        self.bell.close()
        self.rope.close()


def _move(source: list[_Session | None], to: list[_Session | None]) -> bool:
    """Move the last to another list, if there is one. It is never in none, and never in both: this is one call, which nothing can come between."""
    try:
        to.extend(map(list.pop, (source,)))
    except IndexError:
        return False
    return True

