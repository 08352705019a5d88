# SPDX-License-Identifier: Apache-2.0
"""Reads and writes many ranges of one length. NumPy packs and unpacks the Multi requests, without a loop over ranges."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any

import numpy as np

from .._base import wire
from .._conn.ops import NO_EPOCHS, Epochs, MultiOp, Piece, Structure
from .._data.calls import Call, result

if TYPE_CHECKING:
    from .._conn.engine import Engine
    from ..config import Config
    from .strided import Array, Runs

RUNS_MIN = 12  # for fewer ranges, a loop is faster
RUN_BYTES_MAX = 32 << 10  # longer ranges are better sent without a copy


class Scatter:
    """A batch of runs, grouped by node. Iterating gives the (address, length) of each run."""

    def __init__(self, config: Config, runs: Runs, write: bool) -> None:
        self.runs, self.write = runs, write
        self.groups: list[tuple[int, Array]] = []  # a node, and the numbers of the runs that are entirely on it
        self.spanning: list[int] = []  # numbers of the runs that cross the end of a node
        self.extents: list[tuple[int, int]] = []  # ranges that cover all runs, and touch no other nodes
        order = runs.addresses.argsort()
        addresses, first = runs.addresses[order], 0
        while first < len(order):
            start = int(addresses[first])
            node = start // config.segment_size
            limit = (node + 1) * config.segment_size
            inside, end = addresses.searchsorted((max(start, limit - runs.length + 1), limit)).tolist()
            self.groups.append((node, order[first:inside]))
            self.spanning += order[inside:end].tolist()
            self.extents.append((start, int(addresses[end - 1]) + runs.length - start))
            first = end

    def __iter__(self) -> Iterator[tuple[int, int]]:
        return ((address, self.runs.length) for address in self.runs.addresses.tolist())

    def call(self, epochs: Epochs = NO_EPOCHS) -> Call[None]:
        """Returns the call that transfers the runs, to all nodes in parallel."""
        call: Call[None] = Call(
            self if self.write else (),
            lambda engine, timeout: _ScatterOp(engine, timeout, self, epochs).begin(),
            result,
        )
        return call.named("multi")


class _Parts(Sequence[Structure]):
    """The runs of one request. Its elements are only created after an error, or if the request has to be split."""

    def __init__(self, scatter: Scatter, numbers: Array) -> None:
        self.scatter, self.numbers = scatter, numbers

    def __len__(self) -> int:
        return len(self.numbers)

    def __getitem__(self, index: Any) -> Any:
        if isinstance(index, slice):
            return _Parts(self.scatter, self.numbers[index])
        number, runs = int(self.numbers[index]), self.scatter.runs
        address, view = runs[number]
        return Structure(self.scatter.write, address, view, number * runs.length)


class _ScatterOp(MultiOp):
    """A MultiOp for the runs of a Scatter."""

    def __init__(self, engine: Engine, timeout: float, scatter: Scatter, epochs: Epochs) -> None:
        super().__init__(engine, timeout, (), epochs)
        self.scatter, length = scatter, scatter.runs.length
        step = max(1, min(wire.MULTI_RANGES_MAX, engine.config.max_message // length))
        for node, numbers in scatter.groups:
            for first in range(0, len(numbers), step):
                parts = _Parts(scatter, numbers[first : first + step])
                self.add_piece(node, wire.MULTI, length=len(parts) * length).parts = parts
        for number in scatter.spanning:
            address, view = scatter.runs[number]
            for node, start, size in engine.config.by_node(address, length):
                at = start - address
                part = Structure(scatter.write, start, view[at : at + size], number * length + at)
                self.add_piece(node, wire.MULTI, length=size).parts = [part]

    def encode(self, piece: Piece, timeout_ms: int) -> list[wire.Buffer]:
        if not isinstance(piece.parts, _Parts):
            return super().encode(piece, timeout_ms)
        body = _pack(self.scatter.runs, piece.parts.numbers, self.scatter.write)
        epoch = self.epochs.get(piece.conn.node, 0)
        return [wire.ask_request(piece.id, timeout_ms, wire.MULTI, b"", epoch, len(body)), body]

    def take(self, piece: Piece, answer: wire.Answer) -> bool:
        runs, fields = self.scatter.runs, answer.data
        if self.scatter.write:
            return answer.kind == wire.MULTI and not fields
        if not (isinstance(piece.parts, _Parts) and isinstance(fields, wire.UniformFields)):
            return super().take(piece, answer)
        if (len(fields), fields.length) != (len(piece.parts), runs.length):
            return False
        runs.data[piece.parts.numbers] = np.frombuffer(fields.packed, "u1").reshape(len(fields), -1)[:, -runs.length :]
        return True

    def finish(self) -> None:
        if self.why is not None:
            self.ranges = list(self.scatter)
        super().finish()


def _pack(runs: Runs, numbers: Array, write: bool) -> memoryview:
    """Returns a Multi message for the runs with these numbers, which are in address order. All addresses are padded to
    the longest varint, so that the message is a matrix with one row for each run."""
    addresses = runs.addresses[numbers]
    width = max(1, -(-int(addresses[-1]).bit_length() // 7))
    data_bytes = runs.length if write else 0
    fields = b"\x08" + b"\x80" * (width - 1) + b"\0" + (b"\x12" if write else b"\x10") + wire.varint(runs.length)
    header = (b"\x12" if write else b"\x0a") + wire.varint(len(fields) + data_bytes) + fields
    at = len(header) - len(fields) + 1
    headers = np.frombuffer(header, "u1")[:, None].repeat(len(numbers), 1)
    headers[at : at + width] |= (addresses >> np.arange(0, 7 * width, 7)[:, None]).astype("u1")
    message = np.empty((len(numbers), len(header) + data_bytes), "u1")
    message[:, : len(header)] = headers.T
    if write:
        message[:, len(header) :] = runs.data.take(numbers, 0)
    return message.reshape(-1).data
