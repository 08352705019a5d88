# SPDX-License-Identifier: Apache-2.0
"""Adds table() to the grids. NumPy is imported only when that is called."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from .._base.units import Duration, Size
from .description import Optimizer, parse_arguments
from .parts import TableParts

if TYPE_CHECKING:
    from .table import AsyncTable, Table


class TableMixin:
    """Mixin that adds table() to :class:`mcomp.Grid`."""

    def table(
        self: Any,
        name: str,
        width: int | None = None,
        *,
        optimizer: Optimizer | None = None,
        ids: Any = None,
        dtype: Any = None,
        scale: float | None = None,
        seed: int | None = None,
        track_idle: bool | None = None,
        size: Size | None = None,
        nodes: int | None = None,
        timeout: Duration | None = None,
    ) -> Table:
        """Open the table with this name. With ``width``, create it if it is missing::

            users = grid.table("users", width=128, optimizer=mcomp.Adagrad(lr=0.1))
            users.step(ids, gradients)
            best, scores = users.top_k(users[ids], 10)

        Raises :class:`FailedPrecondition` if the table differs from an argument, except in the learning rate.

        ``width``: the number of weights in a row, up to 4096.
        ``optimizer``: :class:`SGD`, :class:`Adagrad` or :class:`Adam`. By default there is none.
        ``ids``: "int64" (the default), "uint64" or ``str``.
        ``dtype``: "float32" (the default), or without an optimizer "float16" or "bfloat16".
        ``scale``: initial weights are uniform from -scale to scale. By default 1/sqrt(width), or 0 without an optimizer.
        ``seed``: of the initial weights. By default it depends on the name.
        ``track_idle``: record when each row was last changed, for :meth:`Table.remove_idle`. By default false.
        ``size``, ``nodes``: as for :meth:`dict`, but by default a table is on all nodes.
        """
        from .table import Table

        parts = TableParts(
            self, name, parse_arguments(width, optimizer, ids, dtype, scale, seed, track_idle), size, nodes
        )
        self._steps(parts.open(), timeout)
        return Table(parts, optimizer)


class AsyncTableMixin:
    """Mixin that adds table() to :class:`mcomp.aio.Grid`."""

    async def table(
        self: Any,
        name: str,
        width: int | None = None,
        *,
        optimizer: Optimizer | None = None,
        ids: Any = None,
        dtype: Any = None,
        scale: float | None = None,
        seed: int | None = None,
        track_idle: bool | None = None,
        size: Size | None = None,
        nodes: int | None = None,
        timeout: Duration | None = None,
    ) -> AsyncTable:
        """Like :meth:`mcomp.Grid.table`."""
        from .table import AsyncTable

        parts = TableParts(
            self, name, parse_arguments(width, optimizer, ids, dtype, scale, seed, track_idle), size, nodes
        )
        await self._steps(parts.open(), timeout)
        return AsyncTable(parts, optimizer)
