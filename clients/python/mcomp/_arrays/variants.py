# SPDX-License-Identifier: Apache-2.0
"""The asyncio grid array, and the read-only array in a snapshot file."""

from __future__ import annotations

import warnings
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from .._data.calls import move, multi
from .._data.epochs import transfer
from .array import GridArray, check_out, takes_end
from .strided import Transfers, Strided

import numpy as np

if TYPE_CHECKING:
    from ..aio import Grid, Region
    from ..snapshot import Snapshot


class AsyncGridArray(np.lib.mixins.NDArrayOperatorsMixin, Strided):
    """A C-order array in the grid, for asyncio. Created by :meth:`mcomp.aio.Grid.array`.

    ``a[key]`` is a view, as in NumPy, and reads nothing.
    ``await a[key].read()`` returns a NumPy array or a scalar, and ``await a[key].write(value)`` writes. Operations that
    would have to read without ``await``, such as ``a + 1``, raise TypeError.
    """

    def __init__(
        self, grid: Grid, address: int, shape: int | Sequence[int], dtype: Any, region: Region | None = None
    ) -> None:
        self.grid = grid
        self.region = region  # the containing region, or None if the array was opened by address
        self.lay_out(grid.config, address, shape, dtype)
        # true if the array overlaps the space of the region directory; views inherit this
        self.takes_end = region is None and takes_end(grid, self)

    async def _do(self, moves: Transfers, write: bool) -> None:
        config = self.grid.config
        for places in moves:
            if write and self.takes_end:
                await self.grid._write_end(places)
            if self.region is not None:
                await self.grid._steps_within(transfer(self.region, places, write), None)
            elif len(places) == 1:
                await self.grid._run(move(config, *places[0], write), None)
            else:
                await self.grid._run(multi(config, () if write else places, places if write else ()), None)

    async def read(self, *, out: np.ndarray[Any, Any] | None = None) -> Any:
        """Like :meth:`mcomp.GridArray.read`."""
        found = check_out(self, out)
        await self._do(self.reading(found), False)
        return found if found.ndim or out is not None else found[()]

    async def write(self, value: Any) -> None:
        """Write ``value``, as ``a[...] = value`` would in NumPy."""
        await self._do(self.writing(value), True)

    def __getitem__(self, key: Any) -> AsyncGridArray:
        part = type(self).__new__(type(self))
        vars(part).update({**vars(self), **vars(self.select(key))})
        return part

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

    def _refuse(self, *_: Any, **__: Any) -> Any:
        raise TypeError("with asyncio an array in the grid has to be read first: use what await a.read() gives")

    __array__ = __array_ufunc__ = __array_function__ = __bool__ = __contains__ = _refuse
    __hash__ = object.__hash__

    if not TYPE_CHECKING:

        def __getattr__(self, name: str) -> Any:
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

    def _do(self, moves: Transfers, write: bool) -> None:
        if write:
            raise ValueError("assignment destination is read-only: it lies in a snapshot")
        for places in moves:
            for address, view in places:
                self.snapshot.readinto(address, view)

    def memory(self) -> np.ndarray[Any, Any]:
        """Always raises TypeError: a snapshot cannot be mapped like a node's memory."""
        raise TypeError("a snapshot has no memory: use read()")
