# SPDX-License-Identifier: Apache-2.0
"""A TCP forwarder that stands in for a tunnel, a published port or a load balancer."""

from __future__ import annotations

import contextlib
import socket
import threading


class Forwarder:
    """Forwards each connection to the next of the `targets`, which are ports of 127.0.0.1 and may be replaced."""

    def __init__(self, *targets: int, host: str = "127.0.0.1", port: int = 0) -> None:
        self.targets = targets
        self._listener = socket.create_server((host, port))
        self.port = self._listener.getsockname()[1]
        self.address = f"{host}:{self.port}"
        self._sockets: list[socket.socket] = []
        self._threads = [threading.Thread(target=self._accept)]
        self._threads[0].start()

    def close(self) -> None:
        """Stops listening, and cuts all connections. May be called twice."""
        _shut_down(self._listener)
        self._threads[0].join()
        _shut_down(*self._sockets)
        for thread in self._threads:
            thread.join()
        for one in [self._listener, *self._sockets]:
            one.close()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                client, server = self._listener.accept()[0], socket.socket()
                self._sockets += [client, server]
                if server.connect_ex(("127.0.0.1", self.targets[len(self._sockets) // 2 % len(self.targets)])):
                    _shut_down(client)
                    continue
                for pair in ((client, server), (server, client)):
                    self._threads.append(threading.Thread(target=_copy, args=pair))
                    self._threads[-1].start()


def _shut_down(*sockets: socket.socket) -> None:
    for one in sockets:
        with contextlib.suppress(OSError):  # already closed
            one.shutdown(socket.SHUT_RDWR)


def _copy(source: socket.socket, target: socket.socket) -> None:
    with contextlib.suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(1 << 16):
            target.sendall(data)
    _shut_down(target)
