# SPDX-License-Identifier: Apache-2.0
"""Enforces the setting strict_names on the names that a program passes. See docs/reference/names.md."""

from __future__ import annotations

import contextlib
import re
from typing import TYPE_CHECKING

from .._base import names, wire
from .._base.hooks import report_warning
from ..config import _size
from ..errors import InvalidArgument
from .lookup_request import send_look_up
from .driver import Steps
from .regions import any_node

if TYPE_CHECKING:
    from .._client.options import Options

_ALIAS = (
    "strict_names refuses this name, because it is the stored spelling of another: use the original name, or one "
    'without ".-", "_._" and "_..". If you mean the stored spelling, pass strict_names=False to Grid'
)
_PREFIX = (
    "strict_names reserves dict/, dict-N/, jobs/ and log/ for the regions of structures: begin the name differently"
)
_SUFFIX = "strict_names reserves .dtype for the fields of arrays: end the name differently"
_OFFSET = (
    "strict_names refuses this spelling of a lock's offset: use a decimal number without leading zeros. If it is part "
    "of the name, add text after it"
)
_UNALIGNED = (
    "the offset of a lock must be a multiple of 8. If the number is part of the name, add text after it, or set "
    "strict_names in mcomp.cfg"
)
_UNUSUAL_LOCK = re.compile(r"\.-|_\.|^(?:dict|jobs|log)[-/]|\+(?![1-9][0-9]{0,18}$|0$)")


def _get_setting(options: Options) -> bool | None:
    """Returns the grid's setting, or None if no node has reported it yet."""
    reported = {hello.strict_names for hello in list(options.hellos.values())} - {None}
    return any(reported) if reported else None


def is_strict(options: Options) -> bool:
    """Returns the grid's setting, whatever the client's option. A node must have responded before."""
    return bool(_get_setting(options))


def _fetch_setting(options: Options) -> Steps[bool]:
    if _get_setting(options) is None:
        yield from send_look_up(options.config.nodes - 1, any_node(options.config), probe=True)
    return is_strict(options)


def _warn_of_alias(options: Options, name: str) -> None:
    if _ALIAS not in options.warnings:
        options.warnings.add(_ALIAS)
        report_warning(
            f"{name} is the stored spelling of another name, and shares its data: set strict_names in mcomp.cfg to "
            "refuse such names, or pass strict_names=False to Grid if you mean it"
        )


def _refuse_if_strict(options: Options, reason: str) -> Steps[None]:
    if options.strict_names and (yield from _fetch_setting(options)):
        raise InvalidArgument(reason)


def check_spelling(options: Options, name: str) -> Steps[None]:
    """Raises InvalidArgument, or warns, if the name is the stored spelling of another."""
    if options.strict_names and names.is_alias(name):
        yield from _refuse_if_strict(options, _ALIAS)
        _warn_of_alias(options, name)


def accept_spelling(options: Options, name: str) -> bool:
    """Like check_spelling(), without a request. Returns false if that might refuse the name."""
    if options.strict_names and names.is_alias(name):
        if _get_setting(options) is not False:
            return False
        _warn_of_alias(options, name)
    return True


def check_new_region(options: Options, name: str) -> Steps[None]:
    """Raises InvalidArgument if a program may not create a region with this name."""
    yield from check_spelling(options, name)
    prefix, _, suffix = names.split(name)
    if prefix or suffix:
        yield from _refuse_if_strict(options, _PREFIX if prefix else _SUFFIX)


def parse_offset(place: str) -> int | None:
    """Returns the number in NAME+NUMBER. Only a plain name can have one, and a phone number is none."""
    name, plus, text = place.partition("+")
    if plus and names.is_plain(name) and not (name.endswith(":") and re.match("[0-9]{10}", text)):
        with contextlib.suppress(ValueError):
            offset = _size("offset", text)
            return offset if offset < 1 << 64 else None
    return None


def lock_needs_check(place: str | int) -> bool:
    """Returns false for the usual places, which check_lock_name() accepts in any grid."""
    return isinstance(place, str) and bool(
        _UNUSUAL_LOCK.search(place) or ("+" in place and int(place.partition("+")[2]) % wire.WORD_BYTES)
    )


def check_lock_name(options: Options, place: str) -> Steps[None]:
    """Raises InvalidArgument if a lock may not have this name."""
    offset = parse_offset(place)
    if offset is not None and offset % wire.WORD_BYTES == 0:
        place, _, text = place.partition("+")
        if text != str(offset):
            yield from _refuse_if_strict(options, _OFFSET)
    elif offset is not None and options.strict_names and not (yield from _fetch_setting(options)):
        raise InvalidArgument(_UNALIGNED)
    yield from check_spelling(options, place)
    if names.split(place)[0]:
        yield from _refuse_if_strict(options, _PREFIX)


def check_zero_offset(options: Options, name: str) -> Steps[None]:
    """Checks the place NAME+0, where NAME has no region other than that of its own lock."""
    return _refuse_if_strict(
        options, f"strict_names refuses {name}+0, because it is the lock {name}: omit +0, or add text after it"
    )
