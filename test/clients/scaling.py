#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Counts the requests of each library where they could grow with the number of nodes or workers.

The programs in open_dict/ get a key from the dictionary "spread", which is on all nodes. The workers are those of
shutdown.py."""

import os
import pathlib
import subprocess
import unittest

import shutdown
from languages import environment, programs

from lib import case
from lib.grid import Grid, program
from lib.meter import Meter
from lib.txn import Session
from lib.waiting import PATIENCE, idle, wait_for_end, wait_until


class Opening(unittest.TestCase):
    def test_only_the_needed_parts_are_opened(self) -> None:
        commands = {
            **programs("open_dict"),
            "c": [program("mcomp"), "--timeout", PATIENCE, "dict", "get", "spread", "key"],
        }
        with Grid(nodes=8, segment_size="8MiB") as grid, Meter(grid) as meter:
            grid.mcomp("dict", "create", "spread", "--nodes", "all")
            grid.mcomp("dict", "put", "spread", "key", "value")
            for language, command in commands.items():
                before = meter.requests()
                subprocess.run(command, env=environment(grid.config), stdout=subprocess.DEVNULL, check=True)
                self.assertIn((meter.requests() - before)["open-part"], (1, 2), language)


class Workers(shutdown.Base):
    def start_worker(self, language: str, *queues: str) -> subprocess.Popen[bytes]:
        self.output = pathlib.Path(self.servers.path(language))
        process: subprocess.Popen[bytes] = self.start(shutdown.command(language, "work", *queues), self.output)
        self.run_job(queues[0], 0)
        return process

    def run_job(self, name: str, value: int) -> None:
        """Returns when the worker has been asleep for some time after the job."""
        queue = self.grid.jobs(name)
        queue.put(value)
        wait_until(lambda: f"end {value}" in self.output.read_text() and not any(queue.counts()), what="the job")
        idle(1.2)

    def evict_all_sessions(self, meter: Meter) -> None:
        for node in meter.nodes:
            sessions = []
            while node.call("open_session", client=(name := os.urandom(16)))["status"] == "OK":
                sessions.append(Session(node, name))
            for session in sessions:
                session.close()

    @case.only_in_full_runs
    def test_worker_that_lost_its_session_gets_a_job_and_stops(self) -> None:
        meter = self.enterContext(Meter(self.servers))
        for language in shutdown.LANGUAGES:
            with self.subTest(language):
                worker = self.start_worker(language, "high")
                self.evict_all_sessions(meter)
                self.run_job("high", 1)
                self.evict_all_sessions(meter)
                self.evict_all_sessions(meter)  # the node now forgets that the take has not run
                worker.terminate()
                self.assertEqual(wait_for_end(worker), 0)

    @case.only_in_full_runs
    def test_idle_worker_goes_back_to_sleep_without_takes(self) -> None:
        meter = self.enterContext(Meter(self.servers))
        for language in shutdown.LANGUAGES:
            with self.subTest(language):
                worker, steps = self.start_worker(language, "high", "low"), []
                for value in 1, 2, 3:
                    before = meter.requests()
                    self.run_job("high", value)
                    steps.append((meter.requests() - before)["steps"])
                worker.terminate()
                self.assertEqual((min(steps), wait_for_end(worker)), (3, 0))  # put, take and done


if __name__ == "__main__":
    case.main()
