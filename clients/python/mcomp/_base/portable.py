# SPDX-License-Identifier: Apache-2.0
"""Fallbacks for Linux features that macOS or Windows lack."""

from __future__ import annotations

import errno
import os
import select
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any, BinaryIO

from .threads import for_this_thread, unpatched

POLLIN: int = getattr(select, "POLLIN", 1)
POLLOUT: int = getattr(select, "POLLOUT", 4)
CONNECTING_CODES = {0, errno.EINPROGRESS, errno.EWOULDBLOCK}  #: results of connect_ex() that do not mean failure


class _Select:
    """Emulates the subset of select.poll() that sessions use, with select.select()."""

    def __init__(self) -> None:
        self._events: dict[int, int] = {}

    def register(self, sock: socket.socket, events: int) -> None:
        self._events[sock.fileno()] = events

    def unregister(self, sock: socket.socket) -> None:
        del self._events[sock.fileno()]

    def poll(self, ms: float | None) -> list[tuple[int, int]]:
        seconds = None if ms is None else ms / 1000
        if not self._events:  # on Windows, select() fails if all sets are empty
            threading.Event().wait(seconds)
            return []
        writers = [file for file, events in self._events.items() if events & POLLOUT]
        # Windows reports a failed connect in the third set
        readable, writable, failed = select.select(list(self._events), writers, writers, seconds)
        ready = dict.fromkeys(readable, POLLIN)
        for file in {*writable, *failed}:
            ready[file] = ready.get(file, 0) | POLLOUT
        return list(ready.items())


def new_poll(is_native: bool = False) -> Any:
    """Returns a select.poll() object, or an emulation where there is none. Set `is_native` if only a thread from
    start_thread() will wait on it."""
    if not hasattr(select, "poll"):
        return _Select()
    return (unpatched if is_native else for_this_thread)("select", "poll")()


if sys.platform == "win32":

    class Socket(socket.socket):
        """Emulates scatter/gather I/O, which Python's sockets lack on Windows."""

        def sendmsg(self, buffers: Iterable[Any], *_: Any) -> int:
            return self.send(b"".join(buffers))

        def recvmsg_into(self, buffers: Iterable[Any], *_: Any) -> tuple[int]:
            return (self.recv_into(next(iter(buffers))),)  # callers use only the byte count
elif TYPE_CHECKING:
    Socket = socket.socket
else:
    Socket = unpatched("socket", "socket")  # connections never block, and may move between threads


_seek_lock = threading.Lock()


def read_at(file: BinaryIO, length: int, offset: int) -> bytes:
    """Portable os.pread()."""
    if sys.platform != "win32":
        return os.pread(file.fileno(), length, offset)
    with _seek_lock:
        file.seek(offset)
        return file.read(length)


def error_text(code: int) -> str:
    """Like os.strerror(), but also knows the Windows socket error codes."""
    return getattr(socket, "errorTab", {}).get(code) or os.strerror(code)


_BOOT_CLOCK: int = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", 0))


def boot_time() -> float:
    """Returns seconds from a monotonic clock that keeps counting while the machine is suspended."""
    if sys.platform == "win32":
        return time.monotonic()
    return time.clock_gettime(_BOOT_CLOCK)


def large_temp_directory() -> str | None:
    """Returns a temporary directory with space for a snapshot, or None for the default. Avoids /tmp, which may be in
    memory."""
    return os.environ.get("TMPDIR") or (None if sys.platform == "win32" else "/var/tmp")


def call_after_fork(function: Callable[[], None]) -> None:
    """Registers a function to run in the child after each fork(). Does nothing on Windows."""
    if sys.platform != "win32":
        os.register_at_fork(after_in_child=function)
