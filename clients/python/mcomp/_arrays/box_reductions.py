# SPDX-License-Identifier: Apache-2.0
"""Lets the nodes reduce a strided view box by box, and combines their results."""

from __future__ import annotations

import functools
import math
from collections.abc import Sequence
from typing import Any

import numpy as np

from .._base import wire
from ..errors import Outcome
from .boxes import EXTENT_BYTES_MAX, Box, Limit, Marks, Nested, pack_axes, project
from .requests import Reduce, execute, number_type
from .store import GridStore, Store
from .strided import Array, Strided

# The numbers of Reduce.Operation.
SUM, REAL_SUM, SQUARES, MINIMUM, MAXIMUM, NONZERO, _, DOT, ARGMIN, ARGMAX, DEVIATIONS, HISTOGRAM = range(1, 13)
EXTREMES = MINIMUM, MAXIMUM, ARGMIN, ARGMAX
REDUCE_BYTES = 4 << 20  # a node holds up writers while it reads this much
SLOW_ELEMENTS = 1 << 18  # or while it sorts this many elements into bins
RESULT_BYTES = 512 << 10  # longer responses would leave the CPU's cache


class _Reduction:
    """One call of reduce_on_nodes(). All arrays are views in address order."""

    def __init__(self, layout: Strided, nested: Nested, operation: int, axes: Sequence[int], operands: Any) -> None:
        self.nested, self.operation = nested, operation
        self.kept: Marks = tuple(axis not in axes for axis in layout.axes_by_stride())
        self.has_operand = self.kept if operation == DEVIATIONS else tuple(not mark for mark in self.kept)
        self.operands = operands if operands is None or operation == HISTOGRAM else layout.reorder(operands)
        kind = "f" if layout.dtype.kind not in "iu" or operation not in (SUM, *EXTREMES) else layout.dtype.kind
        self.dtype = np.dtype("<i8" if operation in (NONZERO, HISTOGRAM) else f"<{kind}8")
        self.has_positions = operation in (ARGMIN, ARGMAX)
        self.waiting: dict[int, Array] = {}  # partial sums, by the addresses of their boxes
        shape = tuple(1 if axis in axes else length for axis, length in enumerate(layout.shape))
        self.result = np.zeros(len(operands) - 1 if operation == HISTOGRAM else shape, self.dtype)
        self.values = self.result if operation == HISTOGRAM else layout.reorder(self.result)
        if operation in EXTREMES:
            limits: Any = np.iinfo(self.dtype) if kind != "f" else None
            low, high = (-np.inf, np.inf) if limits is None else (limits.min, limits.max)
            self.values[...] = high if operation in (MINIMUM, ARGMIN) else low
        if self.has_positions:
            self.result = np.full(shape, np.iinfo(np.intp).max)
            self.positions = layout.reorder(self.result)

    def cut(self, store: GridStore) -> list[Box]:
        """Returns the boxes."""
        limit, layout = store.request_bytes, self.nested.layout
        total = SLOW_ELEMENTS * layout.itemsize if self.operation == HISTOGRAM else REDUCE_BYTES
        limits = [
            Limit((True,) * layout.ndim, layout.itemsize, min(limit, total)),
            Limit(self.kept, wire.WORD_BYTES * (1 + self.has_positions), min(limit, RESULT_BYTES)),
        ]
        if self.operation == DOT:
            limits.append(Limit(self.has_operand, wire.WORD_BYTES, min(limit, RESULT_BYTES)))
        return self.nested.cut(store.grid.config.segment_size, EXTENT_BYTES_MAX, limits)

    def get_operands(self, box: Box) -> Any:
        """Returns a box's operands, or None."""
        is_shared = self.operands is None or self.operation == HISTOGRAM
        return self.operands if is_shared else self.operands[project(box.key, self.has_operand)]

    def create_request(self, box: Box, node: int, stored: int) -> Reduce:
        """Returns the request for a box of this NumberType."""
        layout, operands = self.nested.layout, self.get_operands(box)
        axes = pack_axes(box.shape, layout.strides, self.kept, layout.itemsize)
        shape = tuple(length if mark else 1 for length, mark in zip(box.shape, self.kept))
        shape = self.result.shape if self.operation == HISTOGRAM else shape
        fields = (
            self.operation,
            stored,
            wire.varint(box.address),
            wire.field(b"\x2a", axes.packed),
            wire.varint(axes.bits),
        )
        body = b"\x08%c\x10%c\x18%b%b\x30%b" % fields
        if operands is not None:
            body += wire.field(b"\x3a", operands.astype("<f8", copy=False).tobytes())
        length = math.prod(shape) * wire.WORD_BYTES * (1 + self.has_positions)
        return Reduce(node, (box.address, axes.extent), body, length, functools.partial(self.take, box, shape))

    def take(self, box: Box, shape: tuple[int, ...], data: wire.Buffer) -> None:
        """Takes a node's results. Sums wait for their turn, since their order affects the rounding."""
        values: Array = np.ndarray(shape, self.dtype, data)
        if self.operation in EXTREMES or self.operation in (NONZERO, HISTOGRAM) or self.is_complete(box):
            self.combine(box, values, np.ndarray(shape, "<i8", data, values.nbytes) if self.has_positions else 0)
        else:
            self.waiting[box.address] = values.copy()

    def is_complete(self, box: Box) -> bool:
        """Returns true if no other box adds to this one's results."""
        return all(mark or own == full for mark, own, full in zip(self.kept, box.shape, self.nested.layout.shape))

    def combine(self, box: Box, values: Array, positions: Any) -> None:
        """Merges the results of a box into the totals."""
        key = () if self.operation == HISTOGRAM else project(box.key, self.kept)
        totals = self.values[key]
        if not self.has_positions:
            ufunc = np.minimum if self.operation == MINIMUM else np.maximum if self.operation == MAXIMUM else np.add
            ufunc(totals, values, out=totals)
            return
        if self.is_complete(box):
            self.positions[key] = positions
            return
        start = 0
        for item, length, mark in zip(box.key, self.nested.layout.shape, self.kept):
            start = start if mark else start * length + item.start
        positions, is_nan, had_nan = positions + start, values != values, totals != totals
        is_better = (values < totals if self.operation == ARGMIN else values > totals) | (is_nan & ~had_nan)
        wins = is_better | (((values == totals) | (is_nan & had_nan)) & (positions < self.positions[key]))
        np.copyto(totals, values, where=wins)
        np.copyto(self.positions[key], positions, where=wins)

    def compute_element(self, box: Box, element: Array) -> Array:
        """Returns the results for a box of one element."""
        operands = self.get_operands(box)
        if self.operation == HISTOGRAM:
            return np.histogram(element.astype("f8"), operands)[0]
        found = (element != 0 if self.operation == NONZERO else element).astype(self.dtype)
        if self.operation in (SQUARES, DEVIATIONS):
            found = (found if operands is None else found - operands) ** 2
        return found * operands if self.operation == DOT else found


