# SPDX-License-Identifier: Apache-2.0
"""Stores hold the elements of arrays, and transfer those that a layout selects.

Their methods are coroutines, so that each algorithm is written once. Those of a blocking store never suspend.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from typing import Any, TypeVar

import numpy as np

from .._base.wire import MULTI_RANGES_MAX
from .._data import epochs
from .._data.calls import Call, result, run_plan
from .._data.driver import Steps
from .._txn.plan import COMPARE, READ, Item, Plan
from ..errors import TimedOut
from .scatter import RUN_BYTES_MAX, RUNS_MIN, Scatter
from .strided import Array, Buffers, Runs, Strided

T = TypeVar("T")


class Store:
    """Where an array and all its views have their elements. The base class is read-only."""

    grid: Any = None  # None in a snapshot
    region: Any = None
    is_async = False
    is_writable = False
    is_shared = False  # true if any pickler may store a reference to it
    takes_end = False  # true if it overlaps the space of the region directory
    request_bytes = 0  # the most that one atomic request transfers

    @property
    def identity(self) -> Any:
        """A value that is equal for stores with the same address space."""
        raise NotImplementedError

    async def read(self, layout: Strided, out: Array) -> None:
        """Reads the elements into an array of the same shape."""
        raise NotImplementedError


class FileStore(Store):
    """A local snapshot file."""

    def __init__(self, snapshot: Any) -> None:
        self.snapshot = snapshot

    @property
    def identity(self) -> Any:
        return self.snapshot

    async def read(self, layout: Strided, out: Array) -> None:
        for buffers in layout.reading(out):
            for address, view in sorted(buffers, key=lambda buffer: buffer[0]):  # unpacks each chunk only once
                self.snapshot.readinto(address, view)


class GridStore(Store):
    """The bytes of one array in a blocking grid."""

    is_writable = True

    def __init__(self, grid: Any, region: Any, opened: Strided) -> None:
        """`opened` is the C-order layout of the entire array. `region` is None if it was opened by address."""
        self.grid, self.region, self.opened = grid, region, opened
        self.request_bytes = grid.config.max_message
        guard = grid._options.end
        self.takes_end = region is None and guard is not None and guard.overlaps(opened.address, opened.nbytes)
        # The size of the largest row that a transaction can update.
        sizes = (math.prod(opened.shape[axis:]) * opened.itemsize for axis in range(1, opened.ndim + 1))
        self.row_bytes = next((size for size in sizes if 0 < size <= self.request_bytes // 2), opened.itemsize)

    @property
    def identity(self) -> Any:
        return self.grid.config.grid

    async def run(self, steps: Steps[T]) -> T:
        """Runs the calls within the grid's timeout."""
        return self.grid._steps_within(steps, None)  # type: ignore[no-any-return]

    async def read(self, layout: Strided, out: Array) -> None:
        for buffers in layout.reading(out):
            scatter = self._scatter(layout, buffers, False)
            await self._read_buffers(buffers, scatter)
            for start, end in self._find_cut_rows(buffers, scatter):
                await self._read_at_once(buffers, start, end)

    async def write(self, layout: Strided, data: Array) -> None:
        """Writes an array of the layout's shape and type."""
        dtype = layout.dtype
        names = dtype.names
        if names and dtype != self.opened.dtype and sum(dtype[name].itemsize for name in names) < dtype.itemsize:
            for name in names:  # the gaps hold other fields
                await self.write(layout.select_field(name), data[name])
            return
        for buffers in layout.writing(data):
            await self.run(self.transfer(layout, buffers, True))

    def transfer(self, layout: Strided, buffers: Buffers, write: bool) -> Steps[None]:
        """Reads or writes one batch of the layout's buffers."""
        return self._transfer(buffers, write, self._scatter(layout, buffers, write))

    def commit(self, items: Sequence[Item], value: Callable[[Any], Any] = result) -> Steps[Any]:
        """Commits a transaction, and returns value() of its operation."""

        def build_call() -> Call[Any]:
            return run_plan(Plan(self.grid.config, items), value)

        if self.region is None:
            return (yield build_call())
        extents = [(item.address, item.length) for item in items if item.kind != COMPARE]
        return (yield from epochs.execute(self.region, extents, build_call))

    def reaches_directory(self, layout: Strided) -> bool:
        """Returns true if an element is in the space of the region directory."""
        if not self.takes_end or not layout.size:
            return False
        guard, (start, end) = self.grid._options.end, layout.extent()
        return guard.overlaps(start, end - start) and any(
            ((addresses < guard.config.size) & (addresses + length > guard.begin)).any()
            for addresses, length in layout.in_address_order().runs()
        )

    async def guard_directory(self, reaches: bool, data: Array) -> None:
        """Checks a write to a store with `takes_end`. `reaches` is reaches_directory() of the entire destination."""
        pending = self.grid._write_end(reaches, np.ascontiguousarray(data).reshape(-1).view("u1").data)
        if self.is_async:
            await pending

    def _scatter(self, layout: Strided, buffers: Buffers, write: bool) -> Scatter | None:
        if len(buffers) >= RUNS_MIN and isinstance(buffers, Runs) and buffers.length <= RUN_BYTES_MAX:
            return Scatter(self.grid.config, buffers, write, is_slice=layout.offsets is None)
        return None

    def _transfer(self, buffers: Buffers, write: bool, scatter: Scatter | None) -> Steps[None]:
        if self.region is not None:
            yield from epochs.transfer(self.region, buffers, write, scatter)
        else:
            yield scatter.call() if scatter else epochs.transfer_call(self.grid.config, buffers, write, {})

    async def _read_buffers(self, buffers: Buffers, scatter: Scatter | None) -> None:
        """Reads the buffers. The timeout starts again as long as each unfinished node has delivered something."""
        while True:
            try:
                await self.run(self._transfer(buffers, False, scatter))
                return
            except TimedOut as error:
                missing = sorted({*error.not_done, *error.unknown})
                if not missing or not self._find_nodes(missing) <= self._find_nodes(error.done):
                    raise
                buffers, scatter = epochs.clip_buffers(buffers, missing), None

    def _find_nodes(self, ranges: Sequence[tuple[int, int]]) -> set[int]:
        return {node for extent in ranges for node, _, _ in self.grid.config.by_node(*extent)}

    def _list_cuts(self, buffers: Buffers, scatter: Scatter | None) -> list[int]:
        """Returns the addresses at which one request for the buffers may end and another begin."""
        config = self.grid.config
        if scatter is not None:
            cuts = [node * config.segment_size for node, _ in scatter.groups]
            cuts += [(node + 1) * config.segment_size for node, _ in scatter.groups]
            return cuts if scatter.runs.length % self.row_bytes == 0 else cuts + scatter.list_request_starts()
        address, view = buffers[0]
        if len(buffers) == 1 and len(view) <= min(
            self.request_bytes, config.segment_size - address % config.segment_size
        ):
            return []
        cuts, total = [], 0
        for address, view in buffers:
            total += len(view)
            for _, start, length in config.by_node(address, len(view)):
                cuts += range(start + self.request_bytes, start + length, self.request_bytes)
                if len(buffers) > 1 or start > address:
                    cuts.append(start - start % config.segment_size)
        if len(buffers) > 1 and (total > self.request_bytes or len(buffers) > MULTI_RANGES_MAX):
            cuts += [address for address, _ in buffers]
        return cuts

    def _find_cut_rows(self, buffers: Buffers, scatter: Scatter | None) -> set[tuple[int, int]]:
        """Returns the start and end of what the buffers cover of each row that took several requests."""
        base, size = self.opened.address, self.row_bytes
        cuts = {cut for cut in self._list_cuts(buffers, scatter) if (cut - base) % size}
        rows: set[tuple[int, int]] = set()
        if cuts:
            starts, ends = _list_bounds(buffers)
            for cut in cuts:
                row = cut - (cut - base) % size
                inside = (starts < row + size) & (ends > row)
                if inside.any() and (start := int(starts[inside].min())) < cut < (end := int(ends[inside].max())):
                    rows.add((max(start, row), min(end, row + size)))
        return rows

    async def _read_at_once(self, buffers: Buffers, start: int, end: int) -> None:
        """Reads a range in a transaction, and copies it to the buffers that overlap it."""
        (data,) = await self.run(self.commit([Item(READ, start, end - start)], lambda op: result(op).reads()))
        starts, ends = _list_bounds(buffers)
        for number in np.flatnonzero((starts < end) & (ends > start)).tolist():
            address, view = buffers[number]
            low, high = max(start, address), min(end, address + len(view))
            view[low - address : high - address] = data[low - start : high - start]


class AsyncGridStore(GridStore):
    """The bytes of one array in an asyncio grid."""

    is_async = True

    async def run(self, steps: Steps[T]) -> T:
        return await self.grid._steps_within(steps, None)  # type: ignore[no-any-return]


def _list_bounds(buffers: Buffers) -> tuple[Array, Array]:
    """Returns the address of each buffer, and the address after it."""
    if isinstance(buffers, Runs):
        return buffers.addresses, buffers.addresses + buffers.length
    bounds = np.array([(address, address + len(view)) for address, view in buffers], np.int64)
    return bounds[:, 0], bounds[:, 1]
