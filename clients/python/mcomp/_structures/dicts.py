# SPDX-License-Identifier: Apache-2.0
"""Dictionaries, caches and rate limiters. A node executes each operation on an entry atomically; see docs/use/dictionaries.md.

Operations are generators of calls, so that the blocking and the asyncio interface share them.
"""
from __future__ import annotations

import zlib
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping, MutableMapping
from collections.abc import ItemsView, ValuesView
from typing import Any, NamedTuple

from .._base import wire
from .._data.regions import DICT_PREFIX, Steps
from ..errors import FailedPrecondition, InvalidArgument, KeyNotFound, NotFound
from .layout import HASHES
from .parts import RANGE, Refused, Structure, check_integer, milliseconds
from .requests import part_request
from .values import decode, decode_text, encode, pack

MISSING: Any = object()
KEY_BYTES_MAX = 1024
LIMIT_MAX = (1 << 32) - 1  # largest limit or count of a limiter
PARTITIONED_NAME_MAX = 55  # limit for the name of a partitioned dictionary, in characters


def parse_node_count(nodes: int | str, grid_nodes: int) -> int:
    """Validates the ``nodes`` argument, and returns it as a number."""
    if nodes == "all":
        return grid_nodes
    if not isinstance(nodes, int) or not 1 <= nodes <= grid_nodes:
        raise InvalidArgument(f"nodes={nodes!r}: use 1 to {grid_nodes}, which the grid has, or 'all'")
    return nodes


class Allowance(NamedTuple):
    """The result of :meth:`Limiter.allow`. It is truthy if the request was allowed."""

    allowed: bool  #: if false, nothing was counted
    left: int  #: how many more are allowed right now
    retry_after: float  #: seconds until the request would be allowed, unless others use up the quota first

    def __bool__(self) -> bool:
        return self.allowed


# ---- shared by both interfaces ----

class ScanRange(NamedTuple):
    """Keys that a scan has yet to return: those with hashes from `first` to `last`, from the cursor on."""

    first: int = 0
    last: int = HASHES - 1
    cursor: int = 0


