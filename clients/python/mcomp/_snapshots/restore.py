# SPDX-License-Identifier: Apache-2.0
"""Restores a local snapshot file into a running grid; docs/reference/protocol.md gives the invariants between the steps. The
file is read only as fast as the nodes accept it, so memory use is bounded."""

from __future__ import annotations

import random
import struct
import types
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

from .._base import names, wire
from .._base.status import NodeStatus, RestoreState
from .._conn.ops import Piece, PlainOp, Why
from .._data import regions
from .._data.calls import Call, result
from ..config import PAGE_BYTES, Config
from ..errors import DataLoss, Error, FailedPrecondition, NotFound, Outcome, OutOfRange, Status
from ..snapshot import Snapshot

if TYPE_CHECKING:
    from .._conn.engine import Engine

NODE_CHUNKS_MAX, CHUNKS_MAX = 6, 96  # maximum number of data requests in flight, per node and in total
ATTEMPTS_MAX = 32  # maximum number of attempts to restore one node
ZEROS_MAX = 16 << 20  # maximum run of zeros in one message
COMPLETE, SERVE = 1, 2
CHECKSUM_PREFIX = struct.Struct("<2Q")
ZERO_PAGE = bytes(PAGE_BYTES)


class _Transferred(NamedTuple):
    stored_bytes: int  #: bytes sent to the nodes
    zeroed_bytes: int  #: bytes that the nodes zeroed without receiving them
    finished_earlier_run: bool  #: true if an earlier call had transferred all data, and this one only resumed service


class Restored(_Transferred):
    """The result of :meth:`Grid.restore_snapshot`. The fields of the tuple describe a restore of the whole grid."""

    #: With ``tables``, the number of rows in each target.
    rows: Mapping[str, int] = types.MappingProxyType({})

    def __repr__(self) -> str:
        return f"Restored(rows={self.rows!r})" if self.rows else super().__repr__()


class Chunk(NamedTuple):
    """One RestoreData request: data for an address, followed by a run of zeros."""

    address: int
    data: memoryview
    zeros: int


def check_fits(snapshot: Snapshot, config: Config) -> None:
    """Raises OutOfRange if the snapshot is larger than the grid, and FailedPrecondition if regions would have to move
    to or from added nodes."""
    if snapshot.size > config.total_size:
        raise OutOfRange(
            f"restore from {snapshot.path}: its array of {snapshot.size} bytes does not fit into this grid of {config.total_size}: raise "
            "segment_size or nodes in mcomp.cfg, or add nodes"
        )
    if not _has_same_shape(snapshot, config) and (
        snapshot.size > snapshot._initial_size or config.total_nodes > config.nodes
    ):
        raise FailedPrecondition(
            f"restore from {snapshot.path}: its segment_size or nodes differ from this grid's, and there are added nodes: use 'mcomp "
            "snapshot restore'"
        )


def check_shape(snapshot: Snapshot, config: Config) -> None:
    """Like check_fits(), but raises only errors that more nodes would not cure. So it needs no server."""
    if not _has_same_shape(snapshot, config):
        check_fits(snapshot, config)


def _has_same_shape(snapshot: Snapshot, config: Config) -> bool:
    """Returns true if the snapshot has the grid's segment size and initial nodes, so that the region directory stays in
    place."""
    return (snapshot.header.segment_size, snapshot._initial_size) == (config.segment_size, config.size)


def find_interrupted_restore(snapshot: Snapshot, nodes: Sequence[NodeStatus]) -> int:
    """Returns the id of an interrupted restore of this file that lacks only the final SERVE step, or 0."""
    known = {(one.restore_id, one.restore_file) for one in nodes}
    all_have_data = all(one.restore_state in (RestoreState.COMPLETE, RestoreState.NONE) for one in nodes)
    # SERVE is sent only after all nodes are complete. So if each node is complete or serving, all have the data.
    if (
        all_have_data
        and any(one.restore_state is RestoreState.COMPLETE for one in nodes)
        and len(known) == 1
        and nodes[0].restore_file == snapshot.identity
    ):
        return nodes[0].restore_id
    return 0


