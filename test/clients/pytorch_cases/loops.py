# SPDX-License-Identifier: Apache-2.0
"""Ways to train a small model, each written once for PyTorch's own embeddings and for tables."""

import contextlib
import itertools
import logging
import tempfile
import warnings

import numpy as np
import torch
from torch import nn
from torch.nn.utils import clip_grad_norm_, clip_grad_value_

from .support import mcomp

ROWS, WIDTH, STEPS, LR, EPS = 300, 8, 6, 0.1, 0.01
INITIAL = torch.randn(ROWS, WIDTH, generator=torch.Generator().manual_seed(0)) / 4
OPTIMIZERS = {"SGD": mcomp.SGD(LR), "Adagrad": mcomp.Adagrad(LR, EPS)}


def to_ids(rows):
    """Spreads row numbers over the range of int64."""
    return (rows - ROWS // 2) * (2**50 + 1)


class Kit:
    """Builds the parts of a program in one form: "torch", "with_tables", or "step" for Embedding.step()."""

    def __init__(self, form, table):
        self.form, self.table, self.weight = form, table, nn.Parameter(INITIAL.clone())
        self.is_sgd = isinstance(table.optimizer, mcomp.SGD)

    def ids(self, rows):
        return rows if self.form == "torch" else to_ids(rows)

    def module(self, kind="Embedding", padding_idx=None, **options):
        if self.form != "torch":
            padding_idx = None if padding_idx is None else to_ids(padding_idx)
            return getattr(mcomp.torch, kind)(self.table, padding_idx=padding_idx, external_rows=True, **options)
        module = getattr(nn, kind)(ROWS, WIDTH, padding_idx=padding_idx, **options)
        module.weight = self.weight
        return module

    def optimizer(self, model, **options):
        if self.is_sgd:
            return self.wrap(torch.optim.SGD(model.parameters(), LR, **options))
        return self.wrap(torch.optim.Adagrad(model.parameters(), LR, eps=EPS, **options))

    def wrap(self, optimizer):
        return mcomp.torch.with_tables(optimizer) if self.form == "with_tables" else optimizer

    def after_step(self, model):
        for module in model.modules() if self.form == "step" else ():
            if isinstance(module, mcomp.torch.Embedding):
                module.step()

    def get_weights(self, model):
        rows = self.weight.detach() if self.form == "torch" else torch.tensor(self.table[to_ids(np.arange(ROWS))])
        return rows, torch.cat([one.detach().flatten() for one in model.head.parameters()])


class Model(nn.Module):
    """`second` adds a lookup in the same "module", or in an "other" one of the same table."""

    def __init__(self, kit, second=None, **options):
        super().__init__()
        self.first, self.other = kit.module(**options), kit.module() if second == "other" else None
        self.ids, self.is_twice = kit.ids, bool(second)
        torch.manual_seed(0)
        self.head = nn.Sequential(nn.Linear(WIDTH, 16), nn.Tanh(), nn.Linear(16, 1))

    def compute_loss(self, embedded, target):
        return 3 * (self.head(embedded)[:, 0].float() - target).square().mean()

    def forward(self, rows, target):
        if not self.is_twice:
            return self.compute_loss(self.first(self.ids(rows)).mean(1), target)
        few, many = self.first(self.ids(rows[:, :1])), (self.other or self.first)(self.ids(rows[:, 1:]))
        return self.compute_loss(few.sum(1) + many.mean(1), target)


def batches(count=STEPS, seed=1):
    generator = torch.Generator().manual_seed(seed)
    for _ in range(count):
        rows = (torch.rand(32, 6, generator=generator) ** 3 * ROWS).long()
        yield rows, (rows[:, 0] % 2).float()


def loop(
    kit, model=None, *, optimizer=None, run=None, dtype=None, scaler=None, clip=None, data=None, each=1, then=None
):
    model = model or Model(kit)
    optimizer = optimizer or kit.optimizer(model)
    scaler = scaler or torch.amp.GradScaler("cpu", enabled=False)
    for number, batch in enumerate(data or batches(STEPS * each), 1):
        with torch.autocast("cpu", dtype, enabled=bool(dtype)):
            loss = (model if run is None else run)(*batch)
        scaler.scale(loss).backward()
        if number % each:
            continue
        if clip:
            scaler.unscale_(optimizer)
            clip(model.parameters())
        scaler.step(optimizer)
        scaler.update()
        kit.after_step(model)
        optimizer.zero_grad()
        if then:
            then()
    return model


def new_scaler(scale=128.0):
    return torch.amp.GradScaler("cpu", scale)


def clip_norm(parameters, norm_type=2):
    clip_grad_norm_(parameters, 0.1, norm_type)


def clip_value(parameters):
    clip_grad_value_(parameters, 0.002)


def clip_by_weights(parameters):
    """Limits each row's gradient to a share of that row's norm."""
    for one in parameters:
        limits = 0.01 * one.detach().norm(dim=-1, keepdim=True)
        one.grad.mul_((limits / one.grad.norm(dim=-1, keepdim=True).clamp(min=1e-9)).clamp(max=1))


def overflowing(kit, **options):
    return loop(kit, dtype=torch.float16, scaler=new_scaler(2.0**19), data=batches(12), **options)


def dense_overflow(kit, step, **options):
    model, steps = Model(kit), itertools.count()
    model.head[2].bias.register_hook(lambda gradient: gradient * (torch.inf if next(steps) == step else 1))
    return loop(kit, model, optimizer=kit.optimizer(model, **options), scaler=new_scaler())


def fused(kit):
    model = Model(kit)
    optimizer = kit.optimizer(model, fused=True)
    return loop(kit, model, optimizer=optimizer, dtype=torch.float16, scaler=new_scaler(), clip=clip_norm)


def moved(kit):
    model = Model(kit)
    optimizer = kit.optimizer(model)
    return loop(kit, model.to("cpu").double().float(), optimizer=optimizer)


def default_device(kit):
    with torch.device("cpu"):
        return loop(kit)


def ids_in_an_array(kit):
    model = Model(kit)
    return loop(kit, model, run=lambda rows, target: model(rows if kit.form == "torch" else rows.numpy(), target))


def late_scaler(kit):
    model = Model(kit)
    optimizer = kit.optimizer(model)
    loop(kit, model, optimizer=optimizer, data=batches(1))
    return loop(kit, model, optimizer=optimizer, scaler=new_scaler())


def unrelated_scaler(kit):
    _scaler = new_scaler()
    return loop(kit)


def rows_in_no_optimizer(kit):
    model = Model(kit)
    return loop(kit, model, optimizer=torch.optim.SGD(model.head.parameters(), LR), scaler=new_scaler())


def plain_optimizer(kit):
    model = Model(kit)
    return loop(kit, model, optimizer=torch.optim.Adagrad(model.parameters(), LR, eps=EPS))


def without_optimizer(kit):
    model = Model(kit)
    for batch in batches():
        model(*batch).backward()
        for one in model.parameters():
            one.data -= LR * one.grad
        model.zero_grad()
    return model


def hooked(kit, second=None):
    model = Model(kit, second)
    next(model.first.parameters()).register_hook(lambda gradient: gradient.clamp(-0.002, 0.002))
    return loop(kit, model, each=2)


def clipping_in_a_step_hook(kit):
    model = Model(kit)
    optimizer = kit.optimizer(model)
    optimizer.register_step_pre_hook(lambda *_: clip_norm(model.parameters()))
    return loop(kit, model, optimizer=optimizer)


def closure(kit):
    model, data = Model(kit), batches(2 * STEPS)
    optimizer = kit.optimizer(model)

    def finish():
        model(*next(data)).backward()
        clip_norm(model.parameters())

    for batch in data:
        optimizer.zero_grad(set_to_none=False)
        model(*batch).backward()
        optimizer.step(finish)
        kit.after_step(model)
    return model


def never_cleared(kit):
    model = Model(kit)
    optimizer = kit.optimizer(model)
    for batch in batches():
        model(*batch).backward()
        optimizer.step()
    return model


def discarded_nan(kit):
    model = Model(kit)
    optimizer, (rows, target) = kit.optimizer(model), next(batches(seed=7))
    if kit.form != "torch":
        model(rows, target * torch.nan).backward()
        with contextlib.suppress(mcomp.InvalidArgument):
            optimizer.step()
            raise AssertionError("no error")
        optimizer.zero_grad()
    return loop(kit, model, optimizer=optimizer)


def failed_backward(kit):
    model = Model(kit)
    optimizer, first = kit.optimizer(model), model.first(kit.ids(torch.tensor([1])))
    first.register_hook(lambda _: 1 / 0)
    with contextlib.suppress(ZeroDivisionError):
        (first.sum() + model(*next(batches(seed=7)))).backward()
    optimizer.zero_grad()
    return loop(kit, model, optimizer=optimizer)


def scheduled(kit, create):
    model = Model(kit)
    optimizer = kit.optimizer(model)
    return loop(kit, model, optimizer=optimizer, then=create(optimizer).step)


def rate_set_by_hand(kit):
    model, rates = Model(kit), itertools.count(0, 0.01)
    optimizer = kit.optimizer(model)
    return loop(kit, model, optimizer=optimizer, then=lambda: optimizer.param_groups[0].update(lr=next(rates)))


def second_optimizer(kit):
    """The rate of the second one is lower. A third, for a new module and with yet another rate, loads its state."""
    model = loop(kit)
    second = kit.wrap(torch.optim.SGD(model.parameters(), LR / 5))
    loop(kit, model, optimizer=second)
    model.first = kit.module()
    third = kit.wrap(torch.optim.SGD(model.parameters(), LR / 2))
    third.load_state_dict(second.state_dict())
    return loop(kit, model, optimizer=third)


def unfrozen_later(kit):
    """Lists the parameters of each module without recursion, like Lightning's BaseFinetuning."""
    model = Model(kit)
    own = [one for module in model.first.modules() for one in module.parameters(recurse=False)]
    own[0].requires_grad = False
    optimizer = kit.optimizer(model.head)
    loop(kit, model, optimizer=optimizer)
    own[0].requires_grad = True
    optimizer.add_param_group({"params": own})
    return loop(kit, model, optimizer=optimizer, then=torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.5).step)


