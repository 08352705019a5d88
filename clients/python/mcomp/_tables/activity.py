# SPDX-License-Identifier: Apache-2.0
"""Counts this process's changes to each table, over all its handles."""

from __future__ import annotations

import time
from typing import Any


class Activity:
    """What this process has done to one table. The object also identifies the table."""

    changes = 0  # calls that have changed rows, or may have
    stepped_ns = 0  # when the last step of the optimizer began, since the epoch. It increases with each step
    stepped_table_id = 0  # the id of the table that was stepped last. A restore by name creates a table with another

    def record_change(self, is_step: bool) -> None:
        """Counts a call that is about to change rows."""
        self.changes += 1
        if is_step:
            self.stepped_ns = max(time.time_ns(), self.stepped_ns + 1)


_activities: dict[tuple[Any, ...], Activity] = {}


def get_activity(config: Any, region: str) -> Activity:
    """Returns the activity of the table in this region of a grid."""
    key = config.grid, config._listed[0].address, region
    return _activities.get(key) or _activities.setdefault(key, Activity())


def record_restore() -> None:
    """Counts the restore of a snapshot as a change of every table, so that prefetched rows are read again."""
    for activity in _activities.copy().values():
        activity.record_change(is_step=False)
