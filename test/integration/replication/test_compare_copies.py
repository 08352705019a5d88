#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The grid finds a difference between a node's copies, remembers it, and repairs it only as the operator chooses."""

import contextlib
import glob
import json
import os
import random
import re
import signal
import struct
import subprocess
import threading
import unittest
import urllib.request
from concurrent.futures import ThreadPoolExecutor

from lib import case, releases
from lib.durable import DurableGrid
from lib.grid import Port, program
from lib.pairs import segment_data
from lib.python_client import mcomp
from lib.replicated import HOME, SECOND, LoopbackHosts, ReplicatedGrid
from lib.stalls import Late, repeat_if_stalled
from lib.waiting import PATIENCE_S, wait_until

STRIPE, MIB = 1 << 16, 1 << 20
SIZE = 2 * MIB + 4096  # the last stripe is short
EQUAL, DIFFERENT = 3, 4  # CopyComparison.State
DATA_SECTION = 5
STALL_S = 1  # a longer stall can cause a failover
SIDES = ("home", "second")


def seek_data(file, offset):
    sections = struct.iter_unpack("<IIQQQ", file.read(448)[128:])
    file.seek(next(start for kind, _, start, _, _ in sections if kind == DATA_SECTION) + offset)


def peek(grid, node, side, offset):
    with open(grid.memory(node, side), "rb") as file:
        seek_data(file, offset)
        return file.read(1)[0]


def flip(grid, node, side, offset):
    """Changes a byte of one copy behind the back of its process, and returns the new value."""
    value = peek(grid, node, side, offset) ^ 0x10
    with open(grid.memory(node, side), "r+b") as file:
        seek_data(file, offset)
        file.write(bytes([value]))
    return value


def run_doctor(grid, *options):
    """Returns the state and the text of each finding about comparisons."""
    findings = json.loads(grid.mcomp("--json", "doctor", *options, check=False).stdout)
    return [(finding["state"], finding["text"]) for finding in findings if finding["check"] == "comparison"]


def wait_for_result(grid, node):
    def get_result():
        results = [grid.status(node, side).get("comparison", {}) for side in (HOME, SECOND)]
        return [result for result in results if result.get("state") in (EQUAL, DIFFERENT)]

    return wait_until(get_result, what=f"node {node} to compare its copies")[0]


def keep(grid, node, side):
    return json.loads(grid.mcomp("--json", "copies", "--node", node, "--keep", SIDES[side]).stdout)["repaired_bytes"]


@contextlib.contextmanager
def without_resyncs(grid):
    """Turns a failure into Late if a resync has run during the block, since that overwrites a planted difference."""

    def count_resyncs():
        grid.wait_for_two_copies()
        return sum(process.log().count("op=fill") for process in grid.past)

    before = count_resyncs()
    try:
        yield
    except AssertionError as error:
        if count_resyncs() != before:
            raise Late(str(error)) from error
        raise


class MonitoredGrid(DurableGrid):
    def __init__(self, **options):
        super().__init__(**options)
        self.metrics_ports = {process: Port() for process in self.all_processes()}

    def config_files(self, text):
        files = super().config_files(text)
        for machine in range(self.nodes):
            home, second = (self.metrics_ports[process].number for process in self.processes_of(machine))
            path = self.disk(machine, "mcomp.cfg")
            files[path] += f"server {{ metrics_port = {home} second_metrics_port = {second} }}\n"
        return files

    def has_alert(self, node):
        def scrape():
            port = self.metrics_ports[node, self.primary(node)].number
            with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=PATIENCE_S) as response:
                return re.search(r"^mcomp_copies_differ (\d)$", response.read().decode(), re.MULTILINE)

        return wait_until(scrape, what="the metrics of the primary")[1] == "1"

    def _clean(self, failed):
        for port in self.metrics_ports.values():
            port.close()
        return super()._clean(failed)


