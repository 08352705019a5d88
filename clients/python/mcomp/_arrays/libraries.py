# SPDX-License-Identifier: Apache-2.0
"""Recognizes calls from dask and xarray.

Both assume that an array with NumPy's protocols is in local memory, and have no protocol to declare otherwise. So a
grid array inspects its caller, to stay lazy until they compute or load, and to give them a local copy then.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from types import FrameType
from typing import Any


def _package(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__", "")).partition(".")[0]


def is_in(frame: FrameType, package: str, *functions: str) -> bool:
    """Returns true if the frame runs one of these functions of the package."""
    return frame.f_code.co_name in functions and _package(frame) == package


def is_called_by_xarray() -> bool:
    """Returns true if the nearest caller outside this package and NumPy is xarray."""
    frame = sys._getframe(1)
    while frame.f_back and (
        _package(frame) in ("mcomp", "numpy") or frame.f_code.co_filename == "<__array_function__ internals>"
    ):
        frame = frame.f_back
    return _package(frame) == "xarray"


class HiddenFromLoad:
    """Decorates ``__array_function__``. xarray's load() only reads an array that appears to lack that method."""

    def __init__(self, method: Callable[..., Any]) -> None:
        self._method = method

    def __get__(self, array: Any, owner: Any = None) -> Any:
        frame = sys._getframe(1)
        while frame.f_back and is_in(frame, "xarray", "is_duck_array", "to_duck_array", "async_to_duck_array"):
            frame = frame.f_back
            if is_in(frame, "xarray", "load", "load_async"):
                raise AttributeError("__array_function__")
        return self._method.__get__(array, owner)
