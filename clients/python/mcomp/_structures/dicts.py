# SPDX-License-Identifier: Apache-2.0
"""Dictionaries, caches and limiters. A node executes each operation on an entry at one instant (docs/dictionaries.md).

As in _data/regions.py, what needs the grid is a generator of calls, so that both interfaces share it."""
from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Iterator, Mapping, MutableMapping
from collections.abc import ItemsView, ValuesView
from typing import Any, NamedTuple

from .._base import wire
from .._data.regions import DICT_PREFIX, Steps
from ..errors import FailedPrecondition, InvalidArgument, KeyNotFound
from .parts import RANGE, Part, Refused, check_integer, milliseconds
from .values import decode, decode_text, encode, pack

MISSING: Any = object()
KEY_MOST = 1024  # bytes
LIMIT_MAX = (1 << 32) - 1  # of a limiter
SPREAD_NAME_MOST = 55  # characters


def nodes_of(nodes: int | str, there: int) -> int:
    """As the user has given it."""
    if nodes == "all":
        return there
    if not isinstance(nodes, int) or not 1 <= nodes <= there:
        raise InvalidArgument(f"nodes={nodes!r}: use 1 to {there}, which the grid has, or 'all'")
    return nodes


class Allowance(NamedTuple):
    """The answer of a limiter. It is true if it was allowed."""

    allowed: bool  #: else nothing was counted
    left: int  #: so many more are allowed now
    retry_after: float  #: seconds until it will be allowed, unless others are faster

    def __bool__(self) -> bool:
        return self.allowed


# ---- what both interfaces do ----

