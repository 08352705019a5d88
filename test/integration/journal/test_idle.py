#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""An idle grid defers its marks. Its past stays readable, and it can still roll back after a power cut."""

from __future__ import annotations

import json
import signal
import struct
import time
import unittest
from collections.abc import Iterable

from lib import case
from lib.durable import DurableGrid
from lib.grid import Grid
from lib.journaled import PAGE, Journaled
from lib.waiting import idle, wait_until
from lib.wire import Connection

ADDRESS = (1 << 20) - 3  # six bytes from here on span nodes 0 and 1
ASYNC_JOURNAL = 'journal = "1s" on_loss = "ask"'
HOLE_S = 3  # a mark stands for the time after it for this long


def ends_idle(journal: str, text: bytes = b"") -> bool:
    """Returns True if the journal has the text, and its last block is an idle block. It must be in its first lap."""
    blocks = []
    with open(journal, "rb") as file:
        file.seek(2 * PAGE)
        while (page := file.read(PAGE)).startswith(b"MCJBLK1\n"):
            blocks.append(page + file.read(struct.unpack_from("<I", page, 16)[0] - PAGE))
    return any(text in block for block in blocks) and blocks[-1][64:88] == blocks[-1][88:112] != bytes(24)


def write_and_idle(grid: Grid, text: str, journals: Iterable[str]) -> str:
    """Writes three letters to nodes 0 and 1. Returns a later moment that only deferred marks cover."""
    wait_until(lambda: grid.mcomp("write", ADDRESS, "--text", 2 * text, check=False).returncode == 0)
    for journal in journals:
        wait_until(lambda journal=journal: ends_idle(journal, text.encode()), what="an idle block")
    idle(HOLE_S + 1)
    moment = f"@{time.time_ns()}"
    idle(2)
    return moment


def read_status(grid: Grid, key: str) -> list[int]:
    return [node.get(key, 1 << 60) for node in json.loads(grid.mcomp("--json", "status").stdout)]


def wait_for_mark(grid: Grid) -> None:
    begin = time.monotonic()
    wait_until(lambda: time.monotonic() - max(read_status(grid, "journal_unmarked_ms")) / 1000 > begin)


class Idle(unittest.TestCase):
    def assert_moment(self, grid: Grid, moment: str, text: str) -> None:
        """Asserts that the moment is shown without the warning that makes a restore refuse it."""
        done = grid.mcomp("snapshot", "read", moment, ADDRESS, 6, "--raw")
        self.assertEqual(done.stdout.decode(), 2 * text)
        self.assertNotIn(b"older than the requested time", done.stderr)

    def test_change_on_one_node_gets_a_common_mark(self) -> None:
        with Journaled(nodes=2, root=ASYNC_JOURNAL, snapd=True) as grid:
            wait_until(lambda: ends_idle(grid.journal(0)) and ends_idle(grid.journal(1)))
            with Connection(grid.port(0)) as connection:
                self.assertEqual(connection.call("write", address=0, data=b"first")["status"], "OK")
            if ends_idle(grid.journal(0)):
                with open(grid.journal(0), "rb") as file:
                    self.assertTrue(b"first" in file.read(4 << 20), "a reply ran ahead of an idle block")
            for _ in range(3):  # the first mark may precede the write, and the last one may not be synced
                wait_for_mark(grid)
            grid.cut_power(0, 1)
            grid.start()
            self.assertEqual(grid.mcomp("read", 0, 5, "--raw").stdout, b"first")

    @case.only_in_full_runs
    def test_marks_are_written_only_when_needed(self) -> None:
        def marks_without_writing() -> bool:
            before = read_status(grid, "journal_syncs")
            for _ in range(HOLE_S + 2):
                wait_for_mark(grid)
            return read_status(grid, "journal_syncs") == before

        with Journaled(nodes=2, snapd=True) as grid:
            grid.mcomp("write", ADDRESS, "--text", "oldold")
            for age_s in (0, 6):  # a recent moment, and one for which the journal is searched first
                wait_until(marks_without_writing)
                moment = f"@{time.time_ns()}"
                idle(age_s)
                wait_for_mark(grid)
                self.assert_moment(grid, moment, "old")

    @case.only_in_full_runs
    def test_idle_moments_survive_restarts(self) -> None:
        for root in ('journal = "always"', ASYNC_JOURNAL):
            with self.subTest(root), Journaled(nodes=2, root=root, snapd=True) as grid:
                moments = {}
                for text, number in (("end", signal.SIGTERM), ("die", signal.SIGKILL), ("cut", None)):
                    moments[text] = write_and_idle(grid, text, map(grid.journal, (0, 1)))
                    if number:
                        grid.kill(1, number)
                        grid.start(1)
                    else:
                        grid.cut_power(0, 1)
                        grid.start()
                    self.assertEqual(grid.mcomp("read", ADDRESS, 6, "--raw").stdout.decode(), 2 * text)
                grid.mcomp("write", ADDRESS, "--text", "newnew")
                for text, moment in moments.items():
                    self.assert_moment(grid, moment, text)
                grid.mcomp("snapshot", "restore", "--yes", moments["cut"])
                self.assertEqual(grid.mcomp("read", ADDRESS, 6, "--raw").stdout, b"cutcut")

    @case.only_in_full_runs
    def test_idle_time_does_not_count_as_lost_work(self) -> None:
        """A rollback that would lose more than ten seconds of changes waits for the operator."""
        with Journaled(nodes=2, root=ASYNC_JOURNAL, snapd=True) as grid:
            write_and_idle(grid, "old", map(grid.journal, (0, 1)))
            idle(6)
            grid.kill_snapd(0)
            grid.mcomp("write", ADDRESS, "--text", "new")
            grid.cut_power(0, 1)
            grid.start()
            self.assertEqual(grid.mcomp("read", ADDRESS, 6, "--raw").stdout, b"oldold")

    @case.only_in_full_runs
    def test_idle_moments_survive_takeovers(self) -> None:
        with DurableGrid(snapd=True) as grid:
            journals = [grid.journal(node, side) for node, side in grid.all_processes() if node < 2]
            for text, machines in (("all", (0, 1, 2)), ("one", (1,))):
                moment = write_and_idle(grid, text, journals)
                grid.cut_power(*machines)
                if len(machines) == 1:
                    grid.lose_disk(*machines)
                grid.start_machines(*machines)
                grid.wait_for_two_copies()
                self.assert_moment(grid, moment, text)


if __name__ == "__main__":
    case.main()
