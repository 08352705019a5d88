# SPDX-License-Identifier: Apache-2.0
"""A circuit breaker for a cache. After one call has met an outage, the others are skipped until a background thread has
reached the cache again. So no further request of a site waits for a node that is down."""

from __future__ import annotations

import contextlib
import os
import random
import threading
from collections.abc import Callable, Iterable

from .._base.hooks import logger, report_warning
from .._structures.dicts import Dictionary
from .._structures.waits import OUTAGE, back_off
from ..errors import Error

PROBE_KEYS = [f"probe-{number}" for number in range(1024)]  # enough to reach each part of a cache
PAUSE_FIRST_S, PAUSE_LAST_S = 0.05, 1.0
STALE_KEYS_MAX = 100_000
_jitter = random.SystemRandom()  # independent of the application's seed, and of fork()


class CacheBreaker:
    """The state of one cache in this process. Thread-safe without a lock, which a fork could leave locked."""

    def __init__(self, open_cache: Callable[[], Dictionary]) -> None:
        self._open_cache = open_cache
        self._opened: list[Dictionary] = []  # the first one counts
        self._probes: dict[int, threading.Thread] = {}  # by process id, since a forked child inherits no thread
        self._stale_by_pid: dict[int, set[str | None]] = {}  # a forked child must not repeat its parent's removals

    def _stale(self) -> set[str | None]:
        return self._stale_by_pid.setdefault(os.getpid(), set())

    def entries(self) -> Dictionary:
        """Returns the cache, opening it if no earlier attempt has succeeded."""
        if not self._opened:
            self._opened.append(self._open_cache())
            del self._opened[1:]
        return self._opened[0]

    def is_down(self) -> bool:
        """Returns true if calls are to be skipped."""
        return bool(self._probes) and os.getpid() in self._probes

    def trip(self, error: Error) -> None:
        """Records that a call has met an outage."""
        probe = threading.Thread(target=self._probe, name="mcomp-cache", daemon=True)
        if self._probes.setdefault(os.getpid(), probe) is probe:
            report_warning(f"the cache is treated as empty until it responds again: {error}")
            try:
                probe.start()
            except RuntimeError:  # no thread is available, so the next call tries for itself
                del self._probes[os.getpid()]

    def invalidate_later(self, keys: Iterable[str | None]) -> None:
        """Records keys whose change was skipped, since their old values may survive the outage. None means all."""
        stale = self._stale()
        stale.update(key for key in keys if key is None or len(stale) < STALE_KEYS_MAX)

    def _probe(self) -> None:
        with contextlib.suppress(Error):  # the application's next call gets the same error
            try:
                self._wait_for_cache()
            finally:
                self._probes.pop(os.getpid(), None)
            logger().info("the cache responds again")
            self._remove_stale()  # those that were recorded during the last request

    def _wait_for_cache(self) -> None:
        pause = PAUSE_FIRST_S
        while True:
            with contextlib.suppress(*OUTAGE):
                Dictionary.get_many(self.entries(), PROBE_KEYS)  # bypasses a near cache
                self._remove_stale()
                return
            back_off(_jitter.uniform(pause / 2, pause))
            pause = min(2 * pause, PAUSE_LAST_S)

    def _remove_stale(self) -> None:
        keys = self._stale().copy()
        if None in keys:
            self.entries().clear()
        else:
            self.entries().delete_many(keys)
        self._stale().difference_update(keys)
