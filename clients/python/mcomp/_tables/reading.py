# SPDX-License-Identifier: Apache-2.0
"""Gathers and lists the rows of a table."""

from __future__ import annotations

import functools
import operator
from typing import Any, NamedTuple

import numpy as np

from .._base import wire
from .._base.tensors import to_host
from .._conn.ops import Question
from .._data.driver import Steps
from .._data.retries import NO_RETRIES
from .._structures.layout import HASHES, Layout, PartLocation, toggle_id
from ..errors import Aborted, InvalidArgument
from .ids import DTYPES, Array, Ids, refuse_masked, route, unpack_ids
from .parts import ROUND_REQUESTS_MAX, TableParts

SliceMessage = wire.MESSAGES["mcomp.v1.TableSlice"]


def convert_floats(given: Any, what: str, limit: float = np.inf) -> Array:
    """Returns an array of float32. Raises InvalidArgument unless all magnitudes are below the limit."""
    refuse_masked(given, what)
    array = np.asarray(to_host(given))
    if array.dtype != "<f4":
        if array.dtype.kind not in "fiub":
            raise TypeError(f"{what} are real numbers, not {array.dtype}")
        with np.errstate(over="ignore"):
            array = array.astype("<f4")
    # A finite sum proves that all numbers are finite, and einsum() adds faster than isfinite() tests.
    if limit == np.inf and np.isfinite(np.einsum(array, range(array.ndim), ())):
        return array
    if not (np.isfinite(array) if limit == np.inf else np.abs(array) < limit).all():
        raise InvalidArgument(f"{what} contain NaN, infinity or a number that is too large; nothing was changed")
    return array


# ---- gathering ----


def _take_rows(rows: Array, found: Array, positions: Array, message: wire.Buffer) -> bool:
    """Copies a TableGatherResult to its places."""
    count = len(positions)
    head, middle = b"\x0a" + wire.varint(count * rows.itemsize), b"\x12" + wire.varint(count)
    end = len(head) + count * rows.itemsize
    if len(message) != end + len(middle) + count or message[: len(head)] != head or message[end:-count] != middle:
        result = wire.parse(wire.MESSAGES["mcomp.v1.TableGatherResult"], bytes(message))  # it has further fields
        if len(result.rows) != count * rows.itemsize or len(result.found) != count:
            raise wire.Malformed("the rows have the wrong length")
        head, message = b"", result.rows + result.found
    rows.put(positions, np.frombuffer(message, rows.dtype, count, len(head)), "clip")
    found[positions] = np.frombuffer(message, "u1", count, len(message) - count)
    return True


