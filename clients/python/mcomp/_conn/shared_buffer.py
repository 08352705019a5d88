# SPDX-License-Identifier: Apache-2.0
"""The buffer through which a connection on a Unix socket passes the data of long writes."""

from __future__ import annotations

import mmap
import os
import socket
import sys
from collections.abc import Container

from .local_memory import load_c_library, map_over

BUFFER_BYTES = 4 << 20
WRITE_BYTES_MIN = 32 << 10  # the socket is as fast for less
# Portable builds of Python, such as those of uv and conda, lack these constants and os.memfd_create().
MFD_CLOEXEC, MFD_ALLOW_SEALING, F_ADD_SEALS, F_SEAL_SHRINK = 1, 2, 1033, 2


def _create_file() -> int:
    file: int = load_c_library().memfd_create(b"mcomp", MFD_CLOEXEC | MFD_ALLOW_SEALING)
    if file < 0:
        raise OSError("cannot create a file in memory")
    return file


class SharedBuffer:
    """A part is in use until its request is answered. The buffer ends with its connection, because the node may still
    read it afterwards."""

    def __init__(self, view: memoryview) -> None:
        self.view = view
        self.parts: list[tuple[int, int, int]] = []  # start, end, and the id of the request

    @staticmethod
    def send(sock: socket.socket, hello: memoryview) -> tuple[SharedBuffer | None, int]:
        """Sends a Hello with a new buffer. Returns that and the number of bytes sent, or None and 0."""
        if sys.platform != "linux":
            return None, 0
        import fcntl  # Windows lacks it

        try:
            with open(_create_file(), "rb", 0) as file:
                os.ftruncate(file.fileno(), BUFFER_BYTES)
                fcntl.fcntl(file, F_ADD_SEALS, F_SEAL_SHRINK)
                view = memoryview(mmap.mmap(-1, BUFFER_BYTES, mmap.MAP_PRIVATE, mmap.PROT_READ | mmap.PROT_WRITE))
                map_over(view, file.fileno(), 0)  # mmap.mmap() would keep a descriptor open
                return SharedBuffer(view), socket.send_fds(sock, [hello], [file.fileno()])
        except OSError:
            return None, 0

    def put(self, number: int, data: memoryview, unanswered: Container[int]) -> int | None:
        """Copies the data of the request with this id. Returns its offset, or None if there is no space."""
        self.parts, offset = sorted(part for part in self.parts if part[2] in unanswered), 0
        for start, end, _ in self.parts:
            if start - offset >= len(data):
                break
            offset = end
        if offset + len(data) > BUFFER_BYTES:
            return None
        self.parts.append((offset, offset + len(data), number))
        self.view[offset : offset + len(data)] = data
        return offset