class Differences(unittest.TestCase):
    def assert_is_reported(self, grid, node, offset):
        problems = [text for state, text in run_doctor(grid) if state == "bad"]
        self.assertEqual(len(problems), 1, problems)
        self.assertIn(f"at address {node * SIZE + offset // STRIPE * STRIPE:#x} ", problems[0])
        self.assertTrue(grid.has_alert(node))
        verdict = f"is degraded: the copies of node {node} were found to differ".encode()
        wait_until(lambda: verdict in grid.mcomp("status").stdout, what="the status to name the difference first")
        waited = grid.mcomp("copies", "--wait", "10min", check=False)
        self.assertEqual(waited.returncode, 1)
        self.assertIn(b"found to differ", waited.stderr)
        return problems[0]

    def assert_all_is_well(self, grid):
        findings = run_doctor(grid, "--compare")
        self.assertEqual([state for state, _ in findings], ["ok"] * len(findings), findings)
        self.assertFalse(any(grid.has_alert(node) for node in range(grid.nodes)))
        wait_until(lambda: not glob.glob(grid.path("machine*/*/*.difference")), what="the records to be deleted")

    def test_flipped_byte_is_reported_and_either_copy_can_be_kept(self):
        def check(grid, offset, keeps_flipped):
            grid.mcomp("write", SIZE, "--text", "some data")
            backup = 1 - grid.primary(1)
            wait_for_result(grid, 1)
            original, flipped = peek(grid, 1, backup, offset), flip(grid, 1, backup, offset)
            refusal = grid.mcomp("copies", "--node", 1, "--keep", SIDES[1 - backup], check=False)
            self.assertIn(b"not known to differ", refusal.stderr)
            self.assertIn("bad", dict(run_doctor(grid, "--compare")))
            text = self.assert_is_reported(grid, 1, offset)
            for side in SIDES:
                self.assertIn(f"'mcomp copies --node 1 --keep {side}'", text)
            self.assertRegex(grid.processes[1, 1 - backup].log(), "error .*the two copies of node 1 differ")
            self.assertEqual([peek(grid, 1, side, offset) for side in (backup, 1 - backup)], [flipped, original])

            repaired_bytes = keep(grid, 1, backup if keeps_flipped else 1 - backup)
            self.assertEqual(repaired_bytes, min(STRIPE, SIZE - offset // STRIPE * STRIPE))
            chosen = flipped if keeps_flipped else original
            self.assertEqual([peek(grid, 1, side, offset) for side in (HOME, SECOND)], [chosen, chosen])
            self.assert_all_is_well(grid)

        def attempt(_):
            with MonitoredGrid(segment_size=SIZE) as grid:
                with without_resyncs(grid):
                    check(grid, 3, keeps_flipped=False)
                    check(grid, SIZE - 1, keeps_flipped=True)  # in a page that was never written
                grid.assert_journals_match_memory()

        repeat_if_stalled(self, STALL_S, attempt)

    def test_no_machine_is_replaced_before_a_copy_is_chosen(self):
        def attempt(_):
            with LoopbackHosts(segment_size=SIZE) as grid, without_resyncs(grid):

                def replace(machine, *options):
                    hosts = grid.snapshot_host(machine), "127.0.9.9"
                    return grid.mcomp("machine", "replace", "--dry-run", *options, *hosts, check=False)

                wait_for_result(grid, 0)
                flip(grid, 0, HOME, STRIPE)
                self.assertIn("bad", dict(run_doctor(grid, "--compare")))
                for machine in 0, 1:
                    refusal = replace(machine)
                    self.assertEqual(refusal.returncode, 1)
                    self.assertIn(b"the copies of node 0 were found to differ", refusal.stderr)
                self.assertEqual(replace(1, "--force").returncode, 0)
                self.assertEqual(replace(2).returncode, 0, "this machine has no copy of node 0")
                keep(grid, 0, SECOND)
                wait_until(lambda: replace(1).returncode == 0, what="the plan to be accepted")

        repeat_if_stalled(self, STALL_S, attempt)

    def test_difference_outlives_roles_and_processes(self):
        repeat_if_stalled(self, STALL_S, self.follow_difference)

    def follow_difference(self, _):
        offset = 17 * STRIPE + 5
        with MonitoredGrid(segment_size=SIZE) as grid:
            with without_resyncs(grid):
                primary = grid.primary(0)
                flip(grid, 0, primary, offset)
                self.assertIn("bad", dict(run_doctor(grid, "--compare")))

            # The backup takes over, and its resync overwrites the difference. Only the partner can tell the process
            # that was reset.
            grid.kill_process(0, primary, signal.SIGTERM)
            grid.processes[0, primary].wait()
            grid.reset_process(0, primary)
            refusal = grid.mcomp("copies", "--node", 0, "--keep", SIDES[primary], check=False)
            self.assertIn(b"no second copy in sync", refusal.stderr)
            grid.start_processes((0, primary))
            grid.wait_for_two_copies()
            wait_until(lambda: "may both be wrong" in dict(run_doctor(grid))["bad"], what="an equal result")
            self.assert_is_reported(grid, 0, offset)
            wait_until(lambda: len(glob.glob(grid.path("machine*/*/*.difference"))) == 2, what="both records")

            grid.cut_power(0, 1, 2)
            grid.start_machines(0, 1, 2)
            grid.wait_for_two_copies()
            self.assert_is_reported(grid, 0, offset)
            with without_resyncs(grid):
                self.assertEqual(keep(grid, 0, HOME), 0)
                self.assert_all_is_well(grid)

    @case.only_in_full_runs
    def test_failback_compares_without_a_request(self):
        def attempt(_):
            with ReplicatedGrid(segment_size=SIZE) as grid:
                grid.wait_for_two_copies()
                grid.kill_process(0, HOME, signal.SIGTERM)
                grid.processes[0, HOME].wait()
                grid.start_processes((0, HOME))
                with without_resyncs(grid):
                    self.assertEqual(wait_for_result(grid, 0)["state"], EQUAL)
                    flip(grid, 0, SECOND, STRIPE)
                    if grid.primary(0) == HOME:
                        raise Late("the node failed back before the byte was flipped")
                    wait_until(lambda: grid.primary(0) == HOME, what="the failback")
                    self.assertEqual(wait_for_result(grid, 0)["state"], DIFFERENT)

        repeat_if_stalled(self, STALL_S, attempt)


class OldPartner(unittest.TestCase):
    @case.only_in_full_runs
    def test_node_with_a_process_of_0_9_is_not_compared(self):
        old = ["sh", "-c", 'shift; exec "$0" "$@"', releases.server(releases.COMMITS["0.9"])]

        class MixedGrid(DurableGrid):
            def launcher_of(self, node, side):
                return old if (node, side) in ((0, SECOND), (1, HOME)) else []

        with MixedGrid(segment_size=SIZE) as grid:
            grid.mcomp("load", "-", 0, stdin=os.urandom(3 * SIZE))
            wait_for_result(grid, 2)
            self.assertIn("nodes 0, 1 are not compared", dict(run_doctor(grid))["hint"])
            findings = run_doctor(grid, "--compare")
            self.assertEqual([state for state, _ in findings], ["hint", "hint", "ok"], findings)
            for node in 0, 1:
                refusal = grid.mcomp("copies", "--node", node, "--keep", "second", check=False)
                self.assertIn(b"cannot compare copies: upgrade it", refusal.stderr)
            grid.assert_journals_match_memory()


def ignore_failover():
    """Ignores a call whose outcome is unknown, as after a stall of this machine."""
    return contextlib.suppress(mcomp.Unavailable, mcomp.TimedOut)


class FalseAlarms(unittest.TestCase):
    """Each function that is named *_until loads the grid until `done` is set."""

    SIZE = 8 * MIB

    def write_until(self, client, done):
        regions, rng = [client.create_region(f"bytes{node}", MIB, node=node) for node in range(3)], random.Random(1)
        while not done.is_set():
            length = rng.choice((1, 8, 100, 5000, 3 * STRIPE))
            with ignore_failover():
                rng.choice(regions).write(rng.randrange(MIB - length), rng.randbytes(length))

    def update_until(self, client, done):
        matrix = client.create_region("matrix", shape=(256, 512), dtype="f8").array()
        words = [client.create_region(f"word{node}", 4096, node=node).address(0) for node in range(3)]
        while not done.is_set():
            with ignore_failover():
                matrix += 1
                matrix.add_at([3, 200, 3], 1)
                client.transaction().add(words[0], 1).add(words[1], 1).add(words[2], -2).commit()

    def migrate_until(self, client, done):
        while not done.is_set():
            with ignore_failover():
                growing = client.dict("growing")
                for first in range(0, 1500, 50):
                    growing.update({str(key): os.urandom(1000) for key in range(first, first + 50)})
                growing.drop()

    def snapshot_until(self, grid, done):
        """Returns the number of snapshots, and takes at least one."""
        count = 0
        while not done.wait(0.2) or not count:
            count += grid.mcomp("snapshot", "now", check=done.is_set()).returncode == 0
        return count

    def count_migrations(self, grid):
        statuses = [grid.status(*process) for process in grid.all_processes()]
        return sum(status.get("migration", {}).get("completed", 0) for status in statuses)

    def test_busy_grid_has_equal_copies(self):
        done = threading.Event()
        with (
            DurableGrid(segment_size=self.SIZE, snapd=True, migration="full", server="io_threads = 2") as grid,
            mcomp.Grid(grid.config, timeout=PATIENCE_S) as client,
            ThreadPoolExecutor() as pool,
        ):
            loads = [
                pool.submit(load, client, done) for load in (self.write_until, self.update_until, self.migrate_until)
            ]
            loads.append(pool.submit(self.snapshot_until, grid, done))
            try:
                wait_until(lambda: self.count_migrations(grid) or any(load.done() for load in loads))
                wanted = 1000 if not case.is_short_run() else case.scale(100)
                while self.count_comparisons(grid) < wanted and not any(load.done() for load in loads):
                    findings = run_doctor(grid, "--compare")
                    self.assertFalse([text for _, text in findings if " differ" in text])
            finally:
                done.set()
            for load in loads:
                load.result()
            for process in grid.processes.values():
                self.assertNotIn("mod=compare op=difference", process.log())
            print(
                f"{self.count_comparisons(grid)} comparisons, {self.count_migrations(grid)} migrations, {loads[-1].result()} snapshots"
            )

    def test_checksums_are_ordered_among_pipelined_changes(self):
        """Deep pipelines leave unsent records before a checksum, so it belongs in the middle of a message."""
        with ReplicatedGrid(segment_size=MIB, server="io_threads = 2") as grid:
            options = ["--op", "add", "--depth", "32", "--connections", "2", "--seconds", "3600"]
            with subprocess.Popen([program("mcomp"), "-c", grid.config, "bench", *options, "--span", str(MIB)]) as load:
                try:
                    wait_until(lambda: segment_data(grid.memory(0, HOME)).strip(b"\0") or load.poll() is not None)
                    for _ in range(case.scale(50, least=10)):
                        self.assertFalse([text for _, text in run_doctor(grid, "--compare") if " differ" in text])
                    self.assertIsNone(load.poll())
                finally:
                    load.kill()

    def count_comparisons(self, grid):
        return sum(process.log().count("the copies are equal") for process in grid.processes.values())


if __name__ == "__main__":
    case.main()