async def reduce_on_nodes(
    store: Store, layout: Strided, operation: int, axes: Sequence[int], operands: Any = None
) -> Any:
    """Returns results of 64 bits, with the reduced axes at the length 1, or None if the client must compute them. The
    operands have the shape of the results for DEVIATIONS, and for DOT the length 1 on the other axes."""
    nested, stored = Nested.create(layout), number_type(np.dtype("u1") if layout.dtype.kind == "b" else layout.dtype)
    if not isinstance(store, GridStore) or nested is None or not stored or store.takes_end or store.is_snapshot:
        return None
    if operation in (ARGMIN, ARGMAX) and (
        layout.strides[axes[0]] < 0 if len(axes) == 1 else nested.layout is not layout
    ):
        return None  # the first of equal elements would be another one
    count = math.prod(layout.shape[axis] for axis in axes)
    if count * layout.itemsize <= 2 * wire.WORD_BYTES or np.geterr()["under"] != "ignore":
        return None  # the results would be as long as the elements, or NumPy must see the underflows
    if operation == HISTOGRAM and operands.nbytes > min(store.request_bytes, RESULT_BYTES):
        return None
    reduction, size = _Reduction(layout, nested, operation, axes, operands), store.grid.config.segment_size
    boxes = reduction.cut(store)
    requests = [reduction.create_request(box, box.address // size, stored) for box in boxes if not box.spans_nodes]
    if sum(request.length for request in requests) > layout.nbytes:
        return None
    await execute(store, requests, "read")
    if any(request.outcome is not Outcome.DONE or request.exceptions for request in requests):
        return None  # after an exception, NumPy itself must warn or raise
    for box in boxes:
        if box.spans_nodes:
            element = np.empty(box.shape, layout.dtype)
            await store.read(nested.get_layout(box), element)
            reduction.combine(box, reduction.compute_element(box, element), np.zeros(box.shape, np.intp))
        elif box.address in reduction.waiting:
            reduction.combine(box, reduction.waiting.pop(box.address), 0)
    return reduction.result
