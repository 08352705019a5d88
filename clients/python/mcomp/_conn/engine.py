# SPDX-License-Identifier: Apache-2.0
"""The engine: connections to nodes, operations under way, and time. It neither waits nor makes threads: who drives it does, the calling thread for
mcomp.Grid, the event loop for mcomp.aio.Grid. It belongs to one thread at a time.
"""
from __future__ import annotations

import heapq
import math
import random
import socket
import time
from collections import deque
from typing import TYPE_CHECKING, Any

from ..config import Config, parse_endpoint
from ..errors import Status
from .connection import Connection
from .endpoints import NodeHello
from .failover_probe import FailoverProbe
from .line_locks import LineLockRequest, LineLocks
from .locator import Locator
from .ops import Op, Why

if TYPE_CHECKING:
    from .._base.hooks import Hook
    from .._data.directory_guard import DirectoryGuard
    from .._txn.decision import Decision
    from .._txn.transact import Run
    from .tls import Identity
    from .local_memory import LocalMemory

RECEIVE_BYTES = 256 * 1024
BACKOFF_FIRST_S, BACKOFF_LAST_S = 0.010, 1.0
TAKEOVER_LAST_S, TAKEOVER_ATTEMPTS = 0.1, 64
TIMERS_SLACK = 256


class Watcher:
    """Tells when sockets can be read or written. Who drives the engine makes one."""

    def watch(self, conn: Connection, sock: socket.socket, write: bool) -> None:
        """Watch for what comes; write: also for room to send."""
        raise NotImplementedError

    def forget(self, conn: Connection, sock: socket.socket) -> None:
        """The socket is about to be closed."""
        raise NotImplementedError


