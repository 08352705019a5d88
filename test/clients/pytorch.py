#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Arrays and tables with the real PyTorch, Lightning and accelerate. Unless this Python has them, the test restarts in a cached
virtual environment."""

import pathlib
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from lib import case
from lib.pytorch import restart_with_pytorch

restart_with_pytorch()

from pytorch_cases.arrays import Arrays  # noqa: E402, F401
from pytorch_cases.modules import Checkpoints, Manual, Modules  # noqa: E402, F401
from pytorch_cases.training import Training  # noqa: E402, F401

if __name__ == "__main__":
    case.main()
