# SPDX-License-Identifier: Apache-2.0
"""Loops over a blocking array. They read ahead, and read again after this process has written anything."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from typing import Any

import numpy as np

from .._data import own_writes

WINDOW_BYTES_MAX = 1 << 20
WINDOW_BYTES_MIN = 4096  # the read-ahead restarts at this size after a write


def iterate(array: Any, is_flat: bool = False) -> Iterator[Any]:
    """Yields what indexing gives for the rows of an array with at least one axis, or with `is_flat` for its elements."""
    if array.views and (array.dtype.names or (array.ndim > 1 and not is_flat)):
        yield from map(array.__getitem__, np.ndindex(array.shape if is_flat else array.shape[:1]))
        return
    rows = len(array)
    row_bytes, per_row = max(1, array.nbytes // max(1, rows)), array.size // max(1, rows) if is_flat else 1
    if per_row > 1 and row_bytes > WINDOW_BYTES_MIN:
        for row in range(rows):
            yield from iterate(array._view(row), True)
        return
    position, window = 0, WINDOW_BYTES_MAX
    while position < rows * per_row:
        first, skipped = divmod(position, per_row)
        seen, content = own_writes.latest, array._view(slice(first, first + max(1, window // row_bytes)))._read()
        content.flags.writeable, window = False, min(2 * window, WINDOW_BYTES_MAX)
        for item in itertools.islice(content.flat if is_flat else content, skipped, None):
            yield item
            position += 1
            if own_writes.latest is not seen:
                window = WINDOW_BYTES_MIN
                break
