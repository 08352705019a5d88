#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests which requests and which waits the reported rates and latencies include."""

import json
import subprocess
import time
import unittest
from collections.abc import Callable

from lib import case
from lib.grid import program
from lib.journaled import Journaled
from lib.python_client import mcomp
from lib.stalls import assert_answered, repeat_if_stalled
from lib.waiting import PATIENCE_S, wait_until

SYNC_MS = 20
WAIT_S = 0.4


class Latency(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        cls.grid = cls.enterClassContext(Journaled(segment_size="16MiB", longer_ms=SYNC_MS))
        cls.client = cls.enterClassContext(mcomp.Grid(cls.grid.config, timeout=PATIENCE_S))
        cls.visits, cls.mails, cls.orders = (
            cls.client.dict("visits"),
            cls.client.jobs("mails"),
            cls.client.log("orders"),
        )
        cls.visits["a"] = 1

    def measure(self, operation: str, call: Callable[[], object]) -> mcomp.Latency:
        """Returns what a call adds to an operation's histogram."""

        def fetch() -> mcomp.Latency:
            return next((one.latency for one in self.client.stats(0) if one.operation == operation), mcomp.Latency())

        before = fetch()
        call()
        return fetch().since(before)

    def test_the_wait_for_the_disk_counts(self) -> None:
        region = self.client.create_region("bytes", 1 << 20)
        for name, operation, call in (
            ("fast path", "write", lambda: self.client.write(region.address(0), b"x")),
            ("worker", "write", lambda: self.client.write(region.address(0), bytes(1 << 19))),
            ("dictionary", "steps", lambda: self.visits.add("a", 1)),
        ):
            with self.subTest(name):
                self.assertGreaterEqual(self.measure(operation, call).sum_ns, SYNC_MS * 1e6)

    def test_waits_for_jobs_locks_and_events_do_not_count(self) -> None:
        other = self.enterContext(mcomp.Grid(self.grid.config, timeout=PATIENCE_S))
        self.enterContext(other.lock("billing"))

        def wait_for_lock(_: int) -> None:
            try:
                self.assertRaises(mcomp.TimedOut, self.client.lock, "billing", timeout=WAIT_S)
            except mcomp.Unavailable as error:
                assert_answered(error)
                raise

        for operation, call in (
            ("steps", lambda: self.mails.take(wait=WAIT_S)),
            ("log-read", lambda: list(self.orders.read(wait=WAIT_S))),
            ("take", lambda: repeat_if_stalled(self, WAIT_S, wait_for_lock)),
        ):
            with self.subTest(operation):
                start = time.monotonic()
                latency = self.measure(operation, call)
                self.assertGreater(latency.count, 0)
                self.assertLess(latency.sum_ns / 1e9, time.monotonic() - start - WAIT_S / 2)

    def test_monitoring_does_not_count(self) -> None:
        self.assertEqual(self.measure("multi", lambda: self.grid.mcomp("region", "list")).count, 0)

    def test_top_shows_all_kinds_of_call(self) -> None:
        command = [program("mcomp"), "--config", self.grid.config, "--json", "top", "--interval", "100ms"]
        for call in lambda: self.visits["a"], lambda: self.visits.add("a", 1), lambda: list(self.orders.read(wait=0)):
            with subprocess.Popen(command, stdout=subprocess.PIPE) as top:

                def is_shown(call: Callable[[], object] = call) -> bool:
                    call()
                    sample = json.loads(top.stdout.readline())
                    return sample["nodes"][0]["operations_per_s"] > 0 and sample["p99_ns"] > 0

                wait_until(is_shown, what="a rate and a latency")


if __name__ == "__main__":
    case.main()
