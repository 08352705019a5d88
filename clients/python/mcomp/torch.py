# SPDX-License-Identifier: Apache-2.0
"""PyTorch modules whose weights are the rows of a :class:`mcomp.Table`::

    model.users = mcomp.torch.Embedding(grid.table("users", width=64, optimizer=mcomp.Adagrad(lr=0.1)))
    optimizer = mcomp.torch.with_tables(torch.optim.Adam(model.parameters()))

    model(batch).backward()
    optimizer.step()  # the dense weights and the table

After ``backward()``, a module's parameter holds the batch's distinct rows and their gradient. So clipping, hooks and
``GradScaler`` treat them like any other weights.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

import torch
from torch import Tensor
from torch.nn import functional

from ._base.handle import refuse_pickle
from ._torch import checkpoint
from ._torch.lookup import Lookup, Prefetch, read_rows
from ._torch.module import RowsModule
from ._torch.stepping import step_manually, with_tables

if TYPE_CHECKING:
    from ._tables.table import Table

__all__ = ["Bags", "Embedding", "EmbeddingBag", "EmbeddingCollection", "Prefetched", "with_tables"]

_MODES = ("sum", "mean", "max")


class Bags(NamedTuple):
    """A feature whose rows are pooled. The fields are the arguments of ``torch.nn.EmbeddingBag.forward()``."""

    input: Any
    offsets: Any = None
    per_sample_weights: Tensor | None = None


def _copy_bags(bags: Bags) -> Bags:
    """Copies the offsets and the weights, whose buffers the caller may reuse. Learned weights stay in their graph."""
    ids, offsets, weights = bags
    if offsets is not None:
        offsets = torch.as_tensor(offsets, dtype=torch.int64).clone()
    if weights is not None and not weights.requires_grad:
        weights = weights.clone()
    return Bags(ids, offsets, weights)


class Prefetched:
    """A batch whose rows are being read. Returned by :meth:`EmbeddingCollection.prefetch`."""

    def __init__(self, owner: EmbeddingCollection, batch: Mapping[str, Any], reads: Prefetch) -> None:
        self._owner, self._batch = owner, batch
        self._reads: Prefetch | None = reads  # None once they have been used


class _TableModule(torch.nn.Module):  # type: ignore[misc]
    """Looks up features in tables, and saves and loads the tables."""

    def __init__(
        self,
        tables: Mapping[str, Table],
        *,
        padding_idx: int | str | None = None,
        max_norm: float | None = None,
        norm_type: float = 2.0,
        scale_grad_by_freq: bool = False,
        mode: str = "mean",
        sparse: bool = False,
        include_last_offset: bool = False,
        device: Any = None,
        dtype: torch.dtype | None = None,
        checkpoint_rows: bool = False,
        external_rows: bool = False,
    ) -> None:
        super().__init__()
        if mode not in _MODES:
            raise ValueError(f"the mode is {mode!r}: use 'sum', 'mean' or 'max'")
        self.padding_idx, self.max_norm, self.norm_type = padding_idx, max_norm, norm_type
        self.scale_grad_by_freq, self.mode, self.include_last_offset = scale_grad_by_freq, mode, include_last_offset
        self.sparse, self.checkpoint_rows, self.external_rows = sparse, checkpoint_rows, external_rows
        self._dtype = dtype or torch.get_default_dtype()
        self.tables = torch.nn.ModuleList()
        self._numbers: dict[str, int] = {}  # of each feature's table in `tables`
        numbers: dict[Any, int] = {}
        for feature, table in tables.items():
            number = self._numbers[feature] = numbers.setdefault((table._parts.activity, table.optimizer), len(numbers))
            if number == len(self.tables):
                self.tables.append(RowsModule(table, device))

    # ---- lookups ----

    def _group_features(self, batch: Mapping[str, Any]) -> dict[int, list[str]]:
        """Returns the batch's features by the number of their table."""
        groups: dict[int, list[str]] = {}
        for feature in batch:
            if feature not in self._numbers:
                raise KeyError(f"the collection has no feature {feature!r}, only {', '.join(map(repr, self._numbers))}")
            groups.setdefault(self._numbers[feature], []).append(feature)
        return groups

    def _create_lookups(self, batch: Mapping[str, Any]) -> list[Lookup]:
        ids = {feature: value.input if isinstance(value, Bags) else value for feature, value in batch.items()}
        groups = self._group_features(batch)
        return [Lookup(self.tables[number], [ids[one] for one in features]) for number, features in groups.items()]

    @torch.compiler.disable  # type: ignore[untyped-decorator]
    def _look_up(self, batch: Mapping[str, Any], reads: Prefetch | None = None) -> dict[str, Tensor]:
        lookups = reads.finish() if reads else self._create_lookups(batch)
        read_rows(lookups)
        results = {}
        for lookup, features in zip(lookups, self._group_features(batch).values()):
            padding = lookup.find(self.padding_idx)
            if padding is not None and not lookup.found[padding]:
                assert lookup.values is not None
                lookup.values[padding] = 0
            if self.max_norm is not None:
                lookup.limit_norms(self.max_norm, self.norm_type)
            rows = lookup.to_tensor(padding, self.training)
            for feature, indices in zip(features, lookup.indices):
                results[feature] = self._select(rows, indices, batch[feature], padding).to(self._dtype)
        return {feature: results[feature] for feature in batch}

    def _select(self, rows: Tensor, indices: Tensor, given: Any, padding: int | None) -> Tensor:
        """Returns the result for one feature, whose ids are at these indices in the distinct rows."""
        if not isinstance(given, Bags):
            return functional.embedding(indices, rows, padding, scale_grad_by_freq=self.scale_grad_by_freq)
        _, offsets, weights = given
        return functional.embedding_bag(
            indices,
            rows,
            None if offsets is None else torch.as_tensor(offsets, dtype=torch.int64, device=rows.device),
            scale_grad_by_freq=self.scale_grad_by_freq,
            mode=self.mode,
            per_sample_weights=None if weights is None else weights.to(rows),
            include_last_offset=self.include_last_offset,
            padding_idx=padding,
        )

    def _apply(self, fn: Callable[[Tensor], Tensor], recurse: bool = True) -> Any:
        """``to(dtype)`` changes the type of the results."""
        self._dtype = fn(torch.empty(0, dtype=self._dtype)).dtype
        return super()._apply(fn, recurse)

    # ---- checkpoints and copies ----

    def _list_tables(self, prefix: str) -> list[tuple[str, Table]]:
        """Returns each table with the prefix of its keys in a state, which has the name of its first feature."""
        firsts = {number: feature for feature, number in reversed(self._numbers.items())}
        return [(f"{prefix}{firsts[number]}.", module.rows.table) for number, module in enumerate(self.tables)]

    def _explain_missing_rows(self, what: str, remedy: str = "") -> str:
        names = ", ".join(repr(module.rows.table.name) for module in self.tables)
        return (
            f"{what} would lack the rows of the table {names}: {remedy}save them with grid.take_snapshot(label=...), "
            "and create the module with external_rows=True"
        )

    def _save_to_state_dict(self, destination: dict[str, Any], prefix: str, keep_vars: bool) -> None:
        if not (self.checkpoint_rows or self.external_rows):
            raise TypeError(self._explain_missing_rows("the state", "create the module with checkpoint_rows=True, or "))
        super()._save_to_state_dict(destination, prefix, keep_vars)
        for start, table in self._list_tables(prefix):
            saved = checkpoint.save_rows(table) if self.checkpoint_rows else checkpoint.save_mark(table)
            destination.update({start + key: tensor for key, tensor in saved.items()})

    def _load_from_state_dict(
        self, state: dict[str, Any], prefix: str, metadata: Any, strict: bool, missing: list[str], *lists: list[str]
    ) -> None:
        state.pop(f"{prefix}proxy", None)  # checkpoints of version 0.9 have this parameter, which meant nothing
        for start, table in self._list_tables(prefix):
            saved = {key: state.pop(start + key) for key in checkpoint.ROW_KEYS if start + key in state}
            mark = state.pop(start + checkpoint.MARK_KEY, None)
            if saved and not self.checkpoint_rows:
                raise RuntimeError(
                    f"the state has rows for the table {table.name!r}. To replace the table with them, create the "
                    f"module with checkpoint_rows=True. To keep it, remove the keys that begin with {start!r}"
                )
            if len(saved) == len(checkpoint.ROW_KEYS):
                checkpoint.load_rows(table, saved)
            elif saved or (self.checkpoint_rows and not self.external_rows):
                missing += [start + key for key in checkpoint.ROW_KEYS if key not in saved]
            elif mark is not None:
                checkpoint.check_mark(table, mark)
        super()._load_from_state_dict(state, prefix, metadata, strict, missing, *lists)

    def __reduce_ex__(self, protocol: Any) -> Any:
        if not self.external_rows:
            remedy = "keep a copy of its state_dict() instead, or " if self.checkpoint_rows else ""
            refuse_pickle(self._explain_missing_rows("a pickled or copied model", remedy), protocol)
        return super().__reduce_ex__(protocol)


