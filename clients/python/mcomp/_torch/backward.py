# SPDX-License-Identifier: Apache-2.0
"""Collects the gradients of all lookups in a backward pass, and averages them under DistributedDataParallel."""

from __future__ import annotations

import functools
import threading
import weakref
from typing import TYPE_CHECKING, Any

import numpy as np
import torch
import torch.distributed as dist
from torch import Tensor
from torch.nn.parallel import DistributedDataParallel
from torch.nn.parallel.distributed import _find_tensors

from .._tables.ids import Array
from .rows import Batch, Phase, Rows, merge

if TYPE_CHECKING:
    from .module import RowsModule

_thread = threading.local()  # `arrived`: the gradients of the backward pass that is finishing in this thread


def _is_synchronized(parallel: DistributedDataParallel) -> bool:
    """Returns true if the gradients of the current forward pass will be averaged."""
    return bool(parallel.process_group.size() > 1 and parallel.require_backward_grad_sync)


def record_parallel(module: RowsModule) -> None:
    """Remembers the DistributedDataParallel whose forward pass is running. Call this in each lookup."""
    if torch._C._current_graph_task_id() != -1:  # activation checkpointing repeats the lookup during backward()
        return
    parallel = DistributedDataParallel._get_active_ddp_module()
    if parallel is None or not _is_synchronized(parallel):
        module.parallel = lambda: None
    elif parallel._join_config.enable:
        raise RuntimeError("tables do not support join() for uneven inputs: give all processes equally many batches")
    else:
        module.parallel = weakref.ref(parallel)


def watch_passes(parallel: DistributedDataParallel) -> None:
    """Makes this process take part in the exchange of rows even after a pass in which it has used no table."""
    if _hook_outputs not in parallel._forward_hooks.values():
        parallel.register_forward_hook(_hook_outputs)


@torch.compiler.disable  # type: ignore[untyped-decorator]
def _hook_outputs(parallel: DistributedDataParallel, _inputs: Any, outputs: Any) -> None:
    allows_unused = parallel.find_unused_parameters or parallel.static_graph
    if not (allows_unused and _is_synchronized(parallel)):
        return
    if any(rows.weight.requires_grad for rows in _list_rows(parallel)):
        arrive = functools.partial(_arrive, None, parallel, None)
        for tensor in _find_tensors(outputs):
            if tensor.grad_fn is not None:
                tensor.register_hook(lambda _: _run_after_backward(arrive))


def _list_rows(parallel: DistributedDataParallel) -> list[Rows]:
    found = (vars(module).get("rows") for module in parallel.modules())
    return list(dict.fromkeys(rows for rows in found if isinstance(rows, Rows)))


def _run_after_backward(callback: Any) -> None:
    """If the current backward() fails, the callback is dropped. A callback may add others, which run last."""
    torch.autograd.Variable._execution_engine.queue_callback(callback)


class Track(torch.autograd.Function):  # type: ignore[misc]
    """Makes the rows of distinct ids part of the graph. The row at index `padding`, if any, gets no gradient."""

    @staticmethod
    def forward(
        ctx: Any, _anchor: Tensor, module: RowsModule, ids: Array, values: Tensor, padding: int | None
    ) -> Tensor:
        """Returns the rows."""
        ctx.lookup = module, module.parallel(), ids, padding
        ctx.save_for_backward(values)
        return values.detach()

    @staticmethod
    def backward(ctx: Any, gradient: Tensor) -> tuple[Tensor | None, ...]:
        """Hands the gradient to the module when the pass has succeeded."""
        module, parallel, ids, padding = ctx.lookup
        values, gradient = (tensor.detach().to(module.weight.device) for tensor in (*ctx.saved_tensors, gradient))
        if padding is not None:
            ids = np.delete(ids, padding)
            values, gradient = (torch.cat([tensor[:padding], tensor[padding + 1 :]]) for tensor in (values, gradient))
        _run_after_backward(functools.partial(_arrive, module.rows, parallel, Batch(ids, values, gradient)))
        return torch.zeros_like(module.anchor), None, None, None, None


def _arrive(rows: Rows | None, parallel: Any, batch: Batch | None) -> None:
    """Records a lookup's gradient, or without one, only that the pass has gone through `parallel`."""
    task = torch._C._current_graph_task_id()
    if getattr(_thread, "task", None) != task:
        _thread.task, _thread.arrived = task, []
        _run_after_backward(_finish_pass)
    _thread.arrived.append((rows, parallel, batch))


def _finish_pass() -> None:
    arrived, _thread.arrived = _thread.arrived, []
    by_rows: dict[Rows, list[Batch]] = {}
    for rows, _, batch in arrived:
        if rows is not None:
            by_rows.setdefault(rows, []).append(batch)
    with torch.no_grad():
        for rows, batches in by_rows.items():
            rows.accumulate(batches)
        for parallel in dict.fromkeys(parallel for _, parallel, _ in arrived if parallel is not None):
            _average(parallel)
        for rows in by_rows:
            rows.observe_gradient()


def _average(parallel: DistributedDataParallel) -> None:
    """Gives each process the rows of all, with their mean gradient. One exchange covers all tables of the model, since a
    process may not have used some of them."""
    group, all_rows = parallel.process_group, _list_rows(parallel)
    batches = [rows.get_batch() for rows in all_rows]
    own = [batch and (batch.ids, batch.values.numpy(force=True), batch.gradient.numpy(force=True)) for batch in batches]
    everyone: list[Any] = [None] * group.size()
    dist.all_gather_object(everyone, own, group)
    for rows, shares in zip(all_rows, zip(*everyone, strict=True), strict=True):
        if any(shares):
            parts = [Batch(ids, *map(torch.from_numpy, arrays)) for ids, *arrays in filter(None, shares)]
            ids, values, gradient = merge(parts)
            device = rows.weight.device
            rows.set_batch(ids, values.to(device), gradient.div_(group.size()).to(device))
            rows.phase, rows.group, rows.has_had_gradient = Phase.PENDING, group, True
            rows.observe_gradient()
