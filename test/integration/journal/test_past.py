#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""A grid with a journal shows any moment of the past, as clients had noted it."""
from __future__ import annotations

import json
import os
import random
import signal
import struct
import subprocess
import threading
import time
import unittest

from lib import case
from lib.accounts import ACCOUNTS, LINE
from lib.grid import neighbours, program
from lib.journaled import Journaled
from lib.snapshots import File, take
from lib.waiting import wait_for_end, wait_until
from lib.wire import Closed, Connection

K = 8 << 20
MOMENTS = 10
FAR = K - 64  # of the counter at 0: a transaction changes both
LAG_NS = {"always": 0, "1s": 1_000_000_000}  # that the journal may be behind what clients were told


class Writer(threading.Thread):
    """Counts in two places at once, and notes when each number began to be written, and when it was there."""

    def __init__(self, grid: Journaled) -> None:
        super().__init__()
        self.connection = Connection(grid.port())
        self.over = False
        self.noted: list[tuple[int, int]] = []  # of number i + 1

    def run(self) -> None:
        with self.connection as connection:
            while not self.over:
                word = struct.pack("<Q", len(self.noted) + 1)
                begin = time.time_ns()
                answer = connection.call("multi", writes=[{"address": 0, "data": word}, {"address": FAR, "data": word}])
                assert answer["status"] == "OK", answer
                self.noted.append((begin, time.time_ns()))

    def bounds(self, moment: int, lag: int) -> tuple[int, int]:
        """The least and the highest number that the counters can have had."""
        return sum(1 for _, end in self.noted if end < moment - lag), sum(1 for begin, _ in self.noted if begin <= moment)


class Chain(threading.Thread):
    """Writes each number to one node after the other, and notes when it began."""

    def __init__(self, grid: Journaled) -> None:
        super().__init__()
        self.connections = [Connection(grid.port(node)) for node in range(3)]
        self.grid = grid
        self.over = False
        self.noted: list[int] = []

    def write(self, node: int, number: int) -> bool:
        try:
            address = (node + 1 << 20) - 8
            return self.connections[node].call("write", address=address, data=struct.pack("<Q", number))["status"] == "OK"
        except (OSError, Closed):
            self.connections[node].close()
            try:
                self.connections[node] = Connection(self.grid.port(node))
            except (OSError, Closed):
                pass  # it is not back yet
            return False

    def run(self) -> None:
        while not self.over:
            self.noted.append(time.time_ns())
            for node in range(3):
                while not self.write(node, len(self.noted)) and not self.over:
                    pass
        for connection in self.connections:
            connection.close()


