# SPDX-License-Identifier: Apache-2.0
"""Recognizes augmented assignments. Python executes ``a[i] += 1`` as a read, an addition and a write, so only the
calling instruction tells it from ``a[i] + 1``. Nothing else in the arrays or tables inspects a caller."""

from __future__ import annotations

import sys
from opcode import opmap

_SUBSCRIPTS = {opmap[name] for name in ("BINARY_SUBSCR", "BINARY_SLICE", "BINARY_OP") if name in opmap}
# The instructions that duplicate the container and its key, or the bounds of its slice, for the later write.
_DUPLICATES = {bytes((opmap["COPY"], 2)), bytes((opmap["COPY"], 3))}


def is_augmented_assignment() -> bool:
    """Returns true if the calling ``__getitem__()`` reads the old value for a statement such as ``a[key] += 1``."""
    frame = sys._getframe(1).f_back
    if frame is None:
        return False
    code, at = frame.f_code.co_code, frame.f_lasti
    while not code[at]:  # an inline cache of the instruction
        at -= 2
    return code[at] in _SUBSCRIPTS and code[at - 2 : at] in _DUPLICATES


def refuse_compiled_assignment() -> None:
    """Raises RuntimeError within torch.compile(). It rewrites the instructions, so that an augmented assignment looks
    like a plain one."""
    torch = sys.modules.get("torch")
    if (
        torch is not None
        and "torch._dynamo" in sys.modules
        and torch._C._dynamo.eval_frame.get_eval_frame_callback() is not None
    ):
        raise RuntimeError(
            "within torch.compile(), an assignment like x[i] += 1 would lose concurrent updates: move it to a function "
            "with @torch.compiler.disable"
        )
