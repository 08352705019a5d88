# SPDX-License-Identifier: Apache-2.0
"""Replaces all rows of a table at one instant, with rows that the program has."""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Iterable

from .._base import names
from .._base.units import Duration
from .._snapshots.restore_job import run_job
from ..errors import Error
from .parts import SPREAD_NAME_MAX, TableParts
from .table import Batch, Table

INFIX, RANDOM_BYTES = ".loading-", 3
LEFTOVER_NS = 3600 * 10**9  # an older temporary table belongs to a program that was killed


def _choose_prefix(name: str) -> str:
    """Returns the start of a temporary name. It begins like the real one, so that the same patterns match it, and it
    allows as many parts."""
    added = len(INFIX) + 2 * RANDOM_BYTES
    is_long = (
        names.is_plain("dict/" + name) and len(names.encode("dict/" + name)) - len("dict/") + added > SPREAD_NAME_MAX
    )
    return (name[:-added] if is_long else name) + INFIX


def replace_rows(
    table: Table, batches: Iterable[Batch], timeout: Duration | None = None, *, state: bool = False
) -> None:
    """Like Table.load(), but fills a temporary table, which then takes over the name. Open handles follow it. After an
    error, the table has either all its old rows or only the new ones."""
    grid, prefix = table._parts.grid, _choose_prefix(table.name)
    for info in grid.regions(timeout=timeout):
        if info.name.startswith("dict/" + prefix) and time.time_ns() - info.created_ns > LEFTOVER_NS:
            with contextlib.suppress(Error):
                grid.drop_region(info.name, timeout=timeout)
    name = prefix + os.urandom(RANDOM_BYTES).hex()
    parts = TableParts(grid, name, table._parts.description._asdict(), None, None)
    try:
        grid._steps(parts.open(), timeout)
        Table(parts, None).load(batches, state=state, timeout=timeout)
        spec = {"renames": True, "tables": [{"source": name, "target": table.name}]}
        grid._steps(run_job(grid._options, spec, grid._options.resolve_timeout(timeout)), timeout)
    except BaseException:
        parts.must_exist = True
        with contextlib.suppress(Error):
            grid._steps(parts.drop(), timeout)
        raise
