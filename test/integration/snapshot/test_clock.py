#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Somebody sets the time of day. Nothing but what is shown to people may follow: schedules, leases and leaders go by clocks that nobody can set, and which
file is the newest, by its round."""
import contextlib
import itertools
import json
import os
import shutil
import signal
import time
import unittest

from lib import case
from lib.clock import DAY_NS, HOUR_NS, ClockGrid
from lib.grid import SHARED_MEMORY
from lib.snapshots import FROZEN, Exchange, assert_in_time, directory, files, repeat_if_late, status, take
from lib.stalls import Late
from lib.waiting import PATIENCE_S, wait_until
from lib.wire import Closed, Connection

K = 64 << 10
LEASE_MS = 10000


class Clock(unittest.TestCase):
    def snapshot(self, grid):
        answer = take(grid)
        self.assertEqual(answer["status"], "OK", answer["message"])
        return answer["take_snapshot"]

    def test_the_newest_file_is_that_of_the_highest_round(self):
        with ClockGrid(nodes=2, segment_size=K, snapd=True, snapshot="interval = 0 keep = 3") as grid:
            taken = []
            # back by a day, a month, to the beginning of time, and to the future
            for shift_ns in (0, -DAY_NS, -31 * DAY_NS, -time.time_ns() + HOUR_NS, 3650 * DAY_NS, -2 * DAY_NS, -3 * DAY_NS):
                grid.set_clock(shift_ns)
                done = self.snapshot(grid)
                self.assertLess(abs(done["header"]["cut_utc_ns"] - time.time_ns() - shift_ns), HOUR_NS, "the test's own clock is the one that is seen")
                taken.append(done)
                newest = [one["file"] for one in taken[::-1][:3]]
                wait_until(lambda names=newest: sorted(names) == files(directory(grid))[0], what="the removal of old files")
                if len(taken) == 4:  # a process that starts long before all that it did
                    grid.kill_snapd(0)
                    grid.start_snapd(0)
                self.assert_listed(grid, newest)
            times = [one["file"].rpartition("-")[2] for one in taken]
            self.assertNotEqual(times, sorted(times))
            self.assertTrue(times[3].startswith("19700101T"), times)
            rounds = [one["header"]["round"] for one in taken]
            self.assertEqual(rounds, sorted(set(rounds)))
            for one in taken:
                self.assertLess(one["header"]["duration_ns"], PATIENCE_S * 10 ** 9)

    def test_the_last_of_each_hour_and_day_stays(self):
        def last_of_each(taken, period_ns, count):
            """Of the files, the newest first, the first of each period."""
            periods = {}
            for one in taken:
                periods.setdefault(one["header"]["cut_utc_ns"] // period_ns, one["file"])
            return list(periods.values())[:count]
        with ClockGrid(nodes=1, segment_size=K, snapd=True, snapshot="interval = 0 keep = 2 keep_hourly = 4 keep_daily = 3") as grid:
            taken = []
            # the clock goes on, jumps to another year and back
            for hours in (0, 0, 1, 1, 2, 26, 50, 74, -9000, 75, 75, 76):
                grid.set_clock(hours * HOUR_NS)
                taken.insert(0, self.snapshot(grid))
                expected = {one["file"] for one in taken[:2]} | set(last_of_each(taken, HOUR_NS, 4)) | set(last_of_each(taken, DAY_NS, 3))
                wait_until(lambda names=expected: sorted(names) == files(directory(grid))[0], what="the removal of the others")
            self.assertLess(len(expected), len(taken))

    def assert_listed(self, grid, names):
        with Exchange(grid) as exchange:
            self.assertEqual([file["name"] for file in exchange.call("list")["list"]["file"]], names)
        for where in ([], ["--directory", directory(grid), "--grid", grid.name]):
            listed = json.loads(grid.mcomp("snapshot", "list", *where, "--json").stdout)
            self.assertEqual([file["file"] for file in listed], names)

    def test_no_round_comes_before_its_time(self):
        with ClockGrid(nodes=2, segment_size=K, snapd=True, snapshot='interval = "1h" keep = 100') as grid, Connection(grid.port()) as connection:
            for count, shift_ns in enumerate((DAY_NS, -400 * DAY_NS, 0, 3650 * DAY_NS), 1):
                grid.set_clock(shift_ns)
                self.snapshot(grid)
                self.assertEqual(status(grid)["rounds_done"], count, "none but those that were asked for")
                self.assertEqual(connection.call("read", address=0, length=1)["status"], "OK", "the connection has not been idle for years")

    def test_rounds_go_on(self):
        with ClockGrid(nodes=2, segment_size=K, snapd=True, snapshot='interval = "20ms" keep = 3') as grid:
            for shift_ns in (-400 * DAY_NS, 400 * DAY_NS, -1000 * DAY_NS):
                grid.set_clock(shift_ns)
                done = status(grid)["rounds_done"]
                wait_until(lambda before=done: status(grid)["rounds_done"] >= before + 3, what="three rounds")

    def test_a_lease_does_not_run_out_by_the_clock(self):
        with ClockGrid(nodes=1, segment_size=K, snapd=True) as grid, Connection(grid.port()) as connection:
            rounds = itertools.count(1)

            def attempt():
                grid.set_clock(0)
                begin = time.monotonic()
                with Exchange(grid) as leader:
                    number = next(rounds) << 8
                    answer = leader.call("freeze", round=number, lease_ms=LEASE_MS, segment_size=K, nodes=1)
                    if assert_in_time(answer)["freeze"]["outcome"] != FROZEN:
                        return False  # so soon after the one before
                    held = connection.send("write", address=0, data=b"held")
                    grid.set_clock(DAY_NS)
                    reads = connection.send("read", address=0, length=4)
                    answers = [connection.receive()["id"]]
                    answer = leader.call("cut", round=number)
                    answers.append(connection.receive()["id"])
                    leader.call("end", round=number)
                if assert_in_time(answer)["cut"]["done"]:
                    self.assertEqual(answers, [reads, held], "readers are not held")
                    return True
                self.assertGreaterEqual(time.monotonic() - begin, LEASE_MS / 1000, "the lease ran out before its time")
                raise Late("the lease of ten seconds ran out")
            wait_until(lambda: repeat_if_late(attempt), what="a cut within the lease")

    def test_a_lease_runs_out_though_the_clock_goes_back(self):
        with ClockGrid(nodes=1, segment_size=K, snapd=True) as grid, Connection(grid.port()) as connection, Exchange(grid) as leader:
            rounds = itertools.count(1)

            def frozen_and_let_go():
                number = next(rounds) << 8
                grid.set_clock(0)
                answer = leader.call("freeze", round=number, lease_ms=300, segment_size=K, nodes=1)
                if assert_in_time(answer)["freeze"]["outcome"] != FROZEN:
                    return False
                grid.set_clock(-DAY_NS)
                self.assertEqual(connection.call("write", address=0, data=b"let go")["status"], "OK")
                answer = leader.call("cut", round=number)
                self.assertFalse(assert_in_time(answer)["cut"]["done"])
                return True
            wait_until(lambda: repeat_if_late(frozen_and_let_go), what="a lease that runs out")

    def test_a_certificate_that_ends_in_the_middle_of_a_request(self):
        """The client is cut off before it has its answer. One that has nothing under way is just closed."""
        with ClockGrid(nodes=2, segment_size=K, snapd=True, tls=True) as grid:
            who = grid.authorities[grid.name].admin("brief", last_day=1).environment()
            grid.snapds[1].kill(signal.SIGSTOP)  # so that a round takes seconds

            def cut_off():
                grid.set_clock(0)
                with Exchange(grid, who=who) as exchange:
                    exchange.send("take_snapshot")
                    grid.set_clock(2 * DAY_NS)
                    with contextlib.suppress(Closed):
                        while exchange.receive():
                            pass
                return "the client's certificate has expired" in grid.snapds[0].log()
            try:
                wait_until(cut_off, what="a request that is not waited for")
            finally:
                grid.snapds[1].kill(signal.SIGCONT)

    def test_an_expired_connection_gets_the_shutdown_notice(self) -> None:
        with ClockGrid(segment_size=K, tls=True) as grid:
            def is_notified() -> bool:
                """Returns false if a stall has used up the rest of the grace period."""
                grid.set_clock(0)
                who = grid.authorities[grid.name].admin("brief", last_day=1).environment()
                with Connection(grid.port(), hello=False, tls=True, environment=who) as connection, contextlib.suppress(Closed):
                    connection.call("hello", protocol_version=1, takes_farewell=True)
                    grid.set_clock(DAY_NS + 32 * 10**9)
                    notice = connection.receive()
                    self.assertEqual((notice["id"], notice["status"]), (0, "UNAVAILABLE"))
                    return True
                return False
            wait_until(is_notified, what="the notice")

    def take_lock(self, grid):
        """Returns the lock's number. A node that has lost its memory first starts empty."""
        grid.mcomp("recover", "--yes", "empty")
        wait_until(lambda: grid.mcomp("read", 0, 1, check=False).returncode == 0)
        with Connection(grid.port()) as node:
            taken = node.call("take", address=8, owner=os.urandom(16), ticket=1, wait_ms=PATIENCE_S * 1000)["take"]
        return taken["value"] >> 16

    def lose_memory(self, grid):
        grid.kill()
        os.unlink(f"{SHARED_MEMORY}/mcomp.{grid.name}.0")

    def test_lock_numbers_grow_without_the_state_file_after_quick_reboots(self):
        with ClockGrid(segment_size=K) as grid:
            self.take_lock(grid)
            self.lose_memory(grid)
            grid.start()
            before = self.take_lock(grid)
            self.lose_memory(grid)
            shutil.rmtree(grid.path("state"))  # a node's other process does not have this file either
            grid.set_clock(10**9)  # no machine reboots within a second
            grid.start()
            self.assertGreater(self.take_lock(grid), before)

    def test_lock_numbers_grow_though_the_memory_is_lost_and_the_clock_goes_back(self):
        with ClockGrid(segment_size=K) as grid:
            numbers = []
            for days in (1, 2, 3):
                numbers.append(self.take_lock(grid))
                self.lose_memory(grid)
                grid.set_clock(-days * DAY_NS)
                grid.start()
            self.assertEqual(numbers, sorted(set(numbers)))

    def test_leaders(self):
        with ClockGrid(nodes=2, segment_size=K, snapd=True, snapshot='interval = 0 takeover = "10min"') as grid:
            grid.set_clock(DAY_NS)
            self.snapshot(grid)
            self.assertEqual(status(grid, 1)["leader"], 0)
            self.assertNotIn("op=takeover", grid.snapds[1].log(), "a day is longer than ten minutes, but it has not passed")
        with ClockGrid(nodes=2, segment_size=K, snapd=True, snapshot='interval = 0 takeover = "200ms"') as grid:
            grid.set_clock(-DAY_NS)
            grid.kill_snapd(0)
            wait_until(lambda: status(grid, 1)["leader"] == 1, what="the take-over")
            grid.set_clock(-2 * DAY_NS)
            grid.start_snapd(0)
            wait_until(lambda: status(grid, 1)["leader"] == 0, what="node 0 to lead again")
            self.snapshot(grid)


if __name__ == "__main__":
    case.main()
