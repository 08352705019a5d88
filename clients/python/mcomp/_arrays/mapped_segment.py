# SPDX-License-Identifier: Apache-2.0
"""Maps the segment of a node on this machine read-only. docs/internals/segment.md describes its format and the rules
for direct readers."""

from __future__ import annotations

import fcntl
import mmap
import os
import struct
import sys
from typing import TYPE_CHECKING

from ..errors import FailedPrecondition

assert sys.platform == "linux"  # makes mypy skip the rest on other platforms

if TYPE_CHECKING:
    from .._conn.endpoints import NodeHello
    from .._client.grid import Grid

MAGIC, VERSION, READY = 0x474553504D4F434D, 2, 0x59444552
HEADER = struct.Struct("<QIIQ")  # magic, version, header size, segment id
# each section entry has kind, padding, offset, size and element size
SECTIONS, SECTION, SECTIONS_MAX, DATA = 128, struct.Struct("<IIQQQ"), 10, 5
READY_AT, READING_AT = 1028, 1408
READING = struct.Struct("<QQ")  # the header fields `allowed` and `needs`
HEADER_BYTES = 4096
LOCK = struct.Struct("hhqqi4x")  # struct flock


def _has_server(file: int) -> bool:
    """Returns true if a server holds the lock on the file's first byte, which shows that the file is not a stale
    copy."""
    found = fcntl.fcntl(file, fcntl.F_OFD_GETLK, LOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, 0, 1, 0))
    return bool(LOCK.unpack(found)[0] != fcntl.F_UNLCK)


def _find_data(file: int, expected: NodeHello) -> int | None:
    """Returns the offset of the data section. Returns None if this is not the segment that the node reported, or direct
    reads are off."""
    header = os.pread(file, HEADER_BYTES, 0)
    if len(header) < HEADER_BYTES or not _has_server(file):
        return None
    magic, version, _, identity = HEADER.unpack_from(header)
    allowed, needs = READING.unpack_from(header, READING_AT)
    (ready,) = struct.unpack_from("<I", header, READY_AT)
    if (magic, version, ready, needs, identity) != (MAGIC, VERSION, READY, 0, expected.segment_id):
        return None
    # `allowed` increases with each restore, even if the connection stays open
    if allowed % 2 == 0 or allowed < expected.local_reads:
        return None
    for number in range(SECTIONS_MAX):
        kind, _, offset, _, _ = SECTION.unpack_from(header, SECTIONS + number * SECTION.size)
        if kind == DATA:
            return int(offset)
    return None


def map_node(grid: Grid, node: int) -> tuple[mmap.mmap, int]:
    """Returns a read-only mapping of the node's segment, and the offset of the data in it. Raises
    FailedPrecondition."""
    if node in grid.config._listed and grid.config._listed[node].second_address is not None:
        raise FailedPrecondition(
            f"the memory of node {node} cannot be read from here: its bytes have two copies, and this one may be out of date"
        )
    grid.status(node)  # ensures a live connection, so that the cached Hello is current
    expected = grid._options.hellos[node]
    path = f"/dev/shm/mcomp.{grid.config.grid}.{node}"
    reason = 'the node does not allow it: mcomp.cfg must give you read = "all", and must not have oplog.reads'
    if expected.local_reads:
        try:
            file = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        except OSError as error:
            reason = f"{path}: {error.strerror}"
        else:
            try:
                at = _find_data(file, expected)
                # on a secured grid, trust only certain owners: any other user could have planted the file
                trusted = grid.config.ca is None or os.fstat(file).st_uid in (0, os.geteuid())
                if at is not None and trusted:
                    return mmap.mmap(file, at + grid.config.segment_size, mmap.MAP_SHARED, mmap.PROT_READ), at
            finally:
                os.close(file)
            reason = f"{path} is not the memory of that node"
    raise FailedPrecondition(f"the memory of node {node} cannot be read from here: {reason}")
