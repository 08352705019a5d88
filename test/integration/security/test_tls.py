#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""A grid with a security section: everything works over TLS, and unauthenticated clients get only a helpful error."""

import contextlib
import http.client
import json
import os
import re
import select
import signal
import socket
import socketserver
import ssl
import subprocess
import sys
import threading
import time
import unittest

from lib import case
from lib.certificates import Authority, Certificate
from lib.grid import Grid, Port, program
from lib.snapshots import take
from lib.waiting import PATIENCE, PATIENCE_S, wait_until
from lib.wire import STATUS, Closed, Connection, decode, encode, frame, take_varint, tls_context

PENDING_MAX = 512  # the limit of pending handshakes in src/net/daemon/tls_accept.h
RESERVED = 8  # connections reserved for administrators beyond max_connections


def mcomp(config: str, *arguments: str, certificate: Certificate | None = None, **variables: str) -> tuple[int, str]:
    """Runs mcomp with this certificate, or with only these variables. Returns its exit code and output."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("MCOMP_")}
    environment |= (certificate.environment() if certificate else {}) | variables
    done = subprocess.run(
        [program("mcomp"), "-c", config, "--timeout", PATIENCE, *arguments],
        capture_output=True,
        text=True,
        timeout=2 * PATIENCE_S,
        env=environment,
        check=False,
    )
    return done.returncode, done.stdout + done.stderr


class Secured(unittest.TestCase):
    """Three nodes with snapshot processes and metrics."""

    @classmethod
    def setUpClass(cls) -> None:
        cls.port = Port()
        cls.addClassCleanup(cls.port.close)
        cls.grid = cls.enterClassContext(Grid(nodes=3, snapd=True, tls=True, start=False))
        for node in range(3):
            cls.grid.servers[node] = cls.grid.launch(node, [f"--metrics-port={cls.port.number}"] if node == 0 else [])
        for server in cls.grid.servers.values():
            server.wait_notice("READY=1")
        cls.grid.start_snapd()
        cls.authority = cls.grid.authorities[cls.grid.name]

    def wait_for_log(self, node: int, *words: str) -> None:
        """Waits for a line with all these words in the server's log."""
        wait_until(
            lambda: any(all(word in line for word in words) for line in self.grid.servers[node].log().splitlines()),
            what=f"a line with {words}",
        )

    def test_everything_works(self) -> None:
        k = 1 << 20
        self.grid.mcomp("write", str(k - 4), "--text", "both sides")
        self.assertEqual(self.grid.mcomp("read", str(k - 4), "10").stdout, b"both sides")
        self.grid.mcomp("txn", f"add 8 1, add {2 * k + 8} 1")  # a transaction on two nodes
        long = os.urandom(3 * k - 4096)
        self.grid.mcomp("load", "-", "4096", stdin=long)
        self.assertEqual(self.grid.mcomp("save", "4096", str(len(long)), "-").stdout, long)
        self.assertEqual(take(self.grid)["status"], "OK")
        self.assertIn("3 of 3 nodes up", self.grid.mcomp("status").stdout.decode())

    def test_metrics(self) -> None:
        client = http.client.HTTPSConnection("127.0.0.1", self.port.number, timeout=PATIENCE_S, context=tls_context())
        for _ in range(2):  # the second request reuses the connection
            client.request("GET", "/metrics")
            response = client.getresponse()
            self.assertEqual(response.status, 200)
            self.assertIn("mcomp_info{", response.read().decode())
        client.close()
        client = http.client.HTTPConnection("127.0.0.1", self.port.number, timeout=PATIENCE_S)
        client.request("GET", "/metrics")
        response = client.getresponse()
        self.assertEqual(response.status, 403)
        self.assertIn("only connections with TLS", response.read().decode())

    def test_alive_endpoint_needs_no_certificate(self) -> None:
        for method, path, expected in (
            ("GET", "/alive", (200, "alive\n")),
            ("HEAD", "/alive", (200, "")),
            ("POST", "/alive", (403, None)),
            ("GET", "/alive/metrics", (403, None)),
        ):
            client = http.client.HTTPConnection("127.0.0.1", self.port.number, timeout=PATIENCE_S)
            client.request(method, path)
            response = client.getresponse()
            text = response.read().decode()
            self.assertEqual((response.status, text if response.status == 200 else None), expected, (method, path))
            client.close()

    def test_clients_without_tls(self) -> None:
        with Connection(self.grid.port(), hello=False, tls=False) as old:
            # the response has the Hello's id, so every client shows its message
            response = old.call("hello", protocol_version=1, client="old")
            self.assertEqual(response["status"], "UNAUTHENTICATED")
            self.assertIn("section security", response["message"])
            self.assertRaises(Closed, old.receive)
        self.wait_for_log(0, "op=refuse", "only connections with TLS")
        plain = self.grid.path("plain.cfg")
        with open(self.grid.config, encoding="utf-8") as file, open(plain, "w", encoding="utf-8") as out:
            out.writelines(line for line in file if "security" not in line)
        code, text = mcomp(plain, "read", "0", "1")
        self.assertNotEqual(code, 0)
        self.assertIn("mcomp cert user NAME", text)
        code, text = mcomp(plain, "snapshot", "status")
        self.assertIn("mcomp cert user NAME", text)

    def assert_refused(self, certificate: Certificate, *words: str) -> None:
        code, text = mcomp(self.grid.config, "read", "0", "1", certificate=certificate)
        self.assertNotEqual(code, 0)
        for word in words:
            self.assertIn(word, text)
        self.wait_for_log(0, "op=refuse", *words)

    def test_certificates_that_the_server_refuses(self) -> None:
        odd = Authority(self.grid.path("odd"), self.grid.name)
        stranger = odd.admin("stranger")
        self.assert_refused(
            Certificate(stranger.cert, stranger.key, self.authority.ca), "admin stranger", "not issued by the authority"
        )
        self.assert_refused(self.authority.user("nobody"), "nobody", "has no rights")

    def test_client_rejects_its_own_expired_certificate(self) -> None:
        for days, words in (
            ((-9, -2), ("expired at", "mcomp cert admin late")),
            ((2, 9), ("not valid before", "the clock")),
        ):
            certificate = self.authority.admin("late", first_day=days[0], last_day=days[1])
            code, text = mcomp(self.grid.config, "read", "0", "1", certificate=certificate)
            self.assertNotEqual(code, 0)
            for word in ("admin late", certificate.cert, *words):
                self.assertIn(word, text)
        expired = self.authority.admin("late", first_day=-9, last_day=-2)
        self.assertIn("The grid refuses this client", mcomp(self.grid.config, "status", certificate=expired)[1])

    def test_pem_files_with_a_bom_and_crlf(self) -> None:
        written = {}
        for name, path in self.authority.admin("editor").environment().items():
            with open(path, "rb") as file:
                text = file.read()
            written[name] = self.grid.path(f"windows-{name}")
            with open(written[name], "wb") as file:
                file.write(b"\xef\xbb\xbf" + text.replace(b"\n", b"\r\n"))
        code, output = mcomp(self.grid.config, "read", "0", "8", **written)
        self.assertEqual(code, 0, output)

    def test_missing_files(self) -> None:
        home = self.grid.path("home")
        os.makedirs(f"{home}/mcomp", exist_ok=True)
        code, text = mcomp(self.grid.config, "read", "0", "1", XDG_CONFIG_HOME=home)
        self.assertNotEqual(code, 0)
        self.assertIn(f"{home}/mcomp/{self.grid.name}.crt", text)
        self.assertIn("mcomp cert user NAME", text)
        code, text = mcomp(self.grid.config, "read", "0", "1", MCOMP_CERT="x.crt")
        self.assertIn("MCOMP_KEY is not", text)
        certificate = self.authority.certificate("admin-test")
        os.symlink(certificate.cert, f"{home}/mcomp/{self.grid.name}.crt")
        os.symlink(certificate.key, f"{home}/mcomp/{self.grid.name}.key")
        self.assertEqual(mcomp(self.grid.config, "read", "0", "1", XDG_CONFIG_HOME=home)[0], 0)


