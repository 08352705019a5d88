# SPDX-License-Identifier: Apache-2.0
"""Identifies a running function without keeping its frame.

A frame keeps its variables alive after its function has returned, and with them any generator that only they refer to.
Frames have no weak references, and their ids are reused at once. So each gets a mark in `f_trace`, the only attribute
that can hold an object."""

from __future__ import annotations

import contextlib
import functools
import sys
import weakref
from types import FrameType
from typing import Any, Callable

EXIT_STACK_CODE = contextlib.ExitStack.enter_context.__code__, contextlib.AsyncExitStack.enter_async_context.__code__


class FrameMark:
    """Stands for one call of a function. It passes trace events on to the debugger whose function it has replaced."""

    __slots__ = "code", "exit_stack", "generator", "trace"

    def __init__(self, frame: FrameType) -> None:
        self.code, self.trace = frame.f_code, frame.f_trace
        self.generator: weakref.ref[Any] | None = None
        self.exit_stack = weakref.ref(frame.f_locals["self"]) if self.code in EXIT_STACK_CODE else None

    def __call__(self, frame: FrameType, event: str, argument: object) -> None:
        if self.trace is not None:
            self.trace = self.trace(frame, event, argument) or self.trace

    def track_generator(self, frame: FrameType) -> None:
        """Prepares is_running(). `frame` is the marked frame, which must be a generator's and on the caller's stack."""
        if self.generator is None and (find := _generator_finder()):
            self.generator = weakref.ref(find(frame))

    def is_running(self) -> bool:
        """Returns true if some thread is executing the tracked generator."""
        if self.generator is None:  # before Python 3.11, where the GIL makes it safe to read other stacks
            traces: list[object] = [frame.f_trace for top in sys._current_frames().values() for frame in _walk(top)]
            return any(trace is self for trace in traces)
        generator = self.generator()
        if generator is None:
            return False
        if hasattr(generator, "gi_running"):
            return bool(generator.gi_running)
        return bool(generator.ag_running and generator.ag_await is None)


def mark_stack(top: FrameType | None) -> dict[FrameMark, int]:
    """Returns the mark and position of a frame of the calling thread, and of each of its callers, innermost first."""
    stack: dict[FrameMark, int] = {}
    for frame in _walk(top):
        mark = frame.f_trace
        if not isinstance(mark, FrameMark):
            mark = frame.f_trace = FrameMark(frame)
        stack[mark] = frame.f_lasti
    return stack


def _walk(frame: FrameType | None) -> list[FrameType]:
    frames = []
    while frame is not None:
        frames.append(frame)
        frame = frame.f_back
    return frames


@functools.cache
def _generator_finder() -> Callable[[FrameType], Any] | None:
    """Returns a function that gives the generator of a frame, or None if this Python has none."""
    if hasattr(FrameType, "f_generator"):
        return lambda frame: getattr(frame, "f_generator", None)
    try:
        import ctypes  # imported lazily, since few programs lock in a generator

        return ctypes.PYFUNCTYPE(ctypes.py_object, ctypes.py_object)(("PyFrame_GetGenerator", ctypes.pythonapi))
    except (ImportError, AttributeError):
        return None
