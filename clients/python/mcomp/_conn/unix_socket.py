# SPDX-License-Identifier: Apache-2.0
"""Switches a connection to the Unix socket of a server on the same machine, which uses less CPU than TCP."""

from __future__ import annotations

import os
import socket
import sys
from typing import Any

from .._base.portable import Socket

BUFFER_BYTES = 256 << 10  # send buffer size for long writes; unlike TCP's, the default is small and does not grow


def is_enabled() -> bool:
    """Returns true if the platform and the environment allow Unix sockets."""
    setting = os.environ.get("MCOMP_UNIX")
    return sys.platform == "linux" and (setting == "yes" or (setting != "no" and os.environ.get("MCOMP_LOCAL") != "no"))


def connect(tcp: socket.socket, hello: Any) -> Socket | None:
    """Connects to the Unix socket named in `hello`, the Hello response received on `tcp`. Returns None if the socket is
    not on this machine or must not be used."""
    # a different port means a proxy, which must not be bypassed
    if sys.platform != "linux" or tcp.getsockname()[1] != hello.client_port or not is_enabled():
        return None
    sock = Socket(socket.AF_UNIX, socket.SOCK_STREAM)
    sock.setblocking(False)
    try:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, BUFFER_BYTES)
        sock.connect(f"\0mcomp.{hello.unix_socket:016x}")
        if _is_open_and_idle(tcp):  # if the server has exited, another process may have bound its socket name
            return sock
    except OSError:
        pass
    sock.close()
    return None


def _is_open_and_idle(tcp: socket.socket) -> bool:
    try:
        tcp.recv(1, socket.MSG_PEEK)
    except BlockingIOError:
        return True
    return False
