# SPDX-License-Identifier: Apache-2.0
"""The Transaction and Region classes of the blocking interface."""

from __future__ import annotations

from typing import TYPE_CHECKING

from .._base.units import Duration, to_seconds
from .._data import epochs, record_types
from .._data.calls import Committed, Data, Swap, view_of
from .._data.regions import RegionBase, RegionInfo
from .._structures.transaction import TransactionItems

if TYPE_CHECKING:
    from .._arrays.array import GridArray
    from .grid import Grid
    from .watch import Watch


class Transaction(TransactionItems):
    """An atomic set of compares, reads, writes and adds on any nodes. If every compare matches, all other items take
    effect at one instant; otherwise none does. It can also change dictionaries and job queues. Created by
    :meth:`Grid.transaction`. Not thread-safe. It may be committed repeatedly."""

    def __init__(self, grid: Grid, region: Region | None = None) -> None:
        super().__init__(grid.config, region)
        self._grid: Grid = grid

    def commit(self, *, attempts: int = 0, wait: Duration = 0.0, timeout: Duration | None = None) -> Committed:
        """Commit the transaction. Conflicts are retried until the timeout, or for at most ``attempts`` attempts if that
        is set.

        ``wait``: if a compare fails, the node waits up to this many seconds (at most 60, added to the usual timeout)
        until all compares match. Use it to wait for work without polling. All items must be on one node. If another
        transaction gets there first, this one keeps waiting. Raises :class:`CompareFailed` when the wait expires.

        Raises :class:`CompareFailed`, :class:`StepRefused`, :class:`Conflict`, or another :class:`Error`. Its
        ``unknown`` is empty unless the outcome is unknown.
        """
        wait = to_seconds(wait)
        if self._steps:
            return self._grid._steps_within(self._commit_steps(attempts, wait), timeout)
        if wait and timeout is None:
            timeout = self._grid._options.timeout + wait
        if self._region is not None:
            return self._grid._steps_within(
                epochs.execute(self._region, self._places, lambda: self._commit(attempts, wait)), timeout
            )
        return self._grid._run(self._commit(attempts, wait), timeout)


class Region(RegionBase):
    """A named range of the grid, returned by :meth:`mcomp.Grid.region` and :meth:`mcomp.Grid.create_region`. Access
    outside it raises :class:`OutOfRange`. After the region is dropped, or a snapshot without it is restored, calls
    raise :class:`NotFound` and change nothing, since its bytes may belong to another region. A number obtained from
    :meth:`address` has no such protection."""

    def __init__(self, grid: Grid, info: RegionInfo) -> None:
        super().__init__(info)
        self.grid = grid

    def read(self, offset: int = 0, length: int | None = None, *, timeout: Duration | None = None) -> bytes:
        """Read ``length`` bytes, by default up to the end of the region. That briefly takes twice as much memory,
        which :meth:`readinto` avoids."""
        length = self._length_or_remainder(offset, length)
        data: bytes = self.grid._steps_within(epochs.fetch(self, self.address(offset, length), length), timeout)
        return data

    def readinto(self, offset: int, buffer: Data, *, timeout: Duration | None = None) -> None:
        """Like :meth:`mcomp.Grid.readinto`, at an offset in the region."""
        view = view_of(buffer, True)
        self.grid._steps_within(epochs.transfer(self, [(self.address(offset, len(view)), view)], False), timeout)

    def write(self, offset: int, data: Data, *, timeout: Duration | None = None) -> None:
        """Like :meth:`mcomp.Grid.write`, at an offset in the region."""
        view = view_of(data)
        self.grid._steps_within(epochs.transfer(self, [(self.address(offset, len(view)), view)], True), timeout)

    def fetch_add(self, offset: int, delta: int, *, timeout: Duration | None = None) -> int:
        """Add to the 64-bit integer at the offset and return its previous value, like :meth:`mcomp.Grid.fetch_add`."""
        before: int = self.grid._steps_within(epochs.fetch_add(self, offset, delta), timeout)
        return before

    def compare_and_swap(self, offset: int, expected: int, desired: int, *, timeout: Duration | None = None) -> Swap:
        """Replace the 64-bit integer at the offset if it equals
        ``expected``, like :meth:`mcomp.Grid.compare_and_swap`."""
        swap: Swap = self.grid._steps_within(epochs.compare_and_swap(self, offset, expected, desired), timeout)
        return swap

    def transaction(self) -> Transaction:
        """Like :meth:`mcomp.Grid.transaction`, with offsets instead of addresses::

        before = region.transaction().compare(0, 100).add(0, -40).add(8, 40).commit().adds
        """
        return Transaction(self.grid, self)

    def wait(self, offset: int, expected: Data | int, *, timeout: Duration | None = None) -> None:
        """Wait until the bytes at the offset equal ``expected``; an int means a 64-bit integer. The bytes must be on
        one node. Does not slow down writers. Raises :class:`TimedOut`."""
        self.grid._steps_within(epochs.wait(self, offset, expected, timeout), timeout)

    def watch(self, offset: int = 0, length: int | None = None) -> Watch:
        """Like :meth:`mcomp.Grid.watch`. Changes carry grid addresses, not offsets. Raises :class:`NotFound` as soon as
        the region no longer exists."""
        from .watch import Watch

        length = self._length_or_remainder(offset, length)
        return Watch(self.grid, self.address(offset, length), length, self)

    def array(self, *, views: bool = True) -> GridArray:
        """Return the region as an array, like :meth:`mcomp.Grid.array` but with views by default. It has the region's
        current shape, and keeps it. An untyped region is an array of bytes."""
        from .._arrays.array import GridArray

        self.refresh()
        info = self.info
        return GridArray(
            self.grid,
            info.address,
            info.shape if info.dtype else info.length,
            record_types.element_type(info),
            views,
            self,
        )

    def refresh(self, *, timeout: Duration | None = None) -> None:
        """Reload the region's metadata, to pick up a new length. Raises :class:`NotFound` if it was dropped."""
        self._update_info(self.grid.region(self.info.name, timeout=timeout).info)
