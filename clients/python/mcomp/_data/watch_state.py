# SPDX-License-Identifier: Apache-2.0
"""The state of a watch, shared by both interfaces.

The range is split into parts of at most 1024 pages on one node, each with one Watch request in flight. The next
request, with the page versions seen so far, is sent only after the previous response has been fully reported. So
nothing queues up, and a lost connection loses no changes.
"""

from __future__ import annotations

import dataclasses
import enum
import itertools
import re
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from .._base import wire
from .._conn.ops import Op, Piece, PlainOp
from .._txn.plan import check_range
from ..config import PAGE_BYTES, Config
from ..errors import Aborted, Error, InvalidArgument, Outcome, ResourceExhausted, TimedOut, Unavailable
from .epochs import confirm

if TYPE_CHECKING:
    from .._conn.engine import Engine
    from .driver import Steps
    from .regions import RegionBase

WATCH_BYTES_MAX = 16 << 20
PART_PAGES = 1024
NODE_WAIT_MS = 1000  # after this long the node responds even without changes, as a heartbeat
LOST_AFTER_S = 3.0  # a part is reported as lost after this long without a response
DIFFERENCES_MAX = 4  # maximum differences reported per page; the last one covers all remaining ones
DIFFERENCE_RUN = re.compile(rb"[^\0]+(?:\0{1,8}[^\0]+)*")  # merges differences that are up to 8 equal bytes apart
TRANSIENT_ERRORS = (Unavailable, TimedOut, ResourceExhausted)  # errors that may go away without intervention


class ChangeKind(enum.Enum):
    """The type of a :class:`Change`."""

    BEGIN = "begin"  #: the initial contents of a part of the range have arrived; its changes are reported from now on
    BYTES = "bytes"  #: bytes have changed
    LOST = "lost"  #: the part's node is not responding. When it is back, the net changes are reported
    BACK = "back"  #: the node is responding again


@dataclasses.dataclass(frozen=True)
class Change:
    """An event from :meth:`Grid.watch`."""

    kind: ChangeKind
    node: int
    # : for BYTES, the start of the changed run, which may include gaps of up to 8 equal bytes; otherwise the start of
    # the part
    address: int
    length: int
    before: bytes = b""
    after: bytes = b""  #: the new contents, for BYTES and BEGIN
    # : writes to the 4096-byte page since the last poll, or 0 if unknown. If more than 1, intermediate states may be
    # missed
    writes: int = 0
    error: Error | None = None  #: for LOST, the cause


def find_differences(before: bytes, after: bytes) -> list[tuple[int, int]]:
    """Returns the (start, end) ranges in which two byte strings of equal length differ."""
    if before == after:
        return []
    xored = (int.from_bytes(before, "little") ^ int.from_bytes(after, "little")).to_bytes(len(after), "little")
    found = [match.span() for match in itertools.islice(DIFFERENCE_RUN.finditer(xored), DIFFERENCES_MAX)]
    if len(found) == DIFFERENCES_MAX:
        found[-1] = found[-1][0], len(xored.rstrip(b"\0"))
    return found


class _WatchOp(PlainOp):
    """The Watch request for one part."""

    def __init__(self, engine: Engine, part: _Part) -> None:
        super().__init__(engine, LOST_AFTER_S)
        self.part = part
        self.add_piece(part.node, wire.WATCH)

    def encode(self, piece: Piece, timeout_ms: int) -> list[wire.Buffer]:
        part = self.part
        request = wire.Request(
            id=piece.id, timeout_ms=timeout_ms, region_epoch=part.region.epochs.get(part.node, 1) if part.region else 0
        )
        watch = request.watch
        watch.address, watch.length, watch.wait_ms, watch.segment_id = (
            part.address,
            part.length,
            NODE_WAIT_MS,
            part.segment_id,
        )
        watch.seen.extend(part.seen)
        return [wire.frame(request)]

    def take(self, piece: Piece, answer: wire.Answer) -> bool:
        return answer.kind == piece.kind and self.part.store_response(answer.full.watch)

    def note(self, piece: Piece, outcome: Outcome) -> None:
        pass