class DictOps(Structure):
    """The operations on a dictionary, which is opened on first use."""

    def __init__(self, grid: Any, name: str, cache: bool, size: int | str | None, expire: float | None, keys: type, nodes: int | str = 1) -> None:
        if keys not in (str, bytes):
            raise TypeError("keys are str or bytes")
        self.nodes = 1 if nodes == 1 else parse_node_count(nodes, grid.config.nodes)
        if self.nodes > 1 and len(name) > PARTITIONED_NAME_MAX:
            raise InvalidArgument(f"the name of a dictionary on several nodes has up to {PARTITIONED_NAME_MAX} characters")
        super().__init__(grid, DICT_PREFIX, name, size, {"dict": {"cache": cache, "parts": self.nodes}})
        self.cache, self.keys, self.expire_ms = cache, keys, milliseconds(expire)

    def key(self, key: Any) -> bytes:
        """Return the key as it is stored. A dictionary with text keys also accepts the bytes that a scan yields for a key that is not UTF-8."""
        if not isinstance(key, self.keys) and not (isinstance(key, bytes) and isinstance(decode_text(key), bytes)):
            raise TypeError(f"keys of {self.name} are {self.keys.__name__}, not {type(key).__name__}")
        found: bytes = key.encode() if isinstance(key, str) else key  # type: ignore[assignment]
        if len(found) > KEY_BYTES_MAX:  # a huge key would make the node close the connection
            raise InvalidArgument(f"a key of {len(found)} bytes: keys have 1 to {KEY_BYTES_MAX}")
        return found

    def decode_key(self, key: bytes) -> Any:
        """Converts a stored key to the type that the application uses."""
        return decode_text(key) if self.keys is str else key

    def check_state(self, found: Any) -> Any:
        if not found.HasField("dict"):
            raise FailedPrecondition(f"{self.region} holds no dictionary")
        if found.dict.options.cache != self.cache:
            raise FailedPrecondition(f"{self.name} is a cache: open it with grid.cache()" if found.dict.options.cache else
                                     f"{self.name} is a dictionary and no cache: open it with grid.dict()")
        return found.dict

    # ---- operations ----

    def get(self, key: Any, default: Any) -> Steps[Any]:
        """Returns the key's value, or `default`."""
        stored = self.key(key)
        found = yield from self.query(wire.DICT_GET, wire.field(b"\x12", stored), key=stored)
        return decode(found.entry.value) if found.HasField("entry") else default

    def put(self, key: Any, value: Any, expire: float | None, if_absent: bool = False, if_present: bool = False) -> Steps[bool]:
        """Stores a value. Returns false if the condition did not hold."""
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
        """Returns the key's value, after storing `default` if the key is absent."""
        while True:
            found = yield from self.get(key, MISSING)
            if found is not MISSING:
                return found
            if (yield from self.put(key, default, None, if_absent=True)):
                return decode(wire.MESSAGES["mcomp.v1.Value"](**encode(default)))

    def add(self, key: Any, delta: float, expire: float | None) -> Steps[Any]:
        """Adds to the key's number, and returns the sum."""
        value = encode(delta)
        if not value.keys() & {"integer", "real"}:
            raise TypeError(f"{delta!r} is not a number")
        expire_ms = self.expire_ms if expire is None else milliseconds(expire)
        try:
            found = yield from self._change("dict_add", key, expire_ms=expire_ms, **value)
        except Refused as error:
            if error.refusal == RANGE:
                raise InvalidArgument(f"the sum at {key!r} does not fit into 64 bits; nothing was changed") from None
            raise TypeError(f"the value at {key!r} is not of the type {type(delta).__name__}; nothing was changed") from None
        return decode(found.sum)

    def renew(self, key: Any, expire: float | None) -> Steps[Any]:
        """Resets the key's expiry. Returns its value, or None if it is absent."""
        found = yield from self._change("dict_renew", key, expire_ms=self.expire_ms if expire is None else milliseconds(expire))
        return decode(found.entry.value) if found.found else None

    def pop(self, key: Any, default: Any) -> Steps[Any]:
        """Removes the key and returns its value."""
        found = yield from self._change("dict_remove", key, want_before=True)
        if found.found:
            return decode(found.entry.value)
        if default is MISSING:
            raise KeyNotFound(key)
        return default

    def remove(self, key: Any) -> Steps[bool]:
        """Removes the key. Returns true if it existed."""
        found: bool = (yield from self._change("dict_remove", key)).found
        return found

    def scan_page(self, pending: list[ScanRange], only_keys: bool) -> Steps[list[tuple[Any, Any]]]:
        """Returns a page of entries from the last range in `pending`, and replaces that range with what remains of it. The halves of a split part keep its
        slots, so both continue at the same cursor."""
        first, last, cursor = pending[-1]
        while True:
            layout = self.layout or (yield from self.get_layout())
            part = layout.part_at(first)
            try:
                found = yield part_request(self.grid.config, part, wire.DICT_SCAN, {"from": cursor, "only_keys": only_keys})
                break
            except NotFound:
                self.forget(layout, part)
        pending.pop()
        if part.last < last:
            pending.append(ScanRange(part.last + 1, last, cursor))
        if found.next:
            pending.append(ScanRange(first, min(last, part.last), found.next))
        entries = found.entries
        if part.first < first or part.last > last:  # a restore has undone a split
            entries = [one for one in entries if first <= zlib.crc32(one.key) <= last]
        return [(self.decode_key(one.key), None if only_keys else decode(one.value)) for one in entries]

    def _change(self, kind: str, key: Any, **fields: Any) -> Steps[Any]:
        stored = self.key(key)
        return (yield from self.step(kind, {"key": stored, **fields}, key=stored))

    def allow(self, key: Any, count: int, limit: int, per: float, strict: bool) -> Steps[Allowance]:
        """Counts `count` requests against the key's rate limit, if it allows them."""
        check_integer(limit, "limit", LIMIT_MAX)
        check_integer(count, "count", LIMIT_MAX)
        try:
            found = yield from self._change("dict_allow_strict" if strict else "dict_allow", key, count=count, limit=limit, period_ms=milliseconds(per))
        except Refused:
            raise TypeError(f"the value at {key!r} of {self.name} does not belong to a limiter; nothing was changed") from None
        one = found.allowance
        return Allowance(one.allowed, one.left, one.retry_after_ms / 1000)


