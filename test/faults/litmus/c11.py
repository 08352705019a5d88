# SPDX-License-Identifier: Apache-2.0
"""All results that the memory model of C11 allows for a few short threads.

A thread is a generator function. It yields an operation made by load(), store(), swap() or fence(), gets what was read, and returns what it has found out:

    def reader():
        ready = yield load("ready", ACQUIRE)
        return ready, (yield load("data"))

results() goes through all executions: every value that each load could get, every write it could come from, every order of the writes to each place.
It keeps those that the axioms of RC11 permit (O. Lahav et al., "Repairing sequential consistency in C/C++11", 2017), with the release sequences of
C++20. Processors such as ARM do less than that, and what is right here is right there. One rule of RC11 is left out: that no load reads from a store
behind it. ARM lets loads wait for so long.

Plain accesses are taken for relaxed ones, as src/storage/segment/copy.h explains."""
from __future__ import annotations

import itertools
from collections.abc import Callable, Generator, Iterator
from typing import Any, NamedTuple

RELAXED, ACQUIRE, RELEASE, ACQ_REL, SEQ_CST = range(5)
ACQUIRES, RELEASES = {ACQUIRE, ACQ_REL, SEQ_CST}, {RELEASE, ACQ_REL, SEQ_CST}


class Operation(NamedTuple):
    place: str | None           # None for a fence
    order: int
    reads: bool = False
    value: int | None = None    # the value that a store writes
    change: Callable[[int], int | None] | None = None  # for a swap: maps the old value to the new one, or to None for no write
    failed: int = RELAXED


class Event(NamedTuple):
    thread: int                 # -1 for the initial value of a location
    place: str | None
    order: int
    got: int | None             # None if the event does not read
    put: int | None             # None if the event does not write


Thread = Callable[[], Generator[Operation, Any, Any]]


def load(place: str, order: int = RELAXED) -> Operation:
    return Operation(place, order, reads=True)


def store(place: str, value: int, order: int = RELAXED) -> Operation:
    return Operation(place, order, value=value)


def swap(place: str, change: Callable[[int], int | None], order: int = SEQ_CST, failed: int = RELAXED) -> Operation:
    """An atomic read-modify-write, whose result is the old value. If `change` returns None it is a load with the order `failed`, as of a compare-and-swap."""
    return Operation(place, order, reads=True, change=change, failed=failed)


def add(place: str, amount: int, order: int = SEQ_CST) -> Operation:
    return swap(place, lambda old: old + amount, order)


def fence(order: int) -> Operation:
    return Operation(None, order)


def traces(number: int, thread: Thread, values: dict[str, set[int]]) -> Iterator[tuple[list[Event], Any]]:
    """Enumerate the thread's executions for every combination of values that it may read."""
    begun: list[list[int]] = [[]]
    while begun:
        given = begun.pop()
        run, events, got, left = thread(), [], None, iter(given)
        try:
            while True:
                operation = run.send(got)
                got = next(left, None) if operation.reads else None
                if operation.reads and got is None:
                    begun += [[*given, value] for value in values[operation.place or ""]]
                    break
                put, order = operation.value, operation.order
                if operation.change and got is not None:
                    put = operation.change(got)
                    order = operation.failed if put is None else order
                events.append(Event(number, operation.place, order, got, put))
        except StopIteration as end:
            yield events, end.value


def possible_values(threads: list[Thread], first: dict[str, int], most: int) -> dict[str, set[int]]:
    """Return the values, up to `most`, that can be written to each location."""
    values = {place: {value} for place, value in first.items()}
    while True:
        new = {place: set(known) for place, known in values.items()}
        for thread in threads:
            for events, _ in traces(0, thread, values):
                for event in events:
                    if event.place and event.put is not None and 0 <= event.put <= most:
                        new[event.place].add(event.put)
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
    return [sum_of(masks) for masks in zip(*relations)]


def sum_of(masks: tuple[int, ...]) -> int:
    found = 0
    for mask in masks:
        found |= mask
    return found


def join(first: Relation, second: Relation) -> Relation:
    return [sum_of(tuple(second[middle] for middle in bits(mask))) for mask in first]


def closure(relation: Relation) -> Relation:
    found = list(relation)
    for middle in range(len(found)):
        for event, mask in enumerate(found):
            if mask >> middle & 1:
                found[event] |= found[middle]
    return found


def has_circle(relation: Relation) -> bool:
    return any(mask >> event & 1 for event, mask in enumerate(closure(relation)))