class _SingleTableModule(_TableModule):
    """A module with one feature."""

    @property
    def table(self) -> Table:
        """The table."""
        return self.tables[0].rows.table  # type: ignore[no-any-return]

    @property
    def embedding_dim(self) -> int:
        """The table's width."""
        return self.table.width


class Embedding(_SingleTableModule):
    """Like ``torch.nn.Embedding``, but the weights and their optimizer are those of a table. Train it with
    :func:`with_tables`.

    ``padding_idx``: an id that gets no gradient. Its row is zero unless the table stores one.
    ``max_norm``: rows with a larger norm are scaled down in the table when they are looked up.
    ``sparse``: has no effect, since only the rows of the batch have a gradient.
    ``checkpoint_rows``: ``state_dict()`` holds the rows and their optimizer's state, and ``load_state_dict()`` replaces
    the table with them.
    ``external_rows``: the rows are saved in another way, such as a snapshot. This allows a ``state_dict()`` without them,
    and copies and pickles, which use the same table.
    """

    def __init__(
        self,
        table: Table,
        padding_idx: int | str | None = None,
        max_norm: float | None = None,
        norm_type: float = 2.0,
        scale_grad_by_freq: bool = False,
        sparse: bool = False,
        *,
        device: Any = None,
        dtype: torch.dtype | None = None,
        checkpoint_rows: bool = False,
        external_rows: bool = False,
    ) -> None:
        super().__init__(
            {"table": table},
            padding_idx=padding_idx,
            max_norm=max_norm,
            norm_type=norm_type,
            scale_grad_by_freq=scale_grad_by_freq,
            sparse=sparse,
            device=device,
            dtype=dtype,
            checkpoint_rows=checkpoint_rows,
            external_rows=external_rows,
        )

    def forward(self, input: Any) -> Tensor:  # noqa: A002
        """Return the rows of a tensor, array or list of ids."""
        return self._look_up({"table": input})["table"]

    @torch.compiler.disable  # type: ignore[untyped-decorator]
    def step(self, *, lr: float | None = None, number: int | None = None) -> None:
        """Without :func:`with_tables`, call this after each step of the optimizer that has the module's parameter. It
        applies the gradient that the optimizer saw, as :meth:`mcomp.Table.step`. The gradient is discarded even if that
        fails, so that it is never applied twice."""
        step_manually(self.tables[0].rows, lr, number)

    def __setstate__(self, state: dict[str, Any]) -> None:
        if "proxy" in state["_parameters"]:  # a model that version 0.9 has pickled
            Embedding.__init__(self, state["table"], dtype=state["_dtype"], external_rows=True)
            self.train(state["training"]).requires_grad_(state["_parameters"]["proxy"].requires_grad)
        else:
            super().__setstate__(state)


