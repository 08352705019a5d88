#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The gateway's connections: which ones it gets, its limits, its answers to bad requests, and its shutdown."""

import contextlib
import signal
import unittest

from lib import case, http2, wire
from lib.clock import WallClock
from lib.gateway import Client, Status, api, grpc
from lib.grid import Grid, sanitized
from lib.http2 import Http2, frame, message
from lib.memory_loss import lose_memory
from lib.pairs import Pairs
from lib.waiting import PATIENCE_S, own_memory_bytes, wait_until

SERVICE = "/mcomp.api.v1.GridService/"
READ, WRITE = SERVICE + "Read", SERVICE + "Write"
HEALTH = "/grpc.health.v1.Health/Check"
SERVING = message(b"\x08\x01")
EMPTY = message(b"")
MIB = 1 << 20
PATIENT = {"grpc-timeout": "4M"}


def code(status):
    return status.value[0]


def read_request(length, address=0):
    return message(api.ReadRequest(address=address, length=length).SerializeToString())


def write_request(data, address=0):
    return message(api.WriteRequest(address=address, data=data).SerializeToString())


class TransportCase(unittest.TestCase):
    def keep(self, context):
        stack = contextlib.ExitStack()
        self.addCleanup(stack.close)
        return stack.enter_context(context)

    def open(self, port, **options):
        """Returns a connection that has reached the gateway. The server closes one whose preface is late, or that
        arrives before the gateway has opened."""

        def attempt():
            with contextlib.ExitStack() as stack, contextlib.suppress(AssertionError):
                connection = stack.enter_context(Http2(port, **options))
                connection.read_until(lambda: connection.settings)
                self.keep(stack.pop_all())
                return connection
            return None

        return wait_until(attempt, what="a connection to the gateway")

    def connect(self, port, **options):
        """Returns a connection that the gateway serves."""
        connection = self.open(port, **options)
        self.assert_serves(connection)
        return connection

    def assert_serves(self, connection):
        self.assertEqual(connection.call(HEALTH, EMPTY).data, SERVING)

    def assert_rejected(self, response, status, text, http_status="200"):
        self.assertEqual((len(response.blocks), response.data), (1, b""), "a response must consist of trailers only")
        self.assertEqual((response.status, response.blocks[0][":status"]), (code(status), http_status), response.text)
        self.assertIn(text, response.text)
        self.assertEqual(response.blocks[0]["mcomp-outcome"], "not-applied")

    def assert_refused(self, status, text, port, **options):
        def gets_answer():  # A refused connection stays open only briefly.
            with Http2(port, **options) as connection:
                response = connection.responses[connection.start(HEALTH, EMPTY)]
                goaway = connection.until_closed()
            return response.ended and goaway and (response, goaway)

        response, goaway = wait_until(gets_answer)
        self.assert_rejected(response, status, text)
        self.assertIn(text, goaway.text)


