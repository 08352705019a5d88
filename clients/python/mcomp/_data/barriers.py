# SPDX-License-Identifier: Apache-2.0
"""Barriers, each in a small region.

A round has two steps: the parties arrive, and once all have, each confirms that it is still there. Otherwise a party
of a run that was killed would count in the next run. If confirmations are missing, the round fails and the remaining
parties arrive again. Each transition is a transaction that compares the whole state.
"""

from __future__ import annotations

import contextlib
import functools
import math
import struct
import time
from typing import Any, NamedTuple, TypeVar

from .._base.units import Duration, check_whole_number
from .._conn.ops import Epochs
from ..errors import Aborted, BrokenBarrier, CompareFailed, FailedPrecondition, InvalidArgument
from . import driver, epochs
from .calls import Committed, Items
from .driver import Steps

T = TypeVar("T")
SUFFIX, WORDS = ".barrier", 8
STATE = struct.Struct("<7Q")
STEP_AT, COUNT_AT = 8, STATE.size  # the count is of the parties that have done the current step
POLL_S = 0.25  # a node ends a wait at once only if the step advances by one
CONFIRM_S = 2.0  # the time that parties have to confirm. It doubles with each attempt


class State(NamedTuple):
    """A barrier's words, except for the count. Rounds are numbered from 1."""

    parties: int
    step: int = 0  # even while the parties arrive, and odd while they confirm
    is_broken: int = 0
    breaks: int = 0  # how often it was broken or reset
    failures: int = 0  # the number of rounds that have not passed
    last_failed: int = 0
    last_passed: int = 0

    @property
    def round(self) -> int:
        """The number of the current round."""
        return self.step // 2 + 1

    def advance(self) -> State:
        """Returns the state after all parties have done the step."""
        return self._replace(step=self.step + 1, last_passed=self.round if self.step % 2 else self.last_passed)

    def fail(self, breaks: bool) -> State:
        """Returns the state after the round has failed."""
        failed = self._replace(step=2 * self.round, failures=self.failures + 1, last_failed=self.round)
        return failed._replace(is_broken=1, breaks=self.breaks + 1) if breaks else failed

    def has_passed(self, start: State) -> bool | None:
        """Returns whether the round of an earlier state has passed, or None if too many have failed since."""
        if self.last_passed <= start.round or self.last_failed == start.round:
            return self.last_passed == start.round
        return True if self.failures - start.failures <= 1 else None


def get_region_name(name: str, parties: int) -> str:
    """Validates the arguments of Grid.barrier(), and returns the name of its region."""
    check_whole_number(parties, "parties")
    if not isinstance(name, str):
        raise TypeError(f"the name of a barrier is a str, not {type(name).__name__}")
    if not name or not 0 < parties < 1 << 32:
        raise InvalidArgument(f"barrier {name!r} for {parties} parties: give it a name, and 1 or more parties")
    return name + SUFFIX


