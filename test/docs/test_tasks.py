#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Runs the programs of docs/start/examples.md in all languages together, while killing some of them."""

import contextlib
import functools
import http.client
import importlib.util
import json
import os
import select
import shutil
import subprocess
import sys
import tempfile
import unittest

from lib import case
from lib.grid import Grid, Port
from lib.waiting import PATIENCE_S, wait_until

TOP = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..")
BUILD = os.path.abspath(os.environ.get("MCOMP_BUILD", "build/release"))


def python(task):
    """Return the command for a task's program, or None if it cannot run here."""
    needed = ("google", "numpy") if task == "share_array" else ("google",)
    return (
        [sys.executable, os.path.join(TOP, "clients", "python", "examples", task + ".py")]
        if all(map(importlib.util.find_spec, needed))
        else None
    )


def c(task):
    """Return the command for a task's C program."""
    return [os.path.join(BUILD, "test", "docs", "docs_" + task)]


@functools.cache
def go_folder():
    """Build the programs with the same options as most other tests, to share the compiler cache."""
    folder = tempfile.TemporaryDirectory(prefix="mcomp-tasks-")
    subprocess.run(
        [
            "go",
            "build",
            "-o",
            folder.name + "/",
            *(f"./examples/{task}" for task in ("share_array", "job_queue", "leader", "sessions")),
        ],
        check=True,
        cwd=os.path.join(TOP, "clients", "go"),
        env=dict(os.environ, GOFLAGS="-ldflags=-w"),
    )
    return folder


def go(task):
    return [os.path.join(go_folder().name, task)] if shutil.which("go") else None


@functools.cache
def can_run_javascript():
    """Reuse the build of the client's tests, or create it for them."""
    done = subprocess.run(
        [os.path.join(TOP, "clients", "node", "test", "run"), "--build"],
        env=dict(os.environ, MCOMP_BUILD=BUILD),
        check=False,
    )
    if done.returncode != case.EXIT_SKIPPED:
        done.check_returncode()
    return done.returncode == 0


def javascript(task):
    return (
        ["node", os.path.join(BUILD, "clients", "node", "clients", "node", "examples", task + ".mjs")]
        if can_run_javascript()
        else None
    )


LANGUAGES = (python, c, go, javascript)


