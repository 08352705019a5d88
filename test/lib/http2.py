# SPDX-License-Identifier: Apache-2.0
"""A raw HTTP/2 client, for requests that no gRPC library would send. It ignores the server's flow control, and uses
nghttp2 only to decode headers."""

import collections
import ctypes
import dataclasses
import socket
import struct
import urllib.parse

from lib.waiting import PATIENCE_S
from lib.wire import tls_context

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, PRIORITY, RST_STREAM, SETTINGS, PUSH_PROMISE, PING, GOAWAY, WINDOW_UPDATE, CONTINUATION = range(10)
END_STREAM, ACK, END_HEADERS = 1, 1, 4
FRAME_BYTES = 16384
LARGEST_WINDOW = 2**31 - 1

nghttp2 = ctypes.CDLL("libnghttp2.so.14")
nghttp2.nghttp2_hd_inflate_hd2.restype = ctypes.c_ssize_t


class Field(ctypes.Structure):
    _fields_ = [
        ("name", ctypes.c_void_p),
        ("value", ctypes.c_void_p),
        ("name_bytes", ctypes.c_size_t),
        ("value_bytes", ctypes.c_size_t),
        ("flags", ctypes.c_uint8),
    ]


def frame(kind, flags, stream, payload=b""):
    return struct.pack(">IBI", len(payload) << 8 | kind, flags, stream) + payload


def hpack_string(text):
    data, encoded = text.encode(), bytearray([min(len(text.encode()), 127)])
    if len(data) >= 127:
        rest = len(data) - 127
        while rest >= 128:
            encoded.append(rest % 128 + 128)
            rest //= 128
        encoded.append(rest)
    return bytes(encoded) + data


def header_block(path, fields=None):
    """Encodes the headers of a gRPC request. `fields` replaces or adds some; None removes one."""
    fields = {
        ":method": "POST",
        ":scheme": "http",
        ":authority": "test",
        ":path": path,
        "content-type": "application/grpc",
        **(fields or {}),
    }
    return b"".join(
        b"\0" + hpack_string(name) + hpack_string(value) for name, value in fields.items() if value is not None
    )


def split(data):
    return [data[at : at + FRAME_BYTES] for at in range(0, len(data) or 1, FRAME_BYTES)]


def header_frames(stream, block):
    parts = split(block)
    return b"".join(
        frame(CONTINUATION if i else HEADERS, END_HEADERS * (i == len(parts) - 1), stream, part)
        for i, part in enumerate(parts)
    )


def message(data, announced=None, compressed=0):
    return struct.pack(">BI", compressed, len(data) if announced is None else announced) + data


@dataclasses.dataclass
class Response:
    blocks: list = dataclasses.field(default_factory=list)  # the headers and the trailers, as dictionaries
    data: bytes = b""
    ended: bool = False
    reset: int | None = None

    @property
    def status(self):
        return int(self.blocks[-1]["grpc-status"])

    @property
    def text(self):
        return urllib.parse.unquote(self.blocks[-1].get("grpc-message", ""), errors="strict")


Goaway = collections.namedtuple("Goaway", "last_stream error text")


