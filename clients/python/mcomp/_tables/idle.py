# SPDX-License-Identifier: Apache-2.0
"""Removes the rows of a table that were not changed for some time."""

from __future__ import annotations

import math
import re

import numpy as np

from .._base import wire
from .._base.units import Duration
from .._data.driver import Steps
from .._structures.parts import milliseconds
from ..errors import FailedPrecondition, InvalidArgument
from .changing import REMOVE_IDLE, Change
from .ids import unpack_ids
from .parts import TableParts
from .reading import Walk

UNIT_SECONDS = {"ms": 0.001, "s": 1, "min": 60, "h": 3600, "d": 86400, "w": 604800}
Scan, ChangeMessage = wire.MESSAGES["mcomp.v1.TableScan"], wire.MESSAGES["mcomp.v1.TableChange"]


def _parse_idle_time(given: Duration | str) -> int:
    """Returns the milliseconds of a duration, which may be a text such as "7d"."""
    if given is None:
        raise TypeError('say for how long a row must have been idle, such as "7d"')
    if not isinstance(given, str):
        return milliseconds(given)
    match = re.fullmatch(r"([0-9]{1,20}(?:\.[0-9]{1,20})?) ?([a-z]+)", given)
    if not match or match[2] not in UNIT_SECONDS:
        raise InvalidArgument(f"{given[:40]!r} is not a duration: write a number and one of {', '.join(UNIT_SECONDS)}")
    return milliseconds(float(match[1]) * UNIT_SECONDS[match[2]])


def _exceeds_beyond_chance(idle: int, rows: int, max_share: float) -> bool:
    """Returns true if a random sample of rows has six standard deviations more idle ones than max_share allows."""
    return idle > max_share * rows + 3 * math.sqrt(rows)


def _refuse(table: TableParts, idle: int, rows: str, max_share: float) -> FailedPrecondition:
    return FailedPrecondition(
        f"{idle} of {rows} of the table {table.name} are idle, which is above max_share={max_share:g}, so nothing was "
        "removed. After a restore, an outage or a jump of a clock, rows look idle until they are trained again. "
        "To remove them anyway, pass max_share=1"
    )


def remove_idle(table: TableParts, idle_time: Duration | str, max_share: float) -> Steps[int]:
    """Lists the idle rows, and has the nodes remove those that are still idle then. Returns how many they removed."""
    idle_ms = _parse_idle_time(idle_time)
    if not 0 <= max_share <= 1:
        raise InvalidArgument(f"max_share is {max_share}: use a number from 0 to 1")
    if not table.description.track_idle:
        raise FailedPrecondition(
            f"the table {table.name} does not record when its rows change. Create a table with the same options and "
            "track_idle=True, and copy the rows with new.load(old.export(state=True), state=True)"
        )
    walk = Walk(table, wire.TABLE_SCAN, Scan(idle_ms=idle_ms).SerializeToString())
    lists, counts = [], []
    while walk.slices:
        for result in (yield from walk.advance()):
            lists.append(unpack_ids(table.description.id_type, result.ids))
            counts.append((len(lists[-1]), len(lists[-1]) + result.skipped))
    idle, rows = map(sum, zip(*counts))
    if rows and idle / rows > max_share:
        raise _refuse(table, idle, f"the {rows} rows", max_share)
    # Each result is a random sample from one node. If only that node's clock has jumped, the total does not show it.
    for idle, rows in counts:
        if _exceeds_beyond_chance(idle, rows, max_share):
            raise _refuse(table, idle, f"{rows} rows in one part", max_share)
    fields = ChangeMessage(idle_ms=idle_ms).SerializeToString()
    return (yield from Change(table, REMOVE_IDLE, np.concatenate(lists), fields=fields).run())
