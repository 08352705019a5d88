# SPDX-License-Identifier: Apache-2.0
"""Changes the rows of a table. Each request is a transaction of one node, so it is executed at most once however often
it is sent. The node takes as many of its first ids as it can, and the others are sent again."""

from __future__ import annotations

import copy
import functools
import operator
import struct
from collections import deque
from typing import TYPE_CHECKING, Any

import numpy as np

from .._base import wire
from .._conn.ops import Op, Why
from .._data.calls import Call, explain_old_server, result
from .._data.driver import Steps
from .._data.retries import NO_RETRIES
from .._structures.layout import Layout
from .._structures.parts import FULL, Refused
from .._txn.coordinator import Reason, Says
from .._txn.plan import Plan, Share
from .._txn.transact import Run
from ..errors import Error, FailedPrecondition, InvalidArgument, NotFound
from .description import check_number
from .ids import Array, Group, Ids, route
from .parts import TableParts, get_table_id
from .reading import convert_floats

if TYPE_CHECKING:
    from .._conn.engine import Engine

OPTIMIZE, ADD, ASSIGN, LOAD, REMOVE, REMOVE_IDLE = range(1, 7)  # TableChange.Operation
NOT_DONE, DONE, UNKNOWN = range(3)
IDS_MAX = 8192  # of one request, with repetitions
WINDOW = 3  # requests in flight for each group of ids
CHUNK_IDS = 1 << 15
LIMITS = {
    1: np.inf,
    2: 65520.0,
    3: 3.3961775292304601e38,
}  # by weight type: the least magnitude that rounds to infinity


class _Step(Plan, Share):  # type: ignore[misc]
    """One TableStep, for a range of a group's ids."""

    request, answer_length = wire.TABLE_STEP, 8
    done = found = refused_part = 0

    def __init__(self, change: Change, group: Group, first: int, end: int) -> None:  # pylint: disable=super-init-not-called
        self.first, self.end, self.node = first, end, group.node
        self.locations, head = group.pack(first, end)
        self.packed: list[wire.Buffer] = [head + change.fields]
        if change.values is not None:
            values = change.values.take(group.positions[first:end], 0).view("u1").ravel()
            self.packed = [b"%b%b\x2a%b" % (head, change.fields, wire.varint(len(values))), values.data]
        self.length = (end - first) * (change.row_bytes + change.ids.bytes_max)
        self.changed = [(part.address, part.length) for part in self.locations]
        self.mismatches, self.compares = {}, []

    @property
    def shares(self) -> list[Share]:  # type: ignore[override]
        """The only share."""
        return [self]

    def pack(self) -> list[wire.Buffer]:
        return self.packed

    def take_data(self, answer: bytes) -> bool:
        if len(answer) != self.answer_length:
            return False
        self.done, self.found = struct.unpack("<II", answer)
        return bool(0 < self.done <= self.end - self.first)

    def take(self, says: Says, reason: Reason, result: Any) -> bool:  # pylint: disable=redefined-outer-name
        if says is Says.ABORTED and reason is Reason.COMPARE:
            self.refused_part = result.refused_step
            return bool(result.refusal == FULL and self.refused_part < len(self.locations))
        return super().take(says, reason, result)

    def refused(self) -> Error:
        return Refused("a part is full")


