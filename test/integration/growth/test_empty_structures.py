#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Structures start small, and those that were only read give way when memory or names run short."""

import asyncio
import concurrent.futures
import json
import unittest
from typing import Any

from lib import case
from lib.grid import Grid
from lib.names import NamesGrid
from lib.python_client import mcomp
from lib.waiting import PATIENCE_S
from lib.wire import Connection

KIB, MIB = 1 << 10, 1 << 20
SMALLEST = 256 * KIB
DISPOSABLE_LENGTH_AT = 136  # older servers leave this word at 0
VALUE = b"v" * 3000


class EmptyTestCase(unittest.TestCase):
    def start(self, nodes: int, mib: int, kind: Any = Grid, **options: Any) -> None:
        self.grid = self.enterContext(kind(nodes=nodes, segment_size=mib * MIB, **options))
        self.client = self.connect()

    def connect(self, **options: Any) -> mcomp.Grid:
        return self.enterContext(mcomp.Grid(self.grid.config, timeout=PATIENCE_S, **options))

    def connect_as(self, user: str) -> mcomp.Grid:
        with self.grid.acting_as(user):
            return self.connect()

    def lengths(self) -> dict[str, int]:
        return {info.name: info.length for info in self.client.regions() if not info.name.startswith("migration/")}

    def read_missing(self, count: int, prefix: str = "cart:") -> None:
        for number in range(count):
            self.assertIsNone(self.client.dict(f"{prefix}{number}").get("apples"))


class Sizes(EmptyTestCase):
    def test_structures_grow_from_the_smallest_length_and_return_to_it(self) -> None:
        self.start(2, 32)
        values, jobs, sized = self.client.dict("values"), self.client.jobs("jobs"), self.client.dict("sized", size=MIB)
        values["short"] = sized["short"] = 1
        jobs.put(1)
        self.assertTrue(self.client.limiter("rate", 10, per=60).allow("key"))
        expected = {"dict/values": SMALLEST, "jobs/jobs": SMALLEST, "dict/rate": SMALLEST, "dict/sized": MIB}
        self.assertEqual(self.lengths(), expected)
        long = VALUE * 300
        self.client.transaction().put(values, "long", long).put(values, "other", long).commit()
        jobs.put(long)
        self.assertEqual([values.pop("long"), values.pop("other")], [long, long])
        for data in 1, long:
            with jobs.take() as job:
                self.assertEqual(job.data, data)
        self.grid.mcomp("region", "shrink")
        self.assertEqual(self.lengths(), expected)

    def test_restored_structures_keep_their_lengths_and_can_shrink(self) -> None:
        self.start(1, 32, snapd=True)
        self.grid.mcomp("dict", "load", "loaded", "-", stdin=b'{"key": "k", "value": 1}\n')
        self.client.dict("sized", size=MIB)["k"] = 1
        self.client.jobs("jobs").put(1)
        grown = self.client.dict("grown")
        expected = {**self.lengths(), "dict/grown": SMALLEST}
        self.assertEqual(expected["dict/loaded"], SMALLEST)
        grown.put_many({str(i): VALUE for i in range(100)})  # too few for a split
        self.grid.mcomp("snapshot", "now")
        for name in "dict/loaded", "dict/sized", "jobs/jobs", "dict/grown":
            self.client.drop_region(name)
            self.grid.mcomp("snapshot", "restore", "--yes", "newest", name)
        self.assertEqual({**self.lengths(), "dict/grown": SMALLEST}, expected)
        self.assertEqual(len(grown), 100)
        grown.clear()
        self.grid.mcomp("region", "shrink")
        self.assertEqual(self.lengths(), expected)

    def test_doctor_names_an_empty_split_dictionary(self) -> None:
        def has_hint() -> bool:
            findings = json.loads(self.grid.mcomp("doctor", "--json", check=False).stdout)
            return any("dict/values is empty" in finding["text"] for finding in findings)

        self.start(2, 8)
        values = self.client.dict("values")
        for first in range(0, 3000, 100):
            values.put_many({str(first + i): VALUE for i in range(100)})
        self.assertIn("dict-1/values", self.lengths())
        self.assertFalse(has_hint())
        values.clear()
        self.assertTrue(has_hint())


