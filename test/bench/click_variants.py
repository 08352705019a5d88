# SPDX-License-Identifier: Apache-2.0
"""usage: click_variants.py NAME STEPS [SERVER_PID...]

Trains the model of test/bench/click_model with one kind of embeddings, and prints its CPU times as JSON. The model has 26
features of width 64 with Adagrad and 594,000 rows in all. Ids follow Zipf's law, and four features are bags.
"""

from __future__ import annotations

import collections
import importlib
import json
import statistics
import sys
import time
from collections.abc import Callable
from typing import Any, NamedTuple

import numpy as np
import torch
from torch import Tensor, nn
from torch.nn import functional

SIZES = [200_000, 150_000, 100_000, 50_000, 40_000, 20_000, 10_000, 10_000, 4000, 2000, 2000, 1000, 1000, 500, 500, 200]
SIZES += [1000, 1000, 500, 200, 100, 50, 20, 10, 4, 3]
BAG_LENGTHS = {1: 20, 3: 10, 6: 8, 9: 6}  # the mean, by feature
WIDTH, BATCH, BATCHES, WARM_UP_STEPS, ZIPF, LR = 64, 8192, 4, 4, 1.05, 0.01
seconds: collections.Counter[str] = collections.Counter()  # of the current step, by phase


class Feature(NamedTuple):
    ids: Tensor  # for tables, spread over 64 bits
    rows: Tensor  # for the others, which therefore need no hash map
    offsets: Tensor


def to_ids(ranks: Any, feature: int) -> Any:
    mixed = (ranks.astype("u8") + np.uint64(feature << 40)) * np.uint64(0x9E3779B97F4A7C15)
    return ((mixed ^ mixed >> np.uint64(31)) * np.uint64(0xBF58476D1CE4E5B9)).view("i8")


def draw_feature(number: int) -> Feature:
    shares = torch.arange(1, SIZES[number] + 1, dtype=torch.float64).pow(-ZIPF).cumsum(0)
    lengths = torch.randint(1, 2 * BAG_LENGTHS.get(number, 1), (BATCH,))
    ranks = torch.searchsorted(shares, torch.rand(int(lengths.sum()), dtype=torch.float64) * shares[-1])
    ids = torch.from_numpy(to_ids(ranks.numpy(), number))
    return Feature(ids, ranks * 1_000_003 % len(shares), lengths.cumsum(0) - lengths)


def timed(phase: str, function: Callable[..., Any]) -> Callable[..., Any]:
    def call(*arguments: Any, **named: Any) -> Any:
        seconds[phase] -= time.process_time()
        found = function(*arguments, **named)
        seconds[phase] += time.process_time()
        return found

    return call


def time_function(phase: str, owner: Any, name: str) -> None:
    setattr(owner, name, timed(phase, getattr(owner, name)))


def create_tables() -> list[Any]:
    """Returns a table for each feature, with all its rows stored."""
    import mcomp

    grid = mcomp.Grid(timeout=60)
    tables = [grid.table(f"f{number}", WIDTH, optimizer=mcomp.Adagrad(LR)) for number in range(len(SIZES))]
    for number, table in enumerate(tables):
        ids = to_ids(np.arange(SIZES[number]), number)
        table[ids] = table[ids]
    return tables


class Variant(nn.Module):
    """The dense layers. Subclasses add the embeddings."""

    def __init__(self) -> None:
        super().__init__()
        self.pairs = torch.ones(len(SIZES) + 1, len(SIZES) + 1).triu(1).flatten().nonzero()[:, 0]
        self.bottom = nn.Sequential(nn.Linear(13, 16), nn.ReLU(), nn.Linear(16, WIDTH))
        self.top = nn.Sequential(nn.Linear(WIDTH + len(self.pairs), 16), nn.ReLU(), nn.Linear(16, 1))

    def create_optimizer(self) -> torch.optim.Optimizer:
        return torch.optim.Adagrad(self.parameters(), LR)

    def embed(self, features: list[Feature]) -> Tensor:
        """Returns a row for each sample and feature."""
        raise NotImplementedError

    def step(self) -> None:
        """Runs after the optimizer's step."""

    def forward(self, numbers: Tensor, features: list[Feature], labels: Tensor) -> Tensor:
        bottom = self.bottom(numbers)
        rows = torch.cat([bottom[:, None], self.embed(features)], 1)
        products = (rows @ rows.mT).flatten(1).index_select(1, self.pairs)
        return functional.binary_cross_entropy_with_logits(self.top(torch.cat([bottom, products], 1))[:, 0], labels)


