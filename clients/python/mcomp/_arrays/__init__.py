# SPDX-License-Identifier: Apache-2.0
"""NumPy arrays that are stored in the grid or in a snapshot file. Imported on first use."""

try:
    import numpy  # noqa: F401
except ImportError as _error:
    raise ImportError(
        "arrays need numpy, which is not installed: pip install numpy, or apt-get install python3-numpy"
    ) from _error
