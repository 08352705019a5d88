# SPDX-License-Identifier: Apache-2.0
"""Builds the programs in clients/, which measure a language's mcomp client or its best Redis client. Each function
installs the dependencies of its language, and returns the command and its environment."""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator

from measure import TOP, tool

FOLDER = os.path.join(TOP, "test", "bench", "clients")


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


def one_client(
    program: list[str], store: str, kind: str, calls: int, seconds: float, **environment: str
) -> dict[str, float]:
    """Run the program and return its measurements. `store` is mcomp or redis; `calls` is the number in flight."""
    found: dict[str, float] = json.loads(run([*program, store, kind, str(calls), str(seconds)], **environment))
    return found


@contextlib.contextmanager
def warm_client(
    program: list[str], store: str, kind: str, calls: int, seconds: float, **environment: str
) -> Iterator[Callable[[], dict[str, float]]]:
    """Like one_client(), but discards the first measurement and keeps the program running. Yields a function that
    measures once more."""
    command = [*program, store, kind, str(calls), str(seconds)]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env={**os.environ, **environment}
    ) as process:

        def receive() -> dict[str, float]:
            assert process.stdout
            found: dict[str, float] = json.loads(process.stdout.readline() or sys.exit(f"{' '.join(command)} failed"))
            return found

        def measure() -> dict[str, float]:
            print(file=process.stdin, flush=True)
            return receive()

        receive()
        yield measure


def build_folder() -> str:
    return os.path.abspath(os.path.join(os.path.dirname(tool("dict_bench")), "..", ".."))


def c_client() -> tuple[list[str], dict[str, str]]:
    """Compile the C program as a user would, with libmcomp and hiredis."""
    library = os.path.join(build_folder(), "src", "client")
    run(
        [
            "cc",
            "-O2",
            "-I",
            os.path.join(TOP, "include"),
            "-I/usr/include/hiredis",
            "-o",
            tool("one"),
            os.path.join(FOLDER, "one.c"),
            "-L",
            library,
            "-lmcomp",
            f"-Wl,-rpath,{library}",
            "-lhiredis",
        ]
    )
    return [tool("one")], {}


def python_client() -> tuple[list[str], dict[str, str]]:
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
    return [sys.executable, os.path.join(FOLDER, "one.py")], {
        "PYTHONPATH": f"{os.path.join(TOP, 'clients', 'python')}:{tool('redis-py')}"
    }


def django_client() -> tuple[list[str], dict[str, str]]:
    if not os.path.isdir(tool("django-packages")):
        run([sys.executable, "-m", "pip", "install", "--quiet", "--target", tool("django-packages"), "django==5.2.20"])
    return [sys.executable, os.path.join(FOLDER, "django_cache.py")], {
        "PYTHONPATH": f"{python_client()[1]['PYTHONPATH']}:{tool('django-packages')}"
    }


def node_client() -> tuple[list[str], dict[str, str]]:
    build = build_folder()
    run([os.path.join(TOP, "clients", "node", "test", "run"), "--build"], MCOMP_BUILD=build)
    if not os.path.isdir(os.path.join(tool("ioredis"), "node_modules")):
        os.makedirs(tool("ioredis"), exist_ok=True)
        run(["npm", "install", "--silent", "--no-audit", "--no-fund", "--prefix", tool("ioredis"), "ioredis@5"])
    client = os.path.join(build, "clients", "node", "clients", "node", "dist", "src", "index.js")
    return ["node", os.path.join(FOLDER, "one.mjs")], {"MODULES": tool("ioredis"), "MCOMP_CLIENT": client}


def go_client() -> tuple[list[str], dict[str, str]]:
    run(["go", "build", "-o", tool("go-redis"), "."], folder=os.path.join(FOLDER, "go"))
    return [tool("go-redis")], {}
