# SPDX-License-Identifier: Apache-2.0
"""Reads parts of a snapshot file that the nodes keep, without fetching the rest."""

from __future__ import annotations

import collections
import datetime
import itertools
import os
from collections.abc import Callable, Iterable
from typing import Any

from ..errors import DataLoss, Error, InvalidArgument, ProtocolError
from ..snapshot import SnapshotHeader, checksums
from .contents import WINDOW_BYTES, DamagedChunk, expand_chunk
from .exchange import DaemonConnection
from .files import SnapshotFile, SnapshotRef, asyncio_timeout, find_copies, parse_header, resolve_file, resolve_paths

RANGES_MAX = 32  # of one PullFile request
#: For each window's address, the buffers to fill from it, each with its offset in the window. Ordered by address.
Targets = collections.OrderedDict[int, list[tuple[int, memoryview]]]


def _fill_buffers(targets: Targets, window: int, data: bytes) -> None:
    """Fills a window's buffers from its bytes, and removes it from `targets`."""
    source = memoryview(data)
    for offset, view in targets.pop(window):
        view[:] = source[offset : offset + len(view)]


class RemoteSnapshot:
    """A snapshot file on the nodes. Each read has its own connection, so threads and processes can share this."""

    def __init__(self, grid: Any, name: str, header: SnapshotHeader, nodes: list[int], timeout: float) -> None:
        self.grid, self.name, self.header, self.timeout = grid, name, header, timeout
        self.nodes = nodes  # those that have the file, in the order in which they are tried
        self._address_limit = header.segment_size * header.nodes
        #: The address and bytes of the last window, which a loop over rows needs again. Replaced whole, for threads.
        self._cached: tuple[int, bytes] | None = None

    def __getstate__(self) -> dict[str, Any]:
        return {**vars(self), "_cached": None}

    @classmethod
    async def open(cls, grid: Any, file: SnapshotRef, timeout: float) -> RemoteSnapshot:
        """Finds the nodes that have the file. Raises NotFound."""
        if isinstance(file, datetime.datetime):
            raise InvalidArgument(
                "a point in time has no file that could be read in parts: "
                "call fetch_snapshot(), and open the result with mcomp.Snapshot"
            )
        if isinstance(file, os.PathLike) or (isinstance(file, str) and os.path.basename(file) != file):
            raise InvalidArgument(
                f"{os.fspath(file)!r} is not the name of a snapshot: open a local file with mcomp.Snapshot"
            )
        if not isinstance(file, (str, SnapshotFile)):
            raise TypeError(f"a snapshot is a label, a name or an item of snapshots(), not {type(file).__name__}")
        if isinstance(file, str) and (file == "newest" or file.startswith("@")):
            raise InvalidArgument(f"only commands take {file!r}: pass a label, or a file that snapshots() lists")
        name, _ = resolve_paths(await resolve_file(grid._options, file, timeout), "", grid.config.grid)
        nodes, header = await find_copies(grid._options, name, asyncio_timeout(timeout))
        return cls(grid, name, parse_header(header), nodes, timeout)

    async def read(self, address: int, length: int) -> bytes:
        buffer = bytearray(length)
        await self.read_buffers([(address, memoryview(buffer))])
        return bytes(buffer)

    async def read_buffers(
        self, buffers: Iterable[tuple[int, memoryview]], on_progress: Callable[[], None] = lambda: None
    ) -> None:
        """Fills each buffer from its address. If a node fails or its copy is damaged, continues with the next one."""
        targets, nodes, cached = self._split_by_window(buffers), self.nodes, self._cached
        if cached and cached[0] in targets:
            _fill_buffers(targets, *cached)
        if not targets:
            return
        for tried, node in enumerate(nodes, 1):
            try:
                async with DaemonConnection(self.grid._options, node) as conn:
                    while targets:
                        await self._pull(conn, targets)
                        on_progress()
                return
            except Error:
                if tried == len(nodes):
                    raise
                self.nodes = nodes[tried:] + nodes[:tried]

    def _split_by_window(self, buffers: Iterable[tuple[int, memoryview]]) -> Targets:
        segment_size, found = self.header.segment_size, collections.defaultdict(list)
        for address, view in buffers:
            while view:
                offset = address % segment_size % WINDOW_BYTES
                length = min(len(view), self._get_window_bytes(address - offset) - offset)
                found[address - offset].append((offset, view[:length]))
                address, view = address + length, view[length:]
        return collections.OrderedDict(sorted(found.items(), key=lambda item: item[0]))

    def _get_window_bytes(self, window: int) -> int:
        """A node's last window may be short."""
        return min(WINDOW_BYTES, self.header.segment_size - window % self.header.segment_size)

    async def _pull(self, conn: DaemonConnection, targets: Targets) -> None:
        """Makes one request for the first windows, and removes those from `targets` whose buffers it has filled."""
        windows = list(itertools.islice(targets, RANGES_MAX))
        part = await conn.pull_file(
            asyncio_timeout(self.timeout),
            self.name,
            address=windows[0],
            range_start=windows,
            range_end=[window + 1 for window in windows],
        )
        if part.next_offset <= windows[0] and not part.complete:
            raise ProtocolError(f"node {conn.node} sent other parts of {self.name} than were requested", node=conn.node)
        chunks = {chunk.address: chunk for chunk in part.chunk}
        for window in windows:
            if window >= part.next_offset and not part.complete:
                break
            data = self._expand(conn.node, window, chunks.get(window))
            _fill_buffers(targets, window, data)
            self._cached = window, data

    def _expand(self, node: int, window: int, chunk: Any) -> bytes:
        """Returns the bytes of a window. One without a chunk has only zeros."""
        length = self._get_window_bytes(window)
        try:
            return bytes(length) if chunk is None else expand_chunk(chunk, length, checksums())
        except DamagedChunk as error:
            text = f"{self.name} on node {node}: the chunk of address {window:#x} {error}"
            raise DataLoss(text, part="chunk", node=node) from None
