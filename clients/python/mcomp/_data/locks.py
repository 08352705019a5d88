# SPDX-License-Identifier: Apache-2.0
"""Lock requests and states, and the lookup of a lock's address by name."""

from __future__ import annotations

import dataclasses
import inspect
import operator
import weakref
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from .._base import names, wire
from .._base.portable import boot_time as now
from .._base.units import Duration, to_seconds, check_flags
from .._conn.ops import NodeOp
from .._txn.plan import check_word
from ..config import Config, _size
from ..errors import AlreadyExists, InvalidArgument, NotFound, PermissionDenied, ResourceExhausted
from . import region_requests, strict_names
from . import driver
from . import regions as named
from .calls import Call, result

if TYPE_CHECKING:
    from .._client.locker import Locker, NodeLockState
    from .._client.options import Options
    from .lock_handle import Lock

LOCK_BYTES = 64  # size of a lock's region: a full line, so that unrelated transactions do not conflict with it
FALLBACK_ALIGNMENT = 128  # marks a lock's region that is not bound to a node
NAME_BYTES_MAX = 256
PENDING, HELD, RELEASED = range(3)
EXCLUSIVE = 0xFFFF


def may_be_name(place: str | int) -> bool:
    """Returns true if the directory's node should be asked to resolve the place."""
    return isinstance(place, str) and names.is_name(place)


def _encode_place(place: str) -> str:
    """Returns the spelling that requests use."""
    offset = strict_names.parse_offset(place)
    return names.encode(place) if offset is None or offset % wire.WORD_BYTES else place


def _split_target(config: Config, target: str | int) -> tuple[int, str]:
    """Returns the fields `address` and `lock` of a request for a name, or for a valid address."""
    return (config.size - 1, _encode_place(target)) if isinstance(target, str) else (target, "")


class Ticket:
    """The Locker's record of one lock request, from the call until the release."""

    value = memory = holder_id = 0
    number = 0  # identifies the ticket to the node; 0 until a request is sent
    state = PENDING
    claim: object = None  # the pending request that reclaims the lock after a reconnect
    was_sent = False  # true if a request may have reached the node
    is_released = False  # true once the application has released the lock, as opposed to losing it
    spawn: Callable[..., None] | None = None  # under gevent, calls a function in the thread that requested the lock
    is_notified = False  # true once done() has been called with the acquired lock
    done: Callable[[Any], None]  # called with the ticket on success, or with the error
    deadline = 0.0
    # Not 0 during the first attempt by name, which does not wait for the lock. Its timeout reports a node that is down.
    lookup_timeout = 0.0
    locker: Locker
    node_state: NodeLockState
    lock: weakref.ref[Lock] | None = None  # the application's handle
    retained_lock: Lock | None = None  # the same handle, while discarding it must not release the lock
    exit_watch: Callable[[], object] | None = None  # returns None once the lock's `with` statement has ended

    def __init__(
        self,
        config: Config,
        target: str | int,
        shared: bool,
        wait: bool,
        name: str | None,
        lease: float | None,
        lost: Callable[[Lock], None] | None,
    ) -> None:
        self.address, self.place = _split_target(config, target)
        self.shared, self.wait, self.name, self.lease, self.lost = bool(shared), wait, name, lease, lost
        self.begun = now()  # when the lock was requested, so that waiters keep their order across a server restart

    @property
    def ranges(self) -> list[tuple[int, int]]:
        """The ranges to report to hooks."""
        return [] if self.place else [(self.address, wire.WORD_BYTES)]

    @property
    def is_held(self) -> bool:
        """See Lock.is_held."""
        return self.state == HELD and not self.is_released and now() < self.node_state.end and not self.has_exited()

    def describe(self) -> str:
        """Returns the lock's name or address, for messages."""
        return f"the lock {names.shown_name(self.place) or f'at {self.address:#x}'}"

    def has_exited(self) -> bool:
        """Returns true if the lock's `with` statement has ended, but the Locker has not noticed yet."""
        watch = self.exit_watch
        return watch is not None and watch() is None

    def mark_released(self) -> None:
        """Records that the application has released the lock."""
        self.is_released, self.retained_lock = True, None

    def is_declined(self, error: BaseException | None) -> bool:
        """Returns true if the error means that the node does not resolve the name, so that the client must."""
        return bool(self.place) and isinstance(error, InvalidArgument)


@dataclasses.dataclass(frozen=True)
class LockHolder:
    """A holder of an exclusive or shared lock."""

    name: str  #: the name that the holder gave
    id: int  #: distinguishes holders, and is constant while the lock is held
    held_ms: int  #: time since the lock was acquired, or since the server started if that is later
    # : the holder's identity on a secured grid, such as "user ana"; empty if you may not see other users' activity
    user: str


@dataclasses.dataclass(frozen=True)
class LockState:
    """The state of a lock, as reported by its node."""

    version: int  #: changes whenever the lock is acquired or released
    number: int  #: :attr:`Lock.number` of the most recent acquisition of the free lock
    shared: bool  #: true if the lock is held in shared mode
    holders: tuple[LockHolder, ...]  #: up to 1000 holders, oldest first
    total: int  #: number of holders
    waiting: int  #: number of waiters
    unclaimed: int  #: holders that have not reconnected since the server started; it waits up to 5 s for them


