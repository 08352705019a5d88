#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""A grid that starts from journals of different times, or from copies of open ones, refuses to serve until an operator
accepts them."""

from __future__ import annotations

import json
import os
import pathlib
import re
import signal
import struct
import subprocess
import unittest

from lib import case
from lib.durable import DurableGrid
from lib.journaled import Journaled
from lib.replicated import HOME, SECOND
from lib.snapshots import crc32c
from lib.waiting import wait_until

K = 1 << 20
REFUSAL = "the journals are of different times: node 0 lacks changes"
COPY_REFUSAL = "is a copy of a file that was not closed cleanly"
SEEN_AT, POINTS = 168, 20  # journal_header.evidence.seen


def contents(journal):
    """Returns the part of a journal that these tests can reach."""
    with open(journal, "rb") as file:
        return file.read(16 << 20)


def seen_points(journal):
    """Returns the positions of other nodes that a journal's header has, by stream."""
    with open(journal, "rb") as file:
        return dict(struct.iter_unpack("<QQ", file.read(SEEN_AT + 16 * POINTS)[SEEN_AT:]))


def change_until_seen(grid, nodes, *journals):
    """Changes all nodes until the journals have seen a later point of each than before, twice over: the first may be
    from before this call."""

    def has_advanced(before):
        for node in range(nodes):
            grid.mcomp("add", node * K + 8, 1)
        now = [seen_points(journal) for journal in journals]
        return all(
            sum(position > old.get(stream, 0) for stream, position in new.items()) == nodes - 1
            for old, new in zip(before, now)
        )

    for _ in range(2):
        before = [seen_points(journal) for journal in journals]
        wait_until(lambda before=before: has_advanced(before))


def values(grid, nodes):
    return [int.from_bytes(grid.mcomp("read", "--raw", node * K, 8).stdout, "little") for node in range(nodes)]


def causes(grid):
    return [
        cause["kind"]
        for cause in json.loads(grid.mcomp("--json", "--timeout", "1s", "machine", "list", check=False).stdout)[
            "health"
        ]["causes"]
    ]


def save(*paths, suffix="old"):
    for path in paths:
        subprocess.run(["cp", "--sparse=always", path, f"{path}.{suffix}"], check=True)


def put_back(*paths, suffix="old"):
    for path in paths:
        subprocess.run(["cp", "--sparse=always", f"{path}.{suffix}", path], check=True)


def replace_with_copy(*paths):
    """Makes each path another file with the same contents. Skips the test if the file system cannot show that."""
    kind = subprocess.run(["stat", "-f", "-c", "%T", paths[0]], check=True, capture_output=True, text=True).stdout
    if kind.strip() not in ("ext2/ext3", "xfs", "btrfs", "zfs"):
        raise unittest.SkipTest("the file system has no stable birth times")
    save(*paths, suffix="copy")
    for path in paths:
        pathlib.Path(f"{path}.copy").replace(path)


def wait_for_refusal(grid, node, text):
    wait_until(lambda: text in grid.mcomp("--timeout", "1s", "read", node * K, 8, check=False).stderr.decode())


def accept(grid):
    grid.mcomp("--timeout", "1s", "recover", "--yes", "journal", check=False)


def recorded_position(state_file):
    found = re.search(r"^journal_position (\w+)", state_file.read_text(), re.MULTILINE)
    return int(found[1], 16) if found else 0


def forget_positions(grid):
    """Deletes the state files, which would show by themselves that a journal is old."""
    subprocess.run(["find", grid.path(""), "-name", "*.memory", "-delete"], check=True)


def cut_power_and_overwrite(grid, journals, top, cut_power):
    """Copies node 0's journals, adds 1 to its first word, cuts the power, and writes the copies over the journals. The
    state files under `top` are left as if all that had taken less than a second."""

    def read_records():
        return [path.read_bytes()[:16] for path in top.rglob("*.0.*synced")]

    states = {path: path.read_bytes() for path in top.rglob("*.0.*memory")}
    save(*journals)
    ends = read_records()
    for _ in range(2):  # the first new record may be from before the copy
        wait_until(lambda ends=ends: grid.mcomp("add", 0, 1) and all(new not in ends for new in read_records()))
        ends = read_records()
    cut_power()
    put_back(*journals)
    for path, content in states.items():
        path.write_bytes(content)


