#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Point-in-time reads and restores: a grid with a journal reproduces any past state that clients observed."""

from __future__ import annotations

import json
import os
import random
import re
import signal
import struct
import subprocess
import threading
import time
import unittest

from lib import case
from lib.accounts import ACCOUNTS, LINE
from lib.grid import neighbours, program
from lib.journaled import Journaled, io_counter
from lib.snapshots import Exchange, File, take
from lib.waiting import wait_for_end, wait_until
from lib.wire import Closed, Connection

K = 8 << 20
MOMENTS = 10
FAR = K - 64  # a second counter, written together with the one at address 0
LAG_NS = {"always": 0, "1s": 1_000_000_000}  # how far the journal may lag behind acknowledged changes


class Writer(threading.Thread):
    """Increments two counters atomically, and records the start and end time of each write."""

    def __init__(self, grid: Journaled) -> None:
        super().__init__()
        self.connection = Connection(grid.port())
        self.stopping = False
        self.write_times: list[tuple[int, int]] = []  # (start, end) of the write of number i + 1

    def run(self) -> None:
        with self.connection as connection:
            while not self.stopping:
                word = struct.pack("<Q", len(self.write_times) + 1)
                begin = time.time_ns()
                response = connection.call(
                    "multi", writes=[{"address": 0, "data": word}, {"address": FAR, "data": word}]
                )
                assert response["status"] == "OK", response
                self.write_times.append((begin, time.time_ns()))

    def bounds(self, timestamp: int, lag: int) -> tuple[int, int]:
        """Returns the lowest and the highest value that the counters can have had at this time."""
        return sum(1 for _, end in self.write_times if end < timestamp - lag), sum(
            1 for begin, _ in self.write_times if begin <= timestamp
        )


class Chain(threading.Thread):
    """Writes each number to one node after another, and records when it started."""

    def __init__(self, grid: Journaled) -> None:
        super().__init__()
        self.connections = [Connection(grid.port(node)) for node in range(3)]
        self.grid = grid
        self.stopping = False
        self.write_times: list[int] = []

    def write(self, node: int, number: int) -> bool:
        try:
            address = (node + 1 << 20) - 8
            return (
                self.connections[node].call("write", address=address, data=struct.pack("<Q", number))["status"] == "OK"
            )
        except (OSError, Closed):
            self.connections[node].close()
            try:
                self.connections[node] = Connection(self.grid.port(node))
            except (OSError, Closed):
                pass  # the node is still down
            return False

    def run(self) -> None:
        while not self.stopping:
            self.write_times.append(time.time_ns())
            for node in range(3):
                while not self.write(node, len(self.write_times)) and not self.stopping:
                    pass
        for connection in self.connections:
            connection.close()


