# SPDX-License-Identifier: Apache-2.0
"""A snapshot file into a grid that runs: docs/protocol.md tells what holds between the steps. Windows of the file are read as nodes take them, so memory is
bounded."""
from __future__ import annotations

import random
import struct
import warnings
from collections import deque
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, NamedTuple

from .._base import wire
from .._base.status import NodeStatus, RestoreState
from .._conn.ops import Piece, PlainOp, Why
from .._data import regions
from .._data.calls import Call, result
from ..config import PAGE_BYTES, Config
from ..errors import DataLoss, Error, FailedPrecondition, NotFound, Outcome, OutOfRange, Status
from ..snapshot import Snapshot

if TYPE_CHECKING:
    from .._conn.engine import Engine

PARTS_OF_NODE, PARTS_MAX = 6, 96  # under way
STARTS_MAX = 32  # of one node's part
ZEROS_MAX = 16 << 20  # of one message
COMPLETE, SERVE = 1, 2
CHECKED = struct.Struct("<2Q")
ZERO_PAGE = bytes(PAGE_BYTES)


class Restored(NamedTuple):
    """What :meth:`Grid.restore_snapshot` has done."""

    stored_bytes: int  #: that were sent
    zeroed_bytes: int  #: that were made zero without being sent
    finished_earlier_run: bool  #: an earlier call had brought each node its bytes, and this one told them to serve


class Part(NamedTuple):
    """Bytes for a node, and zeros behind them."""

    address: int
    data: memoryview
    zeros: int


def check_fits(snapshot: Snapshot, config: Config) -> None:
    """Raises OutOfRange."""
    if snapshot.size > config.size:
        raise OutOfRange(f"restore from {snapshot.path}: its array of {snapshot.size} bytes does not fit into this grid of {config.size}: raise segment_size "
                         "or nodes in mcomp.cfg")


def unfinished(snapshot: Snapshot, nodes: Sequence[NodeStatus]) -> int:
    """The restore of this file that only waits for nodes to be told to serve; 0: there is none."""
    known = {(one.restore_id, one.restore_file) for one in nodes}
    through = all(one.restore_state in (RestoreState.COMPLETE, RestoreState.NONE) for one in nodes)
    # A node is told to serve only after all are complete: so where each is complete or serves, all were.
    if through and any(one.restore_state is RestoreState.COMPLETE for one in nodes) and len(known) == 1 and nodes[0].restore_file == snapshot.identity:
        return nodes[0].restore_id
    return 0


def moved_regions(snapshot: Snapshot, config: Config) -> list[tuple[int, bytes]]:
    """What other bytes than those of the snapshot a grid of another shape gets, so that its regions keep their names."""
    old = snapshot.header
    if (old.segment_size, old.nodes) == (config.segment_size, config.nodes):
        return []
    header = snapshot.read(snapshot.size - regions.PAGE_BYTES, regions.HEADER.size)
    try:
        directory = regions.Directory(snapshot.size, old.segment_size, header)
        entries = snapshot.read(directory.address_of(directory.used - 1), directory.used * regions.ENTRY_BYTES)
        return regions.moved(directory.decode(entries), config.size, config.segment_size)
    except NotFound:
        return []
    except (DataLoss, FailedPrecondition) as error:
        warnings.warn(f"the named regions are lost: {error}", RuntimeWarning, stacklevel=2)
        return []


def _parts(snapshot: Snapshot, changed: Sequence[tuple[int, bytes]], address: int, end: int) -> Iterator[Part]:
    """All that a node gets. changed: bytes that are not those of the snapshot."""
    for begin, data in changed:
        until = min(end, begin + len(data))
        if address < until and begin < end:
            yield from _stored_parts(snapshot, address, begin)
            address = max(address, begin)
            yield from _runs(address, memoryview(data)[address - begin:until - begin])
            address = until
    yield from _stored_parts(snapshot, address, end)


