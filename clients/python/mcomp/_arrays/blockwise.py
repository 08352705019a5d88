# SPDX-License-Identifier: Apache-2.0
"""Products, histograms and element-wise functions of large arrays, without a local copy of the entire array. Each
function returns None if NumPy must get such a copy."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

import numpy as np

from . import box_reductions as nodes
from .assign import read_block, rearrange
from .base import ArrayBase
from .reductions import is_worth_offloading, reduce
from .strided import Array


def _is_numeric(value: Any) -> bool:
    """Returns true for a NumPy array of numbers, but not for a subclass."""
    return value.__class__ is np.ndarray and value.dtype.kind in "biufc"


def _is_large(value: Any) -> bool:
    return isinstance(value, ArrayBase) and value.size > value._block_size and value.dtype.kind in "biufc"


async def _dot_on_nodes(array: ArrayBase, vector: Array, axis: int) -> Any:
    dtype = np.result_type(array.dtype, vector.dtype)
    if dtype.kind != "f" or dtype.itemsize > 8 or array.dtype.kind == "b" or not is_worth_offloading(array):
        return None
    operands = vector.reshape([-1 if number == axis else 1 for number in range(array.ndim)])
    found = await nodes.reduce_on_nodes(array.store, array.layout, nodes.DOT, (axis,), operands)
    return None if found is None else found.squeeze(axis).astype(dtype)[()]


async def multiply_matrices(left: Any, right: Any) -> Any:
    """Returns ``left @ right``, if one is in the grid, the other is local, and each has one or two axes."""
    is_left = isinstance(left, ArrayBase)
    array, local = (left, right) if is_left else (right, left)
    if not (isinstance(array, ArrayBase) and _is_numeric(local) and array.dtype.kind in "biufc"):
        return None
    if not (0 < array.ndim <= 2 and 0 < local.ndim <= 2) or left.shape[-1] != right.shape[0]:
        return None
    found = await _dot_on_nodes(array, local, array.ndim - 1 if is_left else 0) if local.ndim == 1 else None
    if found is not None or not _is_large(array) or array.ndim == 1:
        return found
    # Each block has whole rows or columns, and so yields whole elements of the result.
    kept, shape = 0 if is_left else 1, left.shape[:-1] + right.shape[1:]
    if abs(array.layout.strides[kept]) < abs(array.layout.strides[1 - kept]):
        return await _sum_products(array, local, is_left)
    found, step = np.empty(shape, np.result_type(array.dtype, local.dtype)), array._block_size // array.shape[1 - kept]
    for first in range(0, array.shape[kept], max(1, step)):
        part = slice(first, first + max(1, step))
        if is_left:
            found[part] = await array._view(part)._fetch() @ local
        else:
            found[..., part] = local @ await array._view((..., part))._fetch()
    return found


async def _sum_products(array: ArrayBase, local: Array, is_left: bool) -> Any:
    """Like multiply_matrices(), with blocks along the axis that is summed up."""
    dtype, summed, total = np.result_type(array.dtype, local.dtype), 1 if is_left else 0, None
    wide = np.result_type(dtype, "f8") if dtype.kind in "fc" else dtype
    local = local.astype(np.result_type(dtype, "f4") if dtype.kind == "f" else dtype, copy=False)
    step = max(1, array._block_size // array.shape[1 - summed])
    for first in range(0, array.shape[summed], step):
        part = slice(first, first + step)
        block = await array._view((..., part) if is_left else part)._fetch()
        product = block @ local[part] if is_left else local[..., part] @ block
        total = product.astype(wide) if total is None else total + product
    return np.asarray(total).astype(dtype)


async def compute_histogram(
    array: ArrayBase, bins: Any = 10, range: Any = None, density: Any = None, weights: Any = None
) -> Any:
    """Returns ``numpy.histogram()``."""
    if weights is not None or isinstance(bins, str) or array.dtype.kind not in "iuf" or not is_worth_offloading(array):
        return None
    needs_range = range is None and not np.ndim(bins)
    extremes = [await reduce(array, function, {}) for function in (np.min, np.max) if needs_range]
    edges = np.histogram_bin_edges(np.array(extremes, array.dtype), bins, range)
    is_exact = edges.dtype.itemsize <= 8 and (edges.dtype.kind == "f" or bool((abs(edges) < 2.0**53).all()))
    axes = tuple(np.arange(array.ndim).tolist())
    counts = None
    if is_exact and len(edges) > 1:
        counts = await nodes.reduce_on_nodes(array.store, array.layout, nodes.HISTOGRAM, axes, edges.astype("f8"))
    if counts is None:
        counts = np.zeros(max(0, len(edges) - 1), np.intp)
        for key in array.layout.blocks(array._block_size):
            counts += np.histogram(await array._view(key)._fetch(), edges)[0]
    return counts / np.diff(edges).astype(float) / counts.sum() if density else counts, edges


async def map_elements(function: Callable[..., Any], inputs: Sequence[Any]) -> Any:
    """Returns the result of an element-wise function."""
    large = [item for item in inputs if _is_large(item)]
    if not large or large[0].layout.in_address_order() is not large[0].layout:
        return None
    for item in inputs:
        is_array = _is_numeric(item) or (isinstance(item, ArrayBase) and item.ndim and item.dtype.kind in "biufc")
        if not (is_array or isinstance(item, (int, float, complex, np.number, np.bool_))):
            return None
    shape, found, operands = large[0].shape, None, []
    if np.broadcast_shapes(*map(np.shape, inputs)) != shape:
        return None
    for item in inputs:
        item = await item._fetch() if isinstance(item, ArrayBase) and not _is_large(item) else item
        operands.append(rearrange(item, lambda array: np.broadcast_to(array, shape)) if np.ndim(item) else item)
    for key in large[0].layout.blocks(large[0]._block_size):
        blocks: dict[int, Any] = {}  # an array that is given twice is read once
        for item, operand in zip(inputs, operands):
            if id(item) not in blocks:
                blocks[id(item)] = await read_block(operand, key) if np.ndim(operand) else operand
        part = function(*(blocks[id(item)] for item in inputs))
        found = np.empty(shape, part.dtype) if found is None else found
        found[key] = part
    return found
