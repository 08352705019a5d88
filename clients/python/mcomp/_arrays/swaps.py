# SPDX-License-Identifier: Apache-2.0
"""Keeps ``a[i], a[j] = a[j], a[i]`` from losing a row, which is how shuffle() swaps. The right side has views, so the
first assignment overwrites row i before it is read."""

from __future__ import annotations

import threading
import weakref
from typing import Any, NamedTuple

from .assign import assign
from .base import ArrayBase, run_blocking
from .strided import Array, Strided


class _HalfSwap(NamedTuple):
    """The state after ``a[i] = a[j]``."""

    view: weakref.ref[ArrayBase]  # of row i
    source: Strided  # row j
    overwritten: Array  # the earlier contents of row i
    contents: tuple[bytes, bytes]  # of rows i and j


def _read_both(first: ArrayBase, second: ArrayBase) -> tuple[bytes, bytes]:
    return run_blocking(first._fetch()).tobytes(), run_blocking(second._fetch()).tobytes()


class _Swaps(threading.local):
    def __init__(self) -> None:
        self.newest: weakref.ref[ArrayBase] | None = None  # the thread's newest view
        self.half: _HalfSwap | None = None

    def assign_row(self, target: ArrayBase, value: Any) -> None:
        """Assigns to a row. If that would only copy back what the previous assignment has copied, it completes a swap."""
        half, self.half = self.half, None
        if not isinstance(value, ArrayBase) or value.grid is not target.grid:
            run_blocking(assign(target, value))
            return
        if half and value is half.view() and target.layout.is_same(half.source):
            run_blocking(assign(target, half.overwritten if _read_both(value, target) == half.contents else value))
            return
        view = self.newest
        if view is None or not target._is_same(view()):
            run_blocking(assign(target, value))
            return
        overwritten = run_blocking(target._fetch())
        run_blocking(assign(target, value))
        self.half = _HalfSwap(view, value.layout, overwritten, _read_both(target, value))


swaps = _Swaps()