def clamped(kit):
    model = Model(kit)
    return loop(kit, model, then=lambda: [one.data.clamp_(-0.3, 0.3) for one in model.parameters()])


def with_replaced_parameters(kit):
    model = Model(kit)

    def run(*batch):
        return torch.func.functional_call(model, {name: 2 * one for name, one in model.named_parameters()}, batch)

    return loop(kit, model, run=run)


def maximizing(kit):
    model = Model(kit)
    return loop(kit, model, optimizer=kit.optimizer(model, maximize=True), run=lambda *batch: -model(*batch))


def kept_graph(kit):
    model = Model(kit)
    optimizer, _kept = kit.optimizer(model), model(*next(batches(seed=9)))
    for batch in batches():
        loss = model(*batch)
        model.zero_grad()
        model(*next(batches(seed=8)))
        loss.backward(retain_graph=True)
        loss.backward()
        optimizer.step()
        kit.after_step(model)
    return model


def frozen_for_two_steps(kit):
    model, steps = Model(kit), itertools.count()
    return loop(kit, model, then=lambda: model.first.requires_grad_(next(steps) not in (1, 2)))


def frozen_twin(kit):
    model = Model(kit)
    _twin = kit.form != "torch" and Model(kit).requires_grad_(False)
    return loop(kit, model)


