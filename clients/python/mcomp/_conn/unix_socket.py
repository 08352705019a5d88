# SPDX-License-Identifier: Apache-2.0
"""The Unix sockets of servers on this machine, which take less processor time than TCP."""
from __future__ import annotations

import os
import socket
import sys
from typing import Any

from .._base.portable import Socket

BUFFER_BYTES = 256 << 10  # for long writes, if the system permits: by default less goes at once. TCP adapts by itself


def is_wanted() -> bool:
    """Whether they are to be used."""
    wanted = os.environ.get("MCOMP_UNIX")
    return sys.platform == "linux" and (wanted == "yes" or (wanted != "no" and os.environ.get("MCOMP_LOCAL") != "no"))


def connect(tcp: socket.socket, hello: Any) -> Socket | None:
    """To the Unix socket that a server told of over TCP, in this answer to Hello. None: it is not on this machine, or of no use."""
    if sys.platform != "linux" or tcp.getsockname()[1] != hello.client_port or not is_wanted():  # another port: a proxy, which is not to be bypassed
        return None
    near = Socket(socket.AF_UNIX, socket.SOCK_STREAM)
    near.setblocking(False)
    try:
        near.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, BUFFER_BYTES)
        near.connect(f"\0mcomp.{hello.unix_socket:016x}")
        if _is_silent(tcp):  # else the server may have ended, and anybody may have taken the name of its socket
            return near
    except OSError:
        pass
    near.close()
    return None


def _is_silent(tcp: socket.socket) -> bool:
    try:
        tcp.recv(1, socket.MSG_PEEK)
    except BlockingIOError:
        return True
    return False
