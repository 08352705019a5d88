#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Expiry, delays, leases and limiters follow elapsed time, and log timestamps follow the wall clock, however the wall
clock is stepped."""

from __future__ import annotations

import struct
import time
import unittest
from collections.abc import Callable
from typing import Any

from lib import case, wire
from lib.clock import WallClock
from lib.grid import Grid, program
from lib.journaled import Journaled
from lib.pairs import Pairs
from lib.snapshots import take
from lib.waiting import wait_until

MIB = 1 << 20
DICT, QUEUE, LOG = ({"address": index * MIB, "length": MIB} for index in range(3))
HOUR_MS, DAY_S = 3600000, 86400
LONG_MS = 10 * HOUR_MS  # Longer than the test, but shorter than the steps of the wall clock.
# The stored clock: its time, the boot id, the uptime and the wall-clock time.
CLOCK_AT, CLOCK = 80, struct.Struct("<QQQQ")


class ClockTestCase(unittest.TestCase):
    def setUp(self) -> None:
        self.clock = self.enterContext(WallClock())

    def connect(self, port: int) -> None:
        self.connection = self.enterContext(wire.Connection(port))

    def call_ok(self, operation: str, **fields: Any) -> dict[str, Any]:
        response = self.connection.call(operation, **fields)
        self.assertEqual(response["status"], "OK", response)
        return next((value for value in response.values() if isinstance(value, dict)), {})

    def step(self, part: dict[str, int], kind: str, **fields: Any) -> Any:
        """Returns the step's result, or None if it was refused."""
        return next(iter(self.call_ok("execute_steps", items={"steps": [{"part": part, kind: fields}]})["steps"]), None)

    def get(self, key: bytes) -> Any:
        return self.call_ok("dict_get", part=DICT, key=key).get("entry")

    def allow(self, kind: str, period_ms: int = LONG_MS) -> Any:
        return self.step(DICT, kind, key=f"{kind} {period_ms}".encode(), count=1, limit=1, period_ms=period_ms)[
            "allowance"
        ]

    def fill(self) -> None:
        """Stores one item for each kind of stored time."""
        for part, kind in (DICT, "dict"), (QUEUE, "jobs"), (LOG, "log"):
            self.call_ok("open_part", part=part, **{kind: {}})
        self.step(DICT, "dict_put", key=b"session", value={"integer": 1}, expire_ms=LONG_MS)
        self.step(DICT, "dict_put", key=b"expired", value={"integer": 1}, expire_ms=1)
        wait_until(lambda: not self.get(b"expired"))
        self.assertTrue(self.allow("dict_allow")["allowed"] and self.allow("dict_allow_strict")["allowed"])
        self.step(QUEUE, "job_put", value={"text": b"taken"})
        self.step(QUEUE, "job_take", lease_ms=LONG_MS)
        self.step(QUEUE, "job_put", value={"text": b"delayed"}, delay_ms=LONG_MS)

    def check(self, offset_s: int) -> None:
        """Checks that the times from fill() are unchanged, that new ones elapse, and that the times for clients are
        those of the wall clock."""
        jobs = self.call_ok("job_scan", part=QUEUE)["jobs"]
        left = [
            self.get(b"session")["left_ms"],
            *(self.allow(kind)["retry_after_ms"] for kind in ("dict_allow", "dict_allow_strict")),
            *(job["due_ms"] for job in jobs),
        ]
        self.assertEqual([round(ms / HOUR_MS) for ms in left], [10] * 5)
        self.assertIsNone(self.get(b"expired"))
        self.assertIsNone(self.step(QUEUE, "job_take"))

        self.step(QUEUE, "job_put", value={"text": b"soon"}, delay_ms=20)
        job = wait_until(lambda: self.step(QUEUE, "job_take"), what="a delayed job")["jobs"][0]
        self.step(QUEUE, "job_done", number=job["number"], token=job["token"])
        self.step(DICT, "dict_put", key=b"brief", value={"integer": 1}, expire_ms=20)
        wait_until(lambda: not self.get(b"brief"), what="an entry to expire")
        for _ in range(2):
            wait_until(lambda: self.allow("dict_allow_strict", 20)["allowed"], what="the limiter")

        def hours_ahead(seconds: float) -> int:
            return round((seconds - time.time() - offset_s) / 3600)

        append = {"part": LOG, "log_append": {"value": {"integer": 1}}}
        for steps in [append], [append, append]:
            number = self.call_ok("execute_steps", items={"steps": steps})["steps"][-1]["number"]
            self.assertEqual(
                hours_ahead(self.call_ok("log_read", part=LOG, after=number - 1)["entries"][0]["time_ms"] / 1000), 0
            )
        wait_until(
            lambda: hours_ahead(self.get(b"dict_allow %d" % LONG_MS)["value"]["limited_until"] / 10**6) == 10,
            what="limited_until to follow",
        )

    def check_after_steps(self, interrupt: Callable[[], object]) -> None:
        self.fill()
        for offset_s in DAY_S, -DAY_S, 0:
            self.clock.set(offset_s)
            interrupt()
            self.check(offset_s)

    def start(self, grid: Any) -> Any:
        self.enterContext(grid)
        self.connect(grid.port())
        return grid

    def new_grid(self, **options: Any) -> Any:
        return self.start(Grid(segment_size=4 * MIB, environment=self.clock.environment, **options))


