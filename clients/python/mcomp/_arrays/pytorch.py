# SPDX-License-Identifier: Apache-2.0
"""Lets PyTorch convert and batch arrays of the grid. Never imports PyTorch."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import Any

import numpy as np

from .base import ArrayBase, run_blocking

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


def _collate(batch: list[Any], **options: Any) -> Any:
    local = [run_blocking(item._fetch()) if isinstance(item, ArrayBase) else item for item in batch]
    return sys.modules[COLLATE_MODULE].collate(local, **options)


def register_collate(array_type: type[ArrayBase]) -> None:
    """If PyTorch is loaded, adds the type to the table with which its manual says to extend default_collate()."""
    table = getattr(sys.modules.get(COLLATE_MODULE), "default_collate_fn_map", None)
    if table is not None:
        table.setdefault(array_type, _collate)
