# SPDX-License-Identifier: Apache-2.0
"""Watching a range, for both interfaces: one Watch is under way for each part of it, of at most 1024 pages on one node. Another is sent only when all that
its answer changes has been told, with the versions seen by then. So nothing piles up, and a lost connection loses nothing."""
from __future__ import annotations

import dataclasses
import enum
import itertools
import re
from collections import deque
from typing import TYPE_CHECKING, Any, Callable, Union

from .._base import wire
from .._conn.ops import Op, Piece, PlainOp
from .._txn.plan import check_range
from ..config import PAGE_BYTES, Config
from ..errors import Aborted, Error, InvalidArgument, Outcome, ResourceExhausted, TimedOut, Unavailable
from .epochs import confirm

if TYPE_CHECKING:
    from .._conn.engine import Engine
    from .regions import Named, Steps

WATCH_BYTES_MAX = 16 << 20
PART_PAGES = 1024
NODE_WAITS_MS = 1000  # then it answers that nothing has changed, so that we know it is there
LOST_AFTER_S = 3.0  # without an answer
DIFFERENCES_MAX = 4  # of a page: the last is all the rest
DIFFERENT = re.compile(rb"[^\0]+(?:\0{1,8}[^\0]+)*")  # up to 8 equal bytes do not end a difference
PASSES = (Unavailable, TimedOut, ResourceExhausted)  # by itself; for all else somebody has to do something


class ChangeKind(enum.Enum):
    """What a :class:`Change` tells."""

    BEGIN = "begin"  #: the bytes of a part of the range have come; from now on its changes are told
    BYTES = "bytes"  #: bytes are others than before
    LOST = "lost"  #: the part's node does not answer. When it does, what changed meanwhile is told, the last state of it
    BACK = "back"  #: it answers again


@dataclasses.dataclass(frozen=True)
class Change:
    """What :meth:`Grid.watch` has to tell."""

    kind: ChangeKind
    node: int
    address: int  #: of BYTES: where before and after differ, with at most 8 equal bytes in between; else of the part
    length: int
    before: bytes = b""
    after: bytes = b""  #: what is there now, also of BEGIN
    writes: int = 0  #: to the page (4096 bytes) since the last look; 0: not known. More than 1: others may have been elsewhere in it, or in between
    error: Error | None = None  #: of LOST: why


def find_differences(before: bytes, after: bytes) -> list[tuple[int, int]]:
    """Where two texts of one length differ, as (begin, end)."""
    if before == after:
        return []
    mixed = (int.from_bytes(before, "little") ^ int.from_bytes(after, "little")).to_bytes(len(after), "little")
    found = [match.span() for match in itertools.islice(DIFFERENT.finditer(mixed), DIFFERENCES_MAX)]
    if len(found) == DIFFERENCES_MAX:
        found[-1] = found[-1][0], len(mixed.rstrip(b"\0"))
    return found


class _WatchOp(PlainOp):
    """A request for a part."""

    def __init__(self, engine: Engine, part: _Part) -> None:
        super().__init__(engine, LOST_AFTER_S)
        self.part = part
        self.add_piece(part.node, wire.WATCH)

    def encode(self, piece: Piece, timeout_ms: int) -> list[wire.Buffer]:
        part = self.part
        request = wire.Request(id=piece.id, timeout_ms=timeout_ms, region_epoch=part.region.epochs.get(part.node, 1) if part.region else 0)
        wanted = request.watch
        wanted.address, wanted.length, wanted.wait_ms, wanted.segment_id = part.address, part.length, NODE_WAITS_MS, part.segment_id
        wanted.seen.extend(part.seen)
        return [wire.frame(request)]

    def take(self, piece: Piece, answer: wire.Answer) -> bool:
        return answer.kind == piece.kind and self.part.take(answer.full.watch)

    def note(self, piece: Piece, outcome: Outcome) -> None:
        pass


