# SPDX-License-Identifier: Apache-2.0
"""A proxy between clients and a node that can inspect or rewrite each request."""

from __future__ import annotations

import socket
import threading
from collections.abc import Callable

from lib import wire
from lib.grid import Grid


class Relay:
    """A proxy for node 0 of a running grid. It rewrites mcomp.cfg, so that new clients connect to it. `change` receives
    each request body and returns the body to forward."""

    def __init__(self, grid: Grid, change: Callable[[bytes], bytes]) -> None:
        self.server, self.change = grid.port(0), change
        self.listener = socket.create_server(("127.0.0.1", 0))
        with open(grid.config, encoding="utf-8") as file:
            text = file.read()
        with open(grid.config, "w", encoding="utf-8") as file:
            file.write(text.replace(f':{self.server}"', f':{self.listener.getsockname()[1]}"'))
        self.sockets: list[socket.socket] = []
        self.threads = [threading.Thread(target=self._accept)]

    def __enter__(self) -> Relay:
        self.threads[0].start()
        return self

    def __exit__(self, *_: object) -> None:
        self.listener.shutdown(socket.SHUT_RDWR)
        self.threads[0].join()  # no new connections after this
        self.cut()
        for thread in self.threads[1:]:
            thread.join()
        for one in [self.listener, *self.sockets]:
            one.close()

    def cut(self) -> None:
        """Closes all current connections."""
        for one in list(self.sockets):
            try:
                one.shutdown(socket.SHUT_RDWR)
            except OSError:  # already closed
                pass

    def _accept(self) -> None:
        while True:
            try:
                client = self.listener.accept()[0]
            except OSError:
                return
            server = socket.create_connection(("127.0.0.1", self.server))
            self.sockets += [client, server]
            for source, to, change in ((client, server, self.change), (server, client, bytes)):
                self.threads.append(threading.Thread(target=self._copy, args=(source, to, change)))
                self.threads[-1].start()

    @staticmethod
    def _copy(source: socket.socket, to: socket.socket, change: Callable[[bytes], bytes]) -> None:
        """Forwards frames from `source` to `to`, passing each through `change`."""
        buffer = bytearray()
        try:
            while data := source.recv(1 << 16):
                buffer += data
                size, at = wire.take_varint(buffer, 0)
                while size is not None and len(buffer) - at >= size:
                    to.sendall(wire.frame(change(bytes(buffer[at : at + size]))))
                    del buffer[: at + size]
                    size, at = wire.take_varint(buffer, 0)
            to.shutdown(socket.SHUT_WR)
        except OSError:  # the peer has closed
            pass
