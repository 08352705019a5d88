# SPDX-License-Identifier: Apache-2.0
"""The expected contents of a grid, now and in the past.

All data has one form, {region name: {key: value}}. The keys of a queue are the serial numbers of its values, those of a
log are entry numbers, those of a table are ids, and those of a plain region are page numbers. An empty structure equals a
missing one.
"""

from __future__ import annotations

import enum
import itertools
import math
import re
import time
from collections.abc import Collection, Iterator
from typing import Any, NamedTuple

from lib.python_client import mcomp
from mcomp._base import wire

MIB, PAGE = 1 << 20, 4096
CACHE = "dict/cache"  # may evict any entry
TABLE, TABLE_WIDTH = "dict/weights", 64
PUBLISHED = "dict/live"  # a copy of that table, which the model omits
TABLE_OPTIONS = {"width": TABLE_WIDTH, "optimizer": mcomp.SGD(1), "scale": 0, "seed": 0}
ARRAYS = ("array", "array é")
REGIONS = ("r", "r:2", "mein Feld", *ARRAYS)  # the plain regions that belong to the model
EXPIRING = "expiring:"  # the prefix of keys that the model omits, since they are about to expire
LOG_RETAINED_BYTES = 60000  # beyond this, even the smallest log may discard entries
# In a snapshot, or in a full grid. A long name is listed in its stored spelling until its structure has a header.
HALF_CREATED = (
    "was still being created|the dictionary is incomplete|there is no table|is the stored spelling of another"
)
HISTORY_LENGTH = 1500

Entries = dict[Any, Any]
State = dict[str, Entries]


class Atomicity(enum.Enum):
    """What a reader may see during a change."""

    ALL = "the old state or the new one"
    BY_KEY = "the old or new value of each key"
    NONE = "anything"


class Version(NamedTuple):
    """The result of a change. Its times are those of the wall clock, like the times of snapshots."""

    start: float
    end: float
    state: State
    atomicity: Atomicity


def expect(actual: object, expected: object, what: str) -> None:
    if actual != expected:
        raise AssertionError(f"{what}: got {actual!r:.400}, but expected {expected!r:.200}")


def kind_of(name: str) -> str:
    return name.partition("/")[0] if "/" in name else "region"


def strip_kind(name: str) -> str:
    return name.split("/", 1)[-1]


def serial_of(value: str) -> int:
    return int(value.partition(":")[0])


def count_bytes(entries: Entries) -> int:
    return sum(40 + (len(value) if isinstance(value, (str, bytes)) else 8) for value in entries.values())


def split_pages(data: bytes, first: int = 0) -> Entries:
    """Returns the pages that are not all zeros, by number."""
    pages = enumerate((data[at : at + PAGE] for at in range(0, len(data), PAGE)), first)
    return {number: page for number, page in pages if page != bytes(PAGE)}


def apply_updates(state: State, updates: State) -> State:
    """Returns a new state. The value None removes a key."""
    merged = {name: state.get(name, {}) | changes for name, changes in updates.items()}
    return state | {name: {k: v for k, v in entries.items() if v is not None} for name, entries in merged.items()}


def find_difference(actual: State, *states: State, names: Collection[str] | None = None) -> str | None:
    """Describes a key whose actual value is in none of the states, if there is one."""
    for name in sorted(set(actual).union(*states) if names is None else names):
        entries, choices = actual.get(name, {}), [state.get(name, {}) for state in states]
        if entries in choices:
            continue
        keys = set(entries) if name == CACHE else set(entries).union(*choices)
        if kind_of(name) == "log" and entries and max(map(count_bytes, choices)) > LOG_RETAINED_BYTES:
            keys -= set(range(min(entries)))
        if wrong := [key for key in keys if all(entries.get(key) != choice.get(key) for choice in choices)]:
            example = f"{wrong[0]!r:.30} is {entries.get(wrong[0])!r:.40}, not {choices[-1].get(wrong[0])!r:.40}"
            return f"{name}: {len(wrong)} of {len(keys)} keys differ: {example}; others: {wrong[1:9]!r:.200}"
    return None


def expect_state(actual: State, *states: State, what: str, names: Collection[str] | None = None) -> None:
    if text := find_difference(actual, *states, names=names):
        raise AssertionError(f"{what}: {text}")


