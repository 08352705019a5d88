# SPDX-License-Identifier: Apache-2.0
"""Writes a snapshot file from the chunks that nodes send. See docs/reference/snapshot-format.md."""

from __future__ import annotations

import errno
import os
import struct
from typing import Any

from .._base import wire
from ..errors import DataLoss
from ..snapshot import BLOCK_CHUNKS_MAX, HEADER_BYTES, TRAILER, TRAILER_BYTES, Record, checksums

BEGIN, END = b"MCSNAP1\n", b"MCSEND1\n"


def _open_private(path: str, flags: int) -> int:
    """An opener for open() that creates the file readable only by its owner."""
    return os.open(path, flags, 0o600)


def sync_directory(path: str) -> None:
    """Syncs a directory, so that a file renamed in it survives a power failure."""
    try:
        directory = os.open(path, os.O_RDONLY)
    except PermissionError:  # the directory is writable but not readable
        return
    try:
        os.fsync(directory)
    except OSError as error:
        if error.errno != errno.EINVAL:  # EINVAL: the file system cannot sync directories
            raise
    finally:
        os.close(directory)


class SnapshotWriter:
    """Writes to a temporary file, which commit() renames. Chunks must arrive in address order."""

    def __init__(self, path: str, header: Any) -> None:
        self.path, self.header = path, header  # a Header message without padding
        self.temp_path = f"{path}.{os.getpid()}.tmp"
        self.crc32c = checksums()
        self.blocks: list[tuple[int, int, int, int]] = []  # index entry of each finished block
        self.open: dict[int, Any] = {}  # each node's unfinished index block
        self.chunks = self.pages = 0
        self.committed = False
        self.file = open(self.temp_path, "wb", opener=_open_private)  # pylint: disable=consider-using-with
        self.file.write(bytes(HEADER_BYTES))

    def put(self, chunks: Any) -> None:
        """Appends chunks, in the form in which the node's file stores them."""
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
                self._finish_block(node)

    def _finish_block(self, node: int) -> None:
        record = self.open.pop(node)
        block, data = record.index_block, wire.frame(record)
        self.blocks.append((block.address[0], block.address[-1], self.file.tell(), self.crc32c(data)))
        self.file.write(data)

    def commit(self) -> None:
        """Writes the index, trailer and header, then syncs and renames the file. Call it after the last chunk."""
        if self.pages != self.header.pages_stored:
            raise DataLoss(f"{self.pages} pages came, and the file has {self.header.pages_stored}")
        for node in sorted(self.open):
            self._finish_block(node)
        first, last, offsets, sums = zip(*sorted(self.blocks)) if self.blocks else ((), (), (), ())
        record = Record()
        record.index.first_address.extend(first)
        record.index.last_address.extend(last)
        record.index.offset.extend(offsets)
        record.index.crc32c.extend(sums)
        record.index.chunks = self.chunks
        index, index_at, begin = wire.frame(record), self.file.tell(), self._encode_header()
        trailer = TRAILER.pack(
            END,
            1,
            self.crc32c(begin),
            index_at,
            len(index),
            self.crc32c(index),
            self.header.nodes,
            index_at + len(index) + TRAILER_BYTES,
            self.header.segment_size,
            0,
            0,
        )
        self.file.write(index + trailer[:-4] + struct.pack("<I", self.crc32c(trailer[:-4])))
        self.file.seek(0)
        self.file.write(begin)
        self.file.flush()
        os.fsync(self.file.fileno())
        self.file.close()
        os.replace(self.temp_path, self.path)
        self.committed = True
        sync_directory(os.path.dirname(self.path) or ".")

    def _encode_header(self) -> bytes:
        """Returns the first 4096 bytes of the file: the magic and the padded header."""
        record = Record(header=self.header)
        record.header.format_version = 1
        space = HEADER_BYTES - len(BEGIN)
        record.header.padding = bytes(space - len(wire.frame(record)) - 16)
        while len(wire.frame(record)) < space:
            record.header.padding += b"\0"
        return BEGIN + wire.frame(record)

    def discard(self) -> None:
        """Deletes the temporary file, unless it was committed."""
        if not self.committed:
            self.file.close()
            os.unlink(self.temp_path)
