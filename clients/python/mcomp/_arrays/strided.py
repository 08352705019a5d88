# SPDX-License-Identifier: Apache-2.0
"""Strided array layout: maps slices of an array to byte ranges. Does no I/O."""

from __future__ import annotations

import itertools
import math
import operator
from collections.abc import Generator, Iterator, Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray

from .._txn.plan import Sized, check_range
from ..errors import InvalidArgument

GAP_BYTES = 512  # gaps up to this size between short runs are read too, which is cheaper than separate ranges
RUN_BYTES = 4096  # a contiguous run below this size counts as short
RUNS_MAX = 32768  # maximum number of runs in one batch

Buffers = Sequence[tuple[int, memoryview]]  # (address, buffer) pairs to read into or write from
Transfers = Generator[Buffers, None, None]  # yields batches; the caller must complete each before requesting the next
Array = NDArray[Any]
Block = tuple[Any, ...]  # a key with one slice for each axis


def as_tuple(key: Any) -> tuple[Any, ...]:
    """Normalizes an index to a tuple."""
    return key if isinstance(key, tuple) else (key,)


def without_repetitions(array: Array) -> Array:
    """Returns a view in which the broadcast axes have the length 1."""
    key: Any = (*(slice(None if stride else 1) for stride in array.strides), ...)
    found: Array = array[key]
    return found


def _check_index(key: Any) -> int:
    if not hasattr(key, "__index__"):
        raise TypeError(
            "an array in the grid takes integers, slices, ..., None, lists of integers, masks and names of fields as "
            f"indices, not {type(key).__name__}"
        )
    return operator.index(key)


class Runs(Sequence[tuple[int, memoryview]]):
    """Buffers of equal length: row i of the byte matrix `data` belongs at ``addresses[i]``."""

    def __init__(self, addresses: Array, data: Array) -> None:
        self.addresses, self.data, self.length = addresses, data, data.shape[1]

    def __len__(self) -> int:
        return len(self.addresses)

    def __getitem__(self, index: Any) -> Any:
        return int(self.addresses[index]), self.data[index].data


