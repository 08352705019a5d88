#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""A grid of release 0.1 is upgraded node by node under load, and goes back: every byte stays, and money is neither made nor lost.

The first test has servers of this release leave segments in the format of that one. The second runs the old programs themselves. It takes them from
$MCOMP_OLD_BUILD, or builds them from the repository's history in build/release-0.1; it is left out where $MCOMP_TEST_SCALE is below 1."""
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
from lib.older import Older
from lib.snapshots import take
from lib.waiting import wait_until

TOP = os.path.abspath(os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", ".."))
RELEASE = "4b86369"
QUIET, QUIET_BYTES = 64 << 10, 256 << 10  # no client writes there
THREADS = 4


def old_release() -> str:
    """The folder with the programs of release 0.1."""
    folder = os.environ.get("MCOMP_OLD_BUILD")
    if folder:
        return folder
    if sanitized() or case.scale(100) < 100:
        raise unittest.SkipTest("the programs of release 0.1 are built only where all rounds run")
    folder = os.path.join(TOP, "build", "release-0.1")
    if os.path.exists(os.path.join(folder, "done")):
        return folder
    if subprocess.run(["git", "-C", TOP, "cat-file", "-e", f"{RELEASE}^{{commit}}"], capture_output=True, check=False).returncode:
        raise unittest.SkipTest("the repository's history is not here")
    shutil.rmtree(folder, ignore_errors=True)
    with tempfile.TemporaryDirectory(prefix="mcomp-release-") as source:
        files = subprocess.run(["git", "-C", TOP, "archive", RELEASE], stdout=subprocess.PIPE, check=True).stdout
        subprocess.run(["tar", "-x", "-C", source], input=files, check=True)
        subprocess.run(["cmake", "-S", source, "-B", folder, "-DCMAKE_BUILD_TYPE=None", "-DCMAKE_C_FLAGS=-O1", "-DMCOMP_TESTS=OFF"],
                       stdout=subprocess.DEVNULL, check=True)
        subprocess.run(["cmake", "--build", folder, "--target", "mcompd", "mcomp-snapd"], stdout=subprocess.DEVNULL, check=True)
    with open(os.path.join(folder, "done"), "w", encoding="utf-8"):
        return folder


def in_place_of(path: str) -> list[str]:
    """A launcher that runs this program and not the one it is given."""
    return ["/bin/sh", "-c", 'shift; exec "$0" "$@"', path]


def segment_format(grid: Grid, node: int) -> int:
    with open(f"{SHARED_MEMORY}/mcomp.{grid.name}.{node}", "rb") as segment:
        return struct.unpack_from("<I", segment.read(12), 8)[0]


def identities(grid: Grid) -> list[int]:
    return [node["segment_id"] for node in json.loads(grid.mcomp("status", "--json").stdout)]


class Load:
    """Clients that transfer money for as long as the block lasts, and bytes that nobody touches."""

    def __init__(self, grid: Grid) -> None:
        self.grid = grid
        self.seed = int(os.environ.get("MCOMP_TEST_SEED") or random.SystemRandom().randrange(1, 1 << 40))
        print(f"MCOMP_TEST_SEED={self.seed}", flush=True)
        self.quiet = random.Random(self.seed).randbytes(QUIET_BYTES)
        for node in range(NODES):
            grid.mcomp("write", node * K + QUIET, stdin=self.quiet)
        self.clients: subprocess.Popen[str] | None = None

    def __enter__(self) -> "Load":
        self.clients = subprocess.Popen([program("transfers"), self.grid.config, str(THREADS), "1000000000", str(self.seed)], stdout=subprocess.DEVNULL,
                                        stderr=subprocess.PIPE, text=True)
        return self

    def wait(self, node: int) -> None:
        """Until the node has done something more."""
        assert self.clients
        seen = operation_count(self.grid, node)
        wait_until(lambda: self.clients.poll() is not None or operation_count(self.grid, node) > seen + 50)
        assert self.clients.poll() is None, self.clients.communicate()[1]

    def __exit__(self, *_: object) -> None:
        assert self.clients
        self.clients.kill()
        self.clients.communicate()

    def check(self, test: unittest.TestCase) -> None:
        """After the end of the clients."""
        wait_until(lambda: prepared_transactions(self.grid) == [])
        accounts = [balances(self.grid, node)[1:] for node in range(NODES)]
        test.assertTrue(any(map(any, accounts)))
        test.assertEqual(sum(map(sum, accounts)) % (1 << 64), 0, "money was made or lost")
        for node in range(NODES):
            found = self.grid.mcomp("read", node * K + QUIET, QUIET_BYTES, "--raw").stdout
            test.assertEqual(found, self.quiet, f"bytes of node {node}")


class Upgrade(unittest.TestCase):
    def test_segments_of_the_former_format_are_taken_over_under_load(self) -> None:
        with Grid(nodes=NODES, segment_size=K) as grid:
            load = Load(grid)
            before = identities(grid)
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
            self.assertEqual(identities(grid), before)

    def test_server_without_dictionaries_is_to_be_upgraded(self) -> None:
        with Grid(segment_size="8MiB", tls=False) as grid, Older(grid, "open_part"):
            for command in (("dict", "put", "x", "key", "value"), ("jobs", "put", "x", "value"), ("log", "append", "x", "value")):
                done = grid.mcomp(*command, check=False)
                self.assertEqual(done.returncode, 1)
                self.assertIn("the server of node 0 is of an earlier release, which has no dictionaries, queues and logs: upgrade it", done.stderr.decode())
            self.assertEqual(json.loads(grid.mcomp("region", "list", "--json").stdout)["regions"], [])

    def test_grid_of_the_first_release_is_upgraded_node_by_node_and_goes_back(self) -> None:
        release = old_release()
        server, snapd = in_place_of(f"{release}/src/server/mcompd"), in_place_of(f"{release}/src/snapd/mcomp-snapd")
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
                    self.refused(grid, node, [], "in use by process")
                    grid.kill(node, end)
                    grid.start(node)
                    self.assertEqual(segment_format(grid, node), 2)
                    self.refused(grid, node, server, "in use by process")
                    load.wait(node)
                    self.snapshot(grid)  # with the old snapshot process, which is still attached
                    grid.kill_snapd(node, signal.SIGTERM)
                    grid.start_snapd(node)
                    self.snapshot(grid)
                grid.launcher = server
                for node in range(NODES):
                    load.wait(node)
                    grid.kill(node, signal.SIGTERM)
                    self.refused(grid, node, server, "has format version 2, this program uses version 1")
                    self.assertEqual(grid.run("--downgrade", node=node).returncode, 0)
                    grid.start(node)
                    load.wait(node)
                self.snapshot(grid)  # by new snapshot processes of old servers
            load.check(self)
            grid.launcher = []

    def snapshot(self, grid: Grid) -> None:
        answer = take(grid)
        self.assertEqual(answer["status"], "OK", answer)

    def refused(self, grid: Grid, node: int, launcher: list[str], says: str) -> None:
        """Another server of the node does not start, nor does it delete anything."""
        done = grid.run("--reset" if says.startswith("in use") else "--log-level=info", node=node, launcher=launcher)
        self.assertEqual(done.returncode, 1, done.stderr)
        self.assertIn(says, done.stderr)


if __name__ == "__main__":
    case.main()
