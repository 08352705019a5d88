# SPDX-License-Identifier: Apache-2.0
"""The options of a Grid, and its fork handler. Both the blocking and the asyncio interface use them."""

from __future__ import annotations

import os
import sys
import weakref
from collections import OrderedDict
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Any, Union

from .._base.handle import create_nonce_state
from .._base.hooks import NULL_SCOPE, Hook, NullScope, HookScope, hooks, report_warning
from .._base.portable import call_after_fork
from .._base.units import DefaultTimeout, Duration, to_seconds, check_flags
from .._base.url import Files, find_url
from .._conn.endpoints import NodeHello
from .._conn.engine import Engine, Watcher
from .._conn.line_locks import LineLocks
from .._conn.local_memory import LocalMemory
from .._conn.locator import Locator
from .._data.directory_guard import DirectoryGuard
from .._data.near_cache import NearCaches
from .._version import VERSION
from ..config import Config
from ..errors import InvalidArgument
from .default_grid import fetch_default_config, is_config_absent

if TYPE_CHECKING:
    from .._conn.tls import Identity

ConfigSource = Union[Config, str, "os.PathLike[str]", None]
TIMEOUT_S, CONNECT_TIMEOUT_S = 10.0, 2.0
LOOKUP_MIN_S = 1.0  # so that a lock with a very short timeout can still be found by its name


def truncate_name(text: str) -> str:
    """Truncates a name to 64 bytes of UTF-8."""
    return text.encode(errors="replace")[:64].decode(errors="ignore")


def program_name() -> str:
    """Returns the name of the running script, or of the package if it was started with -m."""
    path = sys.argv[0] if getattr(sys, "argv", None) else ""
    if os.path.basename(path) == "__main__.py":
        path = os.path.dirname(os.path.abspath(path))
    return os.path.basename(path) if path not in ("", "-c", "-m", "-") else "python"


