# SPDX-License-Identifier: Apache-2.0
"""The blocking and the asyncio interface of tables."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterable, AsyncIterator, Iterable, Iterator
from typing import Any, TypeVar

import numpy as np

from .._arrays.augmented import is_augmented_assignment, refuse_compiled_assignment
from .._base.handle import Handle
from .._base.units import Duration
from .._data.driver import Steps
from ..errors import Error
from . import idle, reading, searching
from .changing import ADD, ASSIGN, LOAD, REMOVE, Change, step_change
from .description import ID_TYPES, WEIGHT_TYPES, Optimizer
from .ids import Array, Ids
from .parts import TableParts

T = TypeVar("T")
Batch = tuple[Any, Any]  # ids and rows
BATCH_ROWS = 16384


def _check_index(ids: Any) -> Any:
    if isinstance(ids, (tuple, slice)):
        raise TypeError("a table is indexed by an id, or by a list or array of ids")
    return ids


def _protect_row(rows: Array) -> Array:
    """Makes the row of a single id read-only. In NumPy it would be a view, so ``table[7][0] = 1`` must not pass."""
    rows.flags.writeable = rows.ndim > 1
    return rows


async def _iterate_async(items: Iterable[T]) -> AsyncIterator[T]:
    for item in items:
        yield item


@contextlib.contextmanager
def _loading_batch(number: int) -> Iterator[None]:
    """Corrects an error of load(), which would otherwise speak of one batch as if it were all."""
    try:
        yield
    except (Error, TypeError, ValueError) as error:
        if isinstance(error, Error):
            error.done_ids = error.not_done_ids = error.unknown_ids = None
        if number > 1:
            error.args = (f"{number - 1} batches were stored, so repeat the whole load. In batch {number}: {error}",)
        raise


class _TableBase(Handle):
    _is_open = False
    _PICKLE_ERROR = (
        "a pickle or copy of an mcomp table would have no rows: keep them with table.export() or a snapshot, "
        "or pass table.shared() to the workers of joblib, Ray or dask. In Lightning, leave the table out with "
        "save_hyperparameters(ignore=...)"
    )

    def __init__(self, parts: TableParts, optimizer: Optimizer | None) -> None:
        super().__init__()
        self._parts = parts
        description = parts.description
        #: The table's name.
        self.name = parts.name
        #: The number of weights in a row.
        self.width = description.width
        #: "int64", "uint64" or "str".
        self.id_type = ID_TYPES[description.id_type - 1]
        #: How the weights are stored: "float32", "float16" or "bfloat16".
        self.dtype = WEIGHT_TYPES[description.weight_type - 1]
        #: Whether the table records when each row was last changed.
        self.track_idle = description.track_idle
        #: The optimizer, or None. Its ``lr`` is this handle's default. One with another ``lr`` may be assigned.
        self.optimizer = optimizer or description.get_optimizer()
        self._is_open = True

    def __setattr__(self, name: str, value: Any) -> None:
        """Refuses assignments that would have no effect on the table."""
        if name == "optimizer":
            self._parts.description.check_optimizer(value)
        elif self._is_open and not name.startswith("_") and not hasattr(type(self), name):
            raise AttributeError(
                f"cannot set {name!r}: a table's options are fixed at creation. To change the learning rate, pass lr to "
                "step(), or assign an optimizer with another lr to table.optimizer"
            )
        super().__setattr__(name, value)

    def __repr__(self) -> str:
        return f"<mcomp table {self.name!r}: width {self.width}, {self.id_type} ids, optimizer {self.optimizer}>"

    def __bool__(self) -> bool:
        return True

    def _gather(self, ids: Any) -> Steps[tuple[Array, Array]]:
        return reading.gather(self._parts, Ids(self._parts.description.id_type, ids))

    def _step(self, ids: Any, gradients: Any, lr: float | None, number: int | None) -> Steps[int]:
        default = self.optimizer.lr if self.optimizer else 0.0
        return step_change(self._parts, ids, gradients, default if lr is None else lr, number).run()


class Table(_TableBase):
    """Rows of weights by id. Returned by :meth:`Grid.table`.

    ``ids`` is one id, or a list or array of any shape. Rows are float32 arrays of that shape plus (width,). Each row
    is read or changed atomically, but a call is not atomic as a whole. If a change fails midway, the error's
    ``done_ids``, ``not_done_ids`` and ``unknown_ids`` tell what became of each id. A timeout starts again whenever a
    request succeeds.
    """

    __iter__ = __reversed__ = None  # otherwise Python would try each integer, forever

    def _run(self, steps: Steps[T], timeout: Duration | None) -> T:
        return self._parts.grid._steps(steps, timeout)  # type: ignore[no-any-return]

    def get(self, ids: Any, *, timeout: Duration | None = None) -> Array:
        """Return the rows, like ``table[ids]``. A missing row has its initial weights, and is not stored."""
        return self._run(self._gather(ids), timeout)[0]

    def lookup(self, ids: Any, *, timeout: Duration | None = None) -> tuple[Array, Array]:
        """Like :meth:`get`, but also return an array that is true for the rows that are stored."""
        return self._run(self._gather(ids), timeout)

    def step(
        self,
        ids: Any,
        gradients: Any,
        *,
        lr: float | None = None,
        number: int | None = None,
        timeout: Duration | None = None,
    ) -> None:
        """Apply the optimizer once to each row, creating it if needed. The gradients of a repeated id are summed first.

        ``lr``: the learning rate for this call.
        ``number``: for Adam, the global step number from 1, in place of each row's own count.
        """
        self._run(self._step(ids, gradients, lr, number), timeout)

    def add_at(self, ids: Any, values: Any, *, timeout: Duration | None = None) -> None:
        """Add to the weights, once for each occurrence of an id. ``values`` may also be one row or one number."""
        self._run(Change(self._parts, ADD, ids, values).run(), timeout)

    def put(self, ids: Any, rows: Any, *, timeout: Duration | None = None) -> None:
        """Set the weights, like ``table[ids] = rows``. The optimizer's state stays. The last of a repeated id counts."""
        self._run(Change(self._parts, ASSIGN, ids, rows).run(), timeout)

    def remove(self, ids: Any, *, timeout: Duration | None = None) -> int:
        """Delete rows with their state, like ``del table[ids]``. Return how many were stored."""
        return self._run(Change(self._parts, REMOVE, ids).run(), timeout)

    def remove_idle(self, idle_time: Duration | str, *, max_share: float = 0.5, timeout: Duration | None = None) -> int:
        """Delete the rows that were not changed for ``idle_time``, and return how many. The table needs
        ``track_idle=True``. Training may go on: a row that is changed during the call stays.

        ``idle_time``: seconds, a timedelta, or a text such as "90min", "12h" or "7d".
        ``max_share``: if a greater share of the rows is idle, raise :class:`FailedPrecondition` and remove nothing.
        """
        return self._run(idle.remove_idle(self._parts, idle_time, max_share), timeout)

    def top_k(
        self,
        queries: Any,
        k: int,
        *,
        metric: str = "dot",
        exclude: Any = None,
        among: Any = None,
        timeout: Duration | None = None,
    ) -> tuple[Array, Array]:
        """Return the ids and scores of the ``k`` best stored rows for each query, the best first. The search is exact,
        and equal scores are in the order of their ids.

        ``k``: up to 16384, or 1000 with text ids. The results are shorter if fewer rows qualify.
        ``metric``: "dot", "cosine" or "euclidean". Euclidean scores are distances, so the least is the best.
        ``exclude``: a list, array or set of ids to skip, for all queries.
        ``among``: likewise, the only ids to consider.
        """
        return self._run(searching.search(self._parts, queries, k, metric, exclude, among), timeout)

    def export(
        self, batch_size: int = BATCH_ROWS, *, state: bool = False, timeout: Duration | None = None
    ) -> Iterator[tuple[Array, Array]]:
        """Yield all rows as (ids, rows), in no particular order. A row that exists throughout appears exactly once.

        ``state``: each row has the optimizer's state after its weights.
        """
        export = reading.Export(self._parts, batch_size, state)
        while (batch := self._run(export.read_batch(), timeout)) is not None:
            yield batch

    def load(self, batches: Iterable[Batch], *, state: bool = False, timeout: Duration | None = None) -> None:
        """Store batches of (ids, rows), such as those of :meth:`export` with the same ``state``. After an error,
        whose lists of ids are None, repeat the whole load."""
        for number, (ids, rows) in enumerate(batches, 1):
            with _loading_batch(number):
                self._run(Change(self._parts, LOAD if state else ASSIGN, ids, rows).run(), timeout)

    def count(self, *, timeout: Duration | None = None) -> int:
        """Return the number of stored rows, like ``len(table)``."""
        return int(self._run(self._parts.read_state(), timeout).entries)

    def drop(self, *, timeout: Duration | None = None) -> None:
        """Delete the table. Its handles then raise :class:`NotFound`, until it is restored. If a program creates another
        table with the same name and options, they read that one, but still refuse to change it."""
        self._run(self._parts.drop(), timeout)

    def __getitem__(self, ids: Any) -> Array:
        if is_augmented_assignment():
            return _PendingChange(self, _check_index(ids))  # type: ignore[return-value]
        return _protect_row(self.get(_check_index(ids)))

    def __setitem__(self, ids: Any, rows: Any) -> None:
        if not isinstance(rows, _PendingChange):
            refuse_compiled_assignment()
            self.put(_check_index(ids), rows)

    def __delitem__(self, ids: Any) -> None:
        self.remove(_check_index(ids))

    def __contains__(self, one_id: Any) -> bool:
        return bool(self.lookup([one_id])[1].item())

    def __len__(self) -> int:
        return self.count()


