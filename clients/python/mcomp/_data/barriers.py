# SPDX-License-Identifier: Apache-2.0
"""Barriers, each in a small region.

A round has two steps: the parties arrive, and once all have, each confirms that it is still there. Otherwise a party
of a run that was killed would count in the next run. If confirmations are missing, the round fails and the remaining
parties arrive again. Each transition is a transaction that compares the whole state.

So that a name for each step does not fill the region directory, whoever creates a barrier drops the oldest idle ones.
They are first marked as retired, which keeps parties from arriving. A handle whose region is gone creates it again.
"""
# pylint: disable=redefined-builtin  # the argument `round`

from __future__ import annotations

import contextlib
import functools
import math
import struct
import time
from typing import Any, NamedTuple, TypeVar, overload

from .._base.units import Duration, check_whole_number
from .._conn.ops import Epochs
from ..errors import (
    Aborted,
    BrokenBarrier,
    CompareFailed,
    Error,
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    PermissionDenied,
)
from . import driver, epochs, region_requests, regions
from .calls import Committed, Items
from .driver import Steps
from .regions import RegionBase, RegionInfo

T = TypeVar("T")
SUFFIX, WORDS = ".barrier", 8
STATE = struct.Struct("<7Q")
STEP_AT, COUNT_AT = 8, STATE.size  # the count is of the parties that have done the current step
POLL_S = 0.25  # a node ends a wait at once only if the step advances by one
CONFIRM_S = 2.0  # the time that parties have to confirm. It doubles with each attempt
GRACE_S = 3.0  # how long after a wait's timeout the node may take to answer
RETIRED = 2  # the value of State.is_broken while the region is being dropped
KEPT_BARRIERS = 16  # the newest ones are not dropped. The older ones are once there are as many of them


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

    @property
    def number(self) -> int:
        """The number that callers of wait() give the current round. It starts at 0, and skips failed rounds."""
        return self.step // 2 - self.failures

    @property
    def may_retire(self) -> bool:
        """True if the last round, if any, has passed. A party that has confirmed relies on that if the region is gone."""
        return not self.is_broken and self.step % 2 == 0 and self.last_failed <= self.last_passed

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


def _get_region_name(name: str, parties: int) -> str:
    """Validates the arguments of Grid.barrier(), and returns the name of its region."""
    check_whole_number(parties, "parties")
    if not isinstance(name, str):
        raise TypeError(f"the name of a barrier is a str, not {type(name).__name__}")
    if not name or not 0 < parties < 1 << 32:
        raise InvalidArgument(f"barrier {name!r} for {parties} parties: give it a name, and 1 or more parties")
    return name + SUFFIX


class _StateRegion(RegionBase):
    """The region of a barrier, for either interface."""

    def __init__(self, grid: Any, info: RegionInfo) -> None:
        super().__init__(info)
        self.grid = grid

    def create_items(self) -> Items:
        """Returns an empty transaction."""
        return Items(self.grid.config, self)

    def commit(self, items: Items, wait: float = 0.0) -> Steps[Committed]:
        """Raises NotFound if the region was dropped."""
        return epochs.execute(self, items._places, functools.partial(items._commit, 0, wait))

    def load(self) -> Steps[tuple[State, int]]:
        """Returns the state and the count."""
        (data,), _ = yield from self.commit(self.create_items().read(0, 8 * WORDS))
        return State(*STATE.unpack_from(data)), int.from_bytes(data[COUNT_AT:], "little")

    def drop_if_idle(self) -> Steps[None]:
        """Drops the region if it is retired, or if nobody waits and nothing would be lost."""
        state, count = yield from self.load()
        idle, retired = (STATE.pack(*state._replace(is_broken=flag)) for flag in (0, RETIRED))
        if state.is_broken != RETIRED:
            if not state.parties or count or not state.may_retire:
                return
            yield from self.commit(self.create_items().compare(0, idle + bytes(8)).write(0, retired))
        try:
            yield from region_requests.drop_exactly(self.grid._options, self.info)
        except PermissionDenied:
            yield from self.commit(self.create_items().compare(0, retired).write(0, idle))
            raise


def _drop_old_barriers(grid: Any) -> Steps[None]:
    """Frees the directory's entries of idle barriers. Skips those that the user may not drop."""
    infos = yield from regions.list_regions(grid.config)
    found = [info for info in infos if info.name.endswith(SUFFIX) and (info.dtype, info.shape) == ("<u8", (WORDS,))]
    if len(found) >= 2 * KEPT_BARRIERS:
        for info in sorted(found, key=lambda info: info.id)[:-KEPT_BARRIERS]:
            with contextlib.suppress(CompareFailed, NotFound, PermissionDenied):
                yield from _StateRegion(grid, info).drop_if_idle()


