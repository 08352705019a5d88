# SPDX-License-Identifier: Apache-2.0
"""What can go wrong, as exceptions.

All are subclasses of :class:`Error`, which has the status of the protocol, the node to blame, and what became of each part of the call's ranges.
A read changes nothing, so of its parts none is ever unknown.
"""
from __future__ import annotations

import enum
import errno
import threading
from typing import Any, NamedTuple, Optional
from collections.abc import Sequence

from ._base.names import show_in_message


class Status(enum.IntEnum):
    """Statuses as in mcomp.proto."""

    OK = 1
    CANCELLED = 2
    UNKNOWN = 3
    INVALID_ARGUMENT = 4
    DEADLINE_EXCEEDED = 5
    NOT_FOUND = 6
    ALREADY_EXISTS = 7
    PERMISSION_DENIED = 8
    RESOURCE_EXHAUSTED = 9
    FAILED_PRECONDITION = 10
    ABORTED = 11
    OUT_OF_RANGE = 12
    UNIMPLEMENTED = 13
    INTERNAL = 14
    UNAVAILABLE = 15
    DATA_LOSS = 16
    UNAUTHENTICATED = 17
    WRONG_NODE = 18

    @classmethod
    def of(cls, number: int) -> Status:
        """The status with this number; UNKNOWN for one that this version does not know, as the protocol demands."""
        return cls(number) if 1 <= number <= cls.WRONG_NODE else cls.UNKNOWN


class Outcome(enum.Enum):
    """What became of a range of bytes that a call was to move."""

    DONE = 1  #: happened, and was acknowledged
    NOT_DONE = 2  #: did not happen and will not
    UNKNOWN = 3  #: it was sent and no answer came: it may have happened, may happen yet, or never


class Span(NamedTuple):
    """A range of the grid, and what became of it."""

    address: int  #: bytes
    length: int  #: bytes
    outcome: Outcome


class Error(Exception):
    """A call failed. ``str()`` says in one line what was wrong."""

    #: Status of the protocol that the class stands for; an instance of :class:`Error` itself may have any other.
    status = Status.UNKNOWN
    #: After a failed change of a table's rows: the distinct ids that were changed, that were not, and that may have been.
    done_ids: Any = ()
    not_done_ids: Any = ()
    unknown_ids: Any = ()

    def __init__(self, text: str, *, node: int | None = None, spans: Sequence[Span] = ()) -> None:
        text = show_in_message(text)
        super().__init__(text)
        self.args = (text,)  # OSError.__init__() skips this for a class with its own __new__(), since Python 3.14
        #: Number of the node to blame, or None.
        self.node = node
        #: What became of each part of the call's ranges, in the order of the call; neighbours of one outcome are merged.
        self.spans = tuple(spans)

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickled and copied with all that it tells, whatever arguments its class is made with."""
        return _again, (type(self), self.args, dict(vars(self)))

    def _ranges(self, outcome: Outcome) -> list[tuple[int, int]]:
        return [(span.address, span.length) for span in self.spans if span.outcome is outcome]

    @property
    def done(self) -> list[tuple[int, int]]:
        """Ranges, as (address, length), that were read or written all the same."""
        return self._ranges(Outcome.DONE)

    @property
    def not_done(self) -> list[tuple[int, int]]:
        """Ranges of which nothing happened and will not."""
        return self._ranges(Outcome.NOT_DONE)

    @property
    def unknown(self) -> list[tuple[int, int]]:
        """Ranges that were sent and not answered: they may have been changed, may be yet, or never."""
        return self._ranges(Outcome.UNKNOWN)


def _again(kind: type[Error], args: tuple[Any, ...], state: dict[str, Any]) -> Error:
    error = kind.__new__(kind, *args)
    error.args = args  # those of an OSError are set by __init__()
    vars(error).update(state)
    return error


class InvalidArgument(Error, ValueError):
    """The call can never succeed as it is; nothing was done."""

    status = Status.INVALID_ARGUMENT


class OutOfRange(Error, IndexError):
    """A byte of the range lies outside the grid; nothing was done."""

    status = Status.OUT_OF_RANGE


class TimedOut(Error, TimeoutError):
    """No answer in time. ``unknown`` has what was sent and may have happened."""

    status = Status.DEADLINE_EXCEEDED


class Unavailable(Error, ConnectionError):
    """A node cannot be reached, was lost after something was sent that is not repeated, or does not serve its bytes."""

    status = Status.UNAVAILABLE


class NotFound(Error, LookupError):
    """There is no region of this name; the text has the nearest one."""

    status = Status.NOT_FOUND


class KeyNotFound(NotFound, KeyError):
    """A dictionary has no such key."""

    def __init__(self, key: Any, **more: Any) -> None:
        super().__init__(key, **more)

    __str__ = KeyError.__str__


class AlreadyExists(Error):
    """There is a region of this name, or at this place."""

    status = Status.ALREADY_EXISTS


class ResourceExhausted(Error):
    """A limit of a node was reached, to the end of the time-out; nothing was done there."""

    status = Status.RESOURCE_EXHAUSTED


class FailedPrecondition(Error):
    """The node's configuration differs from ours, and the text names both values. Nothing was done there."""

    status = Status.FAILED_PRECONDITION