class _PendingChange:
    """Stands for ``table[ids]`` in an augmented assignment, which would otherwise lose concurrent updates."""

    __array_ufunc__ = None

    def __init__(self, table: Table, ids: Any) -> None:
        self.table, self.ids = table, ids

    def __iadd__(self, values: Any) -> _PendingChange:
        """As in NumPy, a repeated id counts once, with its last value."""
        change = Change(self.table._parts, ADD, self.ids, values)
        assert change.values is not None
        lasts = len(change.ids) - 1 - np.unique(change.ids.keys[::-1], return_index=True)[1]
        self.table.add_at(change.ids.flat[lasts], change.values[lasts])
        return self

    def __isub__(self, values: Any) -> _PendingChange:
        return self.__iadd__(-reading.convert_floats(values, "the values"))

    def _refuse(self, _value: Any) -> _PendingChange:
        raise TypeError(
            "only += and -= change the rows of a table atomically. If no other process changes them, "
            "write table[ids] = table[ids] * value"
        )

    __imul__ = __itruediv__ = __ifloordiv__ = __imod__ = __ipow__ = __imatmul__ = _refuse


class AsyncTable(_TableBase):
    """Like :class:`mcomp.Table`, for asyncio. Leave a call's arrays unchanged until it returns. After a change was
    cancelled, some of its rows may have been changed."""

    async def _run(self, steps: Steps[T], timeout: Duration | None) -> T:
        return await self._parts.grid._steps(steps, timeout)  # type: ignore[no-any-return]

    async def get(self, ids: Any, *, timeout: Duration | None = None) -> Array:
        """Like :meth:`mcomp.Table.get`."""
        return (await self._run(self._gather(ids), timeout))[0]

    async def lookup(self, ids: Any, *, timeout: Duration | None = None) -> tuple[Array, Array]:
        """Like :meth:`mcomp.Table.lookup`."""
        return await self._run(self._gather(ids), timeout)

    async def step(
        self,
        ids: Any,
        gradients: Any,
        *,
        lr: float | None = None,
        number: int | None = None,
        timeout: Duration | None = None,
    ) -> None:
        """Like :meth:`mcomp.Table.step`."""
        await self._run(self._step(ids, gradients, lr, number), timeout)

    async def add_at(self, ids: Any, values: Any, *, timeout: Duration | None = None) -> None:
        """Like :meth:`mcomp.Table.add_at`."""
        await self._run(Change(self._parts, ADD, ids, values).run(), timeout)

    async def put(self, ids: Any, rows: Any, *, timeout: Duration | None = None) -> None:
        """Like :meth:`mcomp.Table.put`."""
        await self._run(Change(self._parts, ASSIGN, ids, rows).run(), timeout)

    async def remove(self, ids: Any, *, timeout: Duration | None = None) -> int:
        """Like :meth:`mcomp.Table.remove`."""
        return await self._run(Change(self._parts, REMOVE, ids).run(), timeout)

    async def remove_idle(
        self, idle_time: Duration | str, *, max_share: float = 0.5, timeout: Duration | None = None
    ) -> int:
        """Like :meth:`mcomp.Table.remove_idle`."""
        return await self._run(idle.remove_idle(self._parts, idle_time, max_share), timeout)

    async def top_k(
        self,
        queries: Any,
        k: int,
        *,
        metric: str = "dot",
        exclude: Any = None,
        among: Any = None,
        timeout: Duration | None = None,
    ) -> tuple[Array, Array]:
        """Like :meth:`mcomp.Table.top_k`."""
        return await self._run(searching.search(self._parts, queries, k, metric, exclude, among), timeout)

    async def export(
        self, batch_size: int = BATCH_ROWS, *, state: bool = False, timeout: Duration | None = None
    ) -> AsyncIterator[tuple[Array, Array]]:
        """Like :meth:`mcomp.Table.export`, for ``async for``."""
        export = reading.Export(self._parts, batch_size, state)
        while (batch := await self._run(export.read_batch(), timeout)) is not None:
            yield batch

    async def load(
        self, batches: Iterable[Batch] | AsyncIterable[Batch], *, state: bool = False, timeout: Duration | None = None
    ) -> None:
        """Like :meth:`mcomp.Table.load`."""
        number = 0
        async for ids, rows in batches if isinstance(batches, AsyncIterable) else _iterate_async(batches):
            with _loading_batch(number := number + 1):
                await self._run(Change(self._parts, LOAD if state else ASSIGN, ids, rows).run(), timeout)

    async def count(self, *, timeout: Duration | None = None) -> int:
        """Like :meth:`mcomp.Table.count`."""
        return int((await self._run(self._parts.read_state(), timeout)).entries)

    async def drop(self, *, timeout: Duration | None = None) -> None:
        """Like :meth:`mcomp.Table.drop`."""
        await self._run(self._parts.drop(), timeout)

    async def __getitem__(self, ids: Any) -> Array:
        return _protect_row(await self.get(_check_index(ids)))

    __iter__ = None