class BarrierBase:
    """What the blocking and the asyncio barrier have in common."""

    _region: _StateRegion

    def __init__(self, grid: Any, name: str, parties: int, timeout: Duration | None) -> None:
        self._spec = regions.region_spec(
            grid.config, _get_region_name(name, parties), None, "<u8", WORDS, None, None, None
        )
        self.parties = int(parties)  #: how many calls of ``wait()`` let each other pass
        self._grid, self._name, self._state = grid, name, State(self.parties)  # the state that was seen last
        self._timeout = math.inf if timeout is None else grid._options.resolve_timeout(timeout)

    def __repr__(self) -> str:
        return f"<mcomp barrier {self._name!r} for {self.parties} parties>"

    def _get_deadline(self, timeout: Duration | None) -> float:
        return time.monotonic() + (self._timeout if timeout is None else self._grid._options.resolve_timeout(timeout))

    def _send(self, deadline: float, call: Any, _: float) -> Any:
        """Runs one request. It has the grid's timeout, unless the wait ends sooner."""
        left = max(deadline - time.monotonic(), 0) + GRACE_S
        return self._grid._run(call, min(left, self._grid._options.timeout_after(POLL_S)))

    def _find_region(self) -> Steps[None]:
        """Opens or creates the region."""
        self._region = _StateRegion(
            self._grid, (yield from region_requests.create(self._grid._options, self._spec, None, True))
        )

    def _open(self) -> Steps[None]:
        yield from self._find_region()
        with contextlib.suppress(
            Error
        ):  # another barrier's node may be down, and _load() meets this one's errors again
            state, _ = yield from self._region.load()
            if not state.parties:  # of several parties that open a new barrier, one gets past this comparison
                yield from self._swap(self._region, state, State(self.parties))
                yield from _drop_old_barriers(self._grid)
        yield from self._load()

    def _load(self) -> Steps[tuple[_StateRegion, State, int]]:
        """Returns the region, its state and its count. Creates the region if it is gone."""
        while True:
            region = self._region
            try:
                state, count = yield from region.load()
                if state.is_broken == RETIRED:
                    yield from region.drop_if_idle()
                elif state.parties:
                    break
                else:  # it is new, or a snapshot from before its first use was restored
                    yield from self._change(region, state, State(self.parties))
            except NotFound:
                yield from self._find_region()
        if state.parties != self.parties:
            raise FailedPrecondition(
                f"barrier {self._name} is for {state.parties} parties, not {self.parties}: use another name, or call "
                f"drop_region({self._name + SUFFIX!r}) while nobody waits"
            )
        self._state = state
        return region, state, count

    def _reload(self) -> Steps[State]:
        return (yield from self._load())[1]

    @staticmethod
    def _swap(region: _StateRegion, old: State, new: State) -> Steps[Committed]:
        """Replaces the state and clears the count. Raises CompareFailed if the state has changed."""
        return region.commit(region.create_items().compare(0, STATE.pack(*old)).write(0, STATE.pack(*new) + bytes(8)))

    def _change(self, region: _StateRegion, old: State, new: State) -> Steps[State]:
        """Like _swap(), but returns the state in either case."""
        try:
            yield from self._swap(region, old, new)
        except CompareFailed:
            return (yield from region.load())[0]
        return new

    def _await_step(
        self, region: _StateRegion, state: State, until: float, deadline: float, counted_in: Epochs | None = None
    ) -> Steps[State]:
        """Returns the state after this step. At `until`, fails the round, and breaks the barrier if the deadline has
        passed too. Also fails it if the region's epochs are not `counted_in`, since a restore may have undone counts."""
        items = region.create_items().compare(STEP_AT, state.step + 1).read(0, STATE.size)
        trusted_until = time.monotonic() + CONFIRM_S  # any drop changes the epochs, so give the others time to arrive
        while (left := until - time.monotonic()) > 0:
            with contextlib.suppress(Aborted):
                return State(*STATE.unpack((yield from region.commit(items, min(left, POLL_S))).reads[0]))
            current, _ = yield from region.load()
            if current != state:
                return current
            if counted_in not in (None, region.epochs) and time.monotonic() > trusted_until:
                break
        return (yield from self._change(region, state, state.fail(breaks=time.monotonic() >= deadline)))

    def _do_step(
        self, region: _StateRegion, state: State, until: float, deadline: float
    ) -> Steps[tuple[State, int | None]]:
        """Counts this party, and waits for the others. Returns the next state, and how many were counted before, or
        None if the step was over."""
        counted_in, is_confirming = dict(region.epochs), state.step % 2
        try:
            items = region.create_items().compare(0, STATE.pack(*state)).add(COUNT_AT, 1)
            position = (yield from region.commit(items)).adds[0]
        except CompareFailed:
            return (yield from region.load())[0], None
        try:
            if position >= self.parties - 1:
                return (yield from self._change(region, state, state.advance())), position
            return (
                yield from self._await_step(region, state, until, deadline, None if is_confirming else counted_in)
            ), position
        except NotFound:
            if not is_confirming:
                raise
            return state.advance()._replace(is_broken=RETIRED), position  # see State.may_retire

    def _wait(self, deadline: float, number: int | None) -> Steps[int | None]:
        if number is not None:
            check_whole_number(number, "round")
            if not 0 <= number < 1 << 62:
                raise InvalidArgument(f"round={number} is not the number of a round: count from 0 or 1")
        region, state = self._region, self._state
        is_stale = state.is_broken or state.step % 2 or not region.epochs or number not in (None, state.number)
        while True:
            if is_stale:
                region, state, _ = yield from self._load()
            with contextlib.suppress(NotFound):
                return (yield from self._wait_in(region, state, deadline, number))
            is_stale = True

    def _wait_in(self, region: _StateRegion, state: State, deadline: float, number: int | None) -> Steps[int | None]:
        """Raises NotFound if the region is dropped before this party has confirmed."""
        patience = CONFIRM_S
        while not state.is_broken:
            if state.parties != self.parties:  # a snapshot was restored
                raise NotFound("the barrier must be opened again")
            if number is not None and number < state.number:
                self._check_repeated(number, state)
                return None
            if state.step % 2:  # the round is full
                state = yield from self._await_step(region, state, time.monotonic() + 2 * patience, deadline)
                continue
            if number is not None and number > state.number:
                skipped = state._replace(step=state.step + 2 * (number - state.number))
                state = yield from self._change(region, state, skipped)
                continue
            start, (state, index) = state, (yield from self._do_step(region, state, deadline, deadline))
            if index is None or index >= self.parties:
                continue
            if state == start.advance():
                state, position = yield from self._do_step(region, state, time.monotonic() + patience, deadline)
                self._state, patience = state, 2 * patience
                if position is not None and (yield from self._has_passed(start, state)):
                    return index
            if state.breaks > start.breaks:
                break
        if state.is_broken == RETIRED:
            raise NotFound("the barrier must be opened again")
        raise BrokenBarrier(
            f"barrier {self._name} was broken by a party's timeout, by abort() or by reset(): if it still is, call "
            "reset() before the parties wait again"
        )

    def _check_repeated(self, number: int, state: State) -> None:
        """A party that restarts can have missed only the last round."""
        if number < state.number - 1:
            raise FailedPrecondition(
                f"barrier {self._name} is in round {state.number}, so it is too late for round {number}: resume in "
                f"round {state.number - 1} or {state.number}, or call reset() before a new run"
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
        while True:
            region, state, _ = yield from self._load()
            if is_broken and state.is_broken:
                return
            wanted = state.fail(breaks=True)._replace(is_broken=int(is_broken))
            if not is_broken:  # the rounds' numbers start again
                wanted = wanted._replace(failures=wanted.step // 2)
            with contextlib.suppress(CompareFailed, NotFound):
                yield from self._swap(region, state, wanted)
                return

    def _count_waiting(self) -> Steps[int]:
        _, state, count = yield from self._load()
        return self.parties if state.step % 2 else min(count, self.parties)


class Barrier(BarrierBase):
    """Makes processes wait for each other, as :class:`threading.Barrier` does with threads. Created by
    :meth:`mcomp.Grid.barrier`. It can be used again and again, shared by threads, and pickled."""

    def _run(self, steps: Steps[T], deadline: float = math.inf) -> T:
        return driver.run(steps, functools.partial(self._send, deadline), math.inf, False)

    @overload
    def wait(self, timeout: Duration | None = None) -> int: ...
    @overload
    def wait(self, timeout: Duration | None = None, *, round: int) -> int | None: ...
    def wait(self, timeout: Duration | None = None, *, round: int | None = None) -> int | None:
        """Wait until all parties do. Returns a different number from 0 to ``parties - 1`` to each. A timeout breaks the
        barrier: all parties then get :class:`BrokenBarrier`, now and until :meth:`reset`.

        ``round``: a number that grows by one with each wait. A party that has restarted can then repeat its last wait:
        if that round has passed, the call returns None at once. An older round raises :class:`FailedPrecondition`.
        """
        deadline = self._get_deadline(timeout)
        return self._run(self._wait(deadline, round), deadline)

    def abort(self) -> None:
        """Break the barrier."""
        self._run(self._set_broken(True))

    def reset(self) -> None:
        """Make the barrier usable again, with any ``round``. Parties that are waiting get :class:`BrokenBarrier`."""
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

    async def _run(self, steps: Steps[T], deadline: float = math.inf) -> T:
        return await driver.run_async(steps, functools.partial(self._send, deadline), math.inf, False)

    @overload
    async def wait(self, timeout: Duration | None = None) -> int: ...
    @overload
    async def wait(self, timeout: Duration | None = None, *, round: int) -> int | None: ...
    async def wait(self, timeout: Duration | None = None, *, round: int | None = None) -> int | None:
        """Like :meth:`mcomp.Barrier.wait`. A cancelled call does not break the barrier."""
        deadline = self._get_deadline(timeout)
        return await self._run(self._wait(deadline, round), deadline)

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
