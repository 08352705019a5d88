# SPDX-License-Identifier: Apache-2.0
"""The options of a Grid, and its fork handler. Both the blocking and the asyncio interface use them."""
from __future__ import annotations

import os
import sys
import weakref
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Any, Union

from .._base.hooks import SILENCE, Hook, Silence, Telling, hooks
from .._base.portable import call_after_fork
from .._base.url import Files, find
from .._conn.endpoints import Places
from .._conn.engine import Engine, Watcher
from .._conn.line_locks import Turns
from .._data import regions as named
from .._version import VERSION
from ..config import Config
from ..errors import InvalidArgument

if TYPE_CHECKING:
    from .._conn.tls import Identity

Where = Union[Config, str, "os.PathLike[str]", None]
TIMEOUT_S, CONNECT_TIMEOUT_S = 10.0, 2.0


def name_of(text: str) -> str:
    """At most 64 bytes of it."""
    return text.encode(errors="replace")[:64].decode(errors="ignore")


def program_name() -> str:
    """Of the running script, or of the package that runs as one."""
    path = sys.argv[0] if getattr(sys, "argv", None) else ""
    if os.path.basename(path) == "__main__.py":
        path = os.path.dirname(os.path.abspath(path))
    return os.path.basename(path) if path not in ("", "-c", "-m", "-") else "python"


class Options:
    """What both interfaces are made with."""

    def __init__(self, config: Where, timeout: float | None, connect_timeout: float | None, client_name: str | None, files: Files,
                 same_memory: bool = False, retry_writes: bool = False, told: Iterable[Hook] = ()) -> None:
        url = find(config)
        if url is not None:
            from .discover import learn
            given = url.options({"timeout": timeout, "connect_timeout": connect_timeout, "client_name": client_name})
            timeout, connect_timeout, client_name = given.values()
            files = url.files(files)
            config = learn(url, files, given)
        connect_timeout = CONNECT_TIMEOUT_S if connect_timeout is None else connect_timeout
        if not connect_timeout > 0:
            raise InvalidArgument(f"connect_timeout {connect_timeout} is not a number of seconds above 0")
        self.config = config if isinstance(config, Config) else Config.load(config)
        self.timeout = self.seconds(TIMEOUT_S if timeout is None else timeout)
        self.connect_timeout = connect_timeout
        self.client_name, self.program = name_of(client_name or f"python-mcomp/{VERSION}"), name_of(client_name or program_name())
        self.places: dict[int, Places] = {}  # this and the next three: all engines' own
        self.region_epochs: dict[int, int] = {}
        self.hellos: dict[int, tuple[int, int]] = {}
        self.first_memory: dict[int, int] | None = {} if same_memory else None
        self.retry_writes = retry_writes
        self.end = named.End(self.config) if self.config.segment_size else None
        self.hooks = (*hooks, *told)
        self.identity: Identity | None = None
        if self.config.ca is not None or any(files):
            from .._conn.tls import Identity  # takes time to load
            self.identity = Identity(self.config, *files)

    def __getstate__(self) -> dict[str, Any]:
        """In another process there are its own hooks, which need not be able to travel, and names may stand for other addresses."""
        return {name: value for name, value in vars(self).items() if name not in ("hooks", "places")}

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state)
        self.hooks = tuple(hooks)
        self.places = {}

    def telling(self, operation: str, ranges: Sequence[tuple[int, int]] = ()) -> Telling | Silence:
        """Tells hooks of what is done in a ``with`` block."""
        return Telling(self.hooks, self.config, operation, list(ranges)) if self.hooks else SILENCE

    def seconds(self, timeout: float | None) -> float:
        """Of a call that was given this time-out."""
        if timeout is None:
            return self.timeout
        if not timeout >= 0:
            raise InvalidArgument(f"timeout {timeout} is not a number of seconds from 0 on; math.inf means none")
        return timeout

    def engine(self, watcher: Watcher, turns: Turns) -> Engine:
        """A new one."""
        engine = Engine(self.config, watcher, self.connect_timeout, self.client_name, turns, self.identity)
        engine.places, engine.region_epochs = self.places, self.region_epochs
        engine.program = self.program
        engine.hellos, engine.first_memory, engine.retry_writes, engine.hooks = self.hellos, self.first_memory, self.retry_writes, self.hooks
        engine.end = self.end
        return engine


_grids: weakref.WeakSet[Any] = weakref.WeakSet()  # of both interfaces


def _after_fork() -> None:
    for grid in list(_grids):
        grid._forget()


call_after_fork(_after_fork)