class _Part:
    """A part of the watched range that is on one node."""

    def __init__(self, node: int, address: int, length: int, copy: memoryview, region: RegionBase | None) -> None:
        self.region = region
        self.node, self.address, self.length = node, address, length
        self.copy = copy  # the part's contents as reported so far
        # last seen version of each page
        self.seen = [0] * ((address + length - 1) // PAGE_BYTES - address // PAGE_BYTES + 1)
        self.segment_id = 0
        self.received: deque[tuple[int, int, bytes]] = deque()  # (page, version, bytes) received but not yet reported
        self.changes: deque[Change] = deque()  # remaining changes of the page being reported
        self.op: Op | None = None
        self.is_started = False  # true once the initial contents are complete
        self.error: Error | None = None  # set while the node is unreachable
        self.pending_event: ChangeKind | None = None

    def page_slice(self, index: int) -> slice:
        """Returns the slice of the part that is on page `index`."""
        begin = self.address // PAGE_BYTES * PAGE_BYTES - self.address + index * PAGE_BYTES
        return slice(max(0, begin), min(begin + PAGE_BYTES, self.length))

    def store_response(self, result: Any) -> bool:
        """Stores a Watch response. Returns false if it is malformed."""
        received = [(page.index, page.version, page.data) for page in result.pages]
        for index, version, data in received:
            if index >= len(self.seen) or not version or len(data) != len(self.copy[self.page_slice(index)]):
                return False
        if result.segment_id != self.segment_id:  # versions from a previous segment are meaningless
            self.seen = [0] * len(self.seen)
        self.segment_id = result.segment_id
        self.received = deque(received)
        return True

    def has_request(self, engine: Engine) -> bool:
        """Returns true if a request is in flight on this engine. Requests on a discarded engine do not count."""
        return self.op is not None and not self.op.done and self.op.engine is engine

    def finish_request(self) -> Error | None:
        """Processes the outcome of the last request. Returns its error if that is permanent."""
        op, self.op = self.op, None
        if op is None or not op.done:
            return None
        if op.error is None:
            if self.error is not None:
                self.pending_event = None if self.pending_event is ChangeKind.LOST else ChangeKind.BACK
            self.error = None
        elif not isinstance(op.error, TRANSIENT_ERRORS):
            return op.error
        else:
            self.mark_lost(op.error)
        return None

    def mark_lost(self, error: Error) -> None:
        """Marks the part's node as unreachable."""
        if self.error is None:
            self.error, self.pending_event = error, ChangeKind.LOST

    def next(self) -> Change | None:
        """Returns the next event from the data received, or None. Loses nothing if it is interrupted."""
        while self.pending_event is None:
            if self.changes:
                change = self.changes[0]
                begin = change.address - self.address
                self.copy[begin : begin + change.length] = change.after
                return self.changes.popleft()
            if not self.received:
                if self.is_started or 0 in self.seen:
                    return None
                self.is_started, self.pending_event = True, ChangeKind.BEGIN
                break
            self._diff_page(*self.received[0])
            self.received.popleft()
        kind, self.pending_event = self.pending_event, None
        after = bytes(self.copy) if kind is ChangeKind.BEGIN else b""
        return Change(
            kind,
            self.node,
            self.address,
            self.length,
            after=after,
            error=self.error if kind is ChangeKind.LOST else None,
        )

    def _diff_page(self, index: int, version: int, data: bytes) -> None:
        """Computes the changes in a received page."""
        page_slice = self.page_slice(index)
        if self.is_started:
            before, writes = bytes(self.copy[page_slice]), version - self.seen[index] if self.seen[index] else 0
            first = self.address + page_slice.start
            self.changes = deque(
                Change(
                    ChangeKind.BYTES, self.node, first + begin, end - begin, before[begin:end], data[begin:end], writes
                )
                for begin, end in find_differences(before, data)
            )
        else:
            self.copy[page_slice] = data
        self.seen[index] = version


class WatchState:
    """A watched range and a local copy of its bytes. It never blocks: the caller drives the engine."""

    def __init__(self, config: Config, address: int, length: int, region: RegionBase | None = None) -> None:
        address, length = check_range(config, address, length, "the range")
        if not 0 < length <= WATCH_BYTES_MAX:
            raise InvalidArgument(
                f"cannot watch {length} bytes: the length must be at least 1 and at most {WATCH_BYTES_MAX}"
            )
        self.bytes = bytearray(length)
        self.wake: Callable[[Op], None] | None = None  # called when a response arrives
        self._next_part = 0  # the part to check first; it rotates so that a busy part cannot starve the others
        self._region = region  # the region being watched, or None for a plain address range
        self._parts = []
        for node, begin, here in config.by_node(address, length):
            end = begin + here
            while begin < end:
                until = min(end, (begin // PAGE_BYTES + PART_PAGES) * PAGE_BYTES)
                self._parts.append(
                    _Part(node, begin, until - begin, memoryview(self.bytes)[begin - address : until - address], region)
                )
                begin = until

    def confirm(self) -> Steps[None]:
        """Checks that the region still exists. Call it before next(). Raises NotFound."""
        if self._region is not None:
            yield from confirm(self._region, [(part.address, part.length) for part in self._parts])

    def mark_lost(self, error: Error) -> None:
        """Marks all parts as unreachable, because confirm() failed with a transient error."""
        for part in self._parts:
            part.mark_lost(error)

    def needs_confirm(self, error: Error) -> bool:
        """Returns true if the error only means that confirm() must be called again."""
        return self._region is not None and isinstance(error, Aborted)

    def next(self, engine: Engine) -> Change | Error | None:
        """Returns the next change, or an error to raise. Returns None if all parts have a request in flight; the caller
        must then drive the engine."""
        for number in range(len(self._parts)):
            part = self._parts[(self._next_part + number) % len(self._parts)]
            if not part.has_request(engine):
                found = part.finish_request() or part.next()
                if found is not None:
                    self._next_part = (self._next_part + number) % len(self._parts)
                    return found
                op = part.op = _WatchOp(engine, part).begin()
                op.callback = self.wake
        self._next_part += 1
        return None
