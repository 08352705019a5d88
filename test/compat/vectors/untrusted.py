#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Serves misconfigured TLS grids. A client must detect and explain each problem.

usage: untrusted.py

prints one line of JSON: a list of cases, each with
  name         what is wrong
  config       a mcomp.cfg
  environment  variables that name the client's files
  contains     words that the error must contain, ignoring case
In each case, reading address 0 must fail with UNAUTHENTICATED without a retry. Some cases fail earlier, when the grid
is opened.
Runs until the end of standard input.
"""

from __future__ import annotations

import json
import pathlib
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator

sys.dont_write_bytecode = True
sys.path.append(str(pathlib.Path(__file__).resolve().parents[2]))

from lib.certificates import Authority, Certificate  # noqa: E402
from securing import server_context  # noqa: E402

GRID = "vectors"
NO_FRAME = bytes.fromhex("0810041a04") + b"what"  # the reply of a node without TLS to a malformed frame
REFUSED = b"the grid lets in only who has a certificate"
NO_NAME = bytes((4 + len(REFUSED), 0x10, 17, 0x1A, len(REFUSED))) + REFUSED  # UNAUTHENTICATED


class Node:
    """Node 0 of a grid. `handshake` runs for each connection and raises OSError to reject the client. The node sends
    nothing but `reply`."""

    def __init__(self, handshake: Callable[[socket.socket], socket.socket], reply: bytes = b"") -> None:
        self._handshake, self._reply = handshake, reply
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port = self._listener.getsockname()[1]
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        while True:
            threading.Thread(target=self._serve, args=(self._listener.accept()[0],), daemon=True).start()

    def _serve(self, sock: socket.socket) -> None:
        try:
            sock = self._handshake(sock)
            if self._reply:
                sock.recv(1)
                sock.sendall(self._reply)
            sock.shutdown(socket.SHUT_WR)  # close() must wait until the client has read everything
            while sock.recv(65536):
                pass
        except OSError:
            pass  # the client has disconnected
        sock.close()


def tls_node(presented: Certificate, trusted: str) -> Node:
    """Return a TLS node that presents this certificate and accepts clients of this CA."""
    context = server_context(presented, trusted)

    def handshake(sock: socket.socket) -> socket.socket:
        wrapped = context.wrap_socket(sock, server_side=True, do_handshake_on_connect=False)
        try:
            wrapped.do_handshake()
        except ssl.SSLError:
            pass  # the handshake has sent an alert to the client
        return wrapped

    return Node(handshake)


class Cases:
    """Create all cases in a directory."""

    def __init__(self, folder: pathlib.Path) -> None:
        self.folder = folder
        self.ours, self.theirs = Authority(folder / "tls", GRID), Authority(folder / "foreign", GRID)
        self.valid = self.ours.admin("me")
        self.node = tls_node(self.ours.node(0), self.ours.ca)

    def case(
        self,
        name: str,
        *contains: str,
        node: Node | None = None,
        client: Certificate | None = None,
        security: str = "security { }",
        **environment: str,
    ) -> dict[str, object]:
        """Add a case. Everything that is not specified is valid."""
        path = self.folder / f"{name}.cfg"
        path.write_text(
            f'grid = {GRID}\nsegment_size = 64KiB\nnodes = 1\nnode 0 {{ address = "127.0.0.1:{(node or self.node).port}" }}\n{security}\n',
            encoding="utf-8",
        )
        files = client or self.valid
        return {
            "name": name,
            "config": str(path),
            "environment": {"MCOMP_CERT": files.cert, "MCOMP_KEY": files.key, "MCOMP_CA": "", **environment},
            "contains": contains,
        }

    def file(self, name: str, content: str) -> str:
        path = self.folder / name
        path.write_text(content, encoding="utf-8")
        return str(path)

    def credential_cases(self) -> Iterator[dict[str, object]]:
        """Cases with faulty client credentials."""
        missing = str(self.folder / "missing")
        locked, nonsense = str(self.folder / "locked.key"), self.file("nonsense", "no certificate\n")
        subprocess.run(
            ["openssl", "pkey", "-in", self.valid.key, "-aes128", "-passout", "pass:secret", "-out", locked],
            check=True,
            timeout=60,
        )
        other_type = str(self.folder / "rsa.key")
        subprocess.run(["openssl", "genrsa", "-out", other_type, "2048"], check=True, timeout=60, capture_output=True)
        yield self.case("no_certificate", missing, "mcomp cert user", MCOMP_CERT=missing)
        yield self.case("no_key", missing, "mcomp cert user", MCOMP_KEY=missing)
        yield self.case("no_authority", missing, "ca.crt", security=f'security {{ ca = "{missing}" }}')
        yield self.case("only_one_is_named", "MCOMP_CERT", "MCOMP_KEY", MCOMP_KEY="")
        yield self.case("certificate_is_none", nonsense, "PEM", MCOMP_CERT=nonsense)
        yield self.case("authority_is_none", nonsense, "PEM", MCOMP_CA=nonsense)
        der = str(self.folder / "binary.cer")
        subprocess.run(
            ["openssl", "x509", "-in", self.valid.cert, "-outform", "DER", "-out", der], check=True, timeout=60
        )
        yield self.case("certificate_in_der", der, "PEM", MCOMP_CERT=der)
        yield self.case("authority_in_der", der, "PEM", MCOMP_CA=der)
        yield self.case("key_is_none", nonsense, "PEM", MCOMP_KEY=nonsense)
        yield self.case("key_with_passphrase", locked, "passphrase", MCOMP_KEY=locked)
        yield self.case("key_of_another", "another certificate", MCOMP_KEY=self.ours.admin("other").key)
        yield self.case("key_of_another_type", "another certificate", MCOMP_KEY=other_type)
        yield self.case(
            "certificate_ended",
            "expired",
            "clock",
            "mcomp cert",
            client=self.ours.user("ended", first_day=-9, last_day=-1),
        )
        yield self.case(
            "certificate_not_begun", "not valid before", "clock", client=self.ours.user("early", first_day=2)
        )
        yield self.case(
            "certificate_of_other_grid", "elsewhere", GRID, client=self.ours.user("stranger", grid="elsewhere")
        )
        yield self.case("certificate_without_name", "mcomp cert", client=self.ours.user("nobody", names=""))

    def node_cases(self) -> Iterator[dict[str, object]]:
        """Cases in which the node's certificate is wrong or the node rejects the client."""

        def node_presenting(authority: Authority, role: str = "node/0", **defects: str | int) -> Node:
            return tls_node(authority.issue("shown", role, **defects), self.ours.ca)

        yield self.case(
            "node_ended",
            "node 0",
            "expired",
            "clock",
            "mcomp cert node 0",
            node=node_presenting(self.ours, first_day=-9, last_day=-1),
        )
        yield self.case("node_not_begun", "node 0", "not valid", "clock", node=node_presenting(self.ours, first_day=2))
        yield self.case(
            "node_of_other_authority", "authority", "ca.crt", "mcomp cert node 0", node=node_presenting(self.theirs)
        )
        yield self.case("node_of_other_grid", "elsewhere", GRID, node=node_presenting(self.ours, grid="elsewhere"))
        yield self.case("other_node", "answers there", "mcomp.cfg", node=node_presenting(self.ours, "node/1"))
        yield self.case(
            "user_as_node",
            "answers there",
            "mcomp cert node 0",
            node=node_presenting(self.ours, names=f"URI:mcomp://{GRID}/user/ana"),
        )
        yield self.case(
            "user_who_says_node",
            "certificate",
            "serverAuth",
            node=node_presenting(self.ours, "user/ana", names=f"URI:mcomp://{GRID}/node/0"),
        )
        # a single name that some libraries format the way OpenSSL formats three
        hidden = f"@hidden\n[hidden]\nDNS.1 = a, URI:mcomp://{GRID}/node/0, b"
        yield self.case(
            "node_in_another_name", "certificate", "mcomp cert", node=node_presenting(self.ours, names=hidden)
        )
        yield self.case("node_refuses_authority", "certificate", "authority", client=self.theirs.admin("me"))
        yield self.case("node_without_tls", "without TLS", "security", node=Node(lambda sock: sock, NO_FRAME))
        yield self.case("client_without_tls", REFUSED.decode(), node=Node(lambda sock: sock, NO_NAME), security="")


def main() -> None:
    with tempfile.TemporaryDirectory(prefix="mcomp-untrusted-") as folder:
        cases = Cases(pathlib.Path(folder))
        print(json.dumps([*cases.credential_cases(), *cases.node_cases()]), flush=True)
        sys.stdin.read()


if __name__ == "__main__":
    main()
