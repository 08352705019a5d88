# SPDX-License-Identifier: Apache-2.0
"""NumPy arrays that are stored in the grid or in a snapshot file. Imported on first use."""

try:
    import numpy
except ImportError as _error:
    raise ImportError("arrays need numpy, which is not installed: pip install numpy") from _error

NUMPY_VERSION = tuple(map(int, numpy.__version__.split(".")[:2]))
if NUMPY_VERSION < (2, 5):
    raise ImportError(f"arrays need numpy 2.5 or later, not {numpy.__version__}: pip install --upgrade numpy")
