# SPDX-License-Identifier: Apache-2.0
"""Calls the C library through ctypes."""

from __future__ import annotations

import ctypes
import os
from typing import Any

from lib.grid import Grid
from lib.waiting import PATIENCE_S

LIBRARY = os.path.join(os.environ.get("MCOMP_BUILD", "build/release"), "src/client/libmcomp.so")
LONG_TIMEOUT_MS = PATIENCE_S * 1000
OK, INVALID_ARGUMENT, DEADLINE_EXCEEDED, OUT_OF_RANGE, UNAVAILABLE = 0, 3, 4, 11, 14
WORD = 8
READ, WRITE = 1, 2  # enum mcomp_range_kind


class Options(ctypes.Structure):
    """struct mcomp_options"""

    _fields_ = (
        ("client_name", ctypes.c_char_p),
        ("timeout_ms", ctypes.c_uint32),
        ("connect_timeout_ms", ctypes.c_uint32),
        ("max_sessions", ctypes.c_uint32),
        ("same_memory", ctypes.c_uint16),
        ("remote_only", ctypes.c_uint16),
    )


class Range(ctypes.Structure):
    """struct mcomp_range"""

    _fields_ = (
        ("kind", ctypes.c_int),
        ("address", ctypes.c_uint64),
        ("length", ctypes.c_size_t),
        ("buffer", ctypes.c_void_p),
    )


class Client:
    """A libmcomp client handle."""

    def __init__(self, grid: Grid, **options: Any) -> None:
        self.library = ctypes.CDLL(LIBRARY)
        self.handle = ctypes.c_void_p()
        self.status = self.library.mcomp_open(
            ctypes.byref(self.handle), grid.config.encode(), ctypes.byref(Options(**options)), None
        )

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.library.mcomp_close(self.handle)

    def read(self, address: int, length: int = WORD, timeout_ms: int = LONG_TIMEOUT_MS) -> bytes | int:
        """Returns the bytes, or the status code on failure."""
        buffer = ctypes.create_string_buffer(length)
        status = self.library.mcomp_read(
            self.handle, ctypes.c_uint64(address), buffer, ctypes.c_size_t(length), timeout_ms, None
        )
        return buffer.raw if status == OK else int(status)

    def read_many(
        self, extents: list[tuple[int, int]], timeout_ms: int = LONG_TIMEOUT_MS, write: bytes = b""
    ) -> list[bytes] | int:
        """Reads (address, length) ranges in one call, and returns their bytes, or the status code on failure. If
        `write` is given, the same call writes it to the first range."""
        buffers = [ctypes.create_string_buffer(length) for _, length in extents]
        ranges = [
            Range(READ, address, length, ctypes.addressof(buffer))
            for (address, length), buffer in zip(extents, buffers)
        ]
        if write:
            ranges.append(Range(WRITE, extents[0][0], len(write), ctypes.cast(write, ctypes.c_void_p)))
        status = self.library.mcomp_multi(
            self.handle, (Range * len(ranges))(*ranges), ctypes.c_size_t(len(ranges)), timeout_ms, None
        )
        return [buffer.raw for buffer in buffers] if status == OK else int(status)

    def write(self, address: int, data: bytes) -> int:
        """Writes the bytes and returns the status code."""
        return int(
            self.library.mcomp_write(
                self.handle, ctypes.c_uint64(address), data, ctypes.c_size_t(len(data)), LONG_TIMEOUT_MS, None
            )
        )

    def uses_unix(self, node: int = 0) -> bool:
        """Returns true if requests to the node go through a Unix socket."""
        return bool(self.library.mcomp_node_uses_unix(self.handle, node))

    def is_local(self, node: int = 0) -> bool:
        """Returns true if the client reads the node's memory directly."""
        return bool(self.library.mcomp_node_is_local(self.handle, node))
