# SPDX-License-Identifier: Apache-2.0
"""Assigns to arrays block by block, in bounded memory."""

from __future__ import annotations

import contextlib
import functools
import mmap
import tempfile
import warnings
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

import numpy as np

from .._base.tensors import to_host
from .base import ArrayBase
from .box_updates import try_assign
from .selection import Selection, is_advanced, select_rows
from .strided import Array, Block, without_repetitions
from .views import derive_view
from .writes import write_range

REPEATED_BYTES_MIN = 256 << 10  # from this size on, the nodes repeat a broadcast value
SLICEABLE_BLOCKS = 4  # read at a time from another library's array, which may unpack or compute more for each read


def _warn_of_mask(value: Any) -> None:
    if isinstance(value, np.ndarray) and hasattr(value, "_mask") and b"\1" in value._mask.tobytes():
        text = "the grid stores no masks, so masked elements become ordinary ones: write value.filled(...) instead"
        warnings.warn(text, RuntimeWarning, stacklevel=6)


def rearrange(source: Any, operation: Callable[[Array], Array]) -> Any:
    """Applies an operation that returns a view to a NumPy array or a grid array."""
    return derive_view(source, operation) if isinstance(source, ArrayBase) else operation(source)


def broadcast(value: Array, shape: tuple[int, ...]) -> Array:
    """Broadcasts as an assignment does, which also drops leading axes of length 1."""
    while value.ndim > len(shape) and len(value) == 1:
        value = value[0, ...]
    try:
        return value if value.shape == shape else np.broadcast_to(value, shape)
    except ValueError:
        raise ValueError(f"could not broadcast input array from shape {value.shape} into shape {shape}") from None


async def _open_source(target: ArrayBase, value: Any, shape: tuple[int, ...]) -> Any:
    """Returns the value as an array of this shape. A large grid array is not read yet."""
    _warn_of_mask(value)
    if not isinstance(value, ArrayBase) or (value.store.is_async and not target.store.is_async):
        value = np.asarray(value, None if isinstance(value, np.ndarray) else target.dtype)
    elif value.size <= value._block_size:
        value = await value._fetch()
    return rearrange(value, lambda array: broadcast(array, shape))


async def read_block(source: Any, key: tuple[Any, ...]) -> Any:
    if not isinstance(source, ArrayBase):
        return source[(*key, ...)]
    return await (
        source._fetch_rows(select_rows(source.layout, key)) if is_advanced(key) else source._view(key)._fetch()
    )


def may_alias(target: ArrayBase, source: Any) -> bool:
    """Returns true if writing one block of the target may change another block of the source."""
    if isinstance(source, ArrayBase):
        (start, end), (source_start, source_end) = target.layout.extent(), source.layout.extent()
        overlaps = source.grid is not None and start < source_end and source_start < end
        return overlaps and not target.layout.is_same(source.layout)
    while isinstance(source, np.ndarray) and not isinstance(source, np.memmap):
        source = source.base
    return isinstance(source, (mmap.mmap, memoryview))  # it may come from memory()


def _copy(source: Array) -> Array:
    """Returns a read-only copy. Broadcast axes take no memory."""
    return np.broadcast_to(without_repetitions(source).copy(), source.shape)


def to_local(target: ArrayBase, value: Any, dtype: Any) -> Array:
    """Returns the value as a NumPy array that neither writes to the target nor other asyncio tasks can change."""
    _warn_of_mask(value)
    found = np.asarray(np.asarray(value) if isinstance(value, ArrayBase) else to_host(value), dtype)
    return _copy(found) if target.store.is_async or may_alias(target, found) else found


def float_errors_raise() -> bool:
    """Returns true if an overflow or an invalid value may raise an exception."""
    filters = getattr(warnings, "_get_filters", lambda: warnings.filters)()  # since 3.14, a context may have its own
    return bool({"raise", "call"} & set(np.geterr().values())) or any(
        action == "error" and issubclass(RuntimeWarning, category) for action, _, category, *_ in filters
    )


def _needs_staging(target: ArrayBase, source: Any) -> bool:
    """Returns true if the source overlaps the target, or if its conversion may fail for some values only."""
    may_fail = source.dtype != target.dtype and (
        source.dtype.kind in "OSU" or source.dtype.names or float_errors_raise()
    )
    return bool(may_fail) or may_alias(target, source)


