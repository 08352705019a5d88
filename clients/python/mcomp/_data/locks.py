# SPDX-License-Identifier: Apache-2.0
"""Locks as users have them, and where their words lie."""
from __future__ import annotations

import dataclasses
import operator
import weakref
from typing import TYPE_CHECKING, Any, Callable

from .._base import wire
from .._base.portable import now_asleep as now
from .._conn.ops import NodeOp
from .._txn.plan import check_word
from ..config import Config, _size
from ..errors import AlreadyExists, InvalidArgument, NotFound, PermissionDenied, ResourceExhausted
from . import regions as named
from .calls import Call, result

if TYPE_CHECKING:
    from .._client.locker import Locker, Post

LOCK_BYTES = 64  # of its region: a whole line, so that no transaction meets it by chance
NAME_BYTES_MAX = 256
ASKS, HELD, LEFT = range(3)
ALONE = 0xffff


class Ticket:
    """A lock as its locker has it, from the moment when it is wanted."""

    value = memory = holder_id = 0
    number = 0  # of the ticket, as the node knows it; 0: none was sent
    state = ASKS
    claim: object = None  # a request that tells the node that we have it
    is_told = False  # done() was called
    done: Callable[[Any], None]  # with the ticket, or with the reason why there is no lock
    deadline = 0.0
    locker: Locker
    post: Post
    lock: weakref.ref[Lock] | None = None  # what the user has

    def __init__(self, address: int, shared: bool, wait: bool, name: str | None, lease: float | None, lost: Callable[[Lock], None] | None) -> None:
        self.address, self.shared, self.wait, self.name, self.lease, self.lost = address, shared, wait, name, lease, lost
        self.begun = now()  # to ask for it: requests keep their order when the node's server is another


class Lock:
    """A lock that was taken, by :meth:`Grid.lock`. It is released with the end of its ``with`` block, by :meth:`release`, or when no variable holds it any
    more. When its program is gone, the node frees it."""

    _released = True  # until it is ours

    def __init__(self, grid: object, ticket: Ticket) -> None:
        self._grid = grid  # it lives as long as the lock
        self._ticket = ticket
        self.address = ticket.address  #: of its 8 bytes
        self.shared = ticket.shared  #: with others that share it
        self.name = ticket.name  #: that others are told of us
        ticket.lock = weakref.ref(self)
        self._released = False

    def __enter__(self) -> Lock:
        return self

    def __exit__(self, *_: object) -> None:
        self.release()

    def __del__(self) -> None:
        if not self._released:
            self.release()

    def __repr__(self) -> str:
        return f"<mcomp.Lock at {self.address:#x}, {'held' if self.is_held else 'not held'}{', shared' if self.shared else ''}>"

    @property
    def is_held(self) -> bool:
        """False: it is lost or released, or its lease is over. True: a moment ago the node said otherwise; only :meth:`Transaction.fence` makes sure."""
        return self._ticket.state == HELD and now() < self._ticket.post.end

    @property
    def number(self) -> int:
        """Grows whenever a free lock is taken: with it, systems outside of the grid can tell a late holder from the present one."""
        return self._ticket.value >> 16

    @property
    def holder_id(self) -> int:
        """As in :class:`LockHolder`."""
        return self._ticket.holder_id

    @property
    def guarded(self) -> tuple[int, bytes]:
        """Bytes that change when the lock is lost, as (address, bytes)."""
        skip = 2 if self.shared else 0  # how many share it may change
        return self.address + skip, self._ticket.value.to_bytes(wire.WORD_BYTES, "little")[skip:]

    @property
    def fences(self) -> tuple[tuple[int, bytes], ...]:
        """The same for :meth:`Transaction.fence`."""
        return (self.guarded,)

    def release(self) -> None:
        """Give it back. The next in line has it at once; nobody waits for that here."""
        self._ticket.locker.leave(self._ticket)
        self._released = True