def move_to_earlier_boot(record, time_ns):
    content = record.read_bytes()[:24] + struct.pack("<QQ", 1, time_ns)
    record.write_bytes(content + struct.pack("<Q", crc32c(content)))


class OneCopy(unittest.TestCase):
    def make_grid(self, root='journal = "always"'):
        return Journaled(nodes=2, root=f"{root}\njournal_reserve = false", snapd=True)

    def tear(self, grid):
        """Leaves the grid off, with an old journal of node 0."""
        grid.stop()
        save(grid.journal(0))
        grid.start()
        for node in 0, 1:
            grid.mcomp("add", node * K, 1)
        change_until_seen(grid, 2, grid.journal(1))
        for node in 0, 1:
            grid.kill_snapd(node)  # new marks would replace the evidence
        grid.stop()
        grid.cut_power(0, 1)
        save(grid.journal(0), suffix="right")
        put_back(grid.journal(0))
        forget_positions(grid)

    def test_refusal_changes_no_file_and_recover_accepts_for_good(self):
        with self.make_grid() as grid:
            self.tear(grid)
            before = contents(grid.journal(1))
            grid.start(0)  # alone, it has no proof
            self.assertEqual(values(grid, 1), [0])
            grid.start(1)
            for node in 1, 0:
                wait_for_refusal(grid, node, REFUSAL)
            for node in 1, 0:  # a restart accepts nothing
                grid.kill(node)
                grid.start(node)
                self.assertIn(REFUSAL, grid.mcomp("--timeout", "1s", "read", node * K, 8, check=False).stderr.decode())
            self.assertEqual(set(causes(grid)), {"journals_differ"})
            for arguments in [], ["--yes", "empty"]:
                refused = grid.mcomp("--timeout", "1s", "recover", *arguments, check=False)
                self.assertIn("mcomp recover --yes journal", refused.stderr.decode())
            self.assertTrue(contents(grid.journal(1)) == before)
            grid.mcomp("--timeout", "1s", "recover", "--yes", "journal", check=False)
            self.assertEqual(values(grid, 2), [0, 1])
            grid.cut_power(0, 1)
            grid.start()
            self.assertEqual(values(grid, 2), [0, 1])

    def test_node_that_has_served_an_old_journal_refuses_until_accepted_or_replaced(self):
        with self.make_grid() as grid:
            self.tear(grid)
            save(grid.journal(1), suffix="right")
            for is_accepted in True, False:
                grid.start(0)
                grid.mcomp("add", 0, 10)
                grid.start(1)
                wait_for_refusal(grid, 0, REFUSAL)
                if is_accepted:
                    accept(grid)
                    self.assertEqual(values(grid, 2), [10, 1])
                    grid.cut_power(0, 1)
                    put_back(grid.journal(0))
                    put_back(grid.journal(1), suffix="right")
                    forget_positions(grid)
            self.assertEqual(grid.kill(0, signal.SIGTERM), 0)
            put_back(grid.journal(0), suffix="right")
            grid.start(0)
            self.assertEqual(values(grid, 2), [1, 1])

    def test_copy_is_refused_only_if_the_journal_was_open_and_the_memory_is_lost(self):
        for root, nodes in ('journal = "always"', 1), ('journal = "1s"\non_loss = "journal"', 2):
            with self.subTest(root), Journaled(nodes=nodes, root=f"{root}\njournal_reserve = false") as grid:
                grid.mcomp("add", 0, 1)
                grid.kill(0)
                replace_with_copy(grid.journal(0))
                grid.start(0)
                self.assertEqual(values(grid, 1), [1])

                self.assertEqual(grid.kill(0, signal.SIGTERM), 0)
                grid.forget_memory(0)
                replace_with_copy(grid.journal(0))
                grid.start(0)
                self.assertEqual(values(grid, 1), [1])

                grid.cut_power(0)
                replace_with_copy(grid.journal(0))
                before = contents(grid.journal(0))
                for _ in range(2):  # a restart accepts nothing
                    grid.start(0)
                    wait_for_refusal(grid, 0, COPY_REFUSAL)
                    grid.kill(0)
                self.assertTrue(contents(grid.journal(0)) == before)
                grid.start(0)
                accept(grid)
                self.assertEqual(values(grid, 1), [1])
                grid.cut_power(0)
                grid.start(0)
                self.assertEqual(values(grid, 1), [1])

    def test_journal_that_is_overwritten_with_a_recent_copy_is_refused(self):
        with Journaled(root='journal = "always"\njournal_reserve = false') as grid:
            grid.mcomp("add", 0, 1)
            grid.cut_power(0)
            os.chmod(grid.journal(0), 0o660)  # as Kubernetes does for an fsGroup
            grid.start(0)
            self.assertEqual(values(grid, 1), [1])

            state = pathlib.Path(grid.path("state"))
            cut_power_and_overwrite(grid, [grid.journal(0)], state, lambda: grid.cut_power(0))
            for _ in range(2):  # a restart accepts nothing
                grid.start(0)
                wait_for_refusal(grid, 0, COPY_REFUSAL)
                grid.cut_power(0)

            # After a reboot, only a file that has changed since is refused. Otherwise the disk has ignored a sync.
            (record,) = state.glob("*.synced")
            changed_ns = os.stat(grid.journal(0)).st_ctime_ns
            move_to_earlier_boot(record, changed_ns - 60 * 10**9)
            grid.start(0)
            wait_for_refusal(grid, 0, COPY_REFUSAL)
            grid.cut_power(0)
            move_to_earlier_boot(record, changed_ns)
            grid.start(0)
            self.assertEqual(values(grid, 1), [1])

    def test_right_file_can_be_put_back(self):
        with self.make_grid('journal = "1s"\non_loss = "journal"') as grid:
            self.tear(grid)
            old = contents(grid.journal(0))
            grid.start(1)
            grid.start(0)
            self.assertIn(REFUSAL, grid.servers[0].log())
            self.assertEqual(grid.kill(0, signal.SIGTERM), 0)
            self.assertTrue(contents(grid.journal(0)) == old)
            put_back(grid.journal(0), suffix="right")
            grid.start(0)
            self.assertEqual(values(grid, 2), [1, 1])


