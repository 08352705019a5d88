# SPDX-License-Identifier: Apache-2.0
"""Telling others what a grid does: hooks of the program, and the logger ``mcomp``."""
from __future__ import annotations

import sys
import time
from typing import TYPE_CHECKING, Any, Callable

from ..config import Config

if TYPE_CHECKING:
    import logging

    from .._conn.connection import Connection
    from .._data.calls import Call


class CallInfo:
    """A call of a grid, as hooks see it."""

    def __init__(self, config: Config, operation: str, ranges: list[tuple[int, int]]) -> None:
        self.grid = config.grid  #: name of the grid
        self.operation = operation  #: name of the method: "read", "write", "fetch_add" …; "transaction" for commit()
        self.ranges = ranges  #: (address, length) of what it reads or writes; of calls with several ranges only what they write
        nodes = {node for one in ranges for node, _, _ in config.by_node(*one)}
        self.node = nodes.pop() if len(nodes) == 1 else None  #: on which all ranges lie; None: there are several, or it is not known
        self.address = config.addresses[self.node] if self.node is not None else None  #: of that node's server
        self.duration = 0.0  #: seconds, once it has ended
        self.error: BaseException | None = None  #: that it has raised
        self.kept: dict[Any, Any] = {}  #: what hooks want to find again when it ends, such as a span

    def __repr__(self) -> str:
        return f"<mcomp call {self.operation} {self.ranges}, {self.duration:.6f} s" + (f", {self.error!r}>" if self.error else ">")


class Hook:
    """Is told what grids do, for metrics, traces and logs. Override what you need, and give it to :class:`Grid` as ``hooks=[…]``, or append it to
    ``mcomp.hooks`` for all grids that are made from then on.

    The methods are called in the thread or event loop that makes the call, so they must not block. Their exceptions are logged, and change nothing.
    """

    def call_started(self, call: CallInfo) -> None:
        """A call begins."""

    def call_ended(self, call: CallInfo) -> None:
        """It has ended: ``duration`` and ``error`` are known."""

    def connection_made(self, grid: str, node: int, address: str) -> None:
        """A connection to a node can be used."""

    def connection_lost(self, grid: str, node: int, address: str, reason: str) -> None:
        """One that could be used has ended, or another could not be made."""


hooks: list[Hook] = []  #: of all grids that are made from now on


def logger() -> logging.Logger:
    """Of this package."""
    import logging  # takes time to load
    found = logging.getLogger("mcomp")
    if not found.handlers:
        found.addHandler(logging.NullHandler())  # what nobody wants to see is not printed either
    return found


def tell_failure(text: str, error: BaseException | None) -> None:
    """Log an exception of the program's own code, or print it if the program has not set up logging: it must not vanish."""
    import logging  # both take time to load
    import traceback
    found = logger()
    if found.propagate and logging.getLogger().handlers or any(not isinstance(one, logging.NullHandler) for one in found.handlers):
        found.error("%s", text, exc_info=error)
        return
    print(f"mcomp: {text}", file=sys.stderr)
    traceback.print_exception(error, file=sys.stderr)


def _tell(method: Callable[..., None], *given: Any) -> None:
    try:
        method(*given)
    except Exception:  # pylint: disable=broad-except
        logger().exception("a hook failed")


class Telling:
    """Tells hooks of what is done in the block."""

    def __init__(self, told: tuple[Hook, ...], config: Config, operation: str, ranges: list[tuple[int, int]]) -> None:
        self.told, self.begin = told, 0.0
        self.info = CallInfo(config, operation, ranges)

    @classmethod
    def of(cls, told: tuple[Hook, ...], config: Config, call: Call[Any]) -> Telling:
        """A call that is about to be made. It is told only once."""
        call.is_told = True
        if call.move is not None:
            write, address, view, _ = call.move
            return cls(told, config, call.operation or ("write" if write else "read"), [(address, len(view))])
        return cls(told, config, call.operation or "transaction", list(call.changed))

    def __enter__(self) -> CallInfo:
        for hook in self.told:
            _tell(hook.call_started, self.info)
        self.begin = time.perf_counter()
        return self.info

    def __exit__(self, _kind: Any, error: BaseException | None, _trace: Any) -> None:
        self.info.duration, self.info.error = time.perf_counter() - self.begin, error
        for hook in reversed(self.told):
            _tell(hook.call_ended, self.info)


class Silence:
    """Does nothing, where there are no hooks."""

    def __enter__(self) -> None:
        pass

    def __exit__(self, *_: object) -> None:
        pass


SILENCE = Silence()


def connection_made(conn: Connection) -> None:
    """Tell all."""
    engine, node, address = conn.engine, conn.node, str(conn.place.endpoint)
    grid = engine.config.grid
    for hook in engine.hooks:
        _tell(hook.connection_made, grid, node, address)


def connection_lost(conn: Connection, reason: str, matters: bool) -> None:
    """Tell all. matters: somebody waits for an answer."""
    engine, node, address = conn.engine, conn.node, str(conn.place.endpoint)
    grid = engine.config.grid
    (logger().warning if matters else logger().info)("grid %s: node %d (%s): %s", grid, node, address, reason)
    for hook in engine.hooks:
        _tell(hook.connection_lost, grid, node, address, reason)
