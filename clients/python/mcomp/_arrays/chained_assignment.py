# SPDX-License-Identifier: Apache-2.0
"""Detects chained assignment. In NumPy, ``a[3][5] = 1`` changes ``a``, because ``a[3]`` is a view. With ``views=False`` it
would only change a temporary copy. The caller's bytecode after ``a[3]`` distinguishes this from ``row = a[3]``, which
is legitimate. The bytecode also identifies augmented assignments, and indexing by compiled code."""

from __future__ import annotations

import dis
from collections.abc import Callable
from types import CodeType, FrameType

SUBSCRIPT_OPS = ("BINARY_SUBSCR", "BINARY_SLICE")
VIEW_ATTRIBUTES = ("T", "flat", "real", "imag")  # attributes that are writable views
MUTATING_METHODS = ("fill", "partition", "put", "sort")  # methods that modify an array in place
ATTRIBUTE_OPS = ("LOAD_ATTR", "LOAD_METHOD")
SITES_MAX = 1024


def _cache_by_site(function: Callable[..., bool]) -> Callable[..., bool]:
    """Caches a function of a code object and an offset. lru_cache() would hash all of the code in each call."""
    results: dict[tuple[int, tuple[int, ...]], tuple[bool, CodeType]] = {}  # holds the code, so its id is not reused

    def cached(code: CodeType, *arguments: int) -> bool:
        key = id(code), arguments
        found = results.get(key)
        if found is None:
            if len(results) >= SITES_MAX:
                results.clear()
            found = results[key] = function(code, *arguments), code
        return found[0]

    return cached


def is_chained_assignment(caller: FrameType) -> bool:
    """Returns true if the caller is about to modify the value that it is reading, without storing it."""
    return _is_chained_at(caller.f_code, caller.f_lasti)


def is_item_assignment(caller: FrameType) -> bool:
    """Returns true if the caller is executing ``a[key] = value`` itself, and not through compiled code."""
    return _is_store_at(caller.f_code, caller.f_lasti)


def is_augmented_assignment(caller: FrameType) -> bool:
    """Returns true if the caller is reading the old value for a statement such as ``a[key] += 1``."""
    return _is_augmented_at(caller.f_code, caller.f_lasti)


@_cache_by_site
def _is_store_at(code: CodeType, at: int) -> bool:
    return "STORE_SUBSCR" in [one for one in dis.get_instructions(code) if one.offset <= at][-1].opname


@_cache_by_site
def _is_augmented_at(code: CodeType, at: int) -> bool:
    *_, previous, current = (one for one in dis.get_instructions(code) if one.offset <= at)
    return _is_subscript(current) and (previous.opname, previous.arg) in (("DUP_TOP_TWO", None), ("COPY", 2))


def _is_subscript(one: dis.Instruction) -> bool:
    return one.opname in SUBSCRIPT_OPS or (one.opname == "BINARY_OP" and one.argrepr == "[]")


@_cache_by_site
def _is_chained_at(code: CodeType, at: int) -> bool:
    instructions = list(dis.get_instructions(code))
    here = max(number for number, one in enumerate(instructions) if one.offset <= at)
    if not _is_subscript(instructions[here]):
        return False
    above = 0  # number of values on the interpreter's stack above the one that was read
    target = at
    for one in instructions[here + 1 :]:
        name = one.opname
        if one.offset < target or name in ("EXTENDED_ARG", "NOP"):
            continue
        if one.opcode in dis.hasjrel or one.opcode in dis.hasjabs:
            if above == 0 or one.argval <= one.offset:
                return False
            # all branches within the next key lead to the same instruction
            above, target = above + dis.stack_effect(one.opcode, one.arg, jump=True), one.argval
            continue
        if name in ("STORE_SUBSCR", "DELETE_SUBSCR"):
            return above == 1
        if name == "STORE_SLICE":
            return above == 2
        if name == "DUP_TOP_TWO" or (name == "COPY" and one.arg == above + 1 > 1):
            return True  # augmented assignment, such as a[3][5] += 1
        if above == 0 and name in ATTRIBUTE_OPS:
            if one.argval in MUTATING_METHODS:
                return True
            if one.argval not in VIEW_ATTRIBUTES:
                return False
            continue
        if above == 0 and not (name.startswith(("LOAD_", "PUSH_")) or (name, one.arg) == ("BUILD_LIST", 0)):
            return False
        above += dis.stack_effect(one.opcode, one.arg, jump=False)
        if above < 1 and not (above == 0 and _is_subscript(one)):  # a further subscript still gives a view
            return False
    return False
