#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""mcomp jobs: its output, its effects and its errors."""
from __future__ import annotations

import json
import os
import subprocess
import unittest

from cli import run, start
from lib import case, wire
from lib.grid import Grid, program


class Jobs(unittest.TestCase):
    def setUp(self) -> None:
        self.grid = self.enterContext(Grid(nodes=1, segment_size="4MiB"))

    def jobs(self, *arguments: str | int) -> subprocess.CompletedProcess[str]:
        return run("jobs", *arguments, config=self.grid.config)

    def output(self, *arguments: str | int) -> str:
        done = self.jobs(*arguments)
        self.assertEqual((done.returncode, done.stderr), (0, ""))
        return done.stdout

    def assert_fails(self, code: int, text: str, *arguments: str | int) -> None:
        done = self.jobs(*arguments)
        self.assertEqual((done.returncode, done.stdout), (code, ""), arguments)
        self.assertIn(text, done.stderr)

    def test_a_worker_waits_for_its_node_and_its_queue(self) -> None:
        self.grid.kill()
        worker = start("--timeout", "200ms", "jobs", "take", "mails", "--wait", "1h", config=self.grid.config)
        self.addCleanup(worker.kill)
        self.assertNotEqual(run("--timeout", "1s", "jobs", "status", "mails", config=self.grid.config).returncode, 0)
        self.grid.start()
        self.output("put", "mails", "late")
        self.assertIn("late", str(worker.communicate()[0]))
        self.assertEqual((worker.returncode, self.output("status", "mails")), (0, "0 waiting, 0 delayed, 0 taken, 0 failed\n"))

    def test_job_that_cannot_be_printed_returns_to_the_queue(self) -> None:
        self.output("put", "mails", "x")
        reading, writing = os.pipe()
        os.close(reading)
        with open(writing, "wb") as closed:
            for options in ((), ("--json",)):
                done = subprocess.run([program("mcomp"), "--config", self.grid.config, *options, "jobs", "take", "mails"], stdout=closed, check=False)
                self.assertNotEqual(done.returncode, 0)
                self.assertEqual(self.output("list", "mails"), "1\twaiting\t0\tx\n")

    def test_jobs(self) -> None:
        self.assert_fails(1, "mcomp jobs put", "take", "mails")
        for number, arguments in enumerate((("a\tb",), (5, "--type", "integer"), ("x", "--delay", "1h")), 1):
            self.assertEqual(self.output("put", "mails", *arguments), f"{number}\n")
        self.assert_fails(2, "--type", "put", "mails", "many", "--type", "integer")
        self.assertEqual(self.output("status", "mails"), "2 waiting, 1 delayed, 0 taken, 0 failed\n")
        self.assertEqual(sorted(self.output("list", "mails").splitlines()), ["1\twaiting\t0\ta\\x09b", "2\twaiting\t0\t5", "3\tdelayed\t0\tx"])
        lines = [json.loads(line) for line in self.grid.mcomp("--json", "jobs", "list", "mails").stdout.splitlines()]
        self.assertEqual({line["number"]: (line["state"], line["type"], line["value"]) for line in lines},
                         {1: ("waiting", "text", "a\tb"), 2: ("waiting", "integer", "5"), 3: ("delayed", "text", "x")})
        self.assertEqual([self.output("take", "mails"), self.output("take", "mails")], ["a\tb\n", "5\n"])
        self.assert_fails(1, "no job", "take", "mails")
        self.assertEqual(self.output("status", "mails"), "0 waiting, 1 delayed, 0 taken, 0 failed\n")

    def test_a_worker_waits(self) -> None:
        self.output("put", "mails", "x", "--delay", "1s")
        self.assertEqual(self.output("take", "mails", "--wait", "1h"), "x\n")
        self.assert_fails(1, "no job", "take", "mails", "--wait", "10ms")
        self.assert_fails(2, "--wait", "take", "mails", "--wait", "soon")

    def test_failed_job_can_be_retried(self) -> None:
        self.output("put", "mails", "x")
        region = json.loads(self.grid.mcomp("--json", "region", "show", "jobs/mails").stdout)
        part = {"address": region["address"], "length": region["length"]}
        with wire.Connection(self.grid.port(0)) as connection:
            for _ in range(5):
                for kind in ("job_take", "job_retry"):
                    job = connection.call("job_scan", part=part)["job_scan"]["jobs"][0]
                    fields = {} if kind == "job_take" else {"number": job["number"], "token": job["token"]}
                    connection.call("execute_steps", items={"steps": [{"part": part, kind: fields}]})
        self.assertEqual(self.output("list", "mails"), "1\tfailed\t5\tx\n")
        self.assert_fails(1, "no failed job 2", "retry", "mails", 2)
        self.assertEqual((self.output("retry", "mails"), self.output("take", "mails")), ("1 to be tried again\n", "x\n"))

    def test_a_full_queue_grows(self) -> None:
        self.grid.mcomp("region", "create", "jobs/mails", "1MiB")
        for _ in range(300):
            self.output("put", "mails", "x" * 4000)
        self.assertEqual(self.output("status", "mails"), "300 waiting, 0 delayed, 0 taken, 0 failed\n")

    def test_dictionary_and_queue_are_not_confused(self) -> None:
        self.grid.mcomp("dict", "add", "one", "n")
        self.assert_fails(1, "there is no queue", "take", "one")
        self.output("put", "two", "x")
        for source, target in (("dict/one", "jobs/one"), ("jobs/two", "dict/two")):
            length = json.loads(self.grid.mcomp("--json", "region", "show", source).stdout)["length"]
            self.grid.mcomp("save", source, self.grid.path("saved"))
            self.grid.mcomp("region", "drop", source)
            self.grid.mcomp("region", "create", target, length)
            self.grid.mcomp("load", self.grid.path("saved"), target)
        self.assert_fails(1, "the region jobs/one holds a dictionary", "take", "one")
        self.assert_fails(1, "the region jobs/one holds a dictionary", "put", "one", "x")
        self.assertIn(b"the region dict/two holds a queue", self.grid.mcomp("dict", "get", "two", "x", check=False).stderr)


if __name__ == "__main__":
    case.main()
