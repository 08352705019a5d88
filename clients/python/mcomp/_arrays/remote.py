# SPDX-License-Identifier: Apache-2.0
"""Read-only arrays in a snapshot file that the nodes keep."""

from __future__ import annotations

from collections.abc import Generator
from typing import Any, Callable, TypeVar

from .._base.units import DefaultTimeout, Duration
from .._conn.window import Windows
from .._snapshots import exchange
from .._snapshots.contents import find_array
from .._snapshots.files import SnapshotRef
from .._snapshots.remote import RemoteSnapshot
from .base import ArrayBase, check_out
from .strided import Array
from .variants import AsyncGridArray, SnapshotArray

ArrayT = TypeVar("ArrayT", bound="_RemoteArray")
CALLS_MAX = 4  # of an asyncio grid at once. Each has its own connection, and a node serves 8 for all clients together


class _RemoteArray(ArrayBase):
    _is_writable = False

    def __init__(self, snapshot: RemoteSnapshot, address: int, shape: Any, dtype: Any) -> None:
        self._remote, self.views = snapshot, True
        self.lay_out(snapshot, address, shape, dtype)

    @classmethod
    async def open(cls: type[ArrayT], grid: Any, file: SnapshotRef, name: str, timeout: Duration | None) -> ArrayT:
        snapshot = await RemoteSnapshot.open(grid, file, grid._options.resolve_timeout(timeout))
        return cls(snapshot, *await find_array(snapshot.header, snapshot.read, name))

    async def _read_remote(self, out: Array | None, on_progress: Callable[[], None] = lambda: None) -> Array:
        found = check_out(self.shape, self.dtype, out)
        with self._remote.grid._options.hook_scope("snapshot_array"):
            for buffers in self.reading(found):
                await self._remote.read_buffers(buffers, on_progress)
        return found


class RemoteSnapshotArray(_RemoteArray, SnapshotArray):
    """The result of :meth:`mcomp.Grid.snapshot_array`."""

    async def _fetch(self, out: Array | None = None) -> Array:
        return exchange.run_blocking(self._read_remote(out))


class AsyncSnapshotArray(_RemoteArray, AsyncGridArray):
    """The result of :meth:`mcomp.aio.Grid.snapshot_array`."""

    @classmethod
    async def open_in_window(
        cls, grid: Any, file: SnapshotRef, name: str, timeout: Duration | None
    ) -> AsyncSnapshotArray:
        """As open(), but waits while too many others are being opened."""
        windows: Windows = grid._get_windows()
        window, seconds = windows.get("snapshot opens", CALLS_MAX), grid._options.resolve_timeout(timeout)
        return await windows.run(window, DefaultTimeout(seconds), lambda _: cls.open(grid, file, name, timeout))

    async def _fetch(self, out: Array | None = None) -> Array:
        windows: Windows = self._remote.grid._get_windows()
        window = windows.get("snapshot reads", CALLS_MAX)

        def restart_timeouts() -> None:  # a long read must not time out the reads that wait for it
            window.succeeded_at = windows.clock()

        seconds = DefaultTimeout(self._remote.timeout * len(self._remote.nodes))  # a read ahead may try each copy
        return await windows.run(window, seconds, lambda _: self._read_remote(out, restart_timeouts))

    def __getitem__(self, key: Any) -> Any:
        found = super().__getitem__(key)
        if isinstance(found, AsyncGridArray):
            found.__class__ = _AsyncSnapshotSlice
        return found


class _AsyncSnapshotSlice(AsyncSnapshotArray):
    """The result of ``a[key]``. Awaiting it reads it."""

    def __await__(self) -> Generator[Any, None, Any]:
        return self.read().__await__()