# ---- blocking interface ----

class _Items(ItemsView[Any, Any]):
    _mapping: Dictionary

    def __iter__(self) -> Iterator[tuple[Any, Any]]:
        return self._mapping._scan(False)


class _Values(ValuesView[Any]):
    _mapping: Dictionary

    def __iter__(self) -> Iterator[Any]:
        return (value for _, value in self._mapping._scan(False))


class Dictionary(MutableMapping[Any, Any]):
    """A mapping stored in the grid, which programs in all languages can share. Created by :meth:`mcomp.Grid.dict` and :meth:`mcomp.Grid.cache`.

    Values are str, bytes, int, float or anything JSON-serializable, up to 1 MiB. Reading returns a copy: to change a value, assign it again. Each method on
    a single key takes effect atomically and once, even if a server dies. Methods that build a dictionary, such as copy() and ``|``, return a local dict.
    """

    __hash__ = object.__hash__  # lets the handle be a dict key or a set member

    def __init__(self, grid: Any, entries: DictOps) -> None:
        self._grid, self._entries = grid, entries

    def __repr__(self) -> str:
        return f"<mcomp.{'Cache' if self._entries.cache else 'Dictionary'} {self._entries.name}>"

    def _run(self, steps: Steps[Any]) -> Any:
        return self._grid._steps_within(steps, None)

    def __getitem__(self, key: Any) -> Any:
        found = self._run(self._entries.get(key, MISSING))
        if found is MISSING:
            raise KeyNotFound(key)
        return found

    def __setitem__(self, key: Any, value: Any) -> None:
        self._run(self._entries.put(key, value, None))

    def __delitem__(self, key: Any) -> None:
        if not self._run(self._entries.remove(key)):
            raise KeyNotFound(key)

    def __contains__(self, key: object) -> bool:
        return self._run(self._entries.get(key, MISSING)) is not MISSING

    def __len__(self) -> int:
        """Return the number of entries, excluding expired ones."""
        found: int = self._run(self._entries.open(True)).entries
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
        pending = [ScanRange()]
        while pending:
            yield from self._run(self._entries.scan_page(pending, only_keys))

    def __iter__(self) -> Iterator[Any]:
        """Iterate over the keys. A key that exists throughout the iteration is yielded exactly once."""
        return (key for key, _ in self._scan(True))

    def items(self) -> ItemsView[Any, Any]:
        """Return a view of all entries. Iterating fetches about 64 KB per request."""
        return _Items(self)

    def values(self) -> ValuesView[Any]:
        """Return a view of all values, fetched like items()."""
        return _Values(self)

    def get(self, key: Any, default: Any = None) -> Any:
        """Return the key's value, or ``default`` if it is absent."""
        return self._run(self._entries.get(key, default))

    def put(self, key: Any, value: Any, *, expire: float | None = None, if_absent: bool = False, if_present: bool = False) -> bool:
        """Store a value, which expires after ``expire`` seconds. Returns false if ``if_absent`` or ``if_present`` prevented that."""
        found: bool = self._run(self._entries.put(key, value, expire, if_absent=if_absent, if_present=if_present))
        return found

    def add(self, key: Any, delta: float = 1, *, expire: float | None = None) -> Any:
        """Add to a number and return the sum. An absent key counts as 0, and ``expire`` applies only in that case."""
        return self._run(self._entries.add(key, delta, expire))

    def renew(self, key: Any, expire: float | None = None) -> Any:
        """Make the key expire ``expire`` seconds from now. Returns its value, or None if it is absent."""
        return self._run(self._entries.renew(key, expire))

    def setdefault(self, key: Any, default: Any = None) -> Any:
        """Return the key's value. If the key is absent, store ``default`` and return that."""
        return self._run(self._entries.set_default(key, default))

    def pop(self, key: Any, default: Any = MISSING) -> Any:
        """Remove the key and return its value. Only one of several concurrent callers gets it."""
        return self._run(self._entries.pop(key, default))

    def popitem(self) -> tuple[Any, Any]:
        """Remove and return an arbitrary entry. Only one of several concurrent callers gets it."""
        missing = object()  # None is a valid value
        for key in self:
            found = self.pop(key, missing)
            if found is not missing:
                return key, found
        raise KeyNotFound("the dictionary is empty")

    def clear(self) -> None:
        """Remove all current keys. Keys added concurrently may remain. The timeout applies to each key."""
        for key in self:
            self._run(self._entries.remove(key))


