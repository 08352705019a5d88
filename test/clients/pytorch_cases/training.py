# SPDX-License-Identifier: Apache-2.0
"""Compares trained weights with those of torch.nn.Embedding and EmbeddingBag. Each way to train must agree, or raise the
error that its row names."""

import dataclasses
import re
from collections.abc import Callable
from functools import partial

import numpy as np
import torch
from torch.optim import lr_scheduler

from lib import case

from . import loops
from .loops import Kit, Model, clip_norm, loop, new_scaler
from .support import GridCase, mcomp

AGREES, UNTESTED = "", None
SCHEDULED = r"learning rate has changed.*with_tables"
UNSTEPPED = r"no optimizer has stepped.*with_tables"
FORGOTTEN = r"nothing trains the table"


@dataclasses.dataclass
class Way:
    """`with_tables` and `step` are the outcomes of the two forms: AGREES, UNTESTED, or the pattern of a RuntimeError."""

    train: Callable
    with_tables: str | None = AGREES
    step: str | None = AGREES
    tolerance: float = 1e-3  # as a share of the largest change in training
    optimizer: str = "Adagrad"
    is_slow: bool = False


def with_model(**options):
    return lambda kit: loop(kit, Model(kit, **options), clip=clip_norm)


WAYS = {
    "plain": Way(loop),
    "plain SGD": Way(loop, optimizer="SGD"),
    "autocast to bfloat16": Way(partial(loop, dtype=torch.bfloat16), tolerance=3e-2),
    "float16 that overflows at first": Way(loops.overflowing, tolerance=1e-2),
    "float16 that overflows, with clipping": Way(partial(loops.overflowing, clip=clip_norm), tolerance=1e-2),
    "float16 without overflow": Way(lambda kit: loop(kit, dtype=torch.float16, scaler=new_scaler()), tolerance=1e-2),
    "clipping by norm": Way(partial(loop, clip=clip_norm)),
    "clipping by L1 norm": Way(partial(loop, clip=partial(clip_norm, norm_type=1))),
    "clipping by value": Way(partial(loop, clip=loops.clip_value)),
    "clipping by the weights": Way(partial(loop, clip=loops.clip_by_weights, each=2)),
    "clipping in a hook of the optimizer": Way(loops.clipping_in_a_step_hook),
    "accumulation with clipping": Way(partial(loop, each=3, clip=clip_norm)),
    "a closure": Way(loops.closure),
    "gradients that are never cleared": Way(loops.never_cleared, step=UNTESTED),
    "two lookups": Way(with_model(second="module")),
    "two modules on one table": Way(lambda kit: loop(kit, Model(kit, "other"))),
    "two modules with clipping": Way(with_model(second="other"), step=UNTESTED),
    "a fused optimizer with GradScaler": Way(loops.fused, tolerance=1e-2, optimizer="SGD"),
    "a fused optimizer that skips": Way(partial(loops.dense_overflow, step=2, fused=True), optimizer="SGD"),
    "converted after the optimizer exists": Way(loops.moved),
    "a default device": Way(loops.default_device),
    "ids in an array": Way(loops.ids_in_an_array),
    "an overflow of dense weights": Way(partial(loops.dense_overflow, step=2)),
    "an overflow of dense weights in the first step": Way(partial(loops.dense_overflow, step=0)),
    "GradScaler after the first step": Way(loops.late_scaler),
    "an unrelated GradScaler": Way(loops.unrelated_scaler),
    "rows in no optimizer": Way(loops.rows_in_no_optimizer, FORGOTTEN, UNSTEPPED),
    "neither with_tables nor step": Way(loops.plain_optimizer, "has not been trained.*with_tables", UNTESTED),
    "updates without an optimizer": Way(loops.without_optimizer, FORGOTTEN, UNTESTED),
    "a hook on the parameter": Way(loops.hooked),
    "a hook with two lookups": Way(partial(loops.hooked, second="module")),
    "NaN changes nothing": Way(loops.discarded_nan, step=UNTESTED),
    "a failed backward": Way(loops.failed_backward),
    "a decay": Way(partial(loops.scheduled, create=partial(lr_scheduler.ExponentialLR, gamma=0.5)), step=SCHEDULED),
    "a warm-up from 0": Way(
        partial(loops.scheduled, create=partial(lr_scheduler.LambdaLR, lr_lambda=lambda step: step / 5)), step=SCHEDULED
    ),
    "one cycle": Way(
        partial(
            loops.scheduled, create=partial(lr_scheduler.OneCycleLR, max_lr=0.3, total_steps=9, cycle_momentum=False)
        ),
        step=SCHEDULED,
    ),
    "a rate that is set by hand": Way(loops.rate_set_by_hand, step=SCHEDULED),
    "a second optimizer with another rate": Way(loops.second_optimizer, step=UNTESTED, optimizer="SGD"),
    "unfrozen and added to the optimizer later": Way(loops.unfrozen_later, step=UNTESTED, optimizer="SGD"),
    "clamped weights": Way(loops.clamped, "was changed", UNTESTED),
    "replaced parameters": Way(loops.with_replaced_parameters, "was replaced", "was replaced"),
    "maximize": Way(loops.maximizing, step=UNTESTED),
    "zero_grad after forward, and a kept graph": Way(loops.kept_graph),
    "frozen for two steps": Way(loops.frozen_for_two_steps),
    "a frozen twin": Way(loops.frozen_twin),
    "a penalty of zero on all parameters": Way(partial(loops.penalized, factor=0)),
    "a penalty on all parameters": Way(partial(loops.penalized, factor=0.1), "depends directly", UNTESTED),
    "backward with inputs": Way(loops.only_some_inputs, FORGOTTEN, UNTESTED),
    "activation checkpointing": Way(partial(loops.recomputed, use_reentrant=False)),
    "reentrant activation checkpointing": Way(partial(loops.recomputed, use_reentrant=True)),
    "torch.compile": Way(loops.compiled, is_slow=True),
    "resuming from a snapshot": Way(loops.resumed),
    "padding_idx": Way(with_model(padding_idx=0)),
    "max_norm": Way(with_model(max_norm=0.6)),
    "scale_grad_by_freq": Way(with_model(scale_grad_by_freq=True)),
    "weighted and empty bags": Way(partial(loops.bags, is_weighted=True, mode="sum"), step=UNTESTED),
    "bags with padding": Way(partial(loops.bags, padding_idx=0, include_last_offset=True), step=UNTESTED),
    "the maximum of bags": Way(partial(loops.bags, mode="max"), step=UNTESTED),
    "a collection": Way(partial(loops.collection, prefetches=False), step=UNTESTED),
    "prefetching": Way(partial(loops.collection, prefetches=True), step=UNTESTED),
    "Lightning, clipping, accumulation": Way(
        partial(loops.with_lightning, gradient_clip_val=0.1, accumulate_grad_batches=2)
    ),
    "Lightning, 16-mixed, clipping": Way(
        partial(loops.with_lightning, precision="16-mixed", gradient_clip_val=0.1), tolerance=3e-2, is_slow=True
    ),
    "Lightning, a scheduler": Way(partial(loops.with_lightning, is_scheduled=True), step=SCHEDULED, is_slow=True),
    "Lightning, lr_find, early stopping, the best checkpoint": Way(loops.with_lightning_checkpoints, step=UNTESTED),
    "accelerate": Way(partial(loops.with_accelerate, precision="no")),
    "accelerate, fp16": Way(partial(loops.with_accelerate, precision="fp16"), tolerance=3e-2, is_slow=True),
    "accelerate, bf16": Way(partial(loops.with_accelerate, precision="bf16"), tolerance=3e-2, is_slow=True),
    "accelerate, step after each batch": Way(
        partial(loops.with_accelerate, precision="no", is_guarded=False), UNTESTED, UNSTEPPED, is_slow=True
    ),
}
ONE_STEP = "one step instead of one for each process.*with_tables"
PARALLEL_WAYS = {
    "SGD with clipping": Way(partial(loops.in_parallel, clip=clip_norm), optimizer="SGD"),
    "Adagrad": Way(loops.in_parallel, step=ONE_STEP),
    "GradScaler, clipping": Way(lambda kit: loops.in_parallel(kit, clip=clip_norm, scaler=new_scaler()), step=ONE_STEP),
    "passes without a table": Way(loops.in_parallel_without_a_table, step=UNTESTED),
    "no_sync, two modules": Way(
        partial(loops.in_parallel, second="other", accumulates=True, clip=clip_norm), step=UNTESTED
    ),
}


