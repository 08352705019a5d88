# SPDX-License-Identifier: Apache-2.0
"""The memory of a node on this machine, mapped so that it can only be read. docs/segment.md has its format, and the rules for readers in other processes."""
from __future__ import annotations

import fcntl
import mmap
import os
import struct
import sys
from typing import TYPE_CHECKING

from ..errors import FailedPrecondition

assert sys.platform == "linux"  # mypy reads on only there

if TYPE_CHECKING:
    from .._client.grid import Grid

MAGIC, VERSION, READY = 0x474553504D4F434D, 2, 0x59444552
HEADER = struct.Struct("<QIIQ")  # magic, version, bytes of the header, id of the memory
SECTIONS, SECTION, SECTIONS_MAX, DATA = 128, struct.Struct("<IIQQQ"), 10, 5  # kind, -, offset, bytes, bytes of an element
READY_AT, READING_AT = 1028, 1408
READING = struct.Struct("<QQ")  # allowed, needs
HEADER_BYTES = 4096
LOCK = struct.Struct("hhqqi4x")  # struct flock


def _has_server(file: int) -> bool:
    """Not a copy of the memory: a server on this machine holds the lock on its first byte."""
    found = fcntl.fcntl(file, fcntl.F_OFD_GETLK, LOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, 0, 1, 0))
    return bool(LOCK.unpack(found)[0] != fcntl.F_UNLCK)


def _find_data(file: int, wanted: tuple[int, int]) -> int | None:
    """Where the bytes begin. None: this is not the memory that the node has told of, or nobody may read it now."""
    header = os.pread(file, HEADER_BYTES, 0)
    if len(header) < HEADER_BYTES or not _has_server(file):
        return None
    magic, version, _, identity = HEADER.unpack_from(header)
    allowed, needs = READING.unpack_from(header, READING_AT)
    (ready,) = struct.unpack_from("<I", header, READY_AT)
    if (magic, version, ready, needs, identity) != (MAGIC, VERSION, READY, 0, wanted[0]):
        return None
    if allowed % 2 == 0 or allowed < wanted[1]:  # it grows with each restore, which does not close the connection
        return None
    for number in range(SECTIONS_MAX):
        kind, _, offset, _, _ = SECTION.unpack_from(header, SECTIONS + number * SECTION.size)
        if kind == DATA:
            return int(offset)
    return None


def map_node(grid: Grid, node: int) -> tuple[mmap.mmap, int]:
    """The mapping, and where in it the node's bytes begin."""
    if 0 <= node < grid.config.nodes and grid.config.second_addresses[node] is not None:
        raise FailedPrecondition(f"the memory of node {node} cannot be read from here: its bytes have two copies, and this one may be out of date")
    grid.status(node)  # on a connection that works, so what the node has told is true now
    wanted = grid._options.hellos[node]
    path = f"/dev/shm/mcomp.{grid.config.grid}.{node}"
    why = "the node does not allow it: mcomp.cfg must give you read = \"all\", and must not have oplog.reads"
    if wanted[1]:
        try:
            file = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        except OSError as error:
            why = f"{path}: {error.strerror}"
        else:
            try:
                at = _find_data(file, wanted)
                trusted = grid.config.ca is None or os.fstat(file).st_uid in (0, os.geteuid())  # else anybody could put bytes of his own there
                if at is not None and trusted:
                    return mmap.mmap(file, at + grid.config.segment_size, mmap.MAP_SHARED, mmap.PROT_READ), at
            finally:
                os.close(file)
            why = f"{path} is not the memory of that node"
    raise FailedPrecondition(f"the memory of node {node} cannot be read from here: {why}")
