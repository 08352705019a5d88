#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Restarts the workers of each language with SIGTERM while jobs keep arriving: no job may be lost, fail or run twice.
Also lets all languages schedule one periodic job.

The queues allow one attempt, so an attempt that a restart uses up leaves a failed job. Leases and grace periods last a
day, so a job that is not returned stays taken, and the machine's speed does not matter. The programs in the directory
`shutdown` have two commands:

    work QUEUE...               prints "start N" and "end N" for the job with the value N, and sleeps N % 3 ms in
                                between
    schedule VALUE PERIOD_MS    schedules VALUE in the queue "ticks", with the key "tick"

usage: shutdown.py [-k LANGUAGE]. There are 100 restarts for each language, or fewer with $MCOMP_TEST_SCALE; $MCOMP_SEED changes their timing."""

import functools
import itertools
import os
import pathlib
import random
import signal
import subprocess
import sys
import threading
import time
import unittest
from collections import Counter
from concurrent.futures import FIRST_EXCEPTION, ThreadPoolExecutor, wait

from languages import BUILD, TOP, environment, programs

from lib import case
from lib.grid import Grid, program
from lib.waiting import PATIENCE, PATIENCE_S, idle, wait_for_end, wait_until

sys.path.insert(0, os.path.join(TOP, "clients", "python"))
import mcomp  # noqa: E402

RESTARTS = max(8, case.scale(10) ** 2)
SEED = int(os.environ.get("MCOMP_SEED", "1"))
LANGUAGES = ("python", "asyncio", "go", "javascript", "c", "shell")
# the queues of the processes that run at the same time
WORKERS = (("high",), ("high", "low"), ("high", "a", "b", "c", "low"))
BACKLOG = 3  # no jobs are added to a queue that has this many, so that workers often wait
PERIOD_MS, PERIODS = 50, 20
SHELL_JOB = 'read -r number; echo "start $number"; echo "end $number"'


@functools.cache
def built_programs():
    return programs("shutdown")


def command(language, task, *arguments):
    if language == "shell" and task == "work":
        return [
            program("mcomp"),
            "jobs",
            "work",
            "--timeout",
            PATIENCE,
            "--lease",
            "24h",
            "--grace",
            "24h",
            ",".join(arguments),
            "--",
            "sh",
            "-c",
            SHELL_JOB,
        ]
    if language == "shell":
        return [
            program("mcomp"),
            "jobs",
            "schedule",
            "--timeout",
            PATIENCE,
            "--key",
            "tick",
            "--every",
            f"{arguments[1]}ms",
            "ticks",
            arguments[0],
        ]
    if language in ("python", "asyncio"):
        path = os.path.join(TOP, "test", "clients", "shutdown", "main.py")
        return [sys.executable, path, "blocking" if language == "python" else language, task, *arguments]
    return [*([program("shutdown")] if language == "c" else built_programs()[language]), task, *arguments]


class Base(unittest.TestCase):
    def setUp(self):
        self.servers = self.enterContext(Grid(nodes=2, segment_size="32MiB"))
        self.grid = self.enterContext(mcomp.Grid(self.servers.config, timeout=PATIENCE_S))

    def start(self, arguments, output):
        # compiling would take most time
        bytecode_cache = {
            "PYTHONDONTWRITEBYTECODE": "",
            "PYTHONPYCACHEPREFIX": os.path.join(BUILD, "clients", "pycache"),
        }
        with open(output, "ab") as file:
            process = subprocess.Popen(
                arguments,
                env={**environment(self.servers.config), **bytecode_cache},
                stdin=subprocess.DEVNULL,
                stdout=file,
            )
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process


class Restarts(Base):
    def setUp(self):
        super().setUp()
        self.queues = [self.grid.jobs(name, attempts=1) for name in ("high", "low")]
        for queue in self.queues:
            queue.counts()
        self.finished = threading.Event()

    def produce(self):
        """Puts jobs with the values 0, 1, 2... in small bursts until the test has finished, and returns how many."""
        rng, values = random.Random(SEED), itertools.count()
        while not self.finished.wait(rng.uniform(0, 0.006)):
            queue = rng.choice(self.queues)
            if queue.counts().waiting < BACKLOG:
                for _ in range(rng.choice((1, 1, 1, 4))):
                    queue.put(next(values))
        return next(values)

    def wait_for_output(self, process, output, size):
        wait_until(
            lambda: output.stat().st_size > size or process.poll() is not None or self.finished.is_set(),
            what="the worker's next job",
        )
        self.assertFalse(self.finished.is_set(), "another thread of the test has failed")

    def restart(self, arguments, index):
        """Starts and terminates one worker again and again. Its first job shows that it handles signals."""
        rng, output = random.Random(f"{SEED} {index}"), pathlib.Path(self.servers.path(f"worker-{index}.out"))
        output.touch()
        for number in range(RESTARTS // len(WORKERS)):
            size, started_at = output.stat().st_size, time.monotonic()
            process = self.start(arguments, output)
            self.wait_for_output(process, output, size)
            startup_s = time.monotonic() - started_at
            self.wait_for_output(process, output, size + rng.randrange(400))  # up to about 20 jobs
            idle(rng.uniform(0, 0.01))
            self.assertIsNone(process.poll(), "the worker has exited by itself")
            process.terminate()
            self.assertEqual(wait_for_end(process), 0)
            # an additional restart at about the time when the worker installs its handler and sends its first take
            if number % 5 == 0:
                process = self.start(arguments, output)
                idle(min(startup_s, 1) * rng.uniform(0.5, 1))
                process.terminate()
                self.assertIn(wait_for_end(process), (0, -signal.SIGTERM))

    def check(self, language):
        commands = [command(language, "work", *queues) for queues in WORKERS]
        with ThreadPoolExecutor(1 + len(WORKERS)) as pool:
            producer = pool.submit(self.produce)
            producer.add_done_callback(lambda _: self.finished.set())
            try:
                for worker in wait(
                    [pool.submit(self.restart, one, index) for index, one in enumerate(commands)],
                    return_when=FIRST_EXCEPTION,
                ).done:
                    worker.result()
            finally:
                self.finished.set()
                count = producer.result()
        self.assertEqual(
            [queue.counts()[1:] for queue in self.queues], [(0, 0, 0)] * 2, "jobs are delayed, taken or failed"
        )
        remaining = [job for queue in self.queues for job in iter(queue.take, None)]
        self.assertEqual([job for job in remaining if job.attempts != 1], [])
        done = set(range(count)) - {job.data for job in remaining}
        expected = Counter(f"{event} {value}" for value in done for event in ("start", "end"))
        found = Counter(
            line
            for path in pathlib.Path(self.servers.directory).glob("worker-*.out")
            for line in path.read_text(encoding="utf-8").splitlines()
        )
        self.assertEqual(
            (found - expected, expected - found), ({}, {}), "runs that were too many, and runs that are missing"
        )
        print(f"{RESTARTS} restarts, {len(done)} jobs ... ", end="", file=sys.stderr)

    def test_python(self):
        self.check("python")

    def test_asyncio(self):
        self.check("asyncio")

    def test_go(self):
        self.check("go")

    def test_javascript(self):
        self.check("javascript")

    def test_c(self):
        self.check("c")

    def test_shell(self):
        self.check("shell")


class Periodic(Base):
    def next_tick(self, ticks, seconds=PATIENCE_S):
        """Completes the next job, so that only its period keeps the key in use, and returns its value."""
        job = ticks.take(seconds)
        self.assertTrue(job.done() if job else not seconds, "no periodic job has arrived")
        return job and job.data

    def test_all_schedulers_together_put_one_job_in_each_period(self):
        ticks, processes = self.grid.jobs("ticks"), []
        ticks.counts()
        for language in LANGUAGES:  # each shows that it puts jobs in several periods, while the others are suspended
            processes.append(self.start(command(language, "schedule", language, str(PERIOD_MS)), os.devnull))
            for _ in range(3):
                wait_until(lambda language=language: self.next_tick(ticks) == language, what=f"a job from {language}")
            processes[-1].send_signal(signal.SIGSTOP)
        started_at = time.monotonic()
        while self.next_tick(ticks, 0):
            pass
        for process in processes:
            process.send_signal(signal.SIGCONT)
        for _ in range(PERIODS):
            self.next_tick(ticks)
        # The jobs were put after started_at, each in another period. A slow machine only makes this take longer.
        self.assertGreaterEqual((time.monotonic() - started_at) * 1000, (PERIODS - 3) * PERIOD_MS)
        self.assertEqual([process.poll() for process in processes], [None] * len(processes))


if __name__ == "__main__":
    case.main()
