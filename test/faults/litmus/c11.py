# SPDX-License-Identifier: Apache-2.0
"""Enumerates all outcomes that the C11 memory model allows for a few short threads.

A thread is a generator function. It yields an operation made by load(), store(), swap() or fence(), receives the value
read, and returns its observations:

    def reader():
        ready = yield load("ready", ACQUIRE)
        return ready, (yield load("data"))

results() enumerates all executions: every value that each load could get, every write it could come from, every order
of the writes to each location. It keeps those that the axioms of RC11 permit (O. Lahav et al., "Repairing sequential
consistency in C/C++11", 2017), with the release sequences of C++20. Processors such as ARM allow fewer behaviours, so
code that is correct in this model is correct on them. One rule of RC11 is left out:
that no load reads from a later store (load buffering), because ARM allows this.

Plain accesses are treated as relaxed ones, as src/storage/segment/copy.h explains."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Generator, Iterator
from typing import Any, NamedTuple

RELAXED, ACQUIRE, RELEASE, ACQ_REL, SEQ_CST = range(5)
ACQUIRES, RELEASES = {ACQUIRE, ACQ_REL, SEQ_CST}, {RELEASE, ACQ_REL, SEQ_CST}


class Operation(NamedTuple):
    location: str | None  # None for a fence
    order: int
    reads: bool = False
    value: int | None = None  # the value that a store writes
    # for a swap: maps the old value to the new one, or to None for no write
    change: Callable[[int], int | None] | None = None
    failed: int = RELAXED


class Event(NamedTuple):
    thread: int  # -1 for the initial value of a location
    location: str | None
    order: int
    got: int | None  # None if the event does not read
    put: int | None  # None if the event does not write


Thread = Callable[[], Generator[Operation, Any, Any]]


def load(location: str, order: int = RELAXED) -> Operation:
    return Operation(location, order, reads=True)


def store(location: str, value: int, order: int = RELAXED) -> Operation:
    return Operation(location, order, value=value)


def swap(location: str, change: Callable[[int], int | None], order: int = SEQ_CST, failed: int = RELAXED) -> Operation:
    """An atomic read-modify-write that returns the old value. If `change` returns None, it is a load with the order
    `failed`, like a failed compare-and-swap."""
    return Operation(location, order, reads=True, change=change, failed=failed)


def add(location: str, amount: int, order: int = SEQ_CST) -> Operation:
    return swap(location, lambda old: old + amount, order)


def fence(order: int) -> Operation:
    return Operation(None, order)


def traces(number: int, thread: Thread, values: dict[str, set[int]]) -> Iterator[tuple[list[Event], Any]]:
    """Enumerate the thread's executions for every combination of values that it may read."""
    prefixes: list[list[int]] = [[]]
    while prefixes:
        prefix = prefixes.pop()
        run, events, got, left = thread(), [], None, iter(prefix)
        try:
            while True:
                operation = run.send(got)
                got = next(left, None) if operation.reads else None
                if operation.reads and got is None:
                    prefixes += [[*prefix, value] for value in values[operation.location or ""]]
                    break
                put, order = operation.value, operation.order
                if operation.change and got is not None:
                    put = operation.change(got)
                    order = operation.failed if put is None else order
                events.append(Event(number, operation.location, order, got, put))
        except StopIteration as end:
            yield events, end.value


def possible_values(threads: list[Thread], first: dict[str, int], limit: int) -> dict[str, set[int]]:
    """Return the values, up to `limit`, that can be written to each location."""
    values = {location: {value} for location, value in first.items()}
    while True:
        new = {location: set(known) for location, known in values.items()}
        for thread in threads:
            for events, _ in traces(0, thread, values):
                for event in events:
                    if event.location and event.put is not None and 0 <= event.put <= limit:
                        new[event.location].add(event.put)
        if new == values:
            return values
        values = new


# A relation is a list that holds, for each event, a bit mask of its successors.
Relation = list[int]


def bits(mask: int) -> Iterator[int]:
    while mask:
        yield (mask & -mask).bit_length() - 1
        mask &= mask - 1


def union(*relations: Relation) -> Relation:
    return [bitwise_or(masks) for masks in zip(*relations)]


def bitwise_or(masks: tuple[int, ...]) -> int:
    found = 0
    for mask in masks:
        found |= mask
    return found


def join(first: Relation, second: Relation) -> Relation:
    return [bitwise_or(tuple(second[middle] for middle in bits(mask))) for mask in first]


def closure(relation: Relation) -> Relation:
    found = list(relation)
    for middle in range(len(found)):
        for event, mask in enumerate(found):
            if mask >> middle & 1:
                found[event] |= found[middle]
    return found


def has_cycle(relation: Relation) -> bool:
    return any(mask >> event & 1 for event, mask in enumerate(closure(relation)))


