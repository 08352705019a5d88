# SPDX-License-Identifier: Apache-2.0
"""A PyTorch module for the rows of a :class:`mcomp.Table`::

users = mcomp.torch.Embedding(grid.table("users", width=64, optimizer=mcomp.Adagrad(lr=0.1)))
loss = model(users(ids))
loss.backward()
users.step()
"""

from __future__ import annotations

import gc
import weakref
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np
import torch
from torch.optim.optimizer import register_optimizer_step_pre_hook

if TYPE_CHECKING:
    from ._tables.table import Table

__all__ = ["Embedding"]

# PyTorch clips, unscales and discards only the gradients of parameters, whose shapes are fixed. So a parameter of four
# elements, the proxy, stands in for the rows, and whatever happens to its gradient is later done to theirs:
#
#   0  the norm of the rows' gradient, so that clip_grad_norm_() counts it, and GradScaler sees an overflow
#   1  a fixed share of that norm. If it is not that share any more, clip_grad_value_() has left its limit in element 0
#   2  a constant, which shows the factor that was applied. DistributedDataParallel's average leaves it unchanged
#   3  zero, which shows whether anything was added
#
# The last three are too small to change the norm.
_SHARE, _UNIT = 2.0**-12, 2.0**-40


class _Gradient(NamedTuple):
    """The gradients of some rows."""

    ids: Any
    values: torch.Tensor
    is_merged: bool = False  # the ids are distinct, and the values are our own


def _merge(gradients: list[_Gradient | None]) -> _Gradient | None:
    """Sums the gradients of each id."""
    parts = [part for part in gradients if part]
    if not parts or (len(parts) == 1 and parts[0].is_merged):
        return parts[0] if parts else None
    ids, positions = np.unique(np.concatenate([part.ids for part in parts]), return_inverse=True)
    values = torch.cat([part.values for part in parts])
    sums = values.new_zeros(len(ids), values.shape[1]).index_add_(0, torch.from_numpy(positions), values)
    return _Gradient(ids, sums, True)


def _has_enabled_scaler() -> bool:
    """Searches the heap for an enabled GradScaler, since nothing else shows that a gradient is scaled."""
    kinds = [torch.amp.GradScaler]
    for kind in kinds:
        kinds += kind.__subclasses__()
    return any(type(one) in kinds and one.is_enabled() for one in gc.get_referrers(*kinds))