def _parse_lock_state(message: Any) -> LockState:
    holders = tuple(LockHolder(one.name, one.id, one.held_ms, one.user) for one in message.holders)
    is_shared = 0 < message.value & EXCLUSIVE < EXCLUSIVE
    return LockState(
        message.version, message.value >> 16, is_shared, holders, message.total, message.waiting, message.unclaimed
    )


def query_holders(config: Config, target: str | int, seen: int, wait: Duration) -> Call[LockState]:
    """Returns a call that gets the lock's state, after waiting up to `wait` seconds for its version to differ from
    `seen`."""
    address, place = _split_target(config, target)
    node = address // config.segment_size
    wait_ms = max(0, min(int(to_seconds(wait) * 1000), 60000))
    spec: dict[str, Any] = {"address": address, "lock": place, "seen": seen, "wait_ms": wait_ms}
    call = Call(
        (),
        lambda engine, timeout: NodeOp(
            engine, timeout + wait_ms / 1000, node, wire.HOLDERS, spec, lambda _: True
        ).begin(),
        lambda op: _parse_lock_state(result(op)),
    ).named("watch_lock")
    call.waits = wait_ms > 0
    return call


def require_name(place: object) -> str:
    """Returns the first argument of lock(), election() or membership(). Raises TypeError if it is not a name."""
    if not isinstance(place, str):
        raise TypeError(
            f'{place!r} is not the name of a lock: use a str, such as "order:7". To lock the 8 bytes at an address, '
            "use lock_at()"
        )
    return place


def require_address(address: Any) -> int:
    """Returns the address of a lock as an int. Raises TypeError."""
    if isinstance(address, bool) or not hasattr(address, "__index__"):
        raise TypeError(f"{address!r} is not the address of a lock: use an int, or pass a name to lock()")
    return operator.index(address)


def check_options(name: str | None, lease: float | None, shared: object, wait: object, lost: object) -> None:
    """Raises TypeError or InvalidArgument for an invalid option of a lock."""
    check_flags(shared=shared)
    if wait and wait is not True:
        raise TypeError(f"wait={wait!r} of a lock is not True or False: to limit the wait, use timeout=")
    if lost is not None and (
        not callable(lost) or inspect.iscoroutinefunction(lost) or inspect.isgeneratorfunction(lost)
    ):
        raise TypeError("lost= of a lock would never run: pass a plain function, which is called in another thread")
    if not isinstance(name, (str, type(None))):
        raise TypeError(f"the name of a lock's holder is a str, not {type(name).__name__}")
    if name is not None and len(name.encode()) > NAME_BYTES_MAX:
        raise InvalidArgument(
            f"the name of a lock's holder has {len(name.encode())} bytes; the maximum is {NAME_BYTES_MAX}"
        )
    if lease is not None and not 1 <= lease <= 30:
        raise InvalidArgument(f"a lease of {lease} s: it can have 1 to 30")


def check_lock(config: Config, address: int) -> int:
    """Returns the address if it is valid for a lock. Raises InvalidArgument or OutOfRange."""
    address = check_word(config, address, "the lock")
    if address % wire.WORD_BYTES:
        raise InvalidArgument(f"a lock cannot be at {address:#x}: its address must be a multiple of {wire.WORD_BYTES}")
    return address


def resolve_address(options: Options, target: str | int) -> driver.Steps[int]:
    """Resolves an address, a name or NAME+OFFSET to the address of a lock. Creates the region if it does not exist."""
    config = options.config
    if not isinstance(target, str):
        return check_lock(config, require_address(target))
    strict_names.check_lock_name(options, target)
    name, plus, text = _encode_place(target).partition("+")
    try:
        offset = _size("offset", text) if plus else 0
    except ValueError as error:
        raise InvalidArgument(f"{target!r} is no place for a lock: {error}") from None
    try:
        info = yield from named.look_up(config, name)
    except NotFound:
        if offset > LOCK_BYTES - wire.WORD_BYTES:  # an offset past the first lock implies a region that already exists
            yield from region_requests.check_visible(options, name)
            raise
        if plus and not offset:
            strict_names.check_zero_offset(options, name)
        spec = named.region_spec(config, name, LOCK_BYTES, None, None, None, None, None)
        try:
            try:  # prefer the directory's node, or the lock could outlive its name and be held twice
                info = yield from region_requests.create(options, spec, config.nodes - 1, False)
            except (ResourceExhausted, PermissionDenied):
                spec = named.region_spec(config, name, LOCK_BYTES, None, None, FALLBACK_ALIGNMENT, None, None)
                info = yield from region_requests.create(options, spec, None, False)
        except AlreadyExists:  # another client has just created it
            info = yield from named.look_up(config, name)
    is_lock = info.length == LOCK_BYTES and not info.dtype and (info.one_node or info.alignment == FALLBACK_ALIGNMENT)
    if plus and not offset and is_lock:
        strict_names.check_zero_offset(options, name)
    if not plus and not is_lock:
        raise InvalidArgument(
            f"region {info.name} does not hold a lock: name the lock {target}.lock, or write {name}+0 if it may take the first "
            f"{wire.WORD_BYTES} bytes"
        )
    return check_lock(config, named.RegionBase(info).address(offset, wire.WORD_BYTES))
