# SPDX-License-Identifier: Apache-2.0
"""The module through which a model's parameters include a table's rows."""

from __future__ import annotations

import sys
import weakref
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any

import torch
from torch import Tensor
from torch.nn.parallel import DistributedDataParallel

from .backward import watch_passes
from .rows import Rows

if TYPE_CHECKING:
    from .._tables.table import Table


class RowsModule(torch.nn.Module):  # type: ignore[misc]
    """Makes the rows of one table a parameter of the model."""

    def __init__(self, table: Table, device: Any = None) -> None:
        super().__init__()
        empty = torch.zeros(0, table.width, dtype=torch.float32, device=device)
        self.weight = torch.nn.Parameter(empty, requires_grad=bool(table.optimizer))
        self.rows = Rows(table, self.weight)
        # The input of all lookups in the graph. Its gradient is zero.
        self.anchor = empty.new_zeros(1).requires_grad_()
        self.parallel: Callable[[], Any] = lambda: None  # a weak reference to the last lookup's DistributedDataParallel
        all_modules.add(self)

    def __getstate__(self) -> dict[str, Any]:
        return {name: value for name, value in super().__getstate__().items() if name != "parallel"}

    def __setstate__(self, state: dict[str, Any]) -> None:
        super().__setstate__(state)
        self.parallel = lambda: None
        self.weight.data = self.weight.data[:0].clone()  # a copy has no gradient, and so no rows
        all_modules.add(self)

    def tie(self, other: RowsModule) -> None:
        """Shares the parameter of another module of the same table."""
        self.weight, self.rows = other.weight, other.rows

    def named_parameters(
        self, prefix: str = "", recurse: bool = True, remove_duplicate: bool = True
    ) -> Iterator[tuple[str, Tensor]]:
        """DistributedDataParallel needs fixed shapes, so it gets the anchor. It has no other interface for that. All
        other callers get the real parameter, which they may freeze or give to an optimizer."""
        caller = sys._getframe(1).f_locals.get("self")
        if is_parallel := isinstance(caller, DistributedDataParallel):
            watch_passes(caller)
        for name, weight in super().named_parameters(prefix, recurse, remove_duplicate):
            yield name, self.anchor if is_parallel and weight.requires_grad else weight

    def _apply(self, fn: Callable[[Tensor], Tensor], recurse: bool = True) -> Any:
        """Follows to() to another device. The type stays float32."""
        device = fn(self.weight.data[:0]).device
        if device != self.rows.weight.device:
            super()._apply(lambda tensor: tensor.to(device), recurse)
            self.rows.weight = self.weight
        elif device != self.weight.device:  # a tied module has moved first, and replaced the parameter
            self.weight = self.rows.weight
        if device != self.anchor.device:
            self.anchor = self.weight.data.new_zeros(1).requires_grad_()
        return self

    def _save_to_state_dict(self, *_: Any) -> None:
        """The parameter holds no lasting state."""

    def _load_from_state_dict(self, *_: Any) -> None:
        """The parameter holds no lasting state."""

    def extra_repr(self) -> str:
        return f"{self.rows.table.name!r}, {self.rows.table.width}"


class _ModuleSet:
    """A weak set that any thread may change and list."""

    def __init__(self) -> None:
        self._references: set[weakref.ref[RowsModule]] = set()

    def add(self, module: RowsModule) -> None:
        """Adds the module until it is collected."""
        self._references.add(weakref.ref(module, self._references.discard))

    def __iter__(self) -> Iterator[RowsModule]:
        return (module for reference in self._references.copy() if (module := reference()) is not None)


all_modules = _ModuleSet()
