#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The requests Update, Reduce and Rows. Their arithmetic is compared with NumPy's in clients/python/tests."""

import pathlib
import struct
import threading
import unittest

from lib import case, txn, wire
from lib.grid import Grid
from lib.txn import said, word
from lib.waiting import wait_until

ADD, SUM, INT64, FLOAT64, FLOAT16, BFLOAT16 = 1, 1, 4, 2, 7, 8
ASSIGN, FLOOR_DIVIDE, REMAINDER, COPY, DOT, ARGMAX, HISTOGRAM = 7, 14, 15, 7, 8, 10, 12
MAX_MESSAGE, INLINE_MAX, MIB = 64 << 10, 4096, 1 << 20


def rows(*addresses, **changes):
    """Returns a RowUpdate that adds 1 to the word at each address."""
    fields = {"operation": ADD, "type": INT64, "operand_type": INT64, "length": 8, "operands": word(1)}
    return fields | {"addresses": b"".join(map(word, addresses))} | changes


def total(address, length=8, **changes):
    """Returns a Reduce that adds up words."""
    return {"operation": SUM, "type": INT64, "address": address, "length": length} | changes


def words(*numbers):
    return b"".join(map(word, numbers))


def box(*axes, **changes):
    """Returns a RowUpdate that adds 1 to the words of a box at address 0."""
    return rows(0, length=0, axes=words(*axes)) | changes


def box_total(*axes, **changes):
    return total(0, 0, axes=words(*axes)) | changes


