# SPDX-License-Identifier: Apache-2.0
"""Keeps a program from losing records when it reorders them, as in ``x = a[0]; a[:-1] = a[1:]; a[-1] = x``.

A record is a view, so x would show the first record's successor by then. Before this process overwrites a record of
which it has views, it saves the values. Assigning such a view stores those. If the view has shown the new values
meanwhile, it is unclear which are meant, and the assignment fails.
"""

from __future__ import annotations

import contextlib
import weakref
from collections.abc import Iterator
from typing import Any

from .base import ArrayBase, run_blocking
from .strided import Array


class Slot:
    """What the views of one record share until it is overwritten."""

    def __init__(self, record: ArrayBase) -> None:
        self.record = record
        self.earlier: Array | None = None  # its values before it was overwritten


_slots: weakref.WeakValueDictionary[tuple[Any, ...], Slot] = weakref.WeakValueDictionary()


def _get_key(record: ArrayBase) -> tuple[Any, ...]:
    return id(record.grid), record.address, record.dtype


def find_slot(record: ArrayBase) -> Slot:
    """Returns the slot for the present values of an array without dimensions."""
    return _slots.setdefault(_get_key(record), Slot(record))


def _list_slots(target: ArrayBase) -> list[Slot]:
    """Returns the slots of the target's records, and perhaps of some between them."""
    if not target.dtype.names or not target.size:
        return []
    if not target.ndim:
        return list(filter(None, [_slots.get(_get_key(target))]))
    start, end = target.layout.extent()
    return [
        slot
        for slot in (reference() for reference in _slots.valuerefs())
        if slot and start <= slot.record.address < end
        if slot.record.grid is target.grid and slot.record.dtype == target.dtype
    ]


@contextlib.contextmanager
def saving_records(target: ArrayBase) -> Iterator[None]:
    """Saves those records of the target that have views, if the block changes them."""
    saved = [(slot, run_blocking(slot.record._fetch())) for slot in _list_slots(target)]
    yield
    for slot, values in saved:
        if run_blocking(slot.record._fetch()).tobytes() != values.tobytes():
            slot.earlier = values
            _slots.pop(_get_key(slot.record), None)
