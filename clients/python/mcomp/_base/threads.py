# SPDX-License-Identifier: Apache-2.0
"""Background threads that also run under gevent.

Its monkey patching turns threads into greenlets, which stall while another greenlet computes. Leases must be renewed
and grace periods enforced even then. So these jobs get native threads, which block only in unpatched functions."""

from __future__ import annotations

import importlib
import socket
import sys
import threading
from collections.abc import Callable
from typing import Any

JOIN_POLL_S = 0.002


def has_gevent() -> bool:
    """Returns true if gevent has patched the standard library."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and any(map(monkey.is_module_patched, ("socket", "threading")))


def unpatched(module: str, name: str) -> Any:
    """Returns an attribute of a standard module as it is without gevent."""
    if has_gevent():
        return sys.modules["gevent.monkey"].get_original(module, name)
    return getattr(importlib.import_module(module), name)


_local = unpatched("_thread", "_local")()


def for_this_thread(module: str, name: str) -> Any:
    """Returns the variant of a blocking function that suits the calling thread."""
    return unpatched(module, name) if hasattr(_local, "is_native") else getattr(sys.modules[module], name)


def socket_pair() -> tuple[socket.socket, socket.socket]:
    """Like socket.socketpair(). Any thread may use the sockets, whereas gevent's belong to one."""
    one, other = socket.socketpair()
    if not has_gevent():
        return one, other
    native = unpatched("socket", "socket")
    return native(fileno=one.detach()), native(fileno=other.detach())


class _NativeThread:
    """The subset of threading.Thread that start_thread() promises."""

    ident: int | None = None

    def __init__(self, function: Callable[[], None]) -> None:
        self._is_running = True
        unpatched("_thread", "start_new_thread")(self._run, (function,))

    def _run(self, function: Callable[[], None]) -> None:
        self.ident, _local.is_native = threading.get_ident(), True
        try:
            function()
        finally:
            self._is_running = False

    def join(self) -> None:
        """Waits for the thread to exit, and lets other greenlets run meanwhile."""
        while self._is_running:
            threading.Event().wait(JOIN_POLL_S)


def start_thread(function: Callable[[], None], name: str) -> threading.Thread | _NativeThread:
    """Starts a native daemon thread. The result has `ident` and join()."""
    if has_gevent():
        return _NativeThread(function)
    thread = threading.Thread(target=function, name=name, daemon=True)
    thread.start()
    return thread


def is_spawned_in_main_thread() -> bool:
    """Returns true in a greenlet of the main thread that gevent.spawn() has started, and not threading.Thread."""
    return (
        has_gevent()
        and isinstance(threading.current_thread(), threading._DummyThread)
        and bool(sys.modules["gevent"].get_hub().loop.default)
    )


class GreenletHandle:
    """Lets native threads reach the greenlet that creates this object. Requires has_gevent()."""

    def __init__(self) -> None:
        self._gevent = sys.modules["gevent"]
        self._loop, self._greenlet = self._gevent.get_hub().loop, self._gevent.getcurrent()

    def is_current(self) -> bool:
        """Returns true if the caller runs in the greenlet."""
        return self._gevent.getcurrent() is self._greenlet

    def call_soon(self, function: Callable[..., object], *arguments: Any) -> None:
        """Has the greenlet's event loop call a function that does not block."""
        self._loop.run_callback_threadsafe(function, *arguments)

    def spawn(self, function: Callable[..., object], *arguments: Any) -> None:
        """Calls a function in a new greenlet of the same thread."""
        self.call_soon(self._gevent.spawn, function, *arguments)

    def throw(self, error: BaseException) -> None:
        """Raises an exception in the greenlet. Only for functions passed to call_soon()."""
        self._greenlet.throw(error)