def _is_ready(target: ArrayBase, value: Any) -> bool:
    """Returns true if the value can be sent as it is. It must not change meanwhile; with asyncio, any task could do
    that."""
    return (
        value.__class__ is np.ndarray
        and value.shape == target.layout.shape
        and value.dtype == target.layout.dtype
        and value.flags.c_contiguous
        and not (value.dtype.names or target.store.is_async or may_alias(target, value))
    )


def _convert(target: ArrayBase, value: Any) -> Array:
    """Returns the value as a C-order array with the target's shape and type. Padding in records is zero."""
    if _is_ready(target, value):
        return np.asarray(value)
    data = np.zeros(target.shape, target.dtype) if target.dtype.names else np.empty(target.shape, target.dtype)
    data[...] = value
    return data


async def _write(target: ArrayBase, data: Array, reaches_directory: bool) -> None:
    if target.store.takes_end and data.size:
        await target._grid_store.guard_directory(reaches_directory, data)
    await target._grid_store.write(target.layout, data)


class Spool(contextlib.ExitStack):
    """Holds blocks in a temporary file, or in memory if that cannot be created or is full."""

    _file: Any = None

    def save(self, data: Array) -> Callable[[], Array]:
        """Stores a C-order array, and returns a function that loads it. Save all blocks before loading any."""
        with contextlib.suppress(OSError):
            self._file = self._file or self.enter_context(tempfile.TemporaryFile(buffering=0))
            offset = self._file.tell()
            if self._file.write(data.reshape(-1).view("u1").data) == data.nbytes:
                return functools.partial(self._load, offset, data.nbytes, data.shape, data.dtype)
        return lambda: data

    def _load(self, offset: int, length: int, shape: tuple[int, ...], dtype: np.dtype[Any]) -> Array:
        self._file.seek(offset)
        return np.ndarray(shape, dtype, self._file.read(length))


async def _write_blocks(
    target: ArrayBase, compute: Callable[[Block], Awaitable[Any]], is_staged: bool, mask: Array | None = None
) -> None:
    """Writes compute(key) to each block, or to its elements in `mask`. With `is_staged`, all blocks are computed before
    any is written."""

    async def write(key: Block, block: ArrayBase, data: Array) -> None:
        if mask is None or mask[key].all():
            await _write(block, data, reaches)
            return
        for piece in block.layout.blocks(block._index_block_size):
            selected = mask[key][piece]
            await _write(
                block._part(select_rows(block.layout.select(piece), selected).rows), data[piece][selected], reaches
            )

    reaches = target._reaches_directory()
    blocks = [(key, target._part(target.layout.block(key))) for key in target.layout.blocks(target._block_size)]
    if not is_staged or len(blocks) < 2:
        for key, block in blocks:
            await write(key, block, _convert(block, await compute(key)))
        return
    with Spool() as spool:
        saved = [(key, block, spool.save(_convert(block, await compute(key)))) for key, block in blocks]
        for key, block, load in saved:
            await write(key, block, load())


async def _copy_blocks(target: ArrayBase, source: Any, locate: Callable[[Block], Block]) -> None:
    """Writes ``source[locate(key)]`` to each block."""
    if target.store.is_async and isinstance(source, np.ndarray):
        source = _copy(source)  # another task may reuse the buffer between two blocks
    await _write_blocks(target, lambda key: read_block(source, locate(key)), _needs_staging(target, source))


def _is_sliceable(value: Any, shape: tuple[int, ...]) -> bool:
    """Returns true for another library's array of this shape, such as one of zarr, HDF5 or dask."""
    return (
        not isinstance(value, (np.ndarray, ArrayBase))
        and isinstance(getattr(value, "dtype", None), np.dtype)
        and getattr(value, "shape", None) == shape
        and hasattr(value, "__getitem__")
        and not hasattr(value, "iloc")  # pandas may take slices for labels
    )


async def _assign_sliceable(target: ArrayBase, source: Any) -> None:
    """Reads all blocks before it writes any, since the source may fail, or compute from the target."""
    with Spool() as spool:
        saved = []
        for key in target.layout.blocks(SLICEABLE_BLOCKS * target._block_size):
            block = target._view(key)
            saved.append((block, spool.save(_convert(block, source[key]))))
        for block, load in saved:
            await assign(block, load())


