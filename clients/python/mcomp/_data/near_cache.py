# SPDX-License-Identifier: Apache-2.0
"""The storage of near caches: one cache for each dictionary of a Grid, which all its cached views share.

A read reserves the key's slot before it sends its request, and fills that slot with the response. A write removes the
slot when it finishes, whatever its outcome. So a response that a write has overtaken is never cached."""

from __future__ import annotations

import math
import sys
from collections import OrderedDict
from collections.abc import Iterable
from typing import Any, NamedTuple

from .._base.threads import unpatched

DEFAULT_MAX_BYTES = 16 << 20
CACHES_MAX = 1024  # per Grid
SLOT_OVERHEAD_BYTES = 350
# The time at which the request was sent, the time at which the entry expires, its value or None if it is absent, and
# whether the value is JSON that has yet to be decoded.
Reading = tuple[float, float, Any, bool]
NO_READING: Reading = (-math.inf, -math.inf, None, False)


class NearCacheStats(NamedTuple):
    """The result of :meth:`CachedDictionary.stats`."""

    hits: int  #: keys that were read from this process's memory
    misses: int  #: keys that were requested from the grid
    evictions: int  #: keys that were removed to stay within ``max_bytes``
    entries: int  #: keys in memory, including absent and outdated ones
    bytes: int  #: an estimate of the memory that they use


class Slot:
    """The cached state of one key."""

    __slots__ = ("reading", "size")

    def __init__(self) -> None:
        self.reading, self.size = NO_READING, 0


class NearCache:
    """The cached keys of one dictionary. Thread-safe. Looking up a key in `slots` needs no lock."""

    def __init__(self, lock: Any) -> None:
        self.lock = lock
        self.slots: OrderedDict[bytes, Slot] = OrderedDict()  # the least recently fetched comes first
        self.max_bytes = DEFAULT_MAX_BYTES
        self.hits = self.misses = self.evictions = self.size = 0

    def reserve(self, key: bytes) -> Slot:
        """Counts a miss, and returns the slot to pass to fill()."""
        with self.lock:
            self.misses += 1
            slot = self.slots.get(key)
            if slot is None:
                slot = Slot()
                self._store(key, slot, SLOT_OVERHEAD_BYTES + len(key))
            return slot

    def fill(self, key: bytes, slot: Slot, reading: Reading) -> None:
        """Stores a response, unless its slot has been removed or holds the response to a later request."""
        size = SLOT_OVERHEAD_BYTES + len(key) + sys.getsizeof(reading[2])
        with self.lock:
            if self.slots.get(key) is not slot or reading[0] < slot.reading[0]:
                return
            if size > self.max_bytes:
                self.remove((key,))
            else:
                self._store(key, slot, size)
                slot.reading = reading

    def _store(self, key: bytes, slot: Slot, size: int) -> None:
        self.size, slot.size = self.size + size - slot.size, size
        self.slots[key] = slot
        self.slots.move_to_end(key)
        self.resize(self.max_bytes)

    def resize(self, max_bytes: int) -> None:
        """Sets the limit, and evicts keys until it holds. The caller holds the lock."""
        self.max_bytes = max_bytes
        while self.size > max_bytes and self.slots:
            self.size -= self.slots.popitem(last=False)[1].size
            self.evictions += 1

    def remove(self, keys: Iterable[bytes] | None) -> None:
        """Removes these keys, or all for None."""
        with self.lock:
            if keys is None:
                self.slots.clear()
                self.size = 0
            for key in keys or ():
                if slot := self.slots.pop(key, None):
                    self.size -= slot.size

    def stats(self) -> NearCacheStats:
        """Returns the counters."""
        with self.lock:
            return NearCacheStats(self.hits, self.misses, self.evictions, len(self.slots), self.size)


def _create_lock() -> Any:
    return unpatched("_thread", "RLock")()  # reentrant, since a signal handler or a finalizer may write


class NearCaches:
    """The near caches of one Grid. Thread-safe."""

    def __init__(self) -> None:
        self.lock = _create_lock()
        self.by_region: OrderedDict[str, NearCache] = OrderedDict()  # the least recently opened comes first

    def open(self, region: str, max_bytes: int | None, resizes: bool = False) -> NearCache:
        """Returns a dictionary's cache. `max_bytes` applies to a new cache, and with `resizes` to an existing one."""
        with self.lock:
            cache = self.by_region.get(region)
            if cache is None:
                if len(self.by_region) >= CACHES_MAX:
                    self._discard_oldest()
                cache = self.by_region[region] = NearCache(self.lock)
                resizes = True
            self.by_region.move_to_end(region)
            if resizes and max_bytes is not None:
                cache.resize(max_bytes)
            return cache

    def _discard_oldest(self) -> None:
        """Writes do not find a discarded cache, so it must stay empty. Its views open a new one at their next read."""
        region, cache = next(iter(self.by_region.items()))
        cache.max_bytes = 0
        cache.remove(None)
        del self.by_region[region]

    def invalidate(self, region: str, keys: Iterable[bytes] | None = None) -> None:
        """Removes these keys of a dictionary, or all its keys."""
        if cache := self.by_region.get(region):
            cache.remove(keys)

    def invalidate_all(self) -> None:
        """Empties all caches."""
        with self.lock:
            for cache in list(self.by_region.values()):
                cache.remove(None)

    def reset_after_fork(self) -> None:
        """Discards all caches. Another thread of the parent may have held the lock, or been in the middle of a write."""
        self.lock = _create_lock()
        for cache in self.by_region.values():
            cache.lock = self.lock
        while self.by_region:
            self._discard_oldest()
