# SPDX-License-Identifier: Apache-2.0
"""What a state_dict() holds of a table. Everything is a tensor, so that any format and ``weights_only`` accept it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

import numpy as np
import torch
from torch import Tensor

from .._tables.ids import DTYPES, TEXT, Ids, unpack_ids
from .._tables.replacing import replace_rows
from .history import create_mark, return_to_mark

if TYPE_CHECKING:
    from .._tables.table import Table

ROW_KEYS = ("ids", "rows", "format")
MARK_KEY = "mark"
LOAD_ROWS = 1 << 16  # converted at a time


def _describe(table: Table) -> Tensor:
    """Returns what the meaning of saved rows depends on, including the initial weights of those that are missing."""
    found = table._parts.description
    numbers = found.id_type, found.width, found.optimizer, found.seed >> 32, found.seed & 0xFFFFFFFF, found.scale
    return torch.from_numpy(np.array(numbers, "f8").view("i8"))


def save_rows(table: Table) -> dict[str, Tensor]:
    """Returns the ids in ascending order, and their rows with the optimizer's state."""
    description = table._parts.description
    batches = [(np.empty(0, DTYPES[description.id_type]), np.empty((0, description.row_floats), "f4"))]
    batches += table.export(state=True)
    ids = np.concatenate([ids for ids, _ in batches])
    order = ids.argsort()
    slots, rows, end = order.argsort(), np.empty((len(ids), description.row_floats), "f4"), len(ids)
    while batches:  # frees each batch as it is copied
        batch = batches.pop()[1]
        rows[slots[end - len(batch) : end]], end = batch, end - len(batch)
    if description.id_type == TEXT:
        packed = np.frombuffer("".join(f"{text}\0" for text in ids[order]).encode(), "u1").copy()
    else:
        packed = ids[order].view("i8")
    return dict(zip(ROW_KEYS, (torch.from_numpy(packed), torch.from_numpy(rows), _describe(table))))


def load_rows(table: Table, saved: Mapping[str, Tensor]) -> None:
    """Replaces the table with the result of save_rows(), atomically."""
    packed, rows, description = (saved[key] for key in ROW_KEYS)
    if not torch.equal(description.cpu(), _describe(table)):
        raise RuntimeError(
            f"the checkpoint's rows do not fit the table {table.name!r}: its ids, width, kind of optimizer, seed and "
            "scale must be those of the saved table. The default seed depends on the name"
        )
    id_type = table._parts.description.id_type
    ids = Ids(id_type, unpack_ids(id_type, packed.numpy(force=True).tobytes())).flat
    if len(ids) != len(rows):
        raise RuntimeError(f"the checkpoint has {len(ids)} ids for the table {table.name!r}, but {len(rows)} rows")
    batches = ((ids[at : at + LOAD_ROWS], rows[at : at + LOAD_ROWS]) for at in range(0, len(ids), LOAD_ROWS))
    table._parts.activity.changes += 1
    replace_rows(table, batches, state=True)


def save_mark(table: Table) -> dict[str, Tensor]:
    """Returns what check_mark() needs."""
    return {MARK_KEY: torch.tensor(create_mark(table), dtype=torch.int64, device="cpu")}


def check_mark(table: Table, mark: Tensor) -> None:
    """Raises RuntimeError if the table's rows are newer than the checkpoint."""
    if not return_to_mark(table, *mark.tolist()):
        raise RuntimeError(
            f"the table {table.name!r} has been stepped since this state was saved, so the loaded weights would not "
            f"match its rows. First restore it with grid.restore_snapshot(label, tables=[{table.name!r}]), or create "
            "the module with checkpoint_rows=True, so that checkpoints hold the rows"
        )
