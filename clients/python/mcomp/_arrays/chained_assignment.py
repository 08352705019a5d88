# SPDX-License-Identifier: Apache-2.0
"""Detects chained assignment. In NumPy, ``a[3][5] = 1`` changes ``a``, because ``a[3]`` is a view. On a grid array it
would only change a temporary copy. The caller's bytecode after ``a[3]`` distinguishes this from ``row = a[3]``, which
is legitimate."""

from __future__ import annotations

import dis
from collections.abc import Callable
from types import CodeType, FrameType

SUBSCRIPT_OPS = ("BINARY_SUBSCR", "BINARY_SLICE")
VIEW_ATTRIBUTES = ("T", "flat", "real", "imag")  # attributes that are writable views
MUTATING_METHODS = ("fill", "partition", "put", "sort")  # methods that modify an array in place
MUTATING_FUNCTIONS = ("at", "copyto", "fill_diagonal", "put_along_axis", "putmask")  # modify their first argument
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
    return _is_chained_at(caller.f_code, caller.f_lasti, False)


def is_result_assigned_to(caller: FrameType) -> bool:
    """Like is_chained_assignment(), for the result of a NumPy function, as in ``numpy.ravel(a)[5] = 1``."""
    while caller.f_back and (
        caller.f_code.co_filename == "<__array_function__ internals>"  # before NumPy 1.25
        or caller.f_globals.get("__name__", "").startswith("numpy.")
    ):
        caller = caller.f_back
    return _is_chained_at(caller.f_code, caller.f_lasti, True)


def is_output_argument(caller: FrameType) -> bool:
    """Returns true if the value being read goes straight to a function that writes to it, as in ``out=a[3]``."""
    return _is_output_at(caller.f_code, caller.f_lasti)


def is_making_view(caller: FrameType) -> bool:
    """Returns true if an array is being converted for as_strided() or nditer(), which assume that they get no copy."""
    return caller.f_code.co_name == "as_strided" or _is_nditer_at(caller.f_code, caller.f_lasti)


def _split_at_expression(code: CodeType, at: int) -> tuple[list[dis.Instruction], ...]:
    """Returns the instructions before, of, and after the expression that ends at this offset."""
    instructions = list(dis.get_instructions(code))
    end = sum(one.offset <= at for one in instructions)
    end += instructions[end - 1].opname == "PRECALL"
    start, pushed = end, 0
    while start > 0 and pushed < 1:
        start -= 1
        pushed += dis.stack_effect(instructions[start].opcode, instructions[start].arg, jump=False)
    return instructions[:start], instructions[start:end], instructions[end:]


@_cache_by_site
def _is_nditer_at(code: CodeType, at: int) -> bool:
    return "nditer" in code.co_names and any(one.argval == "nditer" for one in _split_at_expression(code, at)[1][:3])


@_cache_by_site
def _is_output_at(code: CodeType, at: int) -> bool:
    before, _, after = _split_at_expression(code, at)
    loaded = [one for one in before[-2:] if one.opname != "PUSH_NULL"]
    if loaded and loaded[-1].opname in ATTRIBUTE_OPS and loaded[-1].argval in MUTATING_FUNCTIONS:
        return True
    for later, (one, following) in enumerate(zip(after, after[1:])):  # `later` counts the arguments after the value
        if one.opname == "KW_NAMES" or following.opname in ("CALL_FUNCTION_KW", "CALL_KW"):
            return "out" in code.co_consts[one.arg or 0][::-1][later : later + 1]
        if not one.opname.startswith("LOAD_") or dis.stack_effect(one.opcode, one.arg) != 1:
            break
    return False


def is_calling(caller: FrameType) -> bool:
    """Returns true if the frame is in a function call. If it is the caller of an operator's method, compiled code has
    applied the operator."""
    return _is_call_at(caller.f_code, caller.f_lasti)


@_cache_by_site
def _is_call_at(code: CodeType, at: int) -> bool:
    return "CALL" in [one for one in dis.get_instructions(code) if one.offset <= at][-1].opname


def _is_subscript(one: dis.Instruction) -> bool:
    return one.opname in SUBSCRIPT_OPS or (one.opname == "BINARY_OP" and one.argrepr == "[]")


@_cache_by_site
def _is_chained_at(code: CodeType, at: int, is_call: bool) -> bool:
    instructions = list(dis.get_instructions(code))
    here = max(number for number, one in enumerate(instructions) if one.offset <= at)
    if not ("CALL" in instructions[here].opname if is_call else _is_subscript(instructions[here])):
        return False
    above = 0  # number of values on the interpreter's stack above the one that was read
    for one in instructions[here + 1 :]:
        name = one.opname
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
        if (
            one.opcode in dis.hasjrel
            or one.opcode in dis.hasjabs
            or (above == 0 and not name.startswith(("LOAD_", "PUSH_")))
        ):
            return False
        above += dis.stack_effect(one.opcode, one.arg, jump=False)
        if above < 1 and not (above == 0 and _is_subscript(one)):  # a further subscript still gives a view
            return False
    return False
