# SPDX-License-Identifier: Apache-2.0
"""Calls the C library through ctypes."""
from __future__ import annotations

import ctypes
import os
from typing import Any

from lib.grid import Grid
from lib.waiting import PATIENCE_S

LIBRARY = os.path.join(os.environ.get("MCOMP_BUILD", "build/release"), "src/client/libmcomp.so")
PATIENT_MS = PATIENCE_S * 1000
OK, INVALID_ARGUMENT, DEADLINE_EXCEEDED, OUT_OF_RANGE, UNAVAILABLE = 0, 3, 4, 11, 14
WORD = 8


class Options(ctypes.Structure):
    """struct mcomp_options"""

    _fields_ = (("client_name", ctypes.c_char_p), ("timeout_ms", ctypes.c_uint32), ("connect_timeout_ms", ctypes.c_uint32), ("max_sessions", ctypes.c_uint32),
                ("same_memory", ctypes.c_uint16), ("remote_only", ctypes.c_uint16))


class Range(ctypes.Structure):
    """struct mcomp_range"""

    _fields_ = (("kind", ctypes.c_int), ("address", ctypes.c_uint64), ("length", ctypes.c_size_t), ("buffer", ctypes.c_void_p))
READ, WRITE = 1, 2  # enum mcomp_range_kind


class Client:
    """A handle of libmcomp."""

    def __init__(self, grid: Grid, **options: Any) -> None:
        self.library = ctypes.CDLL(LIBRARY)
        self.handle = ctypes.c_void_p()
        self.status = self.library.mcomp_open(ctypes.byref(self.handle), grid.config.encode(), ctypes.byref(Options(**options)), None)

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.library.mcomp_close(self.handle)

    def read(self, address: int, length: int = WORD, timeout_ms: int = PATIENT_MS) -> bytes | int:
        """The bytes, or the status of the failure."""
        buffer = ctypes.create_string_buffer(length)
        status = self.library.mcomp_read(self.handle, ctypes.c_uint64(address), buffer, ctypes.c_size_t(length), timeout_ms, None)
        return buffer.raw if status == OK else int(status)

    def read_many(self, places: list[tuple[int, int]], timeout_ms: int = PATIENT_MS, write: bytes = b"") -> list[bytes] | int:
        """The bytes at these addresses and of these lengths, or the status of the failure. write: to the first of them in the same call."""
        buffers = [ctypes.create_string_buffer(length) for _, length in places]
        ranges = [Range(READ, address, length, ctypes.addressof(buffer)) for (address, length), buffer in zip(places, buffers)]
        if write:
            ranges.append(Range(WRITE, places[0][0], len(write), ctypes.cast(write, ctypes.c_void_p)))
        status = self.library.mcomp_multi(self.handle, (Range * len(ranges))(*ranges), ctypes.c_size_t(len(ranges)), timeout_ms, None)
        return [buffer.raw for buffer in buffers] if status == OK else int(status)

    def write(self, address: int, data: bytes) -> int:
        """Its status."""
        return int(self.library.mcomp_write(self.handle, ctypes.c_uint64(address), data, ctypes.c_size_t(len(data)), PATIENT_MS, None))

    def uses_unix(self, node: int = 0) -> bool:
        """Does it ask that node through a Unix socket?"""
        return bool(self.library.mcomp_node_uses_unix(self.handle, node))

    def is_local(self, node: int = 0) -> bool:
        """Does it read that node's memory itself?"""
        return bool(self.library.mcomp_node_is_local(self.handle, node))