class Tables(Variant):
    def __init__(self) -> None:
        super().__init__()
        self.module = importlib.import_module("mcomp.torch")
        tables = {str(number): table for number, table in enumerate(create_tables())}
        self.embeddings = self.module.EmbeddingCollection(tables, mode="sum")
        time_function("read", self.module, "read_rows")
        time_function("merge", sys.modules["mcomp._torch.backward"], "_finish_pass")
        time_function("step", sys.modules["mcomp._torch.stepping"], "_take_gradients")

    def create_optimizer(self) -> torch.optim.Optimizer:
        return self.module.with_tables(super().create_optimizer())

    def embed(self, features: list[Feature]) -> Tensor:
        batch = {
            str(number): self.module.Bags(one.ids, one.offsets) if number in BAG_LENGTHS else one.ids
            for number, one in enumerate(features)
        }
        return torch.stack(list(self.embeddings(batch).values()), 1)


class OldTables(Variant):
    """The loop in the manual of version 0.9, which has no bags."""

    def __init__(self) -> None:
        super().__init__()
        module = importlib.import_module("mcomp.torch")
        self.embeddings = nn.ModuleList(map(module.Embedding, create_tables()))
        time_function("merge", module, "_merge")
        for one in self.embeddings:
            time_function("read", one.table, "get")
            time_function("step", one.table, "step")

    def embed(self, features: list[Feature]) -> Tensor:
        found = [embedding(one.ids) for embedding, one in zip(self.embeddings, features)]
        for number in BAG_LENGTHS:
            rows = found[number]
            found[number] = functional.embedding_bag(
                torch.arange(len(rows)), rows, features[number].offsets, mode="sum"
            )
        return torch.stack(found, 1)

    def step(self) -> None:
        for embedding in self.embeddings:
            embedding.step()


class SparseBags(Variant):
    def __init__(self) -> None:
        super().__init__()
        weights = [torch.empty(size, WIDTH).uniform_(-0.1, 0.1) for size in SIZES]
        self.bags = [nn.EmbeddingBag.from_pretrained(one, freeze=False, mode="sum", sparse=True) for one in weights]
        self.sparse = torch.optim.Adagrad([bag.weight for bag in self.bags], LR)

    def embed(self, features: list[Feature]) -> Tensor:
        return torch.stack([timed("read", bag)(one.rows, one.offsets) for bag, one in zip(self.bags, features)], 1)

    def step(self) -> None:
        timed("step", self.sparse.step)()
        timed("step", self.sparse.zero_grad)()


class Fbgemm(Variant):
    """One operator for all tables, whose backward pass applies Adagrad."""

    def __init__(self) -> None:
        super().__init__()
        from fbgemm_gpu import split_table_batched_embeddings_ops_training as ops

        specs = [(size, WIDTH, ops.EmbeddingLocation.HOST, ops.ComputeDevice.CPU) for size in SIZES]
        options = {"optimizer": ops.OptimType.EXACT_ADAGRAD, "learning_rate": LR}
        self.look_up = timed("read", ops.SplitTableBatchedEmbeddingBagsCodegen(specs, **options))

    def embed(self, features: list[Feature]) -> Tensor:
        starts = np.cumsum([0, *(len(one.rows) for one in features)]).tolist()
        offsets = torch.cat([*(one.offsets + start for one, start in zip(features, starts)), torch.tensor(starts[-1:])])
        self.pooled = self.look_up(torch.cat([one.rows for one in features]), offsets)
        self.leaf = self.pooled.detach().requires_grad_()
        return self.leaf.view(BATCH, len(SIZES), WIDTH)

    def step(self) -> None:
        timed("step", self.pooled.backward)(self.leaf.grad)


def main(name: str, steps: int, pids: list[int]) -> None:
    def read_server_seconds() -> float:
        return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)  # the ids of their CPU clocks

    torch.set_num_threads(1)  # idle threads of OpenMP would spin
    torch.manual_seed(1)
    batches = [
        (torch.randn(BATCH, 13), list(map(draw_feature, range(len(SIZES)))), torch.rand(BATCH).round())
        for _ in range(BATCHES)
    ]
    model = {"mcomp": Tables, "0.9": OldTables, "EmbeddingBag": SparseBags, "FBGEMM": Fbgemm}[name]()
    optimizer, results = model.create_optimizer(), []
    for number in range(WARM_UP_STEPS + steps):
        seconds.clear()
        client, servers = time.process_time(), read_server_seconds()
        model(*batches[number % BATCHES]).backward()
        optimizer.step()
        model.step()
        optimizer.zero_grad()
        seconds["servers"] = read_server_seconds() - servers
        results.append({**seconds, "sum": seconds.total(), "whole": time.process_time() - client + seconds["servers"]})
    print(json.dumps({key: 1e3 * statistics.median(one[key] for one in results[WARM_UP_STEPS:]) for key in results[0]}))


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]), list(map(int, sys.argv[3:])))