class SameBoot(ClockTestCase):
    def test_while_the_server_runs(self) -> None:
        self.new_grid()
        self.check_after_steps(lambda: None)

    def test_across_a_restart(self) -> None:
        grid = self.new_grid()

        def restart() -> None:
            grid.kill()
            grid.restart()
            self.connect(grid.port())

        self.check_after_steps(restart)

    def test_across_a_replay_of_the_journal(self) -> None:
        self.clock = self.enterContext(WallClock(preload=[program("weak_disk")]))
        grid = Journaled(segment_size=4 * MIB)
        grid.environment.update(self.clock.environment)
        self.start(grid)

        def cut_power() -> None:
            grid.cut_power(0)
            grid.start(0)
            self.connect(grid.port())

        self.check_after_steps(cut_power)

    def test_across_a_takeover(self) -> None:
        grid = self.start(Pairs(nodes=3, segment_size=4 * MIB, environment=self.clock.environment))
        self.fill()
        grid.wait_for_copies(0)
        self.clock.set(DAY_S)
        grid.lose()
        wait_until(lambda: grid.serves(second=True))
        self.connect(grid.second_port())
        self.check(DAY_S)

    def test_across_a_restore(self) -> None:
        grid = self.new_grid(snapd=True)
        self.fill()
        self.assertEqual(take(grid)["status"], "OK")
        for offset_s in DAY_S, -DAY_S:
            self.clock.set(offset_s)
            grid.mcomp("snapshot", "restore", "newest", "--yes")
            self.connect(grid.port())
            self.check(offset_s)

    def test_across_a_restore_of_one_dictionary(self) -> None:
        grid = self.new_grid(snapd=True)
        self.clock.set(-DAY_S)
        grid.mcomp("dict", "put", "sessions", "ana", "cart", "--expire", "10h")
        self.assertEqual(take(grid)["status"], "OK")
        grid.mcomp("dict", "remove", "sessions", "ana")
        self.clock.set(0)
        grid.mcomp("snapshot", "restore", "newest", "dict/sessions", "--yes")
        self.assertEqual(grid.mcomp("dict", "get", "sessions", "ana").stdout.strip(), b"cart")


class OtherBoot(ClockTestCase):
    """A reboot is simulated by giving the stored clocks another boot id."""

    def stored_clock(self, part: dict[str, int]) -> tuple[int, ...]:
        return CLOCK.unpack(self.call_ok("read", address=part["address"] + CLOCK_AT, length=CLOCK.size)["data"])

    def reboot(self, offset_s: int) -> None:
        """Simulates a reboot after which the wall clock has this offset."""
        stored = [(part, self.stored_clock(part)) for part in (DICT, QUEUE)]
        self.clock.set(offset_s)
        for part, (time_us, boot_id, uptime_us, wall_us) in stored:
            self.call_ok(
                "write", address=part["address"] + CLOCK_AT, data=CLOCK.pack(time_us, boot_id ^ 2, uptime_us, wall_us)
            )

    def test_clock_step_before_a_reboot_is_ignored_even_without_later_writes(self) -> None:
        self.new_grid()
        self.fill()
        self.clock.set(DAY_S)
        wait_until(
            lambda: all(self.stored_clock(part)[3] / 10**6 > time.time() + DAY_S / 2 for part in (DICT, QUEUE)),
            what="the clocks to be saved",
        )
        self.reboot(DAY_S)
        self.check(DAY_S)

    def test_time_advances_after_a_reboot_into_the_past(self) -> None:
        self.new_grid()
        self.fill()
        self.step(DICT, "dict_remove", key=b"expired")  # The entry may have expired after the clock was last saved.
        self.reboot(-DAY_S)
        self.check(-DAY_S)

    def test_downtime_counts(self) -> None:
        self.new_grid()
        self.fill()
        self.reboot(DAY_S)
        self.assertIsNone(self.get(b"session"))
        self.assertTrue(self.allow("dict_allow_strict")["allowed"])
        self.assertEqual(self.step(QUEUE, "job_take")["jobs"][0]["value"], {"text": b"delayed"})

    def test_structures_of_version_0_3_have_no_stored_clock(self) -> None:
        self.new_grid()
        self.fill()
        for part in DICT, QUEUE:
            self.call_ok("write", address=part["address"] + CLOCK_AT, data=bytes(CLOCK.size))
        self.assertEqual(self.call_ok("open_part", part=DICT, count=True)["dict"]["entries"], 3)
        self.check(0)
        self.clock.set(DAY_S)
        self.check(DAY_S)


if __name__ == "__main__":
    case.main()