def only(relation: Relation, begin: int, end: int) -> Relation:
    """Restrict the relation to edges from one set of events to another."""
    return [mask & end if begin >> event & 1 else 0 for event, mask in enumerate(relation)]


def synchronizes(events: list[Event], before: Relation, reads_from: list[int | None]) -> Relation:
    """Return the synchronizes-with relation, from release operations and fences to the acquire operations and fences
    that observe them."""
    found = [0] * len(events)
    for reader, source in enumerate(reads_from):
        if source is None:
            continue
        acquirers = 1 << reader if events[reader].order in ACQUIRES else 0
        acquirers |= sum(
            1 << at for at in bits(before[reader]) if events[at].location is None and events[at].order in ACQUIRES
        )
        writer: int | None = source
        while writer is not None and acquirers:  # a release sequence continues through read-modify-writes
            for releaser, event in enumerate(events):
                if event.order in RELEASES and (
                    releaser == writer or (event.location is None and before[releaser] >> writer & 1)
                ):
                    found[releaser] |= acquirers
            writer = reads_from[writer]
    return found


def is_allowed(events: list[Event], before: Relation, reads_from: list[int | None], written: Relation) -> bool:
    """Return whether the axioms permit this execution. `before` is the program order; `written` is the modification
    order of each location."""
    size = len(events)
    everything, identity = (1 << size) - 1, [1 << at for at in range(size)]
    from_write, reads_before = [0] * size, [0] * size
    for reader, source in enumerate(reads_from):
        if source is not None:
            from_write[source] |= 1 << reader
            reads_before[reader] = written[source] & ~(1 << reader)
    happens = closure(union(before, synchronizes(events, before, reads_from)))
    sees = closure(union(from_write, written, reads_before))
    if any(mask >> at & 1 for at, mask in enumerate(union(happens, join(happens, sees)))):
        return False
    for at, event in enumerate(events):  # no write comes between the two halves of a read-modify-write
        if (
            event.put is not None
            and event.got is not None
            and any(written[between] >> at & 1 for between in bits(reads_before[at]))
        ):
            return False
    strong = sum(1 << at for at, event in enumerate(events) if event.order == SEQ_CST)
    if not strong:
        return True
    fences = sum(1 << at for at in bits(strong) if events[at].location is None)
    same = [
        sum(1 << other for other in range(size) if events[other].location == events[at].location is not None)
        for at in range(size)
    ]
    elsewhere = [mask & ~same[at] for at, mask in enumerate(before)]
    chain = union(
        before,
        join(join(elsewhere, happens), elsewhere),
        [mask & same[at] for at, mask in enumerate(happens)],
        written,
        reads_before,
    )
    begin = union(only(identity, strong, everything), only(union(identity, happens), fences, everything))
    end = union(only(identity, everything, strong), only(union(identity, happens), everything, fences))
    between_fences = only(union(happens, join(join(happens, sees), happens)), fences, fences)
    return not has_cycle(union(join(join(begin, chain), end), between_fences))


def orders(events: list[Event], before: Relation) -> Iterator[Relation]:
    """Enumerate the modification orders that are consistent with program order."""
    locations: dict[str, list[int]] = {}
    for at, event in enumerate(events):
        if event.location is not None and event.put is not None:
            locations.setdefault(event.location, []).append(at)
    choices = [
        [
            one
            for one in itertools.permutations(writes)
            if all(not before[later] >> earlier & 1 for earlier, later in itertools.combinations(one, 2))
        ]
        for writes in locations.values()
    ]
    for chosen in itertools.product(*choices):
        written = [0] * len(events)
        for one in chosen:
            for earlier, later in itertools.combinations(one, 2):
                written[earlier] |= 1 << later
        yield written


def results(threads: list[Thread], first: dict[str, int], limit: int = 99) -> set[tuple[Any, ...]]:
    """Return all possible outcomes of the threads. `first` holds the initial values; `limit` is the largest value
    written."""
    values = possible_values(threads, first, limit)
    found: set[tuple[Any, ...]] = set()
    initial = [Event(-1, location, RELAXED, None, value) for location, value in first.items()]
    for runs in itertools.product(*[list(traces(number, thread, values)) for number, thread in enumerate(threads)]):
        result = tuple(value for _, value in runs)
        events = initial + [event for run, _ in runs for event in run]
        sources: list[list[Any]] = [
            [
                at
                for at, event in enumerate(events)
                if event.put == reader.got and event.location == reader.location and event is not reader
            ]
            if reader.got is not None
            else [None]
            for reader in events
        ]
        if result in found or not all(sources):
            continue
        before = [
            sum(
                1 << later
                for later in range(at + 1, len(events))
                if event.thread in (-1, events[later].thread) and events[later].thread >= 0
            )
            for at, event in enumerate(events)
        ]
        if any(
            is_allowed(events, before, list(reads_from), written)
            for written in orders(events, before)
            for reads_from in itertools.product(*sources)
        ):
            found.add(result)
    return found