class Http2:
    """One connection. certificate: use TLS. window: the flow-control window of each response. source: the address that
    it comes from."""

    def __init__(self, port, certificate=None, alpn=("h2",), source="", window=LARGEST_WINDOW, greet=True):
        self.socket = socket.create_connection(("127.0.0.1", port), PATIENCE_S, (source, 0))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if certificate:
            context = tls_context(certificate.environment())
            if alpn:
                context.set_alpn_protocols(alpn)
            self.socket = context.wrap_socket(self.socket)
        self.decoder = ctypes.c_void_p()
        nghttp2.nghttp2_hd_inflate_new(ctypes.byref(self.decoder))
        self.input, self.next_stream, self.closed = bytearray(), 1, False
        self.responses, self.goaways, self.settings, self.pongs = collections.defaultdict(Response), [], {}, 0
        self.greeting = (
            PREFACE
            + frame(SETTINGS, 0, 0, struct.pack(">HI", 4, window))
            + frame(WINDOW_UPDATE, 0, 0, struct.pack(">I", 2**30))
        )
        self.greeting += frame(SETTINGS, ACK, 0)  # in advance, so that the server's larger windows apply from the start
        if greet:
            self.send(self.greeting)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        # TIME_WAIT would keep its port from other tests
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.socket.close()
        nghttp2.nghttp2_hd_inflate_del(self.decoder)

    def send(self, data):
        """Returns false if the server has closed the connection."""
        try:
            self.socket.sendall(data)
        except TimeoutError:
            raise
        except OSError:
            return False
        return True

    def start(self, path, body, end=True, fields=None):
        """Sends a request, and returns the id of its stream."""
        stream, parts = self.next_stream, split(body)
        self.next_stream += 2
        self.send(
            header_frames(stream, header_block(path, fields))
            + b"".join(
                frame(DATA, END_STREAM * (end and i == len(parts) - 1), stream, part) for i, part in enumerate(parts)
            )
        )
        return stream

    def response(self, stream):
        response = self.responses[stream]
        self.read_until(lambda: response.ended or response.reset is not None)
        return response

    def call(self, path, body, end=True, fields=None):
        return self.response(self.start(path, body, end, fields))

    def ping(self):
        """Returns once the server has processed everything that was sent."""
        expected = self.pongs + 1
        self.send(frame(PING, 0, 0, bytes(8)))
        self.read_until(lambda: self.pongs >= expected)

    def until_closed(self):
        """Reads until the server closes the connection, and returns its last GOAWAY, if any."""
        self.read_until(lambda: self.closed)
        return self.goaways[-1] if self.goaways else None

    def read_until(self, condition):
        while not condition():
            length = int.from_bytes(self.input[:3], "big")
            if len(self.input) >= 9 + length:
                self._record(*struct.unpack(">BBI", self.input[3:9]), bytes(self.input[9 : 9 + length]))
                del self.input[: 9 + length]
            elif self.closed:
                raise AssertionError(
                    f"the server closed the connection, after {self.goaways} and {bytes(self.input[:200])!r}"
                )
            else:
                try:
                    data = self.socket.recv(1 << 16)
                except ConnectionResetError:
                    data = b""
                self.input += data
                self.closed = not data

    def _record(self, kind, flags, stream, payload):
        if kind == HEADERS:
            self.responses[stream].blocks.append(self._decode(payload))
            self.responses[stream].ended = bool(flags & END_STREAM)
        elif kind == DATA:
            self.responses[stream].data += payload
        elif kind == RST_STREAM:
            self.responses[stream].reset = int.from_bytes(payload, "big")
        elif kind == GOAWAY:
            self.goaways.append(Goaway(*struct.unpack(">II", payload[:8]), payload[8:].decode()))
        elif kind == PING and flags & ACK:
            self.pongs += 1
        elif kind == PING:
            self.send(frame(PING, ACK, 0, payload))
        elif kind == SETTINGS and not flags & ACK:
            self.settings.update(struct.iter_unpack(">HI", payload))

    def _decode(self, block):
        fields, field, flags = {}, Field(), ctypes.c_int()
        while not flags.value & 1:  # NGHTTP2_HD_INFLATE_FINAL
            used = nghttp2.nghttp2_hd_inflate_hd2(
                self.decoder, ctypes.byref(field), ctypes.byref(flags), block, ctypes.c_size_t(len(block)), 1
            )
            assert used >= 0, "the server sent malformed headers"
            if flags.value & 2:  # NGHTTP2_HD_INFLATE_EMIT
                fields[ctypes.string_at(field.name, field.name_bytes).decode("ascii")] = ctypes.string_at(
                    field.value, field.value_bytes
                ).decode("ascii")
            block = block[used:]
        nghttp2.nghttp2_hd_inflate_end_headers(self.decoder)
        return fields
