#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Pauses a program of each language while it holds or awaits a lock. The programs read lines "take NAME short|long",
which ask for a lease of 1 or 30 seconds, and print "taken NUMBER". With "short,swap", they also release the previous lock.
"default,swap" does so without asking for a lease."""

import functools
import os
import select
import signal
import subprocess
import unittest

from languages import environment, programs

from lib import case
from lib.grid import Grid, program
from lib.python_client import mcomp
from lib.stalls import Late, repeat_if_stalled
from lib.waiting import PATIENCE_S, wait_until


class LockLeases(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        cls.servers = cls.enterClassContext(Grid())
        cls.grid = cls.enterClassContext(mcomp.Grid(cls.servers.config, timeout=PATIENCE_S))
        cls.commands = {**programs("lock_leases"), "c": [program("lock_steps"), cls.servers.config]}

    def start(self, language: str) -> None:
        env, pipe = environment(self.servers.config), subprocess.PIPE
        self.process = self.enterContext(
            subprocess.Popen(self.commands[language], env=env, stdin=pipe, stdout=pipe, text=True)
        )
        self.addCleanup(self.process.kill)

    def request(self, name: str, length: str) -> None:
        print("take", name, length, file=self.process.stdin, flush=True)

    def read_number(self) -> int:
        assert self.process.stdout
        return int(self.process.stdout.readline().removeprefix("taken "))

    def pause(self) -> None:
        self.process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self.process.pid, os.WSTOPPED)

    def wait_for_request(self, name: str) -> None:
        """Waits until the program is queued for the lock, or claims to have it."""
        wait_until(lambda: self.grid.watch_lock(name).waiting or select.select([self.process.stdout], [], [], 0)[0])

    def test_waiter_ignores_an_expired_grant(self) -> None:
        for language in self.commands:
            with self.subTest(language):
                self.start(language)
                with self.grid.lock(language, lease=30):
                    self.request(language, "short")
                    self.wait_for_request(language)
                    self.pause()
                with self.grid.lock(language, lease=30) as successor:
                    number = successor.number
                    self.process.send_signal(signal.SIGCONT)
                    self.wait_for_request(language)
                self.assertGreater(self.read_number(), number)

    def test_another_lock_does_not_shorten_the_lease(self) -> None:
        for language in self.commands:
            with self.subTest(language):
                self.start(language)
                for length in "long", "short":
                    self.request(f"{language}:{length}", length)
                    self.read_number()
                self.pause()
                self.assertRaises(mcomp.TimedOut, self.grid.lock, f"{language}:long", timeout=1.5)

    def is_lost_in_a_pause(self, name: str) -> bool:
        self.pause()
        try:
            self.grid.lock(name, timeout=1.5).release()
        except mcomp.TimedOut:
            return False
        finally:
            self.process.send_signal(signal.SIGCONT)
        return True

    def test_shorter_lease_starts_when_the_other_lock_is_released(self) -> None:
        for language in self.commands:
            with self.subTest(language):
                self.start(language)
                for name, length in (f"{language}:first", "long"), (f"{language}:second", "short,swap"):
                    self.request(name, length)
                    self.read_number()
                wait_until(functools.partial(self.is_lost_in_a_pause, f"{language}:second"))

    def test_lock_without_a_lease_does_not_inherit_a_short_one(self) -> None:
        def attempt(language: str, scale: int) -> None:
            self.start(language)
            for name, length in ("brief", "short"), ("plain", "default,swap"):
                self.request(f"{language}:{name}:{scale}", length)
                self.read_number()
            if self.is_lost_in_a_pause(f"{language}:plain:{scale}"):
                raise Late("the lock was lost in a pause of 1.5 s")

        for language in "python", "javascript":
            with self.subTest(language):
                repeat_if_stalled(self, 4, functools.partial(attempt, language))


if __name__ == "__main__":
    case.main()