class _Part:
    """Of the range, on one node."""

    def __init__(self, node: int, address: int, length: int, copy: memoryview, region: Named | None) -> None:
        self.region = region
        self.node, self.address, self.length = node, address, length
        self.copy = copy  # of its bytes, as they were told
        self.seen = [0] * ((address + length - 1) // PAGE_BYTES - address // PAGE_BYTES + 1)  # version of each page
        self.segment_id = 0
        self.fresh: deque[tuple[int, int, bytes]] = deque()  # what has come and is not told: page, version, bytes
        self.changes: deque[Change] = deque()  # of a page that is being told
        self.op: Op | None = None
        self.begun = False  # all bytes had come once
        self.error: Error | None = None  # why it is lost
        self.news: ChangeKind | None = None

    def share(self, index: int) -> slice:
        """What the part has of a page, counted from the part's first byte."""
        begin = self.address // PAGE_BYTES * PAGE_BYTES - self.address + index * PAGE_BYTES
        return slice(max(0, begin), min(begin + PAGE_BYTES, self.length))

    def take(self, result: Any) -> bool:
        """What a node answers. False: that makes no sense."""
        fresh = [(page.index, page.version, page.data) for page in result.pages]
        for index, version, data in fresh:
            if index >= len(self.seen) or not version or len(data) != len(self.copy[self.share(index)]):
                return False
        if result.segment_id != self.segment_id:  # other memory: what was seen of the former says nothing
            self.seen = [0] * len(self.seen)
        self.segment_id = result.segment_id
        self.fresh = deque(fresh)
        return True

    def is_asked(self, engine: Engine) -> bool:
        """A request is under way. One of an engine that was dropped is not."""
        return self.op is not None and not self.op.done and self.op.engine is engine

    def settle(self) -> Error | None:
        """See how the last request ended. An error is one that does not pass by itself."""
        op, self.op = self.op, None
        if op is None or not op.done:
            return None
        if op.error is None:
            if self.error is not None:
                self.news = None if self.news is ChangeKind.LOST else ChangeKind.BACK
            self.error = None
        elif not isinstance(op.error, PASSES):
            return op.error
        else:
            self.lose(op.error)
        return None

    def lose(self, error: Error) -> None:
        """Its node does not answer."""
        if self.error is None:
            self.error, self.news = error, ChangeKind.LOST

    def next(self) -> Change | None:
        """The next thing to tell of what has come. Whatever interrupts this, nothing is lost."""
        while self.news is None:
            if self.changes:
                change = self.changes[0]
                begin = change.address - self.address
                self.copy[begin:begin + change.length] = change.after
                return self.changes.popleft()
            if not self.fresh:
                if self.begun or 0 in self.seen:
                    return None
                self.begun, self.news = True, ChangeKind.BEGIN
                break
            self._open(*self.fresh[0])
            self.fresh.popleft()
        kind, self.news = self.news, None
        after = bytes(self.copy) if kind is ChangeKind.BEGIN else b""
        return Change(kind, self.node, self.address, self.length, after=after, error=self.error if kind is ChangeKind.LOST else None)

    def _open(self, index: int, version: int, data: bytes) -> None:
        """Find out what a page changes."""
        share = self.share(index)
        if self.begun:
            before, writes = bytes(self.copy[share]), version - self.seen[index] if self.seen[index] else 0
            first = self.address + share.start
            self.changes = deque(Change(ChangeKind.BYTES, self.node, first + begin, end - begin, before[begin:end], data[begin:end], writes)
                                 for begin, end in find_differences(before, data))
        else:
            self.copy[share] = data
        self.seen[index] = version


class Watched:
    """A range that is being watched, and a copy of its bytes. Neither waits nor knows who drives the engine."""

    def __init__(self, config: Config, address: int, length: int, region: Named | None = None) -> None:
        address, length = check_range(config, address, length, "the range")
        if not 0 < length <= WATCH_BYTES_MAX:
            raise InvalidArgument(f"cannot watch {length} bytes: the length must be at least 1 and at most {WATCH_BYTES_MAX}")
        self.bytes = bytearray(length)
        self.wake: Callable[[Op], None] | None = None  # called when an answer has come
        self._turn = 0  # which part is looked at first: one that changes all the time does not hide others
        self._region = region  # that it lies in; None: only the address counts
        self._parts = []
        for node, begin, here in config.by_node(address, length):
            end = begin + here
            while begin < end:
                until = min(end, (begin // PAGE_BYTES + PART_PAGES) * PAGE_BYTES)
                self._parts.append(_Part(node, begin, until - begin, memoryview(self.bytes)[begin - address:until - address], region))
                begin = until

    def confirm(self) -> Steps[None]:
        """See that the region is still there. To be done before next(). Raises NotFound."""
        if self._region is not None:
            yield from confirm(self._region, [(part.address, part.length) for part in self._parts])

    def lose(self, error: Error) -> None:
        """That could not be seen for now."""
        for part in self._parts:
            part.lose(error)

    def is_old(self, error: Error) -> bool:
        """It only says that confirm() is to be done once more."""
        return self._region is not None and isinstance(error, Aborted)

    def next(self, engine: Engine) -> Union[Change, Error, None]:
        """The next thing to tell, or to raise. None: all parts have asked, and the engine has to be driven."""
        for number in range(len(self._parts)):
            part = self._parts[(self._turn + number) % len(self._parts)]
            if not part.is_asked(engine):
                found = part.settle() or part.next()
                if found is not None:
                    self._turn = (self._turn + number) % len(self._parts)
                    return found
                op = part.op = _WatchOp(engine, part).begin()
                op.callback = self.wake
        self._turn += 1
        return None
