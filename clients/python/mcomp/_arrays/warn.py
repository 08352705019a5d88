# SPDX-License-Identifier: Apache-2.0
"""Warnings about writes that do not reach the grid."""

from __future__ import annotations

import sys
import warnings
import zlib
from typing import Any

import numpy as np

from .strided import Array

CHECKED_BYTES_MAX = 32 << 10  # of a larger copy, only about SAMPLES elements are checked for changes
SAMPLES = 1000
LOST_WRITE = (
    "a temporary copy of an mcomp array was changed, and the grid was not: "
    "use `with a.edit() as local` to change the grid, or a.read() for a copy of your own"
)


def warn(text: str, category: type[Warning] = RuntimeWarning) -> None:
    """Issues a warning for the application's line, so that Python shows it once for each."""
    frame, level = sys._getframe(), 1
    libraries = "mcomp", "numpy", "scipy", "dask", "xarray", "copy", "random"
    while frame.f_back and str(frame.f_globals.get("__name__")).partition(".")[0] in libraries:
        frame, level = frame.f_back, level + 1
    warnings.warn(text, category, stacklevel=level)


def checksum(array: Array) -> int:
    """Returns a checksum of a contiguous array, or of evenly spaced elements of a large one."""
    elements = np.asarray(array).view(f"V{array.itemsize}").ravel("K")
    step = 1 if array.nbytes <= CHECKED_BYTES_MAX else array.size // SAMPLES | 1
    return zlib.crc32(elements[::step].copy().data)


class WatchedCopy(np.ndarray):  # type: ignore[type-arg]
    """Owns the memory that ``numpy.asarray(a)`` returns, and warns if that has changed when its last view is freed.
    A library that has written to it expects to have changed the array. It is not read-only, because libraries also use
    it as scratch space."""

    expected: int | None = None  # the checksum, or None if changes need no warning

    def __del__(self, is_finalizing: Any = sys.is_finalizing) -> None:
        if self.expected is not None and not is_finalizing() and checksum(self) != self.expected:
            warn(LOST_WRITE)


def stop_watching(value: Any) -> None:
    """Records that a value is being stored in the grid, so changes to it are not lost."""
    while isinstance(value, np.ndarray):
        if isinstance(value, WatchedCopy):
            value.expected = None
        value = value.base