class Entries(Part):
    """A dictionary that is opened when it is first used."""

    def __init__(self, grid: Any, name: str, cache: bool, size: int | str | None, expire: float | None, keys: type, nodes: int | str = 1) -> None:
        if keys not in (str, bytes):
            raise TypeError("keys are str or bytes")
        self.nodes = 1 if nodes == 1 else nodes_of(nodes, grid.config.nodes)
        if self.nodes > 1 and len(name) > SPREAD_NAME_MOST:
            raise InvalidArgument(f"the name of a dictionary on several nodes has up to {SPREAD_NAME_MOST} characters")
        super().__init__(grid, DICT_PREFIX, name, size, {"dict": {"cache": cache, "parts": self.nodes}})
        self.cache, self.keys, self.expire_ms = cache, keys, milliseconds(expire)

    def key(self, key: Any) -> bytes:
        """Return the key as it is stored. A dictionary with text keys also accepts the bytes that a scan yields for a key that is not UTF-8."""
        if not isinstance(key, self.keys) and not (isinstance(key, bytes) and isinstance(decode_text(key), bytes)):
            raise TypeError(f"keys of {self.name} are {self.keys.__name__}, not {type(key).__name__}")
        found: bytes = key.encode() if isinstance(key, str) else key  # type: ignore[assignment]
        if len(found) > KEY_MOST:  # a huge one makes the node close the connection
            raise InvalidArgument(f"a key of {len(found)} bytes: keys have 1 to {KEY_MOST}")
        return found

    def shown(self, key: bytes) -> Any:
        """As the program has it."""
        return decode_text(key) if self.keys is str else key

    def check(self, found: Any) -> Any:
        if not found.HasField("dict"):
            raise FailedPrecondition(f"{self.region} holds no dictionary")
        if found.dict.options.cache != self.cache:
            raise FailedPrecondition(f"{self.name} is a cache: open it with grid.cache()" if found.dict.options.cache else
                                     f"{self.name} is a dictionary and no cache: open it with grid.dict()")
        return found.dict

    # ---- operations ----

    def get(self, key: Any, default: Any) -> Steps[Any]:
        """The value."""
        stored = self.key(key)
        found = yield from self.look(wire.DICT_GET, wire.field(b"\x12", stored), key=stored)
        return decode(found.entry.value) if found.HasField("entry") else default

    def put(self, key: Any, value: Any, expire: float | None, if_absent: bool = False, if_present: bool = False) -> Steps[bool]:
        """Was it stored?"""
        expire_ms = self.expire_ms if expire is None else milliseconds(expire)
        stored = self.key(key)
        message = wire.field(b"\x0a", stored) + wire.field(b"\x12", pack(value))
        if expire_ms:
            message += b"\x18" + wire.varint(expire_ms)
        try:
            yield from self.step("dict_put", message + (b"\x28\1" if if_present else b"\x20\1" if if_absent else b""), key=stored)
        except Refused:
            return False
        return True

    def set_default(self, key: Any, default: Any) -> Steps[Any]:
        """The value that is there, or the new one."""
        while True:
            found = yield from self.get(key, MISSING)
            if found is not MISSING:
                return found
            if (yield from self.put(key, default, None, if_absent=True)):
                return decode(wire.MESSAGES["mcomp.v1.Value"](**encode(default)))

    def add(self, key: Any, delta: float, expire: float | None) -> Steps[Any]:
        """The sum."""
        value = encode(delta)
        if not value.keys() & {"integer", "real"}:
            raise TypeError(f"{delta!r} is no number")
        expire_ms = self.expire_ms if expire is None else milliseconds(expire)
        try:
            found = yield from self._change("dict_add", key, expire_ms=expire_ms, **value)
        except Refused as error:
            if error.refusal == RANGE:
                raise InvalidArgument(f"the sum at {key!r} does not fit into 64 bits; nothing was changed") from None
            raise TypeError(f"the value at {key!r} is not of the type {type(delta).__name__}; nothing was changed") from None
        return decode(found.sum)

    def renew(self, key: Any, expire: float | None) -> Steps[Any]:
        """The value, which has a new end."""
        found = yield from self._change("dict_renew", key, expire_ms=self.expire_ms if expire is None else milliseconds(expire))
        return decode(found.entry.value) if found.found else None

    def pop(self, key: Any, default: Any) -> Steps[Any]:
        """The value, which is removed."""
        found = yield from self._change("dict_remove", key, want_before=True)
        if found.found:
            return decode(found.entry.value)
        if default is MISSING:
            raise KeyNotFound(key)
        return default

    def remove(self, key: Any) -> Steps[bool]:
        """Was it there?"""
        found: bool = (yield from self._change("dict_remove", key)).found
        return found

    def page(self, position: int, only_keys: bool) -> Steps[tuple[list[tuple[Any, Any]], int]]:
        """Some entries, and where the next are: the upper bits are the number of the part; 0: that was all."""
        number, begin = divmod(position, 1 << 64)
        found = yield from self.look(wire.DICT_SCAN, {"from": begin, "only_keys": only_keys}, number=number)
        if found is None:
            return [], 0
        entries = [(self.shown(one.key), None if only_keys else decode(one.value)) for one in found.entries]
        if found.next:
            return entries, number << 64 | found.next
        return entries, number + 1 << 64

    def _change(self, kind: str, key: Any, **fields: Any) -> Steps[Any]:
        stored = self.key(key)
        return (yield from self.step(kind, {"key": stored, **fields}, key=stored))

    def allow(self, key: Any, count: int, limit: int, per: float, strict: bool) -> Steps[Allowance]:
        """Count it, if the limit allows."""
        check_integer(limit, "limit", LIMIT_MAX)
        check_integer(count, "count", LIMIT_MAX)
        try:
            found = yield from self._change("dict_allow_strict" if strict else "dict_allow", key, count=count, limit=limit, period_ms=milliseconds(per))
        except Refused:
            raise TypeError(f"the value at {key!r} of {self.name} does not belong to a limiter; nothing was changed") from None
        one = found.allowance
        return Allowance(one.allowed, one.left, one.retry_after_ms / 1000)


# ---- for threads ----