class Strided:
    """The layout of an array, as in NumPy: an address, and a length and a stride in bytes for each axis."""

    address: int  #: address of the element whose indices are all 0
    shape: tuple[int, ...]
    strides: tuple[int, ...]
    dtype: np.dtype[Any]
    offsets: Any = None  # for rows that were selected by indices: their byte offsets along axis 0, whose stride is 0

    @staticmethod
    def create(address: int, shape: Sequence[int], strides: Sequence[int], dtype: np.dtype[Any]) -> Strided:
        found = Strided()
        found.address, found.shape, found.strides, found.dtype = address, tuple(shape), tuple(strides), dtype
        return found

    @staticmethod
    def pack(address: int, shape: tuple[int, ...], dtype: np.dtype[Any]) -> Strided:
        """Returns a C-order layout."""
        strides = [math.prod(shape[axis + 1 :]) * dtype.itemsize for axis in range(len(shape))]
        return Strided.create(address, shape, strides, dtype)

    @staticmethod
    def place(container: Sized, address: int, shape: int | Sequence[int], dtype: Any) -> Strided:
        """Returns a C-order layout for a caller's arguments. Raises OutOfRange, TypeError or ValueError."""
        dtype, shape = np.dtype(dtype), (shape,) if isinstance(shape, int) else tuple(map(operator.index, shape))
        if dtype.hasobject or not dtype.itemsize:
            raise TypeError(f"elements of type {dtype} cannot be stored in the grid")
        if any(n < 0 for n in shape):
            raise InvalidArgument(f"shape {shape} has a negative length")
        length = math.prod(shape) * dtype.itemsize
        address, _ = check_range(container, address, length, f"an array of shape {shape} and type {dtype}")
        return Strided.pack(address, shape, dtype)

    @property
    def ndim(self) -> int:
        """Number of dimensions."""
        return len(self.shape)

    @property
    def size(self) -> int:
        """Number of elements."""
        return math.prod(self.shape)

    @property
    def itemsize(self) -> int:
        """Size of one element in bytes."""
        return self.dtype.itemsize

    @property
    def nbytes(self) -> int:
        """Total size of the elements in bytes."""
        return self.size * self.dtype.itemsize

    def __len__(self) -> int:
        if not self.shape:
            raise TypeError("an array without dimensions has no length")
        return self.shape[0]

    # ---- indexing ----

    def select(self, key: Any) -> Strided:
        """Returns the layout of ``self[key]``. Strings in the key select record fields, nested in order. Raises
        TypeError, IndexError or ValueError."""
        found = Strided()
        if key.__class__ is slice and self.shape:  # the most common key
            rows, stride = range(self.shape[0])[key], self.strides[0]
            found.address, found.dtype = self.address + (rows.start * stride if rows else 0), self.dtype
            found.shape, found.strides = (len(rows), *self.shape[1:]), (rows.step * stride, *self.strides[1:])
            return found
        keys = as_tuple(key)
        address, axis = self.address, 0
        shape: list[int] = []
        strides: list[int] = []
        for one in self._expand_keys(tuple(one for one in keys if not isinstance(one, str))):
            if one is None:
                shape.append(1)
                strides.append(0)
                continue
            length, stride = self.shape[axis], self.strides[axis]
            axis += 1
            if isinstance(one, slice):
                begin, _, step = one.indices(length)
                count = len(range(*one.indices(length)))
                address += begin * stride if count else 0
                shape.append(count)
                strides.append(step * stride)
            elif -length <= one < length:
                address += one % length * stride
            else:
                raise IndexError(f"index {one} is out of bounds for axis {axis - 1} with size {length}")
        found.address, found.shape, found.strides, found.dtype = address, tuple(shape), tuple(strides), self.dtype
        for one in keys:
            if isinstance(one, str):
                found._select_field(one)
        return found

    def select_field(self, name: str) -> Strided:
        """Returns the layout of one field of each record. Unlike select(), this keeps `offsets`."""
        found = self.select(name)
        found.offsets = self.offsets
        return found

    def _select_field(self, name: str) -> None:
        """Narrows the layout in place to one field of each record."""
        fields = self.dtype.fields
        if fields is None:
            raise TypeError(
                f"no field of name {name!r}: an array of {self.dtype} takes integers, slices, ... and None as indices"
            )
        if name not in fields:
            raise ValueError(f"no field of name {name!r}: the elements have {', '.join(fields)}")
        self.dtype, offset = fields[name][:2]
        self.address += offset
        if self.dtype.subdtype:
            self.dtype, shape = self.dtype.subdtype
            self.strides += tuple(math.prod(shape[axis + 1 :]) * self.dtype.itemsize for axis in range(len(shape)))
            self.shape += shape

    def _expand_keys(self, keys: tuple[Any, ...]) -> tuple[Any, ...]:
        """Expands the keys to one per axis, plus None for each new axis."""
        keys = tuple(one if one is None or one is ... or isinstance(one, slice) else _check_index(one) for one in keys)
        axes = sum(one is not None and one is not ... for one in keys)
        dots = [at for at, one in enumerate(keys) if one is ...]
        if axes > self.ndim or len(dots) > 1:
            raise IndexError(
                f"{axes} indices for an array of {self.ndim} dimensions"
                if axes > self.ndim
                else "more than one ... in an index"
            )
        at = dots[0] if dots else len(keys)
        return keys[:at] + (slice(None),) * (self.ndim - axes) + keys[at + 1 :]

    def is_same(self, other: Strided) -> bool:
        """Returns true if both layouts cover the same elements in the same order."""
        if self.address != other.address or self.shape != other.shape or self.dtype != other.dtype:
            return False
        return self.offsets is other.offsets and (
            self.strides == other.strides
            or all(own == its or length == 1 for own, its, length in zip(self.strides, other.strides, self.shape))
        )

    def with_axes(self, axes: Sequence[int]) -> Strided:
        """Returns the layout of these axes, at index 0 of all others."""
        return self.create(
            self.address, [self.shape[axis] for axis in axes], [self.strides[axis] for axis in axes], self.dtype
        )

    def with_offsets(self, offsets: Array) -> Strided:
        """Returns a layout whose axis 0 has rows at these byte offsets."""
        found = self.create(self.address, (len(offsets), *self.shape[1:]), (0, *self.strides[1:]), self.dtype)
        found.offsets = offsets
        return found

    def extent(self) -> tuple[int, int]:
        """Returns the address of the first byte, and the address after the last."""
        if not self.size:
            return self.address, self.address
        low, high = (0, 0) if self.offsets is None else (int(self.offsets.min()), int(self.offsets.max()))
        for length, stride in zip(self.shape, self.strides):
            if stride < 0:
                low += (length - 1) * stride
            else:
                high += (length - 1) * stride
        return self.address + low, self.address + high + self.dtype.itemsize

    def blocks(self, size: int) -> Iterator[Block]:
        """Divides the array into blocks of at most `size` elements, which are as contiguous as possible."""
        slices: list[list[slice]] = [[]] * self.ndim
        for axis in reversed(self.axes_by_stride()):
            step = max(1, min(size, self.shape[axis]))
            slices[axis] = [slice(first, first + step) for first in range(0, self.shape[axis], step)]
            size //= step
        return itertools.product(*slices)

    def block(self, key: Block) -> Strided:
        """Returns the layout of a block. Unlike select(), this also slices `offsets`."""
        if self.offsets is None:
            return self.select(key)
        return self.select((slice(None), *key[1:])).with_offsets(self.offsets[key[0]])

    # ---- transfers ----

    def reading(self, into: np.ndarray[Any, Any]) -> Transfers:
        """Yields the transfers that read all elements into an array of the same shape, with any strides and type."""
        if not self.size:
            return
        ordered = self.in_address_order()
        reordered = into if ordered is self else self.reorder(into)
        direct = reordered.flags.c_contiguous and into.dtype == self.dtype
        block = reordered if direct else np.empty(ordered.shape, self.dtype)
        yield from ordered._transfer(block, False)
        if not direct:
            reordered[...] = block

    def writing(self, data: Array) -> Transfers:
        """Yields the transfers that write an array of the same shape and type."""
        if self.size:
            ordered = self.in_address_order()
            if ordered is not self or not data.flags.c_contiguous:  # as raw bytes, records keep their padding
                data = np.ascontiguousarray(self.reorder(data.view(f"V{self.itemsize}")))
            yield from ordered._transfer(data, True)

    def axes_by_stride(self) -> list[int]:
        """Returns the axes, sorted by decreasing absolute stride. Those with a stride of 0 come first."""
        return sorted(range(self.ndim), key=lambda axis: -abs(self.strides[axis] or math.inf))

    def in_address_order(self) -> Strided:
        """Returns a layout of the same elements in address order, apart from `offsets`. It may be this one."""
        axes = self.axes_by_stride()
        if axes == sorted(axes) and min(self.strides, default=0) >= 0:
            return self
        found = self.with_axes(axes)
        found.address += sum(
            (length - 1) * stride for length, stride in zip(self.shape, self.strides) if stride < 0 < length
        )
        found.strides, found.offsets = tuple(map(abs, found.strides)), self.offsets
        return found

    def reorder(self, array: np.ndarray[Any, Any]) -> np.ndarray[Any, Any]:
        """Returns a view of `array`, which has this shape, in the order of in_address_order()."""
        backward: Any = (*(slice(None, None, -1 if stride < 0 else 1) for stride in self.strides), ...)
        reordered: np.ndarray[Any, Any] = array[backward].transpose(self.axes_by_stride())
        return reordered

    def run_length(self) -> tuple[int, int]:
        """Returns the bytes in each contiguous run, and the number of leading axes that enumerate the runs. Here and
        below, the layout must be in address order and not empty."""
        run, outer = self.dtype.itemsize, self.ndim
        while outer > (self.offsets is not None) and (self.shape[outer - 1] == 1 or self.strides[outer - 1] == run):
            outer -= 1
            run *= self.shape[outer]
        return run, outer

    def runs(self) -> Iterator[tuple[Array, int]]:
        """Yields the addresses of the runs in batches of entire rows, each with the length of a run."""
        run, outer = self.run_length()
        count = self.nbytes // run
        per_row = next(n for n in (math.prod(self.shape[axis:outer]) for axis in range(1, outer + 2)) if n <= RUNS_MAX)
        step = RUNS_MAX - RUNS_MAX % per_row
        for first in range(0, count, step):
            if outer == 1 and self.offsets is not None:
                yield self.offsets[first : first + step] + self.address, run
                continue
            numbers = np.arange(first, min(first + step, count), dtype=np.int64)
            index = np.unravel_index(numbers, self.shape[:outer]) if outer > 1 else (numbers,)
            addresses = np.full(len(numbers), self.address, np.int64)
            for axis in range(outer):
                addresses += (
                    self.offsets[index[0]]
                    if axis == 0 and self.offsets is not None
                    else index[axis] * self.strides[axis]
                )
            yield addresses, run

    def as_rows(self) -> Strided:
        """Returns a matrix with `offsets`, whose rows are the runs. This layout need not be in address order."""
        addresses = np.concatenate([batch for batch, _ in self.in_address_order().runs()])
        shape = len(addresses), self.size // len(addresses)
        return self.create(0, shape, (0, self.itemsize), self.dtype).with_offsets(addresses)

    def _transfer(self, data: Array, write: bool) -> Transfers:
        """Yields the transfers between this layout and a C-order array."""
        run, outer = self.run_length()
        remaining = data.reshape(-1).view("u1")
        if not outer:
            yield [(self.address, remaining.data)]
            return
        merge_gaps = not write and run < RUN_BYTES and 0 < self.strides[outer - 1] - run <= GAP_BYTES
        for addresses, _ in self.runs():
            batch, remaining = remaining[: len(addresses) * run], remaining[len(addresses) * run :]
            if merge_gaps and self.offsets is None and (addresses[1:] > addresses[:-1]).all():
                yield from _read_with_gaps(addresses, run, batch.data)
            else:
                yield Runs(addresses, batch.reshape(-1, run))


def _read_with_gaps(addresses: np.ndarray[Any, Any], run: int, to: memoryview) -> Transfers:
    """Reads short runs together with the small gaps between them, then extracts the runs."""
    # indices of the runs that follow a large gap
    begins = np.append(0, np.flatnonzero(np.diff(addresses) > run + GAP_BYTES) + 1)
    starts, ends = addresses[begins], np.append(addresses[begins[1:] - 1], addresses[-1]) + run
    offsets = np.cumsum(ends - starts) - (ends - starts)  # positions in the buffer, which omits large gaps
    block = np.empty(int((ends - starts).sum()), "u1")
    yield [
        (start, block.data[at : at + end - start])
        for start, end, at in zip(starts.tolist(), ends.tolist(), offsets.tolist())
    ]
    at = addresses - np.repeat(starts - offsets, np.diff(np.append(begins, len(addresses))))
    to[:] = np.ndarray(len(block) - run + 1, f"V{run}", block, strides=(1,))[at].view("u1").data
