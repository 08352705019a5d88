#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Counts the TLS handshakes with which the client of each language follows a takeover. The programs in default_grid/
serve as clients: each prints five bytes of node 1."""

import contextlib
import itertools
import pathlib
import select
import socket
import socketserver
import ssl
import subprocess
import threading
import unittest

from languages import environment, programs
from lib import case, stalls
from lib.grid import Port, program
from lib.replicated import HOME, SECOND, ReplicatedGrid
from lib.waiting import PATIENCE_S, idle, wait_until
from lib.wire import STATUS, decode, encode, frame, take_varint

BACKLOG_S = 2.5  # longer than the default connect timeout
RESPONSES = 10  # a handshake and several redirects


class CountingServer(socketserver.ThreadingTCPServer):
    """Counts the connections that start a handshake."""

    daemon_threads = True

    def __init__(self, grid: ReplicatedGrid) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.grid, self.port, self.handshakes, self.responses = grid, self.server_address[1], 0, 0
        threading.Thread(target=self.serve_forever, args=(0.1,), daemon=True).start()

    def server_close(self) -> None:
        self.shutdown()
        super().server_close()

    def finish_request(self, request: socket.socket, client_address: object) -> None:
        with contextlib.suppress(OSError):
            if request.recv(1, socket.MSG_PEEK):
                self.handshakes += 1
                self.serve(request)

    def serve(self, client: socket.socket) -> None:
        raise NotImplementedError


class SlowProxy(CountingServer):
    """Forwards to the second process of node 1, and delays the first handshake as a backlog would."""

    def serve(self, client: socket.socket) -> None:
        idle(BACKLOG_S if self.handshakes == 1 else 0)
        with socket.create_connection(self.grid.address(1, SECOND)) as server:
            while True:
                source = select.select([client, server], [], [])[0][0]
                if not (data := source.recv(1 << 16)):
                    return
                (client if source is server else server).sendall(data)
                self.responses += source is server


class StoppingPrimary(CountingServer):
    """Accepts one Hello as node 1, and answers the next request with a shutdown notice."""

    def serve(self, client: socket.socket) -> None:
        if self.handshakes > 1:
            return
        context, files = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), self.grid.path(f"tls-{self.grid.name}/node-1")
        context.load_cert_chain(f"{files}.crt", f"{files}.key")
        context.num_tickets = 0
        with context.wrap_socket(client, server_side=True) as tls:
            data = tls.recv(4096)
            request = decode("Request", data[take_varint(data, 0)[1] :])
            hello = {name: request["hello"][name] for name in ("protocol_version", "grid", "segment_size", "nodes")}
            hello |= {"node": 1, "max_message": 4096}
            for response in (
                {"id": request["id"], "status": STATUS["OK"], "hello": hello},
                {"status": STATUS["UNAVAILABLE"]},
            ):
                tls.sendall(frame(encode("Response", response)))
                tls.recv(4096)


class Reconnect(unittest.TestCase):
    def setUp(self) -> None:
        self.commands = programs("default_grid")
        self.commands |= {"asyncio": [*self.commands["python"], "asyncio"], "c": [program("default_grid")]}

    def start_client(self, grid: ReplicatedGrid, name: str, *ports: int) -> subprocess.Popen[str]:
        """Starts a client that looks for the two processes of node 1 at these ports. It cannot reach the other nodes.
        If it could, its search for a new address of node 1 would add a handshake every few seconds."""
        text = pathlib.Path(grid.config).read_text(encoding="utf-8")
        for node, side in itertools.product(range(grid.nodes), (HOME, SECOND)):
            port = ports[side] if node == 1 else self.enterContext(contextlib.closing(Port())).number
            text = text.replace(f':{grid.address(node, side)[1]}"', f':{port}"')
        config = grid.path(f"{name}.cfg")
        pathlib.Path(config).write_text(text, encoding="utf-8")
        client = self.enterContext(
            subprocess.Popen(self.commands[name], env=environment(config), stdout=subprocess.PIPE, text=True)
        )
        self.addCleanup(client.kill)
        return client

    def check_counts(
        self, clients: list[subprocess.Popen[str]], servers: dict[str, CountingServer], **exceptions: int
    ) -> None:
        """Waits for the clients, and checks that each has made one handshake with its server."""
        for client in clients:
            self.assertEqual(client.communicate(timeout=PATIENCE_S)[0], "hello\n", client.args)
        with stalls.timing():
            self.assertEqual(
                {name: one.handshakes for name, one in servers.items()}, dict.fromkeys(servers, 1) | exceptions
            )

    def check_takeover(self, grid: ReplicatedGrid) -> None:
        """One connection outlasts a backlog, the redirects and the takeover."""
        closed = self.enterContext(contextlib.closing(Port()))
        proxies = {name: self.enterContext(SlowProxy(grid)) for name in self.commands}
        clients = [self.start_client(grid, name, closed.number, proxy.port) for name, proxy in proxies.items()]
        pairs = list(zip(clients, proxies.values()))
        wait_until(
            lambda: all(proxy.responses >= RESPONSES or one.poll() is not None for one, proxy in pairs),
            what="the redirects",
        )
        grid.wait_for_two_copies()
        grid.kill_process(1, HOME)
        self.check_counts(clients, proxies, javascript=2)  # it replaces a successful probe with a new connection

    def check_shutdown_notice(self, grid: ReplicatedGrid) -> None:
        """A client does not return to the old primary, although the new one is slow."""
        old = {name: self.enterContext(StoppingPrimary(grid)) for name in self.commands}
        clients = [
            self.start_client(grid, name, old[name].port, self.enterContext(SlowProxy(grid)).port) for name in old
        ]
        self.check_counts(clients, old)

    def test_one_handshake_per_process(self) -> None:
        def attempt(_scale: int) -> None:
            with ReplicatedGrid(tls=True) as grid:
                grid.mcomp("write", "1MiB", "--text", "hello")
                self.check_takeover(grid)
                self.check_shutdown_notice(grid)

        stalls.repeat_if_stalled(self, 0.1, attempt)


if __name__ == "__main__":
    case.main()
