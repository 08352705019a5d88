# SPDX-License-Identifier: Apache-2.0
"""Durations and sizes as applications pass them."""

from __future__ import annotations

from datetime import timedelta
from typing import Union, overload

from ..config import _size

Duration = Union[float, timedelta]  #: a number means seconds
Size = Union[int, str]  #: bytes, or a string with a unit, such as "64MB" or "1.5GiB"


@overload
def to_seconds(duration: Duration) -> float: ...


@overload
def to_seconds(duration: None) -> None: ...


def to_seconds(duration: Duration | None) -> float | None:
    """Converts a timedelta to seconds. Returns anything else unchanged: the caller checks the range."""
    return duration.total_seconds() if isinstance(duration, timedelta) else duration


@overload
def to_bytes(size: Size, what: str = ...) -> int: ...


@overload
def to_bytes(size: None, what: str = ...) -> None: ...


def to_bytes(size: Size | None, what: str = "size") -> int | None:
    """Converts a string to bytes, with the units of mcomp.cfg. Returns anything else unchanged. Raises InvalidArgument,
    which names the argument `what`."""
    return _size(what, size) if isinstance(size, str) else size
