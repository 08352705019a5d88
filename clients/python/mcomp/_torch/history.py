# SPDX-License-Identifier: Apache-2.0
"""Remembers this process's steps on each table, so that neither prefetched rows nor a loaded checkpoint are silently
out of date."""

from __future__ import annotations

import time
import weakref
import zlib
from dataclasses import dataclass
from typing import TYPE_CHECKING

import numpy as np

from .._tables.ids import Array

if TYPE_CHECKING:
    from torch import Tensor

    from .._tables.activity import Activity
    from .._tables.table import Table

SAMPLE_ROWS = 16
MARKS_MAX = 256  # for each table. After later steps, older checkpoints load only after a restore by name


@dataclass
class _Mark:
    """A checkpoint that this process has saved or loaded."""

    stepped_ns: int  # that of the table's Activity at the time
    sample: tuple[Array, Array] | None = None  # some ids of the next step, and their weights before it


class History:
    """The steps that mcomp.torch has taken on one table."""

    def __init__(self) -> None:
        self.upcoming: Array = np.empty(0)  # the ids of the last lookup, until they are stepped
        self.watchers: weakref.WeakSet[Changes] = weakref.WeakSet()
        self.fingerprint = 0  # of the last step. It is equal in all processes of a DistributedDataParallel
        self.fingerprint_ns = 0  # Activity.stepped_ns after that step
        self.marks: dict[int, _Mark] = {}  # by the time at which the checkpoint was saved


_histories: weakref.WeakKeyDictionary[Activity, History] = weakref.WeakKeyDictionary()


def get_history(table: Table) -> History:
    """Returns the history that all handles of the table share."""
    activity = table._parts.activity
    return _histories.get(activity) or _histories.setdefault(activity, History())


def record_step(table: Table, ids: Array, values: Tensor, gradient: Array) -> None:
    """Records a step on these rows, which had these weights. It must have counted as one change of the table."""
    history, activity = get_history(table), table._parts.activity
    for changes in list(history.watchers):
        changes.steps.append(ids)
    history.upcoming = ids[:0]
    history.fingerprint = zlib.crc32(gradient[:SAMPLE_ROWS].tobytes(), history.fingerprint + 1 & 0xFFFFFFFF)
    history.fingerprint_ns = activity.stepped_ns
    if waiting := [mark for mark in history.marks.values() if mark.sample is None]:
        largest = np.abs(gradient).max(axis=1).argsort()[-SAMPLE_ROWS:]
        sample = ids[largest], values.numpy(force=True)[largest]
        for mark in waiting if len(ids) else ():
            mark.sample = sample


class Changes:
    """The rows of a table that this process changes from now on."""

    def __init__(self, table: Table) -> None:
        self.steps: list[Array] = []
        self._activity = table._parts.activity
        self._count = self._activity.changes
        get_history(table).watchers.add(self)

    def list_ids(self) -> list[Array] | None:
        """Returns the sorted ids of each step, or None if there were other changes too."""
        return self.steps if self._activity.changes == self._count + len(self.steps) else None


def _remember_mark(table: Table, saved_ns: int) -> None:
    """Records that the table is now in the state of the checkpoint with this time."""
    marks = get_history(table).marks
    marks[saved_ns] = _Mark(table._parts.activity.stepped_ns)
    if len(marks) > MARKS_MAX:
        del marks[next(iter(marks))]


def create_mark(table: Table) -> tuple[int, int]:
    """Returns two numbers that identify the table's present state for return_to_mark()."""
    saved_ns = max(time.time_ns(), table._parts.activity.stepped_ns)
    _remember_mark(table, saved_ns)
    return saved_ns, get_history(table).fingerprint


def _is_at_mark(table: Table, saved_ns: int, fingerprint: int) -> bool:
    history, activity = get_history(table), table._parts.activity
    mark = history.marks.get(saved_ns)
    if activity.stepped_ns <= saved_ns or (mark and mark.stepped_ns == activity.stepped_ns):
        return True
    if (fingerprint, activity.stepped_ns) == (history.fingerprint, history.fingerprint_ns):
        return True  # another process has saved it after the same step, and its clock is behind
    if table._run(table._parts.read_table_id(), None) != activity.stepped_table_id:
        return True  # restored by name
    # A restore of the whole grid keeps the table's id, but undoes the first step after the mark.
    return bool(mark and mark.sample and np.array_equal(table.get(mark.sample[0]), mark.sample[1]))


def return_to_mark(table: Table, saved_ns: int, fingerprint: int) -> bool:
    """Returns false if this process has stepped the table since the mark, and it has not been restored."""
    if not _is_at_mark(table, saved_ns, fingerprint):
        return False
    _remember_mark(table, saved_ns)
    return True
