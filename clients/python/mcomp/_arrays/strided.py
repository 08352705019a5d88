# SPDX-License-Identifier: Apache-2.0
"""Where the elements of an array lie among bytes, and which ranges a part of it takes. Knows no grid."""
from __future__ import annotations

import math
import operator
from collections.abc import Generator, Sequence
from typing import Any, TypeVar

from .._txn.plan import Sized, check_range
from ..errors import InvalidArgument

try:
    import numpy as np
except ImportError as _error:
    raise ImportError("arrays need numpy, which is not installed: pip install numpy, or apt-get install python3-numpy") from _error

GAP_BYTES = 512  # what lies between two short runs is read along if it is no longer: that is cheaper than a range for each
RUN_BYTES = 4096  # from here on a run is not short
RUNS_MAX = 32768  # at a time

Places = Sequence[tuple[int, memoryview]]  # addresses, and where their bytes go to or come from
Moves = Generator[Places, None, None]  # one after the other; what is read is used when the next is asked for
Me = TypeVar("Me", bound="Strided")


def as_tuple(key: Any) -> tuple[Any, ...]:
    """Of keys, one for each axis."""
    return key if isinstance(key, tuple) else (key,)


def _index(key: Any) -> int:
    if isinstance(key, (bool, np.bool_)) or not hasattr(key, "__index__") or isinstance(key, np.ndarray):
        raise TypeError(f"an array in the grid takes integers, slices, ..., None and names of fields as indices, not {type(key).__name__}: "
                        "read a slice, and index what you get")
    return operator.index(key)


