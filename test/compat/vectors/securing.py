# SPDX-License-Identifier: Apache-2.0
"""TLS for the vector player: simulates the nodes of a secured grid as docs/reference/protocol.md describes them."""

from __future__ import annotations

import socket
import ssl
import threading
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from lib.certificates import Authority, Certificate


def server_context(presented: Certificate, trusted: str) -> ssl.SSLContext:
    """Return the context of a node that presents this certificate and accepts clients of this CA."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.num_tickets = 0
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_verify_locations(trusted)
    context.load_cert_chain(presented.cert, presented.key)
    return context


class Nodes:
    """The simulated nodes of one CA. Their TLS contexts are created on first use and can be shared by concurrent test
    cases."""

    def __init__(self, authority: Authority) -> None:
        self.ca = authority.ca
        self._authority = authority
        self._contexts: dict[int, ssl.SSLContext] = {}
        self._lock = threading.Lock()

    def prepare(self, count: int) -> None:
        """Issue certificates for the given number of nodes."""
        with self._lock:
            for node in range(len(self._contexts), count):
                self._contexts[node] = server_context(self._authority.node(node), self.ca)

    def accept(self, node: int, sock: socket.socket) -> ssl.SSLSocket:
        """Perform the TLS handshake. Raises OSError on failure."""
        return self._contexts[node].wrap_socket(sock, server_side=True)


def say_end(sock: socket.socket) -> None:
    """Send close_notify without waiting for the peer's reply. Does nothing without TLS."""
    if isinstance(sock, ssl.SSLSocket):
        sock.setblocking(False)
        try:
            sock.unwrap()
        except OSError:
            pass  # the peer has not replied, or has closed the connection
        sock.setblocking(True)
