# SPDX-License-Identifier: Apache-2.0
"""NumPy arrays that are stored in the grid or in a snapshot file. Imported on first use."""

try:
    import numpy
except ImportError as _error:
    raise ImportError("arrays need numpy, which is not installed: pip install numpy") from _error

# In older versions, ufunc.at() changes read-only arrays, so that updates of a copy would be lost without an error.
if tuple(map(int, numpy.__version__.split(".")[:2])) < (2, 6):
    raise ImportError(f"arrays need numpy 2.6 or later, not {numpy.__version__}: pip install --upgrade numpy")
