# SPDX-License-Identifier: Apache-2.0
"""Snapshot files (.mcsnap), as docs/reference/snapshot-format.md describes them. Needs the package crc32c."""
from __future__ import annotations

import bisect
import dataclasses
import os
import struct
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Callable, NoReturn

from google.protobuf.message import DecodeError

from ._base import wire
from ._base.handle import create_nonce_state
from ._base.portable import read_at
from ._data import full_names
from ._data.calls import Data, view_of
from ._data.regions import RegionInfo, read_directory
from ._snapshots import contents
from .errors import DataLoss, NotFound, OutOfRange

if TYPE_CHECKING:
    from ._arrays.variants import SnapshotArray

Record = wire.MESSAGES["mcomp.snapshot.v1.Record"]
PAGE_BYTES, WINDOW_BYTES = contents.PAGE_BYTES, contents.WINDOW_BYTES
HEADER_BYTES, TRAILER_BYTES = 4096, 64
BLOCK_CHUNKS_MAX = 1024
COMPRESSION_NONE, COMPRESSION_ZSTD = contents.COMPRESSION_NONE, contents.COMPRESSION_ZSTD
TRAILER = struct.Struct("<8s2I2Q2I2Q2I")


@dataclasses.dataclass(frozen=True)
class SnapshotHeader:
    """What the file is; message Header of snapshot.proto explains each field."""

    format_version: int
    grid: str
    segment_size: int  #: k, bytes of each node
    nodes: int
    page_bytes: int
    chunk_bytes: int
    round: int
    cut_utc_ns: int  #: the instant that it shows; nanoseconds since 1970 UTC
    longest_pause_ns: int
    duration_ns: int
    freeze_ns: int
    cut_ns: int
    collect_ns: int
    pages_stored: int  #: pages with a byte that is not zero
    pages_preserved: int
    written_by: str
    initial_nodes: int = 0  #: the nodes without the added ones; 0 means the same as ``nodes``


def checksums() -> Callable[..., int]:
    """CRC-32C."""
    try:
        import crc32c
    except ImportError as error:
        raise ImportError("snapshot files need the package crc32c: pip install crc32c") from error
    found: Callable[..., int] = crc32c.crc32c
    return found


