# SPDX-License-Identifier: Apache-2.0
"""Arrays in the grid for asyncio, and arrays in snapshot files."""
from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from .._data.calls import move, multi
from .._data.epochs import transfer
from .array import GridArray, check_out, takes_end
from .strided import Moves, Strided

import numpy as np

if TYPE_CHECKING:
    from ..aio import Grid, Region
    from ..snapshot import Snapshot


class AsyncGridArray(np.lib.mixins.NDArrayOperatorsMixin, Strided):
    """Bytes of the grid as an array in C order, for asyncio. Made by :meth:`mcomp.aio.Grid.array`.

    ``a[key]`` is a view, as in numpy, and reads nothing. ``await a[key].read()`` gives an array of numpy, or a scalar, and ``await a[key].write(value)``
    writes. What would have to read without ``await``, such as ``a + 1``, is refused.
    """

    def __init__(self, grid: Grid, address: int, shape: int | Sequence[int], dtype: Any, region: Region | None = None) -> None:
        self.grid = grid
        self.region = region  # that it lies in; None: it was made for an address
        self.lay_out(grid.config, address, shape, dtype)
        self.takes_end = region is None and takes_end(grid, self)  # parts have it from the whole

    async def _do(self, moves: Moves, write: bool) -> None:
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
        """As :meth:`mcomp.GridArray.read`."""
        found = check_out(self, out)
        await self._do(self.reading(found), False)
        return found if found.ndim or out is not None else found[()]

    async def write(self, value: Any) -> None:
        """Write what ``a[...] = value`` would in numpy."""
        await self._do(self.writing(value), True)

    def __getitem__(self, key: Any) -> AsyncGridArray:
        part = type(self).__new__(type(self))
        vars(part).update({**vars(self), **vars(self.select(key))})
        return part

    def __setitem__(self, key: Any, value: Any) -> None:
        raise TypeError("with asyncio an array in the grid is written to with await a[key].write(value)")

    def _refuse(self, *_: Any, **__: Any) -> Any:
        raise TypeError("with asyncio an array in the grid has to be read first: use what await a.read() gives")

    __array__ = __array_ufunc__ = __array_function__ = __bool__ = __contains__ = _refuse
    __hash__ = object.__hash__

    if not TYPE_CHECKING:
        def __getattr__(self, name: str) -> Any:
            hint = f": read it first, as in (await a.read()).{name}" if hasattr(np.ndarray, name) else ""
            raise AttributeError(f"an array in the grid has no {name}{hint}")


class SnapshotArray(GridArray):
    """Bytes of a snapshot as an array in C order. Made by :meth:`mcomp.Snapshot.array`. Its parts are views, as those of a :class:`GridArray` with
    ``views=True``. It cannot be written to."""

    def __init__(self, snapshot: Snapshot, address: int, shape: int | Sequence[int], dtype: Any) -> None:  # pylint: disable=super-init-not-called
        self.snapshot = snapshot
        self.views = True
        self.lay_out(snapshot, address, shape, dtype)

    def _do(self, moves: Moves, write: bool) -> None:
        if write:
            raise ValueError("assignment destination is read-only: it lies in a snapshot")
        for places in moves:
            for address, view in places:
                self.snapshot.readinto(address, view)

    def memory(self) -> np.ndarray[Any, Any]:
        """Only the bytes of a grid lie in memory."""
        raise TypeError("a snapshot has no memory: use read()")