async def _assign_repeated(target: ArrayBase, value: Any) -> Any:
    """Lets the nodes repeat a value that is much smaller than the target. Returns None if they have, and otherwise the
    value to assign."""
    is_plain = np.isscalar(value) or value.__class__ is np.ndarray
    if not is_plain or target.dtype.names or target.dtype.kind in "SU":
        return value
    if isinstance(value, np.ndarray):
        broadcast(value, target.shape)  # checks the shape
        value = without_repetitions(value) if 0 in value.strides else value
    if np.size(value) > min(target.size // 4, target._block_size):
        return value
    data = np.empty(np.shape(value), target.dtype)
    data[...] = value
    return None if await try_assign(target._grid_store, target.layout, broadcast(data, target.shape)) else data


async def assign(target: ArrayBase, value: Any) -> None:
    """Does ``target[...] = value``."""
    target._check_writable()
    layout = target.layout
    is_plain = layout.offsets is None and not target.store.takes_end
    if is_plain and _is_ready(target, value) and layout.strides == value.strides and value.size:
        await write_range(target._grid_store, layout, layout.address, value.reshape(-1).view("u1").data)
        return
    if layout.nbytes >= REPEATED_BYTES_MIN and value is not None:
        value = await _assign_repeated(target, value)
        if value is None:
            return
    if target.size <= target._block_size and not isinstance(value, ArrayBase):
        _warn_of_mask(value)
        await _write(target, _convert(target, value), target._reaches_directory())
        return
    is_large = target.size > SLICEABLE_BLOCKS * target._block_size and target.layout.offsets is None
    if is_large and _is_sliceable(value, target.shape) and not target._reaches_directory():
        await _assign_sliceable(target, value)
        return
    await _copy_blocks(target, await _open_source(target, value, target.shape), lambda key: key)


async def assign_rows(array: ArrayBase, selection: Selection, value: Any) -> None:
    """Assigns to the selected elements. If an index is repeated, its last value is written."""
    array._check_writable()
    target, offsets = array._part(selection.rows), selection.rows.offsets
    source = rearrange(await _open_source(target, value, selection.shape), selection.indices_first)
    ordered = np.sort(offsets)
    if len(selection.index_shape) == 1 and (ordered[1:] != ordered[:-1]).all():
        await assign(target, source)
        return
    distinct, from_end = np.unique(offsets[::-1], return_index=True)
    target, numbers = array._part(target.layout.with_offsets(distinct)), len(offsets) - 1 - from_end
    await _copy_blocks(target, source, lambda key: selection.locate(numbers[key[0]]) + key[1:])


async def assign_ufunc(target: ArrayBase, ufunc: Any, inputs: Sequence[Any], options: dict[str, Any]) -> None:
    """Does ``ufunc(*inputs, out=target, **options)`` for an element-wise function with one result."""
    target._check_writable()
    operands: list[Any] = [
        item if isinstance(item, ArrayBase) or np.isscalar(item) else np.asarray(item)
        for item in (*inputs, options.get("where", True))
    ]
    if np.broadcast_shapes(target.shape, *map(np.shape, operands)) != target.shape:
        raise ValueError(f"the operands cannot be broadcast to the output's shape {target.shape}")
    for number, item in enumerate(operands):
        if np.ndim(item):  # scalars have their own rules of type promotion
            operands[number] = await _open_source(target, item, target.shape)
        elif isinstance(item, ArrayBase):
            operands[number] = await item._fetch()
    mask = None
    if operands[-1] is not True:  # read the mask once, so that exactly the computed elements are written
        mask = operands[-1] = np.broadcast_to(to_local(target, operands[-1], bool), target.shape)

    async def compute(key: Block) -> Any:
        *arguments, where = [await read_block(item, key) if np.ndim(item) else item for item in operands]
        block = target._view(key)
        out = np.empty(block.shape, block.dtype) if where is True else np.zeros(block.shape, block.dtype)
        return ufunc(*arguments, out=out, **{**options, "where": where})

    may_fail = float_errors_raise() or (ufunc is np.power and np.ndim(operands[1]) > 0)
    await _write_blocks(target, compute, may_fail or any(may_alias(target, item) for item in operands), mask)
