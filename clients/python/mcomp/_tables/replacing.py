# SPDX-License-Identifier: Apache-2.0
"""Replaces all rows of a table at one instant, with rows that the program has."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterable

from .._base import names
from .._base.units import Duration
from .._snapshots.restore_job import run_job
from ..errors import Error
from .parts import SPREAD_NAME_MAX, TableParts
from .table import Batch, Table

INFIX, RANDOM_BYTES = ".mcomp-tmp-", 4  # the node drops a table with such a name unless the lock of that name is held


def _is_valid_stem(region: str, length_max: int) -> bool:
    """Returns true if a temporary name may begin like this region's. Its lock must not be named like a structure."""
    has_prefix = names.split(region.removeprefix("dict/"))[0]
    return names.is_plain(region) and len(names.stored_name(region)) <= length_max and not has_prefix


def _choose_name(name: str) -> str:
    """Returns a temporary name. It begins like the real one, so that the same patterns match it, and it allows as many
    parts."""
    suffix, stem = INFIX + os.urandom(RANDOM_BYTES).hex(), "dict/" + name
    limit = max(len(names.stored_name(stem)), len("dict/") + SPREAD_NAME_MAX) - len(suffix)
    if not _is_valid_stem(stem, limit):
        while not _is_valid_stem(stem, limit - 1):
            stem = stem[:-1]
        stem += "_" * (limit - len(names.stored_name(stem)))  # so that it is not mistaken for a whole name
    return stem.removeprefix("dict/") + suffix


def replace_rows(
    table: Table, batches: Iterable[Batch], timeout: Duration | None = None, *, state: bool = False
) -> None:
    """Like Table.load(), but fills a temporary table, which then takes over the name. Open handles follow it. After an
    error, the table has either all its old rows or only the new ones."""
    grid, name = table._parts.grid, _choose_name(table.name)
    parts = TableParts(grid, name, table._parts.description._asdict(), None, None)
    try:
        with grid.lock(name, timeout=grid._options.resolve_timeout(timeout)):
            grid._steps(parts.open(), timeout)
            Table(parts, None).load(batches, state=state, timeout=timeout)
            spec = {"renames": True, "tables": [{"source": name, "target": table.name}]}
            grid._steps(run_job(grid._options, spec, grid._options.resolve_timeout(timeout)), timeout)
    except BaseException:
        parts.must_exist = True
        with contextlib.suppress(Error):
            grid._steps(parts.drop(), timeout)
        raise
    finally:
        with contextlib.suppress(Error):
            grid.drop_region(name, timeout=timeout)  # that of the lock