class Engine:
    """See above. `now` is the time of the last look at the clock, in seconds; run `tick()` before and `flush()` after whatever happens."""

    def __init__(self, config: Config, watcher: Watcher, connect_timeout: float, client_name: str, turns: LineLocks | None = None,
                 identity: Identity | None = None) -> None:
        self.config = config
        self.watcher = watcher
        self.connect_timeout = connect_timeout
        self.client_name = self.program = client_name
        self.identity = identity  # None: the grid is not secured
        self.now = time.monotonic()
        self.connections: dict[int, Connection] = {}
        self.locator = Locator(config, identity, connect_timeout)
        self.hellos: dict[int, NodeHello] = {}
        self.local: LocalMemory | None = None
        self.region_epochs: dict[int, int] = {}  # of each node, as last told (_epochs.py); 0: a served snapshot, which has none
        self.first_memory: dict[int, int] | None = None  # id of the memory that each node had when it was first reached; None: another will do
        self.retry_writes = False
        self.protect_structures = True
        self.end: DirectoryGuard | None = None  # of the grid; None: this is not known yet
        self.hooks: tuple[Hook, ...] = ()
        self.dirty: list[Connection] = []
        self.pending: set[Op] = set()  # with a caller
        self.internal: set[Op] = set()  # without
        self.decisions: list[Decision] = []  # sent by the fast path, and unknown to the connections
        self.waiting_runs: dict[Run, None] = {}  # for lanes, in the order in which they came
        self.turns = turns or LineLocks()
        self.came: deque[Run] = deque()  # it is their turn
        self.left: list[LineLockRequest] = []  # these are over as soon as all is sent
        self.timers: list[list[Any]] = []  # a heap of [when, a number that differs, what]; cancelled ones have None there
        self.timer_count = 0
        self.random = random.Random()
        self.closed = False
        self.steady = True  # nothing is half done: an exception that comes now, from a signal handler, does no harm
        self.buffer = bytearray(RECEIVE_BYTES)
        self.buffer_view = memoryview(self.buffer)
        self.spare_frame: bytearray | None = None  # held the last long response. New memory would cost a page fault for every 4 KiB

    def connection(self, node: int) -> Connection:
        """The connection to a node; it is made when it is first needed."""
        conn = self.connections.get(node)
        if conn is None:
            conn = self.connections[node] = Connection(self, node)
            self.add_probe(conn)
        return conn

    def add_probe(self, conn: Connection) -> None:
        """Gives a main connection its failover probe, once its node is known to have two processes."""
        if conn.probe is not None or isinstance(conn, FailoverProbe):
            return
        for place in conn.whereabouts.all:
            if place is not conn.place:
                FailoverProbe(conn, place)

    def learn_pair(self, conn: Connection, told: Any) -> None:
        """Of a grid that is unknown as yet we have found a process that does not serve its node, and says where the one is that does."""
        if conn.probe is None:
            try:
                conn.whereabouts.set_addresses(parse_endpoint(told.address), parse_endpoint(told.second_address))
            except ValueError:
                return
            conn.place = conn.whereabouts.serving
            self.add_probe(conn)

    def all_connections(self) -> list[Connection]:
        """With those of scouts."""
        return [one for conn in list(self.connections.values()) for one in (conn, conn.probe) if one is not None]

    def backoff(self, failures: int, is_pair: bool = False) -> float:
        """Seconds to wait after so many failures in a row: 10 ms, doubling to 1 s, of which a random part between half and all. is_pair: another process may be
        taking over, which soon succeeds or never."""
        last = TAKEOVER_LAST_S if is_pair and failures <= TAKEOVER_ATTEMPTS else BACKOFF_LAST_S
        full: float = min(BACKOFF_FIRST_S * 2 ** max(0, min(failures, 8) - 1), last)
        return full * (0.5 + self.random.random() / 2)

    # ---- time ----

    def set_due(self, thing: Any, when: float) -> None:
        """Call thing.on_time() at this time, and no more at the one set before. inf: never."""
        if thing.timer is not None:
            thing.timer[2] = None
            thing.timer = None
        if when < math.inf:
            self.timer_count += 1
            thing.timer = [when, self.timer_count, thing]
            heapq.heappush(self.timers, thing.timer)

    def next_time(self) -> float:
        """When tick() has something to do; inf: never."""
        timers = self.timers
        while timers and timers[0][2] is None:
            heapq.heappop(timers)
        if len(timers) > TIMERS_SLACK + 4 * (len(self.pending) + len(self.internal) + len(self.connections)):
            self.timers = timers = [timer for timer in timers if timer[2] is not None]
            heapq.heapify(timers)
        when: float = timers[0][0] if timers else math.inf
        return when

    def tick(self) -> None:
        """Look at the clock, and do what is due."""
        self.now = time.monotonic()
        self.do_due()

    def do_due(self) -> None:
        """Do what is due by the last look at the clock."""
        while self.timers and self.timers[0][0] <= self.now:
            thing = heapq.heappop(self.timers)[2]
            if thing is not None:
                thing.timer = None
                thing.on_time()

    # ---- work ----

    def flush(self) -> None:
        """Send what waits, as far as the sockets take it without waiting, and begin what has to be begun."""
        while self.dirty or self.came or self.left:
            conns, self.dirty = self.dirty, []
            for conn in conns:
                conn.dirty = False
                conn.flush()
            while self.came:
                self.came.popleft().turn_came()
            while self.left and not self.dirty:  # the next one's messages come behind ours
                self.turns.leave(self.left[-1])
                self.left.pop()

    def adopt_decisions(self) -> None:
        """Turns the decisions of the fast path into operations."""
        while self.decisions:
            self.decisions[0].adopt(self)
            del self.decisions[0]

    def lanes_free(self) -> None:
        """Transactions that wait for a lane may have one now."""
        lacking: list[list[Connection]] = []
        for run in list(self.waiting_runs):
            if run.conns in lacking or run not in self.waiting_runs:
                continue
            if run.has_lanes():
                run.try_again()
            else:
                lacking.append(run.conns)

    def close(self, text: str = "the grid was closed before the operation was complete") -> None:
        """End what is under way, tell the nodes that the sessions are not needed any more, and close the connections."""
        if self.closed:
            return
        self.closed = True
        self.adopt_decisions()
        for op in list(self.pending):
            op.cancel(Why(Status.CANCELLED, text))
        for conn in self.connections.values():
            conn.receive_last()
        for op in list(self.internal):
            op.cancel(Why(Status.CANCELLED, text))
        for conn in self.connections.values():
            conn.close()
        for turn in self.left:
            self.turns.leave(turn)
        self.timers = []

    def drop(self) -> None:
        """Close the sockets and nothing else: an exception came in the middle of something. May be called again, if it was interrupted."""
        self.drop_sockets()
        for op in [*self.pending, *self.internal]:
            op.abandon()
        for turn in self.left:
            self.turns.leave(turn)

    def forget(self) -> None:
        """In the child of a fork, where locks of other threads stay locked for ever, and sessions are the parent's."""
        self.drop_sockets()
        self.connections, self.pending, self.internal = {}, set(), set()
        self.decisions = []

    def drop_sockets(self) -> None:
        """Close them."""
        self.closed = True
        for conn in self.all_connections():
            conn.drop_socket()
            conn.close_parked_socket()
        self.timers = []
        self.dirty = []
