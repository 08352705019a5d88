# SPDX-License-Identifier: Apache-2.0
"""A PyTorch module for the rows of a :class:`mcomp.Table`::

users = mcomp.torch.Embedding(grid.table("users", width=64, optimizer=mcomp.Adagrad(lr=0.1)))
loss = model(users(ids))
loss.backward()
users.step()
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np
import torch

if TYPE_CHECKING:
    from ._tables.table import Table

__all__ = ["Embedding"]

# PyTorch clips, unscales and discards only the gradients of parameters, whose shapes are fixed. So a parameter of three
# elements, the proxy, stands in for the rows, and whatever happens to its gradient is later done to theirs:
#
#   0  the norm of the rows' gradient, so that clip_grad_norm_() counts it, and GradScaler sees an overflow
#   1  a fixed share of that norm. If it is not that share any more, clip_grad_value_() has left its limit in element 0
#   2  a constant, which shows the factor that was applied. DistributedDataParallel's average leaves it unchanged
#
# The last two are too small to change the norm.
_SHARE, _UNIT = 2.0**-12, 2.0**-40


class _Gradient(NamedTuple):
    """The gradients of some rows."""

    ids: Any
    values: torch.Tensor


def _merge(parts: list[_Gradient]) -> _Gradient:
    """Sums the gradients of each id."""
    ids, positions = np.unique(np.concatenate([part.ids for part in parts]), return_inverse=True)
    values = torch.cat([part.values for part in parts])
    return _Gradient(
        ids, values.new_zeros(len(ids), values.shape[1]).index_add_(0, torch.from_numpy(positions), values)
    )


class _Lookup(torch.autograd.Function):  # type: ignore[misc]
    """Makes rows depend on the proxy, and appends their gradient to a list."""

    @staticmethod
    def forward(ctx: Any, proxy: torch.Tensor, rows: Any, ids: Any, arrived: list[_Gradient]) -> torch.Tensor:
        """Returns the rows."""
        ctx.ids, ctx.arrived, ctx.device = ids, arrived, proxy.device
        return torch.from_numpy(rows)

    @staticmethod
    def backward(ctx: Any, gradient: torch.Tensor) -> tuple[torch.Tensor, None, None, None]:
        """The proxy's hook replaces these zeros, once all lookups have their gradients."""
        ctx.arrived.append(_Gradient(ctx.ids, gradient.detach().reshape(-1, gradient.shape[-1])))
        return torch.zeros(3, dtype=torch.float32, device=ctx.device), None, None, None


