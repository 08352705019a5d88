# SPDX-License-Identifier: Apache-2.0
"""A model of tables in NumPy, and a check of searches."""

from __future__ import annotations

import re
from typing import Any

import numpy as np

from lib.python_client import mcomp

Array = np.ndarray[Any, Any]
CLOCK_TIME_AT = 80  # offset of the saved time of a part's clock, in microseconds
OPTIMIZERS = mcomp.SGD(0.1), mcomp.Adagrad(0.1), mcomp.Adagrad(0.1, rowwise=True), mcomp.Adam(0.01)


def apply_optimizer(optimizer: Any, width: int, row: Array, gradient: Array, lr: float) -> None:
    """Changes a row of weights and state."""
    weights, state = row[:width], row[width:]
    if isinstance(optimizer, mcomp.SGD):
        weights -= lr * gradient
    elif isinstance(optimizer, mcomp.Adagrad):
        state += np.mean(gradient**2) if optimizer.rowwise else gradient**2
        weights -= lr * gradient / (np.sqrt(state) + optimizer.eps)
    else:
        (beta1, beta2), first, second = optimizer.betas, state[:width], state[width:-1]
        state[-1] += 1
        first += (1 - beta1) * (gradient - first)
        second += (1 - beta2) * (gradient**2 - second)
        size = lr * np.sqrt(1 - beta2 ** state[-1]) / (1 - beta1 ** state[-1])
        weights -= size * first / (np.sqrt(second) + optimizer.eps)


def count_floats(optimizer: Any, width: int) -> int:
    """Returns the length of a row with its state."""
    if isinstance(optimizer, mcomp.Adagrad):
        return width + (1 if optimizer.rowwise else width)
    return 3 * width + 1 if isinstance(optimizer, mcomp.Adam) else width


def export_sorted(table: Any, state: bool = True) -> tuple[Array, Array]:
    """Returns all ids of a table in order, and their rows."""
    batches = list(table.export(state=state))
    if not batches:
        return np.empty(0, int), np.empty((0, table.width))
    ids, rows = (np.concatenate(column) for column in zip(*batches))
    order = np.argsort(ids)
    return ids[order], rows[order]


def list_parts(grid: Any, name: str) -> list[Any]:
    """Returns the regions of a table."""
    return [info for info in grid.regions() if re.fullmatch(rf"dict(-[^/]+)?/{re.escape(name)}", info.name)]


def advance_clocks(grid: Any, parts: list[Any], seconds: float) -> None:
    """Lets time pass for these parts of a table with track_idle. Each must have had a row, and `grid` must not
    protect structures."""
    for info in parts:
        grid.fetch_add(info.address + CLOCK_TIME_AT, round(seconds * 1e6))


def check_search(table: Any, ids: Array, weights: Array, queries: Array, k: int, metric: str) -> None:
    """Compares a search with NumPy's, given all rows in the order of their ids. Near ties may go either way."""
    weights, exact = weights.astype("f8"), queries.astype("f8")
    if metric == "cosine":
        weights, exact = (one / np.maximum(np.linalg.norm(one, axis=1), 1e-300)[:, None] for one in (weights, exact))
    expected = exact @ weights.T
    found, scores = table.top_k(queries, k, metric=metric)
    tolerance = 1e-4 * np.abs(expected).max(initial=1)
    np.testing.assert_allclose(scores, -np.sort(-expected, 1)[:, :k], atol=tolerance)
    np.testing.assert_allclose(np.take_along_axis(expected, ids.searchsorted(found), 1), scores, atol=tolerance)
    assert all(len(set(row)) == len(row) for row in found.tolist()), "a row was found twice"