def _runs(address: int, data: memoryview) -> Iterator[Part]:
    """Runs of pages that are not zero, each with the zeros behind it."""
    stored = [data[at:at + PAGE_BYTES] != ZERO_PAGE for at in range(0, len(data), PAGE_BYTES)]
    page = 0
    while page < len(stored):
        first = page
        while page < len(stored) and stored[page]:
            page += 1
        behind = page
        while page < len(stored) and not stored[page]:
            page += 1
        yield Part(address + first * PAGE_BYTES, data[first * PAGE_BYTES:behind * PAGE_BYTES], (page - behind) * PAGE_BYTES)


def _stored_parts(snapshot: Snapshot, address: int, end: int) -> Iterator[Part]:
    """As the snapshot has them."""
    while address < end:
        window = snapshot.next_window(address)
        if window is None or window[0] > address:
            until = min(end, address + ZEROS_MAX, end if window is None else window[0])
            yield Part(address, memoryview(b""), until - address)
            address = until
            continue
        until = min(end, window[1])
        yield from _runs(address, memoryview(snapshot.read(address, until - address)))
        address = until


def _cut(parts: Iterator[Part], longest: int) -> Iterator[Part]:
    """In messages of so many bytes."""
    longest -= longest % PAGE_BYTES
    for address, data, zeros in parts:
        while len(data) > longest:
            yield Part(address, data[:longest], 0)
            address, data = address + longest, data[longest:]
        yield Part(address, data, zeros)