class Options:
    """The resolved options of a blocking or asyncio Grid."""

    def __init__(
        self,
        config: ConfigSource,
        timeout: Duration | None,
        connect_timeout: Duration | None,
        client_name: str | None,
        files: Files,
        same_memory: bool = False,
        retry_writes: bool = False,
        grid_hooks: Iterable[Hook] = (),
        strict_values: bool = True,
        wait: Duration | None = None,
        protect_structures: bool = True,
        strict_names: bool = True,
    ) -> None:
        check_flags(same_memory=same_memory, retry_writes=retry_writes, strict_values=strict_values)
        check_flags(protect_structures=protect_structures, strict_names=strict_names)
        if client_name and not isinstance(client_name, str):
            raise TypeError(f"client_name is a str, not {type(client_name).__name__}")
        url = find_url(config)
        if url is not None:
            from .discover import fetch_config

            merged = url.options({"timeout": timeout, "connect_timeout": connect_timeout, "client_name": client_name})
            timeout, connect_timeout, client_name = merged.values()
            files = url.files(files)
            config = fetch_config(url, files, {**merged, "wait": wait})
        elif config is None and is_config_absent():
            from .discover import fetch_config

            given = {"timeout": timeout, "connect_timeout": connect_timeout, "client_name": client_name}
            config = fetch_default_config(lambda default_url: fetch_config(default_url, files, given))
        connect_timeout = CONNECT_TIMEOUT_S if connect_timeout is None else to_seconds(connect_timeout)
        if not connect_timeout > 0:
            raise InvalidArgument(f"connect_timeout {connect_timeout} is not a number of seconds above 0")
        self.config = config if isinstance(config, Config) else Config.load(config)
        self.timeout: float = DefaultTimeout(self.resolve_timeout(TIMEOUT_S if timeout is None else timeout))
        self.connect_timeout = connect_timeout
        self.client_name, self.program = (
            truncate_name(client_name or f"python-mcomp/{VERSION}"),
            truncate_name(client_name or program_name()),
        )
        self.region_epochs: dict[int, int] = {}  # this and the next two fields are shared by all engines
        self.hellos: dict[int, NodeHello] = {}
        self.first_memory: dict[int, int] | None = {} if same_memory else None
        self.retry_writes = retry_writes
        self.strict_values = strict_values is None or bool(strict_values)
        self.protect_structures = protect_structures is None or bool(protect_structures)
        self.strict_names = strict_names is None or bool(strict_names)
        self.warnings: set[str] = set()  # those already reported
        self.layouts: OrderedDict[Any, Any] = OrderedDict()  # for new handles, by Structure.spec; the oldest first
        self.origin = os.urandom(16)  # identifies the Grid object, and all copies of it, across processes
        self.end = DirectoryGuard(self.config) if self.config.segment_size else None
        self.near_caches = NearCaches()
        self.hooks = (*hooks, *grid_hooks)
        self.identity: Identity | None = None
        if self.config.ca is not None or any(files):
            from .._conn.tls import Identity  # imported lazily, since it is slow to load

            self.identity = Identity(self.config, *files)
        self.locator = Locator(self.config, self.identity, connect_timeout)
        self.local = LocalMemory(self.config, self.region_epochs)

    def __getstate__(self) -> dict[str, Any]:
        """Omits the hooks, which may not be picklable, the resolved addresses and mappings, which differ in another
        process, and the caches, which may be large."""
        omitted = ("hooks", "locator", "local", "layouts", "near_caches")
        return {name: value for name, value in vars(self).items() if name not in omitted} | create_nonce_state()

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state)
        self.hooks, self.layouts, self.near_caches = tuple(hooks), OrderedDict(), NearCaches()
        self.locator = Locator(self.config, self.identity, self.connect_timeout)
        self.local = LocalMemory(self.config, self.region_epochs)

    def hook_scope(self, operation: str, ranges: Sequence[tuple[int, int]] = ()) -> HookScope | NullScope:
        """Returns a context manager that reports an operation to the hooks."""
        return HookScope(self.hooks, self.config, operation, list(ranges)) if self.hooks else NULL_SCOPE

    def resolve_timeout(self, timeout: Duration | None) -> float:
        """Validates a call's timeout, and returns it or the default."""
        if timeout is None:
            return self.timeout
        if not isinstance(timeout, float):  # a float, which each request passes, needs no call
            timeout = to_seconds(timeout)
        if not timeout >= 0:
            raise InvalidArgument(f"timeout {timeout} is not a number of seconds from 0 on; math.inf means none")
        return timeout

    def timeout_after(self, wait: float) -> float:
        """Returns the timeout of a call that a node may delay for `wait` seconds."""
        return wait + self.timeout if wait else self.timeout

    def lookup_timeout(self, timeout: Duration | None) -> float:
        """Returns the timeout for finding a lock by its name, in a call with this timeout."""
        return min(self.timeout, max(self.resolve_timeout(timeout), LOOKUP_MIN_S))

    def warn_ignored(self, region: str, option: str, actual: str, remedy: str = "drop it and create it again") -> None:
        """Reports, once, that an option has no effect on a region or structure that exists."""
        text = f"{option} is ignored, because {region} already exists {actual}: omit the option, or {remedy}"
        if text not in self.warnings:
            self.warnings.add(text)
            report_warning(text)

    def release_mappings(self) -> None:
        """Unmaps the local segments once all grids with these options are closed."""
        if self.local.segments and not any(grid._options is self and not grid._closed for grid in list(_grids)):
            self.local.close()

    def create_engine(self, watcher: Watcher, turns: LineLocks) -> Engine:
        """Creates an engine with these options."""
        engine = Engine(self.config, watcher, self.connect_timeout, self.client_name, turns, self.identity)
        engine.locator, engine.region_epochs = self.locator, self.region_epochs
        engine.program, engine.protect_structures = self.program, self.protect_structures
        engine.hellos, engine.first_memory, engine.retry_writes, engine.hooks = (
            self.hellos,
            self.first_memory,
            self.retry_writes,
            self.hooks,
        )
        engine.end, engine.local = self.end, self.local
        return engine


_grids: weakref.WeakSet[Any] = weakref.WeakSet()  # all blocking and asyncio grids, for the fork handler


def _after_fork() -> None:
    for grid in list(_grids):
        grid._forget()
        grid._options.near_caches.reset_after_fork()


call_after_fork(_after_fork)
