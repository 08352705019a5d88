# SPDX-License-Identifier: Apache-2.0
"""Decides whether the nodes can compute a ufunc with NumPy's results."""

from __future__ import annotations

from typing import Any

import numpy as np

from .assign import float_errors_raise
from .requests import BFLOAT16, FLOAT16, FLOAT32, FLOAT64, Arithmetic, number_type
from .store import GridStore
from .strided import Array, without_repetitions

# The numbers of RowUpdate.Operation.
BASIC: dict[Any, int] = {np.add: 1, np.subtract: 2, np.multiply: 3, np.minimum: 4, np.maximum: 5}
REAL_OPERATIONS = {**BASIC, np.true_divide: 6}
INTEGER_OPERATIONS = {
    **BASIC,
    np.bitwise_and: 8,
    np.bitwise_or: 9,
    np.bitwise_xor: 10,
    np.left_shift: 11,
    np.right_shift: 12,
    np.power: 13,
    np.floor_divide: 14,
    np.remainder: 15,
}
# The low bits of their results depend only on the low bits of their operands.
WRAPPING = np.add, np.subtract, np.multiply, np.bitwise_and, np.bitwise_or, np.bitwise_xor
WIDER_OPERANDS = {FLOAT32: FLOAT64, FLOAT16: FLOAT32, BFLOAT16: FLOAT32}


def _is_exact(values: Array, dtype: np.dtype[Any]) -> bool:
    """Returns true if the type can hold all values."""
    distinct = without_repetitions(values)
    with np.errstate(all="ignore"):
        return bool((distinct.astype(dtype).astype("f8") == distinct).all())


def _may_complain(ufunc: Any, values: Array) -> bool:
    """Returns true if NumPy may warn or raise for these integer operands."""
    if ufunc not in (np.power, np.floor_divide, np.remainder):
        return False
    values = without_repetitions(values)
    return bool((values < 0 if ufunc is np.power else (values == 0) | (values == -1)).any())


def choose_arithmetic(store: GridStore, dtype: np.dtype[Any], ufunc: Any, value: Any) -> Arithmetic | None:
    """Returns how the nodes compute ``ufunc(elements, value)``, or None if they cannot. The elements have this type, and
    `value` is a scalar or a NumPy array."""
    is_integer, stored, given = dtype.kind in "iu", number_type(dtype), np.asarray(value)
    operation = (INTEGER_OPERATIONS if is_integer else REAL_OPERATIONS).get(ufunc)
    if not stored or not operation or store.takes_end or not (given.dtype.kind in "biuf" or number_type(given.dtype)):
        return None
    is_half = stored in (FLOAT16, BFLOAT16)
    # After an exception nothing may have changed, and the nodes do not report underflows.
    if not is_integer and (np.geterr()["under"] != "ignore" or float_errors_raise()):
        return None
    try:
        with np.errstate(all="ignore"):
            wide = ufunc(np.empty(0, dtype), np.empty(0, given.dtype) if given.ndim else value).dtype
    except (TypeError, OverflowError):
        return None
    if is_integer and (wide.kind not in "iu" or _may_complain(ufunc, given)):
        return None
    operands = dtype
    if stored in WIDER_OPERANDS and number_type(wide) == WIDER_OPERANDS[stored]:
        operands = wide
    elif wide != dtype and not (is_integer and ufunc in WRAPPING):
        if not (is_integer or is_half) or not _is_exact(given, dtype):
            return None
    fields = bytes((0x08, operation, 0x10, stored, 0x18, number_type(operands) or 0))
    return Arithmetic(ufunc, operands, fields)