def only(relation: Relation, begin: int, end: int) -> Relation:
    """Restrict the relation to edges from one set of events to another."""
    return [mask & end if begin >> event & 1 else 0 for event, mask in enumerate(relation)]


def synchronizes(events: list[Event], before: Relation, reads_from: list[int | None]) -> Relation:
    """Release operations and fences → acquire operations and fences that see what they published."""
    found = [0] * len(events)
    for reader, source in enumerate(reads_from):
        if source is None:
            continue
        takers = 1 << reader if events[reader].order in ACQUIRES else 0
        takers |= sum(1 << at for at in bits(before[reader]) if events[at].place is None and events[at].order in ACQUIRES)
        writer: int | None = source
        while writer is not None and takers:  # a release sequence continues through read-modify-writes
            for giver, event in enumerate(events):
                if event.order in RELEASES and (giver == writer or (event.place is None and before[giver] >> writer & 1)):
                    found[giver] |= takers
            writer = reads_from[writer]
    return found


def is_allowed(events: list[Event], before: Relation, reads_from: list[int | None], written: Relation) -> bool:
    """`before` is the program order; `written` is the modification order of each location."""
    size = len(events)
    everything, identity = (1 << size) - 1, [1 << at for at in range(size)]
    from_write, overtaken = [0] * size, [0] * size
    for reader, source in enumerate(reads_from):
        if source is not None:
            from_write[source] |= 1 << reader
            overtaken[reader] = written[source] & ~(1 << reader)
    happens = closure(union(before, synchronizes(events, before, reads_from)))
    sees = closure(union(from_write, written, overtaken))
    if any(mask >> at & 1 for at, mask in enumerate(union(happens, join(happens, sees)))):
        return False
    for at, event in enumerate(events):  # no write comes between the two halves of a read-modify-write
        if event.put is not None and event.got is not None and any(written[between] >> at & 1 for between in bits(overtaken[at])):
            return False
    strong = sum(1 << at for at, event in enumerate(events) if event.order == SEQ_CST)
    if not strong:
        return True
    fences = sum(1 << at for at in bits(strong) if events[at].place is None)
    same = [sum(1 << other for other in range(size) if events[other].place == events[at].place is not None) for at in range(size)]
    elsewhere = [mask & ~same[at] for at, mask in enumerate(before)]
    chain = union(before, join(join(elsewhere, happens), elsewhere), [mask & same[at] for at, mask in enumerate(happens)], written, overtaken)
    begin = union(only(identity, strong, everything), only(union(identity, happens), fences, everything))
    end = union(only(identity, everything, strong), only(union(identity, happens), everything, fences))
    between_fences = only(union(happens, join(join(happens, sees), happens)), fences, fences)
    return not has_circle(union(join(join(begin, chain), end), between_fences))


def orders(events: list[Event], before: Relation) -> Iterator[Relation]:
    """Enumerate the modification orders that are consistent with program order."""
    places: dict[str, list[int]] = {}
    for at, event in enumerate(events):
        if event.place is not None and event.put is not None:
            places.setdefault(event.place, []).append(at)
    choices = [[one for one in itertools.permutations(writes) if all(not before[later] >> earlier & 1 for earlier, later in itertools.combinations(one, 2))]
               for writes in places.values()]
    for chosen in itertools.product(*choices):
        written = [0] * len(events)
        for one in chosen:
            for earlier, later in itertools.combinations(one, 2):
                written[earlier] |= 1 << later
        yield written


def results(threads: list[Thread], first: dict[str, int], most: int = 99) -> set[tuple[Any, ...]]:
    """Return all possible outcomes of the threads. `first` holds the initial values; `most` is the largest value written."""
    values = possible_values(threads, first, most)
    found: set[tuple[Any, ...]] = set()
    initial = [Event(-1, place, RELAXED, None, value) for place, value in first.items()]
    for runs in itertools.product(*[list(traces(number, thread, values)) for number, thread in enumerate(threads)]):
        result = tuple(value for _, value in runs)
        events = initial + [event for run, _ in runs for event in run]
        sources: list[list[Any]] = [
            [at for at, event in enumerate(events) if event.put == reader.got and event.place == reader.place and event is not reader]
            if reader.got is not None else [None] for reader in events]
        if result in found or not all(sources):
            continue
        before = [sum(1 << later for later in range(at + 1, len(events)) if event.thread in (-1, events[later].thread) and events[later].thread >= 0)
                  for at, event in enumerate(events)]
        if any(is_allowed(events, before, list(reads_from), written) for written in orders(events, before) for reads_from in itertools.product(*sources)):
            found.add(result)
    return found
