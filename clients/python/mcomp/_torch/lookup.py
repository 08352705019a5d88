# SPDX-License-Identifier: Apache-2.0
"""Reads the distinct rows of a batch from several tables in one round, if desired ahead of their use."""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

import numpy as np
import torch
from torch import Tensor

from .._tables.ids import Array, Ids
from .._tables.together import run_together
from .backward import Track, record_parallel
from .history import Changes, get_history
from .module import RowsModule


def _contains(ordered: Array, ids: Array) -> Array:
    """Returns for each id whether the sorted array has it. Unlike isin(), this is fast for text."""
    if not len(ordered):
        return np.zeros(len(ids), bool)
    found: Array = ordered.take(ordered.searchsorted(ids), mode="clip") == ids
    return found


class Lookup:
    """The distinct ids of one table in one batch, and their rows."""

    def __init__(self, module: RowsModule, parts: Sequence[Any]) -> None:
        """`parts` has the ids of each feature."""
        self.module, self.table = module, module.rows.table
        devices = [part.device for part in parts if isinstance(part, Tensor) and part.device.type != "cpu"]
        self.device = devices[0] if devices else module.weight.device  # of the results
        id_type = self.table._parts.description.id_type
        if all(isinstance(part, Tensor) and part.dtype in (torch.int64, torch.int32) for part in parts):
            shapes, flat = [part.shape for part in parts], [part.to(self.device).reshape(-1) for part in parts]
            distinct, inverse = (flat[0] if len(flat) == 1 else torch.cat(flat)).unique(return_inverse=True)
            self.ids = Ids(id_type, distinct).flat
        else:
            checked = [Ids(id_type, part) for part in parts]
            shapes = [torch.Size(ids.shape) for ids in checked]
            self.ids, slots = np.unique(np.concatenate([ids.flat for ids in checked]), return_inverse=True)
            inverse = torch.from_numpy(slots)
        ends = itertools.accumulate(shape.numel() for shape in shapes)
        pieces = [inverse[end - shape.numel() : end] for end, shape in zip(ends, shapes)]
        # for each feature, the positions of its ids in `ids`
        self.indices = [piece.view(shape).to(self.device) for piece, shape in zip(pieces, shapes)]
        self.values: Array | None = None  # None until something was read
        self.found: Array = np.zeros(len(self.ids), bool)  # the rows that are stored
        self.unread: Array | None = None  # a mask of the ids that must still be read, or None for all

    def find(self, one_id: Any) -> int | None:
        """Returns the position of an id in `ids`, or None if the batch lacks it."""
        if one_id is None:
            return None
        wanted = Ids(self.table._parts.description.id_type, [one_id]).flat
        return int(self.ids.searchsorted(wanted)[0]) if _contains(self.ids, wanted)[0] else None

    def store(self, mask: Array | None, values: Array, found: Array) -> None:
        """Records the rows that were read for the ids in the mask, or for all."""
        if mask is None:
            self.values, self.found = values, found
            return
        if self.values is None:
            self.values = np.empty((len(self.ids), self.table.width), "f4")
        self.values[mask], self.found[mask] = values, found

    def limit_norms(self, max_norm: float, norm_type: float) -> None:
        """Scales down the rows whose norm exceeds the limit, also in the table."""
        assert self.values is not None
        norms = np.linalg.norm(self.values, norm_type, axis=1)
        if (mask := norms > max_norm).any():
            self.values[mask] *= (max_norm / (norms[mask] + 1e-7))[:, None]
            self.table.put(self.ids[mask], self.values[mask])

    def to_tensor(self, padding: int | None, is_training: bool) -> Tensor:
        """Returns the distinct rows, as part of the graph if they are trained."""
        module, values = self.module, torch.from_numpy(self.values).to(self.device)
        record_parallel(module)
        module.rows.check_values()
        if not (torch.is_grad_enabled() and module.weight.requires_grad and self.table.optimizer):
            return values
        module.rows.begin_lookup(module.weight, is_training)
        get_history(self.table).upcoming = self.ids
        return Track.apply(module.anchor, module, self.ids, values, padding)


def _read(requests: list[tuple[Lookup, Array | None]]) -> None:
    """Reads the rows of each lookup's ids in a mask, or of all."""
    results = run_together(
        [
            (one.table._parts.grid, one.table._gather(one.ids if mask is None else one.ids[mask]))
            for one, mask in requests
        ]
    )
    for (lookup, mask), (values, found) in zip(requests, results):
        lookup.store(mask, values, found)


def read_rows(lookups: list[Lookup]) -> None:
    """Reads the rows that the lookups still lack."""
    _read([(lookup, lookup.unread) for lookup in lookups])


class Prefetch:
    """Reads rows in a thread, and later finds those that this process has changed meanwhile."""

    def __init__(self, lookups: list[Lookup]) -> None:
        self._lookups = lookups
        self._changes = [Changes(lookup.table) for lookup in lookups]
        # The rows of the current batch are about to change, so reading them now would be wasted.
        self._skipped = [_contains(get_history(lookup.table).upcoming, lookup.ids) for lookup in lookups]
        pool = ThreadPoolExecutor(1, "mcomp-prefetch")
        self._future: Future[None] = pool.submit(_read, [(one, ~mask) for one, mask in zip(lookups, self._skipped)])
        pool.shutdown(wait=False)

    def finish(self) -> list[Lookup]:
        """Waits for the thread, and returns the lookups, which are ready for read_rows()."""
        if self._future.exception() is not None:  # read_rows() raises the error again if it persists
            return self._lookups
        for lookup, changes, unread in zip(self._lookups, self._changes, self._skipped):
            if (changed := changes.list_ids()) is not None:
                for ids in changed:
                    unread |= _contains(ids, lookup.ids)
                lookup.unread = unread
        return self._lookups
