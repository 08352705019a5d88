# SPDX-License-Identifier: Apache-2.0
"""What a transaction does, node by node, and what comes of it."""
from __future__ import annotations

import io
import math
import operator
import struct
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Protocol

from .._base import wire
from .._conn.ops import NO_EPOCHS, Epochs
from ..config import Config
from ..errors import CompareFailed, Error, InvalidArgument, Mismatch, Outcome, OutOfRange, Span
from .coordinator import Reason, Says

if TYPE_CHECKING:
    from .._conn.connection import Connection
    from .._conn.line_locks import LineLockRequest

COMPARE, READ, WRITE, ADD = range(4)
TAGS = b"\x0a\x12\x1a\x22"  # of these in the message Items
_KIND = operator.attrgetter("kind")
WAIT_MAX_S = 60
SHOWN_BYTES = 64  # of what was compared, in messages; a node tells no more of what it found


class Item:
    """A range that is compared, read or written, or a word that is added to."""

    __slots__ = ("kind", "address", "length", "data", "delta")

    def __init__(self, kind: int, address: int, length: int, data: bytes = b"", delta: int = 0) -> None:
        self.kind, self.address, self.length = kind, address, length
        self.data = data  # what is expected, or written
        self.delta = delta  # of an add

    def cut(self, config: Config) -> list[Item]:
        """One for each node that has bytes of it. The word of an add lies on one node."""
        return [Item(self.kind, address, length, self.data[address - self.address:address - self.address + length])
                for _, address, length in config.by_node(self.address, self.length)]


