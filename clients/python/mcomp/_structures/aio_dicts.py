# SPDX-License-Identifier: Apache-2.0
"""Dictionaries, caches and rate limiters for asyncio. See dicts.py."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from typing import TYPE_CHECKING, Any

from .._base.handle import Handle
from .._base.units import Duration, Size
from . import batches
from .batches import Pairs
from .dict_ops import MISSING, Allowance, DictOps, Entry, Modification, ScanRange, given_version, is_strict_limiter
from .values import Serializer

if TYPE_CHECKING:
    from .cached_dicts import AsyncCachedDictionary


class AsyncDictionary(Handle):
    """Like :class:`mcomp.Dictionary`, with coroutines."""

    _PICKLE_ERROR = (
        "a pickle or copy of an mcomp dictionary would have no entries: read them with d.items(), "
        "or pass d.shared() to the workers of joblib, Ray or dask"
    )

    def __init__(self, grid: Any, entries: DictOps) -> None:
        super().__init__()
        self._grid, self._entries = grid, entries
        self._order = entries.create_call_order()

    def cached(self, max_age: Duration, *, max_bytes: Size | None = None) -> AsyncCachedDictionary:
        """Like :meth:`mcomp.Dictionary.cached`."""
        from .cached_dicts import AsyncCachedDictionary

        return AsyncCachedDictionary(self, max_age, max_bytes)

    async def get(self, key: Any, default: Any = None) -> Any:
        """Like :meth:`mcomp.Dictionary.get`."""
        return await self._order.run(self._entries.get(key, default), key, "read")

    async def entry(self, key: Any) -> Entry | None:
        """Like :meth:`mcomp.Dictionary.entry`."""
        found: Entry | None = await self._order.run(self._entries.entry(key), key, "read")
        return found

    async def put(
        self,
        key: Any,
        value: Any,
        *,
        expire: Duration | None = None,
        if_absent: bool = False,
        if_present: bool = False,
        if_version: int = MISSING,
        keep_expiry: bool = False,
    ) -> bool:
        """Like :meth:`mcomp.Dictionary.put`."""
        entries = self._entries
        is_busy = isinstance(key, entries.keys) and key in self._order.newest
        if is_busy and not (if_absent or if_present or keep_expiry) and if_version is MISSING:
            fields = {"key": entries.key(key), "value": entries.codec.encode(value)}
            await self._order.append("dict_put", {**fields, "expire_ms": entries.resolve_expiry(expire)}, key)
            return True
        found: bool = await self._order.run(
            entries.put(key, value, expire, if_absent, if_present, given_version(if_version), keep_expiry), key
        )
        return found

    async def modify(
        self, key: Any, function: Callable[[Any], Any], *, default: Any = None, expire: Duration | None = None
    ) -> Any:
        """Like :meth:`mcomp.Dictionary.modify`. The function may be a coroutine function."""
        change, grid = Modification(self._entries, key, default, expire), self._grid
        windows = grid._get_windows()
        return await windows.run(
            windows.get(change.identity), grid._options.timeout, lambda left: self._modify(change, function, left)
        )

    async def _modify(self, change: Modification, function: Callable[[Any], Any], timeout: float) -> Any:
        import asyncio  # imported lazily, since it is slow to load

        key, granted = change.key, asyncio.get_running_loop().create_future()
        with change.lock(lambda: granted.set_result(None), timeout) as lock:
            while seconds := lock.wait_seconds():
                await asyncio.wait([granted], timeout=seconds)
            while True:
                value = function(await self._order.run(change.read(), key, "read"))
                if isinstance(value, Awaitable):
                    value = await value
                if await self._order.run(change.write(value), key):
                    return value
                await asyncio.sleep(change.retry_pause())

    async def get_many(self, keys: Iterable[Any], *, timeout: Duration | None = None) -> dict[Any, Any]:
        """Like :meth:`mcomp.Dictionary.get_many`."""
        names = batches.list_keys(keys)
        return await self._order.run_batch(batches.get_many(self._entries, names), names, "read", timeout)

    async def put_many(self, items: Pairs, *, expire: Duration | None = None, timeout: Duration | None = None) -> None:
        """Like :meth:`mcomp.Dictionary.put_many`."""
        unique = batches.collect_items(items)
        await self._order.run_batch(batches.put_many(self._entries, unique, expire), unique, "write", timeout)

    async def delete_many(self, keys: Iterable[Any], *, timeout: Duration | None = None) -> int:
        """Like :meth:`mcomp.Dictionary.delete_many`."""
        names = batches.list_keys(keys)
        return await self._order.run_batch(batches.remove_many(self._entries, names), names, "write", timeout)

    async def add(self, key: Any, delta: float = 1, *, expire: Duration | None = None, if_present: bool = False) -> Any:
        """Like :meth:`mcomp.Dictionary.add`."""
        return await self._order.run(self._entries.add(key, delta, expire, if_present), key, "add")

    async def ttl(self, key: Any) -> float | None:
        """Like :meth:`mcomp.Dictionary.ttl`."""
        found: float | None = await self._order.run(self._entries.ttl(key), key, "read")
        return found

    async def persist(self, key: Any) -> bool:
        """Like :meth:`mcomp.Dictionary.persist`."""
        found: bool = await self._order.run(self._entries.persist(key), key)
        return found

    async def renew(self, key: Any, expire: Duration | None = None) -> Any:
        """Like :meth:`mcomp.Dictionary.renew`."""
        return await self._order.run(self._entries.renew(key, expire), key)

    async def setdefault(self, key: Any, default: Any = None) -> Any:
        """Like :meth:`mcomp.Dictionary.setdefault`."""
        return await self._order.run(self._entries.set_default(key, default), key)

    async def pop(self, key: Any, default: Any = MISSING) -> Any:
        """Like :meth:`mcomp.Dictionary.pop`."""
        return await self._order.run(self._entries.pop(key, default), key)

    async def delete(self, key: Any, *, if_version: int = MISSING) -> bool:
        """Like :meth:`mcomp.Dictionary.delete`."""
        found: bool = await self._order.run(self._entries.remove(key, given_version(if_version)), key)
        return found

    remove = delete

    async def count(self) -> int:
        """Return the number of entries, excluding expired ones."""
        found: int = (await self._grid._steps_within(self._entries.read_state(), None)).entries
        return found

    async def clear(self) -> None:
        """Like :meth:`mcomp.Dictionary.clear`."""
        await self._order.run_batch(self._entries.clear())

    async def drop(self) -> None:
        """Like :meth:`mcomp.Dictionary.drop`."""
        await self._order.run_batch(self._entries.drop())

    def items(self) -> AsyncIterator[tuple[Any, Any]]:
        """Like :meth:`mcomp.Dictionary.items`, for ``async for``."""
        return self.scan()

    async def scan(self, prefix: str | bytes = "", *, keys_only: bool = False) -> AsyncIterator[Any]:
        """Like :meth:`mcomp.Dictionary.scan`, for ``async for``."""
        pending, stored_prefix = [ScanRange()], self._entries.encode_prefix(prefix)
        while pending:
            for one in await self._grid._steps_within(self._entries.scan_page(pending, keys_only, stored_prefix), None):
                yield one[0] if keys_only else one


class AsyncLimiter:
    """Like :class:`mcomp.Limiter`, with coroutines."""

    def __init__(self, grid: Any, entries: DictOps, limit: int, per: Duration, strict: bool) -> None:
        self._grid, self._entries, self._limit, self._per, self._strict = grid, entries, limit, per, strict
        self._order = entries.create_call_order()

    async def allow(self, key: Any, count: int = 1) -> Allowance:
        """Like :meth:`mcomp.Limiter.allow`."""
        found: Allowance = await self._order.admit(
            self._entries.allow(key, count, self._limit, self._per, self._strict), key
        )
        return found

    async def peek(self, key: Any, count: int = 1) -> Allowance:
        """Like :meth:`mcomp.Limiter.peek`."""
        found: Allowance = await self._order.admit(
            self._entries.peek(key, count, self._limit, self._per, self._strict), key
        )
        return found

    async def reset(self, key: Any) -> None:
        """Like :meth:`mcomp.Limiter.reset`."""
        await self._grid._steps_within(self._entries.reset_limit(key), None)

    async def drop(self) -> None:
        """Like :meth:`mcomp.Limiter.drop`."""
        await self._grid._steps(self._entries.drop_limiter(), None)


class AsyncDictMixin:
    """Mixin that adds dict(), cache() and limiter() to :class:`mcomp.aio.Grid`."""

    def dict(
        self,
        name: str,
        size: Size | None = None,
        *,
        expire: Duration | None = None,
        keys: type = str,
        nodes: int | str | None = None,
        serializer: Serializer | None = None,
    ) -> AsyncDictionary:
        """Like :meth:`mcomp.Grid.dict`."""
        return AsyncDictionary(self, DictOps(self, name, False, size, expire, keys, nodes, serializer))

    def cache(
        self,
        name: str,
        size: Size | None = None,
        *,
        expire: Duration | None = None,
        keys: type = str,
        nodes: int | str | None = None,
        serializer: Serializer | None = None,
    ) -> AsyncDictionary:
        """Like :meth:`mcomp.Grid.cache`."""
        return AsyncDictionary(self, DictOps(self, name, True, size, expire, keys, nodes, serializer))

    def limiter(
        self, name: str, limit: int, *, per: Duration = 1.0, nodes: int | str | None = None, strict: bool = True
    ) -> AsyncLimiter:
        """Like :meth:`mcomp.Grid.limiter`."""
        return AsyncLimiter(
            self, DictOps(self, name, False, None, None, str, nodes), limit, per, is_strict_limiter(strict)
        )
