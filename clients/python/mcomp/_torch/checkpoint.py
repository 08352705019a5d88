# SPDX-License-Identifier: Apache-2.0
"""What a state_dict() holds of a table. Everything is a tensor, so that any format and ``weights_only`` accept it."""

from __future__ import annotations

from typing import TYPE_CHECKING

import torch
from torch import Tensor

from .history import create_mark, return_to_mark

if TYPE_CHECKING:
    from .._tables.table import Table

MARK_KEY = "mark"


def save_mark(table: Table) -> dict[str, Tensor]:
    """Returns what check_mark() needs."""
    return {MARK_KEY: torch.tensor(create_mark(table), dtype=torch.int64, device="cpu")}


def check_mark(table: Table, mark: Tensor) -> None:
    """Raises RuntimeError if the table's rows are newer than the checkpoint."""
    if not return_to_mark(table, *mark.tolist()):
        raise RuntimeError(
            f"the table {table.name!r} has been stepped since this state was saved, so the loaded weights would not "
            f"match its rows. First restore it with grid.restore_snapshot(label, tables=[{table.name!r}])"
        )
