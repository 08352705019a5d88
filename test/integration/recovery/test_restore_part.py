#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Restoring one part of a grid: what it costs, and what happens if running programs have created the dropped part
again."""

from __future__ import annotations

import importlib.util
import json
import pathlib
import random
import resource
import subprocess
import threading
import time
import unittest
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from lib import case
from lib.grid import Grid, program
from lib.journaled import Journaled
from lib.snapshots import CHUNK, Exchange, take
from lib.waiting import PATIENCE_S, wait_until

HAS_CLIENT = bool(importlib.util.find_spec("google") and importlib.util.find_spec("google.protobuf"))
if HAS_CLIENT:
    from lib.python_client import mcomp

MIB = 1 << 20


@contextmanager
def repeating(step: Callable[[int], object]) -> Iterator[list[int]]:
    """Calls step(0), step(1) and so on in a thread. Yields the growing list of the arguments whose call has
    returned."""
    done: list[int] = []
    failures: list[Exception] = []
    stop = threading.Event()

    def loop() -> None:
        try:
            while not stop.wait(0.002):
                step(len(done))
                done.append(len(done))
        except mcomp.Error as error:
            failures.append(error)

    thread = threading.Thread(target=loop)
    thread.start()
    try:
        wait_until(lambda: len(done) > 3 or failures)
        yield done
        seen = len(done)
        wait_until(lambda: len(done) > seen + 3 or failures)
    finally:
        stop.set()
        thread.join()
    assert not failures, failures


class Names(unittest.TestCase):
    def test_a_name_may_end_like_an_offset(self) -> None:
        names = ["ann", "ann+8", "tel:+14155550100", "tel:+1 415 555", "é" * 60 + "+1"]
        with Grid(segment_size="32MiB", snapd=True) as grid:
            for name in names:
                grid.mcomp("dict", "put", name, "k", name)
            grid.mcomp("region", "create", "r+2", 4)
            grid.mcomp("write", "r+2", stdin=b"name")
            self.assertEqual(take(grid)["status"], "OK")
            for name, suffix in [(name, "") for name in names] + [("ann+8", "+0")]:
                grid.mcomp("region", "drop", f"dict/{name}")
                grid.mcomp("snapshot", "restore", "--yes", "newest", f"dict/{name}{suffix}")
                self.assertEqual(grid.mcomp("dict", "get", name, "k").stdout.decode().strip(), name)
            grid.mcomp("region", "create", "r", 6)
            grid.mcomp("write", "r", stdin=b"offset")
            self.assertEqual(grid.mcomp("read", "r+2", 4, "--raw").stdout, b"fset")
            self.assertEqual(grid.mcomp("snapshot", "read", "newest", "r+2", 4, "--raw").stdout, b"name")


class ChangedLayout(unittest.TestCase):
    grid: Grid

    @classmethod
    def setUpClass(cls) -> None:
        cls.grid = cls.enterClassContext(Grid(nodes=1, segment_size="8MiB", snapd=True))

    def create(self, name: str, layout: str, byte: bytes) -> None:
        self.grid.mcomp("region", "create", name, *layout.split())
        self.fill(name, byte)

    def load_records(self, name: str, fields: str, data: bytes) -> None:
        header = f"{{'descr': {fields}, 'fortran_order': False, 'shape': ({len(data) // 8},), }}".ljust(117).encode()
        self.grid.mcomp("load", "--npy", "-", name, stdin=b"\x93NUMPY\1\0\x76\0" + header + b"\n" + data)

    def fill(self, name: str, byte: bytes) -> None:
        self.grid.mcomp("write", "--raw", name, stdin=byte * len(self.read(name)))

    def read(self, name: str) -> bytes:
        return self.grid.mcomp("read", name, "--raw").stdout

    def snapshot(self) -> None:
        self.assertEqual(take(self.grid)["status"], "OK")

    def restore(self, *part: object) -> None:
        self.grid.mcomp("snapshot", "restore", "--yes", "newest", *part)

    def assert_refused(self, reason: str, name: str, *length: int) -> None:
        before = self.read(name)
        done = self.grid.mcomp("snapshot", "restore", "--yes", "newest", name, *length, check=False)
        self.assertEqual(done.returncode, 1)
        self.assertIn(reason, done.stderr.decode())
        self.assertEqual(self.read(name), before)

    def test_a_grown_region_needs_a_length_or_a_drop(self) -> None:
        for name, layout, reason in (
            ("table", "--type f4 --shape 10x4", "shape (20, 4) now, and had type <f4 and shape (10, 4)"),
            ("bytes", "160", "320 bytes now, and had 160 bytes"),
        ):
            self.create(name, layout, b"o")
            self.snapshot()
            self.grid.mcomp("region", "grow", name, 320)
            self.fill(name, b"n")
            self.assert_refused(reason, name)
            self.restore(name, 160)
            self.assertEqual(self.read(name), b"o" * 160 + b"n" * 160)
            self.grid.mcomp("region", "drop", name)
            self.restore(name)
            self.assertEqual(self.read(name), b"o" * 160)

    def test_another_type_or_shape_is_refused(self) -> None:
        self.create("a", "--type f4 --shape 10x4", b"o")
        self.snapshot()
        for layout in "f4 10x6", "f8 10x4", "i4 10x4", ">f4 10x4", "f4 4x10", "f4 40", "f4 10x4x1", "":
            with self.subTest(layout):
                self.grid.mcomp("region", "drop", "a")
                self.create("a", "--type {} --shape {}".format(*layout.split()) if layout else "160", b"n")
                self.assert_refused("run 'mcomp region drop a' first", "a")
                self.assert_refused("run 'mcomp region drop a' first", "a", 16)
        self.grid.mcomp("region", "drop", "a")
        self.create("a", "--type f4 --shape 5x4", b"n")
        self.assert_refused("mcomp region grow a 160", "a")
        self.grid.mcomp("region", "grow", "a", 160)
        self.restore("a")
        self.assertEqual(self.read("a"), b"o" * 160)

    def test_records_need_the_same_fields(self) -> None:
        fields = "[('id', '<i4'), ('age', '<f4')]"
        self.load_records("people", fields, b"old data")
        self.snapshot()
        for loses_fields in False, True:
            self.fill("people", b"n")
            if loses_fields:
                self.grid.mcomp("region", "drop", "people.dtype")
            self.restore("people")
            self.assertEqual((self.read("people"), self.read("people.dtype")), (b"old data", fields.encode()))
        for other in "[('age', '<f4'), ('id', '<i4')]", "[('id', '<i8')]":
            self.grid.mcomp("region", "drop", "people")
            self.load_records("people", other, b"new data")
            self.assert_refused("other fields", "people")
            self.assertEqual(self.read("people.dtype"), other.encode())

    def test_records_that_do_not_fit_leave_no_fields(self) -> None:
        self.load_records("large", "[('id', '<i8')]", bytes(5 * MIB))
        self.snapshot()
        self.grid.mcomp("region", "drop", "large")
        self.grid.mcomp("region", "create", "ballast", "5MiB")
        done = self.grid.mcomp("snapshot", "restore", "--yes", "newest", "large", check=False)
        self.assertIn(b"in a row that are free", done.stderr)
        self.assertNotIn(b"large.dtype", self.grid.mcomp("region", "list").stdout)


class DroppedRegion(unittest.TestCase):
    def test_an_array_of_records_gets_its_fields_back(self) -> None:
        header = b"{'descr': [('id', '<i4'), ('age', '<i4')], 'fortran_order': False, 'shape': (1,), }".ljust(117)
        with Grid(segment_size="8MiB", snapd=True) as grid:
            file = pathlib.Path(grid.path("people.npy"))
            file.write_bytes(b"\x93NUMPY\1\0\x76\0" + header + b"\n12345678")
            grid.mcomp("load", "--npy", file, "people")
            self.assertEqual(take(grid)["status"], "OK")
            grid.mcomp("region", "drop", "people")
            grid.mcomp("snapshot", "restore", "--yes", "newest", "people")
            self.assertIn(b"('age', '<i4')", grid.mcomp("read", "people.dtype", "--raw").stdout)

    @unittest.skipUnless(HAS_CLIENT, "needs the Python library of protobuf")
    def test_the_restore_needs_the_space_of_an_unwritten_successor(self) -> None:
        with Grid(nodes=1, segment_size="8MiB", snapd=True, migration="full") as grid:
            grid.mcomp("region", "create", "ballast", "3MiB")
            grid.mcomp("dict", "create", "users", "4MiB")
            grid.mcomp("dict", "put", "users", "ann", "here")
            self.assertEqual(take(grid)["status"], "OK")
            with mcomp.Grid(grid.config, timeout=PATIENCE_S) as client:
                client.dict("users").drop()
                self.assertIsNone(client.dict("users").get("ann"))
                grid.mcomp("snapshot", "restore", "--yes", "newest", "dict/users")
                self.assertEqual(client.dict("users").get("ann"), "here")


class Cost(unittest.TestCase):
    LIMIT = 3 * MIB  # maximum size of a file that the command or a snapshot process writes

    def run_with_file_size_limit(self, grid: Grid, *arguments: object) -> subprocess.CompletedProcess[bytes]:
        command = [
            "prlimit",
            f"--fsize={self.LIMIT}",
            program("mcomp"),
            "-c",
            grid.config,
            "snapshot",
            *map(str, arguments),
        ]
        return subprocess.run(command, capture_output=True, check=False)

    def test_only_the_part_is_copied(self) -> None:
        with Journaled(nodes=2, segment_size="16MiB", snapd=True) as grid:
            bulk = random.Random(1).randbytes(12 * MIB)
            for node in range(2):
                grid.mcomp("region", "create", f"bulk{node}", len(bulk), "--node", node)
                grid.mcomp("write", f"bulk{node}", stdin=bulk)
            grid.mcomp("dict", "create", "users", "2MiB", "--nodes", "all")
            grid.mcomp(
                "dict",
                "load",
                "users",
                "-",
                stdin="".join(f'{{"key": "{i}", "value": {i}}}\n' for i in range(20)).encode(),
            )
            self.assertEqual(take(grid)["status"], "OK")
            for snapd in grid.snapds.values():
                resource.prlimit(snapd.pid, resource.RLIMIT_FSIZE, (self.LIMIT, self.LIMIT))

            def time_with_entries() -> str:
                timestamp = f"@{time.time_ns()}"
                done = self.run_with_file_size_limit(grid, "read", timestamp, "dict/users", "--raw")
                return (
                    timestamp
                    if done.returncode == 0 and done.stdout == grid.mcomp("read", "dict/users", "--raw").stdout
                    else ""
                )

            for source in ("newest", wait_until(time_with_entries)):
                for location, offset in (("bulk1+262140", CHUNK - 4), (100, 100)):
                    done = self.run_with_file_size_limit(grid, "read", source, location, 8, "--raw")
                    self.assertEqual(done.stdout, bulk[offset : offset + 8], done.stderr)
                grid.mcomp("region", "drop", "dict/users")
                done = self.run_with_file_size_limit(grid, "restore", "--yes", source, "dict/users")
                self.assertIn(b"20 entries, of which 20 were stored", done.stdout, done.stderr)
                self.assertIn(
                    b"did you mean bulk0", self.run_with_file_size_limit(grid, "read", source, "bulk", 8).stderr
                )
                self.assertIn(
                    b"do not fit", self.run_with_file_size_limit(grid, "read", source, "bulk0", 13 * MIB).stderr
                )

    def test_malformed_ranges_are_refused(self) -> None:
        with Grid(snapd=True) as grid, Exchange(grid) as exchange:
            name = take(grid)["take_snapshot"]["file"]
            for start, end in (([0], []), ([5], [5]), ([8, 0], [9, 1]), (list(range(0, 66, 2)), list(range(1, 66, 2)))):
                self.assertEqual(
                    exchange.call("pull_file", name=name, range_start=start, range_end=end)["status"],
                    "INVALID_ARGUMENT",
                )


@unittest.skipUnless(HAS_CLIENT, "the protobuf library for Python is not installed")
class RecreatedRegion(unittest.TestCase):
    def setUp(self) -> None:
        self.grid = self.enterContext(Grid(nodes=2, segment_size="32MiB", snapd=True))
        self.client = self.enterContext(mcomp.Grid(self.grid.config, timeout=PATIENCE_S))

    def snapshot_and_drop(self, *regions: str) -> None:
        self.assertEqual(take(self.grid)["status"], "OK")
        for region in regions:
            self.grid.mcomp("region", "drop", region)

    def restore(self, region: str) -> Any:
        return json.loads(self.grid.mcomp("--json", "snapshot", "restore", "--yes", "newest", region).stdout)

    def refusal(self, region: str) -> bytes:
        done = self.grid.mcomp("snapshot", "restore", "--yes", "newest", region, check=False)
        self.assertEqual(done.returncode, 1)
        return done.stderr

    def regions(self) -> set[str]:
        return {region.name for region in self.client.regions()}

    def test_cache_is_a_cache_again(self) -> None:
        self.client.cache("pages", "1MiB")["index"] = "text"
        self.snapshot_and_drop("dict/pages")
        self.grid.mcomp("dict", "put", "pages", "later", 1)
        self.assertEqual(self.restore("dict/pages")["removed"], 1)
        self.assertEqual(dict(self.client.cache("pages", "1MiB")), {"index": "text"})
        self.assertEqual(self.regions(), {"dict/pages"})

    def test_spread_dictionary_gets_its_size_back_under_a_busy_writer(self) -> None:
        entries = {str(i): bytes([i]) * 60000 for i in range(60)}  # so few that the grid splits no part
        self.client.dict("large", "24MiB", nodes="all").update(entries)
        self.snapshot_and_drop("dict/large")
        running = self.client.dict("large", "1MiB")
        with repeating(lambda i: running.put("heartbeat", i)):
            self.restore("dict/large")
        self.assertEqual({key: value for key, value in running.items() if key != "heartbeat"}, entries)
        self.assertEqual(self.regions(), {"dict/large", "dict-1/large"})

    def test_limiters_stay_as_they_are(self) -> None:
        logins = self.client.limiter("logins", 1, per=3600)
        self.assertTrue(logins.allow("early"))
        self.snapshot_and_drop()
        self.assertTrue(logins.allow("late"))
        self.grid.mcomp("dict", "remove", "logins", "early")
        self.grid.mcomp("dict", "put", "logins", "note", 1)
        self.assertEqual(self.restore("dict/logins")["removed"], 1)
        self.assertEqual([bool(logins.allow(key)) for key in ("early", "late")], [True, False])

    def test_dropped_limiter_returns_to_a_dictionary_with_other_entries(self) -> None:
        self.client.dict("logins")["note"] = 1
        logins = self.client.limiter("logins", 1, per=3600)
        self.assertTrue(logins.allow("ana"))
        self.snapshot_and_drop()
        logins.drop()
        self.restore("dict/logins")
        self.assertFalse(logins.allow("ana"))

    def test_dropped_limiter_has_the_old_and_the_new_state(self) -> None:
        for name, strict, size in (("bucket", False, "8MiB"), ("window", True, "1MiB")):
            with self.subTest(name):
                self.grid.mcomp("dict", "create", name, size)
                limiter = self.client.limiter(name, 3, per=36000, strict=strict)
                for key in ("old", "old", "old", "both", "both", "both", "partly"):
                    self.assertTrue(limiter.allow(key))
                self.snapshot_and_drop(f"dict/{name}")
                for key in ("new", "new", "new", "both"):
                    self.assertTrue(limiter.allow(key))
                self.restore(f"dict/{name}")
                keys = ("old", "new", "both", "partly", "unused")
                self.assertEqual([bool(limiter.allow(key)) for key in keys], [False, False, False, True, True])

    def test_queue_keeps_the_jobs_of_a_busy_producer(self) -> None:
        mails = self.client.jobs("mails")
        for job in ("old 1", "old 2"):
            mails.put(job)
        self.snapshot_and_drop("jobs/mails")
        mails.put("x" * 20000, delay=36000)
        with repeating(mails.put) as put:
            self.assertGreater(self.restore("jobs/mails")["merged"], 3)
        taken = []
        while job := mails.take():
            taken.append(job.data)
            job.done()
        self.assertEqual((taken[:2], sorted(taken[2:])), (["old 1", "old 2"], put))
        self.assertEqual(mails.counts().delayed, 1)
        self.assertEqual(self.regions(), {"jobs/mails"})
        self.assertIn(b"would run again", self.refusal("jobs/mails"))

    def test_queue_keeps_its_attempts_and_waits_for_workers(self) -> None:
        self.client.jobs("mails", attempts=1).put("old")
        self.snapshot_and_drop("jobs/mails")
        mails = self.client.jobs("mails")
        mails.put("new")
        job = mails.take()
        self.assertIn(b"workers hold 1 of its jobs", self.refusal("jobs/mails"))
        job.done()
        self.assertEqual(self.restore("jobs/mails")["merged"], 0)
        mails.take().retry(0)
        self.assertEqual([job.data for job in mails.failed()], ["old"])

    def test_queue_keeps_the_keys_of_old_and_new_jobs(self) -> None:
        for key in ("old", "both"):
            self.client.jobs("mails").put("old", key=key)
        self.snapshot_and_drop("jobs/mails")
        mails = self.client.jobs("mails")
        for key in ("both", "new"):
            mails.put("new", key=key)
        self.assertEqual(self.restore("jobs/mails")["merged"], 2)
        self.assertEqual(
            [mails.put_unique(key, "again") for key in ("old", "both", "new")], [(1, False), (2, False), (4, False)]
        )
        self.assertEqual(mails.counts().waiting, 4)

    def test_text_that_an_old_client_stored_is_moved_unchanged(self) -> None:
        for kind, store in (("jobs", "put"), ("log", "append")):
            self.grid.mcomp(kind, store, "texts", "old")
            self.snapshot_and_drop(f"{kind}/texts")
            self.grid.mcomp(kind, store, "texts", "valid?")
            offset = self.grid.mcomp("read", f"{kind}/texts", "--raw").stdout.index(b"valid?")
            self.grid.mcomp("write", "--force", f"{kind}/texts+{offset + 5}", stdin=b"\xff")
            self.assertEqual(self.restore(f"{kind}/texts")["merged"], 1)
            self.assertIn(b"valid\xff", self.grid.mcomp("read", f"{kind}/texts", "--raw").stdout)

    def test_log_keeps_the_entries_of_a_busy_writer(self) -> None:
        events = self.client.log("events")
        events.append("old")
        self.snapshot_and_drop("log/events")
        with repeating(events.append) as appended:
            self.restore("log/events")
        values = [
            json.loads(line)["value"] for line in self.grid.mcomp("--json", "log", "read", "events").stdout.splitlines()
        ]
        self.assertEqual(
            (values[:1] + list(map(int, values[1:5])), sorted(map(int, values[1:]))), (["old", 0, 1, 2, 3], appended)
        )
        self.assertEqual(self.regions(), {"log/events"})


if __name__ == "__main__":
    case.main()
