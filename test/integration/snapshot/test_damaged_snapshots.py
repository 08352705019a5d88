#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Damages snapshot files at random. Every reader returns the right data or a clear error, and leaves the file and the
running grid unchanged.

MCOMP_TEST_SEED changes the damage. MCOMP_TEST_ROUNDS sets the number of rounds."""

from __future__ import annotations

import glob
import itertools
import os
import random
import shutil
import signal
import subprocess
import unittest
from collections.abc import Iterator
from pathlib import Path

from lib import case
from lib.grid import SHARED_MEMORY, Grid, neighbours, program
from lib.snapshots import HEADER_BYTES, TRAILER_BYTES, directory, take
from lib.waiting import wait_for_end, wait_until
from lib.wire import Connection

SEED = int(os.environ.get("MCOMP_TEST_SEED", "1"))
ROUNDS = int(os.environ.get("MCOMP_TEST_ROUNDS", "1"))
K = 2 << 20
REGION_BYTES = 3 << 20  # spans both nodes and exceeds max_message, so that it is restored in pieces
INDEX_BYTES = 200  # approximate size of the index, which precedes the trailer
REFUSAL = "damaged|DATA_LOSS|are lost|cut|trailer|not a snapshot"

Done = subprocess.CompletedProcess[bytes]


def damage_all(content: bytes, rng: random.Random) -> Iterator[tuple[str, bytes]]:
    """Yields a description and the damaged content, for each kind of damage and each part of the file."""
    size, end = len(content), len(content) - TRAILER_BYTES
    parts = {
        "header": (0, HEADER_BYTES),
        "data": (HEADER_BYTES, end - INDEX_BYTES),
        "index": (end - INDEX_BYTES, end),
        "trailer": (end, size),
    }
    for _ in range(ROUNDS):
        for name, bounds in parts.items():
            at = rng.randrange(*bounds)
            yield (
                f"a bit of byte {at}, in the {name}",
                content[:at] + bytes([content[at] ^ 1 << rng.randrange(8)]) + content[at + 1 :],
            )
        for at in (
            rng.choice((0, rng.randrange(HEADER_BYTES))),
            rng.randrange(size),
            size - rng.randrange(1, TRAILER_BYTES),
        ):
            yield f"cut at byte {at}", content[:at]
        for sector in (bytes(4096), rng.randbytes(4096)):
            at = rng.randrange(size // 2, size - 2 * 4096) // 4096 * 4096
            while content[at : at + 4096] == sector:
                at -= 4096
            yield f"the sector at byte {at}", content[:at] + sector + content[at + 4096 :]


class Damaged(unittest.TestCase):
    """The grid has an older snapshot, a newer one that the tests damage, and data that is newer than both."""

    def setUp(self) -> None:
        self.rng = random.Random(SEED)
        self.grid = self.enterContext(
            Grid(nodes=2, segment_size=K, snapd=True, server='max_message = "256KiB"', snapshot="interval = 0 keep = 2")
        )
        self.grid.mcomp("region", "create", "data", REGION_BYTES)
        self.older_data, self.older = self.fill(), self.snapshot()
        self.saved_data, self.file = self.fill(), self.snapshot()
        self.live_data = self.fill()
        self.intact = Path(shutil.copy(self.file, self.grid.path("intact.mcsnap")))

    def fill(self) -> bytes:
        data = self.rng.randbytes(REGION_BYTES)
        self.grid.mcomp("write", "data", stdin=data)
        return data

    def snapshot(self) -> Path:
        response = take(self.grid)
        self.assertEqual(response["status"], "OK", response["message"])
        return Path(directory(self.grid), response["take_snapshot"]["file"])

    def read_grid(self) -> bytes:
        return self.grid.mcomp("read", "data", "--raw").stdout

    def command(self, *arguments: object) -> Done:
        return self.grid.mcomp("snapshot", *arguments, check=False)

    def each_damage(self, step: int = 1) -> Iterator[None]:
        """Damages self.file before each iteration of the caller's loop, and checks afterwards that it is unchanged.
        With step > 1, uses only every step-th kind of damage."""
        for what, content in itertools.islice(damage_all(self.intact.read_bytes(), self.rng), step // 2, None, step):
            print(f"seed {SEED}: {what}", flush=True)
            self.file.write_bytes(content)
            yield
            self.assertTrue(self.file.read_bytes() == content, "the damaged file was changed")

    def assert_refused(self, done: Done) -> None:
        self.assertEqual(done.returncode, 1, done.args)
        self.assertRegex(done.stderr.decode(), REFUSAL)

    def assert_right_or_refused(self, done: Done, expected: bytes) -> None:
        if done.returncode:
            self.assert_refused(done)
        self.assertTrue(
            done.stdout == expected if done.returncode == 0 else expected.startswith(done.stdout), done.args
        )

    def check_serve(self, offset: int) -> None:
        ports = neighbours(2)
        config = self.grid.path("served.cfg")
        command = [
            program("mcomp"),
            "serve",
            str(self.file),
            "--listen",
            f"127.0.0.1:{ports[0].number}",
            "--write-config",
            config,
        ]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as server:
            try:
                if not server.stdout.readline():
                    self.assert_refused(subprocess.CompletedProcess(command, server.wait(), b"", server.stderr.read()))
                    return
                for location, expected in (
                    (["data"], self.saved_data),
                    ([f"data+{offset}", "100"], self.saved_data[offset : offset + 100]),
                ):
                    read = subprocess.run(
                        [program("mcomp"), "-c", config, "read", *location, "--raw"], capture_output=True, check=False
                    )
                    self.assert_right_or_refused(read, expected)
            finally:
                server.send_signal(signal.SIGTERM)
                wait_for_end(server)
                for port in ports:
                    port.close()

    def test_commands_that_read(self) -> None:
        for _ in self.each_damage():
            offset = self.rng.randrange(REGION_BYTES - 100)
            for source in (self.file, self.file.name, "newest"):
                self.assert_refused(self.command("verify", source))
                self.assert_refused(self.command("diff", self.intact, source))
                self.assert_right_or_refused(self.command("read", source, "data", "--raw"), self.saved_data)
                self.assert_right_or_refused(
                    self.command("read", source, f"data+{offset}", 100, "--raw"), self.saved_data[offset : offset + 100]
                )
            for source in (self.file.name, "newest"):
                self.assert_refused(self.command("fetch", source, self.grid.path("fetched")))
                self.assertFalse(os.path.exists(self.grid.path("fetched")))
            self.check_serve(offset)

    def test_restore_is_complete_or_changes_nothing(self) -> None:
        for _ in self.each_damage():
            for source in (self.file, "newest"):
                self.assert_refused(self.command("restore", "--yes", source))
                done = self.command("restore", "--yes", source, "data")
                if done.returncode:
                    self.assert_refused(done)
                self.assertTrue(
                    self.read_grid() == (self.live_data if done.returncode else self.saved_data), done.stderr
                )
                self.grid.mcomp("write", "data", stdin=self.live_data)

    def test_server_refuses_to_restore_a_damaged_file_and_keeps_its_data(self) -> None:
        self.grid.stop()
        for _ in self.each_damage():
            for node in range(2):
                done = self.grid.run(f"--restore={self.file}", node=node)
                self.assertEqual(done.returncode, 1)
                self.assertRegex(done.stderr, REFUSAL)
        self.grid.start()
        self.assertTrue(self.read_grid() == self.live_data)

    def lose_memory(self) -> None:
        for node in range(2):
            self.grid.kill(node)
        for path in glob.glob(f"{SHARED_MEMORY}/mcomp.{self.grid.name}.*"):
            os.unlink(path)

    def test_recovery_uses_the_older_snapshot_and_logs_it(self) -> None:
        for _ in self.each_damage(step=3):
            self.lose_memory()
            self.grid.start(0, 1)
            wait_until(lambda: self.grid.mcomp("read", "data", "--raw", check=False).returncode == 0)
            self.assertTrue(self.read_grid() == self.older_data)
            self.assertIn("a newer snapshot cannot be used", self.grid.servers[0].log() + self.grid.servers[1].log())

    def test_new_machines_do_not_start_empty_if_all_snapshots_are_damaged(self) -> None:
        self.lose_memory()
        for path in glob.glob(self.grid.path("state/*.memory")):
            os.unlink(path)
        for file in (self.older, self.file):
            os.truncate(file, self.rng.randrange(file.stat().st_size))
        self.grid.start(0, 1)
        with Connection(self.grid.port(0)) as node:
            self.assertEqual(node.call("read", address=0, length=8)["status"], "UNAVAILABLE")
        shutil.copy(self.intact, self.file)
        wait_until(lambda: self.grid.mcomp("read", "data", "--raw", check=False).stdout == self.saved_data)

    def test_retention_neither_deletes_nor_counts_a_damaged_file(self) -> None:
        content = self.intact.read_bytes()
        content = content[: self.rng.randrange(len(content))]
        self.file.write_bytes(content)
        self.snapshot()
        self.assertTrue(self.older.exists())
        self.snapshot()
        wait_until(lambda: not self.older.exists())
        self.assertTrue(self.file.read_bytes() == content)

    def test_file_from_another_round_is_detected(self) -> None:
        shutil.copy(self.older, self.file)
        self.assertIn(b"holds another snapshot", self.command("read", self.file.name, 0, 8).stderr)
        self.assertIn(self.older.name.encode(), self.command("read", "newest", 0, 8).stderr)


if __name__ == "__main__":
    case.main()
