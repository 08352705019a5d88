# SPDX-License-Identifier: Apache-2.0
"""What Linux has, and macOS or Windows lack."""
from __future__ import annotations

import errno
import os
import select
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterable
from typing import Any, BinaryIO

POLLIN: int = getattr(select, "POLLIN", 1)
POLLOUT: int = getattr(select, "POLLOUT", 4)
CONNECTING_CODES = {0, errno.EINPROGRESS, errno.EWOULDBLOCK}  #: results of connect_ex() at which the attempt goes on


class _Select:
    """The part of select.poll() that sessions use."""

    def __init__(self) -> None:
        self._wanted: dict[int, int] = {}

    def register(self, sock: socket.socket, events: int) -> None:
        self._wanted[sock.fileno()] = events

    def unregister(self, sock: socket.socket) -> None:
        del self._wanted[sock.fileno()]

    def poll(self, ms: float | None) -> list[tuple[int, int]]:
        seconds = None if ms is None else ms / 1000
        if not self._wanted:  # Windows refuses to wait for nothing
            threading.Event().wait(seconds)
            return []
        writers = [file for file, events in self._wanted.items() if events & POLLOUT]
        readable, writable, failed = select.select(list(self._wanted), writers, writers, seconds)  # Windows tells of a failed attempt to connect in the third
        found = dict.fromkeys(readable, POLLIN)
        for file in {*writable, *failed}:
            found[file] = found.get(file, 0) | POLLOUT
        return list(found.items())


def new_poll() -> Any:
    """A select.poll(), or what stands for it."""
    return select.poll() if hasattr(select, "poll") else _Select()


if sys.platform == "win32":
    class Socket(socket.socket):
        """Takes several buffers, though the system sends and receives one at a time."""

        def sendmsg(self, buffers: Iterable[Any], *_: Any) -> int:
            return self.send(b"".join(buffers))

        def recvmsg_into(self, buffers: Iterable[Any], *_: Any) -> tuple[int]:
            return (self.recv_into(next(iter(buffers))),)  # connections use only the number of bytes
else:
    Socket = socket.socket


_seeking = threading.Lock()


def read_at(file: BinaryIO, length: int, offset: int) -> bytes:
    """As os.pread()."""
    if sys.platform != "win32":
        return os.pread(file.fileno(), length, offset)
    with _seeking:
        file.seek(offset)
        return file.read(length)


def error_text(code: int) -> str:
    """As os.strerror(), which does not know the numbers that sockets of Windows have."""
    return getattr(socket, "errorTab", {}).get(code) or os.strerror(code)


def now_asleep() -> float:
    """Seconds by a clock that goes on while the machine sleeps: that of Linux, or of macOS. The usual one of Windows does so, too."""
    if sys.platform == "win32":
        return time.monotonic()
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


def roomy_folder() -> str | None:
    """Where a whole snapshot has room: /tmp may be memory."""
    return os.environ.get("TMPDIR") or (None if sys.platform == "win32" else "/var/tmp")


def call_after_fork(function: Callable[[], None]) -> None:
    """In each child. Without fork() there is none."""
    if sys.platform != "win32":
        os.register_at_fork(after_in_child=function)
