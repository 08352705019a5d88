# SPDX-License-Identifier: Apache-2.0
"""Read-only arrays in a snapshot file that the nodes keep."""

from __future__ import annotations

from collections.abc import Callable, Generator
from typing import Any, TypeVar

from .._base.units import DefaultTimeout, Duration
from .._conn.window import Windows
from .._snapshots import exchange
from .._snapshots.contents import find_array
from .._snapshots.files import SnapshotRef
from .._snapshots.remote import RemoteSnapshot
from .base import ArrayBase
from .store import Store
from .strided import Array, Strided
from .variants import AsyncGridArray, SnapshotArray

ArrayT = TypeVar("ArrayT", bound="_RemoteArray")
CALLS_MAX = 4  # of an asyncio grid at once. Each has its own connection, and a node serves 8 for all clients together


class _RemoteStore(Store):
    """A snapshot file that a blocking grid reads from the nodes."""

    def __init__(self, snapshot: RemoteSnapshot) -> None:
        self.snapshot = snapshot

    @property
    def identity(self) -> Any:
        return self.snapshot

    async def _receive(self, layout: Strided, out: Array, on_progress: Callable[[], None] = lambda: None) -> None:
        with self.snapshot.grid._options.hook_scope("snapshot_array"):
            for buffers in layout.reading(out):
                await self.snapshot.read_buffers(buffers, on_progress)

    async def read(self, layout: Strided, out: Array) -> None:
        exchange.run_blocking(self._receive(layout, out))


class _AsyncRemoteStore(_RemoteStore):
    """A snapshot file that an asyncio grid reads from the nodes."""

    is_async = True

    async def read(self, layout: Strided, out: Array) -> None:
        windows: Windows = self.snapshot.grid._get_windows()
        window = windows.get("snapshot reads", CALLS_MAX)

        def restart_timeouts() -> None:  # a long read must not time out the reads that wait for it
            window.succeeded_at = windows.clock()

        seconds = DefaultTimeout(self.snapshot.timeout * len(self.snapshot.nodes))  # a read ahead may try each copy
        await windows.run(window, seconds, lambda _: self._receive(layout, out, restart_timeouts))


class _RemoteArray(ArrayBase):
    _store_type = _RemoteStore

    def __init__(self, snapshot: RemoteSnapshot, address: int, shape: Any, dtype: Any) -> None:
        self._open(Strided.place(snapshot, address, shape, dtype), self._store_type(snapshot))

    @classmethod
    async def open(cls: type[ArrayT], grid: Any, file: SnapshotRef, name: str, timeout: Duration | None) -> ArrayT:
        snapshot = await RemoteSnapshot.open(grid, file, grid._options.resolve_timeout(timeout))
        return cls(snapshot, *await find_array(snapshot.header, snapshot.read, name))


class RemoteSnapshotArray(_RemoteArray, SnapshotArray):
    """The result of :meth:`mcomp.Grid.snapshot_array`."""


class AsyncSnapshotArray(_RemoteArray, AsyncGridArray):
    """The result of :meth:`mcomp.aio.Grid.snapshot_array`."""

    _store_type = _AsyncRemoteStore

    @classmethod
    async def open_in_window(
        cls, grid: Any, file: SnapshotRef, name: str, timeout: Duration | None
    ) -> AsyncSnapshotArray:
        """As open(), but waits while too many others are being opened."""
        windows: Windows = grid._get_windows()
        window, seconds = windows.get("snapshot opens", CALLS_MAX), grid._options.resolve_timeout(timeout)
        return await windows.run(window, DefaultTimeout(seconds), lambda _: cls.open(grid, file, name, timeout))

    def __getitem__(self, key: Any) -> Any:
        found = super().__getitem__(key)
        if isinstance(found, AsyncGridArray):
            found.__class__ = _AsyncSnapshotSlice
        return found


class _AsyncSnapshotSlice(AsyncSnapshotArray):
    """The result of ``a[key]``. Awaiting it reads it."""

    def __await__(self) -> Generator[Any, None, Any]:
        return self.read().__await__()
