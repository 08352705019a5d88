# SPDX-License-Identifier: Apache-2.0
"""Instrumentation: the application's hooks, and the ``mcomp`` logger."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from ..config import Config

if TYPE_CHECKING:
    import logging

    from .._conn.connection import Connection
    from .._data.calls import Call


class CallInfo:
    """Describes one call of a grid to hooks."""

    def __init__(self, config: Config, operation: str, ranges: list[tuple[int, int]]) -> None:
        self.grid = config.grid  #: name of the grid
        self.operation = operation  #: name of the method: "read", "write", "fetch_add" …; "transaction" for commit()
        # : (address, length) pairs that the call accesses; for a call with several ranges, only those it writes
        self.ranges = ranges
        nodes = {node for one in ranges for node, _, _ in config.by_node(*one)}
        # : the node that stores all ranges, or None if there are several or it is unknown
        self.node = nodes.pop() if len(nodes) == 1 else None
        # : address of that node's server
        self.address = config._listed[self.node].address if self.node is not None else None
        self.duration = 0.0  #: in seconds; set when the call ends
        self.error: BaseException | None = None  #: the exception that the call raised, if any
        self.kept: dict[Any, Any] = {}  #: storage for hooks, to keep state such as a span until the call ends

    def __repr__(self) -> str:
        return f"<mcomp call {self.operation} {self.ranges}, {self.duration:.6f} s" + (
            f", {self.error!r}>" if self.error else ">"
        )


class Hook:
    """Base class for observers of grids, for metrics, traces and logs. Override the methods you need. Pass the hook to
    :class:`Grid` as ``hooks=[…]``, or append it to ``mcomp.hooks`` to observe all grids created afterwards.

    The methods run in the thread or event loop that makes the call, so they must not block. Exceptions from them are
    logged and otherwise ignored.
    """

    def call_started(self, call: CallInfo) -> None:
        """Called before a call starts."""

    def call_ended(self, call: CallInfo) -> None:
        """Called after a call has ended, with ``duration`` and ``error`` set."""

    def connection_made(self, grid: str, node: int, address: str) -> None:
        """Called when a connection to a node is ready for use."""

    def connection_lost(self, grid: str, node: int, address: str, reason: str) -> None:
        """Called when an established connection is lost, or an attempt to connect fails."""


hooks: list[Hook] = []  #: global hooks, added to every grid created afterwards


def logger() -> logging.Logger:
    """Returns the package's logger."""
    import logging  # imported lazily, since it is slow to load

    log = logging.getLogger("mcomp")
    if not log.handlers:
        log.addHandler(logging.NullHandler())  # print nothing unless the application configures logging
    return log


def _has_handlers(log: logging.Logger) -> bool:
    """Returns true if the application has configured logging."""
    import logging  # imported lazily, since it is slow to load

    return bool(log.propagate and logging.getLogger().handlers) or any(
        not isinstance(one, logging.NullHandler) for one in log.handlers
    )


def report_warning(text: str) -> None:
    """Logs a warning that needs attention. If logging is not configured, prints it to stderr."""
    import logging  # imported lazily, since it is slow to load

    log = logger()
    if _has_handlers(log):
        log.warning("%s", text)
    elif log.isEnabledFor(logging.WARNING):
        print(f"mcomp: {text}", file=sys.stderr)


_warned: set[str] = set()


def warn_once(text: str) -> None:
    """Reports a likely mistake, once in each process. The text must not contain values that vary from call to call."""
    if text not in _warned:
        _warned.add(text)
        report_warning(text)


def report_exception(text: str, error: BaseException) -> None:
    """Logs an exception raised by application code. If logging is not configured, prints it to stderr so that it is not
    lost."""
    import logging  # imported lazily, since both are slow to load
    import traceback

    log = logger()
    if not log.isEnabledFor(logging.ERROR):
        return
    if _has_handlers(log):
        log.error("%s", text, exc_info=error)
        return
    print(f"mcomp: {text}", file=sys.stderr)
    traceback.print_exception(error, file=sys.stderr)


def _call_hook(method: Callable[..., None], *args: Any) -> None:
    try:
        method(*args)
    except Exception:  # pylint: disable=broad-except
        logger().exception("a hook failed")


class HookScope:
    """Context manager that reports the start and end of a call to hooks."""

    def __init__(
        self, observers: tuple[Hook, ...], config: Config, operation: str, ranges: list[tuple[int, int]]
    ) -> None:
        self.observers, self.begin = observers, 0.0
        self.info = CallInfo(config, operation, ranges)

    @classmethod
    def for_call(cls, observers: tuple[Hook, ...], config: Config, call: Call[Any]) -> HookScope:
        """Returns the scope for a call that is about to run, and marks the call so that it is reported only once."""
        call.is_told = True
        if call.move is not None:
            write, address, view, _ = call.move
            return cls(observers, config, call.operation or ("write" if write else "read"), [(address, len(view))])
        return cls(observers, config, call.operation or "transaction", list(call.changed))

    def __enter__(self) -> CallInfo:
        for hook in self.observers:
            _call_hook(hook.call_started, self.info)
        self.begin = time.perf_counter()
        return self.info

    def __exit__(self, _kind: Any, error: BaseException | None, _trace: Any) -> None:
        self.info.duration, self.info.error = time.perf_counter() - self.begin, error
        for hook in reversed(self.observers):
            _call_hook(hook.call_ended, self.info)


class NullScope:
    """No-op replacement for HookScope, used when there are no hooks."""

    def __enter__(self) -> None:
        pass

    def __exit__(self, *_: object) -> None:
        pass


NULL_SCOPE = NullScope()


def connection_made(conn: Connection) -> None:
    """Notifies the hooks of a new connection."""
    engine, node, address = conn.engine, conn.node, str(conn.place.endpoint)
    grid = engine.config.grid
    for hook in engine.hooks:
        _call_hook(hook.connection_made, grid, node, address)


def connection_lost(conn: Connection, reason: str, has_requests: bool) -> None:
    """Logs a lost connection and notifies the hooks. The message is a warning if `has_requests` is set, because a
    caller is then affected."""
    engine, node, address = conn.engine, conn.node, str(conn.place.endpoint)
    grid = engine.config.grid
    (logger().warning if has_requests else logger().info)("grid %s: node %d (%s): %s", grid, node, address, reason)
    for hook in engine.hooks:
        _call_hook(hook.connection_lost, grid, node, address, reason)
