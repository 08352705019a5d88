# SPDX-License-Identifier: Apache-2.0
"""Event logs on a real grid: waiting readers, killed servers, and the examples in the manual."""

from __future__ import annotations

import asyncio
import re
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import support
from lib import grid as real
from lib.pairs import Pairs
from lib.snapshots import repeat_if_late
from lib.waiting import PATIENCE_S, wait_until

import mcomp
from mcomp import aio

PAGE = support.ROOT / "docs" / "use" / "logs.md"
MIB = 1 << 20


class Logs(unittest.TestCase):
    def open(self, **options: Any) -> None:
        self.real = self.enterContext(real.Grid(**{"nodes": 2, "segment_size": 8 * MIB, **options}))
        self.grid = self.enterContext(mcomp.Grid(self.real.config, timeout=PATIENCE_S))

    def test_entries_are_appended_and_read(self) -> None:
        self.open()
        orders, values = self.grid.log("orders"), [{"who": "ana"}, "grün", b"\xff", 7, 0.5, None, "x" * 60000]
        self.assertEqual((list(orders.read(wait=0)), orders.state()[:3]), ([], (1, 0, 0)))
        begin = time.time()
        self.assertEqual([orders.append(value) for value in values], [1, 2, 3, 4, 5, 6, 7])
        found = list(orders.read(wait=0))
        self.assertEqual([(entry.number, entry.data) for entry in found], list(enumerate(values, 1)))
        self.assertLess(abs(found[0].time - begin), 3600)
        self.assertEqual(list(orders.read(5, wait=0)), found[5:])
        state = orders.state()
        self.assertEqual((state.first, state.last, state.first_time), (1, 7, found[0].time))
        self.assertTrue(0 < state.used < state.room)

    def test_readers_wait_for_new_entries(self) -> None:
        self.open()
        orders, count = self.grid.log("orders"), 300
        with ThreadPoolExecutor(3) as pool:
            readers = [
                pool.submit(lambda: [entry.data for _, entry in zip(range(count), orders.read())]) for _ in range(3)
            ]
            for number in range(count):
                orders.append(number)
            self.assertEqual([reader.result() for reader in readers], [list(range(count))] * 3)
        self.assertEqual(list(orders.read(count, wait=0.01)), [])

    def test_reader_of_a_dropped_log_gets_an_error(self) -> None:
        self.open()
        orders = self.grid.log("orders")
        orders.append("old")
        with ThreadPoolExecutor(1) as pool:
            waiting = pool.submit(lambda: list(orders.read(1, wait=PATIENCE_S)))
            self.grid.drop_region("log/orders")
            self.grid.log("orders").state()  # creates a new log, which has no entry 1 yet
            self.assertRaises(mcomp.OutOfRange, waiting.result)

    def test_reader_detects_a_replaced_log_that_has_grown_past_it(self) -> None:
        self.open()
        orders = self.grid.log("orders")
        self.assertEqual(list(orders.read(orders.append("old"), wait=0)), [])
        running = self.grid.log("orders").read(wait=0)
        old = next(running)
        wait_until(lambda: time.time() > old.time + 0.002)
        self.grid.drop_region("log/orders")
        for _ in range(5):
            self.grid.log("orders").append("new")
        self.assertRaisesRegex(mcomp.OutOfRange, "dropped or restored", next, running)
        for skip_gaps in False, False, True:  # a polling reader detects it too, however often it tries
            self.assertRaises(mcomp.OutOfRange, list, orders.read(1, wait=0, skip_gaps=skip_gaps))
        self.assertEqual([len(list(orders.read(after, wait=0))) for after in (0, 1)], [5, 4])

    def test_read_keeps_failing_while_a_new_log_grows_past_the_reader(self) -> None:
        self.open()
        orders = self.grid.log("orders")
        for _ in range(4):
            self.assertRaises(mcomp.OutOfRange, list, orders.read(2, wait=0))
            orders.append("new")

    def test_reader_learns_of_a_gap(self) -> None:
        self.open()
        orders = self.grid.log("orders", MIB)
        orders.append("first")
        running, skipping = orders.read(wait=0), orders.read(wait=0, skip_gaps=True)
        self.assertEqual((next(running).number, next(skipping).number), (1, 1))
        for _ in range(20):
            orders.append(bytes(50000))
        first = orders.state().first
        for reader in running, orders.read(1, wait=0), orders.read(1, wait=0), orders.read(first - 2, wait=0):
            self.assertRaisesRegex(mcomp.OutOfRange, f"left is {first}: pass skip_gaps=True", next, reader)
        for reader in skipping, orders.read(1, wait=0, skip_gaps=True), orders.read(first - 1), orders.read():
            self.assertEqual(next(reader).number, first)

        async def read(**options: bool) -> list[int]:
            async with aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                return [entry.number async for entry in grid.log("orders").read(1, wait=0, **options)]

        self.assertRaises(mcomp.OutOfRange, asyncio.run, read())
        self.assertEqual(asyncio.run(read(skip_gaps=True)), list(range(first, 22)))

    def test_full_log_discards_oldest_entries(self) -> None:
        self.open()
        orders = self.grid.log("orders", MIB)
        for number in range(40):
            orders.append(bytes([number]) * 50000)
        found = list(orders.read(wait=0))
        self.assertEqual((found[0].number, found[-1].number, len(found)), (41 - 15, 40, 15))
        self.grid.grow_region("log/orders", 2 * MIB)
        for number in range(40, 60):
            orders.append(bytes([number]) * 50000)
        # every entry since the write position reached the log's old end is retained
        self.assertEqual([entry.data[0] for entry in orders.read(wait=0)], list(range(30, 60)))

    def test_full_log_in_a_transaction_that_creates_a_dictionary(self) -> None:
        """Creating the new region makes the node ask whether the log's region has grown."""
        self.open()
        orders, totals = self.grid.log("orders", MIB), self.grid.dict("orders", MIB)
        for number in range(40):
            orders.append(bytes([number]) * 50000)
        self.grid.transaction().append(orders, bytes(50000)).add(totals, "n").commit()
        self.assertEqual((orders.state().last, totals["n"]), (41, 1))

    def test_appending_in_a_transaction(self) -> None:
        self.open()
        orders, stock = self.grid.log("orders"), self.grid.dict("stock")
        stock["apples"] = 7
        found = self.grid.transaction().append(orders, "bo").add(stock, "apples", -2).append(orders, "ana").commit()
        self.assertEqual((found.steps, [entry.data for entry in orders.read(wait=0)]), ([1, 5, 2], ["bo", "ana"]))
        with self.assertRaises(mcomp.StepRefused):
            self.grid.transaction().append(orders, "x").put(stock, "apples", 1, if_absent=True).commit()
        self.assertEqual(orders.state().last, 2)

    def test_invalid_use_is_rejected(self) -> None:
        self.open()
        orders = self.grid.log("orders")
        for call in (
            lambda: orders.append("x" * 60001),
            lambda: list(orders.read(-1)),
            lambda: list(orders.read(wait=-1)),
            lambda: self.grid.log("no\tnames"),
            lambda: self.grid.log("short", 1000),
        ):
            self.assertRaises(mcomp.InvalidArgument, call)
        self.assertRaises(mcomp.OutOfRange, lambda: list(orders.read(3)))
        self.real.mcomp("region", "create", "log/other", MIB)
        info = self.grid.region("log/other").info
        self.grid.write(info.address, b"something else" + bytes(100))
        self.assertRaises(mcomp.FailedPrecondition, self.grid.log("other").state)

    def test_survives_killed_servers(self) -> None:
        self.open()
        orders, count = self.grid.log("orders"), 40
        orders.state()
        node = self.grid.region("log/orders").info.address // (8 * MIB)
        with ThreadPoolExecutor(2) as pool:
            reader = pool.submit(lambda: [entry.data for _, entry in zip(range(count), orders.read())])
            for number in range(count):
                appending = pool.submit(orders.append, number)
                if number % 10 == 5:
                    self.real.kill(node)
                    self.real.start(node)
                self.assertEqual(appending.result(), number + 1)
            self.assertEqual(reader.result(), list(range(count)))

    def test_survives_failover(self) -> None:
        """The backup continues the numbering."""
        count = 300
        with (
            Pairs(nodes=3, segment_size=4 * MIB) as pairs,
            mcomp.Grid(pairs.config, timeout=PATIENCE_S) as grid,
            ThreadPoolExecutor(1) as pool,
        ):
            orders = grid.log("orders")
            orders.state()
            node = grid.region("log/orders").info.address // (4 * MIB)
            reader = pool.submit(lambda: [entry.data for _, entry in zip(range(count), orders.read())])
            for number in range(count):
                self.assertEqual(orders.append(number), number + 1)
                if number == count // 2:
                    pairs.lose(node)
            self.assertEqual(reader.result(), list(range(count)))
            pairs.start(node)
            pairs.wait_for_copies()
            pairs.assert_copies_are_equal()

    def test_snapshot_and_restore(self) -> None:
        self.open(snapd=True)
        orders = self.grid.log("orders")
        orders.append("a")
        file = repeat_if_late(lambda: self.grid.take_snapshot(timeout=PATIENCE_S))
        orders.append("b")
        self.grid.restore_snapshot(file, timeout=PATIENCE_S)
        self.assertRaises(mcomp.OutOfRange, lambda: list(orders.read(2, wait=0)))  # a reader that had seen "b"
        self.assertEqual((orders.append("c"), [entry.data for entry in orders.read(wait=0)]), (2, ["a", "c"]))

    def test_asyncio(self) -> None:
        self.open()

        async def main() -> None:
            async with aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                orders, found = grid.log("orders"), []

                async def follow() -> None:
                    async for entry in orders.read():
                        found.append(entry.data)
                        if len(found) == 20:
                            return

                reader = asyncio.create_task(follow())
                for number in range(20):
                    self.assertEqual(await orders.append(number), number + 1)
                await reader
                self.assertEqual((found, (await orders.state()).last), (list(range(20)), 20))
                self.assertEqual([entry.number async for entry in orders.read(18, wait=0)], [19, 20])

        asyncio.run(main())

    def test_manual_examples(self) -> None:
        self.open()
        namespace: dict[str, Any] = {}
        blocks = re.findall(r"```python\n(.*?)```", PAGE.read_text(encoding="utf-8"), re.S)
        self.assertGreaterEqual(len(blocks), 2)
        for block in blocks:
            code = block.replace("mcomp.Grid()", f"mcomp.Grid({str(self.real.config)!r})").replace(
                "orders.read(", "orders.read(wait=0, "
            )
            exec(code, namespace)  # pylint: disable=exec-used
            namespace["orders"].append({"who": "bo", "apples": 2})
        self.assertEqual((namespace["seen"]["stock"], namespace["stock"]["apples"]), (2, -5))
        namespace["grid"].close()


if __name__ == "__main__":
    unittest.main()