def penalized(kit, factor):
    model = Model(kit)

    def run(*batch):
        return model(*batch) + factor * sum(one.square().sum() for one in model.parameters())

    return loop(kit, model, run=run, each=2)


def only_some_inputs(kit):
    model = Model(kit)
    optimizer = kit.optimizer(model)
    for batch in batches():
        model(*batch).backward(inputs=list(model.parameters()))
        optimizer.step()
        optimizer.zero_grad()
    return model


def recomputed(kit, use_reentrant):
    model = Model(kit, "module")

    def run(rows, target):
        return torch.utils.checkpoint.checkpoint(model, rows, target.requires_grad_(), use_reentrant=use_reentrant)

    return loop(kit, model, run=run, clip=clip_norm)


def compiled(kit):
    torch.compiler.reset()
    model = Model(kit)
    return loop(
        kit, model, run=model if kit.form == "torch" else torch.compile(model, backend="aot_eager"), clip=clip_norm
    )


def resumed(kit):
    """Goes back to a snapshot, with a new model and optimizer."""
    model, data = Model(kit), list(batches())
    optimizer = kit.optimizer(model)
    if kit.form == "torch":
        return loop(kit, model, optimizer=optimizer, data=data)
    loop(kit, model, optimizer=optimizer, data=data[:3])
    with tempfile.TemporaryFile() as file:
        torch.save([model.state_dict(), optimizer.state_dict()], file)
        kit.real.mcomp("snapshot", "now", "--label", "resumed")
        loop(kit, model, optimizer=optimizer, data=batches(2, seed=5))
        kit.real.mcomp("snapshot", "restore", "--yes", "resumed", f"dict/{kit.table.name}")
        model = Model(kit)
        optimizer = kit.optimizer(model)
        file.seek(0)
        for target, state in zip((model, optimizer), torch.load(file)):
            target.load_state_dict(state)
    return loop(kit, model, optimizer=optimizer, data=data[3:])