class Past(unittest.TestCase):
    def serve(self, grid: Journaled, moment: str) -> list[int]:
        """What the counters were, as clients of 'mcomp serve @TIME' read them."""
        (port,) = neighbours(1)
        self.addCleanup(port.close)
        config = grid.path("past.cfg")
        with subprocess.Popen([program("mcomp"), "-c", grid.config, "serve", moment, "--listen", f"127.0.0.1:{port.number}", "--write-config", config],
                              stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as server:
            try:
                self.assertIn("read-only", server.stdout.readline() or server.stderr.read())
                words = [subprocess.run([program("mcomp"), "-c", config, "read", str(at), "8", "--raw"], capture_output=True, check=True).stdout
                         for at in (0, FAR)]
            finally:
                server.send_signal(signal.SIGTERM)
                wait_for_end(server)
        return [struct.unpack("<Q", word)[0] for word in words]

    def check_moments(self, mode: str) -> None:
        with Journaled(root=f'journal = "{mode}"', segment_size=K, snapd=True) as grid:
            writer = Writer(grid)
            since = time.time_ns()
            writer.start()
            try:
                wait_until(lambda: time.time_ns() > since + 3 * 10 ** 9 and len(writer.noted) > 1000)
                now, chance = time.time_ns(), random.Random(3)
                moments = sorted(chance.randrange(since, now) for _ in range(MOMENTS))
                for moment in moments:
                    first, second = self.serve(grid, f"@{moment // 10 ** 9}.{moment % 10 ** 9:09}")
                    self.assertEqual(first, second, "half a request is there")
                    least, most = writer.bounds(moment, LAG_NS[mode])
                    print(f"{mode}: {(moment - since) / 1e9:.3f} s after the beginning: {first}, noted: {least} to {most}", flush=True)
                    self.assertLessEqual(least, first)
                    self.assertLessEqual(first, most)
            finally:
                writer.over = True
                writer.join()

    def test_counter_under_load_is_as_it_was(self) -> None:
        self.check_moments("always")

    def test_counter_is_as_it_was_within_a_second(self) -> None:
        self.check_moments("1s")

    def fetch(self, grid: Journaled, moment: int, check: bool = True) -> File | None:
        path = grid.path("past.mcsnap")
        done = grid.mcomp("snapshot", "fetch", f"@{moment // 10 ** 9}.{moment % 10 ** 9:09}", path, check=check)
        return None if done.returncode else File(path)

    def marked(self, grid: Journaled, after: int) -> int:
        """Wait for a moment behind this one that all journals have in common: a busy machine has few of them."""
        def look() -> int:
            file = self.fetch(grid, time.time_ns(), check=False)
            return file.header["cut_utc_ns"] if file and file.header["cut_utc_ns"] > after else 0
        return wait_until(look)

    def test_several_nodes_show_one_instant(self) -> None:
        """Transfers leave the sum as it is, and a client raises its counters one after the other: no moment may show it otherwise."""
        with Journaled(nodes=3, snapd=True) as grid, \
                subprocess.Popen([program("transfers"), grid.config, "4", "1000000", "1"], stdout=subprocess.PIPE, stderr=subprocess.PIPE) as clients:
            chain = Chain(grid)
            chain.start()
            try:
                begin = self.marked(grid, 0)
                wait_until(lambda: len(chain.noted) > 100)
                grid.kill(1)  # its memory stays, and the journal gets what it lacks
                grid.start(1)
                now, chance = self.marked(grid, time.time_ns()), random.Random(5)
                for moment in sorted(chance.randrange(begin, now) for _ in range(MOMENTS)):
                    file = self.fetch(grid, moment)
                    nodes = [file.image()[node << 20:node + 1 << 20] for node in range(3)]
                    accounts = [[struct.unpack_from("<Q", node, i * LINE)[0] for i in range(ACCOUNTS)] for node in nodes]
                    self.assertEqual(sum(sum(node[1:]) for node in accounts) % (1 << 64), 0, "half a transaction is there")
                    counts = [struct.unpack("<Q", node[-8:])[0] for node in nodes]
                    self.assertTrue(counts[0] >= counts[1] >= counts[2] >= counts[0] - 1, counts)
                    most = sum(1 for start in chain.noted if start <= moment)
                    self.assertLessEqual(counts[0], most, "it is newer than the moment")
                    shown = file.header["cut_utc_ns"]
                    print(f"{(moment - begin) / 1e9:.3f} s after the beginning: {counts}, of {(moment - shown) / 1e9:.3f} s before", flush=True)
                    self.assertLessEqual(shown, moment)
            finally:
                chain.over = True
                chain.join()
                clients.kill()

    def test_commands_take_a_time_for_a_snapshot(self) -> None:
        with Journaled(segment_size=K, snapd=True) as grid:
            def past(*arguments: str, check: bool = True) -> subprocess.CompletedProcess[bytes]:
                return grid.mcomp("snapshot", *arguments, check=check)

            def note(text: str) -> str:
                grid.mcomp("write", 100, "--text", text)
                return f"@{time.time_ns() / 1e9:.6f}"

            self.assertIn(b"each moment since", past("list").stdout)
            first = note("first")
            grid.kill(0)
            grid.start(0)
            second = note("other")
            grid.cut_power(0)
            grid.start(0)
            note("third")
            for moment, text in ((first, b"first"), (second, b"other"), ("@-0s", b"third")):
                self.assertEqual(past("read", moment, "100", "5", "--raw").stdout, text)
            self.assertIn(b"0x0000000000000064  0x0000000000000068  5 B", past("diff", first, second, check=False).stdout)
            self.assertIn(b"1 stored", past("show", first).stdout)
            past("fetch", first, grid.path("first.mcsnap"))
            self.assertIn(b"sound", past("verify", grid.path("first.mcsnap")).stdout)
            past("restore", "--yes", second)
            self.assertEqual(grid.mcomp("read", 100, 5, "--raw").stdout, b"other")
            self.assertEqual(past("read", "@-0s", "100", "5", "--raw").stdout, b"other")
            for moment, why in (("@-1h", b"has had all data since"), ("@25:00", b"write @-5min"), ("@2999-01-01T00:00Z", b"still to come")):
                refused = past("read", moment, "100", "5", check=False)
                self.assertEqual(refused.returncode, 1)
                self.assertIn(why, refused.stderr)

    def test_cleared_dictionary_comes_back_alone(self) -> None:
        with Journaled(segment_size=K, snapd=True) as grid:
            def entries(name: str) -> dict[str, object]:
                lines = grid.mcomp("dict", "save", name, "-").stdout.splitlines()
                return {entry["key"]: entry["value"] for entry in map(json.loads, lines)}

            many = "".join(f'{{"key": "user {i}", "value": {{"name": "{"x" * (i % 50 or i * 40)}"}}}}\n' for i in range(3000))
            grid.mcomp("dict", "load", "sessions", "-", stdin=many.encode())
            grid.mcomp("dict", "add", "sessions", "visits", 5)
            grid.mcomp("dict", "put", "sessions", "soon over", "x", "--expire", "1ms")
            grid.mcomp("dict", "put", "others", "a", "old")
            was = entries("sessions")
            self.assertEqual(len(was), 3001)
            moment = f"@{time.time_ns() / 1e9:.6f}"
            grid.mcomp("dict", "put", "others", "a", "new")
            grid.mcomp("region", "drop", "dict/sessions")
            grid.mcomp("dict", "put", "sessions", "user 7", "other")
            grid.mcomp("dict", "put", "sessions", "newer", "y")
            done = json.loads(grid.mcomp("--json", "snapshot", "restore", "--yes", moment, "dict/sessions").stdout)
            self.assertEqual((done["entries"], done["stored"], done["removed"]), (3001, 3001, 1))
            self.assertEqual(entries("sessions"), was)
            self.assertEqual(entries("others"), {"a": "new"})
            again = json.loads(grid.mcomp("--json", "snapshot", "restore", "--yes", moment, "dict/sessions").stdout)
            self.assertEqual((again["stored"], again["removed"]), (0, 0), "entries that are right are left alone")

    def test_dictionary_on_several_nodes_comes_back_as_a_whole(self) -> None:
        with Journaled(nodes=3, root="", segment_size="8MiB", snapd=True) as grid:
            def entries() -> dict[str, object]:
                return {entry["key"]: entry["value"] for entry in map(json.loads, grid.mcomp("dict", "save", "one", "-").stdout.splitlines())}

            grid.mcomp("dict", "create", "one", "3MiB", "--nodes", "all")
            grid.mcomp("dict", "load", "one", "-", stdin="".join(f'{{"key": "{i}", "value": "{"x" * (i % 90 * 90)}"}}\n' for i in range(1000)).encode())
            was = entries()
            self.assertEqual(take(grid)["status"], "OK")
            for nodes in (3, 2):  # as it was, and dropped and created anew
                grid.mcomp("dict", "remove", "one", "7")
                grid.mcomp("dict", "put", "one", "newer", "x")
                done = json.loads(grid.mcomp("--json", "snapshot", "restore", "--yes", "newest", "dict/one").stdout)
                self.assertEqual((done["entries"], done["removed"]), (1000, 1))
                self.assertEqual(entries(), was)
                grid.mcomp("region", "drop", "dict/one")
                grid.mcomp("dict", "create", "one", "3MiB", "--nodes", nodes - 1)
                grid.mcomp("dict", "put", "one", "7", "other")
            refused = grid.mcomp("snapshot", "restore", "--yes", "newest", "dict-1/one", check=False)
            self.assertIn(b"restore dict/one", refused.stderr)

    def test_region_and_range_come_back_alone(self) -> None:
        with Journaled(nodes=2, root="", segment_size="32MiB", snapd=True) as grid:  # any snapshot will do
            def read(*place: object) -> bytes:
                return grid.mcomp("read", *place, "--raw").stdout

            def restore(*place: object, check: bool = True) -> subprocess.CompletedProcess[bytes]:
                return grid.mcomp("--json", "snapshot", "restore", "--yes", "newest", *place, check=check)

            large = os.urandom(20 << 20)
            grid.mcomp("region", "create", "large", len(large))
            grid.mcomp("region", "create", "small", 100)
            for name, data in (("large", large), ("small", b"s" * 100)):
                grid.mcomp("write", name, stdin=data)
            grid.mcomp("jobs", "put", "mails", "x")
            grid.mcomp("region", "create", "jobs/letters", "5MiB", "--node", 0)  # more than one message
            for letter in ("one", "two"):
                grid.mcomp("jobs", "put", "letters", letter)
            grid.mcomp("log", "append", "events", "first")
            self.assertEqual(take(grid)["status"], "OK")
            grid.mcomp("write", "large", stdin=bytes(len(large)))
            grid.mcomp("write", "small", stdin=b"t" * 100)
            self.assertTrue(json.loads(restore("small+10", 20).stdout)["at_once"])
            self.assertEqual(read("small"), b"t" * 10 + b"s" * 20 + b"t" * 70)
            self.assertFalse(json.loads(restore("large").stdout)["at_once"])
            self.assertEqual(read("large"), large)
            grid.mcomp("region", "drop", "small")
            restore("small")
            self.assertEqual(read("small"), b"s" * 100)
            for name in ("jobs/letters", "log/events"):
                grid.mcomp("region", "drop", name)
                restore(name)
            self.assertEqual(json.loads(grid.mcomp("--json", "jobs", "take", "letters").stdout)["value"], "one")
            grid.mcomp("log", "append", "events", "second")
            self.assertEqual([json.loads(line)["value"] for line in grid.mcomp("--json", "log", "read", "events").stdout.splitlines()], ["first", "second"])
            for place, why in ((("jobs/mails",), b"would run again"), (("smal",), b"small"), (("small", 101), b"do not fit"), ((0,), b"LEN is missing")):
                refused = restore(*place, check=False)
                self.assertNotEqual(refused.returncode, 0)
                self.assertIn(why, refused.stderr)

    def test_grid_that_cannot_says_why(self) -> None:
        with Journaled(nodes=2, root="", snapd=True) as grid:
            refused = grid.mcomp("snapshot", "read", "@-0s", 0, 1, check=False)
            self.assertEqual(refused.returncode, 1)
            self.assertIn(b'journal = "always"', refused.stderr)
            self.assertNotIn(b"each moment", grid.mcomp("snapshot", "list").stdout)


if __name__ == "__main__":
    case.main()
