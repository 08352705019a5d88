# SPDX-License-Identifier: Apache-2.0
"""Notices the end of a lock's `with` statement, even if its __exit__() never runs.

Python may call a signal handler before the first statement of a method, where no `try` can catch its exception. But the
statement looks up __exit__ before it calls __enter__, and holds the only reference to the result until it ends. A weak
reference to that has a callback written in C, which no handler interrupts."""

from __future__ import annotations

import dis
import functools
import sys
import weakref
from types import FrameType
from typing import TYPE_CHECKING, Any, Callable, TypeVar, cast

if TYPE_CHECKING:
    from .locks import Ticket

Method = TypeVar("Method", bound=Callable[..., Any])
WITH_OPCODES = "SETUP_WITH", "BEFORE_WITH", "LOAD_SPECIAL"  # each starts the statement in some version of Python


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


def is_with_expression(frame: FrameType) -> bool:
    """Returns true if the result of the call that the frame is making goes straight to a `with` statement."""
    code = frame.f_code.co_code
    for at in range(frame.f_lasti + 2, len(code), 2):
        if (name := dis.opname[code[at]]) not in ("CACHE", "COPY", "EXTENDED_ARG"):
            return name in WITH_OPCODES
    return False


def watched(function: Method) -> Method:
    """Decorates __exit__ or __aexit__. The class needs the attribute `_exit_lookup`, which is None at first."""
    return cast(Method, _ExitMethod(function))


def watch_exit(manager: Any, frame: FrameType | None, ticket: Ticket) -> None:
    """Has the ticket released when the `with` statement ends that `frame` is entering. Does nothing if the frame has
    called the manager's entry method itself."""
    reference, line = manager._exit_lookup or (None, None)
    method = reference and reference()
    if method is not None and line == _identify_line(frame):
        watch = ExitWatch(method, cast(Any, ticket.locker.exits.append))
        watch.ticket, ticket.exit_watch = ticket, watch
