#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Direct reads of the C library from nodes with a journal: they return only what is durable.

A reader that omits this check fails no other test. So each way to read is tried while the disk is blocked and the
servers are suspended: it must return unchanged data, and time out for changed data."""

import concurrent.futures
import contextlib
import ctypes
import os
import signal
import struct
import unittest
from collections.abc import Callable, Iterator
from ctypes import byref, c_size_t, c_uint64, c_void_p
from pathlib import Path
from typing import Any

from lib import case
from lib.c_client import DEADLINE_EXCEEDED, LONG_TIMEOUT_MS, OK, READ, UNAVAILABLE, Client, Range
from lib.direct_reads import suspended
from lib.grid import SHARED_MEMORY, sanitized
from lib.journaled import Journaled
from lib.pairs import segment_data
from lib.snapshots import take
from lib.waiting import wait_until

SHORT_MS = 10  # for calls that cannot succeed
STRIPE, SEGMENT = 1 << 16, 4 << 20
OLD, NEW = b"old data", b"new data"
NOT_FOUND, RESOURCE_EXHAUSTED = 5, 8
DATA = 1  # enum mcomp_value_type
NEEDS_AT, NEEDS_JOURNAL = 1416, 2  # reading.needs in the segment's header

Callback = ctypes.CFUNCTYPE(None, c_void_p, ctypes.POINTER(ctypes.c_int))  # the status is the completion's first field


class Value(ctypes.Structure):
    """struct mcomp_value"""

    _fields_ = (
        ("type", ctypes.c_int),
        ("integer", ctypes.c_int64),
        ("real", ctypes.c_double),
        ("data", c_void_p),
        ("bytes", c_size_t),
        ("room", c_size_t),
    )


class Key(ctypes.Structure):
    """struct mcomp_key"""

    _fields_ = (("data", ctypes.c_char_p), ("bytes", c_size_t))


class Target:
    """A word in a region and an entry in a dictionary, both of this name. The word starts a stripe, and the stripes
    on both sides of it belong to the region too."""

    def __init__(self, client: Client, name: str) -> None:
        self.client, self.library, self.timeout_ms = client, client.library, LONG_TIMEOUT_MS
        self.region, self.dictionary = c_void_p(), c_void_p()
        self.call("region_open", client.handle, name.encode(), byref(self.region))
        self.call("dict_open", client.handle, f"{name}-dict".encode(), None, byref(self.dictionary))
        start = c_uint64()
        self.library.mcomp_region_address(self.region, c_uint64(0), c_uint64(1), byref(start), None)
        self.offset = STRIPE + -start.value % STRIPE
        self.address = start.value + self.offset

    def close(self) -> None:
        self.library.mcomp_dict_close(self.dictionary)
        self.library.mcomp_region_close(self.region)

    def call(self, name: str, *arguments: Any) -> int:
        return int(getattr(self.library, f"mcomp_{name}")(*arguments, self.timeout_ms, None))

    def call_on_queue(self, name: str, *arguments: Any) -> int:
        queue, statuses = c_void_p(), []
        callback = Callback(lambda _, completion: statuses.append(completion[0]))
        self.library.mcomp_queue_open(self.client.handle, byref(queue), None)
        if status := getattr(self.library, f"mcomp_{name}")(queue, *arguments, self.timeout_ms, callback, None, None):
            statuses.append(status)
        while not statuses:
            self.library.mcomp_queue_run(queue, -1)
        self.library.mcomp_queue_close(queue)
        return int(statuses[0])

    def write(self, data: bytes) -> int:
        return self.client.write(self.address, data)

    def put(self, data: bytes) -> int:
        value = Value(type=DATA, data=ctypes.cast(data, c_void_p), bytes=len(data))
        return self.call("dict_put", self.dictionary, b"key", c_size_t(3), value, c_uint64(0), 0, None)

    def read(self, function: str, length: int, before: int = 0) -> bytes | int:
        """Reads a range that starts `before` bytes before the word. Returns the word, or the status."""
        buffer = ctypes.create_string_buffer(length)
        if "multi" in function:
            other = ctypes.create_string_buffer(8)
            ranges = (Range * 2)(
                Range(READ, self.address + STRIPE, 8, ctypes.addressof(other)),
                Range(READ, self.address - before, length, ctypes.addressof(buffer)),
            )
            arguments: tuple[Any, ...] = ranges, c_size_t(2)
        elif "region" in function:
            arguments = self.region, c_uint64(self.offset - before), buffer, c_size_t(length)
        else:
            arguments = c_uint64(self.address - before), buffer, c_size_t(length)
        if "queue" in function:
            status = self.call_on_queue(function, *arguments)
        else:
            status = self.call(function, *(() if "region" in function else (self.client.handle,)), *arguments)
        return status or buffer.raw[before : before + len(OLD)]

    def get(self, in_batch: bool) -> bytes | int:
        value = Value()
        if in_batch:
            status = self.call("dict_get_many", self.dictionary, byref(Key(b"key", 3)), byref(value), c_size_t(1))
        else:
            status = self.call("dict_get", self.dictionary, b"key", c_size_t(3), byref(value))
        found = status or ctypes.string_at(value.data, value.bytes)
        self.library.mcomp_value_free(byref(value))
        return found

    def read_in_all_ways(self, timeout_ms: int) -> dict[str, bytes | int]:
        """Lengths of 8 and 64 bytes have their own code. The longer ranges end in the word's stripe, or enclose it."""
        self.timeout_ms = timeout_ms
        found = {"dict_get": self.get(False), "dict_get_many": self.get(True)}
        for function in "read", "queue_read", "region_read", "queue_region_read", "multi", "queue_multi":
            enclosing = [] if "multi" in function else [(STRIPE + 200, 100)]
            for length, before in (8, 0), (64, 0), (100, 0), (100, 50), *enclosing:
                found[f"{function} of {length} bytes from -{before}"] = self.read(function, length, before)
        self.timeout_ms = LONG_TIMEOUT_MS
        return found


