# SPDX-License-Identifier: Apache-2.0
"""Transactions and regions of the blocking interface."""
from __future__ import annotations

from typing import TYPE_CHECKING

from .._data import epochs
from .._data.calls import Committed, Data, Swap, view_of
from .._data.regions import Named, RegionInfo
from .._structures.transaction import TransactionItems

if TYPE_CHECKING:
    from .._arrays.array import GridArray
    from .grid import Grid
    from .watch import Watch


class Transaction(TransactionItems):
    """Compares, reads, writes and adds on any nodes, all or nothing: if each compare finds the bytes that it expects, all the rest is done, at one
    instant; else nothing is. It may also change dictionaries and queues of jobs. Made by :meth:`Grid.transaction`. Belongs to one thread at a time; may be
    committed again and again."""

    def __init__(self, grid: Grid, region: Region | None = None) -> None:
        super().__init__(grid.config, region)
        self._grid: Grid = grid

    def commit(self, *, attempts: int = 0, wait: float = 0.0, timeout: float | None = None) -> Committed:
        """Do it. Where others are in the way it is tried again, as often as the time-out allows, or at most so many attempts.

        ``wait``: if a compare fails, let the node wait until all succeed, for up to so many seconds, at most 60, in addition to the usual time-out. So a
        program waits for work, say, without asking again and again. Needs all items on one node. If another transaction is faster, this one
        waits on. When the time is over, this raises :class:`CompareFailed`.

        Raises :class:`CompareFailed`, :class:`StepRefused`, :class:`Conflict`, or another :class:`Error`, whose ``unknown`` is empty unless the outcome is.
        """
        if self._steps:
            return self._grid._steps_within(self._commit_steps(attempts, wait), timeout)
        if wait and timeout is None:
            timeout = self._grid._options.timeout + wait
        if self._region is not None:
            return self._grid._steps_within(epochs.execute(self._region, self._places, lambda: self._commit(attempts, wait)), timeout)
        return self._grid._run(self._commit(attempts, wait), timeout)


class Region(Named):
    """A range of the grid with a name, made by :meth:`mcomp.Grid.region` and :meth:`mcomp.Grid.create_region`. What lies beyond it is refused with
    :class:`OutOfRange`. When the region was dropped, or an older snapshot was restored that does not have it, calls raise :class:`NotFound`, and change
    nothing: its bytes may belong to another region by then. An :meth:`address` is a number, which notices nothing."""

    def __init__(self, grid: Grid, info: RegionInfo) -> None:
        super().__init__(info)
        self.grid = grid

    def read(self, offset: int = 0, length: int | None = None, *, timeout: float | None = None) -> bytes:
        """So many bytes, or all that follow."""
        length = self._rest(offset, length)
        found: bytes = self.grid._steps_within(epochs.fetch(self, self.address(offset, length), length), timeout)
        return found

    def write(self, offset: int, data: Data, *, timeout: float | None = None) -> None:
        """As :meth:`mcomp.Grid.write`."""
        view = view_of(data)
        self.grid._steps_within(epochs.transfer(self, [(self.address(offset, len(view)), view)], True), timeout)

    def fetch_add(self, offset: int, delta: int, *, timeout: float | None = None) -> int:
        """Add to the 64-bit number there, and return its value before, as :meth:`mcomp.Grid.fetch_add`."""
        before: int = self.grid._steps_within(epochs.fetch_add(self, offset, delta), timeout)
        return before

    def compare_and_swap(self, offset: int, expected: int, desired: int, *, timeout: float | None = None) -> Swap:
        """Replace the 64-bit number there if it is the expected one, as :meth:`mcomp.Grid.compare_and_swap`."""
        swap: Swap = self.grid._steps_within(epochs.compare_and_swap(self, offset, expected, desired), timeout)
        return swap

    def transaction(self) -> Transaction:
        """As :meth:`mcomp.Grid.transaction`, with offsets instead of addresses::

            before = region.transaction().compare(0, 100).add(0, -40).add(8, 40).commit().adds
        """
        return Transaction(self.grid, self)

    def wait(self, offset: int, expected: Data | int, *, timeout: float | None = None) -> None:
        """Until the bytes there are these, which have to be on one node; an int stands for a 64-bit number. Raises :class:`TimedOut`. Writers are not slowed
        down."""
        self.grid._steps_within(epochs.wait(self, offset, expected, timeout), timeout)

    def watch(self, offset: int = 0, length: int | None = None) -> Watch:
        """As :meth:`mcomp.Grid.watch`. Changes have addresses of the grid. Raises :class:`NotFound` as soon as the region is gone."""
        from .watch import Watch
        length = self._rest(offset, length)
        return Watch(self.grid, self.address(offset, length), length, self)

    def array(self, *, views: bool = True) -> GridArray:
        """The array that it holds, as :meth:`mcomp.Grid.array`, with views. A region without a type is one of bytes."""
        from .._arrays.array import GridArray
        info = self.info
        return GridArray(self.grid, info.address, info.shape if info.dtype else info.length, info.dtype or "u1", views, self)

    def refresh(self, *, timeout: float | None = None) -> None:
        """Look again, and take over a new length. Raises :class:`NotFound` if it was dropped."""
        self._renew(self.grid.region(self.info.name, timeout=timeout).info)