class Limiter:
    """A per-key rate limiter. Created by :meth:`mcomp.Grid.limiter`."""

    def __init__(self, grid: Any, entries: DictOps, limit: int, per: float, strict: bool = False) -> None:
        self._grid, self._entries, self._limit, self._per, self._strict = grid, entries, limit, per, strict

    def allow(self, key: Any, count: int = 1) -> Allowance:
        """Count ``count`` requests for the key, if the limit allows them."""
        found: Allowance = self._grid._steps_within(self._entries.allow(key, count, self._limit, self._per, self._strict), None)
        return found


class DictMixin:
    """Mixin that adds dict(), cache() and limiter() to :class:`mcomp.Grid`."""

    def dict(self, name: str, size: int | str | None = None, *, expire: float | None = None, keys: type = str, nodes: int | str = 1) -> Dictionary:
        """Return the dictionary with this name, which is created on first use::

            sessions = grid.dict("sessions")
            sessions["ana"] = {"cart": [3, 7]}
            sessions.add("visits", 1)

        It grows as needed. ``size``: its initial size, in bytes or as "1GiB". ``expire``: lifetime in seconds of the entries stored through this object.
        ``keys``: str or bytes. ``nodes``: partition a new dictionary over this many nodes, or "all", for more speed. Programs that open it later detect this.
        """
        return Dictionary(self, DictOps(self, name, False, size, expire, keys, nodes))

    def cache(self, name: str, size: int | str | None = None, *, expire: float | None = None, keys: type = str, nodes: int | str = 1) -> Dictionary:
        """Like :meth:`dict`, but when it is full, it evicts entries that are rarely read."""
        return Dictionary(self, DictOps(self, name, True, size, expire, keys, nodes))

    def limiter(self, name: str, limit: int, *, per: float = 1.0, nodes: int | str = 1, strict: bool = False) -> Limiter:
        """A rate limit of ``limit`` in ``per`` seconds, for each key::

            answer = grid.limiter("logins", 10, per=60).allow(address)
            if not answer:
                sys.exit(f"try again in {answer.retry_after} s")

        With ``strict``, at most ``limit`` are allowed in any period. Otherwise it is a token bucket: ``limit`` is the average rate, and up to twice as many
        may be allowed within one period.
        """
        return Limiter(self, DictOps(self, name, False, None, None, str, nodes), limit, per, strict)


# ---- asyncio interface ----

