# SPDX-License-Identifier: Apache-2.0
"""Access to a blocking array by flat indices: ``a.flat``, take() and put()."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import numpy as np

from .assign import to_local
from .iteration import iterate
from .selection import select_rows
from .strided import Array, Strided


class Flat(np.lib.mixins.NDArrayOperatorsMixin):
    """Like ``numpy.flatiter``. Indexing transfers only the selected elements."""

    def __init__(self, array: Any) -> None:
        self.base = array if array.ndim else array._view(None)
        self.index = 0  #: flat index of the next element
        self._iterator = iterate(self.base, is_flat=True)

    def _locate(self, key: Any) -> tuple[Any, ...]:
        """Converts a flat key to index arrays for `base`."""
        if isinstance(key, slice):
            numbers = np.arange(*key.indices(len(self)))
        else:
            selection = select_rows(Strided._create(0, (len(self),), (1,), np.dtype("u1")), (key,))
            numbers = selection.rows._offsets.reshape(selection.shape)
        return tuple(map(np.asarray, np.unravel_index(numbers, self.base.shape)))

    def __len__(self) -> int:
        return int(self.base.size)

    def _split(self, array: Any, key: Any) -> Iterator[tuple[int, tuple[Any, ...]]]:
        """Yields the index arrays for each block of a flat key, after the number of elements in earlier blocks."""
        key = key[0] if isinstance(key, tuple) and len(key) == 1 else key
        key = slice(None) if key is ... else key
        numbers = range(len(self))[key] if isinstance(key, slice) else range(0)
        if not array._splits_indices(len(numbers)):
            yield 0, self._locate(key)
            return
        for first in range(0, len(numbers), array._index_block_size):
            block = numbers[first : first + array._index_block_size]
            yield first, np.unravel_index(np.arange(block.start, block.stop, block.step), array.shape)

    def __getitem__(self, key: Any) -> Any:
        if isinstance(key, (int, np.integer)) and self.base.dtype.names:
            return self.base[tuple(map(int, self._locate(key)))]  # a Record
        array = self.base._indivisible()
        blocks = [array[index] for _, index in self._split(array, key)]
        return blocks[0] if len(blocks) == 1 else np.concatenate(blocks, dtype=array.dtype)

    def __setitem__(self, key: Any, value: Any) -> None:
        values = to_local(self.base, value, self.base.dtype).reshape(-1)
        if values.size == 1 and (key is ... or (isinstance(key, slice) and key == slice(None))):
            self.base[...] = values.reshape(())
        elif values.size:
            for first, index in self._split(self.base, key):
                positions = np.arange(first, first + index[0].size) % values.size
                self.base[index] = values[positions].reshape(index[0].shape)

    def __array__(self, dtype: Any = None, copy: bool | None = None) -> Array:
        return np.ravel(self.base.__array__(dtype, copy))

    def __array_ufunc__(self, ufunc: Any, method: Any, *inputs: Any, **named: Any) -> Any:
        if any(isinstance(item, Flat) for item in (inputs[:1] if method == "at" else named.get("out", ()))):
            return NotImplemented  # as in NumPy, an iterator cannot be an output
        return getattr(ufunc, method)(
            *(np.asarray(item) if isinstance(item, Flat) else item for item in inputs), **named
        )

    def __iter__(self) -> Iterator[Any]:
        return self

    def __next__(self) -> Any:
        item = next(self._iterator)
        self.index += 1
        return item

    @property
    def coords(self) -> tuple[int, ...]:
        """The indices of the next element."""
        return tuple(map(int, np.unravel_index(self.index, (len(self.base) + 1, *self.base.shape[1:]))))

    def copy(self) -> Array:
        """Return all elements as a local array with one axis."""
        return np.ravel(self.base._read())


def _apply_mode(indices: Any, length: int, mode: str) -> Any:
    """Returns the indices of take() or put() as integers, wrapped or clipped to `length`."""
    found = (
        indices.astype(np.int64, casting="same_kind")
        if isinstance(indices, np.ndarray)
        else np.asarray(indices, np.int64)
    )
    if mode not in ("raise", "wrap", "clip"):
        raise ValueError(f"mode must be 'raise', 'wrap' or 'clip', not {mode!r}")
    if mode == "raise" or not length:
        return found
    return np.asarray(found % length if mode == "wrap" else found.clip(0, length - 1))


def take(array: Any, indices: Any, axis: int | None = None, out: Any = None, mode: str = "raise") -> Any:
    """Like ``numpy.take()``."""
    np.empty((0,) * max(1, array.ndim)).swapaxes(axis or 0, 0)  # raises AxisError
    if axis is None or not array.ndim:
        found = Flat(array)[_apply_mode(indices, array.size, mode)]
    else:
        key = (slice(None),) * (axis % array.ndim) + (_apply_mode(indices, array.shape[axis], mode),)
        found = array._indivisible()[key]
        found = np.ascontiguousarray(found) if found.ndim else found
    if out is None:
        return found
    if out.shape != found.shape:
        raise ValueError(f"out must have the shape {found.shape}, not {out.shape}")
    out[...] = found
    return out


def put(array: Any, indices: Any, values: Any, mode: str = "raise") -> None:
    """Like ``numpy.ndarray.put()``."""
    Flat(array._indivisible())[_apply_mode(indices, array.size, mode)] = values
