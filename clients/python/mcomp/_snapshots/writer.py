# SPDX-License-Identifier: Apache-2.0
"""Writes a snapshot file from chunks that a node has, as docs/snapshot-format.md describes it."""
from __future__ import annotations

import errno
import os
import struct
from typing import Any

from .._base import wire
from ..errors import DataLoss
from ..snapshot import BLOCK_CHUNKS_MAX, HEADER_BYTES, TRAILER, TRAILER_BYTES, Record, checksums

BEGIN, END = b"MCSNAP1\n", b"MCSEND1\n"


def _private(path: str, flags: int) -> int:
    """Other local users cannot read the file."""
    return os.open(path, flags, 0o600)


def sync_folder(path: str) -> None:
    """Without this, a file that was just given its name may be gone after a power cut."""
    try:
        folder = os.open(path, os.O_RDONLY)
    except PermissionError:  # files may be put there, but the folder cannot be read
        return
    try:
        os.fsync(folder)
    except OSError as error:
        if error.errno != errno.EINVAL:  # the file system cannot
            raise
    finally:
        os.close(folder)


class SnapshotWriter:
    """The file gets its name with the last byte. Chunks come in the order of their addresses."""

    def __init__(self, path: str, header: Any) -> None:
        self.path, self.header = path, header  # message Header, without padding
        self.unfinished = f"{path}.{os.getpid()}.tmp"
        self.crc32c = checksums()
        self.blocks: list[tuple[int, int, int, int]] = []  # what the index has of each
        self.open: dict[int, Any] = {}  # of each node the block that is not full
        self.chunks = self.pages = 0
        self.committed = False
        self.file = open(self.unfinished, "wb", opener=_private)  # pylint: disable=consider-using-with
        self.file.write(bytes(HEADER_BYTES))

    def put(self, chunks: Any) -> None:
        """As they stand in the file that the node has."""
        for chunk in chunks:
            node = chunk.address // self.header.segment_size
            record = self.open.setdefault(node, Record())
            block = record.index_block
            block.node = node
            block.address.append(chunk.address)
            block.offset.append(self.file.tell())
            block.crc32c.append(chunk.crc32c)
            self.file.write(wire.frame(Record(chunk=chunk)))
            self.chunks += 1
            self.pages += bin(chunk.pages).count("1")
            if len(block.address) == BLOCK_CHUNKS_MAX:
                self._end_block(node)

    def _end_block(self, node: int) -> None:
        record = self.open.pop(node)
        block, data = record.index_block, wire.frame(record)
        self.blocks.append((block.address[0], block.address[-1], self.file.tell(), self.crc32c(data)))
        self.file.write(data)

    def commit(self) -> None:
        """All chunks have come."""
        if self.pages != self.header.pages_stored:
            raise DataLoss(f"{self.pages} pages came, and the file has {self.header.pages_stored}")
        for node in sorted(self.open):
            self._end_block(node)
        first, last, offsets, sums = zip(*sorted(self.blocks)) if self.blocks else ((), (), (), ())
        record = Record()
        record.index.first_address.extend(first)
        record.index.last_address.extend(last)
        record.index.offset.extend(offsets)
        record.index.crc32c.extend(sums)
        record.index.chunks = self.chunks
        index, index_at, begin = wire.frame(record), self.file.tell(), self._begin()
        trailer = TRAILER.pack(END, 1, self.crc32c(begin), index_at, len(index), self.crc32c(index), self.header.nodes, index_at + len(index) + TRAILER_BYTES,
                               self.header.segment_size, 0, 0)
        self.file.write(index + trailer[:-4] + struct.pack("<I", self.crc32c(trailer[:-4])))
        self.file.seek(0)
        self.file.write(begin)
        self.file.flush()
        os.fsync(self.file.fileno())
        self.file.close()
        os.replace(self.unfinished, self.path)
        self.committed = True
        sync_folder(os.path.dirname(self.path) or ".")

    def _begin(self) -> bytes:
        """The first 4096 bytes: padding makes the header fill them."""
        record = Record(header=self.header)
        record.header.format_version = 1
        room = HEADER_BYTES - len(BEGIN)
        record.header.padding = bytes(room - len(wire.frame(record)) - 16)
        while len(wire.frame(record)) < room:
            record.header.padding += b"\0"
        return BEGIN + wire.frame(record)

    def discard(self) -> None:
        """Leave nothing behind, unless it was committed."""
        if not self.committed:
            self.file.close()
            os.unlink(self.unfinished)
