# SPDX-License-Identifier: Apache-2.0
"""Loops over a blocking array. They read ahead, and read again what this process has written meanwhile."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from typing import Any

from .._data import own_writes
from .record import Record

WINDOW_BYTES_MAX = 1 << 20
WINDOW_BYTES_MIN = 4096  # the read-ahead restarts at this size after a write has invalidated it


def iterate(array: Any, is_flat: bool = False) -> Iterator[Any]:
    """Yields copies of the rows of an array with at least one axis, or with `is_flat` its elements."""
    rows, recent = len(array), own_writes.recent
    row_bytes, per_row = max(1, array.nbytes // max(1, rows)), array.size // max(1, rows) if is_flat else 1
    if per_row > 1 and row_bytes > WINDOW_BYTES_MIN:
        for row in range(rows):
            yield from iterate(array._view(row), True)
        return
    position, window = 0, WINDOW_BYTES_MAX
    while position < rows * per_row:
        first, skipped = divmod(position, per_row)
        end = first + max(1, window // row_bytes)
        block, seen = array._view(slice(first, end)), own_writes.mark()
        content, window = block._read(), min(2 * window, WINDOW_BYTES_MAX)
        has_records = array.views and array.dtype.names
        items = Record.attach(content, block, seen) if has_records else content.flat if is_flat else content
        for item in itertools.islice(items, skipped, None):
            if has_records:
                item._seen = seen
            yield item
            position += 1
            if recent[-1] is not seen:
                before, seen = seen, own_writes.mark()
                if own_writes.overlap(before, *array.select(slice(position // per_row, end))._extent()):
                    window = WINDOW_BYTES_MIN
                    break
