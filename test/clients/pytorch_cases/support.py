# SPDX-License-Identifier: Apache-2.0
"""The grid that all cases share."""

import atexit
import contextlib
import functools
import importlib
import itertools
import os
import pathlib
import subprocess
import sys
import unittest
import warnings

import torch

from lib.grid import Grid
from lib.python_client import mcomp
from lib.waiting import PATIENCE_S

TOP = pathlib.Path(__file__).resolve().parents[3]
PACKAGE = TOP / "clients" / "python"
importlib.import_module("mcomp.torch")
torch.set_num_threads(1)  # OpenMP's threads do not survive a fork
os.environ["GLOO_SOCKET_IFNAME"] = "lo"
_numbers = itertools.count()


@functools.cache
def start_grid():
    """Returns the servers and a client."""
    stack = contextlib.ExitStack()
    atexit.register(stack.close)
    real = stack.enter_context(Grid(nodes=2, segment_size="32MiB", snapd=True))
    return real, stack.enter_context(mcomp.Grid(real.config, timeout=PATIENCE_S))


def _join_and_run(rank, function, path, arguments):
    torch.distributed.init_process_group("gloo", init_method=f"file://{path}", rank=rank, world_size=2)
    function(rank, *arguments)
    torch.distributed.destroy_process_group()


class GridCase(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.real, cls.grid = start_grid()

    def create_table(self, width=4, optimizer=mcomp.SGD(1.0), **options):
        table = self.grid.table(f"t{next(_numbers)}", width, optimizer=optimizer, **options)
        self.addCleanup(table.drop)
        return table

    def run_in_two_processes(self, function, *arguments):
        """Calls function(rank, *arguments) in a process group. The processes are forked, to save the imports."""
        arguments = function, self.real.path(f"ranks{next(_numbers)}"), arguments
        with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
            torch.multiprocessing.start_processes(_join_and_run, arguments, 2, start_method="fork")

    def run_python(self, *arguments, **options):
        """Runs a program on the grid, and returns its output."""
        environment = {**os.environ, "PYTHONPATH": str(PACKAGE), "MCOMP_CONFIG": self.real.config}
        return subprocess.check_output([sys.executable, *arguments], env=environment, text=True, **options)