@unittest.skipIf(sanitized(), "Python cannot load a library with sanitizers")
class JournaledReads(unittest.TestCase):
    def start(self, root: str = 'journal = "always"', **options: Any) -> None:
        """Starts a grid with two targets, of which the tests change one. Regions separate their dictionaries."""
        self.grid = self.enterContext(Journaled(root=root, segment_size=str(SEGMENT), migration="off", **options))
        self.client = self.enterContext(Client(self.grid))
        self.targets = []
        for name in "changed", "unchanged":
            self.grid.mcomp("region", "create", name, 4 * STRIPE)
            self.targets.append(target := self.open_target(self.client, name))
            self.assertEqual((target.write(OLD), target.put(OLD)), (OK, OK))

    def open_target(self, client: Client, name: str) -> Target:
        return self.enterContext(contextlib.closing(Target(client, name)))

    def restart(self, root: str) -> None:
        self.grid.kill(0)
        self.grid.root = root
        self.grid.write_config()
        self.grid.start(0)

    def assert_reads(self, target: Target, timeout_ms: int, *expected: bytes | int) -> None:
        found = target.read_in_all_ways(timeout_ms)
        self.assertEqual({way: result for way, result in found.items() if result not in expected}, {})

    def wait_for_direct_reads(self, target: Target, expected: bytes) -> None:
        """They start once the client has verified its regions, and the journal has all data."""

        def is_direct() -> bool:
            target.call("region_check", target.region)
            target.read_in_all_ways(LONG_TIMEOUT_MS)
            with suspended(self.grid):
                found.update(target.read_in_all_ways(SHORT_MS))
            return set(found.values()) == {expected}

        found: dict[str, bytes | int] = {}
        try:
            wait_until(is_direct, what="direct reads")
        except AssertionError as error:
            error.add_note(f"the last results: {found}")
            raise

    @contextlib.contextmanager
    def unsynced_changes(self) -> Iterator[None]:
        """Blocks the disk, and changes the first target's word and entry in memory. Each change waits on its own
        connection."""
        changes: list[Callable[[Target, bytes], int]] = [Target.write, Target.put]
        writers = [self.open_target(self.enterContext(Client(self.grid)), "changed") for _ in changes]
        for change, writer in zip(changes, writers, strict=True):
            self.assertEqual(change(writer, OLD), OK)  # a put needs a session, and so the disk
        self.wait_for_direct_reads(self.targets[0], OLD)
        stuck = Path(self.grid.disk, "stuck")
        with concurrent.futures.ThreadPoolExecutor() as pool:
            stuck.touch()
            try:
                for change, writer in zip(changes, writers, strict=True):
                    pool.submit(change, writer, NEW)
                wait_until(self.has_changes_in_memory, what="the changes")
                yield
            finally:
                stuck.unlink()

    def has_changes_in_memory(self) -> bool:
        paths = (f"{SHARED_MEMORY}/mcomp.{self.grid.name}.{node}" for node in range(self.grid.nodes))
        return sum(segment_data(path).count(NEW) for path in paths) >= 2

    def check_with_blocked_disk(self) -> None:
        changed, unchanged = self.targets
        self.wait_for_direct_reads(unchanged, OLD)
        with self.unsynced_changes(), suspended(self.grid):
            self.assert_reads(unchanged, LONG_TIMEOUT_MS, OLD)
            self.assert_reads(changed, SHORT_MS, DEADLINE_EXCEEDED, UNAVAILABLE)
        self.wait_for_direct_reads(changed, NEW)

    def test_blocked_disk_with_two_nodes(self) -> None:
        self.start(nodes=2)
        for node in range(2):
            self.client.read(node * SEGMENT)
            self.assertTrue(self.client.is_local(node))
        self.check_with_blocked_disk()

    def test_blocked_disk_with_syncs_each_second(self) -> None:
        self.start('journal = "1s"')
        self.check_with_blocked_disk()

    def test_client_follows_a_journal_that_is_switched_on_and_off(self) -> None:
        self.start('journal = "off"')
        self.wait_for_direct_reads(self.targets[0], OLD)
        self.restart('journal = "always"')
        self.check_with_blocked_disk()
        self.assertEqual(self.read_needs(), NEEDS_JOURNAL, "readers of 0.9 would not stay out")
        self.restart('journal = "off"')
        self.assertEqual(self.read_needs(), 0)
        self.assertEqual((self.targets[0].write(OLD), self.targets[0].put(OLD)), (OK, OK))
        self.wait_for_direct_reads(self.targets[0], OLD)

    def read_needs(self) -> int:
        with open(f"{SHARED_MEMORY}/mcomp.{self.grid.name}.0", "rb") as file:
            return int(struct.unpack("<Q", os.pread(file.fileno(), 8, NEEDS_AT))[0])

    def test_direct_reads_resume_after_a_kill_a_power_cut_and_a_restore(self) -> None:
        self.start(snapd=True)
        target = self.targets[0]
        self.assertEqual(take(self.grid)["status"], "OK")
        self.assertEqual((target.write(NEW), target.put(NEW)), (OK, OK))
        self.grid.kill(0, signal.SIGKILL)
        self.assertNotEqual(self.client.read(target.address, timeout_ms=SHORT_MS), NEW)
        self.grid.start(0)
        self.wait_for_direct_reads(target, NEW)
        self.grid.cut_power(0)
        self.grid.start(0)
        self.wait_for_direct_reads(target, NEW)
        self.grid.mcomp("snapshot", "restore", "--yes", "newest")
        self.wait_for_direct_reads(target, OLD)

    def test_dropped_region_is_not_read_from_replayed_memory(self) -> None:
        """The direct-read token starts again in new memory, so it repeats the one that the handle has verified."""
        self.start()
        target = self.targets[0]
        self.grid.cut_power(0)
        self.grid.start(0)
        self.wait_for_direct_reads(target, OLD)
        self.grid.mcomp("region", "drop", "changed")
        self.grid.cut_power(0)
        self.grid.start(0)
        self.wait_for_direct_reads(self.targets[1], OLD)
        self.assertEqual(target.read("region_read", 8), NOT_FOUND)

    def test_failing_disk_hides_only_what_it_lacks(self) -> None:
        self.start()
        changed, unchanged = self.targets
        writer = self.enterContext(Client(self.grid))
        for fault in "broken", "full":
            wait_until(lambda: changed.write(OLD) == OK, what="a working disk")
            self.wait_for_direct_reads(unchanged, OLD)
            switch = Path(self.grid.disk, fault)
            with self.subTest(fault), concurrent.futures.ThreadPoolExecutor() as pool:
                switch.touch()
                try:
                    pool.submit(writer.write, changed.address, NEW)
                    wait_until(lambda: self.read_unless_new(changed) == RESOURCE_EXHAUSTED, what="a refusal")
                    with suspended(self.grid):
                        self.assert_reads(unchanged, LONG_TIMEOUT_MS, OLD)
                finally:
                    switch.unlink()

    def read_unless_new(self, target: Target) -> bytes | int:
        found = self.client.read(target.address, timeout_ms=SHORT_MS)
        self.assertNotEqual(found, NEW)
        return found


if __name__ == "__main__":
    case.main()
