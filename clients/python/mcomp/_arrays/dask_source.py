# SPDX-License-Identifier: Apache-2.0
"""Presents an array to dask, and raises an error if a computation reads elements that it has already overwritten."""

from __future__ import annotations

import functools
import importlib
import os
import weakref
from typing import Any

import numpy as np

from .selection import is_advanced

OVERWRITTEN = (
    "dask needs elements of an mcomp array that were overwritten during the computation: "
    "store into another region, or call compute() first"
)
sources: set[weakref.ref[_Source]] = set()  # of the computations in progress


class _Source:
    """The array during one computation. As with an HDF5 dataset, indexing returns copies."""

    def __init__(self, array: Any) -> None:
        self.array = array
        self.assigned: list[tuple[int, int, Any]] = []  # start, end and view
        sources.add(weakref.ref(self, sources.discard))

    def __getitem__(self, key: Any) -> Any:
        if is_advanced(key):
            return self.array._read_selected(key)
        part = self.array._view(key)
        found, (start, end) = part._read(), part.layout.extent()
        if any(low < end and start < high and np.shares_memory(part, view) for low, high, view in self.assigned):
            raise RuntimeError(OVERWRITTEN)
        return found


def record_assignment(view: Any) -> None:
    """Tells the computations in progress that a view is about to be overwritten."""
    for reference in sources.copy():
        source = reference()
        if source is not None and np.may_share_memory(source.array, view):
            start, end = view.layout.extent()
            source.assigned.append((start, end, view))


def create_array(array: Any, chunks: Any) -> Any:
    """Returns a dask array. Its source is a task, so that each computation gets a new one."""
    core = importlib.import_module("dask.array.core")
    chunks = core.normalize_chunks(chunks, array.shape, dtype=array.dtype)
    name = f"mcomp-{os.urandom(16).hex()}"
    graph: dict[Any, Any] = {f"source-{name}": (functools.partial(_Source, array.shared()),)}
    for index, key in zip(np.ndindex(*map(len, chunks)), core.slices_from_chunks(chunks)):
        graph[(name, *index)] = core.getter, f"source-{name}", key
    return core.Array(graph, name, chunks, meta=np.empty((0,) * array.ndim, array.dtype))
