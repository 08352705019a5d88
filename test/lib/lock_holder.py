# SPDX-License-Identifier: Apache-2.0
"""Drives a process that takes locks through the C library."""

from __future__ import annotations

import subprocess

from lib.grid import Grid, program


class LockHolder:
    """A lock_steps process, controlled by one command per line."""

    def __init__(self, grid: Grid) -> None:
        self.process = subprocess.Popen(
            [program("lock_steps"), grid.config], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )

    def __enter__(self) -> LockHolder:
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.communicate()

    def send(self, line: str) -> None:
        assert self.process.stdin
        print(line, file=self.process.stdin, flush=True)

    def receive(self) -> str:
        assert self.process.stdout
        return self.process.stdout.readline().strip()

    def call(self, line: str) -> str:
        self.send(line)
        return self.receive()
