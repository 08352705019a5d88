# SPDX-License-Identifier: Apache-2.0
"""Determines which ``with`` block of a lock the running code is in.

The thread does not tell: a pool runs unrelated jobs in one thread, and resumes a generator in another. So a block is
recognized by the call stack, and by a context variable, which subtasks inherit."""

from __future__ import annotations

import contextvars
import inspect
import sys
import threading
import weakref
from types import FrameType
from typing import TYPE_CHECKING, Any

from .._base.threads import current_task
from .frame_marks import FrameMark, mark_stack

if TYPE_CHECKING:
    from .locks import Ticket

CALL_BYTES = 4  # f_lasti of one call varies by this much, once Python 3.11 has specialized it
ENTER_METHODS = "__enter__", "__aenter__"
GENERATOR_FLAGS = inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR
PRUNE_MIN = 8


class Caller:
    """The thread, task and call stack of the running code. A block is represented by the caller that entered it.
    It keeps no frames."""

    def __init__(self, frame: FrameType | None) -> None:
        task = current_task()
        self.thread, self.is_task = threading.current_thread(), task is not None
        self.owner: weakref.ref[Any] = weakref.ref(task or self.thread)
        self.stack = mark_stack(frame)
        self.frame = next(iter(self.stack), None)
        if frame and self.frame and self.is_generator:
            self.frame.track_generator(frame)

    @classmethod
    def current(cls) -> Caller:
        """Returns the caller of the function that calls this."""
        return cls(sys._getframe(1).f_back)

    def _has_advanced(self, block: Caller, frame: FrameMark) -> bool:
        return abs(self.stack[frame] - block.stack[frame]) > CALL_BYTES

    def is_in_body(self, block: Caller) -> bool:
        """Returns true if the function that entered the block is running this caller, in whatever thread."""
        if block.frame is None or block.frame not in self.stack or not self._has_advanced(block, block.frame):
            return False
        # An eager task starts on its parent's stack. Only a generator takes its block along to another task.
        if block.is_task and self.is_task and block.owner != self.owner:
            root = getattr(getattr(current_task().get_coro(), "cr_frame", None), "f_trace", None)
            return next(frame for frame in self.stack if frame in (root, block.frame)) is block.frame
        return True

    def shares_flow(self, block: Caller) -> bool:
        """Returns true in the block's task, or else in its thread, where a block may enclose asyncio.run()."""
        if self.is_concurrent(block):
            return False
        return self.owner == block.owner if block.is_task else self.thread is block.thread

    @property
    def is_generator(self) -> bool:
        """True if the innermost function can be suspended by ``yield``."""
        return bool(self.frame and self.frame.code.co_flags & GENERATOR_FLAGS)

    @property
    def iterator(self) -> FrameMark | None:
        """The frame of the generator that enters the block, directly or through other context managers, or None."""
        frames, user = list(self.stack), self.frame
        for frame, outer in zip(frames, frames[1:]):
            if frame.code.co_name in ENTER_METHODS or frame.exit_stack:
                user = outer
        # A generator expression has no block of its own. It can only fill the ExitStack of the code around it.
        return user if user and user.code.co_flags & GENERATOR_FLAGS and user.code.co_name != "<genexpr>" else None

    def is_concurrent(self, block: Caller) -> bool:
        """Returns true if another thread is running the generator in which this thread has entered the block."""
        if block.thread is not self.thread or not block.is_generator or block.frame in self.stack:
            return False
        return bool(block.frame and block.frame.is_running())

    def may_be_next_job(self, block: Caller) -> bool:
        """Returns true if the call that entered the block has returned and is being made again, as in a pool."""
        if not block.is_generator and (block.is_task or block.thread is threading.main_thread()):
            return False  # not a pool, but for example a loop that fills an ExitStack
        common = next((frame for frame in block.stack if frame in self.stack), None)
        if common is None or self._has_advanced(block, common):
            return False
        return not self._exit_stacks(block) & block._exit_stacks(self)  # the blocks of one ExitStack are nested

    def _exit_stacks(self, other: Caller) -> set[int]:
        """Returns the ids of the ExitStacks through which this caller enters, in frames that `other` lacks."""
        stacks = [frame.exit_stack() for frame in self.stack if frame.exit_stack and frame not in other.stack]
        return {id(stack) for stack in stacks if stack is not None}


# For each lock, the ticket with which this context or an ancestor last entered it, and that block's owner. Contexts
# share the dictionary, so it is never changed. The number is the size at which to prune it.
_entered: contextvars.ContextVar[tuple[dict[weakref.ref[Any], tuple[Ticket, object]], int]]
_entered = contextvars.ContextVar("mcomp_locks")
_probe: contextvars.ContextVar[object] = contextvars.ContextVar("mcomp_probe")


def _drop_starters_tickets() -> None:
    """Forgets the tickets that a thread has inherited from its starter, as in free-threaded Python 3.14. Unlike a
    subtask, a pool's thread does not belong to the block in which it happened to start."""
    context = getattr(threading.current_thread(), "_context", None)
    if not isinstance(context, contextvars.Context) or context.get(_probe) is threading.current_thread():
        return
    token = _probe.set(threading.current_thread())
    if context.get(_probe) is threading.current_thread():
        _entered.set(({}, PRUNE_MIN))
    else:  # the caller runs in a different context from the thread's own
        _probe.reset(token)


def record_ticket(lock: object, ticket: Ticket, owner: object) -> None:
    """Records the lock's ticket for the current context and its future subtasks."""
    _drop_starters_tickets()
    entries, limit = _entered.get(({}, PRUNE_MIN))
    if len(entries) >= limit:
        entries = {
            key: (old, old_owner)
            for key, (old, old_owner) in entries.items()
            if key() is not None and not (old.is_released and old_owner == owner)
        }
        limit = 2 * len(entries) + PRUNE_MIN
    _entered.set(({**entries, weakref.ref(lock): (ticket, owner)}, limit))


def recorded_ticket(lock: object) -> tuple[Ticket | None, object]:
    """Returns the ticket and owner that record_ticket() has stored, or two Nones."""
    _drop_starters_tickets()
    entered = _entered.get(None)
    return (entered and entered[0].get(weakref.ref(lock))) or (None, None)
