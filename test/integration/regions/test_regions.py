#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Named regions: the directory stays consistent when clients crash, existing data is never overwritten, and errors
suggest a remedy."""

from __future__ import annotations

import json
import os
import pathlib
import subprocess
import unittest
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from lib import case, txn, wire
from lib.grid import Grid, Port, program
from lib.waiting import PATIENCE, PATIENCE_S, wait_until

KIB, MIB = 1 << 10, 1 << 20
K = MIB
DIED = 9


class RegionTestCase(unittest.TestCase):
    def open(self, nodes: int = 2, **options: Any) -> None:
        self.grid = self.enterContext(Grid(nodes=nodes, **options))

    def region(self, *arguments: Any) -> str:
        return self.grid.mcomp("region", *arguments).stdout.decode()

    def expect_error(self, *arguments: Any) -> str:
        done = self.grid.mcomp("region", *arguments, check=False)
        self.assertEqual(done.returncode, 1, done)
        return done.stderr.decode()

    def regions(self) -> dict[str, dict[str, Any]]:
        listed = json.loads(self.grid.mcomp("--json", "region", "list").stdout)["regions"]
        for one, next_one in zip(listed, listed[1:]):
            self.assertLessEqual(one["address"] + one["length"], next_one["address"])
        return {one["name"]: one for one in listed}

    def read(self, address: int, length: int) -> bytes:
        return self.grid.mcomp("read", address, length, "--raw").stdout


class Basics(RegionTestCase):
    def test_regions_are_created_grown_and_dropped(self) -> None:
        self.open()
        self.assertEqual(self.regions(), {})
        self.region("create", "jobs", "10KiB")
        self.region("create", "prices", "--type", "float64", "--shape", "100x3")
        self.assertIn("<f8 100x3", self.region("list"))
        self.region("grow", "prices", 4800)
        jobs, prices = self.regions()["jobs"], self.regions()["prices"]
        self.assertEqual(
            (jobs["length"], jobs["address"] % 4096, prices["length"], prices["shape"]), (10 * KIB, 0, 4800, [200, 3])
        )
        self.grid.mcomp("write", jobs["address"], "--text", "x" * 100)
        self.region("drop", "jobs")
        self.assertEqual(set(self.regions()), {"prices"})
        self.assertEqual(self.read(jobs["address"], 100), bytes(100))

    def test_allocation_avoids_unnamed_data(self) -> None:
        self.open()
        self.grid.mcomp("write", 100, "--text", "mine")
        self.grid.mcomp("write", K + 5000, "--text", "mine, too")
        self.region("create", "large", 900 * KIB)
        self.region("create", "small", 64)
        for one in self.regions().values():
            self.assertEqual(self.read(one["address"], one["length"]), bytes(one["length"]), one)
        self.assertEqual((self.read(100, 4), self.read(K + 5000, 9)), (b"mine", b"mine, too"))
        at_end = self.regions()["large"]
        self.grid.mcomp("write", at_end["address"] + at_end["length"] + 1000, "--text", "behind")
        self.assertIn(
            f"cannot have more than {at_end['length'] + 1000} bytes", self.expect_error("grow", "large", 910 * KIB)
        )

    def test_allocation_skips_many_small_unnamed_blocks_with_few_reads(self) -> None:
        self.open()
        self.grid.mcomp("write", 0, stdin=(b"x" + bytes(8191)) * 100)
        before = self.read_count()
        self.region("create", "large", 100 * KIB)
        self.assertEqual(self.regions()["large"]["address"], 99 * 8192 + 4096)
        self.assertLess(self.read_count() - before, 30)

    def read_count(self) -> int:
        operations = json.loads(self.grid.mcomp("--json", "stats").stdout)[0]["operations"]
        return sum(one["count"] for one in operations if one["operation"] == "read")

    def test_region_created_in_place_keeps_its_bytes(self) -> None:
        self.open()
        self.grid.mcomp("write", 100, "--text", "mine")
        self.region("create", "mine", 1000, "--at", 100)
        self.assertIn("region mine has bytes of this range", self.expect_error("create", "other", 10, "--at", 1099))
        self.region("drop", "mine")
        self.assertEqual(self.read(100, 4), b"mine")

    def test_prepared_transaction_cannot_write_into_a_later_region(self) -> None:
        self.open()
        self.region("create", "old", 800 * KIB, "--node", 0)
        location = self.regions()["old"]["address"] + 400 * KIB  # a page that was never written
        with (
            wire.Connection(self.grid.port(0)) as one,
            wire.Connection(self.grid.port(1)) as two,
            ThreadPoolExecutor(1) as pool,
        ):
            sessions = {0: txn.Session(one), 1: txn.Session(two)}
            items = {node: {"writes": [txn.write(location + node * K, b"late")]} for node in sessions}
            self.assertEqual(txn.prepare_on_all(sessions, items), ["PREPARED"] * 2)
            drop = pool.submit(self.region, "drop", "old")
            wait_until(lambda: "old" not in self.regions())
            for session in sessions.values():
                self.assertEqual(txn.said(session.decide(1, True)), "COMMITTED")
            drop.result()
        self.assertEqual(self.read(location, 4), bytes(4))

    def test_names_that_resemble_dictionary_parts(self) -> None:
        self.open()
        for name, node in (("dict/words", 0), ("dict-1/words", 1)):
            self.region("create", name, 8 * KIB, "--node", node)
            self.grid.mcomp("write", name, "--text", name)
        self.assertIsNone(self.regions()["dict-1/words"]["part_of"])
        self.assertIn(b"dict-1/words", self.grid.mcomp("region", "list").stdout)
        self.region("drop", "dict/words")
        self.assertEqual(self.grid.mcomp("read", "dict-1/words", 12, "--raw").stdout, b"dict-1/words")
        self.region("create", "dict/words", 8 * KIB)
        self.region("drop", "dict-1/words")
        self.assertEqual(list(self.regions()), ["dict/words"])

    def test_region_can_be_placed_on_a_given_node(self) -> None:
        self.open()
        self.region("create", "long", 1100 * KIB)
        self.region("create", "second", 1000, "--node", 1)
        self.assertEqual((self.regions()["second"]["nodes"], self.regions()["long"]["nodes"]), ([1], [0, 1]))
        self.assertIn("there is no node 2", self.expect_error("create", "third", 1000, "--node", 2))
        self.assertIn("node 0 has no", self.expect_error("create", "third", 1000 * KIB, "--node", 0))


class Names(unittest.TestCase):
    def test_dict_prefix_alone_does_not_pin_a_region_to_its_node(self) -> None:
        """An application may keep its own data in a region whose name starts with "dict/"."""
        with Grid(nodes=2, segment_size="16MiB") as grid:
            for text, code in (("own", 0), ("", 1)):
                grid.mcomp("region", "create", "dict/words", "10MiB")
                grid.mcomp(*(("write", "dict/words", "--text", text) if text else ("dict", "put", "words", "a", "1")))
                self.assertEqual(grid.mcomp("region", "grow", "dict/words", "20MiB", check=False).returncode, code)
                grid.mcomp("region", "drop", "dict/words")


class NamesAsAddresses(RegionTestCase):
    def test_commands_accept_region_names(self) -> None:
        self.open(snapd=True)
        self.region("create", "jobs", 100, "--node", 1)
        mcomp = self.grid.mcomp
        mcomp("write", "jobs", "--text", "hello world")
        self.assertEqual(
            (mcomp("read", "jobs+6", 5).stdout, mcomp("read", "jobs").stdout), (b"world", b"hello world" + bytes(89))
        )
        self.assertEqual((mcomp("add", "jobs+16", 5).stdout, mcomp("cas", "jobs+16", 5, 7).stdout), (b"0\n", b"5\n"))
        self.assertEqual(
            mcomp("txn", "compare jobs+16 07, write jobs+1 61, read jobs 2").stdout, b"read 0x100000 68 65\n"
        )
        self.assertIn(b"0x00100060", mcomp("dump", "jobs+90").stdout)
        self.assertEqual(json.loads(mcomp("--json", "map", "jobs").stdout)["address"], K)
        mcomp("watch", "jobs", "--until", b"hallo".hex())
        path = self.grid.path("jobs.bin")
        mcomp("save", "jobs", path)
        mcomp("snapshot", "now")
        mcomp("load", path, "jobs")
        self.region("drop", "jobs")
        self.assertEqual(mcomp("snapshot", "read", "newest", "jobs", 5).stdout, b"hallo")

    def test_the_map_has_borders_and_names(self) -> None:
        self.open(nodes=1)
        for name, length in (
            ("jobs", 64 * KIB),
            ("a", 64),
            ("b", 64),
            ("row", 180 * KIB),
            ("late", 4 * KIB),
            ("long/name", 8 * KIB),
        ):
            self.region("create", name, length)
        self.region("create", "far", 64 * KIB, "--at", 512 * KIB)
        rows = [line[14:] for line in self.grid.mcomp("map").stdout.decode().splitlines()]
        # there is no space for these labels to the right of their regions
        first = "|jobs           |a,b,row".ljust(62 - len("late,long/name")) + "late,long/name|"
        self.assertEqual((rows[3], rows[5], rows[7]), (first, " |", "|far            |"))
        self.assertEqual(
            [one["name"] for one in json.loads(self.grid.mcomp("--json", "map", 60 * KIB, 8 * KIB).stdout)["regions"]],
            ["jobs", "a", "b"],
        )
        plain, named = self.grid.path("plain.png"), self.grid.path("named.png")
        self.grid.mcomp("map", "--png", named)
        for name in self.regions():
            self.region("drop", name)
        self.grid.mcomp("map", "--png", plain)
        widths = [int.from_bytes(pathlib.Path(path).read_bytes()[16:20], "big") for path in (plain, named)]
        self.assertEqual(widths[1] - widths[0], len("long/name") * 6 + 16)

    def test_access_past_the_end_of_a_region_is_refused(self) -> None:
        self.open()
        self.region("create", "jobs", 100)
        for arguments in (
            ("read", "jobs", 101),
            ("read", "jobs+101", "all"),
            ("add", "jobs+93", 1),
            ("cas", "jobs+93", 1, 1),
            ("txn", "write jobs+99 0000"),
            ("watch", "jobs+1", 100),
            ("save", "jobs", 101, "-"),
            ("map", "jobs", 101),
            ("dump", "jobs+1", 100),
        ):
            done = self.grid.mcomp(*arguments, check=False)
            self.assertEqual((done.returncode, done.stdout), (1, b""), arguments)
            self.assertIn(b"do not fit in region jobs, which has 100 bytes", done.stderr)
        self.grid.mcomp("bench", "--op", "write", "--size", 10, "--seconds", "0.1", "--address", "jobs")
        self.assertEqual((self.read(0, 100) != bytes(100), self.read(100, 4000)), (True, bytes(4000)))
        done = self.grid.mcomp("write", "jobs+98", stdin=b"abc", check=False)
        self.assertEqual((done.returncode, self.read(98, 4)), (1, b"ab\0\0"))


class Errors(RegionTestCase):
    def test_unknown_name_suggests_the_closest_one(self) -> None:
        self.open()
        self.assertIn("the grid has no regions yet", self.expect_error("show", "jobs"))
        self.region("create", "sessions/web", 64)
        self.region("create", "jobs", 64)
        self.assertIn("did you mean sessions/web?", self.expect_error("show", "session/web"))
        self.assertIn("did you mean jobs?", self.expect_error("drop", "jbos"))
        self.assertIn("mcomp region list", self.expect_error("grow", "nothing-like-it", 128))
        self.assertIn("control characters", self.expect_error("create", "a\tb", 64))
        self.assertIn("exists already", self.expect_error("create", "jobs", 64))
        self.region("create", "jobs", 64, "--if-missing")
        self.assertIn("another size", self.expect_error("create", "jobs", 65, "--if-missing"))

    def test_if_missing_accepts_a_grown_array(self) -> None:
        self.open()
        create = ("create", "table", "--if-missing", "--type", "f4", "--shape")
        self.region(*create, "10x4")
        self.region("grow", "table", 20 * 16)
        self.region(*create, "10x4")
        self.assertIn("shape (20, 4), not type <f4 and shape (21, 4); grow it", self.expect_error(*create, "21x4"))
        for shape in "10x2", "10", "10x4x1":
            self.assertIn("drop it", self.expect_error(*create, shape))

    def test_directory_does_not_overwrite_data_at_the_end_of_the_grid(self) -> None:
        self.open()
        self.grid.mcomp("write", 2 * K - 3, "--text", "end")
        self.assertIn("0x1ffffd there is not zero", self.expect_error("create", "jobs", 64))
        self.assertEqual((self.regions(), self.read(2 * K - 3, 3)), ({}, b"end"))
        self.grid.mcomp("write", 2 * K - 3, "--hex", "000000")
        self.region("create", "jobs", 64)

    def test_full_directory_is_reported(self) -> None:
        self.open(nodes=1, segment_size="64KiB")
        for i in range(16):
            self.region("create", f"r{i}", 64)
        self.assertIn("the region directory is full", self.expect_error("create", "one-more", 64))
        self.run_until_crash(1, "drop", "r3")  # the name is removed, but its entry is not free yet
        self.region("create", "one-more", 64)
        self.assertEqual(len(self.regions()), 16)

    def test_concurrent_creators_get_disjoint_regions(self) -> None:
        self.open()
        with ThreadPoolExecutor(8) as pool:
            done = list(
                pool.map(lambda i: self.grid.mcomp("region", "create", f"r{i // 2}", 5000, check=False), range(16))
            )
        self.assertEqual(sorted(one.returncode for one in done), [0] * 8 + [1] * 8)
        self.assertEqual(set(self.regions()), {f"r{i}" for i in range(8)})

    def run_until_crash(self, count: int, action: str, name: str, length: int = 0) -> int:
        """Runs the operation in a client that crashes after `count` transactions. Returns its exit code."""
        return subprocess.run(
            [program("region_steps"), self.grid.config, str(count), action, name, str(length)],
            timeout=PATIENCE_S,
            check=False,
        ).returncode

    def test_crashed_clients_leave_a_consistent_directory(self) -> None:
        """Crashes each operation before each of its transactions. The next client completes it, and nothing is lost or
        leaked."""
        self.open()
        deaths = 0
        for action, length in (("create", 1700 * KIB), ("grow", 1800 * KIB), ("drop", 0)):
            step = 0
            while self.run_until_crash(step, action, "it", length) == DIED:
                there = self.regions()
                if action == "drop" and not there:  # dropped, but its bytes are not cleared yet
                    self.region("create", "it", 1800 * KIB)
                elif action != "create":
                    self.assertEqual(there["it"]["length"], (1700 if action == "grow" else 1800) * KIB)
                if action == "drop":
                    self.grid.mcomp("write", self.regions()["it"]["address"], stdin=b"x" * 1800 * KIB)
                step += 1
                deaths += 1
            self.assertEqual(set(self.regions()), set() if action == "drop" else {"it"})
        self.assertGreaterEqual(deaths, 2 + 1 + 4)
        self.region("create", "everything", 2 * K - 64 * KIB)
        self.assertEqual(self.read(0, 2 * K - 64 * KIB), bytes(2 * K - 64 * KIB))


class Rights(RegionTestCase):
    def test_missing_right_to_read_the_directory_is_reported(self) -> None:
        self.open(nodes=1, tls=True)
        with open(self.grid.config, "a", encoding="utf-8") as file:
            file.write('user "ana" { read = "0..4KiB"  write = "0..4KiB" }\n')
        self.grid.kill()
        self.grid.restart()
        self.region("create", "jobs", 64)
        ana = self.grid.authorities[self.grid.name].user("ana").environment()
        done = subprocess.run(
            [program("mcomp"), "-c", self.grid.config, "--timeout", PATIENCE, "region", "show", "jobs"],
            env={**os.environ, **ana},
            capture_output=True,
            text=True,
            timeout=2 * PATIENCE_S,
            check=False,
        )
        self.assertEqual(done.returncode, 1)
        self.assertIn("you may not read the region directory, which has the names", done.stderr)


class Resizing(RegionTestCase):
    """The number of nodes or the segment size changes, as described in docs/run/upgrade.md."""

    def resize(self, nodes: int, segment_size: int) -> None:
        """Stops and resets all nodes, and writes the new mcomp.cfg. Snapshots are kept."""
        self.grid.stop()
        for node in range(self.grid.nodes):
            self.assertEqual(self.grid.run("--reset", node=node).returncode, 0)
        while len(self.grid.ports) < nodes:
            self.grid.ports.append(Port())
            self.grid.snapshot_ports.append(Port())
        self.grid.nodes, self.grid.segment_size = nodes, segment_size
        self.grid.write_config()

    def test_every_way_of_resizing_keeps_the_regions(self) -> None:
        self.open(snapd=True)
        names = {f"region-{number}" for number in range(20)}
        for name in names:
            self.region("create", name, 300)
            self.grid.mcomp("write", name, "--text", name)
        self.grid.mcomp("save", 0, "all", self.grid.path("grid.bin"))
        file = self.grid.path(json.loads(self.grid.mcomp("snapshot", "now", "--json").stdout)["file"])
        os.rename(os.path.join(self.grid.path("snapshots"), os.path.basename(file)), file)
        for node in range(self.grid.nodes):
            self.grid.kill_snapd(node)
        for nodes, size, way in (
            (3, K, ["load", self.grid.path("grid.bin"), 0]),
            (3, 4 * K, ["snapshot", "restore", "--yes", file]),
            (4, 3 * K + 4096, ["--restore"]),
        ):
            self.resize(nodes, size)
            self.grid.arguments = [f"--restore={file}"] if way == ["--restore"] else []
            self.grid.start()
            if not self.grid.arguments:
                self.grid.mcomp(*way)
            self.assertEqual(set(self.regions()), names, way)
            for name in names:
                self.assertEqual(self.grid.mcomp("read", name, len(name), "--raw").stdout, name.encode(), way)
            self.region("create", "new", 100 * KIB)
            self.region("drop", "new")

    def test_loaded_file_is_plain_data_if_the_grid_has_regions(self) -> None:
        self.open()
        self.region("create", "old", 300)
        self.grid.mcomp("save", 0, "all", self.grid.path("grid.bin"))
        self.resize(3, K)
        self.grid.start()
        self.region("create", "mine", 300, "--at", 2 * K + 4096)
        self.grid.mcomp("load", self.grid.path("grid.bin"), 0)
        self.assertEqual(set(self.regions()), {"mine"})
        with open(self.grid.path("grid.bin"), "rb") as file:
            self.assertTrue(self.read(0, 2 * K) == file.read())


if __name__ == "__main__":
    case.main()