@dataclasses.dataclass(frozen=True)
class LockHolder:
    """Who has a lock, or a share of it."""

    name: str  #: as it gave it
    id: int  #: tells holders apart, and stays the same as long as it holds the lock
    held_ms: int  #: since it took the lock, or since the server has started
    user: str  #: of a secure grid, "user ana"; empty if you may not see what others do


@dataclasses.dataclass(frozen=True)
class LockState:
    """What a node tells of a lock."""

    version: int  #: another one whenever somebody has taken or released it
    number: int  #: :attr:`Lock.number` of the last that took the free lock
    shared: bool  #: it is held, and shared
    holders: tuple[LockHolder, ...]  #: the longest first; at most 1000
    total: int  #: of holders
    waiting: int  #: that wait for it
    unclaimed: int  #: holders that have not come back since the node's server started; it waits for them for up to 5 s


def _state(message: Any) -> LockState:
    holders = tuple(LockHolder(one.name, one.id, one.held_ms, one.user) for one in message.holders)
    return LockState(message.version, message.value >> 16, 0 < message.value & ALONE < ALONE, holders, message.total, message.waiting, message.unclaimed)


def watch(config: Config, address: int, seen: int, wait: float) -> Call[LockState]:
    """Who holds it."""
    node = check_lock(config, address) // config.segment_size
    wanted = {"address": address, "seen": seen, "wait_ms": max(0, min(int(wait * 1000), 60000))}
    call = Call((), lambda engine, timeout: NodeOp(engine, timeout + wanted["wait_ms"] / 1000, node, wire.HOLDERS, wanted, lambda _: True).begin(),
                lambda op: _state(result(op))).named("watch_lock")
    call.waits = wanted["wait_ms"] > 0
    return call


def check_options(name: str | None, lease: float | None) -> None:
    """Raises InvalidArgument."""
    if name is not None and len(name.encode()) > NAME_BYTES_MAX:
        raise InvalidArgument(f"the name of a lock's holder has {len(name.encode())} bytes; the maximum is {NAME_BYTES_MAX}")
    if lease is not None and not 1 <= lease <= 30:
        raise InvalidArgument(f"a lease of {lease} s: it can have 1 to 30")


def check_lock(config: Config, address: int) -> int:
    """There can be a lock. Raises InvalidArgument, OutOfRange."""
    address = check_word(config, address, "the lock")
    if address % wire.WORD_BYTES:
        raise InvalidArgument(f"a lock cannot be at {address:#x}: its address must be a multiple of {wire.WORD_BYTES}")
    return address


def find(config: Config, place: str | int) -> named.Steps[int]:
    """The address of a lock: the same, or by a name, or NAME+OFFSET of a region. One that does not exist is created."""
    if not isinstance(place, str):
        return check_lock(config, operator.index(place))
    name, plus, text = place.partition("+")
    try:
        offset = _size("offset", text) if plus else 0
    except ValueError as error:
        raise InvalidArgument(f"{place!r} is no place for a lock: {error}") from None
    if offset % wire.WORD_BYTES:
        raise InvalidArgument(f"a lock cannot be at {place}: its address must be a multiple of {wire.WORD_BYTES}")
    try:
        info = yield from named.look_up(config, name)
    except NotFound:
        if offset > LOCK_BYTES - wire.WORD_BYTES:  # in a region that should exist
            raise
        wanted = named.wish(config, name, LOCK_BYTES, None, None, None, None, None)
        try:
            try:  # on the node that has the names: a lock that outlived its name would be held when another client creates one of this name
                info = yield from named.create(config, wanted, config.nodes - 1, True)
            except (ResourceExhausted, PermissionDenied):
                info = yield from named.create(config, wanted, None, True)
        except AlreadyExists:  # meanwhile
            info = yield from named.look_up(config, name)
    if not plus and (info.length != LOCK_BYTES or info.dtype):
        raise InvalidArgument(f"region {name} does not hold a lock: name the lock {name}.lock, or write {name}+0 if it may take the first "
                              f"{wire.WORD_BYTES} bytes")
    return check_lock(config, named.Named(info).address(offset, wire.WORD_BYTES))