class Requests(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        server = f"max_message = {MAX_MESSAGE}  inline_max = {INLINE_MAX}"
        cls.grid = cls.enterClassContext(Grid(nodes=2, server=server, oplog='file = "ops.log"  reads = true'))

    def setUp(self):
        self.node = self.connect()
        self.node.call("write", address=0, data=bytes(MAX_MESSAGE))

    def connect(self):
        return self.enterContext(wire.Connection(self.grid.port(0)))

    def sum(self, address, length=8):
        return self.node.call("reduce", **total(address, length))["reduce"]["value"]

    def status(self):
        return self.node.call("status")["node_status"]

    def test_operands_start_over_and_addresses_repeat(self):
        answer = self.node.call("update", rows=rows(3, 3, 19, length=16, operands=word(1) + word(10) + word(100)))
        self.assertEqual((said(answer), answer["transaction"]["answer"]), ("COMMITTED", word(0)))
        data = self.node.call("read", address=3, length=32)["read"]["data"]
        self.assertEqual(struct.unpack("<4q", data), (101, 11, 10, 100))

    def read_words(self, count):
        return struct.unpack(f"<{count}q", self.node.call("read", address=0, length=8 * count)["read"]["data"])

    def test_axes_masks_and_rows(self):
        self.node.call("rows", length=16, addresses=words(24, 0), data=words(4, 5, 1, 2))
        self.node.call("update", rows=box(2, 24, 2, 8, operands=words(10, 20), operand_axes=1, mask=b"\x0d"))
        self.assertEqual(self.read_words(6), (11, 2, 0, 24, 25, 0))
        self.assertEqual(
            self.node.call("rows", length=8, addresses=words(32, 0, 32))["read"]["data"], words(25, 11, 25)
        )
        for fields, expected in (
            ({"kept_axes": 2}, words(35, 27)),
            ({"operation": COPY, "kept_axes": 3}, words(11, 2, 24, 25)),
            ({"operation": ARGMAX, "kept_axes": 1}, words(11, 25, 0, 1)),
            ({"operation": DOT, "kept_axes": 1, "operands": struct.pack("<2d", 1, -2)}, struct.pack("<2d", 7, -26)),
            ({"operation": HISTOGRAM, "operands": struct.pack("<3d", 3, 24, 25)}, words(1, 2)),
        ):
            self.assertEqual(self.node.call("reduce", **box_total(2, 24, 2, 8, **fields))["reduce"]["values"], expected)

    def test_integer_division_does_not_trap(self):
        for operation, expected in (FLOOR_DIVIDE, (0, -(1 << 63), -4)), (REMAINDER, (0, 0, 1)):
            self.node.call("write", address=0, data=words(5, -(1 << 63), -7))
            self.node.call("update", rows=rows(0, operation=operation, length=24, operands=words(0, -1, 2)))
            self.assertEqual(self.read_words(3), expected)

    def test_bfloat16_rounds_to_even(self):
        """NumPy has this type only with a further package."""
        stored, operands, expected = zip(
            (0x3F80, 0x3B80, 0x3F80),  # 1 + 2^-8 is a tie
            (0x3F81, 0x3B80, 0x3F82),
            (0x3F80, 0x3B81, 0x3F81),
            (0x7F7F, 0x7F7F, 0x7F80),  # the largest number overflows
            (0xC000, 0x3F80, 0xBF80),
        )
        self.node.call("write", address=0, data=struct.pack("<5H", *stored))
        fields = {"type": BFLOAT16, "operand_type": BFLOAT16, "length": 10, "operands": struct.pack("<5H", *operands)}
        self.node.call("update", rows=rows(0, **fields))
        self.assertEqual(struct.unpack("<5H", self.node.call("read", address=0, length=10)["read"]["data"]), expected)

    def test_a_repeated_request_has_no_effect_even_after_a_kill(self):
        session, large = txn.Session(self.node), struct.pack("<d", 1e308)
        request = {"id": session.id(1), "rows": rows(0, 0, type=FLOAT64, operand_type=FLOAT64, operands=large)}
        answers = [self.node.call("update", **request)]
        self.node.call("write", address=0, data=word(5))
        self.grid.kill(0)
        self.grid.start(0)
        self.node = self.connect()
        answers += [self.node.call("update", **request), self.node.call("resolve", id=session.id(1), want_answer=True)]
        for answer in answers:  # each reports the overflow
            self.assertEqual((said(answer), answer["transaction"]["answer"]), ("COMMITTED", word(1)))
        self.assertEqual(self.sum(0), 5)

    def test_invalid_requests_change_nothing(self):
        updates = [
            ({}, "operation 0 on type 0"),
            (rows(0, operation=6), "operation 6"),
            (rows(0, type=13), "type 13"),
            (rows(0, operation=(1 << 64) - 1), "is unknown"),
            (rows(0, operand_type=FLOAT64), "operand_type 2"),
            (rows(0, operation=ASSIGN, type=FLOAT16, operand_type=FLOAT16), "operation 7 on type 7"),
            (box(2), "pairs"),
            (box(*[1, 8] * 9), "pairs"),
            (box(0, 8), "count 0"),
            (box(2, 8, 2, 8), "overlap"),
            (box(2, 4), "overlap"),
            (box(1 << 61, 8, 1, 8, operand_axes=4), "does not exist"),
            (box(1 << 62, 8), "2^64"),
            (box(2, MAX_MESSAGE), "max_message"),
            (box(2, 8, length=16), "length must be 0"),
            (box(2, 8, addresses=words(0, 64)), "one address"),
            (box(2, 8, operand_axes=1), "needs 2"),
            (box(9, 8, mask=b"1"), "the axes need 2"),
            (rows(0, mask=b"1"), "need axes"),
            (rows(), "no addresses"),
            (rows(0, length=0), "a row has 0 bytes"),
            (rows(0, length=12), "a row has 12 bytes"),
            (rows(0, operands=b""), "operands has 0 bytes"),
            (rows(0, operands=b"123"), "operands has 3 bytes"),
            (rows(0, operands=bytes(16)), "2 operands for 1 elements"),
            (rows(0, addresses=b"123"), "not a valid Request"),
            (rows(8, 0), "sort the rows"),
            (rows(0, 4), "overlap"),
            (rows(*range(0, 1025 * 8, 8)), "more than 1024"),
            (rows(0, length=MAX_MESSAGE + 8), "max_message"),
            (rows(0, 0, length=1 << 63), "max_message"),
            (rows(*[0] * 9, length=MAX_MESSAGE // 8), "max_message"),
            (rows(0, length=MAX_MESSAGE, operands=bytes(MAX_MESSAGE)), "max_message"),
        ]
        cases = [("update", {"rows": fields}, "INVALID_ARGUMENT", text) for fields, text in updates] + [
            ("update", {"id": {"lane": 99}, "rows": rows(0)}, "INVALID_ARGUMENT", "lane 99"),
            ("update", {"rows": rows(0, MIB - 4)}, "WRONG_NODE", "node 1"),
            ("update", {"rows": rows(0, -4)}, "OUT_OF_RANGE", "leaves the grid"),
            ("reduce", {}, "INVALID_ARGUMENT", "operation 0 on type 0"),
            ("reduce", total(0, operation=13), "INVALID_ARGUMENT", "operation 13"),
            ("reduce", total(0, type=13), "INVALID_ARGUMENT", "type 13"),
            ("reduce", total(0, operation=COPY), "INVALID_ARGUMENT", "needs axes"),
            ("reduce", box_total(2, 4), "INVALID_ARGUMENT", "overlap"),
            ("reduce", box_total(2, 8, length=16), "INVALID_ARGUMENT", "length must be 0"),
            ("reduce", box_total(2, 8, operation=COPY), "INVALID_ARGUMENT", "reduces no axis"),
            ("reduce", box_total(2, 8, operation=DOT, operands=word(0)), "INVALID_ARGUMENT", "need 2 numbers"),
            ("reduce", box_total(2, 8, operation=HISTOGRAM, operands=word(0)), "INVALID_ARGUMENT", "2 or more"),
            ("reduce", box_total(MAX_MESSAGE // 8 + 1, 16), "INVALID_ARGUMENT", "max_message"),
            (
                "reduce",
                box_total(MAX_MESSAGE // 8, 8, operation=ARGMAX, kept_axes=1),
                "INVALID_ARGUMENT",
                "max_message",
            ),
            ("reduce", box_total(2, MIB), "WRONG_NODE", "node 1"),
            ("reduce", box_total(2, 1 << 63), "OUT_OF_RANGE", "leaves the grid"),
            ("rows", {}, "INVALID_ARGUMENT", "1 to 1024 addresses"),
            ("rows", {"length": 1, "addresses": words(*range(1025))}, "INVALID_ARGUMENT", "1 to 1024 addresses"),
            ("rows", {"length": 1 << 63, "addresses": words(0, 0)}, "INVALID_ARGUMENT", "max_message"),
            ("rows", {"length": MAX_MESSAGE, "addresses": words(0, 0)}, "INVALID_ARGUMENT", "max_message"),
            ("rows", {"length": 2, "addresses": words(0, 8), "data": b"123"}, "INVALID_ARGUMENT", "one row for each"),
            ("rows", {"length": 2, "addresses": words(0, 1), "data": b"1234"}, "INVALID_ARGUMENT", "overlap"),
            ("rows", {"length": 2, "addresses": words(MIB - 1)}, "WRONG_NODE", "node 1"),
            ("reduce", total(0, 0), "INVALID_ARGUMENT", "0 bytes"),
            ("reduce", total(0, 12), "INVALID_ARGUMENT", "12 bytes"),
            ("reduce", total(0, MAX_MESSAGE + 8), "INVALID_ARGUMENT", "max_message"),
            ("reduce", total(MIB - 4), "WRONG_NODE", "node 1"),
            ("reduce", total(8, (1 << 64) - 8), "OUT_OF_RANGE", "leaves the grid"),
        ]
        for operation, fields, status, text in cases:
            with self.subTest(operation=operation, text=text):
                answer = self.node.call(operation, **fields)
                self.assertEqual(answer["status"], status)
                self.assertIn(text, answer["message"])
        self.assertEqual(self.sum(0, MAX_MESSAGE), 0)

    def test_repetitions_count_for_the_statistics_and_for_inline_max(self):
        for count, to_worker in (INLINE_MAX // 8, False), (INLINE_MAX // 8 + 1, True):
            for counter, operation, fields in (
                ("transaction", "update", {"rows": rows(*[0] * count)}),
                ("read", "reduce", total(0, 8 * count)),
            ):
                before = self.status()
                self.assertEqual(self.node.call(operation, **fields)["status"], "OK")
                after = self.status()
                self.assertEqual(after["jobs_handed_to_workers"] - before["jobs_handed_to_workers"], to_worker)
                self.assertEqual(after[counter]["bytes"] - before[counter]["bytes"], 8 * count)

    def test_the_operation_log_has_each_row(self):
        self.node.call("update", rows=rows(0x41230, 0x41230, 0x44560))
        self.sum(0x47890)
        log = pathlib.Path(self.grid.path("ops.log"))
        wait_until(lambda: "0x47890" in log.read_text(encoding="utf-8"), what="the log")
        lines = [
            line
            for line in log.read_text(encoding="utf-8").splitlines()
            if "0x41230" in line or "0x44560" in line or "0x47890" in line
        ]
        self.assertEqual(
            [["update" in line, "reduce" in line] for line in lines], [[True, False]] * 2 + [[False, True]]
        )

    def test_both_wait_for_a_prepared_transaction(self):
        session, found = txn.Session(self.node), []
        for sequence, (operation, fields) in enumerate([("update", {"rows": rows(0)}), ("reduce", total(0))], 1):
            self.assertEqual(said(session.prepare(sequence, writes=[txn.write(0, word(10 * sequence))])), "PREPARED")
            waiter = self.connect()
            waiter.send(operation, **fields)
            self.assertIn("node_status", waiter.call("status"))  # it overtakes the request that waits
            session.decide(sequence, True)
            answer = waiter.receive()
            found.append(answer["reduce"]["value"] if operation == "reduce" else self.sum(0))
        self.assertEqual(found, [11, 20])

    def test_concurrent_updates_are_atomic(self):
        """Each adds 1 to the first half of a range, and -1 to the second."""
        count, length = case.scale(200, 30), 32 << 10
        request = rows(0, length=length, operands=word(1) * (length // 16) + word(-1) * (length // 16))

        def update(node):
            for _ in range(count):
                node.call("update", rows=request)

        threads = [threading.Thread(target=update, args=(self.connect(),)) for _ in range(3)]
        for thread in threads:
            thread.start()
        sums = set()
        while any(thread.is_alive() for thread in threads):
            sums.add(self.sum(0, length))
        self.assertEqual((sums | {0}, self.sum(0)), ({0}, 3 * count))


class Guards(unittest.TestCase):
    def test_structures_are_protected(self):
        with (
            Grid(segment_size="4MiB") as grid,
            wire.Connection(grid.port(), hello=False) as node,
        ):
            grid.mcomp("region", "create", "before", "4KiB")
            grid.mcomp("dict", "put", "carts", "key", "value")
            node.call("hello", protocol_version=1, supports_growth=True, protect_structures=True)
            entry = node.call("look_up", name="dict/carts")["look_up"]["regions"][0]["entry"]
            address, length = struct.unpack_from("<2Q", entry, 16)
            around = box(2, length + 8, operation=ASSIGN, addresses=word(address - 8))  # only its gap covers it
            for operation, fields in (
                ("update", {"rows": rows(address)}),
                ("update", {"rows": around}),
                ("rows", {"length": 1, "addresses": word(address), "data": b"1"}),
            ):
                answer = node.call(operation, **fields)
                self.assertEqual(answer["status"], "FAILED_PRECONDITION")
                self.assertIn("dict/carts", answer["message"])
            self.assertEqual(node.call("update", rows=rows(4 * MIB - 4096))["status"], "FAILED_PRECONDITION")


if __name__ == "__main__":
    case.main()
