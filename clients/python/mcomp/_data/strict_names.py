# SPDX-License-Identifier: Apache-2.0
"""Refuses names that could reach the data of another name, unless the program passes strict_names=False. See
docs/reference/names.md."""

from __future__ import annotations

import contextlib
import re
from typing import TYPE_CHECKING

from .._base import names, wire
from ..config import _size
from ..errors import InvalidArgument

if TYPE_CHECKING:
    from .._client.options import Options

_ALIAS = (
    "this name is the stored spelling of another: use the original name, or one "
    'without ".-", "_._" and "_..". If you mean the stored spelling, pass strict_names=False to Grid'
)
_EMPTY = (
    "the name of a dictionary, queue or log is empty: check the setting that it comes from. If you mean the empty "
    "name, pass strict_names=False to Grid"
)
_PREFIX = "dict/, dict-N/, jobs/ and log/ are reserved for the regions of structures: begin the name differently"
_SUFFIX = ".dtype is reserved for the fields of arrays: end the name differently"
_OFFSET = (
    "a lock's offset must be a decimal number without leading zeros. If the number is part of the name, add text "
    "after it"
)
_UNUSUAL_LOCK = re.compile(r"\.-|_\.|^(?:dict|jobs|log)[-/]|\+")


def _refuse(options: Options, reason: str) -> None:
    if options.strict_names:
        raise InvalidArgument(reason)


def find_structure_problem(options: Options, prefix: str, name: str) -> str:
    """Returns the reason why a dictionary, queue or log may not have this name, or an empty string."""
    if not options.strict_names:
        return ""
    return _ALIAS if names.is_alias(prefix + name) else "" if name else _EMPTY


def check_new_region(options: Options, name: str) -> None:
    """Raises InvalidArgument if a program may not create a region with this name."""
    if names.is_alias(name):
        _refuse(options, _ALIAS)
    prefix, _, suffix = names.split(name)
    if prefix or suffix:
        _refuse(options, _PREFIX if prefix else _SUFFIX)


def parse_offset(place: str) -> int | None:
    """Returns the number in NAME+NUMBER. Only a plain name can have one, and a phone number is none."""
    name, plus, text = place.partition("+")
    if plus and names.is_plain(name) and not (name.endswith(":") and re.match("[0-9]{10}", text)):
        with contextlib.suppress(ValueError):
            offset = _size("offset", text)
            return offset if offset < 1 << 64 else None
    return None


def check_lock_name(options: Options, place: str | int) -> None:
    """Raises InvalidArgument if a lock may not have this name. Accepts any address."""
    if not isinstance(place, str) or not _UNUSUAL_LOCK.search(place):
        return
    offset = parse_offset(place)
    if offset is not None and offset % wire.WORD_BYTES == 0:
        place, _, text = place.partition("+")
        if text != str(offset):
            _refuse(options, _OFFSET)
    if names.is_alias(place):
        _refuse(options, _ALIAS)
    if names.split(place)[0]:
        _refuse(options, _PREFIX)


def check_zero_offset(options: Options, name: str) -> None:
    """Checks the place NAME+0, where NAME has no region other than that of its own lock."""
    _refuse(options, f"{name}+0 is the lock {name}: omit +0, or add text after it")
