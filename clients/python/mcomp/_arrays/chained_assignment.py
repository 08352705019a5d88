# SPDX-License-Identifier: Apache-2.0
"""``a[3][5] = 1`` on an array of numpy changes a, since ``a[3]`` is a view. On an array in the grid it would change what was read, and forget it at once.
The instructions behind ``a[3]`` tell the two apart from ``row = a[3]``, whose owner may do with it what he likes."""
from __future__ import annotations

import dis
import functools
from types import CodeType, FrameType

READS = ("BINARY_SUBSCR", "BINARY_SLICE")
VIEWS = ("T", "flat", "real", "imag")  # to write to them writes to the array
CHANGES = ("fill", "partition", "put", "sort")  # methods that change the array
ATTRIBUTES = ("LOAD_ATTR", "LOAD_METHOD")


def is_forgotten(caller: FrameType) -> bool:
    """Whether the caller changes what it reads at this moment, without keeping it."""
    return _is_forgotten(caller.f_code, caller.f_lasti)


def _is_read(one: dis.Instruction) -> bool:
    return one.opname in READS or (one.opname == "BINARY_OP" and one.argrepr == "[]")


@functools.lru_cache(maxsize=1024)
def _is_forgotten(code: CodeType, at: int) -> bool:
    instructions = list(dis.get_instructions(code))
    here = max(number for number, one in enumerate(instructions) if one.offset <= at)
    if not _is_read(instructions[here]):
        return False
    above = 0  # values on the stack that lie on the one that was read
    for one in instructions[here + 1:]:
        name = one.opname
        if name in ("STORE_SUBSCR", "DELETE_SUBSCR"):
            return above == 1
        if name == "STORE_SLICE":
            return above == 2
        if name == "DUP_TOP_TWO" or (name == "COPY" and one.arg == above + 1 > 1):
            return True  # a[3][5] += 1 reads and writes there
        if above == 0 and name in ATTRIBUTES:
            if one.argval in CHANGES:
                return True
            if one.argval not in VIEWS:
                return False
            continue
        if one.opcode in dis.hasjrel or one.opcode in dis.hasjabs or (above == 0 and not name.startswith(("LOAD_", "PUSH_"))):
            return False
        above += dis.stack_effect(one.opcode, one.arg, jump=False)
        if above < 1 and not (above == 0 and _is_read(one)):  # a part of it is still a view
            return False
    return False