def gather(table: TableParts, ids: Ids, with_state: bool = False) -> Steps[tuple[Array, Array]]:
    """Returns the rows of these ids, and which of them are stored."""
    floats = table.description.row_floats if with_state else table.description.width
    out, found = np.empty((len(ids), floats), "<f4"), np.empty(len(ids), bool)
    rows, suffix = out.view(f"V{4 * floats}").ravel(), b"\x10\x01" if with_state else b""
    retries, left, earlier = NO_RETRIES, None, None
    while len(ids):
        layout = table.layout or (yield from table.get_layout())
        if earlier is not None and len({toggle_id(part.id, part.info) for part in (earlier, layout.parts[0])}) > 1:
            left = None  # a restore has replaced the table, and all rows must come from the same one
        questions, places, moved = [], [], []
        for group in route(layout, table.grid.config.segment_size, ids, left, False):
            count = max(1, table.get_request_bytes(group.node) // (rows.itemsize + 1 + ids.bytes_max))
            for first in range(0, len(group.keys), count):
                parts, field = group.pack(first, first + count)
                places.append((parts, group.positions[first : first + count]))
                parser = functools.partial(_take_rows, rows, found, places[-1][1])
                questions.append(Question(group.node, wire.TABLE_GATHER, field + suffix, 0, parser))
        rounds = -(-len(questions) // ROUND_REQUESTS_MAX)
        for number in range(rounds):  # each round has requests for all nodes
            results = yield from table.ask(questions[number::rounds], "table_gather")
            moved += [place for place, result in zip(places[number::rounds], results) if result is None]
        if not moved:
            break
        table.forget_parts(layout, [part for parts, _ in moved for part in parts])
        left, earlier = np.concatenate([positions for _, positions in moved]), layout.parts[0]
        retries = yield from retries.pause(f"a part of {table.name} keeps moving")
    return out.reshape(*ids.shape, floats), found.reshape(ids.shape)


# ---- visiting all rows ----


class Slice(NamedTuple):
    first: int
    last: int
    cursor: int = 0


class Walk:
    """Visits each hash range with a cursor of its own, so that no row is seen twice while the table grows."""

    operation = "table_scan"

    def __init__(self, table: TableParts, kind: int, body: bytes = b"") -> None:
        self.table, self.kind, self.body = table, kind, body
        self.slices = [Slice(0, HASHES - 1)]
        self.seed: int | None = None  # the table's id, once there is a result

    def _cut_slices(self, layout: Layout) -> list[tuple[Slice, PartLocation]]:
        cut = []
        for first, last, cursor in self.slices:
            while first <= last:
                part = layout.part_at(first)
                cut.append((Slice(first, min(last, part.last), cursor), part))
                first = part.last + 1
        return cut

    def _build_question(self, one: Slice, part: PartLocation, more: bytes = b"") -> Question:
        rest = SliceMessage(hash_first=one.first, hash_last=one.last, cursor=one.cursor).SerializeToString()
        node = part.address // self.table.grid.config.segment_size
        return Question(node, self.kind, wire.field(b"\x0a", part.field + rest) + self.body + more, 0)

    def _continue_slice(self, one: Slice, cursor: int) -> Slice:
        """Returns what is left of a slice after a result with this cursor."""
        return one._replace(cursor=cursor)

    def check_seed(self, layout: Layout) -> int:
        """Returns the id of the table with this layout. Raises Aborted if earlier results were from another."""
        seed = toggle_id(layout.parts[0].id, layout.parts[0].info)
        if self.seed not in (None, seed):
            raise Aborted(f"the table {self.table.name} was replaced during the call: try again")
        return seed

    def advance(self) -> Steps[list[Any]]:
        """Returns the next results. There are more as long as `slices` is not empty."""
        table, retries = self.table, NO_RETRIES
        while True:
            layout = table.layout or (yield from table.get_layout())
            seed, cut = self.check_seed(layout), self._cut_slices(layout)
            now, self.slices = cut[:ROUND_REQUESTS_MAX], [one for one, _ in cut]
            if not now:
                return []
            results = yield from table.ask([self._build_question(*pair) for pair in now], self.operation)
            del self.slices[: len(now)]
            for (one, part), result in zip(now, results):
                if result is None:
                    table.forget(layout, part)
                if result is None or result.cursor:
                    self.slices.append(one if result is None else self._continue_slice(one, result.cursor))
            results = [result for result in results if result is not None]
            if results:
                self.seed = seed
                return results
            retries = yield from retries.pause(f"a part of {table.name} keeps moving")


class Export:
    """Reads all rows in batches."""

    def __init__(self, table: TableParts, batch_size: int, with_state: bool) -> None:
        if operator.index(batch_size) < 1:
            raise InvalidArgument(f"batch_size is {batch_size}: use 1 or more")
        self.table, self.batch_size, self.with_state = table, batch_size, with_state
        self.walk, self.ids = Walk(table, wire.TABLE_SCAN), np.empty(0, DTYPES[table.description.id_type])

    def read_batch(self) -> Steps[tuple[Array, Array] | None]:
        """Returns ids and their rows, or None at the end."""
        id_type = self.table.description.id_type
        while self.walk.slices or len(self.ids):
            while self.walk.slices and len(self.ids) < self.batch_size:
                results = yield from self.walk.advance()
                self.ids = np.concatenate([self.ids, *(unpack_ids(id_type, result.ids) for result in results)])
            ids, self.ids = self.ids[: self.batch_size], self.ids[self.batch_size :]
            rows, found = yield from gather(self.table, Ids(id_type, ids), self.with_state)
            self.walk.check_seed(self.table.layout or (yield from self.table.get_layout()))
            if found.any():
                return ids[found], rows[found]
        return None