def directory_patches(snapshot: Snapshot, config: Config) -> list[tuple[int, bytes]]:
    """Returns the (address, bytes) patches that move the region directory when the grid's shape differs from the
    snapshot's. Raises FailedPrecondition if the regions would lose their names, or a structure would have to move."""
    old = snapshot.header
    if _has_same_shape(snapshot, config):
        return []
    header = snapshot.read(snapshot.size - regions.PAGE_BYTES, regions.HEADER.size)
    try:
        directory = regions.Directory(snapshot.size, old.segment_size, header)
        entries = snapshot.read(directory.address_of(directory.used - 1), directory.used * regions.ENTRY_BYTES)
        patches = regions.relocate_directory(directory.decode(entries), config.size, config.segment_size)
    except NotFound:
        return []
    except (DataLoss, FailedPrecondition) as error:
        raise FailedPrecondition(
            f"the regions would lose their names ({error}); nothing was changed: restore the snapshot into a grid with "
            f"its own number of nodes and segment_size = {old.segment_size}"
        ) from None
    for info in directory.regions():
        first, last = (address // config.segment_size for address in (info.address, info.end - 1))
        if first != last and names.split(info.name)[0] and not info.dtype:
            raise FailedPrecondition(
                f"{info.name} would extend from node {first} to node {last}, and be unusable; nothing was changed: use "
                "'mcomp snapshot restore', which moves it"
            )
    return patches


def _node_chunks(snapshot: Snapshot, changed: Sequence[tuple[int, bytes]], address: int, end: int) -> Iterator[Chunk]:
    """Yields the chunks for [address, end): the snapshot's data, overlaid with the patches in `changed`."""
    for begin, data in changed:
        until = min(end, begin + len(data))
        if address < until and begin < end:
            yield from _stored_chunks(snapshot, address, begin)
            address = max(address, begin)
            yield from _page_runs(address, memoryview(data)[address - begin : until - begin])
            address = until
    yield from _stored_chunks(snapshot, address, end)


def _page_runs(address: int, data: memoryview) -> Iterator[Chunk]:
    """Yields each run of non-zero pages, with the zero pages after it."""
    stored = [data[at : at + PAGE_BYTES] != ZERO_PAGE for at in range(0, len(data), PAGE_BYTES)]
    page = 0
    while page < len(stored):
        first = page
        while page < len(stored) and stored[page]:
            page += 1
        data_end = page
        while page < len(stored) and not stored[page]:
            page += 1
        yield Chunk(
            address + first * PAGE_BYTES,
            data[first * PAGE_BYTES : data_end * PAGE_BYTES],
            (page - data_end) * PAGE_BYTES,
        )


def _stored_chunks(snapshot: Snapshot, address: int, end: int) -> Iterator[Chunk]:
    """Yields the snapshot's own chunks for [address, end)."""
    while address < end:
        window = snapshot.next_window(address)
        if window is None or window[0] > address:
            until = min(end, address + ZEROS_MAX, end if window is None else window[0])
            yield Chunk(address, memoryview(b""), until - address)
            address = until
            continue
        until = min(end, window[1])
        yield from _page_runs(address, memoryview(snapshot.read(address, until - address)))
        address = until


def _split_chunks(chunks: Iterator[Chunk], longest: int) -> Iterator[Chunk]:
    """Splits chunks so that none has more than `longest` bytes of data."""
    longest -= longest % PAGE_BYTES
    for address, data, zeros in chunks:
        while len(data) > longest:
            yield Chunk(address, data[:longest], 0)
            address, data = address + longest, data[longest:]
        yield Chunk(address, data, zeros)


class _RestoreOp(PlainOp):
    """Runs the steps of a restore. The timeout restarts with every response.

    A node is complete only if a single server process has stored all of its data. If the server restarts or fails over
    before that, the node's restore starts over.
    """

    def __init__(
        self, engine: Engine, timeout: float, snapshot: Snapshot, restore_id: int, previous_ids: Sequence[int]
    ) -> None:
        super().__init__(engine, timeout)
        self.snapshot, self.finishes, self.previous_ids = snapshot, bool(restore_id), previous_ids
        self.patches = [] if restore_id else directory_patches(snapshot, engine.config)
        self.restarting: set[int] = set()  # nodes whose restore must start over
        self.attempts = [1] * len(previous_ids)
        self.id = restore_id or random.SystemRandom().randrange(1, 1 << 64)
        self.changed, self.serving = self.finishes, 0
        self.stored_bytes = self.zeroed_bytes = self.phase = 0
        self.replaced: int | None = None  # a node that another restore has overwritten meanwhile
        self.chunks: dict[int, Iterator[Chunk]] = {}  # remaining chunks of each node
        self.sending: deque[int] = deque()  # round-robin queue of the nodes that have chunks left
        self.sent: dict[Piece, Chunk] = {}
        nodes = range(len(previous_ids))
        # Node 0 goes first and alone, so that one of two concurrent restores is refused there before it has closed any
        # other node.
        self.steps: list[tuple[int, int, Sequence[int]]] = (
            [(wire.RESTORE_END, SERVE, nodes)]
            if restore_id
            else [
                (wire.RESTORE_BEGIN, 0, nodes[:1]),
                (wire.RESTORE_BEGIN, 0, nodes[1:]),
                (wire.RESTORE_DATA, 0, nodes),
                (wire.RESTORE_END, COMPLETE, nodes),
                (wire.RESTORE_END, SERVE, nodes),
            ]
        )
        self._advance()

    def _advance(self) -> None:
        """Sends as much as possible, and starts the next step when the current one is complete."""
        self._send_chunks()
        while not self.pieces and (self.restarting or self.steps):
            if self.restarting:
                again = sorted(self.restarting)
                self.restarting.clear()
                self.steps[:0] = [
                    (wire.STATUS, 0, again),
                    (wire.RESTORE_BEGIN, 0, again),
                    (wire.RESTORE_DATA, 0, again),
                    (wire.RESTORE_END, COMPLETE, again),
                ]
            kind, self.phase, nodes = self.steps.pop(0)
            if kind != wire.RESTORE_DATA:
                for node in nodes:
                    self.add_piece(node, kind)
                continue
            self.changed = True
            size = self.engine.config.segment_size
            for node in nodes:
                chunks = _node_chunks(self.snapshot, self.patches, node * size, (node + 1) * size)
                self.chunks[node] = _split_chunks(chunks, self.engine.connection(node).max_message)
                self.sending.append(node)
            self._send_chunks()

    def _send_chunks(self) -> None:
        """Sends chunks to the nodes in round-robin order, up to the in-flight limits."""
        busy = 0
        while busy < len(self.sending) and len(self.pieces) < CHUNKS_MAX:
            node = self.sending[0]
            self.sending.rotate(-1)
            if sum(piece.conn.node == node for piece in self.pieces) >= NODE_CHUNKS_MAX:
                busy += 1
                continue
            busy = 0
            chunk = next(self.chunks[node], None)
            if chunk is None:
                self.sending.remove(node)
                continue
            self.sent[self.add_piece(node, wire.RESTORE_DATA, chunk.address, len(chunk.data))] = chunk
            self.stored_bytes += len(chunk.data)
            self.zeroed_bytes += chunk.zeros

    def encode(self, piece: Piece, timeout_ms: int) -> list[wire.Buffer]:
        request = wire.Request(id=piece.id, timeout_ms=timeout_ms)
        if piece.kind == wire.RESTORE_BEGIN:
            begin = request.restore_begin
            begin.restore_id, begin.file, begin.round = self.id, self.snapshot.identity, self.snapshot.header.round
            begin.node_count = len(self.previous_ids)
        elif piece.kind == wire.STATUS:
            request.status.SetInParent()
        elif piece.kind == wire.RESTORE_END:
            request.restore_end.restore_id, request.restore_end.phase = self.id, self.phase
        else:
            chunk, message = self.sent[piece], request.restore_data
            message.restore_id, message.address, message.zeros, message.data = (
                self.id,
                chunk.address,
                chunk.zeros,
                bytes(chunk.data),
            )
            message.crc32c = self.snapshot.checksum(
                message.data, self.snapshot.checksum(CHECKSUM_PREFIX.pack(chunk.address, chunk.zeros))
            )
        return [wire.frame(request)]

    def take(self, piece: Piece, answer: wire.Answer) -> bool:
        if piece.kind == wire.STATUS and answer.kind == piece.kind:
            node, status = piece.conn.node, answer.full.node_status
            state = RestoreState(status.restore_state)
            is_ours = status.restore_id == self.id and state is not RestoreState.NONE
            lost = status.restore_id == 0 and state is RestoreState.LOST
            if not is_ours and not lost and status.restore_id != self.previous_ids[node]:
                self.replaced = node
        return answer.kind == piece.kind

    def piece_done(self, piece: Piece) -> None:
        self.serving += self.phase == SERVE
        if self.replaced is None:
            self._retire_piece(piece)
        else:
            self._stop(
                Why(
                    Status.FAILED_PRECONDITION,
                    "the node has been restored from another snapshot meanwhile",
                    self.replaced,
                )
            )

    def _retire_piece(self, piece: Piece) -> None:
        del self.pieces[piece]
        self.sent.pop(piece, None)
        self.deadline = self.engine.now + self.timeout
        self.engine.set_due(self, self.deadline)
        try:
            self._advance()
        except (Error, OSError) as error:
            self._stop(Why(error.status if isinstance(error, Error) else Status.UNKNOWN, str(error)))
        else:
            if not self.pieces:
                self.finish()

    def piece_failed(self, piece: Piece, outcome: Outcome, why: Why) -> None:
        node = piece.conn.node
        has_new_server = why.status is Status.FAILED_PRECONDITION and (
            piece.kind == wire.RESTORE_DATA or self.phase == COMPLETE
        )
        if not has_new_server or self.attempts[node] == ATTEMPTS_MAX:
            self._stop(why._replace(node=node))
            return
        self.attempts[node] += node not in self.restarting
        self.restarting.add(node)
        if node in self.sending:
            self.sending.remove(node)
        self._retire_piece(piece)

    def _stop(self, why: Why) -> None:
        self.why = why
        for piece in list(self.pieces):
            self.withdraw(piece)
        self.finish()

    def finish(self) -> None:
        if self.why is None:
            self.value = Restored(self.stored_bytes, self.zeroed_bytes, self.finishes)
        else:
            rest = (
                "nothing was changed"
                if not self.changed
                else "the nodes refuse requests until a restore completes: restore it again"
            )
            if self.serving:
                rest = f"{self.serving} of {len(self.previous_ids)} nodes serve the snapshot, the others refuse requests: restore it again to finish"
            self.why = self.why._replace(text=f"{self.why.text}; {rest}")
        super().finish()

    def note(self, piece: Piece, outcome: Outcome) -> None:
        pass


def restore(snapshot: Snapshot, nodes: Sequence[NodeStatus]) -> Call[Restored]:
    """Returns the call that restores the snapshot, or finishes an interrupted restore of it."""
    restore_id, previous_ids = find_interrupted_restore(snapshot, nodes), [one.restore_id for one in nodes]
    return Call(
        (), lambda engine, timeout: _RestoreOp(engine, timeout, snapshot, restore_id, previous_ids).begin(), result
    ).named("restore_snapshot")