class _Items(ItemsView[Any, Any]):
    _mapping: Dictionary

    def __iter__(self) -> Iterator[tuple[Any, Any]]:
        return self._mapping._scan(False)


class _Values(ValuesView[Any]):
    _mapping: Dictionary

    def __iter__(self) -> Iterator[Any]:
        return (value for _, value in self._mapping._scan(False))


class Dictionary(MutableMapping[Any, Any]):
    """Keys and values in the grid, made by :meth:`mcomp.Grid.dict` and :meth:`mcomp.Grid.cache`. Programs in all languages share it.

    Values are str, bytes, int, float, or anything that JSON can hold, up to 1 MiB. What you get is a copy: to change it, assign it again. Each method
    that concerns one key takes effect at one instant, and once, also when a server dies. Methods that create a dictionary, such as copy() and ``|``,
    return a local dict.
    """

    __hash__ = object.__hash__  # so that the handle can be a key, or a member of a set

    def __init__(self, grid: Any, entries: Entries) -> None:
        self._grid, self._entries = grid, entries

    def __repr__(self) -> str:
        return f"<mcomp.{'Cache' if self._entries.cache else 'Dictionary'} {self._entries.name}>"

    def _do(self, steps: Steps[Any]) -> Any:
        return self._grid._steps_within(steps, None)

    def __getitem__(self, key: Any) -> Any:
        found = self._do(self._entries.get(key, MISSING))
        if found is MISSING:
            raise KeyNotFound(key)
        return found

    def __setitem__(self, key: Any, value: Any) -> None:
        self._do(self._entries.put(key, value, None))

    def __delitem__(self, key: Any) -> None:
        if not self._do(self._entries.remove(key)):
            raise KeyNotFound(key)

    def __contains__(self, key: object) -> bool:
        return self._do(self._entries.get(key, MISSING)) is not MISSING

    def __len__(self) -> int:
        """Expired entries are not counted."""
        found: int = self._do(self._entries.open(True)).entries
        return found

    def __bool__(self) -> bool:
        return any(True for _ in self)

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Mapping):
            return NotImplemented
        return self is other or self.copy() == dict(other.items())

    def __or__(self, other: Mapping[Any, Any]) -> dict[Any, Any]:
        return self.copy() | dict(other.items()) if isinstance(other, Mapping) else NotImplemented

    def __ror__(self, other: Mapping[Any, Any]) -> dict[Any, Any]:
        return dict(other.items()) | self.copy() if isinstance(other, Mapping) else NotImplemented

    def __ior__(self, other: Any) -> Dictionary:  # type: ignore[misc]  # | returns a local dict
        self.update(other)
        return self

    def copy(self) -> dict[Any, Any]:
        """Return all entries as a local dict. Changes that others make meanwhile may or may not be included."""
        return dict(self._scan(False))

    @staticmethod
    def fromkeys(keys: Iterable[Any], value: Any = None) -> dict[Any, Any]:
        """Return a local dict, as dict.fromkeys() does. Store it with update()."""
        return dict.fromkeys(keys, value)

    def _scan(self, only_keys: bool) -> Iterator[tuple[Any, Any]]:
        position = -1
        while position:
            some, position = self._do(self._entries.page(max(position, 0), only_keys))
            yield from some

    def __iter__(self) -> Iterator[Any]:
        """Each key that is there all the time comes exactly once."""
        return (key for key, _ in self._scan(True))

    def items(self) -> ItemsView[Any, Any]:
        """All entries, with a request for some 64 KB."""
        return _Items(self)

    def values(self) -> ValuesView[Any]:
        """As items()."""
        return _Values(self)

    def get(self, key: Any, default: Any = None) -> Any:
        """The value, or the default."""
        return self._do(self._entries.get(key, default))

    def put(self, key: Any, value: Any, *, expire: float | None = None, if_absent: bool = False, if_present: bool = False) -> bool:
        """Store it, for so many seconds. Returns whether it was stored: not, if there is such a key, or none."""
        found: bool = self._do(self._entries.put(key, value, expire, if_absent=if_absent, if_present=if_present))
        return found

    def add(self, key: Any, delta: float = 1, *, expire: float | None = None) -> Any:
        """Add to a number, and return the sum. An absent key counts as 0; only then does it get an end."""
        return self._do(self._entries.add(key, delta, expire))

    def renew(self, key: Any, expire: float | None = None) -> Any:
        """Give it a new end, so many seconds from now on, and return the value; None: there is no such key."""
        return self._do(self._entries.renew(key, expire))

    def setdefault(self, key: Any, default: Any = None) -> Any:
        """The value that is there; else store the default, and return it."""
        return self._do(self._entries.set_default(key, default))

    def pop(self, key: Any, default: Any = MISSING) -> Any:
        """Remove it, and return the value. Only one program gets it."""
        return self._do(self._entries.pop(key, default))

    def popitem(self) -> tuple[Any, Any]:
        """Remove any entry. Only one program gets it."""
        missing = object()  # None is a value
        for key in self:
            found = self.pop(key, missing)
            if found is not missing:
                return key, found
        raise KeyNotFound("the dictionary is empty")

    def clear(self) -> None:
        """Remove all keys that are there now. Others may put new ones meanwhile, which stay. The time-out counts for each key."""
        for key in self:
            self._do(self._entries.remove(key))