class EmbeddingBag(_SingleTableModule):
    """Like ``torch.nn.EmbeddingBag``. See :class:`Embedding` for the arguments that differ."""

    def __init__(
        self,
        table: Table,
        max_norm: float | None = None,
        norm_type: float = 2.0,
        scale_grad_by_freq: bool = False,
        mode: str = "mean",
        sparse: bool = False,
        *,
        include_last_offset: bool = False,
        padding_idx: int | str | None = None,
        device: Any = None,
        dtype: torch.dtype | None = None,
        checkpoint_rows: bool = False,
        external_rows: bool = False,
    ) -> None:
        super().__init__(
            {"table": table},
            padding_idx=padding_idx,
            max_norm=max_norm,
            norm_type=norm_type,
            scale_grad_by_freq=scale_grad_by_freq,
            mode=mode,
            sparse=sparse,
            include_last_offset=include_last_offset,
            device=device,
            dtype=dtype,
            checkpoint_rows=checkpoint_rows,
            external_rows=external_rows,
        )

    def forward(self, input: Any, offsets: Any = None, per_sample_weights: Tensor | None = None) -> Tensor:  # noqa: A002
        """Return one pooled row for each bag of ids."""
        return self._look_up({"table": Bags(input, offsets, per_sample_weights)})["table"]


class EmbeddingCollection(_TableModule):
    """Looks up many features in one round of requests, and each distinct id of a table once::

        embeddings = EmbeddingCollection({"user": users, "item": items, "history": items}, mode="sum")
        rows = embeddings({"user": user_ids, "item": item_ids, "history": Bags(history_ids, offsets)})

    ``tables`` has the table of each feature. The other arguments are those of :class:`EmbeddingBag`, and apply to all.
    """

    def forward(self, batch: Mapping[str, Any] | Prefetched) -> dict[str, Tensor]:
        """Return the rows of each feature in the batch: one for each id, or for each bag of :class:`Bags`."""
        if not isinstance(batch, Prefetched):
            return self._look_up(batch)  # type: ignore[no-any-return]
        return self._use_prefetched(batch)  # type: ignore[no-any-return]

    @torch.compiler.disable  # type: ignore[untyped-decorator]
    def _use_prefetched(self, batch: Prefetched) -> dict[str, Tensor]:
        reads, batch._reads = batch._reads, None
        return self._look_up(batch._batch, reads if batch._owner is self else None)  # type: ignore[no-any-return]

    @torch.compiler.disable  # type: ignore[untyped-decorator]
    def prefetch(self, batch: Mapping[str, Any]) -> Prefetched:
        """Start to read a batch's rows in the background, and return an object to pass in place of the batch. Call this
        after the current batch's forward pass.

        The result is the same as without it, since rows that this process or its ``DistributedDataParallel`` changes
        meanwhile are read again."""
        saved = {feature: _copy_bags(value) if isinstance(value, Bags) else value for feature, value in batch.items()}
        return Prefetched(self, saved, Prefetch(self._create_lookups(batch)))