class Requests(TransportCase):
    @classmethod
    def setUpClass(cls):
        stack = contextlib.ExitStack()
        cls.addClassCleanup(stack.close)
        cls.grid = stack.enter_context(Grid(segment_size="8MiB", tls=False))

    def setUp(self):
        self.connection = self.connect(self.grid.port())

    def test_limits_are_announced(self):
        self.assertEqual((self.connection.settings[3], self.connection.settings[6]), (1024, 16384))

    def test_malformed_requests_fail_alone(self):
        write = write_request(b"never", 64)
        for fields, body, *expected in (
            ({":method": "GET"}, write, Status.INTERNAL, "POST", "405"),
            ({"content-type": "application/json"}, write, Status.INVALID_ARGUMENT, "content-type", "415"),
            ({"content-type": "application/grpc-web"}, write, Status.INVALID_ARGUMENT, "content-type", "415"),
            ({"content-type": None}, write, Status.INVALID_ARGUMENT, "content-type", "415"),
            ({"grpc-encoding": "gzip"}, b"\1" + write[1:], Status.UNIMPLEMENTED, "compression"),
            ({"grpc-timeout": "soon"}, write, Status.INTERNAL, "grpc-timeout"),
            ({"grpc-timeout": "0n"}, write, Status.DEADLINE_EXCEEDED, "deadline"),
            ({"x-large": "x" * 16384}, write, Status.RESOURCE_EXHAUSTED, "headers"),
            ({":path": "/" + "x" * 1000}, write, Status.UNIMPLEMENTED, "long name"),
            ({":path": "/100%ä"}, write, Status.UNIMPLEMENTED, "/100%"),
            ({}, b"\1" + write[1:], Status.INTERNAL, "compressed"),
            ({}, b"", Status.UNIMPLEMENTED, "has none"),
            ({}, write + write, Status.UNIMPLEMENTED, "several"),
            ({}, write[:3], Status.INTERNAL, "middle of a message"),
            ({}, write[:-1], Status.INTERNAL, "middle of a message"),
            ({}, message(b"", announced=2**32 - 1), Status.RESOURCE_EXHAUSTED, "4 MiB"),
        ):
            with self.subTest(expected[1]):
                self.assert_rejected(self.connection.call(WRITE, body, fields=fields), *expected)
        fields = {
            "content-type": "application/grpc+proto",
            "grpc-encoding": "gzip",  # applies only to messages that are marked as compressed
            "x-large": "x" * 15000,
            **PATIENT,
        }
        self.assertEqual(
            self.connection.call(READ, read_request(5, 64), fields=fields).data,
            message(api.ReadResponse(data=bytes(5)).SerializeToString()),
        )

    def test_an_oversized_request_is_answered_even_if_it_never_ends(self):
        response = self.connection.call(WRITE, message(b"", announced=4 * MIB), end=False)
        self.assert_rejected(response, Status.RESOURCE_EXHAUSTED, "4 MiB")
        self.connection.read_until(lambda: response.reset == 0)

    def test_a_stock_client_learns_what_is_wrong(self):
        with (
            Client(self.grid) as client,
            Client(self.grid, options=[("grpc.default_compression_algorithm", 2)]) as compressing,
        ):
            for caller, data, status in (
                (client, bytes(5 * MIB), Status.RESOURCE_EXHAUSTED),
                (compressing, bytes(1000), Status.UNIMPLEMENTED),
            ):
                with self.assertRaises(grpc.RpcError) as caught:
                    caller.Write(address=0, data=data)
                self.assertEqual(caught.exception.code(), status, caught.exception.details())

    def test_the_preface_may_arrive_in_pieces(self):
        with Http2(self.grid.port(), greet=False) as slow:
            for at in range(0, len(slow.greeting), 5):
                slow.send(slow.greeting[at : at + 5])
                self.assert_serves(self.connection)
            slow.ping()

    def test_the_unix_socket_does_not_serve_grpc(self):
        with (
            wire.Connection(self.grid.port(), tls=False) as native,
            wire.Connection([native.hello["unix_socket"]], hello=False, tls=False) as local,
        ):
            local.raw(self.connection.greeting + bytes(100))
            self.assertEqual(local.until_closed()[0]["status"], "UNAUTHENTICATED")

    def test_pings_are_always_answered(self):
        for _ in range(200):
            self.connection.ping()
        self.assertEqual(self.connection.goaways, [])

    def test_floods_close_only_their_own_connection(self):
        block = http2.header_block(HEALTH)
        bomb = block + b"\x40" + http2.hpack_string("x-bomb") + http2.hpack_string("x" * 4000) + b"\xbe" * 10000
        before = own_memory_bytes(self.grid.servers[0].pid)
        for name, opening, flood in (
            ("continuations", frame(http2.HEADERS, 0, 1, block), frame(http2.CONTINUATION, 0, 1) * 1000),
            ("pings", b"", frame(http2.PING, 0, 0, bytes(8)) * 5000),
            ("settings", b"", frame(http2.SETTINGS, 0, 0) * 5000),
            ("header bomb", http2.header_frames(1, bomb), b""),
            ("data without a stream", b"", frame(http2.DATA, 0, 0, bytes(1000)) * 100),
        ):
            with self.subTest(name), Http2(self.grid.port()) as hostile:
                hostile.send(opening)
                hostile.send(flood * 4)
                self.assert_serves(self.connection)
                self.assertNotEqual(hostile.until_closed().error, 0)
        self.assertTrue(sanitized() or own_memory_bytes(self.grid.servers[0].pid) < before + 16 * MIB)

    def test_an_administrator_can_close_a_connection(self):
        other = self.keep(Http2(self.grid.port(), source="127.0.0.9"))
        other.call(HEALTH, EMPTY, fields={"user-agent": "raw/1.0"})
        self.assertRegex(self.grid.mcomp("clients").stdout.decode(), r"127\.0\.0\.9 .*raw/1\.0")
        self.grid.mcomp("clients", "end", "127.0.0.9")
        self.assertIn("administrator", other.until_closed().text)
        self.assert_serves(self.connection)


