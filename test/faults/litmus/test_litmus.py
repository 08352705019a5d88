#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks the memory ordering in src/storage/segment and src/client/direct against every execution that C11 allows
(c11.py).

Each test models a few lines of the C code as threads. It then weakens one ordering or fence at a time and must find a
wrong result, which shows that it would detect such a bug in the code."""

from __future__ import annotations

import unittest
from collections.abc import Callable
from typing import Any

from c11 import ACQ_REL, ACQUIRE, RELAXED, RELEASE, SEQ_CST, Thread, add, fence, load, results, store, swap


class Litmus(unittest.TestCase):
    def check(
        self,
        threads: Callable[[Callable[[str, int], int]], list[Thread]],
        first: dict[str, int],
        is_wrong: Callable[..., Any],
        weak: list[str],
        limit: int = 99,
    ) -> None:
        """`threads` builds the threads, given a function that names each ordering. `weak` lists the orderings that the
        code needs."""
        known: set[str] = set()

        def orders(weakened: str | None) -> Callable[[str, int], int]:
            def order_of(name: str, order: int) -> int:
                known.add(name)
                return RELAXED if name == weakened else order

            return order_of

        self.assertEqual([found for found in results(threads(orders(None)), first, limit) if is_wrong(*found)], [])
        for name in weak:
            with self.subTest(without=name):
                self.assertTrue(any(is_wrong(*found) for found in results(threads(orders(name)), first, limit)))
                self.assertIn(name, known)

    def test_sequence_lock(self) -> None:
        """A write (ranges.h, redo.h) races with read_short() and reader_read()."""

        def threads(order: Callable[[str, int], int]) -> list[Thread]:
            def writer() -> Any:
                yield store("sequence", 1)  # sequence_begin()
                yield fence(order("copy_fence_before_stores", RELEASE))
                yield store("a", 1)
                yield store("b", 1)
                yield store("sequence", 4, order("sequence_end", RELEASE))

            def reader() -> Any:
                before = yield load("sequence", order("first look", ACQUIRE))
                if before % 2:
                    return None
                a, b = (yield load("a")), (yield load("b"))
                yield fence(order("copy_fence_after_loads", ACQUIRE))
                return (a, b, before) if (yield load("sequence")) == before else None

            return [writer, reader]

        self.check(
            threads,
            {"sequence": 0, "a": 0, "b": 0},
            lambda _, read: read not in (None, (0, 0, 0), (1, 1, 4)),
            ["copy_fence_before_stores", "sequence_end", "first look", "copy_fence_after_loads"],
        )

    def test_two_stripes(self) -> None:
        """A write to two stripes races with read_optimistic(), which checks both sequences before and after the
        copy."""

        def threads(order: Callable[[str, int], int]) -> list[Thread]:
            def writer() -> Any:
                for location in "first", "last":
                    yield store(location, 1)
                yield fence(order("copy_fence_before_stores", RELEASE))
                yield store("a", 1)
                yield store("b", 1)
                for location in "first", "last":
                    yield store(location, 4, RELEASE)

            def reader() -> Any:
                before = (yield load("first", ACQUIRE)), (yield load("last", order("look at the last", ACQUIRE)))
                if any(sequence % 2 for sequence in before):
                    return None
                found = (yield load("a")), (yield load("b"))
                yield fence(order("copy_fence_after_loads", ACQUIRE))
                return found if ((yield load("first")), (yield load("last"))) == before else None

            return [writer, reader]

        self.check(
            threads,
            {"first": 0, "last": 0, "a": 0, "b": 0},
            lambda _, read: read not in (None, (0, 0), (1, 1)),
            ["copy_fence_before_stores", "copy_fence_after_loads"],
        )

    def test_many_ranges(self) -> None:
        """A write to two stripes races with gather(), which copies the ranges one by one and retries until no sequence
        has changed."""

        def threads(order: Callable[[str, int], int]) -> list[Thread]:
            def writer() -> Any:
                for location in "first", "last":
                    yield store(location, 1)
                yield fence(order("copy_fence_before_stores", RELEASE))
                yield store("a", 1)
                yield store("b", 1)
                for location in "first", "last":
                    yield store(location, 4, order("sequence_end", RELEASE))

            def reader() -> Any:
                seen: dict[str, int] = {}
                found: dict[str, int] = {}
                for _ in range(3):
                    same = True
                    yield fence(order("copy_fence_after_loads", ACQUIRE))
                    for location, data in ("last", "b"), ("first", "a"):
                        sequence = yield load(location, order("reader_refresh_range", ACQUIRE))
                        if sequence == seen.get(location):
                            continue
                        if sequence % 2:
                            return None
                        same, seen[location], found[data] = False, sequence, (yield load(data))
                    if same:
                        return found["a"], found["b"]
                return None

            return [writer, reader]

        self.check(
            threads,
            {"first": 0, "last": 0, "a": 0, "b": 0},
            lambda _, read: read not in (None, (0, 0), (1, 1)),
            ["copy_fence_before_stores", "copy_fence_after_loads", "sequence_end", "reader_refresh_range"],
        )

    def test_reader_of_another_process(self) -> None:
        """layout_stop_reading(), followed by a restore that writes without sequences, races with reader_read()."""

        def threads(order: Callable[[str, int], int]) -> list[Thread]:
            def server() -> Any:
                yield add("allowed", 1, order("stop reading", SEQ_CST))
                yield fence(order("fence of layout_stop_reading", SEQ_CST))
                yield store("bytes", 1)

            def reader() -> Any:
                found = yield load("bytes")
                yield fence(order("copy_fence_after_loads", ACQUIRE))
                return found if (yield load("allowed")) == 1 else None

            return [server, reader]

        self.check(
            threads,
            {"allowed": 1, "bytes": 0},
            lambda _, read: read == 1,
            ["fence of layout_stop_reading", "copy_fence_after_loads"],
            limit=2,
        )

    def test_durable_stripe(self) -> None:
        """A write at position 8, which is never synced, races with reader_read() and reader_stripe_is_durable()."""

        def threads(order: Callable[[str, int], int]) -> list[Thread]:
            def writer() -> Any:
                yield store("sequence", 1)
                yield fence(order("copy_fence_before_stores", RELEASE))
                yield store("bytes", 1)
                yield store("recorded", 8)
                yield store("sequence", 4, order("sequence_end", RELEASE))

            def reader() -> Any:
                before = yield load("sequence", order("first load", ACQUIRE))
                if before % 2 or (yield load("recorded")) >= (yield load("durable_limit")):
                    return None
                found = yield load("bytes")
                yield fence(order("copy_fence_after_loads", ACQUIRE))
                return found if (yield load("sequence")) == before else None

            return [writer, reader]

        self.check(
            threads,
            {"sequence": 0, "bytes": 0, "recorded": 0, "durable_limit": 1},
            lambda _, read: read == 1,
            ["copy_fence_before_stores", "sequence_end", "first load", "copy_fence_after_loads"],
        )

    def test_captured_page(self) -> None:
        """preserve_page() races with capture_page(). The image must hold the page's value at the cut, 0."""

        def threads(order: Callable[[str, int], int]) -> list[Thread]:
            def writer() -> Any:
                if (yield load("epoch", ACQUIRE)) != 1:
                    old = yield load("page")
                    yield store("slot", 10 + old)
                    yield store("slot_of", 1, order("slot_of", RELEASE))
                    yield swap(
                        "epoch",
                        lambda epoch: 1 if epoch == 0 else None,
                        order("writer's swap", ACQ_REL),
                        order("writer's failed swap", ACQUIRE),
                    )
                yield fence(RELEASE)
                yield store("page", 1)

            def capture() -> Any:
                if (yield load("epoch", order("look at the epoch", ACQUIRE))) == 0:
                    found = yield load("page")
                    if (
                        yield swap(
                            "epoch", lambda epoch: 1 if epoch == 0 else None, order("capture's swap", ACQ_REL), ACQUIRE
                        )
                    ) == 0:
                        return found
                return (yield load("slot")) - 10 if (yield load("slot_of", ACQUIRE)) else "none"

            return [writer, capture]

        self.check(
            threads,
            {"epoch": 0, "page": 0, "slot": 0, "slot_of": 0},
            lambda _, image: image != 0,
            ["writer's swap", "writer's failed swap", "capture's swap", "look at the epoch"],
            limit=11,
        )

    def test_slot_that_is_used_again(self) -> None:
        """The capture of round 1 reads a slot as the round ends, and a writer of round 2 reuses the slot.
        is_live_after_reading() must detect this."""

        def threads(order: Callable[[str, int], int]) -> list[Thread]:
            def agent() -> Any:
                yield store("cap_word", 2, SEQ_CST)  # preserve_cut()

            def writer() -> Any:
                if (yield load("cap_word", ACQUIRE)) == 2:
                    yield add("slot_next", 1)
                    yield fence(order("fence before the slot", RELEASE))
                    yield store("slot", 2)

            def capture() -> Any:
                found = yield load("slot")
                yield fence(order("copy_fence_after_loads", ACQUIRE))
                return found if (yield load("cap_word", ACQUIRE)) == 1 else None

            return [agent, writer, capture]

        self.check(
            threads,
            {"cap_word": 1, "slot_next": 0, "slot": 1},
            lambda _, __, image: image == 2,
            ["fence before the slot", "copy_fence_after_loads"],
            limit=2,
        )

    def test_gate(self) -> None:
        """gate_enter_unless() races with gate_close() and gate_is_drained(). A writer backs out or is waited for.
        membarrier acts as a fence in both."""

        def threads(order: Callable[[str, int], int]) -> list[Thread]:
            def writer() -> Any:
                yield store("count", 1, RELEASE)
                yield fence(order("membarrier in the writer", SEQ_CST))
                if (yield load("closed", SEQ_CST)):
                    return "turned back"
                yield store("bytes", 1)
                yield store("count", 2, order("leave", RELEASE))

            def agent() -> Any:
                yield swap("closed", lambda closed: closed | 1)
                yield fence(SEQ_CST)
                return (
                    (yield load("bytes"))
                    if (yield load("count", order("look at the count", SEQ_CST))) % 2 == 0
                    else None
                )

            return [writer, agent]

        self.check(
            threads,
            {"closed": 0, "count": 0, "bytes": 0},
            lambda entered, seen: entered is None and seen == 0,
            ["membarrier in the writer", "leave", "look at the count"],
            limit=2,
        )

    def test_gate_without_membarrier(self) -> None:
        def threads(order: Callable[[str, int], int]) -> list[Thread]:
            def writer() -> Any:
                yield store("count", 1, order("enter", SEQ_CST))
                return (yield load("closed", order("look at the gate", SEQ_CST)))

            def agent() -> Any:
                yield swap("closed", lambda closed: closed | 1, order("close", SEQ_CST))
                return (yield load("count", order("look at the count", SEQ_CST)))

            return [writer, agent]

        self.check(
            threads,
            {"closed": 0, "count": 0},
            lambda closed, inside: not closed and not inside,
            ["enter", "look at the gate", "close", "look at the count"],
        )

    def test_ring(self) -> None:
        """put_begin() and put_end() write a record at an offset that segment_changes_drop() is clearing."""

        def threads(order: Callable[[str, int], int]) -> list[Thread]:
            def receiver() -> Any:
                yield store("data", 0)  # memset()
                yield store("length", 0)
                yield store("begin", 1, order("begin", SEQ_CST))
                if (yield load("length", order("look at the length", ACQUIRE))):
                    return (yield load("data"))
                return None

            def operation() -> Any:
                # has_room(), and the assertion in put_begin()
                if (yield load("begin", order("look at begin", SEQ_CST))):
                    yield store("data", 2)
                    yield store("length", 1, order("put_end", RELEASE))

            return [receiver, operation]

        self.check(
            threads,
            {"begin": 0, "length": 1, "data": 1},
            lambda read, _: read not in (None, 2),
            ["begin", "look at the length", "look at begin", "put_end"],
            limit=2,
        )

    def test_waiting_for_room(self) -> None:
        """wait_for_room() races with segment_changes_drop() and wake(). The waiter must see the free space or be
        woken."""

        def threads(order: Callable[[str, int], int]) -> list[Thread]:
            def operation() -> Any:
                yield add("waiting", 1, order("note that it waits", SEQ_CST))
                return (yield load("begin", order("look for room", SEQ_CST)))

            def receiver() -> Any:
                yield store("begin", 1, order("begin", SEQ_CST))
                return (yield load("waiting", order("look who waits", SEQ_CST)))

            return [operation, receiver]

        self.check(
            threads,
            {"waiting": 0, "begin": 0},
            lambda room, waits: not room and not waits,
            ["note that it waits", "look for room", "begin", "look who waits"],
            limit=1,
        )

    def test_semaphore_wakes_a_writer(self) -> None:
        """semaphore_write_wait() races with a release and semaphore_call_writer(). A writer may sleep only on the value
        from before the call."""

        def threads(order: Callable[[str, int], int]) -> list[Thread]:
            def waits() -> Any:
                yield add("state", 2, RELAXED)  # registers a waiting writer
                calls = yield load("calls", order("look at the calls", ACQUIRE))
                return calls if (yield load("state")) % 2 else "free"

            def leaves() -> Any:
                if (yield add("state", -1, RELEASE)) >= 2:
                    yield add("calls", 1, order("call", RELEASE))

            return [waits, leaves]

        self.check(
            threads, {"state": 1, "calls": 0}, lambda asleep, _: asleep == 1, ["look at the calls", "call"], limit=3
        )

    def test_mailbox(self) -> None:
        """post() of a second command races with take_command(). All fields read must belong to one command."""

        def threads(order: Callable[[str, int], int]) -> list[Thread]:
            def snapshot_process() -> Any:
                yield store("sequence", 0, RELEASE)
                yield store("kind", 2, order("kind", RELEASE))
                yield store("round", 2, order("round", RELEASE))
                yield store("sequence", 2, order("sequence", RELEASE))

            def server() -> Any:
                sequence = yield load("sequence", order("look at the sequence", ACQUIRE))
                found = (
                    (yield load("kind", order("look at the kind", ACQUIRE))),
                    (yield load("round", order("look at the round", ACQUIRE))),
                )
                return found if sequence and (yield load("sequence", ACQUIRE)) == sequence else None

            return [snapshot_process, server]

        self.check(
            threads,
            {"sequence": 1, "kind": 1, "round": 1},
            lambda _, command: command not in (None, (1, 1), (2, 2)),
            ["kind", "round", "sequence", "look at the sequence", "look at the kind", "look at the round"],
        )


if __name__ == "__main__":
    unittest.main()
