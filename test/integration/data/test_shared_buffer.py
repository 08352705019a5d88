#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""WriteShared takes its data from a buffer of the client. Nothing that the client does to that harms the server."""

import contextlib
import ctypes
import fcntl
import mmap
import os
import random
import socket
import threading
import unittest

from lib import case, txn, wire
from lib.grid import Grid
from lib.waiting import wait_until

SEED = int(os.environ.get("MCOMP_TEST_SEED", "1"))
BUFFER_BYTES, SEGMENT_BYTES = 4 << 20, 2 << 20
MFD_ALLOW_SEALING, F_ADD_SEALS, F_SEAL_SHRINK = 2, 1033, 2  # portable builds of Python lack these


class SharedBuffer(unittest.TestCase):
    def setUp(self):
        self.grid = self.enterContext(Grid(segment_size=str(SEGMENT_BYTES), server='max_message = "1MiB"', tls=False))
        self.tcp = self.enterContext(wire.Connection(self.grid.port(), tls=False))

    def create_file(self, size=BUFFER_BYTES, seals=F_SEAL_SHRINK):
        file = ctypes.CDLL(None).memfd_create(b"test-buffer", MFD_ALLOW_SEALING)
        self.addCleanup(os.close, file)
        os.ftruncate(file, size)
        fcntl.fcntl(file, F_ADD_SEALS, seals)
        return file

    def connect(self, *files, **hello):
        node = self.enterContext(wire.Connection([self.tcp.hello["unix_socket"]], hello=False, tls=False))
        hello.update(protocol_version=1, supports_growth=True, unix_key=self.tcp.hello["unix_key"])
        socket.send_fds(node.socket, [wire.frame(wire.encode("Request", {"id": 99, "hello": hello}))], files)
        node.hello = node.receive()["hello"]
        return node

    def read(self, address, length):
        return self.tcp.call("read", address=address, length=length)["read"]["data"]

    def test_random_requests_match_a_model(self):
        rng, file, model = random.Random(SEED), self.create_file(), bytearray(SEGMENT_BYTES)
        node, data = self.connect(file), rng.randbytes(BUFFER_BYTES)
        self.assertEqual(node.hello["shared_buffer_bytes"], BUFFER_BYTES)
        os.pwrite(file, data, 0)

        def draw(limit):
            edges = 0, 1, 8, limit - 8, limit - 1, limit, limit + 1, 1 << 63, (1 << 64) - 1
            return rng.choice((rng.randrange(limit), rng.randrange(70_000), rng.choice(edges)))

        for _ in range(case.scale(3000)):
            address, offset, length = draw(SEGMENT_BYTES), draw(BUFFER_BYTES), draw(1 << 20)
            answer = node.call("write_shared", address=address, offset=offset, length=length)
            is_inside = offset + max(length, 1) <= BUFFER_BYTES and address + length <= SEGMENT_BYTES
            if length:
                self.assertEqual(answer["status"] == "OK", is_inside and length <= 1 << 20, (address, offset, length))
            if answer["status"] == "OK":
                model[address : address + length] = data[offset : offset + length]
        self.assertTrue(self.read(0, 1 << 20) + self.read(1 << 20, 1 << 20) == model)

    def test_a_write_with_an_id_takes_effect_once(self):
        file, session = self.create_file(), txn.Session(self.tcp)
        node, request = self.connect(file), {"address": 3, "offset": 5, "length": 1 << 20, "id": session.id(1)}
        for byte in b"a", b"b":
            os.pwrite(file, byte * BUFFER_BYTES, 0)
            self.assertEqual(node.call("write_shared", **request)["transaction"]["outcome"], 1)
            self.assertTrue(self.read(3, 1 << 20) == b"a" * (1 << 20))
        for wrong in {"offset": BUFFER_BYTES - 1}, {"address": SEGMENT_BYTES - 1}, {"length": (1 << 20) + 1}:
            self.assertNotEqual(node.call("write_shared", **{**request, "id": session.id(2), **wrong})["status"], "OK")
        self.assertEqual(self.tcp.call("write_shared", **request)["status"], "INVALID_ARGUMENT")

    def test_unsuitable_files_are_ignored(self):
        pipe, before = os.pipe(), len(os.listdir(f"/proc/{self.grid.servers[0].pid}/fd"))
        for end in pipe:
            self.addCleanup(os.close, end)
        for files in [], [self.create_file(seals=0)], [self.create_file(4096)], [*pipe, self.create_file()]:
            with self.connect(*files) as node:
                for file in files:
                    with contextlib.suppress(OSError):
                        os.ftruncate(file, 0)
                try:
                    answer = node.call("write_shared", offset=8192, length=8)
                except (OSError, wire.Closed):
                    self.fail("the server has died")
                self.assertEqual((node.hello["shared_buffer_bytes"], answer["status"]), (0, "INVALID_ARGUMENT"))
        self.assertEqual(self.tcp.call("write_shared", length=8)["status"], "INVALID_ARGUMENT")
        wait_until(lambda: len(os.listdir(f"/proc/{self.grid.servers[0].pid}/fd")) <= before, what="closed files")

    def test_the_client_changes_the_buffer_during_writes(self):
        file, is_done = self.create_file(), threading.Event()
        node, buffer = self.connect(file), self.enterContext(mmap.mmap(file, BUFFER_BYTES))

        def scribble():
            while not is_done.is_set():
                os.pwrite(file, b"x" * (1 << 20), 0)
                buffer.madvise(mmap.MADV_REMOVE)

        thread = threading.Thread(target=scribble)
        thread.start()
        self.addCleanup(thread.join)
        self.addCleanup(is_done.set)
        for _ in range(case.scale(100)):
            self.assertEqual(node.call("write_shared", address=1, length=1 << 20)["status"], "OK")
        self.assertEqual((self.read(0, 1), self.read(1 + (1 << 20), 1)), (b"\0", b"\0"))
        self.assertFalse(self.read(1, 1 << 20).strip(b"x\0"))

    def test_a_waiting_write_outlives_its_connection(self):
        file, session = self.create_file(), txn.Session(self.tcp)
        os.pwrite(file, b"new data", 0)
        session.prepare(1, writes=[txn.write(0, b"prepared")])
        with self.connect(file) as node:
            node.send("write_shared", length=8)
            self.assertIn("node_status", node.call("status"))  # it overtakes the write
        session.decide(1, True)
        maps = f"/proc/{self.grid.servers[0].pid}/maps"

        def is_unmapped():
            with open(maps, encoding="utf-8") as lines:
                return "test-buffer" not in lines.read()

        wait_until(is_unmapped, what="the end of the mapping")
        self.assertIn(self.read(0, 8), (b"prepared", b"new data"))

    def test_structures_are_protected(self):
        self.grid.mcomp("dict", "put", "carts", "key", "value")
        node = self.connect(self.create_file(), protect_structures=True)
        entry = node.call("look_up", name="dict/carts")["look_up"]["regions"][0]["entry"]
        answer = node.call("write_shared", address=int.from_bytes(entry[16:24], "little"), length=100)
        self.assertEqual(answer["status"], "FAILED_PRECONDITION")


if __name__ == "__main__":
    case.main()