class Embedding(torch.nn.Module):  # type: ignore[misc]
    """Like ``torch.nn.Embedding``, but the weights and the optimizer are those of a table. Call :meth:`step` after
    ``backward()``. Its one small parameter, ``proxy``, lets ``zero_grad()``, ``requires_grad_()``, gradient clipping and
    ``GradScaler`` reach the rows, so give that to your optimizer with the others.

    ``state_dict()``, copies and pickles would lack the rows, so they raise ``TypeError``. If you save the rows in another
    way, such as a snapshot, allow them with ``external_rows=True``. Copies then use the same table."""

    def __init__(self, table: Table, *, external_rows: bool = False) -> None:
        super().__init__()
        self.table, self.external_rows = table, external_rows
        self.proxy = torch.nn.Parameter(torch.zeros(3, dtype=torch.float32), requires_grad=bool(table.optimizer))
        self._dtype = torch.get_default_dtype()
        self._arrived: list[_Gradient] = []  # in the current backward()
        self._pending: _Gradient | None = None  # since the last step
        self._hooked_id = 0  # of the proxy that has the hook, which copies and conversions may lack

    @torch.compiler.disable  # type: ignore[untyped-decorator]
    def forward(self, ids: Any) -> torch.Tensor:
        """Return the rows of a tensor, array or list of ids. Those of a tensor are on its device."""
        keys, device = (ids.cpu().numpy(), ids.device) if isinstance(ids, torch.Tensor) else (ids, self.proxy.device)
        rows = self.table.get(keys)
        if not (torch.is_grad_enabled() and self.proxy.requires_grad and self.table.optimizer):
            return torch.from_numpy(rows).to(device, self._dtype)
        if self._hooked_id != id(self.proxy):
            self._hooked_id = id(self.proxy)
            self.proxy.register_hook(self._accumulate)
        # a copy, since the caller may reuse its array before backward()
        kept = np.array(keys, object if self.table.id_type == "str" else self.table.id_type).ravel()
        return _Lookup.apply(self.proxy, rows, kept, self._arrived).to(device, self._dtype)

    def _take_pending(self) -> _Gradient | None:
        """Returns the pending gradient with the changes that the proxy's has had, and clears both."""
        pending, self._pending = self._pending, None
        if self.proxy.grad is None:
            return None
        norm, share, unit = self.proxy.grad.tolist()
        self.proxy.grad.zero_()
        if pending is None or not (norm or unit):
            return None
        if unit != _UNIT:
            pending.values.mul_(unit / _UNIT)
        if norm * _SHARE < 0.999 * share:
            pending.values.clamp_(-norm, norm)
        return pending

    @torch.utils.hooks.unserializable_hook  # type: ignore[untyped-decorator]
    def _accumulate(self, gradient: torch.Tensor) -> torch.Tensor:
        """Adds the gradients of one backward() to the pending one, and returns the proxy's gradient for the sum."""
        earlier = self._take_pending()
        parts = [*([earlier] if earlier else []), *self._arrived]
        self._arrived.clear()
        if not parts:  # a weight penalty, say, has used only the proxy
            return torch.zeros_like(gradient)
        self._pending = _merge(parts)
        norm = torch.linalg.vector_norm(self._pending.values, dtype=torch.float64).item()
        return gradient.new_tensor([norm, norm * _SHARE, _UNIT])

    def step(self, *, lr: float | None = None, number: int | None = None) -> None:
        """Apply the gradients since the last step, as :meth:`mcomp.Table.step`. They are discarded even if that fails,
        so that none is applied twice. Scaled gradients that have overflowed are skipped, as by ``GradScaler``."""
        is_discarded = self._pending is not None and self.proxy.grad is None
        is_scaled = self.proxy.grad is not None and self.proxy.grad[2].item() != _UNIT
        pending = self._take_pending()
        if is_discarded:
            raise RuntimeError("zero_grad() has discarded the table's gradients: call step() before it")
        if pending is not None and (not is_scaled or pending.values.isfinite().all()):
            self.table.step(pending.ids, pending.values.numpy(), lr=lr, number=number)

    def zero_grad(self, set_to_none: bool = True) -> None:
        """Discard the gradients since the last step."""
        super().zero_grad(set_to_none)
        self._pending = None

    def _apply(self, fn: Callable[[torch.Tensor], torch.Tensor], recurse: bool = True) -> Any:
        """``to(dtype)`` changes the type of the rows. The proxy needs the range of float32."""
        self._dtype = fn(torch.empty(0, dtype=self._dtype)).dtype
        return super()._apply(lambda tensor: fn(tensor).float(), recurse)

    def _check_external(self) -> None:
        if not self.external_rows:
            raise TypeError(
                f"a saved or copied model would lack the rows of table {self.table.name!r}. Save them with "
                "grid.take_snapshot(label=...) or table.export(), and create the Embedding with external_rows=True"
            )

    def _save_to_state_dict(self, *arguments: Any) -> None:
        self._check_external()
        super()._save_to_state_dict(*arguments)

    def __getstate__(self) -> dict[str, Any]:
        self._check_external()
        return {**super().__getstate__(), "_arrived": [], "_pending": None, "_hooked_id": 0}

    def extra_repr(self) -> str:
        """Describe the module for ``print()``."""
        return f"{self.table.name!r}, {self.table.width}"
