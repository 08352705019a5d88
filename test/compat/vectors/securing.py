# SPDX-License-Identifier: Apache-2.0
"""The player's side of TLS: nodes of a secured grid, as docs/protocol.md describes them."""
from __future__ import annotations

import socket
import ssl
import threading
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from lib.certificates import Authority, Certificate


def server_context(shown: Certificate, trusted: str) -> ssl.SSLContext:
    """Of a node that shows this certificate, and lets in clients of this authority."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.num_tickets = 0
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_verify_locations(trusted)
    context.load_cert_chain(shown.cert, shown.key)
    return context


class Nodes:
    """The nodes of one authority. Contexts are made when they are first needed, and serve any number of plays, side by side."""

    def __init__(self, authority: Authority) -> None:
        self.ca = authority.ca
        self._authority = authority
        self._contexts: dict[int, ssl.SSLContext] = {}
        self._lock = threading.Lock()

    def prepare(self, count: int) -> None:
        """Make the certificates of so many."""
        with self._lock:
            for node in range(len(self._contexts), count):
                self._contexts[node] = server_context(self._authority.node(node), self.ca)

    def accept(self, node: int, sock: socket.socket) -> ssl.SSLSocket:
        """Shake hands. Raises OSError."""
        return self._contexts[node].wrap_socket(sock, server_side=True)


def say_end(sock: socket.socket) -> None:
    """Tell the other side that no more comes, and do not wait for what it says. Nothing to do without TLS."""
    if isinstance(sock, ssl.SSLSocket):
        sock.setblocking(False)
        try:
            sock.unwrap()
        except OSError:
            pass  # nothing has come from there, or it is gone
        sock.setblocking(True)
