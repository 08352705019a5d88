# SPDX-License-Identifier: Apache-2.0
"""Deprecated behaviour that depends on an array's caller, kept for programs that were written for release 0.5.

Each case warns and names the explicit call that replaces it. Do not add cases.
"""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable
from types import FrameType
from typing import Any

import numpy as np

from .base import ArrayBase
from .chained_assignment import is_augmented_assignment, is_item_assignment
from .warn import warn


def _package(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__", "")).partition(".")[0]


def is_in(frame: FrameType, package: str, *functions: str) -> bool:
    """Returns true if the frame runs one of these functions of the package."""
    return frame.f_code.co_name in functions and _package(frame) == package


def is_dask_input(caller: FrameType) -> bool:
    """Returns true if dask.array.from_array() is copying its input. It gets a view, so that it reads nothing yet."""
    if not is_in(caller, "dask", "from_array"):
        return False
    warn(
        "dask does not copy an mcomp array, so later writes change its results, and storing them into the same array "
        "can corrupt it: use a.to_dask() to read lazily, or a.read() for a copy",
        FutureWarning,
    )
    return True


def is_dask_chunk(caller: FrameType) -> bool:
    """Returns true if dask is slicing a chunk. It gets a copy, since that may become the result of compute()."""
    if not is_in(caller, "dask", "getter"):
        return False
    warn("passing an mcomp array to dask is deprecated: use a.to_dask()", DeprecationWarning)
    return True


def reread_field(record: Any, key: Any, value: Any, caller: FrameType) -> Any:
    """Returns `value`, or for ``record[key] += 1`` the field as another process may have left it."""
    if not is_augmented_assignment(caller):
        return value
    current = record._read_field(key)
    if current.tobytes() != value.tobytes():
        warn("only += reads a record's field again, which is deprecated: use a[field].add_at()", DeprecationWarning)
    return current


class _Swap(threading.local):
    """Keeps shuffle() from losing rows. It swaps them with ``a[i], a[j] = a[j], a[i]``, where the right side has views,
    so the first assignment would overwrite row i before it is read. NumPy's shuffle() has no frame of its own, so this
    applies to all compiled callers."""

    newest: Any = None  # weak reference to the view that the thread has created last
    saved: Any = None  # directly after the first assignment: the views of rows i and j, and the old contents of row i

    def resolve(self, target: ArrayBase, key: Any, value: Any, caller: FrameType) -> Any:
        """Returns what to assign to `target` in place of `value`."""
        saved, self.saved = self.saved, None
        if not (isinstance(value, ArrayBase) and isinstance(key, (int, np.integer))):
            return value
        if is_item_assignment(caller) and not is_in(caller, "random", "shuffle"):
            return value
        if saved and value is saved[0]() and target.is_same(saved[1]):
            return saved[2]
        newest = self.newest and self.newest()
        if newest is not None and newest.grid is value.grid is target.grid:
            if newest.is_same(target) and not value.is_same(target):
                warn(
                    "swapping rows of an mcomp array through views is deprecated: "
                    "use a.shuffle(rng), or a[[i, j]] = a[[j, i]]",
                    FutureWarning,
                )
                self.saved = self.newest, value.select(...), newest.read()
        return value


swap = _Swap()


def is_called_by_xarray() -> bool:
    """Returns true if the nearest caller outside this package and NumPy is xarray. It gets views, as from live()."""
    frame = sys._getframe(1)
    while frame.f_back and (
        _package(frame) in ("mcomp", "numpy") or frame.f_code.co_filename == "<__array_function__ internals>"
    ):
        frame = frame.f_back
    if _package(frame) != "xarray":
        return False
    warn("passing an mcomp array to xarray is deprecated: use a.to_xarray()", DeprecationWarning)
    return True


class HiddenFromLoad:
    """Decorates ``__array_function__``. xarray's load() only reads an array that appears to lack that method."""

    def __init__(self, method: Callable[..., Any]) -> None:
        self._method = method

    def __get__(self, array: Any, owner: Any = None) -> Any:
        frame = sys._getframe(1)
        while frame.f_back and is_in(frame, "xarray", "is_duck_array", "to_duck_array", "async_to_duck_array"):
            frame = frame.f_back
            if is_in(frame, "xarray", "load", "load_async"):
                warn("load() and compute() of an mcomp array are deprecated: use as_numpy()", DeprecationWarning)
                raise AttributeError("__array_function__")
        return self._method.__get__(array, owner)
