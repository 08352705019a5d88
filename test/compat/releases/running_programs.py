# SPDX-License-Identifier: Apache-2.0
"""Programs with the libraries of the last release, which keep using a grid while a test changes it.

Their sources are in test/clients/rounds. Each takes the path of mcomp.cfg, and reads numbers from standard input. For each number,
it stores the key "LANGUAGE NUMBER" under a lock, puts a job, and appends to a log. It then increments the key
"LANGUAGE", and prints the sum. It exits at the first error."""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
import sys
import threading
import unittest
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

from lib import releases
from lib.python_client import mcomp
from lib.waiting import PATIENCE_S, wait_until

LANGUAGES = ("python", "c", "go", "javascript")
COMMIT = releases.COMMITS[releases.LAST]
GO_CLIENT = "mcomp.internal/mcomp.git/clients/go"
ROUNDS = Path(releases.TOP, "test/clients/rounds")


def build_program(language: str, directory: Path) -> list[str | Path]:
    """Returns the command that runs a language's program."""
    top, output = Path(releases.sources(COMMIT)), directory / language
    if language == "python":
        return ["env", f"PYTHONPATH={top}/clients/python", sys.executable, ROUNDS / "main.py"]
    if language == "c":
        library = releases.shared_library(COMMIT)
        flags = [f"-I{top}/include", library, f"-Wl,-rpath,{os.path.dirname(library)}"]
        subprocess.run(["cc", ROUNDS / "c/main.c", "-o", output, *flags], check=True)
        return [output]
    if language == "go":
        # Uses today's versions of the client's dependencies, which other tests have compiled already.
        module = shutil.copy(ROUNDS.parent / "go.mod", directory)
        shutil.copy(ROUNDS.parent / "go.sum", directory)
        subprocess.run(["go", "mod", "edit", f"-replace={GO_CLIENT}={top}/clients/go", module], check=True)
        subprocess.run(["go", "build", f"-modfile={module}", "-o", output], cwd=ROUNDS, check=True)
        return [output]
    return ["node", shutil.copy(ROUNDS / "main.mjs", releases.node_package(COMMIT))]


class RunningPrograms:
    def __init__(self, test: unittest.TestCase, directory: Path, languages: tuple[str, ...] = LANGUAGES) -> None:
        self.test = test
        self.commands = {language: build_program(language, directory) for language in languages}
        self.counts = dict.fromkeys(languages, 0)  # completed rounds
        self.drivers: dict[str, Future[None]] = {}

    @contextlib.contextmanager
    def run(self, config: str | Path) -> Iterator[None]:
        """Runs the programs during the block. None of their calls may fail."""
        stop = threading.Event()
        with ThreadPoolExecutor(len(self.commands)) as pool:
            self.drivers = {}
            try:
                for language in self.commands:  # in turn, since the first one chooses the dictionary's nodes
                    self.drivers[language] = pool.submit(self._drive, language, config, stop)
                    self.wait_for_calls()
                yield
            finally:
                stop.set()
        for driver in self.drivers.values():
            driver.result()

    def _drive(self, language: str, config: str | Path, stop: threading.Event) -> None:
        command = [*self.commands[language], config]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
            while not stop.wait(0.02):
                print(self.counts[language], file=process.stdin, flush=True)
                self.test.assertEqual(process.stdout.readline(), f"{self.counts[language] + 1}\n", language)
                self.counts[language] += 1
        self.test.assertEqual(process.returncode, 0, language)

    def wait_for_calls(self) -> None:
        """Waits until each program has completed a few more rounds."""
        targets = {language: self.counts[language] + 5 for language in self.drivers}

        def have_advanced() -> bool:
            for driver in self.drivers.values():
                if driver.done():
                    driver.result()
            return all(self.counts[language] >= target for language, target in targets.items())

        wait_until(have_advanced, what="the programs' calls")

    def assert_data(self, config: str | Path) -> None:
        """Compares all that the programs have written, with today's library. Removes the jobs."""
        values = dict(self.counts)
        with mcomp.Grid(config, timeout=PATIENCE_S) as client:
            for language, count in self.counts.items():
                numbers, queue = list(range(count)), client.jobs(language)
                values |= {f"{language} {number}": number for number in numbers}
                self.test.assertEqual([entry.data for entry in client.log(language).read(wait=0)], numbers)
                self.test.assertEqual(queue.counts().waiting, count)
                for number in numbers:
                    with queue.take() as job:
                        data = job.data
                    self.test.assertEqual(data, number)
            self.test.assertEqual(client.dict("values").copy(), values)
            count = self.counts["python"]
            accounts = [client.region(f"account/{node}").fetch_add(0, 0) for node in (0, 1)]
            self.test.assertEqual(accounts, [2**64 - count, count])
            self.test.assertEqual(client.region("sums").array().read().tolist(), [0, count, 0, count])
