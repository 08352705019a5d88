# SPDX-License-Identifier: Apache-2.0
"""Partitioned dictionaries: all clients see the same one, whichever creates it, even if parts are lost."""

from __future__ import annotations

import asyncio
import json
import unittest
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import support
from lib import grid as real
from lib.waiting import PATIENCE_S
from lib.wire import Connection

import mcomp
from mcomp import aio
from mcomp._structures.layout import Layout, PartLocation, equal_range
from mcomp._data.regions import RegionInfo

MIB = 1 << 20


class Vectors(unittest.TestCase):
    def test_key_to_part_mapping(self) -> None:
        for case in json.loads(
            (support.ROOT / "test" / "compat" / "vectors" / "dictionaries.json").read_text(encoding="utf-8")
        )["cases"]:
            names = [
                f"dict-{number}/{case['dictionary']}" if number else f"dict/{case['dictionary']}"
                for number in range(case["parts"])
            ]
            layout = Layout(
                [
                    PartLocation(RegionInfo(name, 0, MIB), 1, equal_range(number, len(names)))
                    for number, name in enumerate(names)
                ]
            )
            self.assertEqual(layout.part_for(bytes.fromhex(case["key"])).info.name, case["region"], case["name"])


class PartitionedDictionaries(unittest.TestCase):
    def open(self, **options: Any) -> None:
        self.real = self.enterContext(real.Grid(**{"nodes": 3, "segment_size": 8 * MIB, **options}))
        self.grid = self.enterContext(mcomp.Grid(self.real.config, timeout=PATIENCE_S, strict_names=False))

    def nodes(self, name: str) -> list[int]:
        """Returns the nodes that store the dictionary's regions."""
        return sorted(info.address // (8 * MIB) for info in self.grid.regions() if info.name.endswith(f"/{name}"))

    def test_other_clients_discover_the_partitioning(self) -> None:
        self.open(migration="off")  # so that no part is split
        one = self.grid.dict("one", 3 * MIB, nodes="all")
        values = {str(number): "x" * 1000 for number in range(5000)}  # enough to make each part grow
        one.update(values)
        self.assertEqual(self.nodes("one"), [0, 1, 2])
        with mcomp.Grid(self.real.config, timeout=PATIENCE_S) as grid:
            other = grid.dict("one")
            self.assertEqual((len(other), dict(other.items())), (5000, values))
            self.assertEqual((other.add("n", 5), one.add("n"), other.pop("n"), one.get("n")), (5, 6, 6, None))
            state = json.loads(self.real.mcomp("--json", "dict", "status", "one").stdout)
            self.assertEqual((state["entries"], state["parts"]), (5000, 3))
            self.assertEqual(self.real.mcomp("dict", "get", "one", "4999").stdout.strip(), b"x" * 1000)
            one.clear()
            self.assertEqual(list(other), [])

    def test_dropped_dictionary_is_recreated_with_other_parts(self) -> None:
        self.open()
        one, other = self.grid.dict("one", nodes=3), self.grid.dict("one", nodes=2)
        for _ in range(2):
            one.update({str(number): number for number in range(50)})
            self.assertRaises(mcomp.FailedPrecondition, self.grid.drop_region, "dict-1/one")
            self.grid.drop_region("dict/one")
            self.assertEqual(self.grid.regions(), [])
            self.assertIsNone(other.get("7"))
            self.assertEqual(len(self.nodes("one")), 2)
            other["7"] = 7
            self.assertEqual((one["7"], dict(one.items())), (7, {"7": 7}))
            self.real.mcomp("region", "drop", "dict/one")
            self.assertEqual(self.grid.regions(), [])

    def test_concurrent_creation(self) -> None:
        self.open()

        def count(number: int) -> int:
            with mcomp.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                visits = grid.dict("visits", MIB, nodes=number % 3 + 1)
                return max(visits.add(str(key)) for _ in range(20) for key in range(20))

        with ThreadPoolExecutor(6) as pool:
            self.assertEqual(max(pool.map(count, range(6))), 120)
        visits = self.grid.dict("visits")
        self.assertEqual(dict(visits.items()), {str(key): 120 for key in range(20)})

    def test_incomplete_creation_is_finished_by_the_next_client(self) -> None:
        self.open()
        self.real.mcomp("region", "create", "dict/one", MIB, "--node", 1)
        region = self.grid.region("dict/one").info
        part = {"address": region.address, "length": region.length}
        with Connection(self.real.port(1)) as connection:
            self.assertEqual(connection.call("open_part", part=part, dict={"parts": 3})["status"], "OK")
        one = self.grid.dict("one")
        one.update({str(number): number for number in range(50)})
        self.assertEqual((len(self.nodes("one")), len(one)), (3, 50))

    def test_leftover_part_is_reported(self) -> None:
        self.open()
        # as if an older client had dropped only dict/one
        self.real.mcomp("region", "create", "dict-1/one", MIB, "--node", 0, "--align", "64KiB")
        region = self.grid.region("dict-1/one").info
        with Connection(self.real.port(0)) as connection:
            connection.call("open_part", part={"address": region.address, "length": region.length}, dict={})
        self.assertIn(b"'mcomp region drop dict-1/one'", self.real.mcomp("doctor", check=False).stdout)
        with self.assertRaisesRegex(
            mcomp.FailedPrecondition,
            "dict-1/one is left from an earlier dictionary one: run 'mcomp region drop dict/one'",
        ):
            self.grid.dict("one", nodes="all").get("x")
        self.assertIn(b"'mcomp region drop dict/one'", self.real.mcomp("dict", "get", "one", "x", check=False).stderr)
        self.real.mcomp("region", "drop", "dict/one")
        self.assertIsNone(self.grid.dict("one", nodes="all").get("x"))

    def test_lost_part_is_recreated(self) -> None:
        self.open()
        values = {str(number): number for number in range(300)}
        for part, command in ((0, False), (0, True), (1, False)):
            self.grid.dict("one", 3 * MIB, nodes=3).update(values)
            info = self.grid.region(f"dict-{part}/one" if part else "dict/one").info
            with mcomp.Grid(self.real.config, timeout=PATIENCE_S, protect_structures=False) as unprotected:
                unprotected.write(info.address, bytes(info.length))
            if command:
                self.assertEqual(json.loads(self.real.mcomp("--json", "dict", "status", "one").stdout)["parts"], 3)
            with mcomp.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                left = dict(grid.dict("one").items())
                self.assertTrue(100 < len(left) < 300 and left.items() <= values.items(), len(left))
                grid.dict("one")["new"] = 1
            self.assertEqual((self.nodes("one"), self.grid.dict("one").pop("new")), ([0, 1, 2], 1))

    def test_ordinary_regions_may_have_part_names(self) -> None:
        self.open()
        for name in ("dict/words", "dict-1/words"):
            self.grid.create_region(name, 1000, node=0)
        self.grid.drop_region("dict/words")
        self.assertEqual([info.name for info in self.grid.regions()], ["dict-1/words"])
        self.grid.create_region("dict/words", 1000)
        self.grid.drop_region("dict-1/words")
        self.assertEqual([info.name for info in self.grid.regions()], ["dict/words"])

    def test_invalid_arguments_are_rejected(self) -> None:
        self.open()
        for nodes in (0, 4, "some", 1.5, True):
            self.assertRaisesRegex(mcomp.InvalidArgument, "use 1 to 3", self.grid.dict, "one", nodes=nodes)
        self.assertRaisesRegex(mcomp.InvalidArgument, "up to 55 characters", self.grid.dict, "n" * 56, nodes=2)

    def test_caches_limiters_and_asyncio(self) -> None:
        self.open()

        async def run() -> None:
            async with aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                pages, logins = grid.cache("pages", 3 * MIB, nodes="all"), grid.limiter("logins", 3, per=1e6, nodes=2)
                self.assertIsNone(await pages.get("0"))
                await asyncio.gather(*(pages.put(str(number), "x" * 1000) for number in range(6000)))
                found = {key async for key, _ in pages.items()}
                self.assertTrue(2000 < len(found) < 3000, len(found))
                self.assertEqual(await pages.count(), len(found))
                for user in range(10):
                    self.assertEqual([bool(await logins.allow(str(user))) for _ in range(4)], [True, True, True, False])

        asyncio.run(run())
        self.assertEqual((self.nodes("pages"), len(self.nodes("logins"))), ([0, 1, 2], 2))

    def test_a_transaction_changes_several_parts(self) -> None:
        self.open()
        one = self.grid.dict("one", nodes="all")
        for number in range(20):
            self.grid.transaction().add(one, f"from {number}", -1).add(one, f"to {number}", 1).commit()
        self.assertEqual(
            dict(one.items()),
            {**{f"from {number}": -1 for number in range(20)}, **{f"to {number}": 1 for number in range(20)}},
        )
        self.assertRaises(
            mcomp.StepRefused, self.grid.transaction().add(one, "to 3", 1).put(one, "to 4", 5, if_absent=True).commit
        )
        self.assertEqual((one["to 3"], one["to 4"]), (1, 1))

    def test_counters_are_exact_when_servers_are_killed(self) -> None:
        self.open()
        visits = self.grid.dict("visits", nodes="all")

        def count(_: int) -> None:
            for number in range(600):
                visits.add(str(number % 30))

        with ThreadPoolExecutor(4) as pool:
            counting = [pool.submit(count, number) for number in range(4)]
            for node in range(3):
                while sum(visits.values()) < 500 * (node + 1):
                    pass
                self.real.kill(node)
                self.real.start(node)
            for one in counting:
                one.result()
        self.assertEqual(dict(visits.items()), {str(key): 80 for key in range(30)})


if __name__ == "__main__":
    unittest.main()
