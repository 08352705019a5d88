# SPDX-License-Identifier: Apache-2.0
"""Finds the best rows of a table for some queries."""

from __future__ import annotations

import contextlib
import operator
from collections.abc import Iterator, Mapping
from collections.abc import Set as AbstractSet
from typing import Any

import numpy as np

from .._base import wire
from .._conn.ops import Question
from .._data.calls import explain_old_server
from .._data.driver import Steps
from .._structures.layout import HASHES, Layout, PartLocation
from ..errors import Aborted, Error, InvalidArgument, ProtocolError, Status
from .ids import DTYPES, TEXT, Array, Ids, unpack_ids
from .parts import TableParts
from .reading import Slice, Walk, convert_floats

# the limits of one request
QUERIES_MAX, TEXT_RESULTS_MAX, INTEGER_RESULTS_MAX, LISTED_MAX = 256, 1000, 16384, 65536
PLAIN_K_MAX = 1000  # without TABLE_SEARCH_EXTENDED
EXTENDED_SEARCHES = f"searches with exclude, among, the Euclidean distance or k above {PLAIN_K_MAX}"
EXCLUDED_MAX = 1_000_000  # each request's worth of them costs another pass over a part
ATTEMPTS_MAX = 8  # a search starts again if the table is replaced
METRICS = ("dot", "cosine", "euclidean")
Search = wire.MESSAGES["mcomp.v1.TableSearch"]
Matches = tuple[Array, Array]  # ids and scores, with a row for each query


def _convert_list(id_type: int, given: Any, what: str) -> Array:
    """Returns the ids of `exclude` or `among` as a flat array."""
    ids = Ids(id_type, list(given) if isinstance(given, (AbstractSet, Mapping, Iterator)) else given)
    if len(ids.shape) > 1:
        raise InvalidArgument(
            f"{what} has the shape {ids.shape}, but all queries share one list of ids: search once for each list"
        )
    return ids.flat