class Limits(TransportCase):
    def test_a_stalled_request_fails_and_an_idle_connection_is_closed(self):
        with Grid(server='stall_timeout = "100ms"', tls=False) as grid:
            connection = self.open(grid.port())
            for stream in [
                connection.start(WRITE, body, end=False)
                for body in (b"", b"\0\0", write_request(b"x")[:-1], write_request(b"x"))
            ]:
                self.assert_rejected(connection.response(stream), Status.DEADLINE_EXCEEDED, "stall_timeout")
        with Grid(server='idle_timeout = "100ms"', tls=False) as grid:
            self.assertIn("idle_timeout", self.open(grid.port()).until_closed().text)

    def test_one_user_cannot_take_all_memory(self):
        with Grid(segment_size="8MiB", server='max_buffers = "32MiB" stall_timeout = "1h"', tls=False) as grid:
            other = self.connect(grid.port(), source="127.0.0.2")
            self.assertEqual(other.call(READ, read_request(MIB), fields=PATIENT).status, 0)
            before = own_memory_bytes(grid.servers[0].pid)
            greedy = self.keep(Http2(grid.port(), window=0))
            for _ in range(100):  # 100 MiB of responses that it never reads
                response = greedy.responses[greedy.start(READ, read_request(MIB), fields=PATIENT)]
                greedy.read_until(lambda response=response: response.blocks)
                if response.ended:
                    break
            self.assertEqual(response.status, code(Status.RESOURCE_EXHAUSTED))
            self.assertTrue(sanitized() or own_memory_bytes(grid.servers[0].pid) < before + 32 * MIB)
            self.assertEqual(other.call(READ, read_request(MIB), fields=PATIENT).status, 0)
            self.assertEqual(self.connect(grid.port()).call(READ, read_request(100), fields=PATIENT).status, 0)
            grid.mcomp("write", "0", stdin=bytes(4 * MIB))
            wait_until(
                lambda: other.call(WRITE, write_request(bytes(3 * MIB)), fields=PATIENT).status == 0,
                what="unread responses to be dropped",
            )

    def test_announced_requests_do_not_keep_memory_from_others(self):
        with Grid(segment_size="8MiB", server='max_buffers = "32MiB" stall_timeout = "1h"', tls=False) as grid:
            hostile, other = self.connect(grid.port()), self.connect(grid.port())
            streams = [hostile.start(WRITE, message(b"x", announced=4 * MIB - 1), end=False) for _ in range(100)]
            hostile.read_until(lambda: sum(hostile.responses[stream].ended for stream in streams) >= 97)
            self.assert_rejected(
                next(filter(lambda response: response.ended, map(hostile.responses.get, streams))),
                Status.RESOURCE_EXHAUSTED,
                "buffers",
            )
            self.assert_serves(other)
            wait_until(
                lambda: other.call(WRITE, write_request(bytes(3 * MIB)), fields=PATIENT).status == 0,
                what="stalled requests to be dropped",
            )

    def test_connections_have_their_own_limit_and_are_shared(self):
        with Grid(server="max_connections = 4", tls=False) as grid:
            first = [self.connect(grid.port()) for _ in range(4)]
            self.assert_refused(Status.RESOURCE_EXHAUSTED, "max_connections", grid.port())
            # needs a native connection
            self.assertEqual(first[0].call(READ, read_request(8), fields=PATIENT).status, 0)

            def fill_native_slots():
                try:
                    self.keep(wire.Connection(grid.port(), tls=False, source="127.0.0.2"))
                except (wire.Malformed, wire.Closed, OSError):
                    return True
                return False

            wait_until(fill_native_slots)
            self.connect(grid.port(), source="127.0.0.2")

            def find_evicted():
                for connection in first:
                    with contextlib.suppress(AssertionError):
                        connection.ping()
                return [connection for connection in first if connection.closed]

            self.assertIn("another user needs", wait_until(find_evicted)[0].goaways[-1].text)

    def test_the_gateway_can_be_switched_off(self):
        for tls in (False, True):
            with self.subTest(tls=tls), Grid(server="grpc = false", tls=tls) as grid:
                options = {"certificate": grid.authorities[grid.name].certificate("admin-test")} if tls else {}
                self.assert_refused(Status.UNIMPLEMENTED, "gRPC is turned off", grid.port(), **options)
                wait_until(lambda grid=grid: "gRPC is turned off" in grid.servers[0].log())