class Limiter:
    """A rate limit for each key; made by :meth:`mcomp.Grid.limiter`."""

    def __init__(self, grid: Any, entries: Entries, limit: int, per: float, strict: bool = False) -> None:
        self._grid, self._entries, self._limit, self._per, self._strict = grid, entries, limit, per, strict

    def allow(self, key: Any, count: int = 1) -> Allowance:
        """Count it, if the limit allows."""
        found: Allowance = self._grid._steps_within(self._entries.allow(key, count, self._limit, self._per, self._strict), None)
        return found


class Dictionaries:
    """The part of :class:`mcomp.Grid` that makes them."""

    def dict(self, name: str, size: int | str | None = None, *, expire: float | None = None, keys: type = str, nodes: int | str = 1) -> Dictionary:
        """The dictionary of this name, which is made when it is first used::

            sessions = grid.dict("sessions")
            sessions["ana"] = {"cart": [3, 7]}
            sessions.add("visits", 1)

        ``size``: bytes of a new one, as a number or "1GiB"; by default it grows while there is room. ``expire``: seconds after which entries end that this
        object stores. ``keys``: str or bytes. ``nodes``: a new one is on so many nodes, or on "all", for more room and speed. Programs that open it later
        find out by themselves."""
        return Dictionary(self, Entries(self, name, False, size, expire, keys, nodes))

    def cache(self, name: str, size: int | str | None = None, *, expire: float | None = None, keys: type = str, nodes: int | str = 1) -> Dictionary:
        """The same, but when it is full, it drops entries that are seldom read."""
        return Dictionary(self, Entries(self, name, True, size, expire, keys, nodes))

    def limiter(self, name: str, limit: int, *, per: float = 1.0, nodes: int | str = 1, strict: bool = False) -> Limiter:
        """A rate limit of ``limit`` in ``per`` seconds, for each key::

            answer = grid.limiter("logins", 10, per=60).allow(address)
            if not answer:
                sys.exit(f"try again in {answer.retry_after} s")

        With ``strict``, at most ``limit`` are allowed in any period. Otherwise it is a token bucket: ``limit`` is the average rate, and up to twice as many
        may be allowed within one period.
        """
        return Limiter(self, Entries(self, name, False, None, None, str, nodes), limit, per, strict)


# ---- for asyncio ----

