# SPDX-License-Identifier: Apache-2.0
"""The operations of a grid, each once for both interfaces: a method of mcomp.Grid runs a call and waits, one of mcomp.aio.Grid runs it and awaits."""
from __future__ import annotations

import operator
import re
from collections.abc import Hashable, Iterable, Sequence
from pickle import PickleBuffer
from typing import TYPE_CHECKING, Any, Callable, Generic, NamedTuple, TypeVar, Union

from .._base import diagnostics as look
from .._base import wire
from .._base.diagnostics import Diagnosis, OperationStats, WriteMap
from .._base.status import NodeStatus, PreparedTransaction
from .._base.units import Duration, to_seconds, check_whole_number
from .._conn.ops import NO_EPOCHS, Epochs, MultiOp, NodeOp, Op, Question, RangeOp
from .._txn.plan import ADD, COMPARE, READ, WRITE, AddPlan, Item, Plan, check_range, check_word, find_overlap
from .._txn.transact import Run
from ..config import Config
from ..errors import CompareFailed, Error, InvalidArgument, Outcome, OutOfRange, Span, Status, make_error

if TYPE_CHECKING:
    from .._conn.engine import Engine
    from .lock_handle import Lock
    from .regions import RegionBase

Data = Union[bytes, bytearray, memoryview, Any]  # whatever has its bytes one behind the other, such as an array
T = TypeVar("T")
SPARES_MAX, SPARE_BYTES_MAX = 4, 4 << 20
_spares: list[bytearray] = []  # buffers of reads that are done, for the next: fresh memory costs more than the copy


class Call(Generic[T]):
    """What is to be done, checked as far as that is possible without asking anybody."""

    operation = ""  # for hooks: name of the method, where move and plan do not tell
    is_told = False  # hooks know of it
    waits = False  # for others, perhaps long
    question: Question | None = None  # if it only asks a node something
    round: tuple[list[Any], list[Any]] | None = None  # the requests and results for run_round()
    window: Hashable = None  # the key of its window, if window_key() cannot derive it
    flight: Any = None  # the work of another call, if it only waits for that
    is_follow_up = False  # an earlier request of the same call has passed a window
    epoch_source: tuple[Any, Any, Any] | None = None  # the arguments for epochs.renew(), if it is a call on a region
    delay = 0.0  # seconds for which the default timeout did not run

    def __init__(self, changed: Iterable[tuple[int, int]], start: Callable[[Engine, float], Op], value: Callable[[Op], T],
                 move: tuple[bool, int, memoryview, Epochs] | None = None, plan: Plan | None = None) -> None:
        self.changed = changed  # ranges that it changes
        self.start = start  # begin it, with so many seconds to go
        self.value = value  # when it is done; raises what went wrong
        self.plan = plan  # of a transaction
        self.move = move  # of a read or write of one range: whether it writes, address, bytes, epochs

    def named(self, operation: str) -> Call[T]:
        """With this name for hooks."""
        self.operation = operation
        return self

    def window_key(self, config: Config) -> Hashable:
        """Returns the key of its window: usually its node, or a tuple of nodes."""
        if self.window is not None:
            return self.window
        if self.plan is not None:
            shares = self.plan.shares
            return shares[0].node if len(shares) == 1 else tuple(share.node for share in shares)
        if self.question is not None:
            return self.question.node
        if self.move is not None:
            address, size = self.move[1], config.segment_size
            return address // size if address % size + len(self.move[2]) <= size else nodes_of(config, [(address, len(self.move[2]))])
        if self.round is not None:
            return tuple(question.node for question in self.round[0])
        return nodes_of(config, self.changed) or self.operation

    def not_done(self) -> list[Span]:
        """For an error before anything was begun."""
        return [Span(address, length, Outcome.NOT_DONE) for address, length in self.changed]


