# SPDX-License-Identifier: Apache-2.0
"""A cache backend for Django, which can also store its sessions. See docs/use/django.md.

CACHES = {"default": {"BACKEND": "mcomp.django.GridCache", "LOCATION": "mcomp://10.0.0.1:7100"}}
"""

from __future__ import annotations

import functools
import hashlib
import inspect
import logging
import pickle
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, TypeVar, cast

from asgiref.sync import sync_to_async
from django.core.cache.backends.base import DEFAULT_TIMEOUT, BaseCache
from django.core.exceptions import ImproperlyConfigured

from . import CachedDictionary, Config, Dictionary, Error, FailedPrecondition, Grid, InvalidArgument, NearCacheStats
from ._base.hooks import report_warning
from ._base.units import to_seconds
from ._base.url import find_url
from ._client.cache_breaker import CacheBreaker
from ._structures.dict_ops import KeyConflict
from ._structures.parts import SECONDS_MAX
from ._structures.waits import OUTAGE
from .config import NODES_MAX

__all__ = ["GridCache"]
_KEY_BYTES_MAX = 1024
_CULL_OPTIONS = ("MAX_ENTRIES", "CULL_FREQUENCY")  # ignored, since the cache is limited in bytes
_OPTIONS = (
    "name",
    "size",
    "nodes",
    "evict",
    "near_cache",
    "IGNORE_EXCEPTIONS",
    *list(inspect.signature(Grid).parameters)[1:],
)
_MISS_TIMEOUT_S = 0.5  # the default timeout with IGNORE_EXCEPTIONS
_T = TypeVar("_T")
# by settings. Django creates a backend for each thread or request, and they share connections
_breakers: dict[str, CacheBreaker] = {}


def _open(
    location: str | Config,
    name: str = "django",
    size: int | str | None = None,
    nodes: int | str | None = None,
    evict: bool = True,
    near_cache: Mapping[str, Any] | None = None,
    **options: Any,
) -> Dictionary:
    options.setdefault("retry_writes", True)  # so that set_many() and delete_many() outlast a restart
    grid = Grid(location or None, **options)
    entries = (grid.cache if evict else grid.dict)(name, size, nodes=nodes)
    if near_cache is None:
        return entries
    if not isinstance(near_cache, Mapping) or set(near_cache) - {"max_bytes"} != {"max_age"}:
        raise TypeError(f"near_cache is {near_cache!r}: use a dict with 'max_age', and optionally 'max_bytes'")
    return entries.cached(**near_cache)


def _create_breaker(location: Any, options: dict[str, Any]) -> CacheBreaker:
    """Checks the settings without connecting. An error in a later call would look like a missing session."""
    unknown = [name for name in options if name not in _OPTIONS]
    if unknown:
        raise ImproperlyConfigured(f"GridCache has no OPTIONS {unknown}: remove them, or use {', '.join(_OPTIONS)}")
    try:
        url = find_url(location or None)
        if options.pop("IGNORE_EXCEPTIONS", False) and not (url and url.timeout):
            options.setdefault("timeout", _MISS_TIMEOUT_S)
        any_grid = Config("any", "1MiB", ["localhost:1"] * NODES_MAX)
        _open(any_grid, **{name: value for name, value in options.items() if name not in ("ca", "cert", "key")})
    except (TypeError, ValueError) as error:
        raise ImproperlyConfigured(f"GridCache has an invalid LOCATION or OPTIONS: {error}") from error
    return CacheBreaker(functools.partial(_open, location, **options))


def _dump(value: Any) -> int | bytes:
    """Leaves integers as they are, so that the server can add to them."""
    return (
        value if type(value) is int and -(1 << 63) <= value < 1 << 63 else pickle.dumps(value, pickle.HIGHEST_PROTOCOL)
    )  # noqa: E721


def _load(stored: Any) -> Any:
    return pickle.loads(stored) if isinstance(stored, bytes) else stored


