#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""After clock steps, power cuts and restores, a read of a past time returns the data of that time, or is refused."""

from __future__ import annotations

import calendar
import contextlib
import json
import os
import re
import shlex
import signal
import subprocess
import time
import unittest

from lib import case
from lib.clock import WallClock
from lib.grid import program
from lib.journaled import Journaled
from lib.restorer import Restorer
from lib.snapshots import take
from lib.waiting import PATIENCE, idle, wait_until

ASYNC_JOURNAL = 'journal = "1s" on_loss = "ask"'


class ClockedGrid(Journaled):
    """A grid with one wall clock for each node. The command line uses that of node 0. Texts are written to the last
    node."""

    def __init__(self, nodes: int, root: str = 'journal = "always"') -> None:
        super().__init__(nodes=nodes, root=root, snapd=True, clocks=[WallClock() for _ in range(nodes)])
        self.offset_s = 0.0
        self.address = nodes - 1 << 20

    def __exit__(self, *reason: object) -> None:
        with contextlib.ExitStack() as clocks:
            for clock in self.clocks:
                clocks.enter_context(clock)
            super().__exit__(*reason)

    def set_clocks(self, offset_s: float) -> None:
        self.offset_s = offset_s
        for clock in self.clocks:
            clock.set(offset_s)

    def now(self) -> float:
        return time.time() + self.offset_s

    def last_marked(self) -> float:
        """Returns a monotonic time after which each node has written a mark."""
        asked = time.monotonic()
        return (
            asked
            - max(
                node.get("journal_unmarked_ms", 1 << 60) for node in json.loads(self.mcomp("--json", "status").stdout)
            )
            / 1000
        )

    def wait_for_mark(self) -> None:
        begin = time.monotonic()
        wait_until(lambda: self.last_marked() > begin)

    def store(self, text: str) -> float:
        """Writes the text, and returns a time at which both the grid and its journals had it."""
        self.mcomp("write", self.address, "--text", text)
        for _ in range(2 if self.nodes > 1 else 0):  # the first mark may precede the write
            self.wait_for_mark()
        return self.now()

    def read(self, timestamp: float | str) -> str:
        """Returns the data that was stored at that time, or the error message."""
        done = subprocess.run(
            [
                program("mcomp"),
                "-c",
                self.config,
                "--timeout",
                PATIENCE,
                "snapshot",
                "read",
                timestamp if isinstance(timestamp, str) else f"@{timestamp:.6f}",
                str(self.address),
                "3",
                "--raw",
            ],
            env={**os.environ, **self.clocks[0].environment},
            capture_output=True,
            text=True,
            check=False,
        )
        return done.stderr if done.returncode else done.stdout

    def listed_since(self) -> float:
        """Returns the earliest readable time that `mcomp snapshot list` reports, or 0."""
        found = re.search(r"each moment since (\S+ \S+) UTC", self.mcomp("snapshot", "list").stdout.decode())
        return calendar.timegm(time.strptime(found[1], "%Y-%m-%d %H:%M:%S")) if found else 0

    def cut_all_power(self) -> None:
        for node in range(self.nodes):
            self.kill_snapd(node)
        self.cut_power(*range(self.nodes))

    def start_all(self) -> None:
        self.start()
        self.start_snapd()
        self.mcomp("read", 0, "all")


