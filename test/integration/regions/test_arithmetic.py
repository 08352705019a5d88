#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""mcomp_region_update() and mcomp_region_reduce(), called through ctypes."""

import array
import ctypes
import math
import operator
import random
import struct
import unittest

from lib import case, wire
from lib.c_client import INVALID_ARGUMENT, LONG_TIMEOUT_MS, OK, OUT_OF_RANGE, Client
from lib.grid import Grid
from lib.old_release import OldReleaseRelay
from lib.python_client import mcomp
from lib.relay import Relay
from lib.waiting import PATIENCE_S

NOT_FOUND, UNIMPLEMENTED = 5, 12
DONE, NOT_DONE = 1, 2  # enum mcomp_outcome
UPDATES = dict(enumerate((operator.add, operator.sub, operator.mul, min, max), 1))
SUM, REAL_SUM, SQUARES, MINIMUM, MAXIMUM, NONZERO = range(1, 7)
TYPES = {"f4": "f", "f8": "d", "i4": "i", "i8": "q", "u4": "I", "u8": "Q"}
SEGMENT_BYTES = 256 << 10


class Number(ctypes.Structure):
    """struct mcomp_number"""

    _fields_ = (("real", ctypes.c_double), ("integer", ctypes.c_int64))


class Span(ctypes.Structure):
    """struct mcomp_span"""

    _fields_ = (("address", ctypes.c_uint64), ("length", ctypes.c_uint64), ("outcome", ctypes.c_int))


class Error(ctypes.Structure):
    """struct mcomp_error"""

    _fields_ = (
        ("head", ctypes.c_uint32 * 3),
        ("text", ctypes.c_char * 512),
        ("span_count", ctypes.c_uint32),
        ("spans", Span * 64),
    )