def list_jobs(client: mcomp.Grid, name: str) -> Iterator[str]:
    """Uses the library's internals, because it has no public call that lists jobs."""
    queue, cursor = client.jobs(name)._steps, 0
    while True:
        page = client._steps(queue.query(wire.JOB_SCAN, {"from": cursor}), None)
        yield from (mcomp.Job(client, queue, job).data for job in page.jobs)
        if not (cursor := page.next):
            return


def read_entries(client: mcomp.Grid, name: str) -> Entries:
    kind, short = kind_of(name), strip_kind(name)
    if name in (TABLE, PUBLISHED):
        batches = client.table(short).export()
        pairs = [(one, row.tobytes()) for ids, rows in batches for one, row in zip(ids.tolist(), rows)]
    elif kind == "dict":
        items = (client.cache if name == CACHE else client.dict)(short).items()
        pairs = [(key, value) for key, value in items if not key.startswith(EXPIRING)]
    elif kind == "jobs":
        pairs = [(serial_of(value), value) for value in list_jobs(client, short)]
        expect(sum(client.jobs(short).counts()), len(pairs), f"the count of {name}")
    elif kind == "log":
        pairs = [(entry.number, entry.data) for entry in client.log(short).read(wait=0)]
    else:
        data = client.region(name).read()
        pairs = [("pages", len(data) // PAGE), *split_pages(data).items()]
    expect(len(pairs), len(dict(pairs)), f"the number of entries in {name}, with duplicates")
    return dict(pairs)


def read_state(client: mcomp.Grid, names: Collection[str] | None = None) -> State:
    """Reads all data, or these regions. Lists the regions first, since reading a missing structure creates it."""
    listed = [region.name for region in client.regions() if names is None or region.name in names]
    listed = [name for name in listed if name != PUBLISHED]
    state = {}
    for name in (name for name in listed if name in REGIONS or kind_of(name) in ("dict", "jobs", "log")):
        try:
            state[name] = read_entries(client, name)
        except (mcomp.NotFound, mcomp.ResourceExhausted, mcomp.InvalidArgument) as error:
            if not re.search(HALF_CREATED, str(error)):
                raise
        except mcomp.FailedPrecondition as error:  # a recovery or a restore can leave a table under another name
            if not (re.search("/(unnamed|restoring|replaced)-", name) and "table" in str(error)):
                raise
    return state


class Model:
    def __init__(self, history_length: int = HISTORY_LENGTH) -> None:
        self.history, self.history_length = [Version(0, 0, {}, Atomicity.ALL)], history_length
        self.serials = itertools.count(1)

    @property
    def state(self) -> State:
        return self.history[-1].state

    def __getitem__(self, name: str) -> Entries:
        return self.state.get(name, {})

    def create_value(self, length: int) -> str:
        """Returns a unique text of about this length, which starts with its serial number."""
        unit = f"{next(self.serials)}:"
        return unit * max(1, length // len(unit))

    def record(self, start: float, state: State, atomicity: Atomicity) -> None:
        self.history.append(Version(start, time.time(), state, atomicity))
        del self.history[: -self.history_length]

    def update(self, updates: State, start: float = 0) -> None:
        """Records the result of several calls."""
        self.record(start, apply_updates(self.state, updates), Atomicity.NONE)

    def list_versions(self, start: float, end: float) -> list[tuple[Version, Version]]:
        """Returns each version that was current at some time in this period, with its successor."""
        successors = [*self.history[1:], Version(math.inf, math.inf, self.state, Atomicity.ALL)]
        return [(old, new) for old, new in zip(self.history, successors) if old.start <= end and new.end >= start]

    def is_known(self, start: float, end: float) -> bool:
        """Returns True if the history limits what the grid contained at each instant of this period."""
        versions = self.list_versions(start, end)
        is_covered = bool(versions) and self.history[0].start <= start
        return is_covered and all(new.atomicity is not Atomicity.NONE or new.start > end for _, new in versions)

    def expect_past_state(self, actual: State, start: float, end: float, what: str) -> None:
        """Checks that the grid had this state at one instant of a known period."""
        differences = []
        for old, new in reversed(self.list_versions(start, end)):
            states = [old.state] if new.start > end or new.atomicity is Atomicity.ALL else [new.state, old.state]
            differences.append(find_difference(actual, *states))
            if not differences[-1]:
                return
        raise AssertionError(f"{what} equals none of the {len(differences)} states of its time: {differences[0]}")
