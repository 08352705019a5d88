# SPDX-License-Identifier: Apache-2.0
"""A PyTorch module for the rows of a :class:`mcomp.Table`::

users = mcomp.torch.Embedding(grid.table("users", width=64, optimizer=mcomp.Adagrad(lr=0.1)))
loss = model(users(ids))
loss.backward()
users.step()
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import numpy as np
import torch

if TYPE_CHECKING:
    from ._tables.table import Table

__all__ = ["Embedding"]


class Embedding(torch.nn.Module):  # type: ignore[misc]
    """Like ``torch.nn.Embedding``, but the weights and the optimizer are those of a table. It has no parameters, so a
    PyTorch optimizer ignores it: call :meth:`step` after ``backward()``."""

    def __init__(self, table: Table) -> None:
        super().__init__()
        self.table = table
        self._ids: list[Any] = []
        self._gradients: list[Any] = []

    def forward(self, ids: Any) -> torch.Tensor:
        """Return the rows of a tensor, array or list of ids. Those of a tensor are on its device."""
        is_tensor = isinstance(ids, torch.Tensor)
        keys = ids.cpu().numpy() if is_tensor else ids
        rows = torch.from_numpy(self.table.get(keys))
        if torch.is_grad_enabled() and self.table.optimizer:
            # a copy, since the caller may reuse its array before backward()
            kept = np.array(keys, object if self.table.id_type == "str" else self.table.id_type).ravel()
            rows.requires_grad_().register_hook(lambda gradients: self._record(kept, gradients))
        return rows.to(ids.device if is_tensor else "cpu", copy=rows.requires_grad)

    def _record(self, ids: Any, gradients: torch.Tensor) -> None:
        self._ids.append(ids)
        self._gradients.append(gradients.detach().numpy().reshape(-1, self.table.width).copy())

    def step(self, *, lr: float | None = None, number: int | None = None) -> None:
        """Apply the gradients since the last step, as :meth:`mcomp.Table.step`. They are discarded even if that fails,
        so that none is applied twice."""
        ids, gradients = self._ids, self._gradients
        self.zero_grad()
        if ids:
            self.table.step(np.concatenate(ids), np.concatenate(gradients), lr=lr, number=number)

    def zero_grad(self, set_to_none: bool = True) -> None:
        """Discard the gradients since the last step. ``zero_grad()`` of an enclosing module does not call this."""
        super().zero_grad(set_to_none)
        self._ids, self._gradients = [], []

    def extra_repr(self) -> str:
        """Describe the module for ``print()``."""
        return f"{self.table.name!r}, {self.table.width}"