class _Queue:
    """The ids of a group that have not been sent."""

    def __init__(self, change: Change, group: Group) -> None:
        self.change, self.group, self.ranges = change, group, deque([(0, len(group.keys))])
        is_bound = np.ones(len(group.keys) + 1, bool)
        is_bound[1:-1] = group.keys[1:] != group.keys[:-1]
        self.bounds: Array = np.flatnonzero(is_bound)  # where each run of equal ids begins, and the end
        fitting = change.table.get_request_bytes(group.node) // (change.row_bytes + change.ids.bytes_max)
        self.ids_max = max(1, min(IDS_MAX, fitting))

    def has_long_run(self) -> bool:
        """Returns true if an id is repeated too often for one request."""
        return len(self.group.keys) > self.ids_max and bool(np.diff(self.bounds).max() > self.ids_max)

    def pop(self) -> _Step:
        """Returns a request for about as many rows as the node will take."""
        first, end = self.ranges.popleft()
        start, stop, fitting = self.bounds.searchsorted((first, end, first + self.ids_max + 1)).tolist()
        requests = -(-(stop - start) // self.change.estimate_rows())
        cut = int(self.bounds[min(start - (start - stop) // requests, fitting - 1)])
        if cut < end:
            self.ranges.appendleft((cut, end))
        return _Step(self.change, self.group, first, cut)

    def complete(self, step: _Step) -> None:
        """Records what the node has done, and queues the rest."""
        change, cut = self.change, step.first + step.done
        change.outcomes[self.group.positions[step.first : cut]] = DONE
        change.found += step.found
        start, stop = self.bounds.searchsorted((step.first, cut)).tolist()
        change.table.new_share = max(0.0, 1 - step.found / max(1, stop - start))
        if cut < step.end:
            is_joined = self.ranges and self.ranges[0][0] == step.end
            self.ranges.appendleft((cut, self.ranges.popleft()[1] if is_joined else step.end))


class _Round(Op):
    """Runs the requests of some queues concurrently. After a failure, it only waits for those in flight."""

    def __init__(
        self, engine: Engine, timeout: float, queues: list[_Queue], failures: list[tuple[_Step, Error]]
    ) -> None:
        super().__init__(engine, timeout)
        self.failures, self.is_stopped = failures, False
        self.running: dict[Op, tuple[_Queue, _Step]] = {}
        for queue in queues * WINDOW:
            self._start_next(queue)
        if not self.running:
            self.finish()

    def _start_next(self, queue: _Queue) -> None:
        if queue.ranges and not self.is_stopped:
            step = queue.pop()
            positions = queue.group.positions[step.first : step.end]
            queue.change.outcomes[positions] = UNKNOWN
            op = Run(self.engine, self.timeout, step).begin()
            if op.done:
                self._record(queue, step, op.error)
            else:
                self.running[op], op.callback = (queue, step), self._on_done

    def _record(self, queue: _Queue, step: _Step, error: Error | None) -> None:
        if step.done < step.end - step.first if error is None else not error.unknown:
            queue.change.outcomes[queue.group.positions[step.first : step.end]] = NOT_DONE
        if error is None:
            queue.complete(step)
        else:
            self.is_stopped = True
            self.failures.append((step, error))

    def _on_done(self, op: Op) -> None:
        (queue, step), op.callback = self.running.pop(op), None
        self._record(queue, step, op.error)
        self._start_next(queue)
        if not self.running:
            self.finish()

    def cancel(self, why: Why) -> None:
        self.is_stopped = True
        for op in list(self.running):
            if not op.done:
                op.cancel(why)


class Change:
    """One call that changes rows. Its constructor checks all arguments."""

    def __init__(self, table: TableParts, operation: int, ids: Any, values: Any = None, fields: bytes = b"") -> None:
        self.table, self.operation, self.fields = table, operation, bytes((0x10, operation)) + fields
        self.ids = Ids(table.description.id_type, ids)
        self.values = None if operation in (REMOVE, REMOVE_IDLE) else self._convert_values(values)
        self.row_bytes = 0 if self.values is None else 4 * self.values.shape[1]
        self.outcomes = np.zeros(len(self.ids), "u1")
        self.found: int = 0  # rows that existed

    def _convert_values(self, given: Any) -> Array:
        description, what = self.table.description, "the gradients" if self.operation == OPTIMIZE else "the values"
        shape = *self.ids.shape, description.row_floats if self.operation == LOAD else description.width
        values = convert_floats(given, what, LIMITS[description.weight_type])
        if values.shape != shape and (values.size or len(self.ids)):
            # NumPy's other broadcasts would hide mistakes, such as one number for each id
            if self.operation in (OPTIMIZE, LOAD) or values.shape not in ((), shape[-1:]):
                raise InvalidArgument(f"{what} have the shape {values.shape}, but the ids need {shape}")
            values = np.broadcast_to(values, shape)
        return np.ascontiguousarray(values).reshape(-1, shape[-1])

    def estimate_rows(self) -> int:
        """Returns how many rows a node will probably take of one request."""
        share = 1.0 if self.values is None else self.table.new_share
        return max(1, round(1 / (share / self.table.step_new_rows + (1 - share) / self.table.step_rows)))

    def run(self) -> Steps[int]:
        """Returns the number of rows that existed. An error tells what became of each id."""
        self.table.activity.record_change(self.operation == OPTIMIZE)
        try:
            if len(self.ids) > CHUNK_IDS:
                # Ids are sent in the order of their hashes, but all parts should grow evenly.
                numbers = self.ids.compute_hashes(None) % np.uint32(len(self.ids) // CHUNK_IDS + 1)
                order = np.argsort(numbers, kind="stable")
                for positions in np.split(order, np.flatnonzero(np.diff(numbers[order])) + 1):
                    yield from self._run_chunk(positions)
            elif len(self.ids):
                yield from self._run_chunk(None)
        except Error as error:
            raise self._add_outcomes(error) from None
        return self.found

    def _run_chunk(self, left: Array | None) -> Steps[None]:
        table, retries = self.table, NO_RETRIES
        while True:
            layout = table.layout or (yield from table.get_layout())
            table.check_change(layout)
            if self.operation == OPTIMIZE:
                table.activity.stepped_table_id = get_table_id(layout)
            groups = list(route(layout, table.grid.config.segment_size, self.ids, left, True))
            queues = [_Queue(self, group) for group in groups]
            if any(queue.has_long_run() for queue in queues):
                left = np.concatenate([self._combine(queue) for queue in queues])
                continue
            failures: list[tuple[_Step, Error]] = []
            call: Call[Any] = Call((), functools.partial(_Round, queues=queues, failures=failures), result)
            call.window = frozenset(group.node for group in groups)
            yield call.named("table_step")
            if not failures and not any(queue.ranges for queue in queues):
                return
            yield from self._prepare_retry(layout, failures)
            sent = np.concatenate([group.positions for group in groups])
            left = sent[self.outcomes[sent] == NOT_DONE]
            reason: Error | str = failures[0][1] if failures else "the call was interrupted"
            retries = yield from (NO_RETRIES if self.outcomes[sent].any() else retries).pause(reason)

    def _combine(self, queue: _Queue) -> Array:
        """Returns the last position of each id, which gets the sum of its values if they add up."""
        positions = queue.group.positions
        lasts: Array = positions[queue.bounds[1:] - 1]
        if self.values is not None and self.operation in (OPTIMIZE, ADD):
            with np.errstate(over="ignore", invalid="ignore"):
                sums = np.add.reduceat(self.values[positions], queue.bounds[:-1])
            self.values = self.values.copy()
            self.values[lasts] = sums
        return lasts

    def _prepare_retry(self, layout: Layout, failures: list[tuple[_Step, Error]]) -> Steps[None]:
        """Grows the full parts and forgets those that have moved. Raises any other error."""
        for step, error in failures:
            self.table.forget_parts(layout, step.locations if isinstance(error, NotFound) else ())
        for step, error in sorted(failures, key=lambda failure: not failure[1].unknown):
            if error.unknown or not isinstance(error, (NotFound, Refused)):
                self.table.unshare_layout()
                self.table.layout = None  # the table may have left a node that is down
                raise explain_old_server(error, step.node, "tables")
        for part in {step.locations[step.refused_part] for step, error in failures if isinstance(error, Refused)}:
            yield from self.table.grow_part(layout, part)

    def _add_outcomes(self, cause: Error) -> Error:
        """Returns a copy of the error, which other calls may share, with the ids by outcome."""
        keys, firsts, inverse = np.unique(self.ids.keys, return_index=True, return_inverse=True)
        outcomes = np.zeros(len(keys), "u1")
        np.maximum.at(outcomes, inverse, self.outcomes)
        error = copy.copy(cause)
        error.not_done_ids, error.done_ids, error.unknown_ids = (
            self.ids.flat[np.sort(firsts[outcomes == outcome])] for outcome in (NOT_DONE, DONE, UNKNOWN)
        )
        error.spans = ()
        if outcomes.any():
            counts = f"{len(error.done_ids)} of {len(keys)} rows were changed, and {len(error.unknown_ids)} more may be"
            error.args = (f"{cause} ({counts})",)
        return error


def step_change(table: TableParts, ids: Any, gradients: Any, lr: float, number: int | None) -> Change:
    """Returns the change for a step of the optimizer."""
    if not table.description.optimizer:
        raise FailedPrecondition(f"the table {table.name} has no optimizer: use add_at(), or create a table with one")
    fields = struct.pack("<Bd", 0x19, check_number(lr, "lr"))
    if number is not None:
        check_number(operator.index(number), "number", 1, 1 << 63)
        fields += b"\x20" + wire.varint(int(number))
    return Change(table, OPTIMIZE, ids, gradients, fields)
