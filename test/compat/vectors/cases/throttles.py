# SPDX-License-Identifier: Apache-2.0
"""throttle.json: how many transactions a throttle admits after each series of events."""

from __future__ import annotations

from typing import Any

ABOUT = "How many multi-node transactions with steps a client runs at once: README.md tells the form."

# Each step has an event, how often it happens, the number of holders after that, and the highest number among them.
Step = tuple[str, int, int, int]
ROWS: dict[str, list[Step]] = {
    "starts_with_16_slots": [("start", 16, 16, 15), ("start", 4, 16, 15), ("fail", 1, 16, 16)],
    "doubles_until_the_first_conflict": [
        ("start", 200, 16, 15),
        ("succeed", 16, 32, 47),
        ("succeed", 32, 64, 111),
    ],
    "stops_at_256_slots": [("start", 600, 16, 15), ("succeed", 240, 256, 495), ("succeed", 50, 256, 545)],
    "grows_only_while_others_wait": [("start", 16, 16, 15), ("succeed", 8, 8, 15), ("start", 20, 16, 23)],
    "a_conflict_removes_a_slot_and_retries_first": [
        ("start", 20, 16, 15),
        ("conflict", 2, 14, 13),
        ("fail", 1, 14, 14),
        ("fail", 2, 14, 16),
    ],
    "a_conflict_removes_the_unused_slots": [("start", 5, 5, 4), ("conflict", 1, 4, 3), ("start", 5, 4, 3)],
    "grows_by_a_quarter_after_a_conflict": [
        ("start", 100, 16, 15),
        ("conflict", 1, 15, 14),
        ("succeed", 3, 15, 17),
        ("succeed", 1, 16, 19),
    ],
    "a_small_throttle_grows_by_a_32nd": [
        ("start", 100, 16, 15),
        ("conflict", 20, 1, 0),
        ("succeed", 22, 1, 22),
        ("succeed", 1, 2, 24),
    ],
    "the_16th_conflict_frees_the_slot": [
        ("start", 1, 1, 0),
        ("conflict", 15, 1, 0),
        ("start", 1, 1, 0),
        ("conflict", 1, 1, 1),
    ],
    "an_idle_throttle_starts_again": [
        ("start", 1, 1, 0),
        ("conflict", 1, 1, 0),
        ("succeed", 1, 0, -1),
        ("start", 40, 16, 16),
        ("succeed", 1, 17, 18),
    ],
}


def cases() -> list[dict[str, Any]]:
    keys = "event", "times", "holders", "last"
    return [{"name": name, "steps": [dict(zip(keys, step)) for step in steps]} for name, steps in ROWS.items()]
