# SPDX-License-Identifier: Apache-2.0
"""Read-only arrays in a snapshot file that the nodes keep."""

from __future__ import annotations

from collections.abc import Generator
from typing import Any, TypeVar

from .._base.units import Duration
from .._snapshots import exchange
from .._snapshots.contents import find_array
from .._snapshots.files import SnapshotRef
from .._snapshots.remote import RemoteSnapshot
from .base import ArrayBase, check_out
from .strided import Array
from .variants import AsyncGridArray, SnapshotArray

ArrayT = TypeVar("ArrayT", bound="_RemoteArray")


class _RemoteArray(ArrayBase):
    _is_writable = False

    def __init__(self, snapshot: RemoteSnapshot, address: int, shape: Any, dtype: Any) -> None:
        self._remote, self.views = snapshot, True
        self.lay_out(snapshot, address, shape, dtype)

    @classmethod
    async def open(cls: type[ArrayT], grid: Any, file: SnapshotRef, name: str, timeout: Duration | None) -> ArrayT:
        snapshot = await RemoteSnapshot.open(grid, file, grid._options.resolve_timeout(timeout))
        return cls(snapshot, *await find_array(snapshot.header, snapshot.read, name))

    async def _fetch(self, out: Array | None = None) -> Array:
        found = check_out(self.shape, self.dtype, out)
        with self._remote.grid._options.hook_scope("snapshot_array"):
            for buffers in self.reading(found):
                await self._remote.read_buffers(buffers)
        return found


class RemoteSnapshotArray(_RemoteArray, SnapshotArray):
    """The result of :meth:`mcomp.Grid.snapshot_array`."""

    async def _fetch(self, out: Array | None = None) -> Array:
        return exchange.run_blocking(super()._fetch(out))


class AsyncSnapshotArray(_RemoteArray, AsyncGridArray):
    """The result of :meth:`mcomp.aio.Grid.snapshot_array`."""

    def __getitem__(self, key: Any) -> Any:
        found = super().__getitem__(key)
        if isinstance(found, AsyncGridArray):
            found.__class__ = _AsyncSnapshotSlice
        return found


class _AsyncSnapshotSlice(AsyncSnapshotArray):
    """The result of ``a[key]``. Awaiting it reads it."""

    def __await__(self) -> Generator[Any, None, Any]:
        return self.read().__await__()
