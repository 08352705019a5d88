# SPDX-License-Identifier: Apache-2.0
"""Lets PyTorch convert and batch arrays of the grid. Never imports PyTorch."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import Any

import numpy as np

from .base import ArrayBase, run_blocking
from .strided import Strided

COLLATE_MODULE = "torch.utils.data._utils.collate"
DLPACK_CPU = 1, 0  # device type and number


class IfExportable:
    """Decorates ``__dlpack__``, and hides it if NumPy cannot export the array's type. PyTorch then converts single
    elements instead of failing."""

    def __init__(self, method: Callable[..., Any]) -> None:
        self._method = method

    def __get__(self, array: Any, owner: Any = None) -> Any:
        try:
            if array is not None:
                np.empty(0, array.dtype).__dlpack__()
        except (BufferError, TypeError):
            raise AttributeError("__dlpack__") from None
        return self._method.__get__(array, owner)


def read_arrays(value: Any) -> Any:
    """Replaces grid arrays with local copies, also in lists and tuples."""
    if isinstance(value, ArrayBase):
        return run_blocking(value._fetch())
    return type(value)(map(read_arrays, value)) if type(value) in (list, tuple) else value


def _read_batch(batch: list[Any]) -> list[Any]:
    """Reads the grid arrays in a batch. Views that differ only in their address are read at once."""
    first = batch[0]
    form = first.layout.shape, first.layout.strides, first.dtype
    if not all(
        isinstance(item, ArrayBase)
        and item.store is first.store
        and (item.shape, item.layout.strides, item.dtype) == form
        for item in batch
    ):
        return [read_arrays(item) for item in batch]
    rows = Strided.create(0, (1, *first.shape), (0, *first.layout.strides), first.dtype)
    found = read_arrays(first._part(rows.with_offsets(np.array([item.address for item in batch], np.int64))))
    return [found[number, ...] for number in range(len(batch))]


def _collate(batch: list[Any], **options: Any) -> Any:
    return sys.modules[COLLATE_MODULE].collate(_read_batch(batch), **options)


def call_torch(function: Any, arguments: tuple[Any, ...], named: dict[str, Any]) -> Any:
    """Implements ``__torch_function__`` for indexing. PyTorch would take a short array for a tuple of indices."""
    name = getattr(function, "__name__", "")
    if name not in ("__getitem__", "__setitem__"):
        return NotImplemented
    tensor, key, *values = arguments
    values = [tensor.new_tensor(read_arrays(item)) if isinstance(item, ArrayBase) else item for item in values]
    return function(tensor, read_arrays(key), *values, **named)


def register_collate(array_type: type[ArrayBase]) -> None:
    """If PyTorch is loaded, adds the type to the table with which its manual says to extend default_collate()."""
    table = getattr(sys.modules.get(COLLATE_MODULE), "default_collate_fn_map", None)
    if table is not None:
        table.setdefault(array_type, _collate)
