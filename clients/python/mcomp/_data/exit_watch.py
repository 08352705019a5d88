# SPDX-License-Identifier: Apache-2.0
"""Notices the end of a lock's `with` statement, even if its __exit__() never runs.

Python may call a signal handler before the first statement of a method, where no `try` can catch its exception. But the
statement looks up __exit__ before it calls __enter__, and holds the only reference to the result until it ends. A weak
reference to that has a callback written in C, which no handler interrupts.

The application's frame is read only to recognize the statement, and is never kept or changed."""

from __future__ import annotations

import dis
import functools
import sys
import weakref
from collections.abc import Callable
from types import FrameType
from typing import TYPE_CHECKING, Any, TypeVar, cast

if TYPE_CHECKING:
    from .locks import Ticket

Method = TypeVar("Method", bound=Callable[..., Any])
WITH_OPCODES = "BEFORE_WITH", "LOAD_SPECIAL"  # each starts the statement in some version of Python


class ExitWatch(weakref.ref):  # type: ignore[type-arg]
    """Refers to the exit method of one `with` statement."""

    __slots__ = ("ticket",)
    ticket: Ticket


class _ExitMethod:
    def __init__(self, function: Callable[..., Any]) -> None:
        self.function = function

    def __get__(self, instance: Any, owner: object = None) -> Callable[..., Any]:
        if instance is None:
            return self.function
        method, frame = functools.partial(self.function, instance), sys._getframe().f_back
        instance._exit_lookup = weakref.ref(method), _identify_line(frame)
        return method


def _identify_line(frame: FrameType | None) -> object:
    return frame and (id(frame), frame.f_lineno)


def is_with_expression() -> bool:
    """Returns true if the application has called the caller's module from a `with` statement, which gets the result.
    A signal handler can stop that before __enter__() runs, so discarding the lock object must then release the lock."""
    frame = sys._getframe(1)
    module = frame.f_globals
    while frame.f_back and frame.f_globals is module:
        frame = frame.f_back
    code = frame.f_code.co_code
    for at in range(frame.f_lasti + 2, len(code), 2):
        if (name := dis.opname[code[at]]) not in ("CACHE", "COPY", "EXTENDED_ARG"):
            return name in WITH_OPCODES
    return False


def watched(function: Method) -> Method:
    """Decorates __exit__ or __aexit__. The class needs the attribute `_exit_lookup`, which is None at first."""
    return cast(Method, _ExitMethod(function))


def find_exit(manager: Any) -> object:
    """Returns the exit method of the `with` statement that has called the caller, which must be the manager's entry
    method. Returns None if the application has called that method itself."""
    reference, line = manager._exit_lookup or (None, None)
    return reference() if reference and line == _identify_line(sys._getframe(1).f_back) else None


def watch_exit(method: object, ticket: Ticket) -> None:
    """Has the ticket released when the `with` statement discards its exit method, if there is one."""
    if method is not None:
        watch = ExitWatch(method, cast(Any, ticket.locker.exits.append))
        watch.ticket, ticket.exit_watch = ticket, watch