class Renewal(unittest.TestCase):
    def test_changed_certificates_are_loaded(self) -> None:
        """Existing connections continue, and new ones get the new certificate. An invalid one changes nothing."""
        with Grid(nodes=1, tls=True) as grid:
            authority, server = grid.authorities[grid.name], grid.servers[0]

            def serial() -> str:
                with (
                    socket.create_connection(("127.0.0.1", grid.port())) as plain,
                    tls_context().wrap_socket(plain) as wrapped,
                ):
                    return wrapped.getpeercert()["serialNumber"]

            def reload(words: str) -> None:
                before = len(server.log())
                server.kill(signal.SIGHUP)
                wait_until(lambda: words in server.log()[before:], what=words)

            with Connection(grid.port(), tls=True) as early:
                first = serial()
                node = authority.node(0)
                wait_until(lambda: serial() != first, what="the new certificate, without a signal")
                reload("op=reload")
                second = serial()
                self.assertNotIn("every user of this machine", server.log())
                os.chmod(node.key, 0o604)
                reload(f"every user of this machine can read {node.key}")
                for first_day, last_day in (-9, -2), (2, 9):
                    authority.node(0, first_day=first_day, last_day=last_day)
                    reload("stays in use")
                    self.assertEqual(serial(), second)
                os.unlink(node.key)
                reload("stays in use")
                wait_until(lambda: "previous certificate remains" in server.log(), what="the poll's warning")
                self.assertEqual(serial(), second)
                self.assertEqual(early.call("read", address=0, length=1)["status"], "OK")

    def test_sighup_switches_to_other_certificate_files(self) -> None:
        """Both daemons load the files that mcomp.cfg now names, but reject another node's certificate."""
        with Grid(nodes=2, snapd=True, tls=True) as grid:
            authority = grid.authorities[grid.name]
            with open(grid.config, encoding="utf-8") as file:
                before = file.read()

            def configure_files(name: str, words: str) -> None:
                with open(grid.config, "w", encoding="utf-8") as file:
                    file.write(before.replace("node-%n.", name))
                for daemon in (grid.servers[0], grid.snapds[0]):
                    output = len(daemon.log())
                    daemon.kill(signal.SIGHUP)
                    wait_until(lambda daemon=daemon, output=output: words in daemon.log()[output:], what=words)

            def serials() -> set[str]:
                found = set()
                for address in (("127.0.0.1", grid.port()), (grid.snapshot_host(0), grid.snapshot_port(0))):
                    with socket.create_connection(address) as plain, tls_context().wrap_socket(plain) as wrapped:
                        found.add(wrapped.getpeercert()["serialNumber"])
                return found

            first = serials()
            authority.issue("other-0", "node/0")
            configure_files("other-%n.", "op=reload")
            second = serials()
            self.assertEqual((len(first), len(second), first & second), (1, 1, set()))
            authority.issue("wrong-0", "node/1")
            configure_files("wrong-%n.", "is the certificate of node 1, not of node 0")
            self.assertEqual(serials(), second)


