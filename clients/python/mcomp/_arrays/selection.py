# SPDX-License-Identifier: Apache-2.0
"""NumPy's advanced indexing: maps lists of indices and masks to addresses. Does no I/O."""

from __future__ import annotations

import operator
from typing import Any, NamedTuple

import numpy as np

from .._base.tensors import to_host
from .strided import Array, Strided, as_tuple

BASIC_TYPES = frozenset((int, slice, str, type(None), type(...)))


class Selection(NamedTuple):
    """The elements that a key selects. Each combination of its indices selects one row, which may have any shape."""

    rows: Strided  # the rows along axis 0, with `offsets`
    index_shape: tuple[int, ...]  # shape of the indices after broadcasting
    position: int  # the axis of NumPy's result at which the axes of the indices start

    @property
    def shape(self) -> tuple[int, ...]:
        """The shape of NumPy's result."""
        row = self.rows.shape[1:]
        return row[: self.position] + self.index_shape + row[self.position :]

    def indices_first(self, array: Array) -> Array:
        """Returns a view of an array of the result's shape, with the axes of the indices in front."""
        end = self.position + len(self.index_shape)
        return array.transpose((*range(self.position, end), *range(self.position), *range(end, array.ndim)))

    def to_result(self, rows: Array) -> Array:
        """Returns a view of the rows' contents that has the result's shape."""
        count = len(self.index_shape)
        found = rows.reshape(self.index_shape + rows.shape[1:])
        return np.moveaxis(found, range(count), range(self.position, self.position + count)) if self.position else found

    def locate(self, numbers: Array) -> tuple[Any, ...]:
        """Converts row numbers to a key for the result of indices_first()."""
        return np.unravel_index(numbers, self.index_shape) if self.index_shape else (None,)


def is_field_list(key: Any) -> bool:
    """Returns true for a key that selects several fields of each record."""
    return isinstance(key, list) and bool(key) and all(isinstance(name, str) for name in key)


def is_advanced(key: Any) -> bool:
    """Returns true if NumPy would return a copy for this key."""
    for item in as_tuple(key):
        if type(item) not in BASIC_TYPES and (
            isinstance(item, (bool, np.bool_)) or (hasattr(item, "__len__") and not isinstance(item, str))
        ):
            return not is_field_list(key)
    return False


def is_element(key: Any, selected: Strided) -> bool:
    """Returns true if NumPy gives a scalar for a key without index arrays, which selects this layout."""
    return not (selected.shape or isinstance(key, list) or ... in as_tuple(key))


def _is_integer(item: Any) -> bool:
    if type(item) in BASIC_TYPES:
        return isinstance(item, int)
    return getattr(item, "ndim", None) == 0 and np.asarray(to_host(item)).dtype.kind in "iu"


def resolve_key(key: Any, ndim: int) -> Any:
    """Converts the integers without dimensions in a key, such as tensors, where NumPy treats them as plain integers. It
    does so with its own arrays only if they select an element."""
    if type(key) in BASIC_TYPES or isinstance(key, list) or getattr(key, "ndim", 0) > 0 or not is_advanced(key):
        return key
    items = as_tuple(key)
    are_integers = list(map(_is_integer, items))
    selects_element = sum(are_integers) == ndim == sum(not isinstance(item, str) for item in items)
    resolved = tuple(
        operator.index(np.asarray(to_host(item)))
        if is_integer and (selects_element or not isinstance(item, np.ndarray))
        else item
        for item, is_integer in zip(items, are_integers)
    )
    return resolved if isinstance(key, tuple) else resolved[0]


def _to_index(item: Any) -> Any:
    """Converts an item of a key to an array, unless it is a slice, None or an ellipsis."""
    if item is None or item is ... or isinstance(item, slice):
        return item
    index = np.asarray(to_host(item))
    if not index.size and not hasattr(item, "dtype"):
        return index.astype(np.int64)
    if index.dtype.kind not in "biu":
        raise IndexError(f"arrays used as indices must be of integer or boolean type, not {index.dtype}")
    return index


def _axes_used(item: Any) -> int:
    """Returns the number of the array's axes that a result of _to_index() applies to, or 0 for an ellipsis."""
    if isinstance(item, np.ndarray):
        return item.ndim if item.dtype == bool else 1
    return int(isinstance(item, slice))


def _offsets(layout: Strided, axis: int, index: Array) -> Any:
    """Returns the byte offsets for an index array or a mask that starts at this axis. Raises IndexError."""
    if index.dtype == bool:
        shape = layout.shape[axis : axis + index.ndim]
        if index.shape != shape:
            raise IndexError(f"a mask of shape {index.shape} does not match the shape {shape} at axis {axis}")
        if not index.ndim:
            return np.zeros(int(index), np.int64)
        return sum(found * np.int64(stride) for found, stride in zip(index.nonzero(), layout.strides[axis:]))
    length = layout.shape[axis]
    extremes = (int(index.min()), int(index.max())) if index.size else ()
    for extreme in extremes:
        if not -length <= extreme < length:
            raise IndexError(f"index {extreme} is out of bounds for axis {axis} with size {length}")
    index = index.astype(np.int64, copy=False)
    return (index % length if extremes and extremes[0] < 0 else index) * layout.strides[axis]


def select_rows(layout: Strided, key: Any) -> Selection:
    """Returns what ``layout[key]`` selects, for any key. Raises IndexError, TypeError or ValueError."""
    items = [_to_index(item) for item in as_tuple(key) if not isinstance(item, str)]
    if isinstance(key, (list, np.ndarray)) and items[0].ndim == 1 <= layout.ndim:  # shortcut for a list of rows
        rows = layout.with_offsets(_offsets(layout, 0, items[0]))
        return Selection(rows, rows.shape[:1], 0)
    unused = layout.ndim - sum(map(_axes_used, items))
    if unused < 0:
        raise IndexError(f"{layout.ndim - unused} indices for an array of {layout.ndim} dimensions")
    if sum(item is ... for item in items) > 1:
        raise IndexError("more than one ... in an index")
    offsets, axis, other_axes = np.zeros((), np.int64), 0, list(range(layout.ndim))
    row_key: list[Any] = []
    positions, numbers = [], []  # of each index array: the length of `row_key` before it, and its number in `items`
    for number, item in enumerate(items):
        end = axis + (unused if item is ... else _axes_used(item))
        if isinstance(item, np.ndarray):
            more = _offsets(layout, axis, item)
            try:
                offsets = offsets + more
            except ValueError:
                raise IndexError(
                    f"indices of shapes {offsets.shape} and {more.shape} cannot be broadcast together"
                ) from None
            other_axes = [other for other in other_axes if not axis <= other < end]
            positions.append(len(row_key))
            numbers.append(number)
        else:
            row_key += [slice(None)] * unused if item is ... else [item]
        axis = end
    fields = (item for item in as_tuple(key) if isinstance(item, str))
    rows = layout.with_axes(other_axes).select((None, *row_key, *fields)).with_offsets(offsets.reshape(-1))
    are_adjacent = numbers and numbers[-1] - numbers[0] == len(numbers) - 1
    return Selection(rows, offsets.shape, positions[0] if are_adjacent else 0)
