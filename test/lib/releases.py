# SPDX-License-Identifier: Apache-2.0
"""Earlier releases of mcomp, taken from the repository's history. They are kept in the build directory, under
test/releases."""

from __future__ import annotations

import fcntl
import os
import subprocess
import unittest
from collections.abc import Iterator
from contextlib import contextmanager

TOP = os.path.abspath(os.path.join(os.path.dirname(__file__), "..", ".."))
COMMITS = {
    "0.1": "4b86369",
    "0.2": "4d9c154",
    "0.3": "5ace7b0",
    "0.4": "d98959e8",
    "0.5": "f06ecd02",
    "0.6": "a23b7192",
    "0.7": "51a3d8ab",
    "0.8": "cd9246ae",
    "0.9": "7013f98d6",
}
LAST = list(COMMITS)[-1]


@contextmanager
def _locked_cache() -> Iterator[str]:
    build = os.environ.get("MCOMP_BUILD") or os.path.join(TOP, "build", "release")
    cache = os.path.abspath(os.path.join(build, "test", "releases"))
    os.makedirs(cache, exist_ok=True)
    with open(os.path.join(cache, "lock"), "wb") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield cache


def sources(commit: str) -> str:
    """Returns the directory with the sources of a commit. Skips the test if the checkout does not have it."""
    with _locked_cache() as cache:
        path = os.path.join(cache, commit)
        if os.path.isdir(path):
            return path
        try:
            archive = subprocess.run(["git", "-C", TOP, "archive", commit], capture_output=True, check=True).stdout
        except (OSError, subprocess.CalledProcessError):
            raise unittest.SkipTest(
                f"the commit {commit} is not available: clone the repository with its history, or run 'git fetch --unshallow'"
            ) from None
        os.makedirs(f"{path}.tmp", exist_ok=True)
        subprocess.run(["tar", "-x", "-C", f"{path}.tmp"], input=archive, check=True)
        os.rename(f"{path}.tmp", path)
        return path


def command_line(commit: str) -> str:
    """Returns the path of the program `mcomp` of a commit. The first call builds it, which takes minutes."""
    return _build(commit, "src/cli/mcomp")


def server(commit: str) -> str:
    """Like command_line(), for `mcompd`."""
    return _build(commit, "src/server/mcompd")


def snapshot_process(commit: str) -> str:
    """Like command_line(), for `mcomp-snapd`."""
    return _build(commit, "src/snapd/mcomp-snapd")


def shared_library(commit: str) -> str:
    """Like command_line(), for libmcomp."""
    return _build(commit, "src/client/libmcomp.so")


def node_package(commit: str) -> str:
    """Like command_line(), for the directory of the package for Node."""
    top = sources(commit)
    build = os.path.join(top, "build", "release")
    subprocess.run([f"{top}/clients/node/test/run", "--build"], env={**os.environ, "MCOMP_BUILD": build}, check=True)
    return os.path.join(build, "clients", "node", "clients", "node")


def _build(commit: str, target: str) -> str:
    top = sources(commit)
    build = os.path.join(top, "build", "release")
    path = os.path.join(build, target)
    with _locked_cache():
        if not os.path.exists(path):
            subprocess.run(
                [
                    "cmake",
                    "-S",
                    top,
                    "-B",
                    build,
                    "-G",
                    "Ninja",
                    "-DMCOMP_TESTS=OFF",
                    "-DCMAKE_BUILD_TYPE=Release",
                    "-DCMAKE_C_FLAGS_RELEASE=-O0",
                ],
                stdout=subprocess.DEVNULL,
                check=True,
            )
            subprocess.run(["cmake", "--build", build, "--target", target], stdout=subprocess.DEVNULL, check=True)
    return path