def bags(kit, is_weighted=False, **options):
    """Half of the bags are empty."""
    model = Model(kit, kind="EmbeddingBag", **options)
    offsets = torch.arange(32 + options.get("include_last_offset", False)) // 2 * 12

    def run(rows, target):
        weights = rows.flatten() % 5 / 50 if is_weighted else None
        return model.compute_loss(model.first(kit.ids(rows.flatten()), offsets, weights), target)

    return loop(kit, model, run=run, clip=clip_norm)


def collection(kit, prefetches):
    model, data = Model(kit), list(batches(STEPS + 1))
    if kit.form != "torch":
        model.first = mcomp.torch.EmbeddingCollection({"one": kit.table, "bag": kit.table}, mode="sum")
    features = [{"one": kit.ids(rows[:, 0]), "bag": mcomp.torch.Bags(kit.ids(rows[:, 1:]))} for rows, _ in data]

    def run(number):
        rows, target = data[number]
        if kit.form == "torch":
            return model.compute_loss(model.first(rows).sum(1), target)
        found = model.first(features[number])
        if prefetches:
            features[number + 1] = model.first.prefetch(features[number + 1])
        return model.compute_loss(found["one"] + found["bag"], target)

    return loop(kit, model, run=run, data=[(number,) for number in range(STEPS)])


def create_trainer(folder, **options):
    import lightning
    from lightning.fabric.plugins.environments import LightningEnvironment

    logging.getLogger("lightning.pytorch.utilities.rank_zero").setLevel(logging.ERROR)
    quiet = {"logger": False, "enable_progress_bar": False, "enable_model_summary": False}
    return lightning.Trainer(
        accelerator="cpu", devices=1, default_root_dir=folder, plugins=[LightningEnvironment()], **quiet, **options
    )