class AsyncDictionary:
    """Like :class:`mcomp.Dictionary`, with coroutines."""

    def __init__(self, grid: Any, entries: DictOps) -> None:
        self._grid, self._entries = grid, entries

    async def _run(self, steps: Steps[Any]) -> Any:
        return await self._grid._steps_within(steps, None)

    async def get(self, key: Any, default: Any = None) -> Any:
        """Like :meth:`mcomp.Dictionary.get`."""
        return await self._run(self._entries.get(key, default))

    async def put(self, key: Any, value: Any, *, expire: float | None = None, if_absent: bool = False, if_present: bool = False) -> bool:
        """Like :meth:`mcomp.Dictionary.put`."""
        found: bool = await self._run(self._entries.put(key, value, expire, if_absent=if_absent, if_present=if_present))
        return found

    async def add(self, key: Any, delta: float = 1, *, expire: float | None = None) -> Any:
        """Like :meth:`mcomp.Dictionary.add`."""
        return await self._run(self._entries.add(key, delta, expire))

    async def renew(self, key: Any, expire: float | None = None) -> Any:
        """Like :meth:`mcomp.Dictionary.renew`."""
        return await self._run(self._entries.renew(key, expire))

    async def setdefault(self, key: Any, default: Any = None) -> Any:
        """Like :meth:`mcomp.Dictionary.setdefault`."""
        return await self._run(self._entries.set_default(key, default))

    async def pop(self, key: Any, default: Any = MISSING) -> Any:
        """Like :meth:`mcomp.Dictionary.pop`."""
        return await self._run(self._entries.pop(key, default))

    async def remove(self, key: Any) -> bool:
        """Remove the key. Returns true if it existed."""
        found: bool = await self._run(self._entries.remove(key))
        return found

    async def count(self) -> int:
        """Return the number of entries, excluding expired ones."""
        found: int = (await self._run(self._entries.open(True))).entries
        return found

    async def clear(self) -> None:
        """Like :meth:`mcomp.Dictionary.clear`."""
        async for key, _ in self._scan(True):
            await self.remove(key)

    async def items(self) -> AsyncIterator[tuple[Any, Any]]:
        """Like :meth:`mcomp.Dictionary.items`, for ``async for``."""
        async for one in self._scan(False):
            yield one

    async def _scan(self, only_keys: bool) -> AsyncIterator[tuple[Any, Any]]:
        pending = [ScanRange()]
        while pending:
            for one in await self._run(self._entries.scan_page(pending, only_keys)):
                yield one


class AsyncLimiter:
    """Like :class:`mcomp.Limiter`, with a coroutine."""

    def __init__(self, grid: Any, entries: DictOps, limit: int, per: float, strict: bool = False) -> None:
        self._grid, self._entries, self._limit, self._per, self._strict = grid, entries, limit, per, strict

    async def allow(self, key: Any, count: int = 1) -> Allowance:
        """Like :meth:`mcomp.Limiter.allow`."""
        found: Allowance = await self._grid._steps_within(self._entries.allow(key, count, self._limit, self._per, self._strict), None)
        return found


class AsyncDictMixin:
    """Mixin that adds dict(), cache() and limiter() to :class:`mcomp.aio.Grid`."""

    def dict(self, name: str, size: int | str | None = None, *, expire: float | None = None, keys: type = str, nodes: int | str = 1) -> AsyncDictionary:
        """Like :meth:`mcomp.Grid.dict`."""
        return AsyncDictionary(self, DictOps(self, name, False, size, expire, keys, nodes))

    def cache(self, name: str, size: int | str | None = None, *, expire: float | None = None, keys: type = str, nodes: int | str = 1) -> AsyncDictionary:
        """Like :meth:`mcomp.Grid.cache`."""
        return AsyncDictionary(self, DictOps(self, name, True, size, expire, keys, nodes))

    def limiter(self, name: str, limit: int, *, per: float = 1.0, nodes: int | str = 1, strict: bool = False) -> AsyncLimiter:
        """Like :meth:`mcomp.Grid.limiter`."""
        return AsyncLimiter(self, DictOps(self, name, False, None, None, str, nodes), limit, per, strict)