class Filter:
    """The ids that a search excludes or is limited to, sorted by their hashes, so that each part gets only its own."""

    def __init__(self, id_type: int, exclude: Any, among: Any) -> None:
        self.is_among = among is not None
        excluded = _convert_list(id_type, [] if exclude is None else exclude, "exclude")
        if len(excluded) > EXCLUDED_MAX:
            raise InvalidArgument(f"a search excludes up to {EXCLUDED_MAX} ids: list the others in among instead")
        included = _convert_list(id_type, [] if among is None else among, "among")
        self.ids = Ids(id_type, np.concatenate([excluded, included]))
        positions = np.unique(self.ids.keys, return_index=True)[1]  # of each id's first occurrence
        if self.is_among:
            positions = positions[positions >= len(excluded)]
        hashes = self.ids.compute_hashes(positions).astype("i8")
        order = hashes.argsort()
        self.hashes, self.keys = hashes[order], self.ids.keys[positions[order]]

    def find(self, one: Slice) -> tuple[int, int]:
        """Returns the range of the ids that a request for this slice lists. With `among`, a slice's cursor is an index
        into the ids, so that it stays valid if the slice is split."""
        first, end = self.hashes.searchsorted([one.first, one.last + 1]).tolist()
        return max(first, one.cursor if self.is_among else 0), end

    def cut(self, request_bytes: int) -> list[Slice]:
        """Divides all hashes into slices whose ids fit into a request."""
        count = max(1, min(LISTED_MAX, request_bytes // self.ids.bytes_max))
        firsts, at = [0], 0
        while at + count < len(self.hashes):  # ids with equal hashes stay together
            at = max(
                self.hashes.searchsorted(self.hashes[at + count]), self.hashes.searchsorted(self.hashes[at], "right")
            )
            firsts += self.hashes[at : at + 1].tolist()
        return [Slice(first, end - 1) for first, end in zip(firsts, [*firsts[1:], HASHES])]


class SearchWalk(Walk):
    """Searches for one group of queries after the other, and checks that all results are from the same table."""

    operation = "table_search"

    def __init__(self, table: TableParts, k: int, metric: str, listed: Filter | None) -> None:
        is_extended = (listed and len(listed.keys)) or metric == "euclidean" or k > PLAIN_K_MAX
        super().__init__(table, wire.TABLE_SEARCH_EXTENDED if is_extended else wire.TABLE_SEARCH)
        self.k, self.listed = k, listed
        self.options = Search(k=k, cosine=metric == "cosine", euclidean=metric == "euclidean").SerializeToString()

    def _cut_slices(self, layout: Layout) -> list[tuple[Slice, PartLocation]]:
        cut = super()._cut_slices(layout)
        if self.listed and self.listed.is_among:
            return [(one, part) for one, part in cut if operator.lt(*self.listed.find(one))]
        return cut

    def _build_question(self, one: Slice, part: PartLocation, more: bytes = b"") -> Question:
        if self.listed and len(keys := self.listed.keys[slice(*self.listed.find(one))]):
            field = "among" if self.listed.is_among else "exclude"
            more += Search(**{field: self.listed.ids.pack(keys)}).SerializeToString()
            one = one._replace(cursor=0) if self.listed.is_among else one
        return super()._build_question(one, part, more)

    def _continue_slice(self, one: Slice, cursor: int) -> Slice:
        start = self.listed.find(one)[0] if self.listed and self.listed.is_among else 0
        return one._replace(cursor=start + cursor)

    def search_group(self, queries: Array, slices: list[Slice]) -> Steps[Matches]:
        """Returns the best rows in these slices."""
        id_type, count = self.table.description.id_type, len(queries)
        self.slices, self.body = list(slices), self.options + Search(queries=queries.tobytes()).SerializeToString()
        best = np.empty((count, 0), DTYPES[id_type]), np.empty((count, 0), "<f4")
        while self.slices:
            found = [best]
            for result in (yield from self.advance()):
                ids = unpack_ids(id_type, result.ids)
                if len(ids) % count or len(result.scores) != 4 * len(ids):
                    raise ProtocolError("a search result has the wrong length")
                shape = count, len(ids) // count
                found.append((ids.reshape(shape), np.frombuffer(result.scores, "<f4").reshape(shape)))
            best = _merge(found, self.k)
        return best


def _merge(found: list[Matches], k: int) -> Matches:
    """Returns the k greatest scores for each query, with equal ones in the order of their ids."""
    ids, scores = (np.concatenate(arrays, 1) for arrays in zip(*found))
    queries = np.arange(len(ids))[:, None]
    order = np.argsort(-scores, 1)
    ranked = scores[queries, order[:, : k + 1]]
    if (ranked[:, 1:] == ranked[:, :-1]).any():
        by_id = np.argsort(ids, 1)
        order = by_id[queries, np.argsort(-scores[queries, by_id], 1, kind="stable")]
    return ids[queries, order[:, :k]], scores[queries, order[:, :k]]


def _search_once(table: TableParts, queries: Array, k: int, metric: str, listed: Filter | None) -> Steps[Matches]:
    id_type, width = table.description.id_type, table.description.width
    request_bytes = min(table.get_request_bytes(node) for node in range(table.grid.config.nodes)) // (1 + bool(listed))
    count = max(1, min(QUERIES_MAX, _get_results_max(id_type) // k, request_bytes // (4 * width)))
    slices = listed.cut(request_bytes) if listed else [Slice(0, HASHES - 1)]
    walk, found = SearchWalk(table, k, metric, listed), []
    for first in range(0, len(queries), count):
        found.append((yield from walk.search_group(queries[first : first + count], slices)))
    found = found or [(np.empty((0, k), DTYPES[id_type]), np.empty((0, k), "<f4"))]
    columns = min(ids.shape[1] for ids, _ in found)  # they differ if rows came or went meanwhile
    ids, scores = (np.concatenate([pair[index][:, :columns] for pair in found]) for index in (0, 1))
    return ids, 0 - scores if metric == "euclidean" else scores


def _search_one_table(table: TableParts, queries: Array, k: int, metric: str, listed: Filter | None) -> Steps[Matches]:
    for _ in range(ATTEMPTS_MAX - 1):
        with contextlib.suppress(Aborted):
            return (yield from _search_once(table, queries, k, metric, listed))
    return (yield from _search_once(table, queries, k, metric, listed))


def _get_results_max(id_type: int) -> int:
    return TEXT_RESULTS_MAX if id_type == TEXT else INTEGER_RESULTS_MAX


def search(table: TableParts, given: Any, k: int, metric: str, exclude: Any, among: Any) -> Steps[Matches]:
    """Returns the ids and scores of the best rows for each query."""
    width, id_type, queries = table.description.width, table.description.id_type, convert_floats(given, "the queries")
    if queries.shape[-1:] != (width,):
        raise InvalidArgument(f"the queries have the shape {queries.shape}, but each must have {width} numbers")
    if not 1 <= operator.index(k) <= _get_results_max(id_type):
        raise InvalidArgument(f"k is {k}: use 1 to {_get_results_max(id_type)}")
    if metric not in METRICS:
        raise InvalidArgument(f"the metric is {metric!r}: use 'dot', 'cosine' or 'euclidean'")
    listed = None if exclude is None and among is None else Filter(id_type, exclude, among)
    try:
        ids, scores = yield from _search_one_table(table, queries.reshape(-1, width), int(k), metric, listed)
    except Error as error:
        if error.status is not Status.UNIMPLEMENTED:
            raise
        raise explain_old_server(error, error.node or 0, EXTENDED_SEARCHES) from None
    shape = *queries.shape[:-1], ids.shape[1]
    return ids.reshape(shape), scores.reshape(shape)