class Security(TransportCase):
    @staticmethod
    def reload(grid, users, revoked=""):
        sections = {f'user "{name}"': 'read = "all"' for name in users}
        grid.write_config(
            security=grid.security(grid.name) + (f' revoked = "{revoked}"' if revoked else ""), **sections
        )
        if grid.servers:
            grid.servers[0].kill(signal.SIGHUP)

    def test_connections_follow_certificates_and_rights(self):
        with WallClock() as clock, Grid(tls=True, start=False, environment=clock.environment) as grid:
            authority, port = grid.authorities[grid.name], grid.port()
            ana, bo, late = authority.user("ana"), authority.user("bo"), authority.user("late", last_day=2)
            self.reload(grid, ["ana", "bo", "late"])
            grid.start()
            of_ana, of_bo, of_late = (
                self.connect(port, certificate=user, alpn=("grpc-exp", "h2")) for user in (ana, bo, late)
            )
            admin = self.connect(port, certificate=authority.certificate("admin-test"), alpn=())
            self.assertEqual(of_ana.socket.selected_alpn_protocol(), "h2")
            self.assert_refused(Status.UNAUTHENTICATED, "only connections with TLS. Give the gRPC client", port)
            stranger = authority.user("stranger")
            self.assert_refused(Status.UNAUTHENTICATED, "stranger", port, certificate=stranger)

            def stock_client_learns_why():  # A call that misses the brief refusal sees only a closed connection.
                with Client(grid, certificate=stranger) as client:
                    status = client.start("GetGrid").code()
                self.assertIn(status, (Status.UNAUTHENTICATED, Status.UNAVAILABLE))
                return status == Status.UNAUTHENTICATED

            wait_until(stock_client_learns_why)

            self.reload(grid, ["bo", "late"])
            self.assertIn("ana", of_ana.until_closed().text)
            self.assert_serves(of_bo)
            self.reload(grid, ["bo", "late"], revoked=bo.serial())
            self.assertIn("revoked", of_bo.until_closed().text)
            self.assert_serves(of_late)
            clock.set(3 * 86400)
            self.assertIn("expired", of_late.until_closed().text)
            self.assert_serves(admin)


