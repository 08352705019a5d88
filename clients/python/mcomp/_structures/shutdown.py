# SPDX-License-Identifier: Apache-2.0
"""Stops the running workers of this process on SIGTERM and SIGINT, and enforces their grace periods.

Python runs signal handlers only in the main thread, and only between bytecodes, so a job that is blocked in a C library
would delay them without limit. A monitor thread therefore also learns of signals through signal.set_wakeup_fd(). When a
grace period ends, it has the job interrupted, and returns the job itself if that has no effect. Nothing that a signal
handler calls takes a lock."""

from __future__ import annotations

import contextlib
import math
import os
import signal
import sys
import threading
import time
import traceback
from types import BuiltinFunctionType, FrameType
from typing import Any, Protocol

from .._base.threads import is_spawned_in_main_thread, socket_pair, start_thread

STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)
#: Interrupts a job in the main thread. It is ignored by default, so one that arrives after the handlers were restored does no harm. Windows has none.
INTERRUPT_SIGNAL: int | None = getattr(signal, "SIGURG", None)
SLEEP_MAX_S = 3600.0


class Supervised(Protocol):
    """A running loop of a worker. The methods may be called by any thread, and by signal handlers."""

    thread: threading.Thread  # the thread that runs the loop
    is_spawned: bool  # see is_spawned_in_main_thread()

    def stop(self, at_once: bool) -> None:
        """Stops the worker. If `at_once`, its grace period is over."""

    def supervise(self, now: float) -> float:
        """Enforces the grace period. Called by the monitor thread. Returns the monotonic time of the next call, or
        math.inf."""

    def on_interrupt_signal(self, frame: FrameType | None) -> None:
        """Raises KeyboardInterrupt if the main thread is running an overdue job of this loop."""


def _is_application_handler(handler: Any) -> bool:
    """Returns false for the standard library's SIGINT handlers, which would abort the running job."""
    module = getattr(getattr(handler, "func", None), "__module__", None)  # asyncio.run() installs a functools.partial
    return callable(handler) and handler is not signal.default_int_handler and module != "asyncio.runners"


def is_from_stop_handler(error: BaseException) -> bool:
    """Returns true if a handler of a stop signal has raised the exception. If the program has installed it after the
    worker's, the worker may not have learned of the signal yet."""
    handlers = [signal.getsignal(number) for number in STOP_SIGNALS]
    codes = [getattr(getattr(handler, "func", handler), "__code__", None) for handler in handlers]
    return any(frame.f_code in codes for frame, _ in traceback.walk_tb(error.__traceback__))


class _Monitor:
    """The signal handlers and the thread. They exist while any loop runs; the handlers only if the main thread has
    started one."""

    def __init__(self) -> None:
        self.loops: set[Supervised] = set()
        self.previous: dict[int, Any] = {}  # the replaced handler of each signal
        # stop signals, as counted by the handler and by the thread. Either may miss some
        self.handled = self.received = 0
        # raised by the application's handler while the main thread had a loop
        self.deferred_exit: SystemExit | None = None
        self.is_closed = False
        self.reader, self.writer = socket_pair()
        self.writer.setblocking(False)
        self.thread = start_thread(self._run, "mcomp-workers")

    def install(self) -> None:
        """Installs the handlers, except for a stop signal that the process ignores. Only for the main thread."""
        for number in (*STOP_SIGNALS, INTERRUPT_SIGNAL):
            # None also if C code has installed a handler, which could not be restored
            previous = None if number is None else signal.getsignal(number)
            if (
                number is not None
                and previous is not None
                and (previous is not signal.SIG_IGN or number == INTERRUPT_SIGNAL)
            ):
                self.previous[number] = previous
                signal.signal(number, self._on_signal)
        other = signal.set_wakeup_fd(self.writer.fileno(), warn_on_full_buffer=False) if self.previous else -1
        if other != -1:  # an event loop needs it
            signal.set_wakeup_fd(other)

    def restore(self) -> None:
        """Undoes install(), except for what the application has replaced since. Only for the main thread."""
        if not self.previous:
            return
        other = signal.set_wakeup_fd(-1)
        if other != self.writer.fileno():
            signal.set_wakeup_fd(other)
        for number, previous in self.previous.items():
            if signal.getsignal(number) == self._on_signal:  # pylint: disable=comparison-with-callable
                signal.signal(number, previous)

    def _on_signal(self, number: int, frame: FrameType | None) -> None:
        previous, loops = self.previous[number], list(self.loops)
        if not loops:  # the last loop has ended in another thread, which could not restore the handlers
            if callable(previous):
                previous(number, frame)
            else:
                signal.signal(number, previous)
                signal.raise_signal(number)
            return
        if number == INTERRUPT_SIGNAL:
            for loop in loops:
                loop.on_interrupt_signal(frame)
        else:
            self.handled += 1
            self.apply_signals()
        if _is_application_handler(previous):
            try:
                previous(number, frame)
            except SystemExit as error:
                if not self.has_main_loop():
                    raise
                self.deferred_exit = error  # it would cut the running job short
        elif number in STOP_SIGNALS and all(loop.thread is not threading.main_thread() for loop in loops):
            if self.has_main_loop():  # the main greenlet does something else, and would never learn of the signal
                self.deferred_exit = SystemExit(0)

    def has_main_loop(self) -> bool:
        """Returns true if the main thread runs a loop."""
        return any(loop.thread is threading.main_thread() or loop.is_spawned for loop in list(self.loops))

    def apply_signals(self) -> None:
        """Stops all loops if a stop signal has arrived, and ends their grace periods after a second one."""
        count = max(self.handled, self.received)
        if count:
            for loop in list(self.loops):
                loop.stop(count > 1)

    def wake(self) -> None:
        """Makes the thread look at all loops."""
        with contextlib.suppress(OSError):  # the socket is closed, or already full of wakeups
            self.writer.send(b"\0")

    def _run(self) -> None:
        while not self.is_closed:
            now = time.monotonic()
            due = min((loop.supervise(now) for loop in list(self.loops)), default=math.inf)
            self.reader.settimeout(min(max(due - now, 0.001), SLEEP_MAX_S))
            try:
                numbers = self.reader.recv(256)
            except TimeoutError:
                continue
            count = sum(numbers.count(number) for number in STOP_SIGNALS)
            if count:
                self.received += count
                self.apply_signals()

    def close(self) -> None:
        """Stops the thread. The handlers must have been restored."""
        self.is_closed = True
        self.wake()
        # the garbage collector may close a loop at any time
        if self.thread.ident != threading.get_ident() and not sys.is_finalizing():
            self.thread.join()
        self.reader.close()
        self.writer.close()


