# SPDX-License-Identifier: Apache-2.0
"""Access to a blocking array by flat indices, ``a.flat``, and the functions that index atomically, such as take()."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import numpy as np

from .._base.tensors import to_host
from .._base.wire import MULTI_RANGES_MAX
from .assign import to_local
from .atomic import try_assign_atomically
from .augmented import is_augmented_assignment, refuse_compiled_assignment
from .base import run_blocking
from .iteration import iterate
from .pending import PendingUpdate
from .scatter import ATOMIC_BYTES
from .selection import is_advanced, select_rows
from .strided import Array, Strided


class AtOnce:
    """Indexes an array atomically if it fits into one request: if the selected elements need several, all are
    transferred. It has what NumPy's code for INDEXING_FUNCTIONS uses."""

    def __init__(self, array: Any) -> None:
        self.array, self.shape, self.ndim = array, array.shape, array.ndim
        self.fits = 0 < array.nbytes <= array.store.request_bytes

    def _takes_all(self, key: Any) -> bool:
        if not (self.fits and is_advanced(key)):
            return False
        if isinstance(key, np.ndarray) and key.dtype == bool and np.count_nonzero(key) > MULTI_RANGES_MAX:
            return True
        rows = select_rows(self.array.layout, key).rows
        return rows.nbytes > min(ATOMIC_BYTES, MULTI_RANGES_MAX * rows.in_address_order().run_length()[0])

    def __getitem__(self, key: Any) -> Any:
        return self.array._read()[key] if self._takes_all(key) else self.array._get_copy(key)

    def __setitem__(self, key: Any, value: Any) -> None:
        if not (self._takes_all(key) and run_blocking(try_assign_atomically(self.array, key, value))):
            self.array[key] = value

    def __array__(self, dtype: Any = None, copy: bool | None = None) -> Any:
        return self.array.__array__(dtype, copy)

    @property
    def flat(self) -> Flat:
        """The elements by their flat indices."""
        return Flat(self.array)

    def put(self, indices: Any, values: Any, mode: str = "raise") -> None:
        """Like ``numpy.ndarray.put()``."""
        self.flat[_apply_mode(indices, self.array.size, mode)] = values


class Flat(np.lib.mixins.NDArrayOperatorsMixin):
    """Like ``numpy.flatiter``. Indexing transfers only the selected elements."""

    def __init__(self, array: Any) -> None:
        self.base = array if array.ndim else array._view(None)
        self.index = 0  #: flat index of the next element
        self._iterator = iterate(self.base, is_flat=True)

    def _locate(self, key: Any) -> tuple[Any, ...]:
        """Converts a flat key to index arrays for `base`."""
        key = _unwrap(key)
        if isinstance(key, slice):
            numbers = np.arange(*key.indices(len(self)))
        else:
            selection = select_rows(Strided.create(0, (len(self),), (1,), np.dtype("u1")), (key,))
            numbers = selection.rows.offsets.reshape(selection.shape)
        return tuple(map(np.asarray, np.unravel_index(numbers, self.base.shape)))

    def __len__(self) -> int:
        return int(self.base.size)

    def _split(self, key: Any) -> list[range]:
        """Returns the flat indices of a long slice in blocks, or [] for any other key."""
        key, step = _unwrap(key), self.base._index_block_size
        numbers = range(len(self))[key] if isinstance(key, slice) else range(0)
        if not self.base._splits_indices(len(numbers)):
            return []
        return [numbers[first : first + step] for first in range(0, len(numbers), step)]

    def _locate_block(self, block: range) -> tuple[Any, ...]:
        return np.unravel_index(np.arange(block.start, block.stop, block.step), self.base.shape)

    def __getitem__(self, key: Any) -> Any:
        if is_augmented_assignment():
            return PendingUpdate(self.base, self._locate(key))
        if isinstance(key, (int, np.integer)):
            return self.base[self._locate(key)]
        blocks, at_once = self._split(key), AtOnce(self.base)
        if not blocks:
            return at_once[self._locate(key)]
        source = self.base._read() if at_once.fits else self.base
        return np.concatenate([source[self._locate_block(block)] for block in blocks], dtype=self.base.dtype)

    def __setitem__(self, key: Any, value: Any) -> None:
        if isinstance(value, PendingUpdate):
            return
        refuse_compiled_assignment()
        values, key = to_local(self.base, value, self.base.dtype).reshape(-1), _unwrap(key)
        if values.size == 1 and isinstance(key, slice) and key == slice(None):
            self.base[...] = values.reshape(())
        elif values.size:
            blocks, first = self._split(key), 0
            target = self.base if blocks else AtOnce(self.base)
            for index in map(self._locate_block, blocks) if blocks else [self._locate(key)]:
                positions = np.arange(first, first + index[0].size) % values.size
                target[index] = values[positions].reshape(index[0].shape)
                first += index[0].size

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


def _unwrap(key: Any) -> Any:
    """Returns a flat key without an enclosing tuple, and with a slice for an ellipsis."""
    key = key[0] if isinstance(key, tuple) and len(key) == 1 else key
    return slice(None) if key is ... else key


def _apply_mode(indices: Any, length: int, mode: str) -> Any:
    """Returns the indices of take() or put() as integers, wrapped or clipped to `length`."""
    found = (
        indices.astype(np.int64, casting="same_kind")
        if isinstance(indices, np.ndarray)
        else np.asarray(to_host(indices), np.int64)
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
        found = AtOnce(array)[key]
        found = np.ascontiguousarray(found) if found.ndim else found
    if out is None:
        return found
    if out.shape != found.shape:
        raise ValueError(f"out must have the shape {found.shape}, not {out.shape}")
    out[...] = found
    return out