class Lifecycle(TransportCase):
    def test_shutdown_ends_calls_while_another_node_hangs(self):
        with Grid(nodes=2, tls=False) as grid:
            connection = self.connect(grid.port())
            self.assertEqual(connection.call(WRITE, write_request(b"a", MIB), fields=PATIENT).status, 0)
            grid.servers[1].kill(signal.SIGSTOP)
            self.addCleanup(grid.servers[1].process.send_signal, signal.SIGCONT)
            write = connection.start(WRITE, write_request(b"b", MIB), fields=PATIENT)
            lookup = connection.start(
                SERVICE + "Get", message(api.GetRequest(dictionary="d", key="k").SerializeToString()), fields=PATIENT
            )
            connection.ping()
            grid.servers[0].kill(signal.SIGTERM)
            goaway = connection.until_closed()
            exit_code = grid.servers[0].wait()
            grid.servers[1].kill(signal.SIGCONT)
            self.assertEqual((exit_code, connection.goaways[0].last_stream, goaway.last_stream), (0, 2**31 - 1, lookup))
            self.assertEqual(connection.responses[write].status, code(Status.UNKNOWN))
            self.assertNotIn("mcomp-outcome", connection.responses[write].blocks[0])
            self.assert_rejected(connection.responses[lookup], Status.UNAVAILABLE, "shut")

    def test_the_node_serves_until_the_gateway_has_stopped(self):
        def finishes_its_call():  # within 2 s, unless the machine is very slow
            connection = self.connect(grid.port())
            stream = connection.start(WRITE, write_request(b"last"), end=False, fields=PATIENT)
            connection.ping()
            grid.servers[0].kill(signal.SIGTERM)
            connection.read_until(lambda: len(connection.goaways) == 2 or connection.closed)
            connection.send(frame(http2.DATA, http2.END_STREAM, stream))
            connection.until_closed()
            self.assertEqual(grid.servers[0].wait(), 0)
            grid.restart()
            return connection.responses[stream].ended and connection.responses[stream].status == 0

        with Grid(tls=False) as grid:
            wait_until(finishes_its_call)
            self.assertEqual(grid.mcomp("read", "0", "4").stdout, b"last")

    def test_a_backup_serves_and_keeps_its_callers_when_it_takes_over(self):
        with Pairs(nodes=1, tls=False) as grid:
            connection = self.connect(grid.second_port())
            self.assertEqual(connection.call(WRITE, write_request(b"kept"), fields=PATIENT).status, 0)
            grid.wait_for_copies()
            grid.kill(0, signal.SIGTERM)
            self.assertEqual(connection.call(READ, read_request(4), fields=PATIENT).data[-4:], b"kept")

    def test_a_node_refuses_connections_until_it_has_joined(self):
        with Grid(nodes=2, tls=False) as grid:
            grid.stop()
            added = grid.list_node()
            grid.start_added(added)
            grid.servers[added].wait_notice("READY=1")
            self.assert_refused(Status.UNAVAILABLE, "waiting to join", grid.port(added))
            with Client(grid, node=added) as client, self.assertRaises(grpc.RpcError) as caught:
                client.stub("GetGrid")(api.GetGridRequest(), timeout=PATIENCE_S)
            self.assertEqual(caught.exception.code(), Status.UNAVAILABLE)
            grid.start(0, 1)
            grid.wait_until_joined(added)
            self.assertEqual(
                self.connect(grid.port(added)).call(WRITE, write_request(b"x", 2 * MIB), fields=PATIENT).status, 0
            )

    def test_a_node_that_waits_for_recovery_serves_the_data_of_others(self):
        with Grid(nodes=2, tls=False) as grid:
            grid.mcomp("write", MIB - 4, stdin=b"lostsafe")
            lose_memory(grid, 0)
            grid.restart(0)
            connection = self.connect(grid.port(0))
            self.assertEqual(connection.call(READ, read_request(4, MIB), fields=PATIENT).data[-4:], b"safe")
            self.assertNotEqual(
                connection.call(READ, read_request(4, MIB - 4), fields={"grpc-timeout": "300m"}).status, 0
            )


if __name__ == "__main__":
    case.main()