class GridCache(BaseCache):  # type: ignore[misc]
    """Keeps a Django cache in a cache or dictionary of the grid. Values other than integers are pickled.

    BaseCache applies TIMEOUT, KEY_PREFIX, KEY_FUNCTION and VERSION. There is no MAX_ENTRIES: the option ``size`` limits
    the cache in bytes.
    """

    def __init__(self, location: str | Sequence[str], params: dict[str, Any]) -> None:
        super().__init__(params)
        if isinstance(location, (list, tuple)):
            if len(location) > 1:
                raise ImproperlyConfigured(
                    f"LOCATION has {len(location)} entries: list the nodes in one string, such as mcomp://HOST:PORT,HOST:PORT"
                )
            location = "".join(location)
        self._options = {name: value for name, value in params.get("OPTIONS", {}).items() if name not in _CULL_OPTIONS}
        self._ignores_outage = bool(self._options.get("IGNORE_EXCEPTIONS"))
        settings = repr((location, self._options))
        self._breaker = _breakers.get(settings) or _breakers.setdefault(
            settings, _create_breaker(location, dict(self._options))
        )

    @property
    def _entries(self) -> Dictionary:
        return self._breaker.entries()

    def _call(self, function: Callable[[], _T], miss: _T, changed: Iterable[str | None] = ()) -> _T:
        """Returns function(), or `miss` during an outage that is to be ignored. `changed` has the keys whose values are
        outdated in that case."""
        if not self._breaker.is_down():
            try:
                return function()
            except OUTAGE as error:
                if not self._ignores_outage or isinstance(error, KeyConflict):
                    raise
                self._invalidate_later(changed)
                self._breaker.trip(error)
        else:
            self._invalidate_later(changed)
        return miss

    def _invalidate_later(self, keys: Iterable[str | None]) -> None:
        if self._options.get("evict", True):  # otherwise a late removal could lose what another process has stored
            self._breaker.invalidate_later(keys)

    def _key(self, key: Any, version: int | None) -> str:
        full: str = self.make_and_validate_key(key, version)
        return full if len(full.encode()) <= _KEY_BYTES_MAX else "sha256:" + hashlib.sha256(full.encode()).hexdigest()

    def _put(self, key: str, stored: int | bytes, expire: float | None, if_absent: bool = False) -> bool:
        """Returns false if the key exists and `if_absent` is set, or if the value is too long for a cache that may
        evict."""
        try:
            return bool(self._entries.put(key, stored, expire=expire, if_absent=if_absent))
        except (FailedPrecondition, InvalidArgument) as error:  # too long for the cache, or for the grid
            if isinstance(stored, int) or not self._options.get("evict", True):
                raise
            self._entries.entry(key)  # raises the error again if the cache itself is unusable
            logging.getLogger("mcomp").warning("%r is not cached: %s", key, error)
            return False

    def near_cache_stats(self) -> NearCacheStats | None:
        """Return the counters of this process's near cache, or None without the option ``near_cache``."""
        return self._entries.stats() if isinstance(self._entries, CachedDictionary) else None

    def get_backend_timeout(self, timeout: Any = DEFAULT_TIMEOUT) -> float | None:
        """Return the seconds until an entry expires: 0 if it must not be stored, and None if it never expires."""
        seconds = self.default_timeout if timeout is DEFAULT_TIMEOUT else timeout
        return None if seconds is None or float(seconds) > SECONDS_MAX else to_seconds(max(0.0, float(seconds)))

    def get(self, key: Any, default: Any = None, version: int | None = None) -> Any:
        key = self._key(key, version)
        try:
            stored: Any = self._call(lambda: cast(object, self._entries.get(key)), None)
        except Error as error:
            report_warning(f"cannot read from the cache: {error}")  # Django's sessions hide the exception
            raise
        return default if stored is None else _load(stored)

    def has_key(self, key: Any, version: int | None = None) -> bool:
        key = self._key(key, version)
        return self._call(lambda: key in self._entries, False)

    def set(self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> None:
        key, stored, expire = self._key(key, version), _dump(value), self.get_backend_timeout(timeout)
        if expire == 0 or not self._call(lambda: self._put(key, stored, expire), True, [key]):
            self._delete(key)

    def add(self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        key, stored, expire = self._key(key, version), _dump(value), self.get_backend_timeout(timeout)
        if expire == 0:
            return self._call(lambda: key not in self._entries, False)
        return self._call(lambda: self._put(key, stored, expire, if_absent=True), False)

    def touch(self, key: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        key, expire = self._key(key, version), self.get_backend_timeout(timeout)
        if expire == 0:
            return self._delete(key)
        return self._call(lambda: self._entries.renew(key, expire) is not None, False)

    def incr(self, key: Any, delta: int = 1, version: int | None = None) -> Any:
        name = self._key(key, version)
        total = self._call(lambda: self._increment(name, delta), None)
        if total is None:
            raise ValueError(f"Key '{key}' not found")
        return total

    def _increment(self, name: str, delta: int) -> object:
        """Returns the sum, or None if the key is missing."""

        def add(stored: Any) -> int | bytes:
            if stored is None:
                raise KeyError(name)
            return _dump(_load(stored) + delta)

        try:
            try:
                return self._entries.add(name, delta, if_present=True)
            except (TypeError, InvalidArgument):  # the server adds only 64-bit integers, and has changed nothing
                return _load(self._entries.modify(name, add))
        except KeyError:
            return None

    def delete(self, key: Any, version: int | None = None) -> bool:
        return self._delete(self._key(key, version))

    def _delete(self, name: str) -> bool:
        return self._call(lambda: self._entries.delete(name), False, [name])

    def get_many(self, keys: Iterable[Any], version: int | None = None) -> dict[Any, Any]:
        names = {self._key(key, version): key for key in keys}
        found: dict[str, Any] = self._call(lambda: self._entries.get_many(names), {})
        return {names[key]: _load(stored) for key, stored in found.items()}

    def set_many(
        self, data: Mapping[Any, Any], timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> list[Any]:
        names = (self._key(key, version) for key in data)
        return self._call(lambda: self._set_many(data, timeout, version), list(data), names)

    def _set_many(self, data: Mapping[Any, Any], timeout: Any, version: int | None) -> list[Any]:
        expire, items = self.get_backend_timeout(timeout), {key: _dump(value) for key, value in data.items()}
        names = {key: self._key(key, version) for key in items}
        failed: list[Any] = []
        if expire == 0:
            self._entries.delete_many(names.values())
            return failed
        try:
            self._entries.put_many([(name, items[key]) for key, name in names.items()], expire=expire)
        except (FailedPrecondition, InvalidArgument):  # find the values that are too long
            if not self._options.get("evict", True):
                raise
            failed += [key for key, name in names.items() if not self._put(name, items[key], expire)]
            self.delete_many(failed, version)
        return failed

    def delete_many(self, keys: Iterable[Any], version: int | None = None) -> None:
        names = [self._key(key, version) for key in keys]
        self._call(lambda: self._entries.delete_many(names), 0, names)

    def clear(self) -> None:
        self._call(lambda: self._entries.clear(), None, [None])  # pylint: disable=unnecessary-lambda  # opening may fail

    def incr_version(self, key: Any, delta: int = 1, version: int | None = None) -> Any:
        if self._options.get("near_cache"):  # BaseCache would store an outdated value under the new version
            name = self._key(key, version)
            self._call(lambda: self._entries.cached(0).get(name) is not None, False)  # refreshes the key
        return super().incr_version(key, delta, version)

    # BaseCache builds the following from single gets and sets, and would bypass the methods above.

    async def aincr_version(self, *args: Any, **options: Any) -> Any:
        return await sync_to_async(self.incr_version)(*args, **options)

    async def aincr(self, *args: Any, **options: Any) -> Any:
        return await sync_to_async(self.incr)(*args, **options)

    async def aget_many(self, *args: Any, **options: Any) -> Any:
        return await sync_to_async(self.get_many)(*args, **options)

    async def aset_many(self, *args: Any, **options: Any) -> Any:
        return await sync_to_async(self.set_many)(*args, **options)

    async def adelete_many(self, *args: Any, **options: Any) -> Any:
        return await sync_to_async(self.delete_many)(*args, **options)
