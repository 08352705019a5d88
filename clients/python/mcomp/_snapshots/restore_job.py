# SPDX-License-Identifier: Apache-2.0
"""Has the directory's node restore a snapshot that the nodes have."""

from __future__ import annotations

import datetime
import math
import os
import re
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any

from .._base import wire
from .._base.hooks import report_warning
from .._data import region_requests
from .._data.driver import Steps
from .._tables.activity import record_restore
from .._tables.description import parse_arguments
from ..errors import Error, InvalidArgument, NotFound, Outcome, Span, Status, make_error
from . import files
from .restore import Restored

if TYPE_CHECKING:
    from .._client.options import Options

#: The tables to restore: their names, or a mapping from their names in the snapshot to those that they get
Tables = Mapping[str, str] | Iterable[str]
FILE_NAME = re.compile(r"[^/\\]+-[0-9a-f]{8}-\d{8}T\d{6}Z\.mcsnap")
TIMEOUT_MS_MAX = 600_000
REPEAT_ADVICE = ". If the nodes now refuse requests, repeat the restore"


def _list_tables(tables: Tables) -> list[dict[str, str]]:
    if isinstance(tables, (str, bytes)):
        raise TypeError(f"tables is a list or a dict of names: write tables=[{tables!r}]")
    pairs = list(tables.items()) if isinstance(tables, Mapping) else [(name, name) for name in tables]
    if not pairs:
        raise InvalidArgument("tables is empty: name a table, or leave the argument out to restore the whole grid")
    for name in (name for pair in pairs for name in pair):
        if not isinstance(name, str):
            raise TypeError(f"the name of a table is a str, not {type(name).__name__}")
        if not name or "\0" in name:
            raise InvalidArgument(f"{name!r} is not a name for a table")
    return [{"source": source, "target": target} for source, target in pairs]


def _name_snapshot(snapshot: Any, has_tables: bool) -> str | None:
    """Returns what the nodes call the snapshot, or None for a local file."""
    if isinstance(snapshot, files.SnapshotFile):
        return snapshot.name
    if isinstance(snapshot, datetime.datetime):
        return files.resolve_paths(snapshot, "", "")[0]
    if not isinstance(snapshot, str) or not (files.LABEL.fullmatch(snapshot) or FILE_NAME.fullmatch(snapshot)):
        return None
    if has_tables or not os.path.isfile(snapshot):
        return snapshot
    if snapshot == "newest":
        raise InvalidArgument(
            "'newest' is both a local file and a keyword: pass './newest' for the file, or an item of snapshots()"
        )
    return None


def make_spec(snapshot: Any, tables: Tables | None, dtype: Any) -> dict[str, Any] | None:
    """Returns the fields of a RestoreSpec, or None if the snapshot is a local file."""
    name = _name_snapshot(snapshot, tables is not None)
    if tables is None:
        if dtype is not None:
            raise InvalidArgument("dtype applies to tables: name them, or leave it out to restore the whole grid")
        return None if name is None else {"snapshot": name, "whole_grid": True}
    listed, weight_type = _list_tables(tables), parse_arguments(None, None, None, dtype, None, None).get("weight_type")
    if name is None:
        raise InvalidArgument(
            "tables come only from a snapshot that the nodes have: pass its label, an item of snapshots(), or a "
            "datetime. For a local file, run 'mcomp snapshot restore FILE dict/NAME'"
        )
    return {"snapshot": name, "tables": listed, "weight_type": weight_type}


def run_job(options: Options, spec: dict[str, Any], timeout: float) -> Steps[Restored | None]:
    """Runs a job, each of whose requests has the timeout. Returns None if the whole grid is to be restored, and the
    node is too old for that."""
    timeout_ms = max(1, math.ceil(min(timeout * 1000, TIMEOUT_MS_MAX)))
    changed = [Span(0, options.config.total_size, Outcome.UNKNOWN)]
    try:
        state = yield from region_requests._send(
            options, wire.RESTORE, {"prepare": {**spec, "request_timeout_ms": timeout_ms}}
        )
    except Error as error:
        if error.status is Status.UNIMPLEMENTED and "whole_grid" in spec:
            return None
        raise
    try:
        while not state.done:
            state = yield from region_requests._send(options, wire.RESTORE, {"run": state.job})
    except Error as error:
        status = Status.UNKNOWN if isinstance(error, NotFound) else error.status
        text = f"{error}; its outcome is unknown{REPEAT_ADVICE if 'whole_grid' in spec else ''}"
        raise make_error(status, text, node=error.node, spans=changed) from None
    finally:
        record_restore()
        if "whole_grid" in spec:
            options.near_caches.invalidate_all()
    if state.status == Status.CANCELLED:  # the node has stopped before the job changed anything
        return (yield from run_job(options, spec, timeout))
    if state.status != Status.OK:
        raise make_error(Status.of(state.status), state.message, spans=changed if state.changed else ())
    if state.message:
        report_warning(state.message)
    restored = Restored(state.stored_bytes, state.zeroed_bytes, state.finished_earlier_run)
    restored.rows = {table["target"]: rows for table, rows in zip(spec.get("tables", ()), state.rows)}
    return restored
