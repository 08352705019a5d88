# SPDX-License-Identifier: Apache-2.0
"""Runs gathers or changes of several tables side by side, so that their requests share round trips."""

from __future__ import annotations

import functools
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

from .._conn.ops import Op, Why
from .._data.calls import Call, result
from .._data.driver import Steps
from ..errors import Error

if TYPE_CHECKING:
    from .._conn.engine import Engine

# How many calls of each kind run at once. The changes of five tables fit into one session on each node.
CALLS_MAX = {"table_gather": 64, "table_step": 5}


class _Together(Op):
    """Runs calls concurrently. Its value is the list of their operations, which may have failed."""

    def __init__(self, engine: Engine, timeout: float, calls: list[Call[Any]]) -> None:
        super().__init__(engine, timeout)
        self.value = [call.start(engine, timeout) for call in calls]
        self.running = {op for op in self.value if not op.done}
        for op in self.running:
            op.callback = self._on_done
        if not self.running:
            self.finish()

    def _on_done(self, op: Op) -> None:
        op.callback = None
        self.running.remove(op)
        if not self.running:
            self.finish()

    def cancel(self, why: Why) -> None:
        for op in list(self.running):
            if not op.done:
                op.cancel(why)


class _Task:
    """One generator of calls."""

    call: Call[Any] | None = None  # the one that waits for the next round
    value: Any = None
    error: Error | None = None

    def __init__(self, steps: Steps[Any]) -> None:
        self.steps = steps

    def resume(self, get_result: Callable[[], Any]) -> Steps[None]:
        """Passes on the last call's outcome, and continues until the next call that can share a round. Other calls, such
        as those that open a table, are made one after another."""
        self.call = None
        try:
            try:
                found = get_result()
            except Error as error:
                call = self.steps.throw(error)
            else:
                call = self.steps.send(found)
            while call.operation not in CALLS_MAX:
                try:
                    found = yield call
                except Error as error:
                    call = self.steps.throw(error)
                else:
                    call = self.steps.send(found)
            self.call = call
        except StopIteration as stop:
            self.value = stop.value
        except Error as error:
            self.error = error


def _run_tasks(tasks: list[_Task]) -> Steps[None]:
    try:
        for task in tasks:
            yield from task.resume(lambda: None)
        while waiting := [(task, task.call) for task in tasks if task.call]:
            calls = [call for _, call in waiting[: CALLS_MAX[waiting[0][1].operation]]]
            ops = yield Call((), functools.partial(_Together, calls=calls), result).named(calls[0].operation)
            for (task, call), op in zip(waiting, ops):
                yield from task.resume(functools.partial(call.value, op))
    finally:
        for task in tasks:
            task.steps.close()


def run_together(work: Sequence[tuple[Any, Steps[Any]]]) -> list[Any]:
    """Runs each generator on its blocking grid, and returns their results. If some fail, the others still finish, and
    then the first error is raised."""
    if len(work) == 1:
        return [work[0][0]._steps(work[0][1], None)]
    tasks = [_Task(steps) for _, steps in work]
    by_grid: dict[Any, list[_Task]] = {}
    for (grid, _), task in zip(work, tasks):
        by_grid.setdefault(grid, []).append(task)
    for grid, its_tasks in by_grid.items():
        grid._steps(_run_tasks(its_tasks), None)
    for task in tasks:
        if task.error is not None:
            raise task.error
    return [task.value for task in tasks]
