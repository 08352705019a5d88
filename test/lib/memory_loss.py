# SPDX-License-Identifier: Apache-2.0
"""Simulates the loss of a node's memory, and of its machine."""

from __future__ import annotations

import glob
import os
import shutil
import tempfile

from lib.grid import SHARED_MEMORY, Grid


def lose_memory(grid: Grid, *nodes: int) -> None:
    """Simulates a simultaneous power cut of these nodes: kills their daemons and deletes their memory."""
    for node in nodes:
        grid.servers[node].kill(9)
        if node in grid.snapds:
            grid.snapds[node].kill(9)
    for node in nodes:
        grid.servers[node].wait()
        if node in grid.snapds:
            grid.snapds.pop(node).wait()
        for name in glob.glob(f"{SHARED_MEMORY}/mcomp.{grid.name}.{node}*"):
            os.unlink(name)


def start_on_new_machine(grid: Grid, node: int) -> None:
    """Starts the node with empty disks, by copying mcomp.cfg to a new directory: all its paths are relative to that
    file."""
    config = grid.config
    grid.config = shutil.copy(config, tempfile.mkdtemp(dir=grid.directory))
    grid.start(node)
    grid.config = config