class Tasks(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.grid = cls.enterClassContext(Grid(nodes=2, segment_size="16MiB"))
        cls.environment = dict(
            os.environ, MCOMP_CONFIG=cls.grid.config, PYTHONPATH=os.path.join(TOP, "clients", "python")
        )

    def programs(self, task):
        """Return one program per language, substituting other languages for those that cannot run here."""
        programs = [program for program in (language(task) for language in LANGUAGES) if program]
        if not programs:
            self.skipTest("no client can be run here")
        return (programs * len(LANGUAGES))[: len(LANGUAGES)]

    def start(self, program, *arguments):
        process = subprocess.Popen(
            [*program, *map(str, arguments)], env=self.environment, stdout=subprocess.PIPE, text=True
        )
        self.addCleanup(process.stdout.close)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process

    def output(self, process):
        printed, _ = process.communicate(timeout=PATIENCE_S)
        self.assertEqual(process.returncode, 0)
        return printed

    def number(self, region):
        """Return the first number in a region, or 0 if there is none."""
        read = self.grid.mcomp("read", region, 8, check=False)
        return int.from_bytes(read.stdout, "little")

    def test_share_an_array(self):
        programs = self.programs("share_array")
        killed = self.start(programs[0])
        wait_until(
            lambda: self.grid.mcomp("read", "table.done", 400, check=False).stdout.count(1) > 2, what="the first rows"
        )
        killed.kill()
        for process in [self.start(program) for program in programs]:
            self.assertEqual(float(self.output(process)), 249500250000)
        for program in programs:  # alone, since others may have been faster
            self.grid.mcomp("write", "--raw", "table", stdin=bytes(8 * 1000 * 1000))
            self.grid.mcomp("write", "--raw", "table.done", stdin=bytes(400))
            self.assertEqual(float(self.output(self.start(program))), 249500250000)

    def squares(self):
        """Their total."""
        return int(self.grid.mcomp("dict", "get", "squares", "total", check=False).stdout or 0)

    def test_a_queue_of_jobs(self):
        programs, total = self.programs("job_queue"), 0
        for program, other in zip(programs, programs[1:] + programs[:1]):
            worker = self.start(other, "work")
            self.output(self.start(program, "put", 20))
            total += sum(number * number for number in range(1, 21))
            wait_until(lambda: self.squares() == total, what="the last job")  # noqa: B023
            worker.kill()
        self.output(self.start(programs[0], "put", 900))
        workers = [self.start(program, "work") for program in programs]
        wait_until(lambda: self.squares() > total, what="the first job")
        for worker in workers:
            worker.kill()
        workers = [self.start(program, "work") for program in programs]
        total += sum(number * number for number in range(1, 901))
        wait_until(
            lambda: self.squares() >= total, what="the last job, which is free when the lease of a worker has ended"
        )
        for worker in workers:
            self.assertIsNone(worker.poll())
            worker.kill()
        self.assertEqual(
            (self.squares(), self.grid.mcomp("jobs", "status", "squares").stdout),
            (total, b"0 waiting, 0 delayed, 0 taken, 0 failed\n"),
        )

    def test_elect_a_leader(self):
        candidates = [self.start(program, name) for name, program in enumerate(self.programs("leader"))]
        possible_counts = [0]
        while candidates:
            ready, _, _ = select.select([candidate.stdout for candidate in candidates], [], [], PATIENCE_S)
            leader = next(candidate for candidate in candidates if candidate.stdout is ready[0])
            candidates.remove(leader)
            first_line = leader.stdout.readline()
            leader.kill()
            counted = [int(line.split()[1]) for line in [first_line, *leader.stdout] if line.endswith("\n")]
            self.assertIn(counted[0] - 1, possible_counts)
            self.assertEqual(counted, list(range(counted[0], counted[-1] + 1)))
            # It may have been killed after counting but before printing its line.
            possible_counts = [counted[-1], counted[-1] + 1]
        self.assertIn(self.number("count"), possible_counts)

    def answers(self, port):
        with contextlib.suppress(ConnectionError):
            return self.visit(port)

    def visit(self, port, cookie=""):
        """Return the response line and the cookie."""
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port.number, timeout=PATIENCE_S)) as connection:
            connection.request("GET", "/", headers={"Cookie": cookie} if cookie else {})
            answer = connection.getresponse()
            return answer.read().decode(), answer.getheader("Set-Cookie").partition(";")[0]

    def check_end(self, port):
        """Each visit extends a session by half an hour. After it expires, a new session starts."""
        _, cookie = self.visit(port)
        session = cookie.removeprefix("session=")
        for at_least in (0, 600_000):  # a new one, and one that had ten minutes left
            entries = map(json.loads, self.grid.mcomp("--json", "dict", "list", "sessions").stdout.splitlines())
            (left_ms,) = (entry["left_ms"] for entry in entries if entry["key"] == session)
            self.assertTrue(at_least < left_ms <= 1_800_000, left_ms)
            self.grid.mcomp("dict", "put", "sessions", session, 1, "--type", "integer", "--expire", "600s")
            self.assertEqual(self.visit(port, cookie), ("visit 2\n", cookie))
        self.grid.mcomp("dict", "remove", "sessions", session)
        text, other = self.visit(port, cookie)
        self.assertEqual(text, "visit 1\n")
        self.assertNotEqual(other, cookie)

    def test_sessions_of_a_web_service(self):
        ports = [Port() for _ in self.programs("sessions")]
        for port in ports:
            self.addCleanup(port.close)
        servers = [self.start(program, port.number) for program, port in zip(self.programs("sessions"), ports)]
        for port in ports:
            wait_until(lambda: self.answers(port), what="the web service")  # noqa: B023
        text, cookie = self.visit(ports[0])
        self.assertEqual(text, "visit 1\n")
        for visits, port in enumerate(ports[1:], 2):
            self.assertEqual(self.visit(port, cookie), (f"visit {visits}\n", cookie))
        for port in ports:
            self.check_end(port)
        servers[0].kill()
        self.assertEqual(self.visit(ports[-1], cookie), (f"visit {len(ports) + 1}\n", cookie))
        for invented in ("session=" + "0" * 32, "session=zz", "other=1"):
            text, other = self.visit(ports[-1], invented)
            self.assertEqual(text, "visit 1\n")
            self.assertNotIn(other, (cookie, invented))


if __name__ == "__main__":
    case.main()
