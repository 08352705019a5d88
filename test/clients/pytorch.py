#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Arrays and tables with the real PyTorch, Lightning and accelerate. Unless this Python has them, the test restarts in a cached
virtual environment."""

import pathlib
import sys
import unittest

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from lib import case
from lib.pytorch import restart_with_pytorch

restart_with_pytorch()

from pytorch_cases.arrays import Arrays  # noqa: E402, F401
from pytorch_cases.modules import Checkpoints, Manual, Modules  # noqa: E402, F401
from pytorch_cases.training import Training  # noqa: E402, F401


def load_tests(_loader, classes, _pattern):
    """Runs the case that forks first. Once another has used the device "lazy", autograd has threads, and refuses a fork."""
    tests = [test for one in classes for test in one]
    return unittest.TestSuite(sorted(tests, key=lambda test: not test.id().endswith("distributed_data_parallel")))


if __name__ == "__main__":
    case.main()
