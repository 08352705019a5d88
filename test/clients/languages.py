# SPDX-License-Identifier: Apache-2.0
"""Runs equivalent programs in several languages, each with its own client."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import unittest

TOP = os.path.abspath(os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", ".."))
sys.path.insert(0, os.path.join(TOP, "test"))
from lib.grid import program  # noqa: E402

BUILD = os.path.abspath(os.path.join(os.path.dirname(program("mcomp")), "..", ".."))


def programs(name: str) -> dict[str, list[str]]:
    """Return the commands that run a directory's main.py, main.go and main.mjs, where present."""
    if not shutil.which("go") or not shutil.which("npm"):
        raise unittest.SkipTest("there is no Go, or no npm")
    here = os.path.join(TOP, "test", "clients", name)
    in_go, in_javascript = os.path.join(BUILD, "clients", name), os.path.join(here, "main.mjs")
    found = {"python": [sys.executable, os.path.join(here, "main.py")]}
    if os.path.exists(in_javascript):
        subprocess.run(
            [os.path.join(TOP, "clients", "node", "test", "run"), "--build"],
            check=True,
            env={**os.environ, "MCOMP_BUILD": BUILD},
        )
        found["javascript"] = ["node", in_javascript]
    if os.path.exists(os.path.join(here, "main.go")):
        os.makedirs(os.path.dirname(in_go), exist_ok=True)
        # concurrent builds would each compile the packages that they share
        one_at_a_time = ["flock", os.path.join(BUILD, "clients", "go.lock")]
        subprocess.run(
            [*one_at_a_time, "go", "build", "-ldflags=-s -w", "-o", in_go, f"./{name}"],
            cwd=os.path.dirname(here),
            check=True,
        )
        found["go"] = [in_go]
    return found


def environment(config: str) -> dict[str, str]:
    """Return the environment that the programs need to find the grid and the clients."""
    client = os.path.join(BUILD, "clients", "node", "clients", "node", "dist", "src", "index.js")
    return {
        **os.environ,
        "MCOMP_CONFIG": config,
        "MCOMP_CLIENT": client,
        "NODE_EXTRA_CA_CERTS": "",  # loading them would dominate the start-up of node
        "PYTHONPATH": os.path.join(TOP, "clients", "python"),
    }
