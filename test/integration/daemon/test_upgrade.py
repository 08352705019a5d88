#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Rolling upgrade from release 0.1 and downgrade back, under load. No byte changes, and the sum of all balances stays
the same.

One test uses the current server to leave segments in the old format. Another runs the old programs, from
$MCOMP_OLD_BUILD or built from the git history into build/release-0.1. That build is skipped if $MCOMP_TEST_SCALE is
below 1."""

from __future__ import annotations

import json
import os
import random
import shutil
import signal
import struct
import subprocess
import tempfile
import unittest

from lib import case
from lib.accounts import K, NODES, balances, operation_count, prepared_transactions
from lib.grid import SHARED_MEMORY, Grid, program, sanitized
from lib.old_release import OldReleaseRelay
from lib.snapshots import take
from lib.waiting import wait_until

TOP = os.path.abspath(os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", ".."))
RELEASE = "4b86369"
QUIET, QUIET_BYTES = 64 << 10, 256 << 10  # a range that no client writes
THREADS = 4


def old_release_directory() -> str:
    """Returns the directory with the programs of release 0.1, building them if necessary."""
    directory = os.environ.get("MCOMP_OLD_BUILD")
    if directory:
        return directory
    if sanitized() or case.scale(100) < 100:
        raise unittest.SkipTest("the programs of release 0.1 are built only where all rounds run")
    directory = os.path.join(TOP, "build", "release-0.1")
    if os.path.exists(os.path.join(directory, "done")):
        return directory
    if subprocess.run(
        ["git", "-C", TOP, "cat-file", "-e", f"{RELEASE}^{{commit}}"], capture_output=True, check=False
    ).returncode:
        raise unittest.SkipTest("the repository's history is not here")
    shutil.rmtree(directory, ignore_errors=True)
    with tempfile.TemporaryDirectory(prefix="mcomp-release-") as source:
        files = subprocess.run(["git", "-C", TOP, "archive", RELEASE], stdout=subprocess.PIPE, check=True).stdout
        subprocess.run(["tar", "-x", "-C", source], input=files, check=True)
        subprocess.run(
            [
                "cmake",
                "-S",
                source,
                "-B",
                directory,
                "-DCMAKE_BUILD_TYPE=None",
                "-DCMAKE_C_FLAGS=-O1",
                "-DMCOMP_TESTS=OFF",
            ],
            stdout=subprocess.DEVNULL,
            check=True,
        )
        subprocess.run(
            ["cmake", "--build", directory, "--target", "mcompd", "mcomp-snapd"], stdout=subprocess.DEVNULL, check=True
        )
    with open(os.path.join(directory, "done"), "w", encoding="utf-8"):
        return directory


def substitute_launcher(path: str) -> list[str]:
    """Returns a launcher that runs `path` instead of the program that it is given."""
    return ["/bin/sh", "-c", 'shift; exec "$0" "$@"', path]


def segment_format(grid: Grid, node: int) -> int:
    with open(f"{SHARED_MEMORY}/mcomp.{grid.name}.{node}", "rb") as segment:
        return struct.unpack_from("<I", segment.read(12), 8)[0]


def segment_ids(grid: Grid) -> list[int]:
    return [node["segment_id"] for node in json.loads(grid.mcomp("status", "--json").stdout)]


class Load:
    """Runs clients that transfer money for the duration of the `with` block, and writes reference bytes that must not
    change."""

    def __init__(self, grid: Grid) -> None:
        self.grid = grid
        self.seed = int(os.environ.get("MCOMP_TEST_SEED") or random.SystemRandom().randrange(1, 1 << 40))
        print(f"MCOMP_TEST_SEED={self.seed}", flush=True)
        self.quiet = random.Random(self.seed).randbytes(QUIET_BYTES)
        for node in range(NODES):
            grid.mcomp("write", node * K + QUIET, stdin=self.quiet)
        self.clients: subprocess.Popen[str] | None = None

    def __enter__(self) -> "Load":
        self.clients = subprocess.Popen(
            [program("transfers"), self.grid.config, str(THREADS), "1000000000", str(self.seed)],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            text=True,
        )
        return self

    def wait(self, node: int) -> None:
        """Waits until the node has served 50 more operations."""
        assert self.clients
        seen = operation_count(self.grid, node)
        wait_until(lambda: self.clients.poll() is not None or operation_count(self.grid, node) > seen + 50)
        assert self.clients.poll() is None, self.clients.communicate()[1]

    def __exit__(self, *_: object) -> None:
        assert self.clients
        self.clients.kill()
        self.clients.communicate()

    def check(self, test: unittest.TestCase) -> None:
        """Checks the balances and the reference bytes. Call it after the clients have stopped."""
        wait_until(lambda: prepared_transactions(self.grid) == [])
        accounts = [balances(self.grid, node)[1:] for node in range(NODES)]
        test.assertTrue(any(map(any, accounts)))
        test.assertEqual(sum(map(sum, accounts)) % (1 << 64), 0, "money was made or lost")
        for node in range(NODES):
            found = self.grid.mcomp("read", node * K + QUIET, QUIET_BYTES, "--raw").stdout
            test.assertEqual(found, self.quiet, f"bytes of node {node}")


class Upgrade(unittest.TestCase):
    def test_old_format_segments_are_converted_under_load(self) -> None:
        with Grid(nodes=NODES, segment_size=K) as grid:
            load = Load(grid)
            before = segment_ids(grid)
            with load:
                for node, end in enumerate((signal.SIGTERM, signal.SIGKILL, signal.SIGKILL)):
                    load.wait(node)
                    grid.kill(node, end)
                    done = grid.run("--downgrade", node=node)
                    self.assertEqual(done.returncode, 0, done.stderr)
                    self.assertEqual(segment_format(grid, node), 1)
                    grid.start(node)
                    self.assertEqual(segment_format(grid, node), 2)
                    load.wait(node)
            load.check(self)
            self.assertEqual(segment_ids(grid), before)

    def test_server_without_dictionaries_prompts_an_upgrade(self) -> None:
        with Grid(segment_size="8MiB", tls=False) as grid, OldReleaseRelay(grid, "open_part"):
            for command in (
                ("dict", "put", "x", "key", "value"),
                ("jobs", "put", "x", "value"),
                ("log", "append", "x", "value"),
            ):
                done = grid.mcomp(*command, check=False)
                self.assertEqual(done.returncode, 1)
                self.assertIn(
                    "the server of node 0 is of an earlier release, which has no dictionaries, queues and logs: upgrade it",
                    done.stderr.decode(),
                )
            self.assertEqual(json.loads(grid.mcomp("region", "list", "--json").stdout)["regions"], [])

    def test_rolling_upgrade_from_release_0_1_and_back(self) -> None:
        release = old_release_directory()
        server, snapd = (
            substitute_launcher(f"{release}/src/server/mcompd"),
            substitute_launcher(f"{release}/src/snapd/mcomp-snapd"),
        )
        with Grid(nodes=NODES, segment_size=K, snapd=True, start=False, launcher=server) as grid:
            grid.start()
            for node in range(NODES):
                grid.snapds[node] = grid.launch_snapd(node, launcher=snapd)
                grid.snapds[node].wait_notice("READY=1")
            load = Load(grid)
            with load:
                self.snapshot(grid)
                grid.launcher = []
                for node, end in enumerate((signal.SIGTERM, signal.SIGKILL, signal.SIGKILL)):
                    load.wait(node)
                    self.assertEqual(segment_format(grid, node), 1)
                    self.assert_start_refused(grid, node, [], "in use by process")
                    grid.kill(node, end)
                    grid.start(node)
                    self.assertEqual(segment_format(grid, node), 2)
                    self.assert_start_refused(grid, node, server, "in use by process")
                    load.wait(node)
                    self.snapshot(grid)  # uses the old snapshot process, which is still attached
                    grid.kill_snapd(node, signal.SIGTERM)
                    grid.start_snapd(node)
                    self.snapshot(grid)
                grid.launcher = server
                for node in range(NODES):
                    load.wait(node)
                    grid.kill(node, signal.SIGTERM)
                    self.assert_start_refused(grid, node, server, "has format version 2, this program uses version 1")
                    self.assertEqual(grid.run("--downgrade", node=node).returncode, 0)
                    grid.start(node)
                    load.wait(node)
                self.snapshot(grid)  # new snapshot processes with old servers
            load.check(self)
            grid.launcher = []

    def snapshot(self, grid: Grid) -> None:
        response = take(grid)
        self.assertEqual(response["status"], "OK", response)

    def assert_start_refused(self, grid: Grid, node: int, launcher: list[str], message: str) -> None:
        """Asserts that another server for the node refuses to start or to delete the segment, with this message."""
        done = grid.run("--reset" if message.startswith("in use") else "--log-level=info", node=node, launcher=launcher)
        self.assertEqual(done.returncode, 1, done.stderr)
        self.assertIn(message, done.stderr)


if __name__ == "__main__":
    case.main()
