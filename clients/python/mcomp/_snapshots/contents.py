# SPDX-License-Identifier: Apache-2.0
"""Decodes a snapshot's chunks and finds its arrays, whether it is a local file or on a node. Does no I/O."""

from __future__ import annotations

import struct
from collections.abc import Awaitable, Callable
from typing import Any

from .._data import record_types
from .._data.regions import ENTRY_BYTES, HEADER, Directory
from ..errors import NotFound

PAGE_BYTES, WINDOW_BYTES = 4096, 262144
COMPRESSION_NONE, COMPRESSION_ZSTD = 1, 2


class DamagedChunk(Exception):
    """A chunk is invalid. The text completes a sentence about it, such as "is damaged"."""


def _decompress(chunk: Any, length: int, crc32c: Callable[..., int]) -> bytes:
    from compression import zstd  # late, since Python can be built without it

    if chunk.compression != COMPRESSION_ZSTD or crc32c(chunk.data) != chunk.data_crc32c:
        raise DamagedChunk("is damaged")
    decompressor = zstd.ZstdDecompressor()
    try:
        data = decompressor.decompress(chunk.data, length + 1)  # the limit protects from a forged frame
        if decompressor.eof:
            return data
    except zstd.ZstdError:
        pass
    raise DamagedChunk("cannot be unpacked")


def expand_chunk(chunk: Any, length: int, crc32c: Callable[..., int]) -> bytes:
    """Verifies a Chunk message, and returns all `length` bytes of its window. Raises DamagedChunk."""
    pages = [page for page in range(WINDOW_BYTES // PAGE_BYTES) if chunk.pages >> page & 1]
    if not pages or pages[-1] >= length // PAGE_BYTES:
        raise DamagedChunk("is damaged")
    stored_bytes = PAGE_BYTES * len(pages)
    data: bytes = chunk.data if chunk.compression == COMPRESSION_NONE else _decompress(chunk, stored_bytes, crc32c)
    if (
        len(data) != stored_bytes
        or crc32c(data, crc32c(struct.pack("<2Q", chunk.address, chunk.pages))) != chunk.crc32c
    ):
        raise DamagedChunk("is damaged")
    if stored_bytes == length:
        return data
    window = bytearray(length)
    for number, page in enumerate(pages):
        window[page * PAGE_BYTES : (page + 1) * PAGE_BYTES] = data[number * PAGE_BYTES : (number + 1) * PAGE_BYTES]
    return bytes(window)


async def find_array(header: Any, read: Callable[[int, int], Awaitable[bytes]], name: str) -> tuple[int, Any, Any]:
    """Returns the address, shape and type of a region's array. A region without a type counts as bytes. `read` takes an
    address and a length in the snapshot that has this header. Raises NotFound."""
    size = header.segment_size * (header.initial_nodes or header.nodes)  # the region directory ends there
    directory = Directory(size, header.segment_size, await read(size - PAGE_BYTES, HEADER.size))
    directory.decode(await read(directory.address_of(directory.used - 1), directory.used * ENTRY_BYTES))
    if not isinstance(name, str):
        raise TypeError(
            f"the name of a region is a str, not {type(name).__name__}: for an array, use a.region.info.name"
        )
    try:
        info = directory.find(name).info
    except NotFound as error:
        raise NotFound(f"in this snapshot, {error}") from None
    fields = record_types.find_fields(directory.regions(), info.name)
    if fields is not None:
        info = record_types.with_fields(info, await read(fields.address, fields.length))
    return info.address, info.shape if info.dtype else info.length, record_types.element_type(info)