class Strided:
    """An array as numpy has it: an address, and for each axis a length and the distance of its elements in bytes."""

    address: int  #: of the element whose indices are all 0
    shape: tuple[int, ...]
    strides: tuple[int, ...]
    dtype: np.dtype[Any]

    def lay_out(self, whole: Sized, address: int, shape: int | Sequence[int], dtype: Any) -> None:
        """In C order from an address on. Raises OutOfRange, TypeError, ValueError."""
        self.dtype = np.dtype(dtype)
        self.shape = (shape,) if isinstance(shape, int) else tuple(map(operator.index, shape))
        if self.dtype.hasobject or not self.dtype.itemsize:
            raise TypeError(f"elements of type {self.dtype} cannot be stored in the grid")
        if any(n < 0 for n in self.shape):
            raise InvalidArgument(f"shape {self.shape} has a negative length")
        self.strides = tuple(math.prod(self.shape[axis + 1:]) * self.dtype.itemsize for axis in range(self.ndim))
        self.address, _ = check_range(whole, address, self.nbytes, f"an array of shape {self.shape} and type {self.dtype}")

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
        """Bytes of all elements."""
        return self.size * self.dtype.itemsize

    def __len__(self) -> int:
        if not self.shape:
            raise TypeError("an array without dimensions has no length")
        return self.shape[0]

    # ---- parts ----

    def select(self, key: Any) -> Strided:
        """What a key selects. Names among the indices are those of a record's field, and of fields within it. Raises TypeError, IndexError, ValueError."""
        keys, found = as_tuple(key), Strided()
        address, axis = self.address, 0
        shape: list[int] = []
        strides: list[int] = []
        for one in self._complete(tuple(one for one in keys if not isinstance(one, str))):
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
                found._enter(one)
        return found

    def _enter(self, name: str) -> None:
        """Become the same with this field of each record."""
        fields = self.dtype.fields
        if fields is None:
            raise TypeError(f"no field of name {name!r}: an array of {self.dtype} takes integers, slices, ... and None as indices")
        if name not in fields:
            raise ValueError(f"no field of name {name!r}: the elements have {', '.join(fields)}")
        self.dtype, offset = fields[name][:2]
        self.address += offset
        if self.dtype.subdtype:
            self.dtype, shape = self.dtype.subdtype
            self.strides += tuple(math.prod(shape[axis + 1:]) * self.dtype.itemsize for axis in range(len(shape)))
            self.shape += shape

    def _complete(self, keys: tuple[Any, ...]) -> tuple[Any, ...]:
        """With one key for each axis, and None for the new ones."""
        keys = tuple(one if one is None or one is ... or isinstance(one, slice) else _index(one) for one in keys)
        axes = sum(one is not None and one is not ... for one in keys)
        dots = [at for at, one in enumerate(keys) if one is ...]
        if axes > self.ndim or len(dots) > 1:
            raise IndexError(f"{axes} indices for an array of {self.ndim} dimensions" if axes > self.ndim else "more than one ... in an index")
        at = dots[0] if dots else len(keys)
        return keys[:at] + (slice(None),) * (self.ndim - axes) + keys[at + 1:]

    def is_same(self, other: Strided) -> bool:
        """Both are the same elements in the same order."""
        return (self.address, self.shape, self.strides, self.dtype) == (other.address, other.shape, other.strides, other.dtype)

    # ---- bytes ----

    def reading(self, into: np.ndarray[Any, Any]) -> Moves:
        """Read all into an array of the same shape, and of any strides and type."""
        if not self.size:
            return
        plain, turned = self._plain(), self._turn(into)
        direct = into.flags.c_contiguous and into.dtype == self.dtype and plain.is_same(self)
        block = into if direct else np.empty(plain.shape, self.dtype)
        yield from plain._move(block, False)
        if not direct:
            turned[...] = block

    def writing(self, value: Any) -> Moves:
        """Write what numpy would."""
        given = np.zeros(self.shape, self.dtype) if self.dtype.fields else np.empty(self.shape, self.dtype)  # records may have gaps between their fields
        given[...] = value
        if self.size:
            yield from self._plain()._move(np.ascontiguousarray(self._turn(given)), True)

    def _axes(self) -> list[int]:
        """Those whose elements lie farthest apart first."""
        return sorted(range(self.ndim), key=lambda axis: -abs(self.strides[axis]))

    def _plain(self) -> Strided:
        """The same elements in the order of their addresses."""
        found, axes = Strided(), self._axes()
        found.dtype, found.shape, found.strides = self.dtype, tuple(self.shape[axis] for axis in axes), tuple(abs(self.strides[axis]) for axis in axes)
        found.address = self.address + sum((length - 1) * stride for length, stride in zip(self.shape, self.strides) if stride < 0 < length)
        return found

    def _turn(self, array: np.ndarray[Any, Any]) -> np.ndarray[Any, Any]:
        """An array of our shape in the order of _plain()."""
        backward: Any = (*(slice(None, None, -1 if stride < 0 else 1) for stride in self.strides), ...)
        turned: np.ndarray[Any, Any] = array[backward].transpose(self._axes())
        return turned

    def _move(self, data: np.ndarray[Any, Any], write: bool) -> Moves:
        """Between elements in the order of their addresses and an array in C order. Both are runs that lie one behind the other among the bytes, too."""
        strides = self.strides
        run, outer = self.dtype.itemsize, self.ndim
        while outer and (self.shape[outer - 1] == 1 or strides[outer - 1] == run):
            outer -= 1
            run *= self.shape[outer]
        view = data.reshape(-1).view("u1").data
        if run == len(view):
            yield [(self.address, view)]
            return
        near = not write and run < RUN_BYTES and strides[outer - 1] - run <= GAP_BYTES
        count = len(view) // run
        for first in range(0, count, RUNS_MAX):
            index = np.unravel_index(np.arange(first, min(first + RUNS_MAX, count)), self.shape[:outer])
            addresses = np.full(len(index[0]), self.address)
            for one, stride in zip(index, strides):
                addresses += one * stride
            there = view[first * run:(first + len(addresses)) * run]
            if near:
                yield from _read_near(addresses, run, there)
            else:
                yield [(place, there[at * run:(at + 1) * run]) for at, place in enumerate(addresses.tolist())]


def _read_near(addresses: np.ndarray[Any, Any], run: int, to: memoryview) -> Moves:
    """Read short runs together with the gaps between them."""
    begins = np.append(0, np.flatnonzero(np.diff(addresses) > run + GAP_BYTES) + 1)  # behind longer gaps
    starts, ends = addresses[begins], np.append(addresses[begins[1:] - 1], addresses[-1]) + run
    offsets = np.cumsum(ends - starts) - (ends - starts)  # in the block, which has no longer gaps
    block = np.empty(int((ends - starts).sum()), "u1")
    yield [(start, block.data[at:at + end - start]) for start, end, at in zip(starts.tolist(), ends.tolist(), offsets.tolist())]
    at = addresses - np.repeat(starts - offsets, np.diff(np.append(begins, len(addresses))))
    to[:] = np.ndarray(len(block) - run + 1, f"V{run}", block, strides=(1,))[at].view("u1").data
