# SPDX-License-Identifier: Apache-2.0
"""Makes ``a[key] += value`` atomic where ``a[key]`` is not a view."""

from __future__ import annotations

import operator
from typing import Any

import numpy as np

from .base import ArrayBase, run_blocking
from .selection import is_advanced, is_element, resolve_key
from .update import update_element, update_selected, update_view

UFUNCS: dict[str, Any] = {
    "add": np.add,
    "sub": np.subtract,
    "mul": np.multiply,
    "truediv": np.true_divide,
    "floordiv": np.floor_divide,
    "mod": np.remainder,
    "pow": np.power,
    "lshift": np.left_shift,
    "rshift": np.right_shift,
    "and": np.bitwise_and,
    "xor": np.bitwise_xor,
    "or": np.bitwise_or,
}


class PendingUpdate:
    """Stands for ``a[key]`` in an augmented assignment. Its operator updates the grid, and assigning it does nothing."""

    __array_ufunc__ = None

    def __init__(self, array: ArrayBase, key: Any) -> None:
        self.array, self.key = array, resolve_key(key, array.ndim)

    def apply(self, name: str, value: Any) -> PendingUpdate:
        """Applies the operator with this name in UFUNCS."""
        if is_advanced(self.key):
            run_blocking(update_selected(self.array, self.key, UFUNCS[name], value))
            return self
        view = self.array._view(self.key)
        if is_element(self.key, view.layout):
            run_blocking(update_element(view, UFUNCS[name], getattr(operator, f"i{name}"), value))
        else:
            run_blocking(update_view(view, UFUNCS[name], (view, value), {}))
        return self


for _name in UFUNCS:
    setattr(PendingUpdate, f"__i{_name}__", lambda pending, value, name=_name: pending.apply(name, value))