class Snapshot:
    """A snapshot file: the whole array as it was at one instant. Use it in a ``with`` block, or call :meth:`close`.

    Whatever is read is checked; damage raises :class:`mcomp.DataLoss`, whose ``part`` names what is damaged, and leaves the rest readable. Any number of
    threads may read at once.
    """

    def __init__(self, path: str | os.PathLike[str]) -> None:
        self._crc32c = checksums()
        self.path = os.fspath(path)
        self._file = open(path, "rb")  # pylint: disable=consider-using-with
        try:
            self._open()
        except BaseException:
            self._file.close()
            raise
        self._last_block: tuple[int, dict[int, tuple[int, int]]] = (-1, {})  # index of a block, and its chunks
        self._last_window: tuple[int, bytes] = (-1, b"")  # both are replaced as a whole: threads see the old or the new

    def __enter__(self) -> Snapshot:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickled or copied it opens the file anew, which must be there."""
        return type(self), (os.path.abspath(self.path),), create_nonce_state()

    def close(self) -> None:
        """Close the file."""
        self._file.close()

    @property
    def size(self) -> int:
        """Bytes of the array."""
        return self.header.segment_size * self.header.nodes

    _address_limit = size

    @property
    def _initial_size(self) -> int:
        """Bytes of the initial nodes. The region directory ends at this address."""
        return self.header.segment_size * (self.header.initial_nodes or self.header.nodes)

    # ---- what is read when it is opened ----

    def _damaged(self, part: str, text: str) -> NoReturn:
        raise DataLoss(f"{self.path}: {text}", part=part)

    def _need(self, sound: Any, part: str, text: str) -> None:
        if not sound:
            self._damaged(part, text)

    def _open(self) -> None:
        size = os.fstat(self._file.fileno()).st_size
        begin = self._at(0, min(size, HEADER_BYTES))
        self._need(begin.startswith(b"MCSNAP1\n"), "magic", "this is not a snapshot file")
        self._need(size >= HEADER_BYTES + TRAILER_BYTES, "trailer", "the file is incomplete")
        trailer = self._at(size - TRAILER_BYTES, TRAILER_BYTES)
        magic, version, header_crc, index_at, index_bytes, index_crc, nodes, file_bytes, segment_size, _, crc = TRAILER.unpack(trailer)
        self._need(magic == b"MCSEND1\n" and crc == self._crc32c(trailer[:-4]), "trailer", "the trailer is damaged, or the end of the file is missing")
        self._need(version == 1, "version", f"format {version} is not known, only 1")
        self._need(file_bytes == size and HEADER_BYTES <= index_at <= size and index_at + index_bytes + TRAILER_BYTES == size, "trailer",
                   "the trailer belongs to another file")
        self._index_at: int = index_at
        self._identity: int = header_crc << 32 | index_crc
        self._need(self._crc32c(begin) == header_crc, "header", "the header is damaged")
        header = self._record(begin[8:], "header", "header")
        self.header = SnapshotHeader(**{field.name: getattr(header, field.name) for field in dataclasses.fields(SnapshotHeader)})
        self._need((header.segment_size, header.nodes, header.page_bytes, header.chunk_bytes) == (segment_size, nodes, PAGE_BYTES, WINDOW_BYTES) and nodes
                   and segment_size and segment_size % PAGE_BYTES == 0, "header", "header and trailer differ")
        self._need(header.initial_nodes <= nodes, "header", "the header has more initial nodes than nodes")
        data = self._at(index_at, index_bytes)
        self._need(self._crc32c(data) == index_crc, "index", "the index is damaged")
        self._index = index = self._record(data, "index", "index")
        count = len(index.first_address)
        ends = [one for pair in zip(index.first_address, index.last_address) for one in pair]
        self._need(count == len(index.last_address) == len(index.offset) == len(index.crc32c) and ends == sorted(ends) and
                   all(HEADER_BYTES <= at < index_at for at in index.offset), "index", "the index is inconsistent")
        self._last_addresses = list(index.last_address)  # of the blocks
        self.chunks: int = index.chunks  #: stored windows of up to 256 KiB; all else is zero

    @property
    def identity(self) -> int:
        """A number that tells this file from others."""
        return self._identity

    def checksum(self, data: Data, before: int = 0) -> int:
        """CRC-32C, continued from that of the bytes before."""
        return self._crc32c(data, before)

    def _at(self, offset: int, length: int) -> bytes:
        data = read_at(self._file, length, offset)
        while len(data) < length:
            more = read_at(self._file, length - len(data), offset + len(data))
            self._need(more, "trailer", "the file has become shorter")
            data += more
        return data

    def _record(self, data: bytes, kind: str, part: str) -> Any:
        """The message of this kind in a record that fills the data."""
        try:
            begin, end = wire.peek_frame(data, 0, len(data), len(data))
            record = Record.FromString(data[begin:end])
        except (wire.Malformed, DecodeError):
            record = None
        self._need(record is not None and begin >= 0 and end == len(data) and record.WhichOneof("kind") == kind, part, f"this is no {part}")
        return getattr(record, kind)

    # ---- what is read when it is needed ----

    def _record_at(self, offset: int, longest: int, part: str) -> bytes:
        """A record as it stands in the file."""
        self._need(HEADER_BYTES <= offset < self._index_at, part, f"a {part} would stand at byte {offset}")
        data = self._at(offset, min(longest, self._index_at - offset))
        try:
            begin, end = wire.peek_frame(data, 0, len(data), len(data))
        except wire.Malformed:
            begin, end = 0, -1
        self._need(begin <= end <= len(data), part, f"the {part} at byte {offset} is damaged")
        return data[:end]

    def _block(self, number: int) -> dict[int, tuple[int, int]]:
        """The chunks of an index block: address -> (offset, checksum)."""
        known, found = self._last_block
        if known == number:
            return found
        index = self._index
        data = self._record_at(index.offset[number], 32 * BLOCK_CHUNKS_MAX, "block")
        self._need(self._crc32c(data) == index.crc32c[number], "block", f"the index block at byte {index.offset[number]} is damaged")
        block = self._record(data, "index_block", "block")
        addresses = list(block.address)
        self._need(len(addresses) == len(block.offset) == len(block.crc32c) and addresses == sorted(set(addresses)) and addresses and
                   (addresses[0], addresses[-1]) == (index.first_address[number], index.last_address[number]) and
                   all(HEADER_BYTES <= at < self._index_at for at in block.offset), "block",
                   f"the index block at byte {index.offset[number]} is inconsistent")
        found = dict(zip(addresses, zip(block.offset, block.crc32c)))
        self._last_block = number, found
        return found

    def next_window(self, address: int) -> tuple[int, int] | None:
        """The first part of the array from this address on, or around it, that is not all zero, as (address, end): up to 256 KiB. None: the rest is zero."""
        k = self.header.segment_size
        begin = address - address % k % WINDOW_BYTES
        number = bisect.bisect_left(self._last_addresses, begin)
        if number == len(self._last_addresses):
            return None
        begin = next(one for one in self._block(number) if one >= begin)
        return begin, min(begin + WINDOW_BYTES, (begin // k + 1) * k)

    def _window(self, address: int, length: int) -> bytes:
        """All bytes of the window that begins there."""
        known, data = self._last_window
        if known == address:
            return data
        number = bisect.bisect_left(self._last_addresses, address)
        place = self._block(number).get(address) if number < len(self._last_addresses) and self._index.first_address[number] <= address else None
        data = self._unpack(address, length, *place) if place else bytes(length)
        self._last_window = address, data
        return data

    def _unpack(self, address: int, length: int, offset: int, crc: int) -> bytes:
        chunk = self._record(self._record_at(offset, WINDOW_BYTES + 128, "chunk"), "chunk", "chunk")
        where = f"the chunk at byte {offset}, of address {address:#x}"
        self._need((chunk.address, chunk.crc32c) == (address, crc), "chunk", f"{where}, is not the one that the index lists")
        try:
            return contents.expand_chunk(chunk, length, self._crc32c)
        except contents.DamagedChunk as error:
            raise DataLoss(f"{self.path}: {where}, {error}", part="chunk") from None

    # ---- for the user ----

    def readinto(self, address: int, buffer: Data) -> None:
        """Fill a buffer with the bytes at the address. Raises :class:`mcomp.OutOfRange`, :class:`mcomp.DataLoss`."""
        view = view_of(buffer, True)
        if address < 0 or address + len(view) > self.size:
            raise OutOfRange(f"{len(view)} bytes at {address:#x} do not fit in the array of {self.size} bytes")
        k, done = self.header.segment_size, 0
        while done < len(view):
            node, at = divmod(address + done, k)
            begin = at // WINDOW_BYTES * WINDOW_BYTES
            window = self._window(node * k + begin, min(WINDOW_BYTES, k - begin))
            here = window[at - begin:at - begin + len(view) - done]
            view[done:done + len(here)] = here
            done += len(here)

    def read(self, address: int, length: int) -> bytes:
        """The bytes at [address, address+length). Errors as :meth:`readinto`."""
        if length < 0 or address + length > self.size:
            raise OutOfRange(f"{length} bytes at {address:#x} do not fit in the array of {self.size} bytes")
        buffer = bytearray(length)
        self.readinto(address, buffer)
        return bytes(buffer)

    def regions(self) -> list[RegionInfo]:
        """Those that there were when it was taken, in the order of their addresses."""
        try:
            return full_names.with_full_names(read_directory(self._initial_size, self.header.segment_size, self.read).regions(), self.read)
        except NotFound:
            return []

    def region(self, name: str) -> bytes:
        """All bytes of the region that had this name. Raises :class:`mcomp.NotFound`."""
        info = read_directory(self._initial_size, self.header.segment_size, self.read).find(name).info
        return self.read(info.address, info.length)

    def array(self, address: int | str, shape: int | Sequence[int] | None = None, dtype: Any = None) -> SnapshotArray:
        """The bytes from the address on as an array in C order, which cannot be written to; or, by its name, the array that a region held. What is read of it
        is read from the file. Needs numpy. Raises :class:`mcomp.OutOfRange`, :class:`mcomp.NotFound`."""
        from ._arrays.base import run_blocking
        from ._arrays.variants import SnapshotArray
        if isinstance(address, str):
            async def read(at: int, length: int) -> bytes:
                return self.read(at, length)
            address, stored_shape, stored_dtype = run_blocking(contents.find_array(self.header, read, address))
            shape, dtype = shape or stored_shape, dtype or stored_dtype
        if shape is None:
            raise TypeError("an array from an address needs a shape")
        return SnapshotArray(self, address, shape, dtype or "u1")

    def verify(self) -> None:
        """Read and check all of the file. Raises :class:`mcomp.DataLoss` at the first damage; ``mcomp snapshot verify`` tells of all, and what is lost."""
        k, chunks = self.header.segment_size, 0
        for number in range(len(self._index.offset)):
            for address, place in self._block(number).items():
                begin = address % k
                self._need(begin % WINDOW_BYTES == 0 and address < self.size, "block", f"no window begins at {address:#x}")
                self._unpack(address, min(WINDOW_BYTES, k - begin), *place)
                chunks += 1
        self._need(chunks == self.chunks, "index", f"the file has {chunks} chunks, and should have {self.chunks}")
