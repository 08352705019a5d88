# SPDX-License-Identifier: Apache-2.0
"""The parameter that holds a table's rows between backward() and the optimizer's step."""

from __future__ import annotations

import enum
import weakref
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np
import torch
from torch import Tensor

from .._tables.ids import Array

if TYPE_CHECKING:
    from .._tables.table import Table

NEW_FORM = "mcomp.torch.with_tables(optimizer)"
MISSES_MAX = 3  # iterations without a step, after which a table counts as forgotten
CHECKED_ROWS = 64  # the least number of rows that are checked for changes, if the batch has that many


class Batch(NamedTuple):
    """Distinct ids in ascending order, with their weights and gradients."""

    ids: Array
    values: Tensor
    gradient: Tensor


def merge(batches: list[Batch]) -> Batch:
    """Returns the union of the batches, with the sum of each id's gradients."""
    if len(batches) == 1:
        return batches[0]
    ids, firsts, slots = np.unique(np.concatenate([batch.ids for batch in batches]), True, True)
    values, gradients = torch.cat([batch.values for batch in batches]), torch.cat([batch.gradient for batch in batches])
    firsts, slots = (torch.from_numpy(indices).to(values.device) for indices in (firsts, slots))
    return Batch(ids, values[firsts], gradients.new_zeros(len(ids), values.shape[1]).index_add_(0, slots, gradients))


class Phase(enum.Enum):
    """What has happened to the gradient since the last backward()."""

    TAKEN = enum.auto()  # an optimizer has stepped, or there has been no backward()
    PENDING = enum.auto()
    UNSCALED = enum.auto()  # by a GradScaler. If no optimizer steps, it has found an overflow
    SKIPPED = enum.auto()  # Embedding.step() has assumed that


class _ObservedGradient(Tensor):  # type: ignore[misc]
    """A gradient that reports when a GradScaler unscales it. Without with_tables(), nothing else distinguishes a step
    that the scaler has skipped from a parameter that is in no optimizer."""

    on_unscale: Callable[[], None]

    @classmethod
    def __torch_function__(cls, function: Any, _types: Any, arguments: Any = (), named: Any = None) -> Any:
        if function is torch._amp_foreach_non_finite_check_and_unscale_:
            for gradient in arguments[0]:
                if isinstance(gradient, cls):
                    gradient.on_unscale()
        with torch._C.DisableTorchFunctionSubclass():
            return function(*arguments, **(named or {}))

    def __reduce_ex__(self, protocol: Any) -> Any:
        return self.detach().__reduce_ex__(protocol)

    def __deepcopy__(self, _memo: Any) -> Tensor:
        return self.detach().clone()


