# SPDX-License-Identifier: Apache-2.0
"""Steps tables when an optimizer steps, and keeps that optimizer away from their rows."""

from __future__ import annotations

import functools
import itertools
import weakref
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, NamedTuple, TypeVar

import torch
import torch.distributed as dist
from torch.optim import Optimizer
from torch.optim.optimizer import register_optimizer_step_post_hook, register_optimizer_step_pre_hook

from .._tables.description import SGD, Adam, check_number
from .._tables.reading import convert_floats
from .._tables.table import Table
from .._tables.together import run_together
from .history import record_step
from .module import RowsModule, all_modules
from .rows import NEW_FORM, Batch, Phase, Rows, merge

OptimizerT = TypeVar("OptimizerT", bound=Optimizer)
# This key marks the optimizers of with_tables(). It is in Optimizer.defaults, which copies and wrappers preserve.
MARKER = "with_tables"
# These keys are in parameter groups, and so in checkpoints. Each has a dictionary by Member.key.
BASE_RATES = "table_base_lrs"  # the group's learning rate at which the table has its own
STEP_COUNTS = "table_steps"  # Adam's step numbers


class Member(NamedTuple):
    """A table's parameter in an optimizer."""

    module: RowsModule
    group: dict[str, Any]
    key: str  # the table's position among those of the group. Unlike its name, this is the same in a resumed job


@dataclass
class Update:
    """The gradient of a table for one step."""

    rows: Rows
    batch: Batch | None  # None once it has been applied
    group: Any  # the processes that share the step
    lr: float | None = None
    number: int | None = None
    is_scheduled: bool = False  # the optimizer's learning rate has changed


def _find_members(optimizer: Optimizer) -> list[Member]:
    """Returns the parameters of tables that the optimizer has."""
    known, members = {id(module.weight): module for module in all_modules}, []
    for group in optimizer.param_groups if known else ():
        keys: dict[str, str] = {}
        for module in [known.pop(id(one)) for one in group["params"] if id(one) in known]:
            members.append(Member(module, group, keys.setdefault(module.rows.table.name, str(len(keys)))))
    return members


def _is_all_zeros(table: Table) -> bool:
    """Returns True if the table has neither rows nor initial weights, so that it is useless while it is frozen."""
    return not table._parts.description.scale and len(table) == 0


def with_tables(optimizer: OptimizerT) -> OptimizerT:
    """Make the optimizer's ``step()`` also step the tables whose modules' parameters it has, and return it::

        optimizer = mcomp.torch.with_tables(torch.optim.Adam(model.parameters()))

    Each table uses its own optimizer and learning rate. When a scheduler changes the rate of a parameter group, the rates
    of its tables change by the same factor. So they do if a later optimizer of the same class has another rate. Modules
    of one table in one group then share a parameter, like tied weights.
    """
    if MARKER in optimizer.defaults:
        return optimizer
    members = _find_members(optimizer)
    trained = [member for member in members if member.module.rows.table.optimizer]
    for module, _, _ in members:
        table = module.rows.table
        if not table.optimizer and (not trained or _is_all_zeros(table)):
            raise ValueError(
                f"the table {table.name!r} has no optimizer: to train it, create it with one, such as "
                "optimizer=mcomp.Adagrad(). To keep it frozen, "
                f"{'load its rows first' if trained else 'omit with_tables()'}, or pass the optimizer only the "
                "parameters that require a gradient"
            )
    if isinstance(optimizer, torch.optim.LBFGS):
        raise TypeError("LBFGS evaluates the model several times in a step, so it cannot train tables")
    if any("initial_lr" in group for group in optimizer.param_groups):
        raise ValueError("call with_tables() before you create a scheduler or load the optimizer's state")
    optimizer.defaults[MARKER] = True
    firsts: dict[Any, RowsModule] = {}
    for member in trained:
        module, table = member.module, member.module.rows.table
        if module.weight.requires_grad:
            module.tie(firsts.setdefault((id(member.group), table._parts.activity, table.optimizer), module))
        _get_base_rate(optimizer, member)
        module.rows.optimizer, module.rows.is_automatic = weakref.ref(optimizer), True
    return optimizer


def _get_rate(group: dict[str, Any], key: str = "lr") -> float:
    """Returns a group's learning rate. An optimizer that chooses its own has none."""
    rate = group.get(key, group.get("lr"))
    return 1.0 if rate is None else float(rate)


def _get_base_rate(optimizer: Optimizer, member: Member) -> float:
    """Returns the group's learning rate at which the table has its own, and records it if this is the first call. It is
    the initial rate of the module's first optimizer of this class, since the rates of other classes are not comparable."""
    rows, group = member.module.rows, member.group
    kind, bases = (type(optimizer), rows.table.optimizer), group.get(BASE_RATES, {})
    if member.key not in bases:
        group[BASE_RATES] = {**bases, member.key: rows.base_rates.get(kind) or _get_rate(group, "initial_lr")}
    base = rows.base_rates[kind] = float(group[BASE_RATES][member.key])
    return base