class CuttingProxy(socketserver.ThreadingTCPServer):
    """A proxy to a node. It closes the i-th connection after forwarding ends[i] bytes from the node."""

    daemon_threads = True

    def __init__(self, port: int, *ends: int) -> None:
        super().__init__(("127.0.0.1", 0), self.relay)
        self.port = port
        self.ends = list(ends)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def relay(self, client: socket.socket, _address: object, _server: object) -> None:
        left = self.ends.pop(0) if self.ends else sys.maxsize
        with socket.create_connection(("127.0.0.1", self.port)) as node, contextlib.suppress(OSError):
            threading.Thread(target=self.forward_requests, args=(client, node), daemon=True).start()
            while left > 0 and (data := node.recv(min(left, 1 << 16))):
                client.sendall(data)
                left -= len(data)

    @staticmethod
    def forward_requests(client: socket.socket, node: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := client.recv(1 << 16):
                node.sendall(data)


class LongResponses(unittest.TestCase):
    def test_long_responses_arrive_completely(self) -> None:
        """With several long responses in flight, the client is not woken for each packet. It must still wake for the
        last bytes, and for a closed connection."""
        with (
            Grid(nodes=1, segment_size="16MiB", tls=True) as grid,
            CuttingProxy(grid.port(), 100000, 800000, (3 << 20) + 1) as cuts,
        ):
            long = os.urandom((9 << 20) + 12345)
            grid.mcomp("load", "-", "4096", stdin=long)
            config = grid.path("cuts.cfg")
            with open(grid.config, encoding="utf-8") as file, open(config, "w", encoding="utf-8") as out:
                out.write(file.read().replace(f":{grid.port()}", f":{cuts.server_address[1]}"))

            def run(*words: str) -> bytes:
                return subprocess.run(
                    [program("mcomp"), "-c", config, "--timeout", PATIENCE, *words],
                    stdout=subprocess.PIPE,
                    timeout=2 * PATIENCE_S,
                    env={**os.environ, "MCOMP_UNIX": "no"},
                    check=True,
                ).stdout

            self.assertEqual(run("save", "4096", str(len(long)), "-"), long)
            self.assertEqual(cuts.ends, [])
            cuts.ends = [100000, 800000]
            report = json.loads(
                run("bench", "--json", "--seconds", "0.1", "--size", "1MiB", "--connections", "1", "--depth", "4")
            )
            self.assertEqual((report["errors"], cuts.ends), (0, []))
            cuts.shutdown()


class Stalled(unittest.TestCase):
    def test_partial_record_counts_as_a_partial_frame(self) -> None:
        """A client that stalls in the middle of a TLS record is disconnected. An idle client is not."""
        with (
            Grid(nodes=1, tls=True, server='stall_timeout = "1s"') as grid,
            Connection(grid.port(), tls=True) as idle,
            Connection(grid.port(), tls=True) as half,
            socket.socket(fileno=os.dup(half.socket.fileno())) as below,
        ):
            below.sendall(b"\x17\x03\x03\x40\x00")  # a TLS record header that announces 16 KiB
            self.assertEqual(half.until_closed(), [])
            wait_until(lambda: "half a frame" in grid.servers[0].log())
            self.assertEqual(idle.call("read", address=0, length=1)["status"], "OK")
            with (
                Connection(grid.port(), tls=True) as wrong,
                socket.socket(fileno=os.dup(wrong.socket.fileno())) as below,
            ):
                below.sendall(b"\x17\x03\x03\x00\x20" + bytes(32))  # a record that fails authentication
                with self.assertRaisesRegex(ssl.SSLError, "(?i)bad.record.mac"):
                    wrong.until_closed()
            self.assertEqual(idle.call("read", address=0, length=1)["status"], "OK")


class Memory(unittest.TestCase):
    def test_tls_buffers_are_limited_to_their_share(self) -> None:
        """Recently active connections stay within the memory share for TLS buffers. Those that stall in the middle of a
        record are closed when it is exceeded."""
        share = (1 << 20) // 4
        port = Port()
        self.addCleanup(port.close)
        with (
            Grid(
                nodes=1, tls=True, start=False, server='max_message = "64KiB" max_buffers = "1MiB" stall_timeout = "1h"'
            ) as grid,
            contextlib.ExitStack() as stack,
        ):
            server = grid.servers[0] = grid.launch(0, [f"--metrics-port={port.number}"])
            server.wait_notice("READY=1")

            def buffers() -> int:
                client = http.client.HTTPSConnection(
                    "127.0.0.1", port.number, timeout=PATIENCE_S, context=tls_context()
                )
                client.request("GET", "/metrics")
                found = re.search(r"(?m)^mcomp_buffered_tls_bytes (\d+)$", client.getresponse().read().decode())
                client.close()
                return int(found[1])

            crowd = [stack.enter_context(Connection(grid.port(), tls=True)) for _ in range(24)]
            for one in crowd:
                self.assertEqual(one.call("read", address=0, length=1)["status"], "OK")
            self.assertLessEqual(buffers(), share)
            for one in crowd[1:]:
                with socket.socket(fileno=os.dup(one.socket.fileno())) as below:
                    below.sendall(b"\x17\x03\x03\x40\x00")  # a TLS record header that announces 16 KiB
            wait_until(lambda: "half a record of TLS" in server.log(), what="an end of those who keep memory")
            wait_until(lambda: buffers() <= 2 * share, what="memory that was given back")
            self.assertEqual(crowd[0].call("read", address=0, length=1)["status"], "OK")


class Misconfiguration(unittest.TestCase):
    def test_server_does_not_start_without_a_valid_certificate(self) -> None:
        with Grid(nodes=2, tls=True, start=False) as grid:
            authority = grid.authorities[grid.name]
            files = authority.certificate("node-0")
            for name in ("mcompd", "mcomp-snapd"):
                os.rename(files.key, files.key + ".not")
                done = grid.run(name=name)
                self.assertNotEqual(done.returncode, 0)
                self.assertIn(files.key, done.stderr)
                self.assertIn("mcomp cert node", done.stderr)
                os.rename(files.key + ".not", files.key)
            authority.issue("node-0", "node/1")
            self.assertIn("is the certificate of node 1, not of node 0", grid.run().stderr)
            authority.issue("node-0", "node/0", grid="other")
            self.assertIn("is for grid", grid.run().stderr)

    def test_intermediate_ca_is_sent_but_no_root(self) -> None:
        with Grid(tls=True, start=False) as grid:
            root = Authority(grid.path("root"), "root")
            grid.authorities[grid.name].make_intermediate_of(root)
            grid.start(0)
            admin = grid.authorities[grid.name].certificate("admin-test")
            code, output = mcomp(grid.config, "read", "0", "8", certificate=Certificate(admin.cert, admin.key, root.ca))
            self.assertEqual(code, 0, output)
            shown = subprocess.run(
                ["openssl", "s_client", "-showcerts", "-connect", f"127.0.0.1:{grid.port()}"],
                stdin=subprocess.DEVNULL,
                capture_output=True,
                errors="replace",
                timeout=PATIENCE_S,
                check=False,
            ).stdout
            self.assertEqual(re.findall(r"^ *\d s:CN ?= ?(.*)", shown, re.MULTILINE), ["node/0", f"{grid.name} CA"])

    def test_client_rejects_a_node_from_another_ca(self) -> None:
        with Grid(nodes=1, tls=True, start=False) as grid:
            authority = grid.authorities[grid.name]
            grid.start()
            for odd, words, log in (
                (Authority(grid.path("odd"), grid.name).ca, "node 0 was not issued by the authority", "ca.crt"),
            ):
                certificate = authority.certificate("admin-test")
                code, text = mcomp(
                    grid.config, "read", "0", "1", certificate=Certificate(certificate.cert, certificate.key, odd)
                )
                self.assertNotEqual(code, 0)
                self.assertIn(words, text)
                wait_until(
                    lambda log=log: re.search(rf"op=refuse client=127\.0\.0\.1:\d+ .*{log}", grid.servers[0].log()),
                    what=log,
                )

    def test_client_with_tls_does_not_switch_to_the_unix_socket(self) -> None:
        """A node without TLS that runs behind a TLS proxy may advertise its Unix socket."""
        with Grid(nodes=1, tls=True, start=False) as grid, socket.socket(socket.AF_UNIX) as unix:
            number = int.from_bytes(os.urandom(8), "big") | 1
            unix.bind(f"\0mcomp.{number:016x}")
            unix.listen()
            node = grid.authorities[grid.name].certificate("node-0")
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(node.cert, node.key)
            with (
                socket.create_server(("127.0.0.1", grid.port())) as port,
                subprocess.Popen(
                    [program("mcomp"), "-c", grid.config, "write", "0", "--text", "secret"],
                    stderr=subprocess.DEVNULL,
                    env={**os.environ, "MCOMP_UNIX": "yes"},
                ) as client,
            ):
                port.settimeout(PATIENCE_S)
                connection, (_, client_port) = port.accept()
                with context.wrap_socket(connection, server_side=True) as secure:
                    request = secure.recv(4096)
                    hello = decode("Request", memoryview(request[take_varint(request, 0)[1] :]))
                    response = {
                        "protocol_version": 1,
                        "grid": grid.name,
                        "segment_size": 1 << 20,
                        "nodes": 1,
                        "max_message": 1 << 20,
                        "max_in_flight": 9,
                        "segment_id": 1,
                        "unix_socket": number,
                        "unix_key": 1,
                        "client_port": client_port,
                    }
                    secure.sendall(
                        frame(encode("Response", {"id": hello["id"], "status": STATUS["OK"], "hello": response}))
                    )
                    self.assertIn(b"secret", secure.recv(4096))
                client.kill()

    def test_client_with_tls_and_server_without(self) -> None:
        with Grid(nodes=1, tls=False) as grid:
            config = grid.path("secure.cfg")
            with open(grid.config, encoding="utf-8") as file, open(config, "w", encoding="utf-8") as out:
                out.write(file.read() + "security { }\n")
            code, text = mcomp(
                config, "read", "0", "1", certificate=Authority(grid.path("tls"), grid.name).admin("test")
            )
            self.assertNotEqual(code, 0)
            self.assertIn("answers without TLS", text)
            wait_until(
                lambda: "the client speaks TLS, and this node does not" in grid.servers[0].log(),
                what="a line in the log",
            )


class PendingHandshakes(unittest.TestCase):
    def test_stalled_handshakes_are_evicted(self) -> None:
        """One address opens more stalled handshakes than the acceptor holds. Other clients still connect, pending
        connections do not count towards max_connections, and a slow client from another address keeps its full
        handshake timeout."""
        with (
            Grid(nodes=1, tls=True, server="max_connections = 2") as grid,
            socket.create_connection(("127.0.0.1", grid.port())) as slow,
        ):
            hello = ssl.MemoryBIO()
            half = tls_context().wrap_bio(ssl.MemoryBIO(), hello)
            self.assertRaises(ssl.SSLWantReadError, half.do_handshake)
            beginning = hello.read()
            # ensures that the acceptor has registered `slow`, which is only protected from then on
            Connection(grid.port(), tls=True).close()
            crowd = []
            for number in range(PENDING_MAX + 40):
                crowd.append(socket.create_connection(("127.0.0.1", grid.port()), source_address=("127.0.1.1", 0)))
                if number % 2:
                    crowd[-1].sendall(beginning[:100] if number % 4 == 1 else beginning)
            crowd[0].settimeout(PATIENCE_S)
            self.assertEqual(crowd[0].recv(1), b"")  # the oldest was evicted
            slow.settimeout(PATIENCE_S)
            slow.sendall(beginning)
            self.assertEqual(slow.recv(1), b"\x16")
            with Connection(grid.port(), tls=True) as one, Connection(grid.port(), tls=True) as two:
                self.assertEqual(one.call("read", address=0, length=1)["status"], "OK")
                self.assertEqual(two.call("read", address=0, length=1)["status"], "OK")
                with contextlib.ExitStack() as stack:
                    for _ in range(RESERVED):
                        stack.enter_context(Connection(grid.port(), tls=True))
                    self.assertIn(
                        "max_connections",
                        stack.enter_context(Connection(grid.port(), hello=False, tls=True)).receive()["message"],
                    )
            for stranger in crowd:
                stranger.close()

    def test_backlog_is_served_in_order_but_servers_go_first(self) -> None:
        def build_client_hello(protocol: str) -> bytes:
            context, output = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), ssl.MemoryBIO()
            context.set_alpn_protocols([protocol])
            with contextlib.suppress(ssl.SSLWantReadError):
                context.wrap_bio(ssl.MemoryBIO(), output, server_hostname="node").do_handshake()
            return output.read()

        with Grid(nodes=1, tls=True) as grid:
            clients = [self.enterContext(socket.create_connection(("127.0.0.1", grid.port()))) for _ in range(20)]
            Connection(grid.port(), tls=True).close()  # the server has now accepted the others
            grid.servers[0].kill(signal.SIGSTOP)
            os.waitid(os.P_PID, grid.servers[0].pid, os.WSTOPPED)
            for client in clients:
                client.sendall(build_client_hello("mcomp-peer" if client is clients[-1] else "other"))
            grid.servers[0].kill(signal.SIGCONT)
            select.select([clients[10]], [], [], PATIENCE_S)
            self.assertEqual(len(select.select([clients[0], clients[-1]], [], [], 0)[0]), 2)

    def test_handshakes_have_low_priority_only_during_a_flood(self) -> None:
        def has_low_priority() -> bool:
            pid, values = grid.servers[0].pid, []
            for task in os.listdir(f"/proc/{pid}/task"):
                with (
                    contextlib.suppress(FileNotFoundError, ProcessLookupError),
                    open(f"/proc/{pid}/task/{task}/comm", encoding="latin-1") as name,
                ):
                    if name.read() == "door\n":
                        values.append(os.getpriority(os.PRIO_PROCESS, int(task)))
            return max(values) > os.getpriority(os.PRIO_PROCESS, pid)

        def flood() -> bool:
            grid.servers[0].kill(signal.SIGSTOP)  # so that the connections arrive at once, however slow this process is
            for _ in range(PENDING_MAX):
                socket.create_connection(("127.0.0.1", grid.port())).close()
            grid.servers[0].kill(signal.SIGCONT)
            end = time.monotonic() + 3
            return bool(wait_until(lambda: has_low_priority() or time.monotonic() > end)) and has_low_priority()

        if os.getpriority(os.PRIO_PROCESS, 0) == 19:
            self.skipTest("there is no lower priority")
        with Grid(nodes=1, tls=True) as grid:
            Connection(grid.port(), tls=True).close()
            self.assertFalse(has_low_priority())
            wait_until(flood, what="low priority")
            Connection(grid.port(), tls=True).close()
            wait_until(lambda: not has_low_priority(), what="normal priority")
            wait_until(flood, what="low priority again")  # The server must also stop in this state.


if __name__ == "__main__":
    case.main()