class Clocks(unittest.TestCase):
    def test_repeated_clock_steps(self) -> None:
        for nodes in (1, 2):
            with self.subTest(nodes=nodes), ClockedGrid(nodes) as grid:
                timestamps = {}
                for text, offset_s in (("one", 0), ("two", -3600), ("end", 3600)):
                    grid.set_clocks(offset_s)
                    timestamps[text] = grid.store(text)
                self.assertEqual(
                    {text: grid.read(timestamp) for text, timestamp in timestamps.items()},
                    {text: text for text in timestamps},
                )
                self.assertIn("skipped this time", grid.read(timestamps["one"] + 1800))

    def test_now_follows_the_clocks_of_the_nodes(self) -> None:
        with ClockedGrid(1) as grid:
            grid.store("old")
            grid.set_clocks(3600)
            ahead = grid.store("new")
            for timestamp in ("@now", f"@{ahead:.6f}"):  # this command's clock is an hour behind
                self.assertEqual(grid.mcomp("snapshot", "read", timestamp, 0, 3, "--raw").stdout, b"new")
            grid.set_clocks(1800)
            grid.store("end")
            self.assertEqual(grid.read(ahead), "new", "the time is in the future by all clocks, but the journal has it")
            self.assertIn("still to come", grid.read(ahead + 3600))

    def test_clock_that_is_set_back_during_a_restart(self) -> None:
        with ClockedGrid(1) as grid:
            grid.set_clocks(7200)
            old = grid.store("old")
            grid.cut_all_power()
            grid.set_clocks(3600)
            grid.start_all()
            new = grid.store("new")
            grid.set_clocks(10800)
            grid.store("end")
            self.assertEqual((grid.read(old), grid.read(new)), ("old", "new"))

    def test_ambiguous_time_is_refused(self) -> None:
        with ClockedGrid(1) as grid:
            step_s = 2
            while True:  # retry until a write happens while the clock is set back before `timestamp`
                timestamp = grid.store("old")
                grid.set_clocks(grid.offset_s - step_s)
                if grid.store("new") < timestamp:
                    break
                step_s *= 2
            wait_until(lambda: grid.now() > timestamp)
            self.assertIn("showed this time twice", grid.read(timestamp))
            self.assertGreater(wait_until(grid.listed_since), timestamp)

    def test_short_step_forward_keeps_nearby_times_readable(self) -> None:
        for nodes in (1, 2):
            with self.subTest(nodes=nodes), ClockedGrid(nodes) as grid:
                grid.store("old")
                idle(0.2)
                before = grid.now()
                grid.set_clocks(0.05)
                after = grid.now()
                idle(0.2)
                new = grid.store("new")
                self.assertEqual([grid.read(moment) for moment in (before, after, new)], ["old", "old", "new"])

    def test_relative_time_counts_across_a_step(self) -> None:
        """The clock step is longer than the journal's age, so a relative time that ignored the step would be
        refused."""
        for nodes in (1, 2):
            with self.subTest(nodes=nodes), ClockedGrid(nodes) as grid:
                since = grid.store("old")
                wait_until(lambda grid=grid, since=since: grid.now() > since + 1.5)
                grid.set_clocks(-86400)
                self.assertEqual(grid.read("@-1s"), "old")

    def test_first_moment_in_the_list_can_be_read(self) -> None:
        """The journal of node 1 has a base long before it has a mark, and its clock differs from the leader's."""
        with ClockedGrid(2) as grid:
            grid.clocks[1].set(-3600)
            grid.kill_snapd(1)
            grid.kill(1, signal.SIGTERM)
            self.assertEqual(grid.run("--reset", node=1).returncode, 0)
            grid.start(1)
            grid.start_snapd(1)
            since = wait_until(grid.listed_since)
            wait_until(lambda: grid.now() > since)
            self.assertEqual(grid.read(since), "\0\0\0")

    def test_only_the_clock_of_the_leader_is_set_back(self) -> None:
        """Node 1's clock has passed the times before the step, but the leader's clock has not reached them again."""
        with ClockedGrid(2) as grid:
            old = grid.store("old")
            grid.clocks[0].set(-3600)
            grid.offset_s = -3600
            grid.store("new")
            since = wait_until(grid.listed_since)
            self.assertLess(since, old - 1800)
            wait_until(lambda: grid.now() > since)
            self.assertIn(grid.read(since), ("old", "new"))
            self.assertEqual(grid.read(old), "old")


