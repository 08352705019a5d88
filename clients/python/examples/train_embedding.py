# SPDX-License-Identifier: Apache-2.0
"""Trains a sparse embedding with PyTorch in four processes, and takes a labeled snapshot after each epoch. It learns
which items belong to the same group. Kill it and start it again: it resumes from that snapshot.

    python3 train_embedding.py EPOCHS
"""

from __future__ import annotations

import math
import multiprocessing
import sys

import mcomp
import torch

ITEMS, GROUPS, DIMENSIONS = 1000, 4, 16
WORKERS, PAIRS, BATCH, LEARNING_RATE = 4, 10_000, 250, 0.2
LABEL = "train-embedding"


def train(table: mcomp.GridArray, seed: int) -> float:
    """Runs one worker's share of an epoch, and returns its mean loss."""
    torch.set_num_threads(1)
    pairs = torch.randint(ITEMS, (PAIRS, 2), generator=torch.Generator().manual_seed(seed))
    labels = (pairs[:, 0] % GROUPS == pairs[:, 1] % GROUPS).float()
    total = 0.0
    for items, is_related in torch.utils.data.DataLoader(torch.utils.data.TensorDataset(pairs, labels), BATCH):
        vectors = torch.from_numpy(table[items]).requires_grad_()  # reads only the rows of this batch
        scores = (vectors[:, 0] * vectors[:, 1]).sum(dim=1)
        loss = torch.nn.functional.binary_cross_entropy_with_logits(scores, is_related, reduction="sum")
        (gradient,) = torch.autograd.grad(loss, vectors)
        table.add_at(items, -LEARNING_RATE * gradient)  # loses no other worker's update
        total += loss.item()
    return total / PAIRS


def resume(grid: mcomp.Grid, arrays: dict[str, mcomp.GridArray]) -> bool:
    """Copies the arrays back from the last checkpoint, and leaves the rest of the grid alone. Returns false if there
    is none."""
    try:
        checkpoint = grid.resolve_label(LABEL)
    except mcomp.NotFound:
        return False
    for name, array in arrays.items():
        array[:] = grid.snapshot_array(checkpoint, name)
    return True


def main(epochs: int) -> None:
    with mcomp.Grid() as grid, multiprocessing.get_context("spawn").Pool(WORKERS) as pool:
        table = grid.create_region("items", shape=(ITEMS, DIMENSIONS), dtype="f4", exist_ok=True).array()
        finished = grid.create_region("items.epochs", shape=1, dtype="i8", exist_ok=True).array()
        if resume(grid, {"items": table, "items.epochs": finished}):
            print(f"resumed after epoch {finished[0]}")
        else:
            table[:], finished[0] = 0.1 * torch.randn(ITEMS, DIMENSIONS), 0
        for epoch in range(finished[0] + 1, epochs + 1):
            losses = pool.starmap(train, [(table, epoch * WORKERS + worker) for worker in range(WORKERS)])
            if not math.isfinite(sum(losses)):
                sys.exit(f"epoch {epoch} has diverged")  # before it replaces the checkpoint
            finished[0] = epoch
            grid.take_snapshot(label=LABEL)
            print(f"epoch {epoch}: loss {sum(losses) / WORKERS:.3f}", flush=True)


if __name__ == "__main__":
    main(int(sys.argv[1]))
