# SPDX-License-Identifier: Apache-2.0
"""Views of dictionaries that read through a near cache, blocking and for asyncio. See _data/near_cache.py."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator
from typing import Any

from .._base.handle import Handle, allow_multiprocessing
from .._base.portable import boot_time
from .._base.units import Duration, Size, to_bytes, to_seconds
from .._data.near_cache import NearCache, NearCacheStats, Reading
from .._data.driver import Steps
from ..errors import InvalidArgument, KeyNotFound
from . import batches
from .aio_dicts import AsyncDictionary
from .dict_ops import MISSING, DictOps
from .dicts import Dictionary
from .values import decode, decode_json


def _to_reading(sent_at: float, entry: Any) -> Reading:
    """Converts a DictEntry message, or None. Keeping the message would keep the entire response in memory."""
    if entry is None or not entry.version:
        return sent_at, math.inf, None, False
    expires_at = sent_at + (entry.left_ms - 1) / 1000 if entry.left_ms else math.inf  # left_ms is rounded up
    is_json = entry.value.HasField("json")
    return sent_at, expires_at, entry.value.json if is_json else decode(entry.value), is_json


class _CachedView(Handle):
    """The state and operations that the blocking and the asyncio view share."""

    _grid: Any
    _entries: DictOps

    def __init__(self, source: Dictionary | AsyncDictionary, max_age: Duration, max_bytes: Size | None) -> None:  # pylint: disable=super-init-not-called
        allow_multiprocessing(type(self))
        vars(self).update(vars(source))
        self._source: Any = getattr(source, "_source", source)
        self._max_age, self._max_bytes = to_seconds(max_age), to_bytes(max_bytes, "max_bytes")
        if max_age is None or not self._max_age >= 0:
            raise InvalidArgument(f"max_age={max_age!r} is not a valid duration: use 0 or more seconds")
        if self._max_bytes is not None and not 0 < self._max_bytes < math.inf:
            raise InvalidArgument(f"max_bytes={max_bytes!r} is not a valid size: use bytes above 0, such as '16MiB'")
        self._encode_key: Any = str.encode if self._entries.keys is str else self._entries.key
        self._has_serializer = self._entries.codec.serializer is not None
        self._open_cache(resizes=True)

    def _reduce_to_reference(self) -> Any:
        """Omits the near cache, since each process has its own."""
        return type(self), (self._source.shared(), self._max_age, self._max_bytes), {"_is_shared": self._is_shared}

    def stats(self) -> NearCacheStats:
        """Return the counters of the near cache, which all views of this dictionary on this Grid share."""
        return self._open_cache().stats()

    def invalidate(self, key: Any = MISSING) -> None:
        """Remove a key from the near cache, or all keys if none is given. The dictionary does not change."""
        self._entries.invalidate_cached(None if key is MISSING else (self._entries.key(key),))

    def _open_cache(self, resizes: bool = False) -> NearCache:
        cache: NearCache = self._grid._options.near_caches.open(self._entries.region, self._max_bytes, resizes)
        self._cache = NearCache(cache.lock) if self._entries.name_problem else cache  # a refused name gets no hits
        return cache

    def _find(self, key: Any) -> Reading | None:
        """Returns the key's reading and counts a hit, if it is recent enough. An invalid key is a miss."""
        cache = self._cache
        try:
            reading = cache.slots[self._encode_key(key)].reading
        except (KeyError, TypeError):
            return None
        now = boot_time()
        if now - reading[0] < self._max_age and now < reading[1] and not self._grid._closed:
            cache.hits += 1
            return reading
        return None

    def _load(self, reading: Reading, default: Any) -> Any:
        """Returns a value that the caller may modify."""
        _, _, value, is_json = reading
        if value is None:
            return default
        if is_json:
            value = decode_json(value)
        return self._entries.codec.load(value) if self._has_serializer else value

    def _fetch(self, key: Any) -> Steps[Reading]:
        stored, cache = self._entries.key(key), self._open_cache()
        slot, sent_at = cache.reserve(stored), boot_time()
        reading = _to_reading(sent_at, (yield from self._entries.fetch(key)))
        cache.fill(stored, slot, reading)
        return reading

    def _get_many(self, keys: list[Any]) -> Steps[dict[Any, Any]]:
        readings = {key: self._find(key) for key in dict.fromkeys(keys)}
        missed = [key for key, reading in readings.items() if reading is None]
        if missed:
            stored, cache = list(map(self._entries.key, missed)), self._open_cache()
            slots, sent_at = list(map(cache.reserve, stored)), boot_time()
            for index, entry in (yield from batches.fetch_many(self._entries, stored)).items():
                reading = readings[missed[index]] = _to_reading(sent_at, entry)
                cache.fill(stored[index], slots[index], reading)
        return {key: self._load(one, None) for key, one in readings.items() if one and one[2] is not None}


class CachedDictionary(_CachedView, Dictionary):
    """A dictionary whose ``get``, ``get_many``, ``[]`` and ``in`` use a near cache. All other methods go to the grid.
    Created by :meth:`Dictionary.cached`. Thread-safe."""

    def get(self, key: Any, default: Any = None) -> Any:
        return self._load(self._find(key) or self._run(self._fetch(key)), default)

    def __getitem__(self, key: Any) -> Any:
        found = self._load(self._find(key) or self._run(self._fetch(key)), MISSING)
        if found is MISSING:
            raise KeyNotFound(key)
        return found

    def __iter__(self) -> Iterator[Any]:
        """Iterate over the current keys. They no longer count as missing, so the loop can look them up."""
        for key in super().__iter__():
            slot = self._cache.slots.get(self._entries.key(key))
            if slot is not None and slot.reading[2] is None:
                self.invalidate(key)
            yield key

    def __contains__(self, key: object) -> bool:
        return (self._find(key) or self._run(self._fetch(key)))[2] is not None

    def get_many(self, keys: Iterable[Any], *, timeout: Duration | None = None) -> dict[Any, Any]:
        run = self._grid._steps if timeout is None else self._grid._steps_within
        found: dict[Any, Any] = run(self._get_many(batches.list_keys(keys)), timeout)
        return found


class AsyncCachedDictionary(_CachedView, AsyncDictionary):
    """Like :class:`mcomp.CachedDictionary`, with coroutines. Its calls keep their order with those of the dictionary
    object that created it."""

    def _find_or_fetch(self, key: Any) -> Steps[Reading]:
        return self._find(key) or (yield from self._fetch(key))

    async def get(self, key: Any, default: Any = None) -> Any:
        reading = self._find(key) if self._order.is_idle(key) else None
        if reading is not None:
            return self._load(reading, default)
        return self._load(await self._order.run(self._find_or_fetch(key), key, "read"), default)

    async def get_many(self, keys: Iterable[Any], *, timeout: Duration | None = None) -> dict[Any, Any]:
        names = batches.list_keys(keys)
        return await self._order.run_batch(self._get_many(names), names, "read", timeout)
