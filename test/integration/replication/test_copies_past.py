#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""With two copies and a journal, @TIME shows moments from before and after a takeover, and never a write that was not
acknowledged."""

from __future__ import annotations

import itertools
import os
import re
import shutil
import signal
import time
import unittest

from lib import case
from lib.clock import WallClock
from lib.durable import DurableGrid
from lib.grid import program
from lib.pairs import segment_data
from lib.replicated import HOME, SECOND
from lib.waiting import idle, wait_until
from lib.wire import Connection

MIB = 1 << 20


def read_at(grid: DurableGrid, time_ns: int, address: int, length: int = 5) -> tuple[bytes, bytes]:
    """Returns the data, or b"" after an error, and the warnings."""
    done = grid.mcomp("snapshot", "read", f"@{time_ns}", address, length, "--raw", check=False)
    return done.stdout, done.stderr


def read_at_or_before(grid: DurableGrid, time_ns: int, address: int, length: int = 5) -> bytes:
    """If the journals lack the moment, returns the data of the one that the error names."""
    data, messages = read_at(grid, time_ns, address, length)
    earlier = re.search(rb"before it with @(\d+)", messages)
    return read_at(grid, int(earlier[1]), address, length)[0] if earlier else data


def write_and_wait_for_mark(grid: DurableGrid, text: str) -> int:
    """Writes the text to the end of node 0 and the start of node 1. Returns a time at which the past shows both."""
    wait_until(lambda: grid.mcomp("write", MIB - 5, "--text", 2 * text, check=False).returncode == 0)

    def find_time() -> int:
        idle(1.2)
        now_ns = time.time_ns()
        return now_ns if read_at(grid, now_ns, MIB - 5, 10)[0] == 2 * text.encode() else 0

    return wait_until(find_time, what=f"a mark after '{text}'")


def write_as_home_process(grid: DurableGrid, text: str) -> int:
    """Like write_and_wait_for_mark(), but repeats until node 0 has had its home process as primary all the while, and
    has a backup."""

    def attempt() -> int:
        wait_until(lambda: grid.primary(0) == HOME)
        epochs = grid.processes[0, HOME].log().count("op=serve")
        time_ns = write_and_wait_for_mark(grid, text)
        return time_ns if grid.primary(0) == HOME and grid.processes[0, HOME].log().count("op=serve") == epochs else 0

    return wait_until(attempt, what="a mark in the journal of the home process")


class SkewedGrid(DurableGrid):
    """Machine 1, which has the second process of node 0, has its own clock."""

    def __init__(self, clock: WallClock) -> None:
        super().__init__(snapd=True)
        self.clock = clock

    def daemon_environment(self, node: int, side: int) -> dict[str, str]:
        return {
            **super().daemon_environment(node, side),
            **(self.clock.environment if self.machine_of(node, side) == 1 else {}),
        }


class Past(unittest.TestCase):
    @case.only_in_full_runs
    def test_moments_before_and_after_takeovers(self) -> None:
        with DurableGrid(snapd=True) as grid:
            moments = {"first": write_as_home_process(grid, "first")}
            grid.kill_process(0, HOME)
            idle(3)  # its last mark stands for this long (JOURNAL_HOLE_NS), and a takeover can be faster
            moments["other"] = write_and_wait_for_mark(grid, "other")
            self.assertEqual(
                read_at(grid, moments["first"], MIB - 5, 10)[0],
                b"firstfirst",
                "the home process's journal was not asked",
            )
            grid.cut_power(0, 1, 2)
            grid.start_machines(0, 1, 2)
            wait_until(lambda: grid.primary(0) == HOME)
            moments["third"] = write_and_wait_for_mark(grid, "third")
            for text, time_ns in moments.items():
                self.assertEqual(read_at(grid, time_ns, MIB - 5, 10)[0], 2 * text.encode())
            wait_until(lambda: b"each moment since" in grid.mcomp("snapshot", "list").stdout)

            grid.kill_snapshot_process(0, SECOND)
            data, warnings = read_at(grid, moments["other"], MIB - 5, 10)
            self.assertEqual(data, b"")
            self.assertRegex(warnings, rb"closer moment cannot be read.*\n.*the journals lack this moment")
            self.assertEqual(read_at_or_before(grid, moments["other"], MIB - 5, 10), b"firstfirst")
            refused = grid.mcomp("snapshot", "restore", "--yes", f"@{moments['other']}", MIB - 5, 10, check=False)
            self.assertIn(b"the journals lack this moment, so its data is unknown", refused.stderr)
            self.assertEqual(grid.mcomp("read", MIB - 5, 10, "--raw").stdout, b"thirdthird")

    def test_past_survives_the_loss_of_a_machine(self) -> None:
        # A lost machine takes its last marks with it. Until there is a new one, the past shows an earlier write, so no
        # two attempts may write the same text.
        texts = (f"{number:05}" for number in itertools.count())
        with DurableGrid(snapd=True) as grid:

            def write_with_two_copies() -> tuple[str, int] | None:
                grid.wait_for_two_copies()
                changes = grid.count_role_changes(0, 1, 2)
                grid.wait_for_two_copies()  # a node may have lost its backup just before the count
                text = next(texts)
                time_ns = write_and_wait_for_mark(grid, text)
                write_and_wait_for_mark(grid, next(texts))
                return (text, time_ns) if grid.count_role_changes(0, 1, 2) == changes else None

            for machine in (1, 0):  # the second loss leaves node 0 only a journal that a full resync has filled
                text, moment = wait_until(write_with_two_copies)
                grid.cut_power(machine)
                grid.lose_disk(machine)
                grid.start_machines(machine)
                grid.wait_for_two_copies()
                data, messages = read_at(grid, moment, MIB - 5, 10)
                self.assertEqual(data, 2 * text.encode(), messages)

    def test_time_that_two_leaders_have_shown_is_refused(self) -> None:
        """The second process of node 0 becomes the leader with a clock that is behind. Its journal has no mark from
        before the takeover."""
        with WallClock(preload=[program("weak_disk")]) as clock, SkewedGrid(clock) as grid:

            def leads_with_a_backup() -> bool:
                moments[:] = [write_and_wait_for_mark(grid, "first")]
                write_and_wait_for_mark(grid, "other")
                grid.wait_for_two_copies()
                return grid.primary(0) == HOME

            moments: list[int] = []
            wait_until(leads_with_a_backup)
            grid.kill_snapshot_process(0, HOME)
            grid.kill_snapshot_process(0, SECOND)
            clock.set(-3600)
            grid.kill_process(0, HOME)
            wait_until(lambda: grid.mcomp("write", MIB - 5, "--text", "later", check=False).returncode == 0)
            grid.start_snapshot_processes((0, SECOND))
            wait_until(
                lambda: read_at(grid, time.time_ns() - 3600 * 10**9, MIB - 5)[0] == b"later",
                what="a mark of the new leader",
            )
            # so that it shows that moment again, however long the takeover took
            clock.set((moments[0] - time.time_ns()) / 1e9 - 3)
            idle(3)
            self.assertIn(read_at(grid, moments[0], MIB - 5)[0], (b"", b"first"))
            wait_until(
                lambda: re.search(b"showed this time (twice|before and after)", read_at(grid, moments[0], MIB - 5)[1]),
                what="the refusal",
            )

    def test_unconfirmed_write_gets_no_mark(self) -> None:
        """The backup of node 0 is suspended, and the council cannot remove it, because two of its disks hang."""
        with DurableGrid(snapd=True) as grid:
            for machine in (1, 2):  # the first read would create it, which needs a sync
                os.makedirs(grid.disk(machine, "snapshots"), 0o700, exist_ok=True)
            write_and_wait_for_mark(grid, "first")
            wait_until(lambda: grid.primary(0) == HOME)
            with (
                grid.disk_fault(1, "spared", "shared", "stuck"),
                grid.disk_fault(2, "spared", "shared", "stuck"),
                Connection(grid.port(0)) as writer,
            ):
                grid.kill_process(0, SECOND, signal.SIGSTOP)
                writer.send("write", address=MIB - 5, data=b"wrong")
                wait_until(
                    lambda: b"wrong" in segment_data(grid.memory(0, HOME)),
                    what="the write to reach the primary's memory",
                )
                grid.mcomp("write", MIB, "--text", "later")
                wait_until(lambda: read_at(grid, time.time_ns(), MIB)[0] == b"later", what="a mark after that write")
                self.assertEqual(read_at_or_before(grid, time.time_ns(), MIB - 5), b"first")

    def test_hung_disk_does_not_hang_the_reader(self) -> None:
        """A snapshot process hangs in the sync that follows the creation of its directory."""
        with DurableGrid(snapd=True) as grid:
            moment = write_and_wait_for_mark(grid, "first")
            wait_until(lambda: grid.primary(1) == HOME)
            grid.kill_snapshot_process(1, SECOND)
            grid.kill_snapshot_process(1, HOME)  # drops the cached moment
            grid.start_snapshot_processes((1, HOME))
            shutil.rmtree(grid.disk(1, "snapshots"), ignore_errors=True)
            with grid.disk_fault(1, "spared", "shared", "stuck"):
                self.assertIn(b"has waited for a disk", read_at(grid, moment, MIB)[1])
                idle(6)  # after which a request for another time cancels the rebuild
                self.assertIn(b"has waited for a disk", read_at(grid, moment + 1, MIB)[1])
                grid.start_snapshot_processes((1, SECOND))
                self.assertEqual(read_at(grid, moment, MIB)[0], b"first")
                grid.kill_snapshot_process(1, SECOND)
            wait_until(lambda: read_at(grid, moment, MIB)[0] == b"first", what="a read from the recovered disk")


if __name__ == "__main__":
    case.main()