def _follow_schedule(optimizer: Optimizer, member: Member, update: Update) -> None:
    """Sets the learning rate and the step number of an update."""
    table, rate, base = update.rows.table, _get_rate(member.group), _get_base_rate(optimizer, member)
    if rate and not base:
        raise RuntimeError(
            f"the rate of the table {table.name!r} cannot follow an optimizer that began with lr=0: create the "
            "optimizer with its full rate, and lower that afterwards"
        )
    assert table.optimizer is not None
    update.lr = table.optimizer.lr * (rate / base if rate else 0.0)
    if isinstance(table.optimizer, Adam):
        update.number = member.group.get(STEP_COUNTS, {}).get(member.key, 0) + 1


def _take_update(optimizer: Optimizer, member: Member) -> Update | None:
    """Removes the gradient from the parameter, so that the optimizer skips that."""
    rows, group = member.module.rows, member.group
    rows.check_values()
    batch = rows.get_batch()
    if rows.optimizer() is not optimizer or rows.first_rate is None:
        rows.first_rate = _get_rate(group, "initial_lr")
    if batch is None and rows.hidden is not None:  # this is an inner optimizer of the one that took the gradient
        return None
    rows.optimizer, rows.is_automatic = weakref.ref(optimizer), MARKER in optimizer.defaults
    rows.hidden, rows.weight.grad = rows.weight.grad if rows.is_automatic else None, None
    phase, had_lookup, rows.phase, rows.has_lookup = rows.phase, rows.has_lookup, Phase.TAKEN, False
    if phase is Phase.SKIPPED:
        raise RuntimeError(f"the table {rows.table.name!r} has missed a step: call its step() after the optimizer's")
    if batch is None:
        if had_lookup and not rows.has_had_gradient:
            rows.count_miss("backward() must reach its rows, without inputs=, detach() or autograd.grad()")
        return None
    rows.misses = 0
    # GradScaler leaves it to a fused optimizer to skip and to unscale.
    if getattr(optimizer, "found_inf", False):
        return None
    if (scale := getattr(optimizer, "grad_scale", None)) is not None:
        batch = batch._replace(gradient=batch.gradient / float(scale))
    update = Update(rows, batch, rows.group, is_scheduled=_get_rate(group) != rows.first_rate)
    if rows.is_automatic:
        _follow_schedule(optimizer, member, update)
        if group.get("maximize"):
            update.batch = batch._replace(gradient=-batch.gradient)
    return update


def _combine(updates: list[Update]) -> list[Update]:
    """Replaces the updates of modules that share a table by their sum, since a row must take one step. Steps of SGD add
    up by themselves. Returns the distinct updates."""
    sums: dict[Any, Update] = {}
    for index, update in enumerate(updates):
        table = update.rows.table
        first = sums.setdefault(index if isinstance(table.optimizer, SGD) else table._parts.activity, update)
        if first is not update:
            if (first.lr, first.group, first.rows.table.optimizer) != (update.lr, update.group, table.optimizer):
                raise RuntimeError(
                    f"the modules of the table {table.name!r} must have one learning rate, and be in the same "
                    "DistributedDataParallel"
                )
            assert first.batch and update.batch
            first.batch, updates[index] = merge([first.batch, update.batch]), first
    return list(sums.values())


