# SPDX-License-Identifier: Apache-2.0
"""Strided array layout: maps slices of an array to byte ranges. Does no I/O."""

from __future__ import annotations

import math
import operator
import warnings
from collections.abc import Generator, Sequence
from typing import Any, TypeVar

from .._txn.plan import Sized, check_range
from ..errors import InvalidArgument

try:
    import numpy as np
except ImportError as _error:
    raise ImportError(
        "arrays need numpy, which is not installed: pip install numpy, or apt-get install python3-numpy"
    ) from _error

GAP_BYTES = 512  # gaps up to this size between short runs are read too, which is cheaper than separate ranges
RUN_BYTES = 4096  # a contiguous run below this size counts as short
RUNS_MAX = 32768  # maximum number of runs in one batch

Buffers = Sequence[tuple[int, memoryview]]  # (address, buffer) pairs to read into or write from
Transfers = Generator[Buffers, None, None]  # yields batches; the caller must complete each before requesting the next
SelfT = TypeVar("SelfT", bound="Strided")


def as_tuple(key: Any) -> tuple[Any, ...]:
    """Normalizes an index to a tuple."""
    return key if isinstance(key, tuple) else (key,)


def _check_index(key: Any) -> int:
    if isinstance(key, (bool, np.bool_)) or not hasattr(key, "__index__") or isinstance(key, np.ndarray):
        raise TypeError(
            f"an array in the grid takes integers, slices, ..., None and names of fields as indices, not {type(key).__name__}: "
            "read a slice, and index what you get"
        )
    return operator.index(key)


def _has_masked_elements(value: Any) -> bool:
    """Returns true for a masked array that hides an element, or a field of a record."""
    return isinstance(value, np.ndarray) and hasattr(value, "_mask") and b"\1" in np.ma.getmaskarray(value).tobytes()


class Strided:
    """The layout of an array, as in NumPy: an address, and a length and a stride in bytes for each axis."""

    address: int  #: address of the element whose indices are all 0
    shape: tuple[int, ...]
    strides: tuple[int, ...]
    dtype: np.dtype[Any]

    def lay_out(self, container: Sized, address: int, shape: int | Sequence[int], dtype: Any) -> None:
        """Sets up a C-order layout at the address. Raises OutOfRange, TypeError or ValueError."""
        self.dtype = np.dtype(dtype)
        self.shape = (shape,) if isinstance(shape, int) else tuple(map(operator.index, shape))
        if self.dtype.hasobject or not self.dtype.itemsize:
            raise TypeError(f"elements of type {self.dtype} cannot be stored in the grid")
        if any(n < 0 for n in self.shape):
            raise InvalidArgument(f"shape {self.shape} has a negative length")
        self.strides = tuple(math.prod(self.shape[axis + 1 :]) * self.dtype.itemsize for axis in range(self.ndim))
        self.address, _ = check_range(
            container, address, self.nbytes, f"an array of shape {self.shape} and type {self.dtype}"
        )

    def __repr__(self) -> str:
        return f"<mcomp array at {self.address:#x}, shape {self.shape}, {self.dtype}>"

    @property
    def ndim(self) -> int:
        """Number of dimensions."""
        return len(self.shape)

    @property
    def size(self) -> int:
        """Number of elements."""
        return math.prod(self.shape)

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
        keys, found = as_tuple(key), Strided()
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
        return (self.address, self.shape, self.strides, self.dtype) == (
            other.address,
            other.shape,
            other.strides,
            other.dtype,
        )

    # ---- transfers ----

    def reading(self, into: np.ndarray[Any, Any]) -> Transfers:
        """Yields the transfers that read all elements into an array of the same shape, with any strides and type."""
        if not self.size:
            return
        ordered, reordered = self._in_address_order(), self._reorder(into)
        direct = into.flags.c_contiguous and into.dtype == self.dtype and ordered.is_same(self)
        block = into if direct else np.empty(ordered.shape, self.dtype)
        yield from ordered._transfer(block, False)
        if not direct:
            reordered[...] = block

    def writing(self, value: Any) -> Transfers:
        """Yields the transfers that write `value`, broadcast as NumPy would."""
        if _has_masked_elements(value):
            warnings.warn(
                "the grid stores no masks, so masked elements become ordinary ones: write value.filled(...) instead",
                RuntimeWarning,
                stacklevel=4,
            )
        # zero the padding between record fields
        given = np.zeros(self.shape, self.dtype) if self.dtype.fields else np.empty(self.shape, self.dtype)
        given[...] = value
        if self.size:
            yield from self._in_address_order()._transfer(np.ascontiguousarray(self._reorder(given)), True)

    def _axes_by_stride(self) -> list[int]:
        """Returns the axes, sorted by decreasing absolute stride."""
        return sorted(range(self.ndim), key=lambda axis: -abs(self.strides[axis]))

    def _in_address_order(self) -> Strided:
        """Returns a layout of the same elements in address order."""
        found, axes = Strided(), self._axes_by_stride()
        found.dtype, found.shape, found.strides = (
            self.dtype,
            tuple(self.shape[axis] for axis in axes),
            tuple(abs(self.strides[axis]) for axis in axes),
        )
        found.address = self.address + sum(
            (length - 1) * stride for length, stride in zip(self.shape, self.strides) if stride < 0 < length
        )
        return found

    def _reorder(self, array: np.ndarray[Any, Any]) -> np.ndarray[Any, Any]:
        """Returns a view of `array`, which has this shape, in the order of _in_address_order()."""
        backward: Any = (*(slice(None, None, -1 if stride < 0 else 1) for stride in self.strides), ...)
        reordered: np.ndarray[Any, Any] = array[backward].transpose(self._axes_by_stride())
        return reordered

    def _transfer(self, data: np.ndarray[Any, Any], write: bool) -> Transfers:
        """Yields the transfers between this layout, which must be in address order, and a C-order array. Contiguous
        elements form one range."""
        strides = self.strides
        run, outer = self.dtype.itemsize, self.ndim
        while outer and (self.shape[outer - 1] == 1 or strides[outer - 1] == run):
            outer -= 1
            run *= self.shape[outer]
        view = data.reshape(-1).view("u1").data
        if run == len(view):
            yield [(self.address, view)]
            return
        merge_gaps = not write and run < RUN_BYTES and strides[outer - 1] - run <= GAP_BYTES
        count = len(view) // run
        for first in range(0, count, RUNS_MAX):
            index = np.unravel_index(np.arange(first, min(first + RUNS_MAX, count)), self.shape[:outer])
            addresses = np.full(len(index[0]), self.address)
            for one, stride in zip(index, strides):
                addresses += one * stride
            batch = view[first * run : (first + len(addresses)) * run]
            if merge_gaps:
                yield from _read_with_gaps(addresses, run, batch)
            else:
                yield [
                    (address_in_grid, batch[at * run : (at + 1) * run])
                    for at, address_in_grid in enumerate(addresses.tolist())
                ]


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
