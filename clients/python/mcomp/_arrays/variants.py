# SPDX-License-Identifier: Apache-2.0
"""The asyncio grid array, and the read-only array in a snapshot file."""

from __future__ import annotations

import functools
import warnings
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

import numpy as np

from .array import GridArray
from .assign import assign, assign_rows
from .atomic import update_at
from .base import ArrayBase, check_out
from .reductions import REDUCTIONS, bind_options, reduce
from .selection import Selection, is_advanced, select_rows
from .strided import Array
from .views import VIEW_ATTRIBUTES, VIEW_METHODS, derive_view

if TYPE_CHECKING:
    from ..aio import Grid, Region
    from ..snapshot import Snapshot


def _refuse(*_: Any, **__: Any) -> Any:
    raise TypeError("with asyncio an array in the grid has to be read first: use what await a.read() gives")


class AsyncSelection(np.lib.mixins.NDArrayOperatorsMixin):
    """The elements of an :class:`AsyncGridArray` that lists of indices or masks select."""

    def __init__(self, array: AsyncGridArray, selection: Selection) -> None:
        self._array, self._selection = array, selection
        self.shape, self.dtype = selection.shape, selection.rows.dtype

    async def read(self, *, out: Array | None = None) -> Any:
        """Like :meth:`mcomp.GridArray.read`."""
        found = await self._array._fetch_rows(self._selection)
        if out is None:
            return found[()]
        check_out(self.shape, self.dtype, out)[...] = found
        return out

    async def write(self, value: Any) -> None:
        """Write ``value``, as ``a[key] = value`` would in NumPy."""
        await assign_rows(self._array, self._selection, value)

    __array__ = __array_ufunc__ = __array_function__ = __bool__ = __getitem__ = _refuse


class AsyncGridArray(ArrayBase):
    """A C-order array in the grid, for asyncio. Created by :meth:`mcomp.aio.Grid.array`.

    ``a[key]``, ``a.T`` and ``a.reshape()`` read nothing. ``await a[key].read()`` returns a NumPy array or a scalar, and
    ``await a[key].write(value)`` writes. Reductions are awaited too, as in ``await a.sum(axis=0)``. Operations that
    would have to read without ``await``, such as ``a + 1``, raise TypeError.
    """

    grid: Grid
    region: Region | None
    _is_async = True

    def __init__(
        self, grid: Grid, address: int, shape: int | Sequence[int], dtype: Any, region: Region | None = None
    ) -> None:
        self._open(grid, address, shape, dtype, region)

    async def read(self, *, out: np.ndarray[Any, Any] | None = None) -> Any:
        """Like :meth:`mcomp.GridArray.read`."""
        found = await self._fetch(out)
        return found if found.ndim or out is not None else found[()]

    async def write(self, value: Any) -> None:
        """Write ``value``, as ``a[...] = value`` would in NumPy."""
        await assign(self, value)

    async def add_at(self, key: Any, values: Any) -> None:
        """Like :meth:`mcomp.GridArray.add_at`."""
        await update_at(self, np.add, key, values)

    def __getitem__(self, key: Any) -> Any:
        return AsyncSelection(self, select_rows(self, key)) if is_advanced(key) else self._view(key)

    def __setitem__(self, key: Any, value: Any) -> None:
        raise TypeError("with asyncio an array in the grid is written to with await a[key].write(value)")

    def __deepcopy__(self, _memo: Any = None) -> AsyncGridArray:
        warnings.warn(
            "with asyncio a copy of an array still refers to the grid: use await a.read() for an independent one",
            RuntimeWarning,
            stacklevel=3,
        )
        return self

    __copy__ = __deepcopy__

    __array__ = __array_ufunc__ = __array_function__ = __bool__ = __contains__ = _refuse

    def _call(self, name: str, /, *arguments: Any, **named: Any) -> Any:
        """Calls a method of NumPy's arrays that reduces or returns a view."""
        if name in REDUCTIONS:
            return reduce(self, getattr(np, name), bind_options(getattr(np, name), arguments, named))
        view = derive_view(self, lambda stand_in: getattr(stand_in, name)(*arguments, **named), name)
        return _refuse() if view is None else view

    if not TYPE_CHECKING:

        def __getattr__(self, name: str) -> Any:
            if name in VIEW_ATTRIBUTES and (name != "imag" or self.dtype.kind == "c"):
                return derive_view(self, lambda stand_in: getattr(stand_in, name))
            if name in VIEW_METHODS | REDUCTIONS and hasattr(np.ndarray, name):
                return functools.partial(self._call, name)
            hint = f": read it first, as in (await a.read()).{name}" if hasattr(np.ndarray, name) else ""
            raise AttributeError(f"an array in the grid has no {name}{hint}")


class SnapshotArray(GridArray):
    """A read-only C-order array in a snapshot. Created by :meth:`mcomp.Snapshot.array`. Slices are views, like those of
    a :class:`GridArray` with ``views=True``."""

    _is_writable = False

    def __init__(self, snapshot: Snapshot, address: int, shape: int | Sequence[int], dtype: Any) -> None:  # pylint: disable=super-init-not-called
        self.snapshot = snapshot
        self.views = True
        self.lay_out(snapshot, address, shape, dtype)

    async def _fetch(self, out: Array | None = None) -> Array:
        found = check_out(self.shape, self.dtype, out)
        for buffers in self.reading(found):
            for address, view in sorted(buffers, key=lambda buffer: buffer[0]):  # unpacks each chunk only once
                self.snapshot.readinto(address, view)
        return found

    def memory(self) -> np.ndarray[Any, Any]:
        """Always raises TypeError: a snapshot cannot be mapped like a node's memory."""
        raise TypeError("a snapshot has no memory: use read()")
