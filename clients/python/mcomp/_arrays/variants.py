# SPDX-License-Identifier: Apache-2.0
"""The asyncio grid array, and the read-only array in a snapshot file."""

from __future__ import annotations

import functools
from collections.abc import Generator, Sequence
from typing import TYPE_CHECKING, Any

import numpy as np

from .._base.tensors import to_host
from .array import GridArray
from .assign import assign, assign_rows
from .atomic import update_at
from .base import ArrayBase, check_out
from .functions import MUTATING_METHODS, find_outputs
from .masks import assign_masked, fetch_masked, is_large_mask, masked_shape
from .reductions import REDUCTIONS, bind_options, reduce
from .selection import is_advanced, resolve_key, select_rows
from .store import AsyncGridStore, FileStore
from .strided import Array, Strided, as_tuple
from .views import VIEW_ATTRIBUTES, VIEW_METHODS, derive_view

if TYPE_CHECKING:
    from ..aio import Grid, Region
    from ..snapshot import Snapshot

WRITE_HINT = "use await a[key].write(value), or await a.add_at(key, values) to add"


def _refuse(*_: Any, **__: Any) -> Any:
    raise TypeError("with asyncio an array in the grid has to be read first: use what await a.read() gives")


def _refuse_write(*_: Any) -> Any:
    raise TypeError(f"with asyncio an array in the grid cannot be changed without await: {WRITE_HINT}")


def _refuse_outputs(outputs: Any) -> Any:
    is_write = any(isinstance(item, (AsyncGridArray, AsyncSelection)) for item in as_tuple(outputs))
    return _refuse_write() if is_write else _refuse()


def _refuse_ufunc(_array: Any, _ufunc: Any, method: str, /, *inputs: Any, **named: Any) -> Any:
    return _refuse_outputs(inputs[:1] if method == "at" else named.get("out"))


def _refuse_function(_array: Any, function: Any, _types: Any, arguments: Any, named: Any) -> Any:
    return _refuse_outputs(find_outputs(function, arguments, named))


def _missing_attribute(name: str) -> AttributeError:
    hint = f": read it first, as in (await a.read()).{name}" if hasattr(np.ndarray, name) else ""
    if name in MUTATING_METHODS or name in ("fill", "put"):
        hint = f" with asyncio: {WRITE_HINT}"
    return AttributeError(f"an array in the grid has no {name}{hint}")


class AsyncSelection(np.lib.mixins.NDArrayOperatorsMixin):
    """The elements of an :class:`AsyncGridArray` that lists of indices or masks select. Awaiting it reads them."""

    def __init__(self, array: AsyncGridArray, key: Any) -> None:
        if is_large_mask(array, key):
            mask = key.copy()
            self.shape, self.dtype = masked_shape(array, mask), array.dtype
            self._fetch = functools.partial(fetch_masked, array, mask)
            self._assign = functools.partial(assign_masked, array, mask)
        else:
            selection = select_rows(array.layout, key)
            self.shape, self.dtype = selection.shape, selection.rows.dtype
            self._fetch = functools.partial(array._fetch_rows, selection)
            self._assign = functools.partial(assign_rows, array, selection)

    async def read(self, *, out: Array | None = None) -> Any:
        """Like :meth:`mcomp.GridArray.read`."""
        found = await self._fetch()
        if out is None:
            return found[()]
        check_out(self.shape, self.dtype, out)[...] = found
        return out

    async def write(self, value: Any) -> None:
        """Write ``value``, as ``a[key] = value`` would in NumPy."""
        await self._assign(to_host(value))

    def __await__(self) -> Generator[Any, None, Any]:
        return self.read().__await__()

    async def _reduce(self, name: str, /, *arguments: Any, **named: Any) -> Any:
        return getattr(await self._fetch(), name)(*arguments, **named)

    def __getattr__(self, name: str) -> Any:
        if name in REDUCTIONS and hasattr(np.ndarray, name):
            return functools.partial(self._reduce, name)
        raise _missing_attribute(name)

    __array__ = __bool__ = __getitem__ = _refuse
    __array_ufunc__: Any = _refuse_ufunc
    __array_function__ = _refuse_function
    __setitem__ = _refuse_write


class AsyncGridArray(ArrayBase):
    """A C-order array in the grid, for asyncio. Created by :meth:`mcomp.aio.Grid.array`.

    ``a[key]``, ``a.T`` and ``a.reshape()`` read nothing. ``await a[key].read()`` returns a NumPy array or a scalar, and
    ``await a[key].write(value)`` writes. Reductions are awaited too, as in ``await a.sum(axis=0)``. Operations that
    would have to read without ``await``, such as ``a + 1``, raise TypeError.
    """

    def __init__(
        self, grid: Grid, address: int, shape: int | Sequence[int], dtype: Any, region: Region | None = None
    ) -> None:
        layout = Strided.place(grid.config, address, shape, dtype)
        self._open(layout, AsyncGridStore(grid, region, layout))

    async def read(self, *, out: np.ndarray[Any, Any] | None = None) -> Any:
        """Like :meth:`mcomp.GridArray.read`."""
        found = await self._fetch(out)
        return found if found.ndim or out is not None else found[()]

    async def write(self, value: Any) -> None:
        """Write ``value``, as ``a[...] = value`` would in NumPy."""
        await assign(self, to_host(value))

    async def fill(self, value: Any) -> None:
        """Set all elements to a scalar."""
        element = np.zeros((), self.dtype)
        element.fill(to_host(value))
        await assign(self, element)

    async def add_at(self, key: Any, values: Any) -> None:
        """Like :meth:`mcomp.GridArray.add_at`."""
        await update_at(self, np.add, key, values)

    def __getitem__(self, key: Any) -> Any:
        key = resolve_key(key, self.ndim)
        if is_advanced(key):
            return AsyncSelection(self, key)
        view = self._view(key)
        view.__class__ = _AsyncSlice
        return view

    __copy__ = __deepcopy__ = _refuse
    __array__ = __bool__ = __contains__ = _refuse
    __array_ufunc__: Any = _refuse_ufunc
    __array_function__ = _refuse_function
    __setitem__ = _refuse_write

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
            raise _missing_attribute(name)


class _AsyncSlice(AsyncGridArray):
    """The result of ``a[key]``. Awaiting it reads it. The array itself is not awaitable, because frameworks await
    whatever is."""

    def __await__(self) -> Generator[Any, None, Any]:
        return self.read().__await__()


class SnapshotArray(GridArray):
    """A read-only C-order array in a snapshot. Created by :meth:`mcomp.Snapshot.array` and
    :meth:`mcomp.Grid.snapshot_array`. Slices are views, like those of a :class:`GridArray` with ``views=True``."""

    def __init__(self, snapshot: Snapshot, address: int, shape: int | Sequence[int], dtype: Any) -> None:  # pylint: disable=super-init-not-called
        self._open(Strided.place(snapshot, address, shape, dtype), FileStore(snapshot))

    def memory(self) -> np.ndarray[Any, Any]:
        """Always raises TypeError: a snapshot cannot be mapped like a node's memory."""
        raise TypeError("a snapshot has no memory: use read()")
