# SPDX-License-Identifier: Apache-2.0
"""Cuts a strided layout into boxes, each of which one request can describe with axes. Does no I/O."""

from __future__ import annotations

import functools
import math
import struct
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from .strided import Block, Strided

AXES_MAX = 8
EXTENT_BYTES_MAX = 32 << 20  # of a Reduce
Shape = tuple[int, ...]
Marks = tuple[bool, ...]  # for each axis: whether a request's operands or results have it


class Box(NamedTuple):
    """One index of the first axes, a range of the next, and all of the others."""

    address: int
    shape: Shape
    key: Block  # selects it from the whole layout
    spans_nodes: bool


class Limit(NamedTuple):
    """A box's array of the marked axes, with elements of `size` bytes, may have up to `total` bytes."""

    marks: Marks
    size: int
    total: int


class Axes(NamedTuple):
    """A box's axes, as few as possible."""

    packed: bytes  # as in the requests' field `axes`
    bits: int  # of the marked ones
    extent: int
    is_periodic: bool  # the box is contiguous, and its marked array repeats along the addresses


class Nested:
    """A layout in address order, each of whose axes steps over all later ones."""

    def __init__(self, layout: Strided, extents: Sequence[int]) -> None:
        self.layout = layout
        self.extents = extents  # of the axes from i on, for each i up to ndim
        self.run, _ = layout.run_length()
        self.run_count = layout.nbytes // self.run

    @staticmethod
    def create(layout: Strided) -> Nested | None:
        """Returns None if the layout is empty, has no axes or too many, or if its axes interleave or overlap."""
        if layout.offsets is not None or not 0 < layout.ndim < AXES_MAX or not layout.size:
            return None
        ordered, extents = layout.in_address_order(), [layout.itemsize]
        for count, stride in zip(reversed(ordered.shape), reversed(ordered.strides)):
            if count > 1 and stride < extents[-1]:
                return None
            extents.append(extents[-1] + (count - 1) * stride)
        return Nested(ordered, extents[::-1])

    def choose_extent(self, preferred: int, limit: int) -> int:
        """Returns the extent for a request: the preferred one, unless that would split the largest subarray that fits
        into the limit."""
        return max(min(preferred, limit), next((extent for extent in self.extents if extent <= limit), 0))

    def _count_indices(self, axis: int, extent: int, limits: Sequence[Limit]) -> int:
        """Returns how many indices of this axis a box can have, together with all later axes."""
        shape = self.layout.shape
        count = (extent - self.extents[axis + 1]) // (self.layout.strides[axis] or 1) + 1
        for marks, size, total in limits:
            fitting = total // (size * math.prod(n for n, mark in zip(shape[axis + 1 :], marks[axis + 1 :]) if mark))
            count = min(count, fitting) if marks[axis] or not fitting else count
        return count

    def cut(self, segment_size: int, extent: int, limits: Sequence[Limit] = (), whole_bytes: int = 0) -> list[Box]:
        """Returns boxes in address order. Elements, and subarrays of up to `whole_bytes`, are not cut at the end of a
        node, but become boxes that span it."""
        shape, strides, extents = self.layout.shape, self.layout.strides, self.extents
        capacities = [self._count_indices(axis, extent, limits) for axis in range(len(shape))]
        everything = tuple(slice(0, length) for length in shape)

        def cut_axis(address: int, key: Block) -> Iterator[Box]:
            axis, first = len(key), 0
            inner, stride = extents[axis + 1], strides[axis]
            is_whole = axis + 1 == len(shape) or (inner <= whole_bytes and capacities[axis] > 0)
            while first < shape[axis]:
                start = address + first * stride
                on_node = (segment_size - start % segment_size - inner) // (stride or 1) + 1
                count = min(shape[axis] - first, capacities[axis], on_node)
                own = (*key, slice(first, first + max(count, 1)))
                if count > 0 or is_whole:
                    box_shape = (1,) * axis + (max(count, 1), *shape[axis + 1 :])
                    yield Box(start, box_shape, own + everything[axis + 1 :], on_node <= 0)
                else:
                    yield from cut_axis(start, own)
                first += max(count, 1)

        return list(cut_axis(self.layout.address, ()))

    def get_layout(self, box: Box) -> Strided:
        """Returns the layout of a box."""
        return Strided.create(box.address, box.shape, self.layout.strides, self.layout.dtype)


@functools.lru_cache(256)
def pack_axes(shape: Shape, strides: Shape, marks: Marks, itemsize: int) -> Axes:
    """Describes a box."""
    axes: list[tuple[int, int, bool]] = []
    for count, stride, mark in zip(shape, strides, marks):
        if count > 1 and axes and axes[-1][1:] == (count * stride, mark):
            axes[-1] = axes[-1][0] * count, stride, mark
        elif count > 1:
            axes.append((count, stride, mark))
    axes = axes or [(1, itemsize, False)]
    extent = itemsize + sum((count - 1) * stride for count, stride, _ in axes)
    found = [mark for _, _, mark in axes]
    return Axes(
        b"".join(struct.pack("<QQ", count, stride) for count, stride, _ in axes),
        sum(mark << number for number, mark in enumerate(found)),
        extent,
        extent == math.prod(shape) * itemsize and found == sorted(found),
    )


def project(key: Block, marks: Marks) -> Block:
    """Converts a box's key to one for an array whose unmarked axes have the length 1."""
    return tuple(item if mark else slice(None) for item, mark in zip(key, marks))