class Arithmetic(unittest.TestCase):
    def setUp(self):
        self.servers = self.enterContext(Grid(nodes=3, segment_size=SEGMENT_BYTES, server='max_message = "16KiB"'))
        self.grid = self.enterContext(mcomp.Grid(self.servers.config, timeout=PATIENCE_S))
        self.client, self.handle, self.error = None, ctypes.c_void_p(), Error()

    def create(self, shape, dtype):
        """Creates a region, and opens it in C."""
        region = self.grid.create_region("table", shape=shape, dtype=dtype)
        self.client = self.enterContext(Client(self.servers))
        library = self.client.library
        self.handle = ctypes.c_void_p()
        status = library.mcomp_region_open(
            self.client.handle, b"table", ctypes.byref(self.handle), LONG_TIMEOUT_MS, None
        )
        self.assertEqual(status, OK)
        self.addCleanup(library.mcomp_region_close, self.handle)
        return region

    def update(self, operation, rows, operands):
        indices, error = (ctypes.c_uint64 * len(rows))(*rows), ctypes.byref(self.error)
        call = self.client.library.mcomp_region_update
        return call(
            self.handle, operation, indices, ctypes.c_size_t(len(rows)), bytes(operands), LONG_TIMEOUT_MS, error
        )

    def reduce(self, operation, first, count):
        """Returns the result, or the status if the call fails."""
        number, rows = Number(), map(ctypes.c_uint64, (first, count))
        call = self.client.library.mcomp_region_reduce
        return call(self.handle, operation, *rows, ctypes.byref(number), LONG_TIMEOUT_MS, None) or number

    def test_all_operations_and_types(self):
        """Rows span nodes, exceed a message, and are more than a request can have."""
        rng = random.Random(1)
        for (dtype, code), (columns, count) in zip(TYPES.items(), [(3, 1500), (3001, 6), (1, 3000), (7, 700)] * 2):
            model = array.array(code, bytes(SEGMENT_BYTES * 3 // 2))
            rows = len(model) // columns
            model = array.array(code, [rng.randrange(20, 40)] * (rows * columns))
            region = self.create((rows, columns), dtype)
            region.write(0, model)
            border = SEGMENT_BYTES // model.itemsize // columns
            for operation, function in UPDATES.items():
                indices = [rng.randrange(rows) for _ in range(count)] + [border] * 2
                low = 0 if code.isupper() else -3
                operands = array.array(
                    code, rng.choices(range(low, 4) if operation < 4 else range(low, 90), k=len(indices) * columns)
                )
                self.assertEqual(self.update(operation, indices, operands), OK, self.error.text)
                for number, operand in enumerate(operands):
                    at = indices[number // columns] * columns + number % columns
                    model[at] = function(model[at], operand)
                self.assertTrue(array.array(code, region.read(0, region.info.length)) == model, (dtype, operation))
                part = model[columns : (rows - 1) * columns]
                expected = [
                    sum(part),
                    sum(part),
                    sum(x * x for x in part),
                    min(part),
                    max(part),
                    len(part) - part.count(0),
                ]
                found = [self.reduce(reduction, 1, rows - 2) for reduction in range(SUM, NONZERO + 1)]
                self.assertEqual([number.real for number in found], expected, dtype)
                self.assertEqual(found[MINIMUM - 1].integer, 0 if code in "fd" else min(part))
            self.grid.drop_region("table")
            self.assertEqual((self.update(1, [0], bytes(8 * columns)), self.reduce(SUM, 0, 1)), (NOT_FOUND, NOT_FOUND))

    def test_extremes_across_nodes(self):
        rows = SEGMENT_BYTES // 8 + 8
        for dtype, first, last in ("i8", (1 << 62) + 1, 1 << 62), ("i8", 1, -1), ("f8", 1, math.nan):
            region = self.create(rows, dtype)
            region.write(0, array.array(TYPES[dtype], [first] * (rows - 1) + [last]))
            found = self.reduce(MINIMUM, 0, rows)
            self.assertEqual(str(found.real if dtype == "f8" else found.integer), str(last))
            self.grid.drop_region("table")

    def test_16_bit_numbers_are_only_added(self):
        region = self.create((4, 2), "f2")
        self.assertEqual(self.update(1, [1, 1], struct.pack("<4e", 1.5, 2048, 0.25, 1)), OK)
        self.assertEqual(struct.unpack("<2e", region.read(4, 4)), (1.75, 2048))
        self.assertEqual((self.update(3, [1], bytes(4)), self.reduce(SUM, 0, 4)), (INVALID_ARGUMENT, INVALID_ARGUMENT))

    def test_invalid_calls_change_nothing(self):
        region = self.create(4, "i8")
        self.assertEqual(self.update(1, [0, 4], b"\1" * 16), OUT_OF_RANGE)
        self.assertIn(b"there is no row 4 in region table, which has 4", self.error.text)
        self.assertEqual([self.update(operation, [0], b"\1" * 8) for operation in (0, 6)], [INVALID_ARGUMENT] * 2)
        self.assertEqual(self.update(1, [], b""), OK)
        statuses = [self.reduce(*call) for call in ((SUM, 1, 4), (SUM, 1, -1), (SUM, 0, 0), (7, 0, 1))]
        self.assertEqual(statuses, [OUT_OF_RANGE, OUT_OF_RANGE, INVALID_ARGUMENT, INVALID_ARGUMENT])
        self.assertEqual(region.read(0, 32), bytes(32))
        self.grid.drop_region("table")
        self.create(4, "i2")
        self.assertEqual(self.update(1, [0], bytes(2)), INVALID_ARGUMENT)

    def test_a_new_epoch_is_checked_and_the_call_goes_on(self):
        self.create(SEGMENT_BYTES // 8 + 8, "i8")
        for expected in 1, 2:
            for call in lambda: self.update(1, [0], struct.pack("<q", 1)), lambda: self.reduce(SUM, 0, 1).integer:
                with wire.Connection(self.servers.port(0)) as node:
                    node.call("new_region_epoch")
                found = call()
            self.assertEqual(found, expected)

    def test_an_older_server_is_named_and_the_spans_say_what_was_done(self):
        self.enterContext(OldReleaseRelay(self.servers, "update", "reduce"))
        region = self.create(SEGMENT_BYTES // 8 + 8, "i8")
        self.assertEqual((self.update(1, [9, 3], bytes(16)), self.reduce(SUM, 0, 1)), (UNIMPLEMENTED, UNIMPLEMENTED))
        self.assertIn(b"upgrade the servers", self.error.text)
        spans = [(span.address, span.length, span.outcome) for span in self.error.spans[: self.error.span_count]]
        self.assertEqual(spans, [(0, 24, DONE), (24, region.info.length - 24, NOT_DONE)])

    def test_an_update_counts_once_if_an_older_backup_takes_over(self):
        executed = []

        def fail_over(body):
            request = wire.decode("Request", body)
            if "update" not in request:
                return body
            if not executed:  # the response is lost
                with wire.Connection(self.servers.port(0)) as node:
                    executed.append(node.call("update", **request["update"]))
                relay.cut()
            return wire.encode("Request", {"id": request["id"]})

        relay = self.enterContext(Relay(self.servers, fail_over))
        region = self.create(SEGMENT_BYTES // 8 + 8, "i8")
        self.assertEqual(self.update(1, [0], struct.pack("<q", 1)), OK, self.error.text)
        self.assertEqual(region.read(0, 8), struct.pack("<q", 1))


if __name__ == "__main__":
    case.main()