class _Restore(PlainOp):
    """Step by step. Its time-out is that of each step: how long the nodes may be silent.

    A node is complete only if one server process has stored all of its bytes. If another process serves the node before that, because the server was restarted
    or the node's second process has taken over, its part starts over."""

    def __init__(self, engine: Engine, timeout: float, snapshot: Snapshot, restore_id: int, former: Sequence[int]) -> None:
        super().__init__(engine, timeout)
        self.snapshot, self.finishes, self.former = snapshot, bool(restore_id), former
        self.moved = [] if restore_id else moved_regions(snapshot, engine.config)
        self.left: set[int] = set()  # nodes whose part starts over
        self.starts = [1] * engine.config.nodes
        self.id = restore_id or random.SystemRandom().randrange(1, 1 << 64)
        self.changed, self.serving = self.finishes, 0
        self.stored_bytes = self.zeroed_bytes = self.phase = 0
        self.replaced: int | None = None  # a node that has bytes of another restore by now
        self.parts: dict[int, Iterator[Part]] = {}  # for each node
        self.turns: deque[int] = deque()  # nodes that have not got all
        self.sent: dict[Piece, Part] = {}
        nodes = range(engine.config.nodes)
        # The first is asked alone: of two restores that begin at once one is refused there, and has closed no other.
        self.steps: list[tuple[int, int, Sequence[int]]] = [(wire.RESTORE_END, SERVE, nodes)] if restore_id else [
            (wire.RESTORE_BEGIN, 0, nodes[:1]), (wire.RESTORE_BEGIN, 0, nodes[1:]), (wire.RESTORE_DATA, 0, nodes), (wire.RESTORE_END, COMPLETE, nodes),
            (wire.RESTORE_END, SERVE, nodes)]
        self._go_on()

    def _go_on(self) -> None:
        """Send what can be sent, and begin the next step when the last is over."""
        self._fill()
        while not self.pieces and (self.left or self.steps):
            if self.left:
                again = sorted(self.left)
                self.left.clear()
                self.steps[:0] = [(wire.STATUS, 0, again), (wire.RESTORE_BEGIN, 0, again), (wire.RESTORE_DATA, 0, again), (wire.RESTORE_END, COMPLETE, again)]
            kind, self.phase, nodes = self.steps.pop(0)
            if kind != wire.RESTORE_DATA:
                for node in nodes:
                    self.add_piece(node, kind)
                continue
            self.changed = True
            size = self.engine.config.segment_size
            for node in nodes:
                self.parts[node] = _cut(_parts(self.snapshot, self.moved, node * size, (node + 1) * size), self.engine.connection(node).max_message)
                self.turns.append(node)
            self._fill()

    def _fill(self) -> None:
        """Give each node in turn its next part, as long as there is room."""
        busy = 0
        while busy < len(self.turns) and len(self.pieces) < PARTS_MAX:
            node = self.turns[0]
            self.turns.rotate(-1)
            if sum(piece.conn.node == node for piece in self.pieces) >= PARTS_OF_NODE:
                busy += 1
                continue
            busy = 0
            part = next(self.parts[node], None)
            if part is None:
                self.turns.remove(node)
                continue
            self.sent[self.add_piece(node, wire.RESTORE_DATA, part.address, len(part.data))] = part
            self.stored_bytes += len(part.data)
            self.zeroed_bytes += part.zeros

    def encode(self, piece: Piece, timeout_ms: int) -> list[wire.Buffer]:
        request = wire.Request(id=piece.id, timeout_ms=timeout_ms)
        if piece.kind == wire.RESTORE_BEGIN:
            begin = request.restore_begin
            begin.restore_id, begin.file, begin.round = self.id, self.snapshot.identity, self.snapshot.header.round
        elif piece.kind == wire.STATUS:
            request.status.SetInParent()
        elif piece.kind == wire.RESTORE_END:
            request.restore_end.restore_id, request.restore_end.phase = self.id, self.phase
        else:
            part, wanted = self.sent[piece], request.restore_data
            wanted.restore_id, wanted.address, wanted.zeros, wanted.data = self.id, part.address, part.zeros, bytes(part.data)
            wanted.crc32c = self.snapshot.checksum(wanted.data, self.snapshot.checksum(CHECKED.pack(part.address, part.zeros)))
        return [wire.frame(request)]

    def take(self, piece: Piece, answer: wire.Answer) -> bool:
        if piece.kind == wire.STATUS and answer.kind == piece.kind:
            node, status = piece.conn.node, answer.full.node_status
            state = RestoreState(status.restore_state)
            own = status.restore_id == self.id and state is not RestoreState.NONE
            lost = status.restore_id == 0 and state is RestoreState.LOST
            if not own and not lost and status.restore_id != self.former[node]:
                self.replaced = node
        return answer.kind == piece.kind

    def piece_done(self, piece: Piece) -> None:
        self.serving += self.phase == SERVE
        if self.replaced is None:
            self._over(piece)
        else:
            self._stop(Why(Status.FAILED_PRECONDITION, "the node has been restored from another snapshot meanwhile", self.replaced))

    def _over(self, piece: Piece) -> None:
        del self.pieces[piece]
        self.sent.pop(piece, None)
        self.deadline = self.engine.now + self.timeout
        self.engine.set_due(self, self.deadline)
        try:
            self._go_on()
        except (Error, OSError) as error:
            self._stop(Why(error.status if isinstance(error, Error) else Status.UNKNOWN, str(error)))
        else:
            if not self.pieces:
                self.finish()

    def piece_failed(self, piece: Piece, outcome: Outcome, why: Why) -> None:
        node = piece.conn.node
        is_other = why.status is Status.FAILED_PRECONDITION and (piece.kind == wire.RESTORE_DATA or self.phase == COMPLETE)
        if not is_other or self.starts[node] == STARTS_MAX:
            self._stop(why._replace(node=node))
            return
        self.starts[node] += node not in self.left
        self.left.add(node)
        if node in self.turns:
            self.turns.remove(node)
        self._over(piece)

    def _stop(self, why: Why) -> None:
        self.why = why
        for piece in list(self.pieces):
            self.withdraw(piece)
        self.finish()

    def finish(self) -> None:
        if self.why is None:
            self.value = Restored(self.stored_bytes, self.zeroed_bytes, self.finishes)
        else:
            rest = "nothing was changed" if not self.changed else "the nodes refuse requests until a restore completes: restore it again"
            if self.serving:
                rest = f"{self.serving} of {self.engine.config.nodes} nodes serve the snapshot, the others refuse requests: restore it again to finish"
            self.why = self.why._replace(text=f"{self.why.text}; {rest}")
        super().finish()

    def note(self, piece: Piece, outcome: Outcome) -> None:
        pass


def restore(snapshot: Snapshot, nodes: Sequence[NodeStatus]) -> Call[Restored]:
    """All steps, or the last if that is what an earlier run has left."""
    restore_id, former = unfinished(snapshot, nodes), [one.restore_id for one in nodes]
    return Call((), lambda engine, timeout: _Restore(engine, timeout, snapshot, restore_id, former).begin(), result).named("restore_snapshot")
