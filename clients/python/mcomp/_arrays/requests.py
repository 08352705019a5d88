# SPDX-License-Identifier: Apache-2.0
"""Sends the requests into which a call on an array is divided: Update, Reduce and those of writes.py.

They touch different elements, so they run concurrently.
"""

from __future__ import annotations

import functools
import operator
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np

from .._base import wire
from .._conn.ops import NO_EPOCHS, Epochs, Op, Piece, PlainOp, Why
from .._data import epochs
from .._data.calls import Call, result
from .._data.driver import Steps
from .._data.retries import NO_RETRIES
from .._txn.plan import Plan, Share
from .._txn.transact import Run
from ..errors import Aborted, Error, Outcome, Span, Status
from .strided import Array

if TYPE_CHECKING:
    from .._conn.engine import Engine
    from .store import GridStore

# Numbers of mcomp.proto: NumberType, and the bits of ReduceResult.exceptions.
FLOAT32, FLOAT64, FLOAT16, BFLOAT16 = 1, 2, 7, 8
TYPES = {
    "<f4": 1,
    "<f8": 2,
    "<i4": 3,
    "<i8": 4,
    "<u4": 5,
    "<u8": 6,
    "<f2": 7,
    "|i1": 9,
    "<i2": 10,
    "|u1": 11,
    "<u2": 12,
}
OVERFLOW, INVALID, DIVIDE_BY_ZERO = 1, 2, 4
ASSIGN = 7  # of RowUpdate.Operation
WINDOW = 4  # requests in flight to each node; all must finish within one timeout


def number_type(dtype: np.dtype[Any]) -> int | None:
    """Returns the NumberType, or None if there is none."""
    return TYPES.get(dtype.str) or (BFLOAT16 if dtype.name == "bfloat16" and dtype.isnative else None)


def find_raw_type(dtype: np.dtype[Any]) -> np.dtype[Any] | None:
    """Returns the integer type as which the nodes can copy and assign such elements, or None."""
    return np.dtype(f"<u{dtype.itemsize}") if dtype.itemsize in (1, 2, 4, 8) and not dtype.names else None


class Arithmetic(NamedTuple):
    """What the Updates of a call compute."""

    ufunc: Any
    operand_dtype: np.dtype[Any]
    fields: bytes  # the operation and types of a RowUpdate

    def report(self, requests: Sequence[Update]) -> None:
        """Causes the nodes' floating-point exceptions again, so that NumPy treats them as ``errstate`` says."""
        exceptions = functools.reduce(operator.or_, (request.exceptions for request in requests), 0)
        if not exceptions:
            return
        large, sign = np.finfo("f8").max, -1 if self.ufunc is np.subtract else 1
        causes = {
            OVERFLOW: (large, sign * large),
            INVALID: (np.inf, 0 if self.ufunc is np.multiply else -sign * np.inf),
        }
        if self.ufunc is np.true_divide:
            causes = {OVERFLOW: (large, 0.5), INVALID: (0, 0), DIVIDE_BY_ZERO: (1, 0)}
        pairs = np.array([pair for flag, pair in causes.items() if exceptions & flag], "f8")
        self.ufunc(*pairs.T, out=np.empty(len(pairs), "f4"))  # an extreme overflows only when it is stored


def create_assignment(raw: np.dtype[Any]) -> Arithmetic:
    """Returns the arithmetic that assigns elements of a type from find_raw_type()."""
    return Arithmetic(None, raw, bytes((0x08, ASSIGN, 0x10, TYPES[raw.str], 0x18, TYPES[raw.str])))


class Request:
    """One request to one node."""

    node: int
    extent: tuple[int, int]  # address and length of a range that covers its elements
    epochs: Epochs = NO_EPOCHS
    outcome = Outcome.NOT_DONE
    changed: Sequence[tuple[int, int]] = ()

    def start(self, engine: Engine, timeout: float) -> Op:
        """Returns the operation that sends it."""
        raise NotImplementedError


class Reduce(Request):
    """A Reduce with axes. A served snapshot leaves it NOT_DONE, without an error."""

    exceptions = 0

    def __init__(
        self, node: int, extent: tuple[int, int], body: bytes, length: int, take: Callable[[wire.Buffer], None]
    ) -> None:
        """take() gets the `length` bytes of ReduceResult.values, and must copy them."""
        self.node, self.extent, self.body, self.length, self.take = node, extent, body, length, take

    def start(self, engine: Engine, timeout: float) -> Op:
        return _ReduceOp(engine, timeout, self).begin()

    def parse(self, data: wire.Buffer) -> bool:
        """Takes a ReduceResult. Returns false if it does not fit the request."""
        head = b"\x1a" + wire.varint(self.length)
        end = len(head) + self.length
        if data[: len(head)] == head and len(data) == end + 2 and data[end] == 0x10:  # as nodes send it
            values, self.exceptions = memoryview(data)[len(head) : end], data[end + 1]
        else:
            message = wire.parse(wire.RESULTS[wire.REDUCE], bytes(data))
            values, self.exceptions = memoryview(message.values), message.exceptions
        if len(values) == self.length:
            self.take(values)
        return len(values) == self.length


class _ReduceOp(PlainOp):
    """Sends a Reduce."""

    def __init__(self, engine: Engine, timeout: float, request: Reduce) -> None:
        super().__init__(engine, timeout)
        self.request, self.ranges = request, [request.extent]
        self.add_piece(request.node, wire.REDUCE)

    def encode(self, piece: Piece, timeout_ms: int) -> list[wire.Buffer]:
        epoch = self.request.epochs.get(self.request.node, 0)
        return [wire.ask_request(piece.id, timeout_ms, wire.REDUCE, self.request.body, epoch)]

    def take(self, piece: Piece, answer: wire.Answer) -> bool:
        return answer.kind == wire.REDUCE and bool(answer.parse_result(self.request.parse))

    def note(self, piece: Piece, outcome: Outcome) -> None:
        self.notes.append((0, self.request.extent[1], Outcome.NOT_DONE))