class Rows:
    """The rows of a table that have a gradient. Row i of `weight` belongs to `ids[i]`. Tied modules share this object.

    No graph depends on `weight`, so it can change its shape: at the end of each backward(), a second backward() passes it
    the gradient of all lookups, which also runs its hooks."""

    def __init__(self, table: Table, weight: torch.nn.Parameter) -> None:
        self.table, self.weight = table, weight
        self.ids: Array = np.empty(0, object if table.id_type == "str" else table.id_type)
        self.phase = Phase.TAKEN
        self.optimizer: Callable[[], Any] = lambda: None  # a weak reference to the last one that was seen with `weight`
        self.is_automatic = False  # that optimizer steps the table, so Embedding.step() is not needed
        self.group: Any = None  # the process group whose members all have this gradient
        self.settled: Any = None  # the Update that waits for Embedding.step()
        self.hidden: Tensor | None = None  # the gradient, while the optimizer steps the other parameters
        self.first_rate: float | None = None  # the optimizer's learning rate in its first step
        # The learning rate at which the table has its own, by the class of PyTorch's optimizer and the table's optimizer
        self.base_rates: dict[Any, float] = {}
        self.has_lookup = self.has_had_gradient = False  # the first counts since the optimizer's last step
        self.is_passed_over = False  # an optimizer without `weight` has stepped since the last backward()
        self.misses = 0
        self._is_accumulating = False
        self._sample: Tensor | None = None  # a copy of some of the parameter's rows
        self._guarded_id = 0  # of the parameter that has the hook, since to() may replace it

    def __reduce__(self) -> Any:
        return Rows, (self.table.shared(), self.weight)

    def count_miss(self, remedy: str) -> None:
        """Records an iteration that did not train the table, and raises RuntimeError after a few."""
        self.misses += 1
        if self.misses >= MISSES_MAX:
            raise RuntimeError(
                f"nothing trains the table {self.table.name!r}: {remedy}. To leave the table unchanged, call "
                "requires_grad_(False) on its module"
            )

    def _copy_sample(self) -> Tensor:
        return self.weight.data[:: max(1, len(self.weight) // CHECKED_ROWS)].to("cpu", copy=True)

    def check_values(self) -> None:
        """Raises RuntimeError if the program has changed the parameter's values, which the table would ignore. Lookups
        in other threads call this too, so it ignores a difference that comes from a concurrent set_batch()."""
        sample = self._sample
        if not self.is_automatic or sample is None or torch.equal(sample, self._copy_sample()):
            return
        if sample is self._sample:
            self._sample = None
            raise RuntimeError(
                f"the parameter of the table {self.table.name!r} was changed, but it holds only a copy of the last "
                "batch's rows: leave it out when you clamp, perturb or average weights, and assign to table[ids] instead"
            )

    def begin_lookup(self, weight: Tensor, is_training: bool) -> None:
        """Call this before each lookup that needs a gradient, with the module's current parameter."""
        if weight is not self.weight:
            raise RuntimeError(
                f"the parameter of the table {self.table.name!r} was replaced, as FSDP and torch.func do, so it would "
                "get no gradient: keep the module's own parameter, and use DistributedDataParallel for several processes"
            )
        if self._guarded_id != id(self.weight):
            self._guarded_id = id(self.weight)
            self.weight.register_hook(_WeakHook(self._check_origin))
        self.has_lookup = True
        # Reading `grad` can crash PyTorch while another thread replaces it, so this test comes first.
        if self.phase is not Phase.PENDING or self.optimizer() is not None:
            return
        if self.is_passed_over or (is_training and self.weight.grad is None):
            self.phase = Phase.TAKEN
            self.count_miss(f"give its module's parameters to an optimizer, and call {NEW_FORM}")

    def _check_origin(self, gradient: Tensor) -> Tensor:
        """Refuses gradients from other uses of the parameter, such as a penalty on all weights."""
        if self._is_accumulating:
            return gradient
        if self.is_automatic and gradient.any():
            raise RuntimeError(
                f"the loss depends directly on the parameter of the table {self.table.name!r}, which holds only the "
                "last batch's rows: leave it out of penalties, and penalize the module's output instead"
            )
        return torch.zeros_like(gradient)

    def get_batch(self) -> Batch | None:
        """Returns the rows that have a gradient."""
        gradient = self.weight.grad
        if gradient is None or (self.phase is Phase.TAKEN and not gradient.any()):  # zero_grad() may keep the tensor
            return None
        return Batch(self.ids, self.weight.data, gradient.detach())

    def set_batch(self, ids: Array, values: Tensor, gradient: Tensor | None) -> None:
        """Replaces the rows and their gradient."""
        self.ids, self.weight.grad, self.hidden, self._sample = ids, None, None, None
        # Graphs that use the parameter keep its old shape. Only a change of type detaches it from them.
        self.weight.data = values.new_empty(0, dtype=torch.float64)
        self.weight.data = values
        self.weight.grad, self._sample = gradient, self._copy_sample()

    def accumulate(self, batches: list[Batch]) -> None:
        """Adds the gradients of one backward()."""
        if not self.weight.requires_grad:  # it was frozen after the forward pass
            return
        batch, old = merge(batches), self.get_batch()
        kept = None
        if old is not None and old.gradient.any():
            batch = merge([batch, old._replace(gradient=torch.zeros_like(old.gradient))])
            slots = torch.from_numpy(batch.ids.searchsorted(old.ids)).to(old.gradient.device)
            kept = torch.zeros_like(batch.gradient).index_copy_(0, slots, old.gradient)
        self.set_batch(batch.ids, batch.values, kept)
        self.phase, self.group, self.is_passed_over, self.has_had_gradient = Phase.PENDING, None, False, True
        self._is_accumulating = True
        try:
            self.weight.backward(batch.gradient)
        finally:
            self._is_accumulating = False

    def observe_gradient(self) -> None:
        """Lets a GradScaler's unscaling set the phase, if Embedding.step() will need that."""
        if not self.is_automatic and self.weight.grad is not None:
            gradient = self.weight.grad.as_subclass(_ObservedGradient)
            gradient.on_unscale = _WeakHook(self._record_unscale)
            self.weight.grad = gradient

    def _record_unscale(self) -> None:
        self.phase = Phase.UNSCALED


class _WeakHook:
    """Calls a method if its object still exists. A hook that kept its parameter alive would never be collected."""

    __torch_unserializable__ = True  # no warning when the parameter is saved without it

    def __init__(self, method: Callable[..., Any]) -> None:
        self._method = weakref.WeakMethod(method)

    def __call__(self, *arguments: Any) -> Any:
        method = self._method()
        return method(*arguments) if method else None