def nodes_of(config: Config, ranges: Iterable[tuple[int, int]]) -> tuple[int, ...]:
    """Returns the nodes on which these ranges start or end."""
    return tuple(sorted({(address + last) // config.segment_size for address, length in ranges for last in (0, length - 1)}))


def result(op: Op) -> Any:
    """The value of an operation that is done; raises its error."""
    if op.error is not None:
        error, op.error = op.error, None  # else its traceback and the operation hold each other
        raise error
    return op.value


def view_of(data: Data, writable: bool = False) -> memoryview:
    """Its bytes, where they lie. Raises TypeError."""
    try:
        view = memoryview(data)
    except TypeError:
        read_copy = getattr(data, "__array__", None)  # a view of the grid has no buffer
        if writable or read_copy is None:
            raise
        return view_of(read_copy())
    except ValueError:  # there is no format for times of numpy
        array: Any = data
        if not hasattr(array, "flags"):
            raise
        data = array.view("u1") if array.ndim and array.flags.c_contiguous else array.view("i8")
        view = memoryview(data)
    if writable and view.readonly:
        raise TypeError("the buffer cannot be written to")
    if not view.c_contiguous:
        raise TypeError("the bytes do not lie one behind the other: " + ("read into a new array, and copy from there" if writable else
                                                                         "copy them, as numpy.ascontiguousarray() does"))
    if "O" in view.format and "O" in re.sub(":[^:]*:", "", view.format):  # without the names of fields
        raise TypeError("the array has references to Python objects, which mean nothing in the grid: use another dtype, or pickle the objects")
    if not view.nbytes:
        return memoryview(b"")
    try:
        return view.cast("B")
    except TypeError:  # it does not know all formats
        return PickleBuffer(data).raw()


def unsigned(value: int) -> int:
    """A 64-bit number, signed or unsigned, modulo 2^64."""
    value = operator.index(value)
    if not -(1 << 63) <= value < 1 << 64:
        raise InvalidArgument(f"{value} does not fit into 64 bits")
    return value % (1 << 64)


def word(value: int) -> bytes:
    """A 64-bit number, signed or unsigned, as it stands in the grid."""
    return unsigned(value).to_bytes(wire.WORD_BYTES, "little")


# ---- bytes ----

def move(config: Config, address: int, view: memoryview, write: bool, epochs: Epochs = NO_EPOCHS) -> Call[None]:
    """A read into, or a write of these bytes."""
    address, length = check_range(config, address, len(view), "the range")
    return Call([(address, length)] if write else (), lambda engine, timeout: RangeOp(engine, timeout, write, address, view, epochs).begin(),
                result, (write, address, view, epochs))


def read(config: Config, address: int, length: int, epochs: Epochs = NO_EPOCHS) -> Call[bytes]:
    """As bytes of their own."""
    _, length = check_range(config, address, length, "the range")
    try:
        buffer = _spares.pop()
    except IndexError:
        buffer = bytearray()
    if len(buffer) < length:
        buffer = bytearray(length)
    view = memoryview(buffer)[:length]
    inner = move(config, address, view, False, epochs)

    def value(op: Op) -> bytes:
        result(op)
        found = bytes(view)
        if len(_spares) < SPARES_MAX and len(buffer) <= SPARE_BYTES_MAX:
            _spares.append(buffer)
        return found
    return Call((), inner.start, value, inner.move)


def multi(config: Config, reads: Sequence[tuple[int, memoryview]], writes: Sequence[tuple[int, memoryview]], epochs: Epochs = NO_EPOCHS) -> Call[None]:
    """Several ranges, as (address, bytes)."""
    ranges = []
    for write, some in ((False, reads), (True, writes)):
        for index, (address, view) in enumerate(some):
            ranges.append((write, check_range(config, address, len(view), f"{'write' if write else 'read'} {index}")[0], view))
    changed = [(address, len(view)) for write, address, view in ranges if write and view]
    overlap = find_overlap(changed)
    if overlap is not None:
        raise InvalidArgument(f"written ranges overlap at {overlap:#x}", spans=[Span(*one, Outcome.NOT_DONE) for one in changed])
    call: Call[None] = Call(changed, lambda engine, timeout: MultiOp(engine, timeout, ranges, epochs).begin(), result)
    call.window = frozenset([address // config.segment_size for _, address, _ in ranges])
    return call.named("multi")


def read_and_write(config: Config, reads: Iterable[tuple[int, int]], writes: Iterable[tuple[int, Data]]) -> Call[list[bytes]]:
    """Several ranges, as (address, length) and (address, data)."""
    buffers = []
    for index, (address, length) in enumerate(reads):
        address, length = check_range(config, address, length, f"read {index}")
        buffers.append((address, bytearray(length)))
    inner = multi(config, [(address, memoryview(buffer)) for address, buffer in buffers], [(address, view_of(data)) for address, data in writes])

    def value(op: Op) -> list[bytes]:
        result(op)
        return [bytes(buffer) for _, buffer in buffers]
    call = Call(inner.changed, inner.start, value)
    call.window = inner.window
    return call.named("multi")


# ---- words ----

class Swap(NamedTuple):
    """What came of a compare-and-swap. It is true when it swapped."""

    swapped: bool
    found: int  #: the value that was there, 0 … 2^64-1

    def __bool__(self) -> bool:
        return self.swapped


def run_plan(plan: Plan, value: Callable[[Op], T], attempts: int = 0, need_found: bool = False) -> Call[T]:
    """A transaction. The last two are those of Run."""
    if attempts:
        check_whole_number(attempts, "attempts")
        plan.attempts_max = attempts
    return Call(plan.changed, lambda engine, timeout: Run(engine, timeout, plan, attempts, need_found).begin(), value, None, plan)


def _before(op: Op) -> int:
    return int.from_bytes(result(op).shares[0].answer, "little")


def fetch_add(config: Config, address: int, delta: int) -> Call[int]:
    """Its value is that before the addition."""
    return run_plan(AddPlan(config, check_word(config, address, "the word"), unsigned(delta)), _before).named("fetch_add")


def compare_and_swap(config: Config, address: int, expected: int, desired: int) -> Call[Swap]:
    """It swaps if it finds what is expected."""
    address, expected = check_word(config, address, "the word"), operator.index(expected)
    plan = Plan(config, [Item(COMPARE, address, wire.WORD_BYTES, word(expected)), Item(WRITE, address, wire.WORD_BYTES, word(desired))])

    def value(op: Op) -> Swap:
        try:
            result(op)
            return Swap(True, expected % (1 << 64))
        except CompareFailed as error:
            return Swap(False, int.from_bytes(error.mismatches[0].found or b"", "little"))
    return run_plan(plan, value, need_found=True).named("compare_and_swap")


# ---- transactions ----

class _Found(NamedTuple):
    reads: list[bytes]  #: in the order in which they were added
    adds: list[int]  #: the value before each addition, 0 … 2^64-1


class Committed(_Found):
    """What a transaction brought. Reads and adds show the state at one instant, before its own changes."""

    #: For each change of a dictionary or queue, in their order, what the method of the same name returns there.
    steps: list[Any] = []

    @classmethod
    def with_steps(cls, reads: list[bytes], adds: list[int], steps: list[Any]) -> Committed:
        """Of a transaction that has some."""
        made = cls(reads, adds)
        made.steps = steps
        return made


def _committed(op: Op) -> Committed:
    plan: Plan = result(op)
    return Committed(plan.reads(), plan.adds())


Me = TypeVar("Me", bound="Items")


class Items:
    """The items of a transaction. Each method adds one, checks it, sends nothing, and returns the transaction. Ranges may span nodes."""

    def __init__(self, config: Config, region: RegionBase | None = None) -> None:
        self._config = config
        self._items: list[Item] = []
        self._region = region  # its items get offsets into this one; None: addresses
        self._places: list[tuple[int, int]] = []  # of these, with addresses

    def __getstate__(self) -> dict[str, Any]:
        """What is added to a copy is not added to this one."""
        return {**vars(self), "_items": list(self._items), "_places": list(self._places)}

    def _locate(self, place: int, length: int) -> int:
        if self._region is None:
            return place
        address = self._region.address(place, length)
        self._places.append((address, length))
        return address

    def _range(self: Me, kind: int, address: int, length: int, data: bytes = b"") -> Me:
        address, length = check_range(self._config, address, length, ("the compare", "the read", "the write")[kind])
        self._items.append(Item(kind, address, length, data))
        return self

    def compare(self: Me, address: int, expected: Data) -> Me:
        """The bytes at the address must be these. An int is expected as a 64-bit number."""
        data = word(expected) if isinstance(expected, int) else bytes(view_of(expected))
        return self._range(COMPARE, self._locate(address, len(data)), len(data), data)

    def read(self: Me, address: int, length: int) -> Me:
        """Read so many bytes."""
        return self._range(READ, self._locate(address, length), length)

    def write(self: Me, address: int, data: Data) -> Me:
        """Write these bytes. An int is written as a 64-bit number."""
        written = word(data) if isinstance(data, int) else bytes(view_of(data))
        return self._range(WRITE, self._locate(address, len(written)), len(written), written)

    def add(self: Me, address: int, delta: int) -> Me:
        """Add to the 64-bit little-endian integer at the address, modulo 2^64. It lies on one node, and need not be aligned."""
        address = check_word(self._config, self._locate(address, wire.WORD_BYTES), "the word")
        self._items.append(Item(ADD, address, wire.WORD_BYTES, b"", unsigned(delta)))
        return self

    def fence(self: Me, held: Lock | RegionBase | None = None, *, lock: Lock | RegionBase | None = None) -> Me:
        """Let it fail, with :class:`CompareFailed`, if a lock is lost, or a region gone. Put that into each transaction that changes what the lock protects,
        or what the region has. ``lock`` is another name for ``held``."""
        if held is None:
            held, lock = lock, None
        if held is None or lock is not None:
            raise TypeError("fence() takes exactly one lock or region")
        for address, expected in held.fences:
            self._range(COMPARE, address, len(expected), expected)
        return self

    def _commit(self, attempts: int, wait: Duration = 0.0) -> Call[Committed]:
        plan = Plan(self._config, self._items)
        call = run_plan(plan, _committed, attempts)
        if wait:
            plan.wait(to_seconds(wait))
            call.waits = plan.wait_ms > 0
        return call


def read_atomic(config: Config, address: int, length: int) -> Call[bytes]:
    """A range as it was at one instant."""
    call = Items(config).read(address, length)._commit(0)
    return Call((), call.start, lambda op: call.value(op).reads[0], plan=call.plan).named("read_atomic")


def write_atomic(config: Config, address: int, data: Data) -> Call[None]:
    """A range at one instant."""
    call = Items(config).write(address, view_of(data))._commit(0)

    def value(op: Op) -> None:
        call.value(op)
    return Call(call.changed, call.start, value, plan=call.plan).named("write_atomic")


def mcas(config: Config, words: Iterable[tuple[int, int, int]]) -> Call[bool]:
    """(address, expected, desired) of each word."""
    items = Items(config)
    for address, expected, desired in words:
        check_word(config, address, "the word")
        items.compare(address, expected).write(address, desired)
    call = items._commit(0)

    def value(op: Op) -> bool:
        try:
            call.value(op)
        except CompareFailed:
            return False
        return True
    return Call(call.changed, call.start, value, plan=call.plan).named("mcas")


def explain_old_server(error: Error, node: int, missing: str) -> Error:
    """Replaces an UNIMPLEMENTED error with one that asks for a server upgrade. Returns other errors unchanged."""
    if error.status is not Status.UNIMPLEMENTED:
        return error
    return make_error(error.status, f"the server of node {node} is of an earlier release, which has no {missing}: upgrade the servers first", node=node)


# ---- nodes ----

NAMES = {wire.STATUS: "status", wire.LIST_TRANSACTIONS: "prepared", wire.STATS: "stats", wire.DIAGNOSE: "diagnose",
         wire.MAP: "map"}


def _ask(config: Config, node: int, kind: int, value: Callable[[Any], T], wanted: dict[str, int] | None = None,
         check: Callable[[Any], bool] = lambda _: True) -> Call[T]:
    if not 0 <= node < len(config._listed) or node % 1:
        raise OutOfRange(f"there is no node {node}; the last one is {len(config._listed) - 1}")
    call = Call((), lambda engine, timeout: NodeOp(engine, timeout, node, kind, wanted or {}, check).begin(), value)
    call.window = "status", node
    return call.named(NAMES[kind])


def status(config: Config, node: int) -> Call[NodeStatus]:
    """What a node says of itself."""
    return _ask(config, node, wire.STATUS, lambda op: NodeStatus.of(result(op), op.round_trip))


def prepared(config: Config, node: int) -> Call[list[PreparedTransaction]]:
    """The transactions that it holds."""
    return _ask(config, node, wire.LIST_TRANSACTIONS, lambda op: [PreparedTransaction.of(one) for one in result(op).transactions])


def stats(config: Config, node: int) -> Call[list[OperationStats]]:
    """What it has done, and how long that took."""
    return _ask(config, node, wire.STATS, lambda op: look.parse_stats(result(op)), check=look.are_stats_valid)


def diagnose(config: Config, node: int) -> Call[Diagnosis]:
    """What it sees of itself and of others."""
    return _ask(config, node, wire.DIAGNOSE, lambda op: look.parse_diagnosis(result(op)))


def write_map(config: Config, address: int, length: int, cell_bytes: int, since_round: int) -> Call[WriteMap]:
    """Which memory was written to."""
    address, length = check_range(config, address, length, "the range")
    cell_bytes, since_round = operator.index(cell_bytes), operator.index(since_round)
    if address % look.PAGE_BYTES or length % look.PAGE_BYTES or cell_bytes % look.PAGE_BYTES or length == 0 or cell_bytes <= 0:
        raise InvalidArgument(f"address, length and cell size must be multiples of {look.PAGE_BYTES}, and the last two greater than 0")
    node, at = divmod(address, config.segment_size)
    if at + length > config.segment_size:
        raise InvalidArgument("the range spans several nodes: request the part on each node separately")
    count = (length - 1) // cell_bytes + 1
    if count > look.CELLS_MAX:
        raise InvalidArgument(f"too many cells: {count}; the maximum is {look.CELLS_MAX}")
    if not 0 <= since_round < 1 << 32:
        raise InvalidArgument(f"since_round {since_round} is not the number of a snapshot's round")
    wanted = {"address": address, "length": length, "cell_bytes": cell_bytes, "since_round": since_round}
    return _ask(config, node, wire.MAP, lambda op: look.parse_write_map(result(op)), wanted, lambda message: {
        len(message.writes), len(message.last_write_s), len(message.pages_written), len(message.pages_changed)} == {count})
