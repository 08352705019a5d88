#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""mcomp jobs: its output, its effects and its errors."""

from __future__ import annotations

import json
import os
import signal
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
        self.assertEqual(
            (worker.returncode, self.output("status", "mails")), (0, "0 waiting, 0 delayed, 0 taken, 0 failed\n")
        )

    def test_job_that_cannot_be_printed_returns_to_the_queue(self) -> None:
        self.output("put", "mails", "x")
        reading, writing = os.pipe()
        os.close(reading)
        with open(writing, "wb") as closed:
            for options in ((), ("--json",)):
                done = subprocess.run(
                    [program("mcomp"), "--config", self.grid.config, *options, "jobs", "take", "mails"],
                    stdout=closed,
                    check=False,
                )
                self.assertNotEqual(done.returncode, 0)
                self.assertEqual(self.output("list", "mails"), "1\twaiting\t0\tx\n")

    def test_jobs(self) -> None:
        self.assert_fails(1, "mcomp jobs put", "take", "mails")
        for number, arguments in enumerate((("a\tb",), (5, "--type", "integer"), ("x", "--delay", "1h")), 1):
            self.assertEqual(self.output("put", "mails", *arguments), f"{number}\n")
        self.assert_fails(2, "--type", "put", "mails", "many", "--type", "integer")
        self.assertEqual(self.output("status", "mails"), "2 waiting, 1 delayed, 0 taken, 0 failed\n")
        self.assertEqual(
            sorted(self.output("list", "mails").splitlines()),
            ["1\twaiting\t0\ta\\x09b", "2\twaiting\t0\t5", "3\tdelayed\t0\tx"],
        )
        lines = [json.loads(line) for line in self.grid.mcomp("--json", "jobs", "list", "mails").stdout.splitlines()]
        self.assertEqual(
            {line["number"]: (line["state"], line["type"], line["value"]) for line in lines},
            {1: ("waiting", "text", "a\tb"), 2: ("waiting", "integer", "5"), 3: ("delayed", "text", "x")},
        )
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
        self.assertEqual(
            (self.output("retry", "mails"), self.output("take", "mails")), ("1 to be tried again\n", "x\n")
        )

    def test_keys_lookups_and_cancellation(self) -> None:
        self.assertEqual(self.output("put", "mails", "x", "--key", "ana", "--delay", "1h"), "1\n")
        again = self.jobs("put", "mails", "y", "--key", "ana")
        self.assertEqual((again.returncode, again.stdout, "nothing was added" in again.stderr), (0, "1\n", True))
        self.assertFalse(json.loads(self.output("put", "mails", "y", "--key", "ana", "--json"))["added"])
        self.assertRegex(
            self.output("get", "mails", 1),
            r"^number +1\nstate +delayed\nattempts +0\nkey +ana\ndue in +\d.*\nvalue +x\n$",
        )
        self.assertEqual(json.loads(self.output("get", "mails", "--key", "ana", "--json"))["value"], "x")
        self.assert_fails(1, "it is delayed", "remove", "mails", 1)
        self.output("cancel", "mails", "--key", "ana")
        number = self.output("put", "mails", "z", "--key", "ana").strip()
        self.output("cancel", "mails", number)
        for action in ("get", "cancel"):
            self.assert_fails(1, f"no job {number}", action, "mails", number)
            self.assert_fails(1, "no job with the key ana", action, "mails", "--key", "ana")
            self.assert_fails(2, "either", action, "mails")

    def test_other_attempts_are_an_error_and_other_sizes_a_warning(self) -> None:
        self.output("put", "mails", "first")
        for command in (("put", "mails", "second"), ("work", "mails", "--count", "1", "--", "true")):
            self.assert_fails(1, "jobs/mails exists with attempts 5, not 1", command[0], "--attempts", 1, *command[1:])
        self.assertEqual(self.output("work", "mails", "--attempts", 5, "--count", 1, "--", "cat"), "first")
        self.assertEqual(self.grid.mcomp("dict", "create", "d", "1MiB").stderr, b"")
        self.assertIn(b"size 2097152 is ignored", self.grid.mcomp("dict", "create", "d", "2MiB").stderr)

    def test_failed_jobs_in_pages(self) -> None:
        for i in range(1, 8):
            self.output("put", "mails", f"v{i}", "--attempts", 1)
        self.jobs("work", "mails", "--count", 6, "--", "sh", "-c", 'printf "bad\\t%s\\n" "$(cat)" >&2; exit 3')
        rows = sorted(line.split("\t") for line in self.output("failed", "mails", "--all", "--limit", 4).splitlines())
        self.assertEqual(
            [(row[0], *row[2:]) for row in rows],
            [(str(i), "1", f"exit status 3: bad\\x09v{i}", f"v{i}") for i in range(1, 7)],
        )
        self.assertRegex(rows[0][1], r"^2\d\d\d-\d\d-\d\d \d\d:\d\d:\d\d UTC$")
        first = json.loads(self.output("failed", "mails", "--limit", 4, "--json"))
        second = json.loads(self.output("failed", "mails", "--limit", 4, "--cursor", first["next"], "--json"))
        self.assertEqual(
            (sorted(job["number"] for job in first["jobs"] + second["jobs"]), second["next"]),
            ([1, 2, 3, 4, 5, 6], None),
        )
        self.assertIn(f"--cursor {first['next']}", self.jobs("failed", "mails", "--limit", 4).stderr)
        self.assert_fails(2, "--all", "remove", "mails")
        self.assertEqual(
            [
                self.output("remove", "mails", 1),
                self.output("retry", "mails", 2),
                self.output("remove", "mails", "--all"),
            ],
            ["1 removed\n", "1 to be tried again\n", "4 removed\n"],
        )
        self.assertEqual(sorted(self.output("list", "mails").splitlines()), ["2\twaiting\t0\tv2", "7\twaiting\t0\tv7"])

    def test_schedule(self) -> None:
        self.assert_fails(2, "--key", "schedule", "mails", "x", "--every", "1h")
        scheduler = self.enterContext(
            start("jobs", "schedule", "mails", "x", "--key", "often", "--every", "50ms", config=self.grid.config)
        )
        self.addCleanup(scheduler.kill)
        self.assertLess(int(scheduler.stdout.readline()), int(scheduler.stdout.readline()))
        scheduler.send_signal(signal.SIGTERM)
        self.assertEqual(scheduler.wait(), 0)
        added = []
        for _ in range(3):  # at most one period can end during the test
            added.append(
                json.loads(self.output("put", "rare", "x", "--key", "k", "--every", "1000h", "--json"))["added"]
            )
            self.jobs("take", "rare")
        self.assertTrue(added[0] and not all(added), added)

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
        self.assertIn(
            b"the region dict/two holds a queue", self.grid.mcomp("dict", "get", "two", "x", check=False).stderr
        )


if __name__ == "__main__":
    case.main()
