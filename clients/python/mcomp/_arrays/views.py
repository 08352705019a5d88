# SPDX-License-Identifier: Apache-2.0
"""Lets NumPy decide which operations give views, and compute their layouts.

The operation is applied to a stand-in: a NumPy array with the grid array's shape and strides, in a mapping that takes
only address space. A result inside that mapping is a view, and its offset there is its offset in the grid.
"""

from __future__ import annotations

import mmap
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import numpy as np

from .strided import Array, Strided

if TYPE_CHECKING:
    from .base import ArrayBase

# These may return views, and never depend on the values of the elements.
VIEW_ATTRIBUTES = frozenset("T mT real imag".split())
VIEW_METHODS = frozenset("diagonal getfield newbyteorder ravel reshape squeeze swapaxes transpose view".split())
READ_ONLY_VIEWS = frozenset("broadcast_to diag diagonal sliding_window_view".split())
VIEW_FUNCTIONS = READ_ONLY_VIEWS | frozenset(
    """array_split atleast_1d atleast_2d atleast_3d dsplit expand_dims flip fliplr flipud hsplit imag matrix_transpose
    moveaxis ravel real reshape rollaxis rot90 split squeeze swapaxes transpose unstack vsplit""".split()
)


def create_stand_in(layout: Strided) -> Array:
    """Returns a NumPy array of zeros with this layout. It must not be written to."""
    start, end = layout.extent()
    if sys.platform == "win32":
        mapping = mmap.mmap(-1, end - start + 1)
    else:  # a read-only mapping may be larger than the machine's memory
        mapping = mmap.mmap(-1, end - start + 1, mmap.MAP_PRIVATE, mmap.PROT_READ)
    return np.ndarray(layout.shape, layout.dtype, mapping, layout.address - start, layout.strides)


def derive_view(array: ArrayBase, operation: Callable[[Array], Any], name: str = "") -> Any:
    """Returns the view, or the sequence of views, that the operation gives. Returns None if NumPy would copy. `name` is
    NumPy's name for the operation."""
    stand_in = create_stand_in(array.layout)

    def convert(found: Any) -> Any:
        if isinstance(found, (list, tuple)):
            views = [convert(item) for item in found]
            return None if any(view is None for view in views) else type(found)(views)
        if found.__class__ is not np.ndarray or (found.size and not np.may_share_memory(found, stand_in)):
            return None
        offset = found.ctypes.data - stand_in.ctypes.data if found.size else 0
        view = array._part(Strided.create(array.address + offset, found.shape, found.strides, found.dtype))
        if name in READ_ONLY_VIEWS:
            view.setflags(write=False)
        return view

    return convert(operation(stand_in))


class Flags:
    """Like ``numpy.ndarray.flags``."""

    _array: ArrayBase

    def __init__(self, array: ArrayBase) -> None:
        vars(self)["_array"] = array

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        return (
            self._array._is_writable
            if name == "writeable"
            else getattr(create_stand_in(self._array.layout).flags, name)
        )

    def __setattr__(self, name: str, value: bool) -> None:
        if name != "writeable":
            raise AttributeError(f"the flag {name} cannot be set")
        self._array.setflags(write=value)

    def __getitem__(self, name: Any) -> Any:
        return self.writeable if name in ("W", "WRITEABLE") else create_stand_in(self._array.layout).flags[name]

    def __repr__(self) -> str:
        return "".join(f"  {name} : {self[name]}\n" for name in ("C_CONTIGUOUS", "F_CONTIGUOUS", "WRITEABLE"))