class _ProcessState:
    """The monitor of this process."""

    def __init__(self) -> None:
        self.monitor: _Monitor | None = None
        self.lock = threading.RLock()  # held to add or remove a loop
        self.fork_masks: dict[int, set[Any]] = {}  # the signal mask of each thread that is forking


def _is_main_thread() -> bool:
    return threading.current_thread() is threading.main_thread() or is_spawned_in_main_thread()


def add_loop(loop: Supervised) -> None:
    """Registers a loop that starts. If other loops are already stopping because of a signal, so does this one."""
    with _state.lock:
        monitor = _state.monitor = _state.monitor or _Monitor()
        if not monitor.loops:
            monitor.handled = monitor.received = 0
        monitor.loops.add(loop)
        if _is_main_thread() and not monitor.previous:
            with contextlib.suppress(ValueError):  # a subinterpreter cannot handle signals
                monitor.install()
        monitor.apply_signals()


def remove_loop(loop: Supervised) -> SystemExit | None:
    """Unregisters a loop. After the last one, signals have their previous effect. Returns a deferred exit, if the
    caller is to raise it."""
    with _state.lock:
        monitor, deferred_exit = _state.monitor, None
        if monitor is None:
            return None
        monitor.loops.discard(loop)
        if _is_main_thread() and not monitor.has_main_loop():
            deferred_exit, monitor.deferred_exit = monitor.deferred_exit, None
        if monitor.loops or (monitor.previous and not _is_main_thread()):
            return deferred_exit
        with contextlib.suppress(ValueError):
            monitor.restore()
        _state.monitor = None
    monitor.close()
    return deferred_exit


def list_loops() -> list[Any]:
    """Returns the running loops."""
    monitor = _state.monitor
    return [] if monitor is None else list(monitor.loops)


def wake_monitor() -> None:
    """Reports that a worker was stopped."""
    monitor = _state.monitor
    if monitor is not None:
        monitor.wake()


def interrupt_main_thread() -> None:
    """Has the main thread call on_interrupt_signal() of each loop, even if it is blocked in a system call."""
    monitor, ident = _state.monitor, threading.main_thread().ident
    if sys.platform != "win32" and monitor is not None and INTERRUPT_SIGNAL in monitor.previous and ident is not None:
        if isinstance(threading.get_ident, BuiltinFunctionType):
            signal.pthread_kill(ident, INTERRUPT_SIGNAL)
        else:  # after monkey patching, `ident` identifies a greenlet
            os.kill(os.getpid(), INTERRUPT_SIGNAL)


def _before_fork() -> None:
    """Blocks the stop signals. Until it has restored the handlers, a child would pass its own signals to the parent's
    monitor, and survive them."""
    if sys.platform != "win32" and _state.monitor is not None:
        _state.fork_masks[threading.get_ident()] = signal.pthread_sigmask(signal.SIG_BLOCK, STOP_SIGNALS)


def _after_fork() -> None:
    mask = _state.fork_masks.pop(threading.get_ident(), None)
    if sys.platform != "win32" and mask is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _after_fork_in_child() -> None:
    monitor, _state.monitor, _state.lock = _state.monitor, None, threading.RLock()
    try:
        if monitor is not None:
            monitor.loops.clear()
            monitor.restore()
            monitor.reader.close()
            monitor.writer.close()
    finally:
        _after_fork()


_state = _ProcessState()
if sys.platform != "win32":
    os.register_at_fork(before=_before_fork, after_in_parent=_after_fork, after_in_child=_after_fork_in_child)
