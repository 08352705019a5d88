# SPDX-License-Identifier: Apache-2.0
"""All tests of the Python client, or those that are named: python3 clients/python/tests [test_grid.Calls ...], or all files --except FILE ...

With MCOMP_TEST_INSTALL=0 without those of its installation, test_package."""
import os
import pathlib
import sys

import support  # noqa: F401
from lib import case

HERE = pathlib.Path(__file__).parent

if __name__ == "__main__":
    left_out = sys.argv[2:] if sys.argv[1:2] == ["--except"] else []
    if os.environ.get("MCOMP_TEST_INSTALL") == "0":
        left_out.append("test_package")
    if not sys.argv[1:] or sys.argv[1] == "--except":
        sys.argv[1:] = [path.stem for path in sorted(HERE.glob("test_*.py")) if path.stem not in left_out]
    case.main(None)