class PermissionDenied(Error, PermissionError):
    """The user has no right to do that, and the text names the setting that would give it; or what serves is a snapshot file (``mcomp serve``), which
    can only be read. Nothing was done."""

    status = Status.PERMISSION_DENIED


class Unauthenticated(Error, PermissionError):
    """The grid takes only who has a certificate of it, or the certificate is not valid: the text says which. Nothing was done."""

    status = Status.UNAUTHENTICATED


class DataLoss(Error):
    """A snapshot file is damaged there, or is none."""

    status = Status.DATA_LOSS

    def __init__(self, text: str, *, part: Optional[str] = None, **more: Any) -> None:
        super().__init__(text, **more)
        #: Of a file that was read here: "magic", "trailer", "version", "header", "index", "block" or "chunk".
        self.part = part


class ProtocolError(Error):
    """A node said what makes no sense."""

    status = Status.INTERNAL


class Closed(Error):
    """The grid was closed, before the call or while it was under way."""

    status = Status.CANCELLED


class Mismatch(NamedTuple):
    """A compare of a transaction that found other bytes than it expected."""

    compare: int  #: which one, counted from 0 in the order in which they were added
    found: bytes | None  #: what was there; None: the node did not tell, as it does of more than 64 bytes, or of a range on several nodes


class Aborted(Error):
    """A transaction was aborted: nothing was changed, and will not be."""

    status = Status.ABORTED


class CompareFailed(Aborted):
    """A compare of the transaction found other bytes; nothing was changed."""

    def __init__(self, text: str, *, mismatches: Sequence[Mismatch] = (), **more: Any) -> None:
        super().__init__(text, **more)
        #: Compares that are known to have failed; with several nodes others may have failed, too.
        self.mismatches = tuple(mismatches)


class StepRefused(CompareFailed):
    """A dictionary or queue refused a change of the transaction; nothing was changed."""

    def __init__(self, text: str, *, step: int, reason: str, **more: Any) -> None:
        super().__init__(text, **more)
        self.step = step  #: which: the first change of a dictionary or queue is 0
        #: "present", "absent": there is such a key, or none. "version": the entry has another. "job_lost": the job is done, or another worker's.
        #: "full", "type", "range": as the message says
        self.reason = reason


class Conflict(Aborted):
    """Other transactions, or a snapshot, were in the way at each attempt; nothing was changed."""


class BrokenBarrier(Error, threading.BrokenBarrierError):
    """A party's wait at the barrier has timed out, or the barrier was aborted or reset."""

    status = Status.ABORTED


class ConfigError(Error, ValueError):
    """Something in mcomp.cfg is wrong."""

    status = Status.INVALID_ARGUMENT

    def __init__(self, file: str, line: int | None, text: str) -> None:
        super().__init__(f"{file}:{line}: {text}" if line else f"{file}: {text}")
        self.file = file  #: path as it was given or found
        self.line = line  #: counted from 1; None when the file as a whole is to blame


class _Unreadable(ConfigError, OSError):
    """It cannot be read."""

    def __new__(cls, *_: object) -> _Unreadable:
        return OSError.__new__(cls)  # and not that of ValueError, which comes first

    def __str__(self) -> str:
        return str(self.args[0])  # an OSError with a number would say it in its own words


class _Missing(_Unreadable, FileNotFoundError):
    """There is none."""


class _Forbidden(_Unreadable, PermissionError):
    """We may not read it."""


class _Folder(_Unreadable, IsADirectoryError):
    """It is none."""


def unreadable(file: str, number: int | None, text: str) -> ConfigError:
    """The exception for a mcomp.cfg that cannot be read, for a reason with this errno."""
    kinds: dict[int | None, type[_Unreadable]] = {errno.ENOENT: _Missing, errno.EACCES: _Forbidden, errno.EISDIR: _Folder}
    error = kinds.get(number, _Unreadable)(file, None, text)
    error.errno, error.filename = number or 0, file
    return error


_KINDS: tuple[type[Error], ...] = (InvalidArgument, OutOfRange, TimedOut, Unavailable, NotFound, AlreadyExists, ResourceExhausted, FailedPrecondition,
                                   PermissionDenied,
                                   Unauthenticated, DataLoss, ProtocolError, Closed, Conflict)
_CLASSES = {kind.status: kind for kind in _KINDS}


def make_error(status: Status, text: str, *, node: int | None = None, spans: Sequence[Span] = ()) -> Error:
    """The exception for a status."""
    error = _CLASSES.get(status, Error)(text, node=node, spans=spans)
    error.status = status
    return error