class AsyncDictionary:
    """As :class:`mcomp.Dictionary`, with coroutines."""

    def __init__(self, grid: Any, entries: Entries) -> None:
        self._grid, self._entries = grid, entries

    async def _do(self, steps: Steps[Any]) -> Any:
        return await self._grid._steps_within(steps, None)

    async def get(self, key: Any, default: Any = None) -> Any:
        """As :meth:`mcomp.Dictionary.get`."""
        return await self._do(self._entries.get(key, default))

    async def put(self, key: Any, value: Any, *, expire: float | None = None, if_absent: bool = False, if_present: bool = False) -> bool:
        """As :meth:`mcomp.Dictionary.put`."""
        found: bool = await self._do(self._entries.put(key, value, expire, if_absent=if_absent, if_present=if_present))
        return found

    async def add(self, key: Any, delta: float = 1, *, expire: float | None = None) -> Any:
        """As :meth:`mcomp.Dictionary.add`."""
        return await self._do(self._entries.add(key, delta, expire))

    async def renew(self, key: Any, expire: float | None = None) -> Any:
        """As :meth:`mcomp.Dictionary.renew`."""
        return await self._do(self._entries.renew(key, expire))

    async def setdefault(self, key: Any, default: Any = None) -> Any:
        """As :meth:`mcomp.Dictionary.setdefault`."""
        return await self._do(self._entries.set_default(key, default))

    async def pop(self, key: Any, default: Any = MISSING) -> Any:
        """As :meth:`mcomp.Dictionary.pop`."""
        return await self._do(self._entries.pop(key, default))

    async def remove(self, key: Any) -> bool:
        """Returns whether it was there."""
        found: bool = await self._do(self._entries.remove(key))
        return found

    async def count(self) -> int:
        """Returns the number of entries, without expired ones."""
        found: int = (await self._do(self._entries.open(True))).entries
        return found

    async def clear(self) -> None:
        """As :meth:`mcomp.Dictionary.clear`."""
        async for key, _ in self._scan(True):
            await self.remove(key)

    async def items(self) -> AsyncIterator[tuple[Any, Any]]:
        """For ``async for``, as :meth:`mcomp.Dictionary.items`."""
        async for one in self._scan(False):
            yield one

    async def _scan(self, only_keys: bool) -> AsyncIterator[tuple[Any, Any]]:
        position = -1
        while position:
            some, position = await self._do(self._entries.page(max(position, 0), only_keys))
            for one in some:
                yield one


class AsyncLimiter:
    """As :class:`mcomp.Limiter`, with a coroutine."""

    def __init__(self, grid: Any, entries: Entries, limit: int, per: float, strict: bool = False) -> None:
        self._grid, self._entries, self._limit, self._per, self._strict = grid, entries, limit, per, strict

    async def allow(self, key: Any, count: int = 1) -> Allowance:
        """As :meth:`mcomp.Limiter.allow`."""
        found: Allowance = await self._grid._steps_within(self._entries.allow(key, count, self._limit, self._per, self._strict), None)
        return found


class AsyncDictionaries:
    """The part of :class:`mcomp.aio.Grid` that makes them."""

    def dict(self, name: str, size: int | str | None = None, *, expire: float | None = None, keys: type = str, nodes: int | str = 1) -> AsyncDictionary:
        """As :meth:`mcomp.Grid.dict`."""
        return AsyncDictionary(self, Entries(self, name, False, size, expire, keys, nodes))

    def cache(self, name: str, size: int | str | None = None, *, expire: float | None = None, keys: type = str, nodes: int | str = 1) -> AsyncDictionary:
        """As :meth:`mcomp.Grid.cache`."""
        return AsyncDictionary(self, Entries(self, name, True, size, expire, keys, nodes))

    def limiter(self, name: str, limit: int, *, per: float = 1.0, nodes: int | str = 1, strict: bool = False) -> AsyncLimiter:
        """As :meth:`mcomp.Grid.limiter`."""
        return AsyncLimiter(self, Entries(self, name, False, None, None, str, nodes), limit, per, strict)