class Past(unittest.TestCase):
    def serve(self, grid: Journaled, timestamp: str) -> list[int]:
        """Returns the counters at this time, as read through `mcomp serve @TIME`."""
        (port,) = neighbours(1)
        self.addCleanup(port.close)
        config = grid.path("past.cfg")
        with subprocess.Popen(
            [
                program("mcomp"),
                "-c",
                grid.config,
                "serve",
                timestamp,
                "--listen",
                f"127.0.0.1:{port.number}",
                "--write-config",
                config,
            ],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        ) as server:
            try:
                self.assertIn("read-only", server.stdout.readline() or server.stderr.read())
                words = [
                    subprocess.run(
                        [program("mcomp"), "-c", config, "read", str(at), "8", "--raw"], capture_output=True, check=True
                    ).stdout
                    for at in (0, FAR)
                ]
            finally:
                server.send_signal(signal.SIGTERM)
                wait_for_end(server)
        return [struct.unpack("<Q", word)[0] for word in words]

    def check_random_times(self, mode: str) -> None:
        with Journaled(root=f'journal = "{mode}"', segment_size=K, snapd=True) as grid:
            writer = Writer(grid)
            since = time.time_ns()
            writer.start()
            try:
                wait_until(lambda: time.time_ns() > since + 3 * 10**9 and len(writer.write_times) > 1000)
                now, rng = time.time_ns(), random.Random(3)
                timestamps = sorted(rng.randrange(since, now) for _ in range(MOMENTS))
                for timestamp in timestamps:
                    first, second = self.serve(grid, f"@{timestamp // 10**9}.{timestamp % 10**9:09}")
                    self.assertEqual(first, second, "half a request is there")
                    least, most = writer.bounds(timestamp, LAG_NS[mode])
                    print(
                        f"{mode}: {(timestamp - since) / 1e9:.3f} s after the beginning: {first}, noted: {least} to {most}",
                        flush=True,
                    )
                    self.assertLessEqual(least, first)
                    self.assertLessEqual(first, most)
            finally:
                writer.stopping = True
                writer.join()

    def test_past_counters_are_exact(self) -> None:
        self.check_random_times("always")

    def test_past_counters_are_within_a_second_with_async_journal(self) -> None:
        self.check_random_times("1s")

    def fetch(self, grid: Journaled, timestamp: int, check: bool = True) -> File | None:
        path = grid.path("past.mcsnap")
        done = grid.mcomp("snapshot", "fetch", f"@{timestamp // 10**9}.{timestamp % 10**9:09}", path, check=check)
        return None if done.returncode else File(path)

    def fetch_despite_gap(self, grid: Journaled, timestamp: int) -> File | None:
        """An outage or a slow machine can leave a gap between the marks. The refusal then names an earlier moment."""
        try:
            return self.fetch(grid, timestamp)
        except AssertionError as error:
            if not (named := re.search(r"use the last moment before it with @(\d+)", str(error))):
                raise
        return self.fetch(grid, int(named[1]))

    def wait_for_mark(self, grid: Journaled, after: int) -> int:
        """Waits for a mark later than `after` that all journals share, and returns its time. Marks are rare on a busy
        machine."""

        def poll() -> int:
            file = self.fetch(grid, time.time_ns(), check=False)
            return file.header["cut_utc_ns"] if file and file.header["cut_utc_ns"] > after else 0

        return wait_until(poll)

    def test_chunks_name_their_moment(self) -> None:
        """Clients rely on this to notice that a node has rebuilt another moment during their download."""
        with Journaled(snapd=True) as grid, Exchange(grid) as exchange:
            grid.mcomp("write", 0, "--text", "data")
            name = f"@{time.time_ns()}"
            header = wait_until(
                lambda: exchange.call("pull_file", name=name, header=True).get("pull", {}).get("header"),
                what="the rebuild",
            )
            part = wait_until(
                lambda: (one := exchange.call("pull_file", name=name)["pull"]).get("chunk") and one, what="the data"
            )
            self.assertEqual(part["header"]["cut_utc_ns"], header["cut_utc_ns"])

    def test_several_nodes_show_one_instant(self) -> None:
        """At every past time, the balances sum to zero, and the chain's counters are in order."""
        with (
            Journaled(nodes=3, snapd=True) as grid,
            subprocess.Popen(
                [program("transfers"), grid.config, "4", "1000000", "1"], stdout=subprocess.PIPE, stderr=subprocess.PIPE
            ) as clients,
        ):
            chain = Chain(grid)
            chain.start()
            try:
                begin = self.wait_for_mark(grid, 0)
                wait_until(lambda: len(chain.write_times) > 100)
                grid.kill(1)  # the memory survives, and the journal catches up from it
                grid.start(1)
                now, rng = self.wait_for_mark(grid, time.time_ns()), random.Random(5)
                for timestamp in sorted(rng.randrange(begin, now) for _ in range(MOMENTS)):
                    file = self.fetch_despite_gap(grid, timestamp)
                    nodes = [file.image()[node << 20 : node + 1 << 20] for node in range(3)]
                    accounts = [
                        [struct.unpack_from("<Q", node, i * LINE)[0] for i in range(ACCOUNTS)] for node in nodes
                    ]
                    self.assertEqual(
                        sum(sum(node[1:]) for node in accounts) % (1 << 64), 0, "half a transaction is there"
                    )
                    counts = [struct.unpack("<Q", node[-8:])[0] for node in nodes]
                    self.assertTrue(counts[0] >= counts[1] >= counts[2] >= counts[0] - 1, counts)
                    most = sum(1 for start in chain.write_times if start <= timestamp)
                    self.assertLessEqual(counts[0], most, "it is newer than the moment")
                    shown = file.header["cut_utc_ns"]
                    print(
                        f"{(timestamp - begin) / 1e9:.3f} s after the beginning: {counts}, of {(timestamp - shown) / 1e9:.3f} s before",
                        flush=True,
                    )
                    self.assertLessEqual(shown, timestamp)
                    chain.stopping = True  # one fetch under load is enough
                    clients.terminate()
            finally:
                chain.stopping = True
                chain.join()
                clients.kill()

    def test_commands_accept_a_time_instead_of_a_snapshot(self) -> None:
        with Journaled(segment_size=K, snapd=True) as grid:

            def past(*arguments: str, check: bool = True) -> subprocess.CompletedProcess[bytes]:
                return grid.mcomp("snapshot", *arguments, check=check)

            def write_text(text: str) -> str:
                grid.mcomp("write", 100, "--text", text)
                return f"@{time.time_ns() / 1e9:.6f}"

            self.assertIn(b"each moment since", past("list").stdout)
            first = write_text("first")
            grid.kill(0)
            grid.start(0)
            second = write_text("other")
            grid.cut_power(0)
            grid.start(0)
            write_text("third")
            for timestamp, text in ((first, b"first"), (second, b"other"), ("@-0s", b"third")):
                self.assertEqual(past("read", timestamp, "100", "5", "--raw").stdout, text)
            self.assertIn(
                b"0x0000000000000064  0x0000000000000068  5 B", past("diff", first, second, check=False).stdout
            )
            self.assertEqual(json.loads(past("show", first, "--json").stdout)["pages_stored"], 1)
            past("fetch", first, grid.path("first.mcsnap"))
            self.assertIn(b"sound", past("verify", grid.path("first.mcsnap")).stdout)
            past("restore", "--yes", second)
            self.assertEqual(grid.mcomp("read", 100, 5, "--raw").stdout, b"other")
            self.assertEqual(past("read", "@-0s", "100", "5", "--raw").stdout, b"other")
            for timestamp, message in (
                ("@-1h", b"has had all data since"),
                ("@25:00", b"write @-5min"),
                ("@2999-01-01T00:00Z", b"still to come"),
            ):
                refused = past("read", timestamp, "100", "5", check=False)
                self.assertEqual(refused.returncode, 1)
                self.assertIn(message, refused.stderr)

    def test_small_questions_read_little(self) -> None:
        size = 24 << 20
        with Journaled(segment_size="32MiB", snapd=True) as grid:

            def ask(limit: float, *arguments: object) -> bytes:
                """Runs a command for which the snapshot process may read `limit` times the size of the data."""
                before = io_counter(grid.snapds[0], "rchar")
                output = grid.mcomp("snapshot", *arguments).stdout
                self.assertLess(io_counter(grid.snapds[0], "rchar") - before, limit * size, arguments)
                return output

            data, path = os.urandom(size), grid.path("fetched.mcsnap")
            grid.mcomp("region", "create", "table", size)
            for at in range(0, size, 1 << 20):
                grid.mcomp("write", f"table+{at}", stdin=data[at : at + (1 << 20)])
            moment = f"@{time.time_ns()}"
            self.assertEqual(take(grid)["status"], "OK")
            for name, at, limit in ((moment, 0, 1.5), (moment, size // 2, 0.3), ("newest", 0, 0.1)):
                self.assertEqual(ask(limit, "read", name, f"table+{at}", 8, "--raw"), data[at : at + 8])
            self.assertIn(b"from the journal", ask(0.3, "show", moment))
            for name, limit in (("newest", 0.01), (moment, 1.5)):
                shown = json.loads(ask(limit, "show", name, "--json"))
                grid.mcomp("snapshot", "fetch", name, path)
                fetched = json.loads(grid.mcomp("snapshot", "show", path, "--json").stdout)
                self.assertAlmostEqual(shown.pop("file_bytes"), fetched.pop("file_bytes"), delta=size / 10000)
                self.assertEqual({**shown, "file": path, "file_bytes_str": fetched["file_bytes_str"]}, fetched)

    def test_skipped_blocks_hide_no_restore(self) -> None:
        with Journaled(segment_size=K, snapd=True) as grid:
            grid.mcomp("write", 0, stdin=b"old" * (1 << 20))
            self.assertEqual(take(grid)["status"], "OK")
            grid.mcomp("write", 0, stdin=b"new" * (1 << 20))
            grid.mcomp("snapshot", "restore", "--yes", "newest")
            for _ in range(3):  # the end of the restore is indexed once other blocks follow it
                grid.mcomp("write", K // 2, stdin=b"x" * (1 << 20))
                self.assertEqual(grid.mcomp("snapshot", "read", "@now", 0, 3, "--raw").stdout, b"old")

    def test_single_dictionary_is_restored(self) -> None:
        with Journaled(segment_size=K, snapd=True) as grid:

            def entries(name: str) -> dict[str, object]:
                lines = grid.mcomp("dict", "save", name, "-").stdout.splitlines()
                return {entry["key"]: entry["value"] for entry in map(json.loads, lines)}

            many = "".join(
                f'{{"key": "user {i}", "value": {{"name": "{"x" * (i % 50 or i * 40)}"}}}}\n' for i in range(3000)
            )
            # first, since the other dictionary grows until it has the rest of the node
            grid.mcomp("dict", "put", "others", "a", "old")
            grid.mcomp("dict", "load", "sessions", "-", stdin=many.encode())
            grid.mcomp("dict", "add", "sessions", "visits", 5)
            grid.mcomp("dict", "put", "sessions", "soon over", "x", "--expire", "1ms")
            was = entries("sessions")
            self.assertEqual(len(was), 3001)
            timestamp = f"@{time.time_ns() / 1e9:.6f}"
            grid.mcomp("dict", "put", "others", "a", "new")
            grid.mcomp("region", "drop", "dict/sessions")
            grid.mcomp("dict", "put", "sessions", "user 7", "other")
            grid.mcomp("dict", "put", "sessions", "newer", "y")
            done = json.loads(grid.mcomp("--json", "snapshot", "restore", "--yes", timestamp, "dict/sessions").stdout)
            self.assertEqual((done["entries"], done["stored"], done["removed"]), (3001, 3001, 1))
            self.assertEqual(entries("sessions"), was)
            self.assertEqual(entries("others"), {"a": "new"})
            again = json.loads(grid.mcomp("--json", "snapshot", "restore", "--yes", timestamp, "dict/sessions").stdout)
            self.assertEqual((again["stored"], again["removed"]), (0, 0), "entries that are right are left alone")

    def test_dictionary_on_several_nodes_is_restored_completely(self) -> None:
        with Journaled(nodes=3, root="", segment_size="8MiB", snapd=True) as grid:

            def entries() -> dict[str, object]:
                return {
                    entry["key"]: entry["value"]
                    for entry in map(json.loads, grid.mcomp("dict", "save", "one", "-").stdout.splitlines())
                }

            grid.mcomp("dict", "create", "one", "3MiB", "--nodes", "all")
            grid.mcomp(
                "dict",
                "load",
                "one",
                "-",
                stdin="".join(f'{{"key": "{i}", "value": "{"x" * (i % 90 * 90)}"}}\n' for i in range(1000)).encode(),
            )
            was = entries()
            self.assertEqual(take(grid)["status"], "OK")
            for nodes in (3, 2):  # first the original dictionary, then one that was dropped and recreated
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

    def test_single_region_or_range_is_restored(self) -> None:
        # restoring a region needs no journal: any snapshot will do
        with Journaled(nodes=2, root="", segment_size="32MiB", snapd=True) as grid:

            def read(*location: object) -> bytes:
                return grid.mcomp("read", *location, "--raw").stdout

            def restore(*location: object, check: bool = True) -> subprocess.CompletedProcess[bytes]:
                return grid.mcomp("--json", "snapshot", "restore", "--yes", "newest", *location, check=check)

            large = os.urandom(20 << 20)
            grid.mcomp("region", "create", "large", len(large))
            grid.mcomp("region", "create", "small", 100)
            for name, data in (("large", large), ("small", b"s" * 100)):
                grid.mcomp("write", name, stdin=data)
            grid.mcomp("jobs", "put", "mails", "x")
            grid.mcomp("region", "create", "jobs/letters", "5MiB", "--node", 0)  # larger than one message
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
            self.assertEqual(
                [
                    json.loads(line)["value"]
                    for line in grid.mcomp("--json", "log", "read", "events").stdout.splitlines()
                ],
                ["first", "second"],
            )
            for location, message in (
                (("jobs/mails",), b"would run again"),
                (("smal",), b"small"),
                (("small", 101), b"do not fit"),
                ((0,), b"LEN is missing"),
            ):
                refused = restore(*location, check=False)
                self.assertNotEqual(refused.returncode, 0)
                self.assertIn(message, refused.stderr)

    def test_grid_without_journal_explains_the_refusal(self) -> None:
        with Journaled(nodes=2, root="", snapd=True) as grid:
            refused = grid.mcomp("snapshot", "read", "@-0s", 0, 1, check=False)
            self.assertEqual(refused.returncode, 1)
            self.assertIn(b'journal = "always"', refused.stderr)
            self.assertNotIn(b"each moment", grid.mcomp("snapshot", "list").stdout)


if __name__ == "__main__":
    case.main()
