# SPDX-License-Identifier: Apache-2.0
"""Installs Ray and Redis for test/bench/arrays and test/bench/tables, and isolates them from the network."""

from __future__ import annotations

import os
import subprocess
import sys

from client_programs import STEADY_HEAP, run
from measure import TOP, find_server, install, tool

# NumPy is among them because numpy.add.at(), which Ray's actors use, was ten times as slow before 1.25.
PACKAGES = ("ray==2.61.0", "numpy>=2.6", "redis[hiredis]", "protobuf", "crc32c")


def install_peers() -> str:
    """Returns the directory of the Python packages."""
    install()
    find_server("redis")
    directory = tool("array-packages")
    if not os.path.isdir(os.path.join(directory, "ray")):
        run([sys.executable, "-m", "pip", "install", "--quiet", "--target", directory, *PACKAGES])
    return directory


def restart_in_namespace(packages: str) -> None:
    paths = (os.path.join(TOP, "clients", "python"), os.path.join(TOP, "test", "bench"), packages)
    os.environ.update(STEADY_HEAP, PYTHONPATH=os.pathsep.join(paths), OPENBLAS_NUM_THREADS="1")
    unshare = ["unshare", "--net"] + (["--map-root-user"] if os.geteuid() != 0 else [])
    if subprocess.run([*unshare, "true"], check=False).returncode != 0:
        sys.exit("cannot create a network namespace, and Ray must not run without one: run as root")
    script = 'ip link set lo up && exec "$@"'
    os.execvp("unshare", [*unshare, "sh", "-c", script, "sh", sys.executable, *sys.argv, "--isolated"])