def create_lightning_module(kit, model, is_scheduled=False):
    import lightning

    class Module(lightning.LightningModule):
        def __init__(self):
            super().__init__()
            self.model, self.lr = model, LR

        def training_step(self, batch, _):
            return self.model(*batch)

        def configure_optimizers(self):
            optimizer = kit.optimizer(self)
            return [optimizer], [torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.5)] if is_scheduled else []

        def optimizer_step(self, *arguments, **named):
            super().optimizer_step(*arguments, **named)
            kit.after_step(self)

    return Module()


def with_lightning(kit, is_scheduled=False, **options):
    module = create_lightning_module(kit, Model(kit), is_scheduled)
    with tempfile.TemporaryDirectory() as folder, warnings.catch_warnings(action="ignore"):
        create_trainer(folder, max_epochs=2, **options).fit(module, torch.utils.data.DataLoader(list(batches()), None))
    return module.model


def with_lightning_checkpoints(kit):
    """Searches for a learning rate, stops early, and returns to the best epoch."""
    from lightning.pytorch import callbacks, tuner

    model = Model(kit)
    if kit.form != "torch":
        model.first = mcomp.torch.Embedding(kit.table, checkpoint_rows=True)
    module, data = create_lightning_module(kit, model), torch.utils.data.DataLoader(list(batches()), None)
    module.on_train_epoch_end = lambda: module.log("score", abs(module.current_epoch - 1.0))
    with tempfile.TemporaryDirectory() as folder, warnings.catch_warnings(action="ignore"):
        best = callbacks.ModelCheckpoint(monitor="score")
        trainer = create_trainer(folder, max_epochs=9, callbacks=[best, callbacks.EarlyStopping("score", patience=2)])
        tuner.Tuner(trainer).lr_find(module, data, num_training=5, update_attr=False)
        trainer.fit(module, data)
        assert trainer.current_epoch == 4
        module.test_step = lambda *_: None
        trainer.test(module, data, ckpt_path="best", verbose=False)
    return model


def with_accelerate(kit, precision, is_guarded=True):
    import accelerate

    accelerate.state.AcceleratorState._reset_state(True)
    accelerate.state.GradientState._reset_state()
    accelerator = accelerate.Accelerator(cpu=True, mixed_precision=precision, gradient_accumulation_steps=2)
    model = Model(kit)
    model, optimizer = accelerator.prepare(model, kit.optimizer(model))
    for batch in batches(2 * STEPS):
        with accelerator.accumulate(model):
            accelerator.backward(model(*batch))
            if accelerator.sync_gradients:
                accelerator.clip_grad_norm_(model.parameters(), 0.1)
            optimizer.step()
            if accelerator.sync_gradients or not is_guarded:
                kit.after_step(model)
            optimizer.zero_grad()
    return model


def in_parallel(kit, second=None, accumulates=False, **options):
    """Runs in each process of a group."""
    model, calls = Model(kit, second), itertools.count(1)
    parallel = nn.parallel.DistributedDataParallel(model, gradient_as_bucket_view=True)

    def run(*batch):
        with parallel.no_sync() if accumulates and next(calls) % 2 else contextlib.nullcontext():
            return parallel(*batch)

    data = batches(seed=torch.distributed.get_rank())
    return loop(kit, model, run=run, data=data, each=1 + accumulates, **options)


class SometimesDense(Model):
    def forward(self, rows, target, uses_table):
        return super().forward(rows, target) if uses_table else self.compute_loss(torch.ones(32, WIDTH), target)


def in_parallel_without_a_table(kit):
    """In some passes, including the first, one process or both use no table."""
    model, rank = SometimesDense(kit), torch.distributed.get_rank()
    parallel = nn.parallel.DistributedDataParallel(model, find_unused_parameters=True)
    uses = ((0, 1, 1, 0, 1, 0), (1, 1, 0, 0, 1, 1))[rank]
    data = [(*batch, flag) for batch, flag in zip(batches(seed=rank), uses)]
    return loop(kit, model, run=parallel, data=data, clip=clip_norm)
