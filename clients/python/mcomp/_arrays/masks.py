# SPDX-License-Identifier: Apache-2.0
"""Reads and assigns ``a[mask]`` block by block, since the addresses of all selected elements would take too much memory."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import numpy as np

from .assign import assign_rows, broadcast, to_local
from .base import ArrayBase
from .box_updates import try_assign
from .selection import Selection, select_rows
from .strided import Array, Block, Strided

GAP_BYTES_MAX = (
    512  # up to this mean distance between selected rows, reading all is faster than listing their addresses
)


def is_large_mask(array: ArrayBase, key: Any) -> bool:
    """Returns true if the key is a valid mask that selects more than one block."""
    return (
        isinstance(key, np.ndarray)
        and key.dtype.kind == "b"
        and key.shape == array.shape[: key.ndim]
        and array._splits_indices(int(np.count_nonzero(key)))
    )


def masked_shape(array: ArrayBase, mask: Array) -> tuple[int, ...]:
    """Returns the shape of ``array[mask]``."""
    return (int(np.count_nonzero(mask)), *array.shape[mask.ndim :])


def _blocks(mask: Array, size: int) -> Iterator[Block]:
    """Divides a mask in C order."""
    return Strided.create(0, mask.shape, range(mask.ndim, 0, -1), mask.dtype).blocks(size)


def _split(array: ArrayBase, mask: Array) -> Iterator[tuple[Selection, slice]]:
    """Yields what each block of the mask selects, and its position in ``array[mask]``."""
    start = 0
    for key in _blocks(mask, array._index_block_size):
        selection = select_rows(array.layout.select(key), mask[key])
        yield selection, slice(start, start + len(selection.rows))
        start += len(selection.rows)


async def fetch_masked(array: ArrayBase, mask: Array) -> Array:
    """Returns ``array[mask]``."""
    mask = to_local(array, mask, bool)
    found = np.empty(masked_shape(array, mask), array.dtype)
    if mask.ndim == array.ndim and array.nbytes <= len(found) * GAP_BYTES_MAX:
        start = 0
        for key in _blocks(mask, array._block_size):
            selected = (await array._view(key)._fetch())[mask[key]]
            found[start : start + len(selected)], start = selected, start + len(selected)
        return found
    for selection, position in _split(array, mask):
        await array._part(selection.rows)._fetch(found[position])
    return found


async def assign_masked(array: ArrayBase, mask: Array, value: Any) -> None:
    """Does ``array[mask] = value``."""
    if isinstance(value, ArrayBase):  # it may overlap any block
        await assign_rows(array, select_rows(array.layout, mask), value)
        return
    mask = to_local(array, mask, bool)
    source = broadcast(to_local(array, value, array.dtype), masked_shape(array, mask))
    array._check_writable()
    if mask.ndim == array.ndim and not source.strides[0]:
        if await try_assign(array._grid_store, array.layout, source[:1], mask):
            return
    for selection, position in _split(array, mask):
        await assign_rows(array, selection, source[position])
