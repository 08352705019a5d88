# SPDX-License-Identifier: Apache-2.0
"""Drives a process of writers that verify their own acknowledged writes."""

from __future__ import annotations

import re
import subprocess

from lib.grid import program, sanitized

LANE_BYTES = 4 << 20
NEVER = 1 << 62


class Hammer:
    """A `hammer records` process. Its writer threads know what the grid must contain."""

    def __init__(self, grid, base, threads, seed):
        # The timeout is short because it is how threads notice a dead server. Sanitized builds need longer even for
        # calls that succeed.
        timeout_ms = 2000 if sanitized() else 200
        self.process = subprocess.Popen(
            [program("hammer"), "records", grid.config, str(base), str(threads), str(seed), str(timeout_ms)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )

    def __enter__(self):
        return self

    def __exit__(self, *_):
        if self.process.poll() is None:
            self.process.kill()
        self.process.communicate()

    def send(self, command):
        self.process.stdin.write(command + "\n")
        self.process.stdin.flush()

    def receive(self):
        line = self.process.stdout.readline()
        if not line:
            raise AssertionError(f"the writers ended with {self.process.wait()}: {self.process.stderr.read()}")
        return {key: int(value) for key, value in re.findall(r"(\w+)=(\d+)", line)}

    def finish(self):
        error = self.process.communicate()[1]
        if self.process.returncode != 0:
            raise AssertionError(f"the writers ended with {self.process.returncode}: {error}")
