# SPDX-License-Identifier: Apache-2.0
"""A session is an engine and a poll object, driven by the calling thread. The blocking interface uses one for each call
in flight."""

from __future__ import annotations

import math
import socket
import time
from typing import TYPE_CHECKING, Any, TypeVar

from .._base.portable import POLLIN, POLLOUT, new_poll
from .._base.threads import socket_pair
from .._conn.connection import PROBE_AFTER_S, Connection
from .._conn.engine import Watcher
from .._data.fast_commit import FastCommit
from .._data.fast_path import INTERRUPTED, ask, check_fork, exchange, execute
from .._data.fast_round import run_round
from .._txn.transact import inherit

if TYPE_CHECKING:
    from .._conn.line_locks import LineLocks
    from .._conn.ops import Op
    from .._data.calls import Call
    from .options import Options

T = TypeVar("T")
POLL_S_MAX = 3600  # limit for one poll(); the caller then polls again


class _Session(Watcher):
    """An engine that the calling thread drives."""

    is_native = False  # see new_poll()
    running: tuple[Call[Any], float] | None = None  # the call of a grid that holds it, and since when

    def __init__(self, options: Options, turns: LineLocks) -> None:
        self.options = options
        self.engine = options.create_engine(self, turns)
        self._begin()

    def _begin(self) -> None:
        self.poll = new_poll(self.is_native)
        self.connections: dict[int, Connection] = {}
        self.op: Op | None = None  # the operation being waited for

    def watch(self, conn: Connection, sock: socket.socket, write: bool) -> None:
        self.connections[sock.fileno()] = conn
        self.poll.register(sock, POLLIN | POLLOUT if write else POLLIN)

    def forget(self, conn: Connection, sock: socket.socket) -> None:
        if self.connections.pop(sock.fileno(), None) is not None:
            self.poll.unregister(sock)

    def wait(self, seconds: float) -> list[tuple[int, int]]:
        """Polls the sockets for at most `seconds`, and returns the events."""
        if seconds > POLL_S_MAX:
            seconds = POLL_S_MAX
        events: list[tuple[int, int]] = self.poll.poll(math.ceil(seconds * 1000) if seconds > 0 else 0)
        self.engine.now = time.monotonic()
        return events

    def run(self, call: Call[T], timeout: float) -> Op:
        """Starts the call, and blocks until it is done."""
        engine = self.engine
        engine.steady = False
        if engine.internal and not engine.decisions and time.monotonic() > engine.now + PROBE_AFTER_S:
            # Unread acknowledgements would hide that a node has closed its connection since the last call.
            if self.poll_once(0):
                self.poll_once(0)
        engine.tick()
        if (engine.decisions or (call.plan and call.plan.takes_turns)) and (fast := self._commit(call, timeout)):
            op = fast
        elif call.move:
            op = exchange(engine, *call.move, timeout, self.wait)
        elif call.question:
            op = ask(engine, call.question, call.start, timeout, self.wait)
        elif call.plan:
            op = execute(engine, call.plan, call.start, timeout, self.wait)
        elif call.round:
            op = run_round(engine, *call.round, call.start, timeout, self.wait, self.connections)
        else:
            op = call.start(engine, timeout)
        engine.flush()
        while not op.done:
            check_fork(engine)
            self.op = op
            self.poll_once(math.inf)
        self.op, engine.steady = None, True
        return op

    def _commit(self, call: Call[T], timeout: float) -> Op | None:
        """Offers the call to the fast path for two-phase commit."""
        if self.engine.internal and not self.engine.decisions:  # probably acknowledgements, which would disable it
            self.poll_once(0)
        return FastCommit(self.engine, self.wait, self.connections).run(call.plan, call.start, timeout)

    def poll_once(self, seconds: float) -> list[tuple[int, int]]:
        """Runs one iteration of the event loop, waiting at most `seconds`. Returns the events like select.poll()."""
        engine = self.engine
        engine.steady = True
        events = self.wait(min(engine.next_time() - engine.now, seconds))
        engine.steady = False
        for fd, event in events:  # handle responses before timeouts, so that one that has arrived still counts
            conn = self.connections.get(fd)
            if conn is not None:
                conn.on_event(bool(event & ~POLLOUT), bool(event & POLLOUT))
        engine.do_due()
        engine.flush()
        return events

    def settle(self) -> None:
        """Makes the session reusable after a call, which may have been interrupted at any point, for example by Ctrl-C.
        Safe to call again if it is interrupted itself."""
        engine, op = self.engine, self.op
        if not engine.steady:  # the engine's state may be inconsistent: replace it, but keep the transaction sessions
            engine.drop()
            self._begin()
            new = self.options.create_engine(self, engine.turns)
            inherit(new, engine)
            self.engine = new
        elif op is not None:  # interrupted while polling: cancel the operation and keep the connections
            self.op, engine.steady = None, False
            engine.tick()
            op.cancel(INTERRUPTED)
            engine.flush()
            engine.steady = True


class WakeableSession(_Session):
    """A session whose poll can be interrupted from another thread."""

    def __init__(self, options: Options, turns: LineLocks, is_native: bool = False) -> None:
        self.is_native = is_native
        self.wake_reader, self.wake_writer = socket_pair()
        self.wake_reader.setblocking(False)
        self.wake_writer.setblocking(False)
        super().__init__(options, turns)

    def _begin(self) -> None:
        super()._begin()
        self.poll.register(self.wake_reader, POLLIN)

    def wake_up(self) -> None:
        """Interrupts the poll. Callable from any thread."""
        try:
            self.wake_writer.send(b"!")
        except OSError:  # the socket is closed, or already full of wakeups
            pass

    def poll_once(self, seconds: float) -> list[tuple[int, int]]:
        events = super().poll_once(seconds)
        for fd, _ in events:
            if fd == self.wake_reader.fileno():
                self.wake_reader.recv(4096)
        return events

    def close(self) -> None:
        """Closes the engine and the wakeup sockets."""
        self.engine.close()
        self.wake_reader.close()
        self.wake_writer.close()

    def abandon(self) -> None:
        """Closes the sockets in the child of a fork, without affecting the parent."""
        self.engine.forget()
        self.wake_reader.close()
        self.wake_writer.close()


def _move(source: list[_Session | None], to: list[_Session | None]) -> bool:
    """Moves the last item of `source` to `to`, and returns false if there is none. It is a single C call, so neither a
    signal handler nor another thread can see the item in both lists or in neither."""
    try:
        to.extend(map(list.pop, (source,)))
    except IndexError:
        return False
    return True
