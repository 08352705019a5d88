# SPDX-License-Identifier: Apache-2.0
"""In-place arithmetic that loses no concurrent update. The nodes compute what they can, and atomic.py the rest."""

from __future__ import annotations

import contextlib
import operator
from collections.abc import Callable, Sequence
from typing import Any

import numpy as np

from .._base.tensors import to_host
from .._data import epochs
from .arithmetic import BASIC, WRAPPING
from .assign import Spool, float_errors_raise, may_alias, read_block, rearrange
from .atomic import try_update, update_rows
from .base import ArrayBase
from .masks import is_large_mask
from .selection import Selection, select_rows
from .strided import Array


async def _open_operand(value: Any) -> Any:
    """Returns a scalar, which has its own rules of type promotion, or an array. A large grid array is not read yet."""
    if isinstance(value, ArrayBase):
        return await value._fetch() if value.size <= value._block_size else value
    return value if np.isscalar(value) else np.asarray(to_host(value))


def _broadcast(operand: Any, shape: tuple[int, ...]) -> Any:
    """Returns an operand with axes in this shape, and any other unchanged."""
    if not np.ndim(operand) or operand.shape == shape:
        return operand
    if np.broadcast_shapes(operand.shape, shape) != shape:
        raise ValueError(f"an operand of shape {operand.shape} cannot be broadcast to the output's shape {shape}")
    return rearrange(operand, lambda array: np.broadcast_to(array, shape))


def _check_types(dtype: np.dtype[Any], function: Any, operands: Sequence[Any]) -> None:
    """Raises NumPy's error if it would refuse the types."""
    empty = np.empty(0, dtype)
    with np.errstate(all="ignore"):
        function(empty, *(np.empty(0, item.dtype) if np.ndim(item) else item for item in operands), out=empty)


async def _update_block(block: ArrayBase, function: Any, operands: Sequence[Any]) -> None:
    """Updates the elements. Each contiguous run counts as a row."""
    if len(operands) == 1 and await try_update(block, function, operands[0]):
        return
    rows = block.layout.as_rows()
    values = tuple(block.layout.reorder(item).reshape(rows.shape) if np.ndim(item) else item for item in operands)
    await update_rows(block, function, Selection(rows, rows.shape[:1], 0), values)


async def _update(target: ArrayBase, function: Any, operands: Sequence[Any]) -> None:
    """Does ``function(target, *operands, out=target)``. The operands are checked results of _broadcast()."""
    if not target.size or (len(operands) == 1 and await try_update(target, function, operands[0])):
        return
    blocks = [(key, target._part(target.layout.block(key))) for key in target._list_row_blocks()]

    is_exact = (function in BASIC or function in WRAPPING) and target.dtype.kind in "iu"
    if (function is np.power and np.ndim(operands[0])) or (not is_exact and float_errors_raise()):
        for key, block in blocks:  # an error must come before any change
            old = await block._fetch()
            function(old, *[await read_block(item, key) if np.ndim(item) else item for item in operands], out=old)
    if target.store.takes_end:
        await target._grid_store.guard_directory(target._reaches_directory(), np.ones(1))
    with Spool() as spool:
        saved = {
            (number, position): spool.save(np.ascontiguousarray(await read_block(item, key)))
            for position, item in enumerate(operands)
            if np.ndim(item) and may_alias(target, item)
            for number, (key, _) in enumerate(blocks)
        }
        for number, (key, block) in enumerate(blocks):
            values = []
            for position, item in enumerate(operands):
                load = saved.get((number, position))
                values.append(load() if load else await read_block(item, key) if np.ndim(item) else item)
            await _update_block(block, function, values)


