#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""A real node answers each frame of frames.json as its `server` says."""
import json
import pathlib
import socket
import unittest
import uuid

import stock
from lib import case
from lib.grid import Grid
from lib.waiting import PATIENCE_S

HERE = pathlib.Path(__file__).resolve().parent
MCOMP, _ = stock.load()
NAME = uuid.uuid4().hex[:len("vectors")]  # others may have a grid "vectors" on this machine


class Client:
    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=PATIENCE_S)
        self.stream = self.socket.makefile("rb")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stream.close()
        self.socket.close()

    def ask(self, frame):
        """(name of the status, id) of the answer."""
        self.socket.sendall(frame)
        prefix = self.stream.read(1)
        while prefix and prefix[-1] >= 0x80:
            prefix += self.stream.read(1)
        response = MCOMP.Response.FromString(self.stream.read(stock.take_varint(prefix)[0] or 0))
        return MCOMP.Status.Name(response.status), str(response.id)

    def ask_message(self, **fields):
        return self.ask(stock.frame(MCOMP.Request(**fields).SerializeToString()))


class Server(unittest.TestCase):
    def check(self, port, one):
        wanted = one["server"]
        with Client(port) as client:
            self.assertEqual(client.ask_message(id=1, hello=MCOMP.Hello(protocol_version=1, supports_growth=True)), ("STATUS_OK", "1"))
            answer = client.ask(stock.hex_bytes(one["hex"]).replace(b"vectors", NAME.encode()))
            self.assertEqual(answer, (f"STATUS_{wanted['status']}", wanted["id"]))
            if wanted["closes"]:
                self.assertEqual(client.stream.read(), b"")
            else:
                self.assertEqual(client.ask_message(id=99, status=MCOMP.StatusQuery()), ("STATUS_OK", "99"))

    def test_frames(self):
        with Grid(nodes=3, segment_size="65536", name=NAME, start=False) as grid:
            grid.start(0)
            for one in json.loads((HERE / "frames.json").read_text())["cases"]:
                if "server" in one:
                    with self.subTest(one["name"]):
                        self.check(grid.port(), one)


if __name__ == "__main__":
    case.main()