def _refuse_scaler() -> None:
    if _has_enabled_scaler():
        gc.collect()  # slow, so only if the scaler may be garbage
        if _has_enabled_scaler():
            raise RuntimeError(
                "the program has a GradScaler, which has not unscaled the table's gradients: give the Embedding's "
                "parameters to your optimizer, and call step() after the optimizer's"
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
        """The proxy's hooks set its gradient, once all lookups have theirs."""
        ctx.arrived.append(_Gradient(ctx.ids, gradient.detach().reshape(-1, gradient.shape[-1])))
        return torch.zeros(4, dtype=torch.float32, device=ctx.device), None, None, None


class Embedding(torch.nn.Module):  # type: ignore[misc]
    """Like ``torch.nn.Embedding``, but the weights and the optimizer are those of a table. Call :meth:`step` after
    ``backward()``, and after your optimizer's step. Its one small parameter, ``proxy``, lets ``zero_grad()``, ``requires_grad_()``, gradient clipping and
    ``GradScaler`` reach the rows, so give that to your optimizer with the others.

    ``state_dict()``, copies and pickles would lack the rows, so they raise ``TypeError``. If you save the rows in another
    way, such as a snapshot, allow them with ``external_rows=True``. Copies then use the same table."""

    def __init__(self, table: Table, *, external_rows: bool = False) -> None:
        super().__init__()
        self.table, self.external_rows = table, external_rows
        self.proxy = torch.nn.Parameter(torch.zeros(4, dtype=torch.float32), requires_grad=bool(table.optimizer))
        self._dtype = torch.get_default_dtype()
        self._processes = 1  # whose gradients DistributedDataParallel averages
        self._arrived: list[_Gradient] = []  # in the current backward()
        self._passed: list[_Gradient] = []  # in the one that has just ended
        self._pending: _Gradient | None = None  # what the proxy's gradient stands for
        self._settled: _Gradient | None = None  # what it stood for when the optimizer stepped
        self._hooked_id = 0  # of the proxy that has the hooks, which copies and conversions may lack
        self._may_be_scaled = True  # until a search has found no GradScaler

    @torch.compiler.disable  # type: ignore[untyped-decorator]
    def forward(self, ids: Any) -> torch.Tensor:
        """Return the rows of a tensor, array or list of ids. Those of a tensor are on its device."""
        keys, device = (ids.cpu().numpy(), ids.device) if isinstance(ids, torch.Tensor) else (ids, self.proxy.device)
        if parallel := torch.nn.parallel.DistributedDataParallel._get_active_ddp_module():
            self._processes = parallel.process_group.size()
        rows = self.table.get(keys)
        if not (torch.is_grad_enabled() and self.proxy.requires_grad and self.table.optimizer):
            return torch.from_numpy(rows).to(device, self._dtype)
        if self._hooked_id != id(self.proxy):
            self._hooked_id = id(self.proxy)
            self.proxy.register_hook(self._end_pass)
            self.proxy.register_post_accumulate_grad_hook(self._accumulate)
            _trained.add(self)
        # a copy, since the caller may reuse its array before backward()
        kept = np.array(keys, object if self.table.id_type == "str" else self.table.id_type).ravel()
        return _Lookup.apply(self.proxy, rows, kept, self._arrived).to(device, self._dtype)

    def _take_pending(self) -> _Gradient | None:
        """Returns the pending gradient with the changes that the proxy's has had, and clears both."""
        pending, self._pending = self._pending, None
        if self.proxy.grad is None:
            return None
        norm, share, unit, zero = self.proxy.grad.tolist()
        self.proxy.grad.zero_()
        if pending is None or not (norm or unit):
            return None
        if abs(zero) > 0:
            raise RuntimeError("a table's gradients can be scaled and clipped, but not added to: leave out its proxy")
        if unit != _UNIT:
            pending.values.mul_(unit / _UNIT)
        if norm * _SHARE < 0.999 * share:
            pending.values.clamp_(-norm, norm)
        return pending

    @torch.utils.hooks.unserializable_hook  # type: ignore[untyped-decorator]
    def _end_pass(self, gradient: torch.Tensor) -> torch.Tensor:
        """Runs after all lookups of a backward() or autograd.grad(). Only the former goes on to _accumulate()."""
        self._passed = self._arrived.copy()
        self._arrived.clear()
        return torch.zeros_like(gradient)  # without what a weight penalty has added

    def _accumulate(self, proxy: torch.Tensor) -> None:
        """Adds the gradients of one backward() to the pending one, and sets the proxy's gradient for the sum."""
        self._pending, self._passed = _merge([self._take_pending(), *self._passed]), []
        if self._pending and proxy.grad is not None:  # it may have been frozen since forward()
            norm = torch.linalg.vector_norm(self._pending.values, dtype=torch.float64).item()
            proxy.grad.copy_(torch.tensor([norm, norm * _SHARE, _UNIT, 0]))

    def _get_unit(self) -> float:
        return 0.0 if self.proxy.grad is None else float(self.proxy.grad[2])

    def _settle(self, optimizer: torch.optim.Optimizer) -> None:
        """Keeps the gradient as the optimizer gets it, since that may change it in place. GradScaler leaves it to a fused
        optimizer to unscale and to skip, through two attributes."""
        scale, found_inf = getattr(optimizer, "grad_scale", None), getattr(optimizer, "found_inf", False)
        unit = self._get_unit()
        if self._pending is None and unit and (unit != _UNIT or scale is not None):
            raise RuntimeError(
                "the table took its step before its gradients were unscaled or clipped: call step() after the optimizer's"
            )
        pending = self._take_pending()
        if pending and not found_inf:
            if scale is not None:
                pending.values.div_(float(scale))
            self._settled = _merge([self._settled, pending])

    def step(self, *, lr: float | None = None, number: int | None = None) -> None:
        """Apply the gradients since the last step, as :meth:`mcomp.Table.step`. They are discarded even if that fails,
        so that none is applied twice. Scaled gradients that have overflowed are skipped."""
        is_discarded, is_scaled = self._pending and self.proxy.grad is None, self._get_unit() != _UNIT
        settled, self._settled = self._settled, None
        pending = self._take_pending()
        if is_discarded and not settled:
            raise RuntimeError("zero_grad() has discarded the table's gradients: call step() before it")
        passed, self._passed = self._passed, []
        if passed and not (pending or settled) and self.proxy.grad is not None:
            raise RuntimeError("the result of autograd.grad() lacks the table's gradients: use backward()")
        if pending and not is_scaled and self._may_be_scaled:
            _refuse_scaler()
            self._may_be_scaled = False
        if pending and is_scaled and not pending.values.isfinite().all():
            pending = None
        if pending:
            self.proxy.grad[2] = _UNIT  # so that _settle() notices later changes
        if gradient := _merge([settled, pending]):
            self.table.step(gradient.ids, gradient.values.div_(self._processes).numpy(), lr=lr, number=number)

    def zero_grad(self, set_to_none: bool = True) -> None:
        """Discard the gradients since the last step."""
        super().zero_grad(set_to_none)
        self._pending = self._settled = None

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
        fresh: dict[str, Any] = {"_arrived": [], "_passed": [], "_pending": None, "_settled": None, "_hooked_id": 0}
        return {**super().__getstate__(), **fresh, "_may_be_scaled": True}

    def extra_repr(self) -> str:
        """Describe the module for ``print()``."""
        return f"{self.table.name!r}, {self.table.width}"


_trained: weakref.WeakSet[Embedding] = weakref.WeakSet()


@torch.compiler.disable  # type: ignore[untyped-decorator]
def _before_optimizer_step(optimizer: torch.optim.Optimizer, *_: Any) -> None:
    for module in list(_trained):
        if any(parameter is module.proxy for group in optimizer.param_groups for parameter in group["params"]):
            module._settle(optimizer)


register_optimizer_step_pre_hook(_before_optimizer_step)