async def update_view(target: ArrayBase, ufunc: Any, inputs: Sequence[Any], options: dict[str, Any]) -> None:
    """Does ``ufunc(*inputs, out=target, **options)`` for an element-wise function. The target is among the inputs."""
    target._check_writable()
    is_target, options = [target._is_same(item) for item in inputs], dict(options)
    others = [item for item, is_same in zip(inputs, is_target) if not is_same]
    has_mask = options.get("where", True) is not True
    if has_mask:
        mask = options.pop("where")
        others.append(mask if isinstance(mask, (np.ndarray, ArrayBase)) else np.asarray(mask, bool))

    def call(old: Array, *operands: Any, out: Array, **_: Any) -> None:
        remaining = iter(operands)
        arguments = [old if is_same else next(remaining) for is_same in is_target]
        ufunc(*arguments, out=out, **options, **({"where": next(remaining)} if has_mask else {}))

    function = ufunc if is_target == [True, False] and not options and not has_mask else call
    operands = [await _open_operand(item) for item in others]
    if not target.ndim:
        target, operands = target._view(None), [_broadcast(item, ()) for item in operands]
    _check_types(target.dtype, function, operands)
    if is_target == [True, False] and not options and has_mask and isinstance(operands[1], np.ndarray):
        operand, mask = (_broadcast(item, target.shape) for item in operands)
        if not may_alias(target, mask) and await try_update(
            target, ufunc, operand, np.broadcast_to(mask, target.shape)
        ):
            return
    await _update(target, function, [_broadcast(item, target.shape) for item in operands])


async def update_selected(array: ArrayBase, key: Any, ufunc: Any, value: Any) -> None:
    """Does ``array[key] = ufunc(array[key], value)`` for a key with index arrays. As in NumPy, a repeated index counts
    once, with its last value."""
    array._check_writable()
    if np.isscalar(value) and is_large_mask(array, key) and key.ndim == array.ndim and not may_alias(array, key):
        _check_types(array.dtype, ufunc, [value])
        if await try_update(array, ufunc, value, key):
            return
    selection = select_rows(array.layout, key)
    rows, offsets = selection.rows, selection.rows.offsets
    operand = await _open_operand(await value._fetch() if isinstance(value, ArrayBase) else value)
    _check_types(rows.dtype, ufunc, [operand])
    operand = selection.indices_first(_broadcast(operand, selection.shape)) if np.ndim(operand) else operand
    distinct, from_end = np.unique(offsets[::-1], return_index=True)
    if len(selection.index_shape) != 1 or len(distinct) < len(offsets):
        rows = rows.with_offsets(distinct)
        if np.ndim(operand) and rows.size:
            operand = operand[selection.locate(len(offsets) - 1 - from_end)]
    await _update(array._part(rows), ufunc, [operand])


async def _try_add_to_word(element: ArrayBase, operation: Callable[[Any, Any], Any], value: Any) -> bool:
    """Adds to or subtracts from a 64-bit integer on its node, and then gives NumPy's warning if that has overflowed.
    Returns false, having changed nothing, for other elements, or if an overflow may raise an error."""
    dtype, store = element.dtype, element._grid_store
    if operation not in (operator.iadd, operator.isub) or dtype.str not in ("<i8", "<u8") or element.address % 8:
        return False
    if store.region is None or float_errors_raise() or np.result_type(dtype, value) != dtype:
        return False
    offset, delta = element.address - store.region.info.address, operation(0, int(value))
    old = await store.run(epochs.fetch_add(store.region, offset, delta % (1 << 64)))
    operation(np.uint64(old % (1 << 64)).view(dtype), value)
    return True


async def update_element(element: ArrayBase, ufunc: Any, operation: Callable[[Any, Any], Any], value: Any) -> None:
    """Does ``element[()] = operation(element[()], value)`` by NumPy's rules for scalars. Unlike a ufunc, they convert
    any result to the element's type, and report integer overflows, which the nodes do not."""
    element._check_writable()
    value = (await value._fetch())[()] if isinstance(value, ArrayBase) else to_host(value)
    if np.isscalar(value):
        is_valid = False
        with contextlib.suppress(TypeError, OverflowError):
            _check_types(element.dtype, ufunc, [value])
            is_valid = True
        if element.dtype.kind in "iu":
            if is_valid and await _try_add_to_word(element, operation, value):
                return
        elif is_valid and await try_update(element._view(None), ufunc, value):
            return

    def call(old: Array, out: Array, **_: Any) -> None:
        out[0] = operation(old[0], value)

    await update_rows(element, call, select_rows(element.layout, ()), ())
