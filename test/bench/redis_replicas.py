# SPDX-License-Identifier: Apache-2.0
"""Redis or Valkey with a replica, the peer of a grid with two copies."""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
import sys
import tempfile
from typing import Self

sys.path.insert(0, os.path.dirname(os.path.abspath(__file__)))
from measure import READY_S, Redis, tool  # noqa: E402
from lib.waiting import wait_until  # noqa: E402


class Replicated:
    """A Redis server and its replica."""

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as stack:
            # the initial sync goes through a file
            self.folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="mcomp-bench-"))
            self.master = stack.enter_context(Redis("--dir", self.folder))
            self.replica = stack.enter_context(
                Redis("--dir", self.folder, "--replicaof", "127.0.0.1", str(self.master.port.number))
            )
            wait_until(
                lambda: "master_link_status:up" in self.replica.say("INFO", "replication"), READY_S, "Redis's replica"
            )
            self.stack = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self.stack.close()


class Synced:
    """A Redis or Valkey server and its replica, which both sync each write to their own directory below `disk`."""

    def __init__(self, disk: str, program: str) -> None:
        self.disk, self.program = disk, program

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as stack:

            def start(*options: str) -> Redis:
                directory = stack.enter_context(tempfile.TemporaryDirectory(dir=self.disk))
                return stack.enter_context(
                    Redis(
                        "--dir",
                        directory,
                        "--appendonly",
                        "yes",
                        "--appendfsync",
                        "always",
                        "--repl-diskless-sync-delay",
                        "0",
                        *options,
                        program=self.program,
                    )
                )

            self.master = start()
            replica = start("--replicaof", "127.0.0.1", str(self.master.port.number))
            wait_until(lambda: "master_link_status:up" in replica.say("INFO", "replication"), READY_S, "the replica")
            self.has_waitaof = "waitaof" in self.master.say("COMMAND", "INFO", "WAITAOF")
            self.stack = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self.stack.close()

    def measure(self, field: str, connections: int, depth: int, seconds: float) -> float:
        """Runs replicated.c. Without WAITAOF, nothing promises that the replica has synced."""
        words = [
            tool("replicated"),
            str(self.master.port.number),
            str(connections),
            str(depth),
            str(seconds),
            *(["waitaof"] if self.has_waitaof else []),
        ]
        return float(json.loads(subprocess.run(words, stdout=subprocess.PIPE, check=True).stdout)[field])