class Unwritten(EmptyTestCase):
    def test_only_unwritten_dictionaries_without_options_are_dropped(self) -> None:
        self.start(2, 8)
        client = self.client
        client.dict("written")["key"] = client.dict("emptied")["key"] = 1
        del client.dict("emptied")["key"]
        for values in client.dict("sized", size=MIB), client.dict("wide", nodes=2), client.cache("cache"):
            values.get("key")
        for arguments in ["created"], ["shrunk", "2MiB"]:
            self.grid.mcomp("dict", "create", *arguments)
            self.grid.mcomp("region", "shrink", f"dict/{arguments[0]}")
        kept = self.lengths()
        handles = [client.dict(f"open:{number}") for number in range(5)]
        self.assertEqual([values.get("key") for values in handles], [None] * 5)
        self.read_missing(70)
        self.assertEqual({name: length for name, length in self.lengths().items() if "cart" not in name}, kept)
        self.assertEqual((handles[0].get("key"), list(handles[1])), (None, []))
        handles[2]["key"] = 2
        handles[3].put_many({"key": 3})
        client.transaction().put(handles[4], "key", 4).commit()
        self.assertEqual([client.dict(f"open:{number}")["key"] for number in (2, 3, 4)], [2, 3, 4])

    def look_at_missing(self, count: int) -> None:
        for number in range(count):
            jobs, log = self.client.jobs(f"missing:{number}"), self.client.log(f"missing:{number}")
            self.assertFalse(any(jobs.counts()) or jobs.get(1) or jobs.failed() or jobs.take() or jobs.cancel(1))
            self.assertFalse(log.state().last or list(log.read(wait=0)))

    def open_part(self, node: Connection, name: str, **fields: Any) -> dict[str, int]:
        (part,) = (
            {"address": info.address, "length": info.length} for info in self.client.regions() if info.name == name
        )
        return {**part, "id": node.call("open_part", part=part, **fields)["open_part"]["id"]}

    def test_only_unused_queues_and_logs_without_options_are_dropped(self) -> None:
        self.start(1, 16)
        client, node = self.connect(protect_structures=False), self.enterContext(Connection(self.grid.port(0)))
        self.look_at_missing(3)  # the first logs get their whole capacity
        client.log("written").append(1)
        client.jobs("emptied").put(1)
        client.jobs("emptied").take().done()
        client.jobs("attempts", attempts=2).counts()
        for name, size in ("sized", MIB), ("grown", None), ("kept", None), ("older", None), ("awaited", None):
            client.jobs(name, size).counts()
            client.log(name, size).state()
        for prefix in "jobs/", "log/":
            client.grow_region(prefix + "grown", MIB)
            self.open_part(node, prefix + "kept", keep=True)
            client.write(self.open_part(node, prefix + "older")["address"] + DISPOSABLE_LENGTH_AT, bytes(8))
        for name in "selected", "taken":
            client.jobs(name).counts()
        node.call("job_select", parts=[self.open_part(node, "jobs/selected")])
        waiter = self.enterContext(Connection(self.grid.port(0)))
        waiter.send("job_wait", part=self.open_part(node, "jobs/awaited"), wait_ms=60000)
        waiter.send("log_read", part=self.open_part(node, "log/awaited"), wait_ms=60000)
        waiter.send(
            "execute_steps",
            items={"steps": [{"part": self.open_part(node, "jobs/taken"), "job_take": {}}]},
            wait_ms=60000,
        )
        waiter.call("status")
        kept = {name for name in self.lengths() if "missing" not in name}
        jobs, log = client.jobs("missing:0"), client.log("missing:0")
        self.look_at_missing(40)
        self.assertEqual({name for name in self.lengths() if "missing" not in name or name.endswith(":0")}, kept)
        self.assertEqual((jobs.put(1), log.append(1)), (1, 1))

    def test_awaited_queues_beyond_a_quarter_make_way_for_writes(self) -> None:
        self.start(1, 8)
        node = self.enterContext(Connection(self.grid.port(0)))
        for name in map(str, range(40)):
            self.client.jobs(name).counts()
            if f"jobs/{name}" in self.lengths():
                node.call("job_select", parts=[self.open_part(node, f"jobs/{name}")])
        full = self.lengths()
        self.read_missing(1)
        self.assertEqual(self.lengths(), full)
        self.client.dict("values")["key"] = 1
        self.assertEqual(sum(self.lengths().values()), 2 * MIB + SMALLEST)

    def test_cancelled_takes_do_not_use_up_a_quota(self) -> None:
        async def cancel_takes() -> None:
            async with mcomp.aio.Grid(self.grid.config, timeout=PATIENCE_S) as grid:
                for queue in grid.jobs("first"), grid.jobs("second"):
                    await queue.counts()
                    take = asyncio.ensure_future(queue.take(PATIENCE_S))
                    await queue.counts()  # gives the take time to reach the node
                    take.cancel()

        self.start(1, 16, NamesGrid, users={"shop": 'names = "*" quota = "512KiB"'})
        with self.grid.acting_as("shop"):
            asyncio.run(cancel_takes())
        self.assertTrue(self.connect_as("shop").dict("values").put("key", 1))

    def test_doctor_reports_that_no_structure_fits(self) -> None:
        self.start(1, 8)
        self.client.create_region("most", 7 * MIB)
        self.assertNotIn(b"memory is", self.grid.mcomp("doctor", check=False).stdout)
        with self.assertRaises(mcomp.ResourceExhausted):
            for number in range(8):
                self.client.create_region(f"rest{number}", SMALLEST // 2)
        self.assertRegex(self.grid.mcomp("doctor", check=False).stdout, b"hint +grid +the grid's memory is")

    def test_queues_and_logs_make_way_in_a_quota(self) -> None:
        self.start(2, 16, NamesGrid, users={"shop": 'names = "*" quota = "4MiB"'})
        self.client = self.connect_as("shop")
        self.look_at_missing(12)
        self.client.dict("values")["key"] = 1

    def test_they_make_way_for_regions_and_growth(self) -> None:
        self.start(1, 8)
        self.read_missing(26)
        self.client.create_region("large", 6 * MIB)
        self.client.drop_region("large")
        values = self.client.dict("values")
        values["first"] = 1
        self.read_missing(26)
        values.put_many({str(number): VALUE for number in range(1500)})
        self.assertEqual(len(values), 1501)

    def test_they_make_way_in_a_full_directory(self) -> None:
        self.start(1, 1)
        self.read_missing(2)
        with self.assertRaisesRegex(mcomp.ResourceExhausted, "directory"):
            for number in range(300):
                self.client.create_region(f"plain{number}", 8, alignment=64)
        self.assertFalse([name for name in self.lengths() if "cart" in name])

    def test_reads_cost_a_user_neither_names_nor_quota(self) -> None:
        users = {
            "shop": 'names = "shop:*" quota = "all" max_names = 3',
            "bank": 'names = "bank:*" quota = "768KiB"',
            "viewer": 'read_names = "shop:shown, bank:shown"',
        }
        self.start(2, 8, NamesGrid, users=users)
        self.read_missing(1, "other:")
        for user, setting in ("shop", "`max_names`"), ("bank", "`quota`"):
            client = self.connect_as(user)
            first = client.dict(f"{user}:first")
            self.assertEqual((len(client.dict(f"{user}:shown")), len(first)), (0, 0))
            self.read_missing(4, f"{user}:")
            client.dict(f"{user}:second")["key"] = 1
            self.assertNotIn(f"dict/{user}:first", self.lengths())
            first["key"] = 1
            self.assertRaisesRegex(mcomp.ResourceExhausted, setting, client.dict(f"{user}:third").put, "key", 1)
            self.assertIsNone(self.connect_as("viewer").dict(f"{user}:shown").get("key"))
        self.assertIn("dict/other:0", self.lengths())

    def test_a_transaction_on_too_many_new_dictionaries_is_refused(self) -> None:
        self.start(2, 8, NamesGrid, users={"shop": 'names = "*" quota = "all" max_names = 1'})
        shop = self.connect_as("shop")
        with self.assertRaisesRegex(mcomp.ResourceExhausted, "`max_names`"):
            shop.transaction().put(shop.dict("first"), "key", 1).put(shop.dict("second"), "key", 1).commit()

    def test_a_concurrent_first_write_takes_effect_once(self) -> None:
        self.start(2, 64)
        nodes = [self.enterContext(Connection(self.grid.port(node))) for node in range(2)]
        total = self.client.dict("total")
        rounds = case.scale(200, 20)

        def write(client: mcomp.Grid, number: int) -> None:
            values = client.dict(f"values:{number}")
            for _ in range(1 + number % 5):
                self.assertIsNone(values.get("count"))
            if number < 20:
                jobs, log = client.jobs(str(number)), client.log(str(number))
                self.assertEqual((jobs.get(1), log.state().last, jobs.put(1), log.append(1)), (None, 0, 1, 1))
            if number % 2:
                values.add("count", 1)
            else:
                client.transaction().add(values, "count", 1).add(client.dict("total"), "count", 1).commit()

        with concurrent.futures.ThreadPoolExecutor(3) as pool:
            clients = [self.connect() for _ in range(3)]
            for future in [pool.submit(write, clients[number % 3], number) for number in range(rounds)]:
                for _ in range(5):
                    for node in nodes:
                        node.call("reclaim", drop_unwritten=True)
                future.result()
        self.assertEqual([self.client.dict(f"values:{number}").get("count") for number in range(rounds)], [1] * rounds)
        for name in map(str, range(20)):
            self.assertEqual((self.client.jobs(name).counts().waiting, self.client.log(name).state().last), (1, 1))
        self.assertEqual(total["count"], (rounds + 1) // 2)


if __name__ == "__main__":
    case.main()