class Plan:
    """The transaction, cut into each node's share. Raises InvalidArgument."""

    request = wire.EXECUTE  # how it is sent if it has one node
    share_type: type[Share]
    items: Sequence[Item] = ()  # in the order of the calls
    takes_turns = False  # one node lets transactions wait for each other; several do not
    turn: LineLockRequest | None = None  # that a thread has waited for before it began; then the transaction takes no other
    wait_ms = 0  # that the node may wait for the compares
    epochs: Epochs = NO_EPOCHS  # of the region that it is for
    name = b""  # on one node: the TransactionId under which it was sent last
    takes_late_answer = False  # the shares also get an answer that arrives after the call has failed
    attempts_max = 0  # the limit that the caller has set, or 0
    fast_attempts = 0  # attempts on the fast path that were aborted by conflicts
    is_abandoned = False  # no further attempt is made. May be set by another thread

    def __init__(self, config: Config, items: Sequence[Item]) -> None:
        self.config, self.items = config, tuple(items)
        self.changed: list[tuple[int, int]] = []
        self.mismatches: dict[int, bytes | None] = {}  # of the last attempt: number of a compare, and what was there if that is known
        shares: dict[int, Share] = {}
        size, compares = config.segment_size, 0
        for item in items:
            for part in (item,) if 0 < item.length <= size - item.address % size else item.cut(config):
                node = part.address // size
                if node not in shares:
                    shares[node] = self.share_type(node, self.mismatches)
                shares[node].add(part, compares, part is item)
            if item.kind == COMPARE:
                compares += 1
            elif item.kind != READ and item.length:
                self.changed.append((item.address, item.length))
        self.set_shares(shares)
        self._check()

    def set_shares(self, shares: Mapping[int, Share]) -> None:
        """Of each node."""
        self.takes_turns = len(shares) > 1
        self.shares = [shares[node] for node in sorted(shares)] if self.takes_turns else [*shares.values()]

    def get_throttle_key(self) -> tuple[int, ...]:
        """Returns the nodes whose throttle the transaction must pass, or none if line locks prevent all its conflicts."""
        return ()

    def wait(self, seconds: float) -> None:
        """Let the node wait until all compares succeed. Raises InvalidArgument, ValueError."""
        if not seconds >= 0:
            raise InvalidArgument(f"wait {seconds} is not a number of seconds from 0 on")
        self.wait_ms = math.ceil(min(seconds, WAIT_MAX_S) * 1000)
        if self.wait_ms and len(self.shares) > 1:
            raise self._refused(f"a transaction can only wait if all its items are on one node; these are on {len(self.shares)}")

    def encode(self, conn: Connection, number: int, timeout_ms: int, name: bytes) -> list[wire.Buffer]:
        """Returns the request that executes it on its only node. `name` is the TransactionId."""
        self.name = name
        return wire.execute_request(number, timeout_ms, name, self.shares[0].pack(), self.wait_ms, self.request, self.epochs.get(conn.node, 0))

    def _check(self) -> None:
        for share in self.shares:
            if len(share.parts) > wire.MULTI_RANGES_MAX:
                raise self._refused(f"the transaction has {len(share.parts)} ranges on node {share.node}; the maximum is {wire.MULTI_RANGES_MAX}")
            if share.length > self.config.max_message:
                raise self._refused(f"the transaction has {share.length} bytes on node {share.node}; at most {self.config.max_message} (max_message) "
                                    "are possible")
        overlap = find_overlap(self.changed) if len(self.changed) > 1 else None
        if overlap is not None:
            raise self._refused(f"two of the transaction's writes and adds overlap at {overlap:#x}")

    def _refused(self, text: str) -> InvalidArgument:
        return InvalidArgument(text, spans=self.spans(Outcome.NOT_DONE))

    def refused(self) -> Error:
        """For the user: a compare does not hold."""
        return compare_failed(self)

    def spans(self, outcome: Outcome) -> list[Span]:
        """All of a transaction has one outcome."""
        return [Span(address, length, outcome) for address, length in self.changed]

    def ranges(self) -> Iterator[tuple[int, int, bool]]:
        """All that it touches: address, length, whether it is changed."""
        for share in self.shares:
            for part in share.parts:
                yield part.address, part.length, part.kind in (WRITE, ADD)

    def reads(self) -> list[bytes]:
        """What was read, when it is committed."""
        reads = [item for item in self.items if item.kind == READ]
        if not reads:
            return []
        answers = {share.node: io.BytesIO(share.answer) for share in self.shares}
        return [b"".join([answers[node].read(length) for node, _, length in self.config.by_node(item.address, item.length)]) for item in reads]

    def adds(self) -> list[int]:
        """The values before the additions, when it is committed."""
        if len(self.shares) == 1:
            return list(self.shares[0].before())
        found = {share.node: iter(share.before()) for share in self.shares}
        return [next(found[item.address // self.config.segment_size]) for item in self.items if item.kind == ADD]


class Share:
    """What one node has to do, and its answer."""

    answer = b""  # what was read, and behind that the values before the additions

    def __init__(self, node: int, mismatches: dict[int, bytes | None]) -> None:
        self.node = node
        self.mismatches = mismatches  # the plan's. Not the plan itself: such a circle would be left to the garbage collector
        self.parts: list[Item] = []  # what it has of each item, in the order of the calls
        self.compares: list[tuple[int, int, bool]] = []  # of each: its length here, its number in the transaction, and whether that is all of it
        self.adds = 0
        self.length = 0  # bytes of all ranges together
        self.answer_length = 0

    def add(self, part: Item, compares: int, whole: bool) -> None:
        """An item, or the part of one that lies on this node. The transaction has so many compares before it."""
        self.parts.append(part)
        self.length += part.length
        if part.kind == COMPARE:
            self.compares.append((part.length, compares, whole))
        elif part.kind != WRITE:
            self.answer_length += part.length
            self.adds += part.kind == ADD

    @property
    def prepare(self) -> int:
        """How it is sent if there are other nodes, too."""
        return wire.PREPARE

    @property
    def has_answer(self) -> bool:
        """The node has something to say besides that it is done."""
        return self.answer_length > 0

    def pack(self) -> list[wire.Buffer]:
        """The message Items. Long data is not copied."""
        made: list[wire.Buffer] = []
        text = bytearray()
        for part in sorted(self.parts, key=_KIND) if len(self.parts) > 1 else self.parts:
            text += wire.item(TAGS[part.kind], part.address, len(part.data), part.length if part.kind == READ else part.delta)
            if len(part.data) < wire.LONG_BYTES:
                text += part.data
            else:
                made += text, part.data
                text = bytearray()
        return [*made, text] if text else made

    def take_step(self, data: bytearray, end: int, number: int) -> bool:  # pylint: disable=unused-argument
        """Keep the result of its only step, if all there is up to `end` is a short answer to this request, which says that it is committed."""
        return False

    def take(self, says: Says, reason: Reason, result: Any) -> bool:
        """Keep what was read, or which compares failed. False: it does not fit what was asked."""
        if says in (Says.COMMITTED, Says.PREPARED):
            return self.take_data(result.answer)
        return says is not Says.ABORTED or reason is not Reason.COMPARE or self._take_failed(result)

    def take_data(self, answer: bytes) -> bool:
        """Keep what was read. False: it does not fit what was asked."""
        if len(answer) != self.answer_length:
            return False
        self.answer = answer
        return True

    def before(self) -> tuple[int, ...]:
        """The values before its additions."""
        return struct.unpack_from(f"<{self.adds}Q", self.answer, self.answer_length - self.adds * wire.WORD_BYTES)

    def _take_failed(self, result: Any) -> bool:
        if not result.failed_compares or max(result.failed_compares) >= len(self.compares):
            return False
        for index, found in zip(result.failed_compares, list(result.found) + [b""] * len(result.failed_compares)):
            length, number, whole = self.compares[index]
            if found and len(found) != length:
                return False
            self.mismatches[number] = found if found and whole else None
        return True


Plan.share_type = Share


class AddShare(Share):
    """One addition, and nothing else."""

    adds, length, answer_length = 1, wire.WORD_BYTES, wire.WORD_BYTES
    compares = []

    def __init__(self, node: int, address: int, delta: int) -> None:  # pylint: disable=super-init-not-called
        self.node, self.address, self.delta = node, address, delta

    def pack(self) -> list[wire.Buffer]:
        return [wire.item(TAGS[ADD], self.address, 0, self.delta)]


class AddPlan(Plan):
    """A transaction that adds to one word, so there is nothing to cut or to check."""

    def __init__(self, config: Config, address: int, delta: int) -> None:  # pylint: disable=super-init-not-called
        self.shares = [AddShare(address // config.segment_size, address, delta)]
        self.changed, self.mismatches = [(address, wire.WORD_BYTES)], {}


def mismatches(plan: Plan) -> list[Mismatch]:
    """For the user."""
    return [Mismatch(*one) for one in sorted(plan.mismatches.items())]


def _shown(data: bytes) -> str:
    """As `mcomp txn` writes bytes, and a word as the number that it is, too."""
    number = f" ({int.from_bytes(data, 'little')})" if len(data) == wire.WORD_BYTES else ""
    return (data.hex() if len(data) <= SHOWN_BYTES else data[:SHOWN_BYTES].hex() + "...") + number


def explain_mismatch(plan: Plan, one: Mismatch) -> str:
    """Which compare it was, what it found, and what it should have found."""
    item = [item for item in plan.items if item.kind == COMPARE][one.compare]
    found = "other bytes" if one.found is None else _shown(one.found)
    return f"compare {one.compare}, at {item.address:#x}, found {found} instead of {_shown(item.data)}"


def compare_failed(plan: Plan) -> CompareFailed:
    """The exception for the user."""
    found = mismatches(plan)
    which = explain_mismatch(plan, found[0]) if found else "a compare found other bytes"
    return CompareFailed(f"{which}; nothing was changed", mismatches=found, spans=plan.spans(Outcome.NOT_DONE))


class Sized(Protocol):
    """Something with a number of bytes: a Config, or a snapshot."""

    @property
    def _address_limit(self) -> int:
        """The end of the valid addresses."""


def check_range(config: Sized, address: int, length: int, what: str) -> tuple[int, int]:
    """It must lie in the grid. Returns both as integers of Python, whatever kind they are."""
    address, length = operator.index(address), operator.index(length)
    if address < 0 or length < 0 or address + length > config._address_limit:
        raise OutOfRange(f"{what}, {length} bytes at {address:#x}, does not lie in the grid, which has {config._address_limit} bytes",
                         spans=[Span(address, length, Outcome.NOT_DONE)])
    return address, length


def check_word(config: Config, address: int, what: str) -> int:
    """A word must lie in the grid, and on one node. Returns its address as above."""
    address = operator.index(address)
    node, at = divmod(address, config.segment_size)
    if not 0 <= node < len(config._listed) or at + wire.WORD_BYTES > config.segment_size:
        check_range(config, address, wire.WORD_BYTES, what)
        raise InvalidArgument(f"{what} at {address:#x} spans nodes {node} and {node + 1}; it must be on a single node",
                              spans=[Span(address, wire.WORD_BYTES, Outcome.NOT_DONE)])
    return address


def find_overlap(ranges: Iterable[tuple[int, int]]) -> int | None:
    """Where two ranges overlap, or None."""
    end = 0
    for address, length in sorted(ranges):
        if address < end:
            return address
        end = address + length
    return None