class BarrierBase:
    """What the blocking and the asyncio barrier have in common."""

    def __init__(self, region: Any, parties: int, timeout: Duration | None) -> None:
        self.parties = int(parties)  #: how many calls of ``wait()`` let each other pass
        self._region, self._state = region, State(self.parties)  # the state that was seen last
        self._timeout = math.inf if timeout is None else region.grid._options.resolve_timeout(timeout)

    def __repr__(self) -> str:
        return f"<mcomp barrier {self._name!r} for {self.parties} parties>"

    @property
    def _name(self) -> str:
        return str(self._region.info.name).removesuffix(SUFFIX)

    def _send(self, call: Any, _: float) -> Any:
        """Runs one request. Each has the grid's timeout, however long the parties wait."""
        grid = self._region.grid
        return grid._run(call, grid._options.timeout_after(POLL_S))

    def _create_items(self) -> Items:
        return Items(self._region.grid.config, self._region)

    def _commit(self, items: Items, wait: float = 0.0) -> Steps[Committed]:
        return epochs.execute(self._region, items._places, functools.partial(items._commit, 0, wait))

    def _load(self) -> Steps[tuple[State, int]]:
        """Returns the state and the count."""
        (data,), _ = yield from self._commit(self._create_items().read(0, 8 * WORDS))
        self._state = state = State(*STATE.unpack_from(data))
        if not state.parties:  # it is new, or a snapshot from before its first use was restored
            yield from self._change(state, State(self.parties))
            return (yield from self._load())
        if state.parties != self.parties:
            raise FailedPrecondition(
                f"barrier {self._name} is for {state.parties} parties, not {self.parties}: use another name, or call "
                f"drop_region({self._name + SUFFIX!r}) while nobody waits"
            )
        return state, int.from_bytes(data[COUNT_AT:], "little")

    def _reload(self) -> Steps[State]:
        return (yield from self._load())[0]

    def _change(self, old: State, new: State) -> Steps[State]:
        """Replaces the state and clears the count, unless the state has changed. Returns the state in either case."""
        try:
            yield from self._commit(
                self._create_items().compare(0, STATE.pack(*old)).write(0, STATE.pack(*new) + bytes(8))
            )
        except CompareFailed:
            return (yield from self._reload())
        return new

    def _count(self, state: State) -> Steps[int | None]:
        """Counts this party in the state's step. Returns how many did so before, or None if the step is over."""
        try:
            items = self._create_items().compare(0, STATE.pack(*state)).add(COUNT_AT, 1)
            return (yield from self._commit(items)).adds[0]
        except CompareFailed:
            return None

    def _await_step(
        self, state: State, until: float, deadline: float, counted_in: Epochs | None = None
    ) -> Steps[State]:
        """Returns the state after this step. At `until`, fails the round, and breaks the barrier if the deadline has
        passed too. Also fails it if the region's epochs are not `counted_in`, since a restore may have undone counts."""
        items = self._create_items().compare(STEP_AT, state.step + 1).read(0, STATE.size)
        trusted_until = (
            time.monotonic() + CONFIRM_S
        )  # any drop changes the epochs, so the others must get time to arrive
        while (left := until - time.monotonic()) > 0:
            with contextlib.suppress(Aborted):
                return State(*STATE.unpack((yield from self._commit(items, min(left, POLL_S))).reads[0]))
            current = yield from self._reload()
            if current != state:
                return current
            if counted_in not in (None, self._region.epochs) and time.monotonic() > trusted_until:
                break
        return (yield from self._change(state, state.fail(breaks=time.monotonic() >= deadline)))

    def _do_step(self, state: State, until: float, deadline: float) -> Steps[tuple[State, int | None]]:
        """Counts this party, and waits for the others. Returns the next state, and the result of _count()."""
        counted_in = dict(self._region.epochs)
        position = yield from self._count(state)
        if position is None:
            return (yield from self._reload()), None
        if position >= self.parties - 1:
            return (yield from self._change(state, state.advance())), position
        return (yield from self._await_step(state, until, deadline, None if state.step % 2 else counted_in)), position

    def _wait(self, timeout: Duration | None) -> Steps[int]:
        seconds = self._timeout if timeout is None else self._region.grid._options.resolve_timeout(timeout)
        deadline, patience, state = time.monotonic() + seconds, CONFIRM_S, self._state
        if state.is_broken or state.step % 2 or not self._region.epochs:
            state = yield from self._reload()
        while not state.is_broken:
            if state.step % 2:  # the round is full
                state = yield from self._await_step(state, time.monotonic() + 2 * patience, deadline)
                continue
            start, (state, index) = state, (yield from self._do_step(state, deadline, deadline))
            if index is None or index >= self.parties:
                continue
            if state == start.advance():
                state, position = yield from self._do_step(state, time.monotonic() + patience, deadline)
                self._state, patience = state, 2 * patience
                if position is not None and (yield from self._has_passed(start, state)):
                    return index
            if state.breaks > start.breaks:
                break
        raise BrokenBarrier(
            f"barrier {self._name} was broken by a party's timeout, by abort() or by reset(): if it still is, call "
            "reset() before the parties wait again"
        )

    def _has_passed(self, start: State, state: State) -> Steps[bool]:
        """Returns whether a round that this party has confirmed has passed. If nobody can tell, breaks the barrier."""
        has_passed = state.has_passed(start) if state.step > start.step else None
        if has_passed is None:
            yield from self._set_broken(True)
            raise BrokenBarrier(
                f"barrier {self._name} is broken, because a snapshot was restored or this party was paused while its "
                "round ended: call reset() before the parties wait again"
            )
        return has_passed

    def _set_broken(self, is_broken: bool) -> Steps[None]:
        state = yield from self._reload()
        while not (is_broken and state.is_broken):
            wanted = state.fail(breaks=True)._replace(is_broken=int(is_broken))
            state = yield from self._change(state, wanted)
            if state == wanted:
                return

    def _count_waiting(self) -> Steps[int]:
        state, count = yield from self._load()
        return self.parties if state.step % 2 else min(count, self.parties)


class Barrier(BarrierBase):
    """Makes processes wait for each other, as :class:`threading.Barrier` does with threads. Created by
    :meth:`mcomp.Grid.barrier`. It can be used again and again, shared by threads, and pickled."""

    def _run(self, steps: Steps[T]) -> T:
        return driver.run(steps, self._send, math.inf, False)

    def wait(self, timeout: Duration | None = None) -> int:
        """Wait until all parties do. Returns a different number from 0 to ``parties - 1`` to each. A timeout breaks the
        barrier: all parties then get :class:`BrokenBarrier`, now and until :meth:`reset`."""
        return self._run(self._wait(timeout))

    def abort(self) -> None:
        """Break the barrier."""
        self._run(self._set_broken(True))

    def reset(self) -> None:
        """Make the barrier usable again. Parties that are waiting get :class:`BrokenBarrier`."""
        self._run(self._set_broken(False))

    @property
    def broken(self) -> bool:
        """True if the barrier is broken."""
        return bool(self._run(self._reload()).is_broken)

    @property
    def n_waiting(self) -> int:
        """The number of parties that have arrived in this round, including any that have died since."""
        return self._run(self._count_waiting())


class AsyncBarrier(BarrierBase):
    """Like :class:`mcomp.Barrier`, with coroutines. Created by :meth:`mcomp.aio.Grid.barrier`."""

    async def _run(self, steps: Steps[T]) -> T:
        return await driver.run_async(steps, self._send, math.inf, False)

    async def wait(self, timeout: Duration | None = None) -> int:
        """Like :meth:`mcomp.Barrier.wait`. A cancelled call does not break the barrier."""
        return await self._run(self._wait(timeout))

    async def abort(self) -> None:
        """Like :meth:`mcomp.Barrier.abort`."""
        await self._run(self._set_broken(True))

    async def reset(self) -> None:
        """Like :meth:`mcomp.Barrier.reset`."""
        await self._run(self._set_broken(False))

    async def is_broken(self) -> bool:
        """Like :attr:`mcomp.Barrier.broken`."""
        return bool((await self._run(self._reload())).is_broken)

    async def count_waiting(self) -> int:
        """Like :attr:`mcomp.Barrier.n_waiting`."""
        return await self._run(self._count_waiting())
