# SPDX-License-Identifier: Apache-2.0
"""Makes the Python client of this source tree importable: `from lib.python_client import mcomp`."""

import os
import sys

sys.path.insert(0, os.path.abspath(os.path.join(os.path.dirname(__file__), "..", "..", "clients", "python")))
import mcomp

__all__ = ["mcomp"]