class Training(GridCase):
    def create_tables(self, way):
        """Returns a table with the initial weights for each form that is tested."""
        tables = {}
        for form in "with_tables", "step":
            if getattr(way, form) is not UNTESTED:
                tables[form] = self.create_table(loops.WIDTH, loops.OPTIMIZERS[way.optimizer])
                tables[form][loops.to_ids(np.arange(loops.ROWS))] = loops.INITIAL
        return tables

    def compare(self, name, way, tables):
        reference = Kit("torch", next(iter(tables.values())))
        initial = [one.clone() for one in reference.get_weights(Model(reference))]
        expected = reference.get_weights(way.train(reference))
        for form, table in tables.items():
            kit = Kit(form, table)
            kit.real = self.real
            if pattern := getattr(way, form):
                with self.assertRaisesRegex(RuntimeError, pattern, msg=f"{name}, {form}"):
                    way.train(kit)
                continue
            for old, right, found in zip(initial, expected, kit.get_weights(way.train(kit))):
                change = (right - old).abs().max()
                self.assertGreater(change, 1e-4, name)
                self.assertLess((found - right).abs().max() / change, way.tolerance, f"{name}, {form}")

    def test_the_parameter_is_not_taken_for_the_whole_table(self):
        module = mcomp.torch.Embedding(self.create_table(), external_rows=True)
        optimizer = mcomp.torch.with_tables(torch.optim.SGD(module.parameters()))
        self.assertRaises(AttributeError, getattr, module, "proxy")
        with self.assertRaisesRegex(RuntimeError, "not have been used"):
            torch.autograd.grad(module(torch.arange(2)).sum(), list(module.parameters()))
        averaged = torch.optim.swa_utils.AveragedModel(module)
        module(torch.arange(3)).sum().backward()
        optimizer.step()
        self.assertRaisesRegex(RuntimeError, "size|shape", averaged.update_parameters, module)

    def test_distributed_data_parallel(self):
        tables = {name: self.create_tables(way) for name, way in PARALLEL_WAYS.items()}
        adam = self.create_table(optimizer=mcomp.Adam(0.1), ids=str, scale=0)
        unused = self.create_table(scale=0)

        def train(rank):
            for name, way in PARALLEL_WAYS.items():
                self.compare(name, way, tables[name])
            # The model has no dense weights, and only one process uses its second table.
            model = mcomp.torch.EmbeddingCollection({"word": adam, "rare": unused})
            parallel = torch.nn.parallel.DistributedDataParallel(model, find_unused_parameters=True)
            optimizer = mcomp.torch.with_tables(torch.optim.SGD(model.parameters()))
            batch = {"word": ["both", f"only {rank}"], **({"rare": [7]} if rank else {})}
            sum(rows.sum() for rows in parallel(batch).values()).backward()
            optimizer.step()
            np.testing.assert_allclose(adam[["both", "only 0", "only 1"]], -0.1, 1e-4)
            np.testing.assert_allclose(unused[7], -0.5)

        self.run_in_two_processes(train)


def add_test(name, way):
    def test(self):
        self.compare(name, way, self.create_tables(way))

    setattr(Training, "test_" + re.sub(r"\W+", "_", name), case.only_in_full_runs(test) if way.is_slow else test)


for item in WAYS.items():
    add_test(*item)
