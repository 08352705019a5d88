#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""mcomp jobs work: what its command gets, what happens to the job, and how the worker stops."""

import json
import os
import signal
import sys
import unittest

from cli import RUN_S, run, start
from lib import case
from lib.grid import Grid
from lib.waiting import wait_until

# Prints its process id, then waits until the file in its first argument exists.
WAITER = 'echo $$; while [ ! -e "$0" ]; do sleep 0.02; done'


class Work(unittest.TestCase):
    def setUp(self):
        self.grid = self.enterContext(Grid(nodes=1, segment_size="16MiB"))
        self.release = self.grid.path("release")

    def jobs(self, *arguments):
        return run("jobs", *arguments, config=self.grid.config)

    def states(self, queue="q"):
        return sorted(self.jobs("list", queue).stdout.splitlines())

    def start_worker(self, *arguments):
        worker = self.enterContext(start("jobs", "work", *arguments, config=self.grid.config))
        self.addCleanup(worker.kill)
        return worker

    def start_job(self, grace, script=WAITER):
        """Puts two jobs, and returns a worker that is running the first, and the number that its command printed."""
        for value in ("a", "b"):
            self.jobs("put", "q", value)
        worker = self.start_worker("q", "--grace", grace, "--", "sh", "-c", script, self.release)
        return worker, int(worker.stdout.readline())

    def assert_exits(self, worker, code=0):
        _, problem = worker.communicate(timeout=RUN_S)
        self.assertEqual(worker.returncode, code, problem)

    def test_lines_postpone_clear_and_drop(self):
        put = ("jobs", "put", "q", "--attempts", "1", "--type", "integer", "--lines", "-")
        self.assertIn("line 2", run(*put, config=self.grid.config, stdin=b"7\nx\n").stderr)
        self.assertEqual(run(*put, config=self.grid.config, stdin=b"7\r\n\n8").stdout, "1\n2\n")
        for options in ("--postpone", "1h"), ():
            self.jobs("work", "q", "--count", 1, *options, "--", "sh", "-c", "exit 75")
        self.assertEqual(self.states(), ["1\tdelayed\t0\t7", "2\tfailed\t1\t8"])
        self.jobs("clear", "q")
        self.assertEqual(self.states(), [])
        self.assertEqual([self.jobs("drop", "q").returncode for _ in range(2)], [0, 1])

    def test_lines_as_people_save_them(self):
        path = self.grid.path("lines")
        for text, encoding, problem in (
            ("Zoë\r\nBen\r\n", "utf-8-sig", ""),
            ("Zoë\rBen\r", "utf-8", ""),
            ("Zoë\r\nBen\r\n", "utf-16", "line 1: it is not in UTF-8"),
            ("Zoë\nBen\n", "utf-16-le", "line 1: it is not in UTF-8"),
            ("Ben\nZoë\n", "cp1252", "line 2: it is not in UTF-8"),
        ):
            with self.subTest(encoding):
                with open(path, "wb") as file:
                    file.write(text.encode(encoding))
                done = self.jobs("put", "q", "--lines", path)
                self.assertIn(problem, done.stderr)
                self.assertEqual(bool(done.returncode), bool(problem))
                self.assertEqual([state.split("\t")[3] for state in self.states()], [] if problem else ["Zoë", "Ben"])
                self.jobs("clear", "q")
        put = ("jobs", "put", "q", "--lines", "-")
        self.assertIn(b"--type data", self.grid.mcomp(*put, stdin=b"ok\nZo\xeb\n", check=False).stderr)
        self.grid.mcomp(*put, "--type", "data", stdin=b"Zo\xeb\n")
        self.assertEqual(self.grid.mcomp("jobs", "take", "q").stdout, b"Zo\xeb\n")

    def test_queues_have_priority_and_nothing_passes_through_a_shell(self):
        text = "$(echo no); 'x' \\ *"
        self.jobs("put", "low", text)
        self.jobs("put", "high", "5", "--type", "integer")
        script = (
            'printf "%s|" "$MCOMP_JOB_QUEUE" "$MCOMP_JOB_NUMBER" "$MCOMP_JOB_ATTEMPT" "$MCOMP_JOB_TYPE" "$0"; cat; echo'
        )
        done = self.jobs("work", "high,low", "--count", 2, "--", "sh", "-c", script, text)
        self.assertEqual(
            (done.returncode, done.stdout, done.stderr),
            (0, f"high|1|1|integer|{text}|5\nlow|1|1|text|{text}|{text}\n", ""),
        )
        self.assertEqual(self.states("high") + self.states("low"), [])
        self.assertEqual(self.jobs("work", "high,low", "--wait", 0, "--", "echo", "no job").stdout, "")

    def test_only_plain_names_form_a_list(self) -> None:
        self.jobs("put", "Smith, J", "hello")
        self.assertEqual(self.jobs("work", "Smith, J", "--wait", 0, "--", "cat").stdout, "hello")

    def test_a_failed_job_keeps_the_end_of_standard_error(self):
        self.jobs("put", "q", "x" * 100000, "--attempts", 2)  # more than a pipe holds, and never read
        script = r"import os, sys; print('out'); os.write(2, 'ä'.encode() * 100000 + b'\0\xff end!\n'); sys.exit(7)"
        done = self.jobs("work", "q", "--json", "--count", 2, "--pause", 0, "--", sys.executable, "-c", script)
        self.assertEqual(
            [(line["attempts"], line["outcome"]) for line in map(json.loads, done.stdout.splitlines())],
            [(1, "error"), (2, "error")],
        )
        self.assertEqual((done.returncode, done.stderr.count("ä"), done.stderr.count("out")), (0, 200000, 2))
        job = json.loads(self.jobs("get", "q", 1, "--json").stdout)
        self.assertEqual((job["state"], job["error"]), ("failed", f"exit status 7: {'ä' * 446}?? end!"))
        self.assertEqual(self.jobs("failed", "q").stdout.split("\t")[-1], "x" * 200 + "...\n")

    def test_backoff(self):
        self.jobs("put", "q", "x")
        self.jobs(
            "work",
            "q",
            "--count",
            2,
            "--pause",
            "1ms",
            "--backoff",
            "1e12",
            "--max-pause",
            "10h",
            "--",
            "sh",
            "-c",
            "kill -TERM $$",
        )
        job = json.loads(self.jobs("get", "q", 1, "--json").stdout)
        self.assertEqual((job["state"], job["attempts"]), ("delayed", 2))
        self.assertTrue(4 < job["due_ms"] / 3600000 <= 10, job)

    def test_a_command_that_cannot_start_spends_no_attempt(self):
        self.jobs("put", "q", "x")
        for command, code in ((self.grid.path("missing"), 127), (self.grid.config, 126)):
            self.assertEqual(
                (self.jobs("work", "q", "--", command).returncode, self.states()), (code, ["1\twaiting\t0\tx"])
            )

    def test_a_closed_output_fails_no_job(self):
        worker, _ = self.start_job("1h", f"{WAITER}; yes")
        worker.stdout.close()
        os.mkdir(self.release)
        self.assertEqual((worker.wait(RUN_S), self.states()), (1, ["1\twaiting\t0\ta", "2\twaiting\t0\tb"]))

    def test_the_grace_ends_although_nobody_reads_standard_error(self):
        worker, _ = self.start_job("200ms", "echo $$; exec yes >&2")
        worker.send_signal(signal.SIGTERM)
        self.assertEqual((worker.wait(RUN_S), self.states()), (0, ["1\twaiting\t0\ta", "2\twaiting\t0\tb"]))

    def test_a_stopped_worker_does_not_wait_for_a_frozen_node(self):
        self.jobs("put", "q", "x")
        worker = self.enterContext(
            start("-c", self.grid.config, "jobs", "work", "q", "--grace", 0, "--", "sh", "-c", WAITER, self.release)
        )
        self.addCleanup(worker.kill)
        worker.stdout.readline()
        self.grid.servers[0].kill(signal.SIGSTOP)
        self.addCleanup(self.grid.servers[0].kill, signal.SIGCONT)
        worker.send_signal(signal.SIGTERM)
        self.assertIn(b"could not stop in time", worker.communicate(timeout=RUN_S)[1])
        self.assertEqual(worker.returncode, 4)

    def test_the_command_is_stopped_when_the_job_is_lost(self):
        self.jobs("put", "q", "x")
        worker = self.start_worker("q", "--count", 1, "--lease", "1s", "--", "sh", "-c", WAITER, self.release)
        worker.stdout.readline()
        worker.send_signal(signal.SIGSTOP)
        wait_until(lambda: self.jobs("take", "q").returncode == 0, what="the lease to expire")
        worker.send_signal(signal.SIGCONT)
        self.assertIn(b"no longer belongs to this worker", worker.communicate(timeout=RUN_S)[1])
        self.assertEqual((worker.returncode, self.states()), (0, []))

    def test_a_stopped_schedule_does_not_wait_for_a_dead_node(self):
        arguments = (
            "-c",
            self.grid.config,
            "--timeout",
            "1h",
            "jobs",
            "schedule",
            "q",
            "x",
            "--key",
            "k",
            "--every",
            "1ms",
        )
        schedule = self.enterContext(start(*arguments))
        self.addCleanup(schedule.kill)
        schedule.stdout.readline()
        self.grid.kill()
        self.jobs("status", "q", "--timeout", "100ms")  # meanwhile the schedule starts its next request
        schedule.send_signal(signal.SIGTERM)
        self.assert_exits(schedule)

    def test_wrong_usage(self):
        for arguments in (
            ("q",),
            ("q,", "--", "true"),
            ("q,q", "--", "true"),
            ("q", "--backoff", "0.5", "--", "true"),
            ("q", "--lease", 0, "--", "true"),
        ):
            self.assertEqual(self.jobs("work", *arguments).returncode, 2, arguments)

    def test_the_running_job_finishes_after_sigterm(self):
        worker, _ = self.start_job("1h")
        self.assertIn("worker", self.jobs("cancel", "q", 1).stderr)
        worker.send_signal(signal.SIGTERM)
        os.mkdir(self.release)
        self.assert_exits(worker)
        self.assertEqual(self.states(), ["2\twaiting\t0\tb"])

    def test_a_job_that_outlasts_the_grace_is_killed_with_its_children_and_given_back(self):
        worker, _ = self.start_job("10ms", 'trap "" TERM; sleep 3600 & echo $!; wait')
        worker.send_signal(signal.SIGTERM)
        self.assert_exits(worker)  # sleep holds the worker's standard output open for as long as it lives
        self.assertEqual(self.states(), ["1\twaiting\t0\ta", "2\twaiting\t0\tb"])

    def test_a_second_signal_ends_the_grace_and_a_clean_exit_then_is_no_success(self):
        worker, _ = self.start_job("1h", f'trap "exit 0" TERM; {WAITER}')
        worker.send_signal(signal.SIGTERM)
        worker.send_signal(signal.SIGINT)
        self.assert_exits(worker)
        self.assertEqual(self.states(), ["1\twaiting\t0\ta", "2\twaiting\t0\tb"])

    def test_a_command_that_is_signalled_with_its_worker_spends_no_attempt(self):
        worker, command = self.start_job("1h")
        worker.send_signal(signal.SIGTERM)
        os.kill(command, signal.SIGTERM)
        self.assert_exits(worker)
        self.assertEqual(self.states(), ["1\twaiting\t0\ta", "2\twaiting\t0\tb"])

    def test_the_command_dies_with_its_worker(self):
        worker, _ = self.start_job("1h")
        worker.kill()
        # the command holds the worker's standard output open for as long as it lives
        self.assert_exits(worker, -signal.SIGKILL)

    def test_a_worker_outlasts_its_node_and_stops_when_idle(self):
        worker, _ = self.start_job("1h")
        self.grid.kill()
        os.mkdir(self.release)
        self.grid.start()
        wait_until(
            lambda: self.jobs("status", "q").stdout == "0 waiting, 0 delayed, 0 taken, 0 failed\n",
            what="both jobs to be done",
        )
        worker.send_signal(signal.SIGINT)
        self.assert_exits(worker)


if __name__ == "__main__":
    case.main()
