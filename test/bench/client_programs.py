# SPDX-License-Identifier: Apache-2.0
"""Builds the programs in clients/, which measure a language's mcomp client or its best Redis client. Each function
installs the dependencies of its language, and returns the command and its environment. `top` is the checkout with the
sources of the program and of mcomp's client.

A program's argument is mcomp or redis. It measures once for each line of standard input, which has the seconds and the
fields of Work. It then prints a JSON object: calls, per_second, p50_ns, and processor_ns, its CPU time per call.

  MCOMP_CONFIG               the grid
  REDIS_PORT, REDIS_SOCKET   Redis. With MCOMP_CERT, it speaks TLS, and WAIT leaves together with each write
  REDIS_CLUSTER              if not empty, Redis is a member of a cluster; only for Python
  REDIS_UNLOCK               the hash of the script that releases a lock
  BENCH_BYTES                if not empty, values are bytes instead of text
  BENCH_ASYNCIO              if not empty, Python uses asyncio even for one call at a time
"""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from typing import NamedTuple

from measure import TOP, tool

SOURCES = "test/bench/clients"
FOLDER = os.path.join(TOP, SOURCES)
# By default, glibc may return a long value's memory after each call, or not, which changes a rate up to fourfold.
STEADY_HEAP = {"MALLOC_TRIM_THRESHOLD_": str(128 << 20), "MALLOC_MMAP_THRESHOLD_": str(16 << 20)}


def run(command: list[str], folder: str | None = None, **environment: str) -> str:
    done = subprocess.run(
        command,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
        cwd=folder,
        env={**os.environ, **environment},
    )
    if done.returncode != 0:
        sys.exit(f"{' '.join(command)}: {done.stderr.strip()}")
    return done.stdout


class Work(NamedTuple):
    kind: str  # see test/bench/languages, and clients/one.py for those that only Python has
    in_flight: int = 1
    keys: int = 100000  # how many keys or locks to choose from
    value_bytes: int = 100
    batch: int = 1  # keys in one call


class Client:
    """A running program."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process

    def start(self, work: Work, seconds: float) -> None:
        print(" ".join(map(str, (seconds, *work))), file=self.process.stdin, flush=True)

    def receive(self) -> dict[str, float]:
        assert self.process.stdout
        line = self.process.stdout.readline() or sys.exit(f"{self.process.args!r} failed")
        result: dict[str, float] = json.loads(line)
        return result


@contextlib.contextmanager
def start_client(program: list[str], store: str, **environment: str) -> Iterator[Client]:
    with subprocess.Popen(
        [*program, store],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        env={**os.environ, **STEADY_HEAP, **environment},
    ) as process:
        try:
            yield Client(process)
        except BaseException:
            process.kill()  # it may be stuck in a call
            raise


def one_client(
    program: list[str], store: str, kind: str, calls: int, seconds: float, **environment: str
) -> dict[str, float]:
    """Starts the program, warms it up, and returns one measurement. `calls` is the number in flight."""
    with start_client(program, store, **environment) as client:
        warm_up([client], Work(kind, calls), program)
        return measure_together([client], Work(kind, calls), seconds)[0]


def measure_together(clients: list[Client], work: Work, seconds: float) -> list[dict[str, float]]:
    for client in clients:
        client.start(work, seconds)
    return [client.receive() for client in clients]


def warm_up(clients: list[Client], work: Work, program: list[str]) -> None:
    """Repeats a new kind of call until it has its full speed, for at most 3 s. V8 compiles it only after thousands."""
    missing = (15000.0 if program[0] == "node" else 10.0) * len(clients)
    for _ in range(30):
        missing -= sum(result["calls"] for result in measure_together(clients, work, 0.1))
        if missing <= 0:
            return


def build_folder() -> str:
    return os.path.abspath(os.path.join(os.path.dirname(tool("dict_bench")), "..", ".."))


def c_client(top: str = TOP) -> tuple[list[str], dict[str, str]]:
    """Compile the C program as a user would, with libmcomp and hiredis."""
    library = os.path.join(build_folder(), "src", "client")
    run(
        [
            "cc",
            "-O2",
            "-I",
            os.path.join(top, "include"),
            "-I/usr/include/hiredis",
            "-o",
            tool("one"),
            os.path.join(top, SOURCES, "one.c"),
            "-L",
            library,
            "-lmcomp",
            f"-Wl,-rpath,{library}",
            "-lhiredis",
            "-lssl",
        ]
    )
    return [tool("one")], {}


def python_client(top: str = TOP) -> tuple[list[str], dict[str, str]]:
    if not os.path.isdir(os.path.join(tool("redis-py"), "hiredis")):
        run(
            [
                sys.executable,
                "-m",
                "pip",
                "install",
                "--quiet",
                "--target",
                tool("redis-py"),
                "redis[hiredis]",
                "protobuf",
            ]
        )
    return [sys.executable, os.path.join(top, SOURCES, "one.py")], {
        "PYTHONPATH": f"{os.path.join(top, 'clients', 'python')}:{tool('redis-py')}"
    }


def django_client() -> tuple[list[str], dict[str, str]]:
    if not os.path.isdir(tool("django-packages")):
        run([sys.executable, "-m", "pip", "install", "--quiet", "--target", tool("django-packages"), "django==6.1.4"])
    return [sys.executable, os.path.join(FOLDER, "django_cache.py")], {
        "PYTHONPATH": f"{python_client()[1]['PYTHONPATH']}:{tool('django-packages')}"
    }


def node_client(top: str = TOP) -> tuple[list[str], dict[str, str]]:
    build = build_folder()
    run([os.path.join(top, "clients", "node", "test", "run"), "--build"], MCOMP_BUILD=build)
    if not os.path.isdir(os.path.join(tool("ioredis"), "node_modules")):
        os.makedirs(tool("ioredis"), exist_ok=True)
        run(["npm", "install", "--silent", "--no-audit", "--no-fund", "--prefix", tool("ioredis"), "ioredis@6"])
    client = os.path.join(build, "clients", "node", "clients", "node", "dist", "src", "index.js")
    return ["node", os.path.join(top, SOURCES, "one.mjs")], {"MODULES": tool("ioredis"), "MCOMP_CLIENT": client}


def go_client(top: str = TOP) -> tuple[list[str], dict[str, str]]:
    run(["go", "build", "-o", tool("go-redis"), "."], folder=os.path.join(top, SOURCES, "go"))
    return [tool("go-redis")], {}
