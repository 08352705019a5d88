# SPDX-License-Identifier: Apache-2.0
"""Redis failover: a master, a replica and three sentinels, as if on three machines, and clients that measure the
outage."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from typing import Self

sys.path.insert(0, os.path.dirname(os.path.abspath(__file__)))
from measure import READY_S, Redis, redis_server, tool  # noqa: E402
from lib.grid import Port  # noqa: E402
from lib.waiting import idle, wait_until  # noqa: E402

SILENT_MS = 1000  # time until a sentinel considers a server down; matches the timeout of mcomp's council leader
NAME = "mcomp"
SENTINELS = 3
REPLY_TIMEOUT_S = 0.4  # time until a client asks for the current master, as in mcomp's client
PAUSE_S = 0.001


def query(port: int, *words: str) -> str:
    """Send one query on a new connection. Raises OSError if there is no reply."""
    with socket.create_connection(("127.0.0.1", port), REPLY_TIMEOUT_S) as connection:
        connection.settimeout(REPLY_TIMEOUT_S)
        connection.sendall(encode(*words))
        return connection.recv(4096).decode()


def encode(*words: str) -> bytes:
    return (f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words)).encode()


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


class Sentinels(Replicated):
    """Redis with sentinels on three simulated machines. Each has a sentinel; machine 0 also has the master, and machine
    1 the replica."""

    def __enter__(self) -> Self:
        super().__enter__()
        try:
            self.ports = [Port() for _ in range(SENTINELS)]
            self.sentinels = [self._start(port.number) for port in self.ports]
            self.stack.callback(self._end)
            for port in self.ports:
                wait_until(
                    lambda port=port: self._has_discovered_all(port.number), READY_S, "the sentinels to know each other"
                )
        except BaseException:
            self.stack.close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.master.process.kill()  # SIGKILL, because the process may be suspended
        super().__exit__()

    def _start(self, port: int) -> subprocess.Popen[bytes]:
        path = os.path.join(self.folder, f"sentinel-{port}.conf")
        with open(path, "w", encoding="utf-8") as file:
            file.write(
                f"port {port}\nbind 127.0.0.1\ndir {self.folder}\nsentinel monitor {NAME} 127.0.0.1 {self.master.port.number} 2\n"
                f"sentinel down-after-milliseconds {NAME} {SILENT_MS}\nsentinel failover-timeout {NAME} 10000\n"
            )
        return subprocess.Popen(
            ["redis-sentinel", path, "--sentinel"],
            executable=redis_server(),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
        )

    def _has_discovered_all(self, port: int) -> bool:
        try:
            reply = query(port, "SENTINEL", "MASTER", NAME).split("\r\n")
        except OSError:
            return False
        return {"num-slaves": "1", "num-other-sentinels": str(SENTINELS - 1)}.items() <= dict(
            zip(reply[2::4], reply[4::4])
        ).items()

    def _end(self) -> None:
        for process in self.sentinels:
            process.kill()
            process.wait()
        for port in self.ports:
            port.close()

    def find_master(self) -> int | None:
        """Return the master's port as reported to clients, or None if no sentinel replies."""
        for port in self.ports:
            with contextlib.suppress(OSError):
                return int(query(port.number, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", NAME).split("\r\n")[4])
        return None

    def silence_machine(self) -> None:
        """Make machine 0 stop responding."""
        for process in (self.master.process, self.sentinels[0]):
            process.send_signal(signal.SIGSTOP)


class Writers:
    """Clients that repeatedly write 64 bytes to the master that the sentinels report."""

    def __init__(self, sentinels: Sentinels, count: int) -> None:
        self.sentinels, self.over = sentinels, threading.Event()
        self.longest_s, self.done, self.last = [0.0] * count, [0] * count, [time.monotonic()] * count
        self.threads = [threading.Thread(target=self._run, args=(number,), daemon=True) for number in range(count)]

    def __enter__(self) -> Writers:
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.over.set()
        for thread in self.threads:
            thread.join()

    def _write(self, connection: socket.socket, number: int) -> None:
        connection.sendall(encode("SET", f"key:{number}", "x" * 64))
        if connection.recv(64) != b"+OK\r\n":  # a replica rejects the write
            raise OSError("no master")

    def _serve(self, number: int) -> None:
        """Write until the connection fails."""
        port = self.sentinels.find_master()
        if port is None:
            return
        with socket.create_connection(("127.0.0.1", port), REPLY_TIMEOUT_S) as connection:
            connection.settimeout(REPLY_TIMEOUT_S)
            while not self.over.is_set():
                self._write(connection, number)
                now = time.monotonic()
                self.longest_s[number], self.last[number] = max(self.longest_s[number], now - self.last[number]), now
                self.done[number] += 1
                idle(PAUSE_S)

    def _run(self, number: int) -> None:
        while not self.over.is_set():
            with contextlib.suppress(OSError):
                self._serve(number)
            idle(PAUSE_S)

    def wait_until_all_are_served(self) -> float:
        """Wait until every client has had replies, then return the longest wait in seconds since the previous call."""
        before = list(self.done)
        wait_until(lambda: all(now > then + 1 for now, then in zip(self.done, before)), what="all clients to be served")
        longest = max(self.longest_s)
        self.longest_s = [0.0] * len(self.threads)
        return longest