class TwoCopies(unittest.TestCase):
    @case.only_in_full_runs
    def test_only_two_old_journals_are_refused(self):
        machines = 0, 1, 2
        with DurableGrid(root='journal = "always"\njournal_reserve = false', snapd=True) as grid:
            pair = [grid.journal(0, side) for side in (HOME, SECOND)]
            witnesses = [grid.journal(1, side) for side in (HOME, SECOND)]

            def start_from(*old):
                grid.cut_power(*machines)
                put_back(*old)
                forget_positions(grid)
                grid.start_processes(*grid.all_processes())

            change_until_seen(grid, 3, *witnesses)
            save(*pair)
            for node in machines:
                grid.mcomp("add", node * K, 1)
            change_until_seen(grid, 3, *witnesses)
            start_from(pair[0])
            self.assertEqual(values(grid, 3), [1, 1, 1])
            grid.wait_for_two_copies()

            start_from(*pair)
            wait_until(lambda: any(REFUSAL in grid.processes[0, side].log() for side in (HOME, SECOND)))
            self.assertIn(REFUSAL, grid.mcomp("--timeout", "1s", "read", 0, 8, check=False).stderr.decode())
            wait_until(lambda: "journals_differ" in causes(grid))
            grid.mcomp("--timeout", "1s", "recover", "--yes", "journal", check=False)
            self.assertEqual(values(grid, 3), [0, 1, 1])
            grid.wait_for_two_copies()
            start_from()
            self.assertEqual(values(grid, 3), [0, 1, 1])

    def test_copies_of_open_journals_are_refused_by_both_processes(self):
        machines = 0, 1, 2
        with DurableGrid(root='journal = "always"\njournal_reserve = false') as grid:
            grid.mcomp("add", 0, 1)
            grid.cut_power(*machines)
            replace_with_copy(*(grid.journal(0, side) for side in (HOME, SECOND)))
            grid.start_processes(*grid.all_processes())
            wait_for_refusal(grid, 0, COPY_REFUSAL)
            wait_until(lambda: any("keeps a copy" in grid.processes[0, side].log() for side in (HOME, SECOND)))
            grid.cut_power(*machines)  # the backup has opened its journal, which must not clear the doubt
            grid.start_processes(*grid.all_processes())
            wait_until(lambda: all(COPY_REFUSAL in grid.processes[0, side].log() for side in (HOME, SECOND)))
            accept(grid)
            self.assertEqual(values(grid, 1), [1])
            grid.wait_for_two_copies()
            grid.cut_power(*machines)
            grid.start_processes(*grid.all_processes())
            self.assertEqual(values(grid, 1), [1])
            self.assertFalse(any(COPY_REFUSAL in grid.processes[0, side].log() for side in (HOME, SECOND)))

    def test_journals_that_are_overwritten_with_recent_copies_are_refused(self):
        with DurableGrid(root='journal = "always"\njournal_reserve = false') as grid:
            grid.mcomp("add", 0, 1)
            pair = [grid.journal(0, side) for side in (HOME, SECOND)]
            cut_power_and_overwrite(grid, pair, pathlib.Path(grid.path("")), lambda: grid.cut_power(0, 1))
            grid.start_machines(0, 1)
            wait_for_refusal(grid, 0, COPY_REFUSAL)
            wait_until(lambda: all(COPY_REFUSAL in grid.processes[0, side].log() for side in (HOME, SECOND)))
            accept(grid)
            self.assertEqual(values(grid, 1), [1])

    @case.only_in_full_runs
    def test_node_that_serves_two_old_journals_stops_when_a_witness_starts(self):
        with DurableGrid(root='journal = "always"\njournal_reserve = false', snapd=True) as grid:
            pair = [grid.journal(0, side) for side in (HOME, SECOND)]
            witnesses = [grid.journal(1, side) for side in (HOME, SECOND)]
            grid.cut_power(0, 1, 2)  # before any mark, so that only the journals of node 1 will have a point
            others = [grid.journal(2, side) for side in (HOME, SECOND)]
            save(*pair, *others)
            grid.start_machines(0, 1, 2)
            grid.wait_for_two_copies()
            grid.mcomp("add", 0, 1)
            change_until_seen(grid, 3, *witnesses)
            grid.cut_power(0, 1, 2)
            put_back(*pair, *others)
            forget_positions(grid)
            grid.start_processes(*(process for process in grid.all_processes() if process[0] != 1))
            self.assertEqual(values(grid, 1), [0])
            grid.start_processes((1, HOME), (1, SECOND))
            wait_for_refusal(grid, 0, REFUSAL)
            wait_until(lambda: all(REFUSAL in grid.processes[0, side].log() for side in (HOME, SECOND)))
            accept(grid)
            self.assertEqual(values(grid, 1), [0])

    @case.only_in_full_runs
    def test_journal_that_is_older_than_its_state_file_is_compared_too(self):
        with DurableGrid(root='journal = "always"\njournal_reserve = false', snapd=True) as grid:
            pair = [grid.journal(0, side) for side in (HOME, SECOND)]
            witnesses = [grid.journal(1, side) for side in (HOME, SECOND)]
            change_until_seen(grid, 3, *witnesses)
            save(*pair)
            (state_file,) = pathlib.Path(grid.path("")).rglob("*.0.second.memory")
            for _ in range(2):  # the first new position may be from before the copy
                before = recorded_position(state_file)
                wait_until(lambda before=before: grid.mcomp("add", 8, 1) and recorded_position(state_file) > before)
            change_until_seen(grid, 3, *witnesses)
            grid.cut_power(0, 1, 2)
            put_back(*pair)
            newer = state_file.read_bytes()
            forget_positions(grid)
            state_file.write_bytes(newer)

            grid.start_processes(*(process for process in grid.all_processes() if process != (0, HOME)))
            wait_until(lambda: "is an old copy" in grid.processes[0, SECOND].log())
            grid.start_processes((0, HOME))
            read, log = ("--timeout", "1s", "read", 0, 8), grid.processes[0, HOME].log
            wait_until(lambda: REFUSAL in log() or grid.mcomp(*read, check=False).returncode == 0)
            self.assertIn(REFUSAL, log())


if __name__ == "__main__":
    case.main()