def _apply(updates: list[Update]) -> None:
    """Steps the tables. Each process of a group steps its share of the rows, and waits for the others."""
    calls, steps = [], []
    for update in updates:  # all checks come before the first change, and have the same result in all processes
        assert update.batch is not None
        (ids, values, tensor), update.batch, table = update.batch, None, update.rows.table
        gradient, share = tensor.numpy(force=True), slice(None)
        if update.group is not None:
            convert_floats(gradient, "the gradients")
            check_number(update.lr or 0.0, "lr")
            rank, size = update.group.rank(), update.group.size()
            share = slice(len(ids) * rank // size, len(ids) * (rank + 1) // size)
        calls.append((table._parts.grid, table._step(ids[share], gradient[share], update.lr, update.number)))
        steps.append((table, ids, values, gradient))
    devices = {update.group: update.rows.weight.device for update in updates if update.group is not None}
    has_failed = True
    try:
        run_together(calls)
        has_failed = False
    finally:
        for step in steps:
            record_step(*step)
        failures = [_count_failures(group, device, has_failed) for group, device in devices.items()]
    if any(failures):
        raise RuntimeError("another process has failed to step its share of a table's rows: see its error")


def _count_failures(group: Any, device: torch.device, has_failed: bool) -> int:
    count = torch.tensor([int(has_failed)], device=device)
    dist.all_reduce(count, group=group)
    return int(count)


@torch.compiler.disable  # type: ignore[untyped-decorator]
def _take_gradients(optimizer: Optimizer) -> None:
    """Steps the tables, or without with_tables() saves their gradients for Embedding.step(). After an error, the
    gradients are gone, so that none is applied twice."""
    members = _find_members(optimizer)
    try:
        _use_gradients(optimizer, members)
    except BaseException:
        for module, _, _ in members:
            module.rows.hidden = module.weight.grad = None
        raise


def _use_gradients(optimizer: Optimizer, members: list[Member]) -> None:
    taken = [(member, update) for member in members if (update := _take_update(optimizer, member))]
    updates = [update for _, update in taken]
    distinct = _combine(updates)
    if MARKER in optimizer.defaults:
        _apply(distinct)
        for (_, group, key), update in taken:
            if update.number:
                group[STEP_COUNTS] = {**group.get(STEP_COUNTS, {}), key: update.number}
        return
    for (_, own), update in zip(taken, updates):
        earlier, own.rows.settled = own.rows.settled, update
        if earlier is not None and earlier.batch is not None:
            raise RuntimeError(
                f"the optimizer has stepped twice, but the table {own.rows.table.name!r} has not been trained: call "
                f"{NEW_FORM} after you create the optimizer"
            )


def step_manually(rows: Rows, lr: float | None, number: int | None) -> None:
    """Implements Embedding.step()."""
    name, update, rows.settled = rows.table.name, rows.settled, None
    if rows.is_automatic and rows.optimizer() is not None:
        if lr is not None or number is not None:
            raise RuntimeError(
                f"after {NEW_FORM}, the optimizer steps the table {name!r} and sets its rate: omit step()"
            )
    elif update is not None and update.batch is not None:
        if update.is_scheduled and lr is None:
            update.batch = None
            raise RuntimeError(
                f"the optimizer's learning rate has changed, but that of the table {name!r} would not: call {NEW_FORM} "
                "before you create the scheduler, and omit step(). To set the table's rate yourself, pass lr="
            )
        if update.group is not None and not isinstance(rows.table.optimizer, SGD):
            update.batch = None
            raise RuntimeError(
                f"under DistributedDataParallel, each row of the table {name!r} now takes one step instead of one for "
                f"each process, so its rate may need to change: call {NEW_FORM}, and omit step()"
            )
        update.lr, update.number = lr, number
        _apply([update])
    elif rows.phase is Phase.UNSCALED:
        rows.phase, rows.weight.grad = Phase.SKIPPED, None
    elif rows.phase is Phase.PENDING:
        rows.phase, rows.weight.grad = Phase.TAKEN, None
        raise RuntimeError(
            f"no optimizer has stepped the parameter of the table {name!r} since backward(): give the module's "
            f"parameters to an optimizer, and call step() after the optimizer's. With {NEW_FORM}, omit step()"
        )


def _call_once(closure: Callable[[], Any], then: Callable[[], None]) -> Callable[[], Any]:
    """Returns a closure that calls `then` after the original."""
    calls = itertools.count()

    def call() -> Any:
        if next(calls):
            raise RuntimeError("an optimizer that evaluates its closure several times in a step cannot train tables")
        loss = closure()
        then()
        return loss

    return call


@torch.compiler.disable  # type: ignore[untyped-decorator]
def _before_step(optimizer: Optimizer, arguments: tuple[Any, ...], named: dict[str, Any]) -> Any:
    """Takes the gradients now, or after the closure that computes them. The first argument is the optimizer."""
    take = functools.partial(_take_gradients, optimizer)
    if callable(named.get("closure")):
        return arguments, {**named, "closure": _call_once(named["closure"], take)}
    if len(arguments) > 1 and callable(arguments[1]):
        return (arguments[0], _call_once(arguments[1], take), *arguments[2:]), named
    take()
    return None


_hooks: weakref.WeakKeyDictionary[Optimizer, Any] = weakref.WeakKeyDictionary()


def _list_rows(modules: Iterable[RowsModule]) -> set[Rows]:
    return {module.rows for module in modules}


@torch.compiler.disable  # type: ignore[untyped-decorator]
def _before_any_step(optimizer: Optimizer, *_: Any) -> None:
    """Makes _before_step() the optimizer's last hook, since the others may change gradients."""
    own = _list_rows(member.module for member in _find_members(optimizer))
    for rows in _list_rows(all_modules) - own:
        rows.is_passed_over = True
    if own:
        if optimizer in _hooks:
            _hooks[optimizer].remove()
        _hooks[optimizer] = optimizer.register_step_pre_hook(_before_step)


@torch.compiler.disable  # type: ignore[untyped-decorator]
def _after_any_step(optimizer: Optimizer, *_: Any) -> None:
    """Puts the gradients back. Like those of other parameters, they stay until zero_grad()."""
    for rows in _list_rows(all_modules):
        if rows.hidden is not None and rows.optimizer() is optimizer:
            rows.weight.grad, rows.hidden = rows.hidden, None


register_optimizer_step_pre_hook(_before_any_step)
register_optimizer_step_post_hook(_after_any_step)