class Update(Request, Plan, Share):  # type: ignore[misc]
    """A transaction with one Update. Subclasses supply its addresses and operands, only when it is sent."""

    request = wire.UPDATE
    answer_length = 8
    tail = b""  # the fields of a RowUpdate after the operands

    def __init__(self, arithmetic: Arithmetic, node: int, extent: tuple[int, int], length: int) -> None:  # pylint: disable=super-init-not-called
        """`length` is what counts against max_message."""
        self.arithmetic, self.node, self.extent, self.length = arithmetic, node, extent, length
        self.mismatches, self.compares = {}, []
        self.packed: list[wire.Buffer] = []

    @property
    def shares(self) -> list[Share]:  # type: ignore[override]
        """The only share. Storing the list would leave the operands to the garbage collector."""
        return [self]

    @property
    def exceptions(self) -> int:
        """The floating-point exceptions that the node has reported."""
        return int.from_bytes(self.answer, "little")

    def get_rows(self) -> tuple[int, bytes, Array]:
        """Returns the length of a row, the packed addresses, and the operands."""
        raise NotImplementedError

    def pack(self) -> list[wire.Buffer]:
        if not self.packed:
            length, addresses, operands = self.get_rows()
            data = np.ascontiguousarray(operands, self.arithmetic.operand_dtype).reshape(-1).view("u1").data
            head = self.arithmetic.fields, wire.varint(length), wire.field(b"\x2a", addresses), wire.varint(len(data))
            self.packed = [b"%b\x20%b%b\x32%b" % head, data, *([self.tail] if self.tail else [])]
        return self.packed

    def take_data(self, answer: bytes) -> bool:
        self.packed = []
        return super().take_data(answer)

    def start(self, engine: Engine, timeout: float) -> Op:
        return Run(engine, timeout, self).begin()


class _Pipeline(Op):
    """Runs requests, each within the timeout, and starts no more after a failure. Its value has the errors."""

    def __init__(self, engine: Engine, timeout: float, requests: Sequence[Request]) -> None:
        super().__init__(engine, timeout)
        self.value = []
        self.is_stopped = False
        self.running: dict[Op, Request] = {}
        self.waiting: dict[int, deque[Request]] = {}
        for request in requests:
            self.waiting.setdefault(request.node, deque()).append(request)
        for node, waiting in self.waiting.items():
            for _ in range(min(WINDOW, len(waiting))):
                self._start_next(node)
        if not self.running:
            self.finish()

    def _start_next(self, node: int) -> None:
        if self.is_stopped or not self.waiting[node]:
            return
        request = self.waiting[node].popleft()
        op = request.start(self.engine, self.timeout)
        if op.done:
            self._record(request, op.error)
        else:
            self.running[op], op.callback = request, self._on_done

    def _record(self, request: Request, error: Error | None) -> None:
        if error is None:
            request.outcome = Outcome.DONE
        elif not (isinstance(request, Reduce) and error.status is Status.UNIMPLEMENTED):
            request.outcome = Outcome.UNKNOWN if error.unknown else Outcome.NOT_DONE
            self.value.append(error)
            self.is_stopped = True

    def _on_done(self, op: Op) -> None:
        request, op.callback = self.running.pop(op), None
        self._record(request, op.error)
        self._start_next(request.node)
        if not self.running:
            self.finish()

    def cancel(self, why: Why) -> None:
        self.is_stopped = True
        for op in list(self.running):
            if not op.done:
                op.cancel(why)


class _Changed:
    """The ranges that some requests change. They are listed only for hooks and errors."""

    def __init__(self, requests: Sequence[Request]) -> None:
        self.requests = requests

    def __iter__(self) -> Iterator[tuple[int, int]]:
        return (changed for request in self.requests for changed in request.changed)


def _send(region: Any, requests: Sequence[Request], operation: str) -> Steps[Sequence[Request]]:
    """Returns the requests to send again, with a new timeout, because the region's epoch changed after some were done."""
    retries = NO_RETRIES
    while True:
        extents = [request.extent for request in requests]
        current = NO_EPOCHS if region is None else (yield from epochs.confirm(region, extents))
        for request in requests:
            request.epochs = current
        start = functools.partial(_Pipeline, requests=requests)
        call: Call[Any] = Call(_Changed(requests), start, result)
        call.window = frozenset(request.node for request in requests)
        call.epoch_source = None if region is None else (region, extents, current)
        errors: list[Error] = yield call.named(operation)
        if not errors:
            return ()
        is_stale = region is not None and epochs.are_stale(region, current)
        fatal = [error for error in errors if error.unknown or not (is_stale and isinstance(error, Aborted))]
        if fatal:
            raise max(fatal, key=lambda error: bool(error.unknown))
        left = [request for request in requests if request.outcome is not Outcome.DONE]
        if len(left) < len(requests):
            return left
        retries = yield from retries.pause(errors[0])


def list_spans(requests: Sequence[Request]) -> tuple[Span, ...]:
    """Returns the outcomes of the ranges that the requests change, for an error."""
    return tuple(Span(*changed, request.outcome) for request in requests for changed in request.changed)


async def execute(store: GridStore, requests: Sequence[Request], operation: str) -> None:
    """Sends the requests, and sets their outcomes. `operation` is the name for hooks."""
    while requests:
        requests = await store.run(_send(store.region, requests, operation))