class Incidents(unittest.TestCase):
    def test_past_outlives_a_power_cut_just_after_a_snapshot(self) -> None:
        with ClockedGrid(2, ASYNC_JOURNAL) as grid:
            old = grid.store("old")
            grid.mcomp("write", grid.address, "--text", "new")
            self.assertEqual(take(grid)["status"], "OK")
            grid.cut_all_power()
            grid.start_all()
            self.assertEqual(grid.mcomp("read", grid.address, 3, "--raw").stdout, b"new")
            self.assertEqual(grid.read(old), "old")

    def test_last_moment_before_a_power_cut(self) -> None:
        with ClockedGrid(2, ASYNC_JOURNAL) as grid:
            grid.store("old")
            grid.wait_for_mark()  # the previous one may not be synced
            grid.cut_all_power()
            during_outage = grid.now()
            grid.start_all()
            grid.store("new")
            shown = grid.read(during_outage)
            earlier = re.search(r"before it with (@\d+)", shown)  # if the outage began seconds before
            self.assertEqual(grid.read(earlier[1]) if earlier else shown, "old")

    @case.only_in_full_runs
    def test_moment_without_marks_is_neither_listed_nor_restored(self) -> None:
        with ClockedGrid(2) as grid:
            grid.store("old")
            grid.kill_snapd(1)
            grid.mcomp("write", grid.address, "--text", "new")
            missing = grid.now() + 4
            wait_until(lambda: grid.now() > missing)
            grid.start_snapd(1)
            grid.store("end")
            wait_until(lambda: grid.listed_since() > missing)
            self.assertIn(b"@TIME reaches back to", grid.mcomp("snapshot", "list").stdout)
            refusal = grid.mcomp("snapshot", "restore", "--yes", f"@{missing:.6f}", check=False).stderr.decode()
            self.assertEqual(grid.mcomp("read", grid.address, 3, "--raw").stdout, b"end")
            grid.mcomp("snapshot", "restore", "--yes", re.search(r"before it with (@\d+)", refusal)[1])
            self.assertEqual(grid.mcomp("read", grid.address, 3, "--raw").stdout, b"old")

    def test_time_during_a_restore_shows_the_data_before_it(self) -> None:
        with ClockedGrid(1) as grid:
            grid.store("old")
            with Restorer(grid, 1) as restore:
                self.assertEqual(restore.begin(0)["status"], "OK")
                self.assertEqual(restore.data(0, 0, b"new".ljust(4096))["status"], "OK")
                self.assertEqual(grid.read(grid.now()), "old")

    def test_refused_restores_name_a_command_that_works(self) -> None:
        def remedy(moment: str, name: str, command: str) -> list[str]:
            refusal = grid.mcomp("snapshot", "restore", "--yes", moment, name, check=False).stderr.decode()
            return shlex.split(re.search(command, refusal)[1])

        with Journaled(segment_size="8MiB", snapd=True) as grid:
            grid.mcomp("jobs", "put", "mails", "old")
            grid.mcomp("region", "create", "note", "8KiB")
            grid.mcomp("write", "note+4096", "--text", "old")
            moment = f"@{time.time():.6f}"
            self.assertEqual(remedy(moment, "jobs/mails", "mcomp (serve .*)"), ["serve", moment])
            grid.mcomp("region", "drop", "note")
            grid.mcomp("region", "create", "note", "4KiB")
            grid.mcomp(*remedy(moment, "note", "'mcomp (region grow .*)'"))
            grid.mcomp("snapshot", "restore", "--yes", moment, "note")
            self.assertEqual(grid.mcomp("read", "note+4096", 3, "--raw").stdout, b"old")

    def test_recover_names_the_newest_abandoned_snapshot(self) -> None:
        with ClockedGrid(1) as grid:
            for text in ("one", "two"):
                grid.store(text)
                self.assertEqual(take(grid)["status"], "OK")
            grid.mcomp("snapshot", "restore", "--yes", f"@{grid.store('end'):.6f}")
            grid.cut_all_power()
            os.unlink(grid.journal())
            self.assertEqual(grid.run("--salvage-journal").returncode, 0)
            grid.start()
            grid.start_snapd()
            advice = wait_until(
                lambda: re.search(
                    r"'mcomp snapshot restore (\S+)' uses it", grid.mcomp("recover", check=False).stdout.decode()
                )
            )
            grid.mcomp("snapshot", "restore", "--yes", advice[1])
            self.assertEqual(grid.mcomp("read", 0, 3, "--raw").stdout, b"two")

    def test_old_copy_of_the_journal_is_not_shown_as_current(self) -> None:
        with ClockedGrid(1) as grid:
            grid.store("old")
            with open(grid.journal(), "rb") as file:
                head = file.read(1 << 20)
            new = grid.store("new")
            grid.kill(0, signal.SIGTERM)
            with open(grid.journal(), "r+b") as file:
                file.write(head)
            wait_until(lambda: grid.now() > new + 3)
            self.assertIn(b"older than the requested time", grid.mcomp("snapshot", "read", "@now", 0, 3).stderr)

    def test_list_names_no_moment_that_damage_hides(self) -> None:
        with ClockedGrid(1) as grid:
            grid.store("DAMAGED ON DISK")
            hidden = grid.store("new")
            with open(grid.journal(), "r+b") as file:
                file.seek(file.read(1 << 20).index(b"DAMAGED ON DISK"))
                file.write(b"?")
            wait_until(lambda: re.search("(?s)is damaged at offset.*has all data of the node", grid.servers[0].log()))
            self.assertIn("Choose another time", grid.read(hidden))
            since = grid.listed_since()
            self.assertGreater(since, hidden)
            wait_until(lambda: grid.now() > since)
            self.assertEqual(grid.read(since), "new")

    def test_journal_is_switched_on_without_the_snapshot_processes(self) -> None:
        with ClockedGrid(2, root="") as grid:
            grid.root = ASYNC_JOURNAL
            grid.write_config()
            grid.stop()
            grid.start()
            self.assertEqual(grid.read(grid.store("new")), "new")


if __name__ == "__main__":
    case.main()
